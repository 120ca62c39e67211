//! Transactions with consecutive zxids that are shared as one slice of a batch, so that replication handles them
//! together.
//!
//! Several transactions have the layout of a batch's records: each follows its head, which is its length and its
//! CRC-32C. A single transaction has no head.
//!
//! **Invariants**: a run is never empty, and lies in one epoch; its lengths add up to its bytes.
//!
//! **Not here**: what a transaction contains, and the verification of its checksum.

use super::format::RECORD_HEAD;
use bytes::{Buf, Bytes};
use corral_proto::Zxid;
use std::ops::RangeInclusive;

/// One or more encoded transactions with consecutive zxids.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordRun {
    first: Zxid,
    last: Zxid,
    bytes: Bytes,
    held: usize,
}

impl RecordRun {
    /// Upper bound in bytes for a run of several transactions that the log shares.
    pub const BYTES_MAX: usize = 64 << 10;

    /// One transaction, in memory of its own.
    pub fn single(zxid: Zxid, record: Bytes) -> RecordRun {
        RecordRun { first: zxid, last: zxid, held: record.len(), bytes: record }
    }

    /// The transactions from `first` on, each of which follows its head in `bytes`. `None` if there is none, if one is
    /// incomplete, or if they exceed the epoch.
    pub fn parse(first: Zxid, bytes: Bytes) -> Option<RecordRun> {
        let mut last = first;
        let mut rest = split_record(&bytes)?.1;
        while !rest.is_empty() {
            last = last.next()?;
            rest = split_record(rest)?.1;
        }

        let held = bytes.len();
        Some(RecordRun::with_heads(first..=last, bytes, held))
    }

    /// A run whose `bytes` have a head for each of the `zxids`.
    pub(super) fn with_heads(zxids: RangeInclusive<Zxid>, mut bytes: Bytes, held: usize) -> RecordRun {
        let (first, last) = zxids.into_inner();
        if first == last {
            bytes.advance(RECORD_HEAD);
        }
        RecordRun { first, last, bytes, held }
    }

    pub fn first(&self) -> Zxid {
        self.first
    }

    pub fn last(&self) -> Zxid {
        self.last
    }

    pub fn is_single(&self) -> bool {
        self.first == self.last
    }

    /// The single transaction, or all of them with their heads.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Bytes of memory that the run keeps alive. A slice pins its whole buffer, so it is charged all bytes since the
    /// previous transaction: its own, the header of its batch, and the padding of the previous batch.
    pub fn held(&self) -> usize {
        self.held
    }

    /// Each transaction with its zxid, oldest first.
    pub fn records(&self) -> impl Iterator<Item = (Zxid, &[u8])> + Clone {
        let mut rest = &self.bytes[..];
        (self.first.0..=self.last.0).map(move |zxid| {
            let record;
            (record, rest) = if self.is_single() { (rest, rest) } else { split_record(rest).expect("it is complete") };
            (Zxid(zxid), record)
        })
    }

    /// Splits the run into the transactions up to `zxid`, and the later ones.
    pub fn split(mut self, zxid: Zxid) -> (Option<RecordRun>, Option<RecordRun>) {
        if zxid < self.first {
            return (None, Some(self));
        }
        if zxid >= self.last {
            return (Some(self), None);
        }

        let earlier = self.records().take_while(|(other, _)| *other <= zxid);
        let len = earlier.map(|(_, record)| RECORD_HEAD + record.len()).sum();
        let later_len = self.bytes.len() - len;
        let earlier = RecordRun::with_heads(self.first..=zxid, self.bytes.split_to(len), self.held - later_len);
        let later = RecordRun::with_heads(Zxid(zxid.0 + 1)..=self.last, self.bytes, later_len);
        (Some(earlier), Some(later))
    }

    /// A run for each transaction, oldest first.
    pub fn into_singles(self) -> impl Iterator<Item = RecordRun> {
        let mut rest = Some(self);
        std::iter::from_fn(move || {
            let first = rest.as_ref()?.first;
            let single;
            (single, rest) = rest.take()?.split(first);
            single
        })
    }
}

/// The transaction behind the head at the start of `bytes`, and what follows it.
fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (mut head, rest) = bytes.split_at_checked(RECORD_HEAD)?;
    rest.split_at_checked(head.get_u32() as usize)
}

#[cfg(test)]
mod tests {
    use super::super::format::record_head;
    use super::*;

    const RECORDS: [&[u8]; 4] = [b"one", b"", b"three", b"the fourth"];

    fn with_heads(records: &[&[u8]]) -> Bytes {
        records.iter().flat_map(|record| [&record_head(record)[..], record].concat()).collect()
    }

    #[test]
    fn every_split_keeps_the_records_and_their_memory() {
        let run = RecordRun::with_heads(Zxid(5)..=Zxid(8), with_heads(&RECORDS), 4096);
        let expected: Vec<_> = (5..).map(Zxid).zip(RECORDS).collect();
        for at in 3..10 {
            let (earlier, later) = run.clone().split(Zxid(at));
            assert_eq!(earlier.as_ref().map(RecordRun::last), (at >= 5).then_some(Zxid(at.min(8))));

            let parts = || earlier.iter().chain(&later);
            assert_eq!(parts().flat_map(RecordRun::records).collect::<Vec<_>>(), expected);
            assert_eq!(parts().map(RecordRun::held).sum::<usize>(), 4096);
        }

        assert_eq!(run.into_singles().map(|single| single.bytes).collect::<Vec<_>>(), RECORDS);
    }

    #[test]
    fn only_complete_records_of_one_epoch_are_parsed() {
        let bytes = with_heads(&RECORDS);
        let parsed =
            (0..=bytes.len()).filter_map(|len| Some((len, RecordRun::parse(Zxid(1), bytes.slice(..len))?.last.0)));
        assert_eq!(parsed.collect::<Vec<_>>(), [(11, 1), (19, 2), (32, 3), (50, 4)]);

        assert!(RecordRun::parse(Zxid::new(1, u32::MAX - 3), bytes.clone()).is_some());
        assert!(RecordRun::parse(Zxid::new(1, u32::MAX - 2), bytes).is_none());
    }
}
