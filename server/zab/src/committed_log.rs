//! The newest committed transactions of a member, kept in memory for learners that are only a little behind
//! (Apache's committed log).
//!
//! The records are copied. Slices of the log's batches would keep whole batch buffers allocated.
//!
//! **Invariants**: there are no gaps. The history keeps at least `KEEP` transactions (simulations use
//! another number) once there are as many, unless they exceed the size limit.
//!
//! **Not here**: older transactions, which are in the log on disk.

use bytes::{Bytes, BytesMut};
use corral_engine::txnlog::RecordRun;
use corral_proto::Zxid;
use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

/// The minimum number of transactions to keep (`commitLogCount`).
const KEEP: usize = 500;
/// The default limit for their size, in bytes.
pub const BYTES_MAX: usize = 64 << 20;
/// Records are copied into buffers of this many bytes. The buffers are smaller while the history is small.
const BUFFER_BYTES: usize = 64 << 10;

/// The transactions, oldest first. Two histories are equal if they have the same transactions.
#[derive(Clone, Debug)]
pub struct CommittedLog {
    keep: usize,
    entries: VecDeque<(Zxid, Bytes)>,
    /// The size of the records, and its limit.
    bytes: usize,
    bytes_max: usize,
    buffer: BytesMut,
}

impl Default for CommittedLog {
    fn default() -> CommittedLog {
        CommittedLog::keeping(KEEP, BYTES_MAX)
    }
}

impl CommittedLog {
    pub fn new() -> CommittedLog {
        CommittedLog::default()
    }

    /// An empty history. It will keep at least `keep` transactions, unless they exceed `bytes` bytes.
    pub fn keeping(keep: usize, bytes: usize) -> CommittedLog {
        CommittedLog { keep, entries: VecDeque::new(), bytes: 0, bytes_max: bytes, buffer: BytesMut::new() }
    }

    /// Changes the limit for the size, from the next transaction on.
    pub(crate) fn limit(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    pub fn push(&mut self, zxid: Zxid, record: &[u8]) {
        assert!(self.newest().is_none_or(|newest| zxid > newest), "transactions are added in the order of their zxids");

        if self.buffer.capacity() < record.len() {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES.min(self.bytes).max(record.len()));
        }
        self.buffer.extend_from_slice(record);
        self.entries.push_back((zxid, self.buffer.split().freeze()));
        self.bytes += record.len();

        if self.entries.len() >= 2 * self.keep {
            for (_, evicted) in self.entries.drain(..self.keep) {
                self.bytes -= evicted.len();
            }
            assert!(self.entries.len() >= self.keep, "eviction leaves the minimum number of transactions");
            self.check_size();
        }
        while self.bytes > self.bytes_max
            && let Some((_, record)) = self.entries.pop_front()
        {
            self.bytes -= record.len();
        }
    }

    /// Adds the transactions of a run that are newer than all it has.
    pub(crate) fn extend(&mut self, run: &RecordRun) {
        let newest = self.newest();
        for (zxid, record) in run.records().filter(|(zxid, _)| Some(*zxid) > newest) {
            self.push(zxid, record);
        }
    }

    /// Removes everything after `upto`, because the log was truncated there.
    pub fn truncate(&mut self, upto: Zxid) {
        while let Some((_, record)) = self.entries.pop_back_if(|(zxid, _)| *zxid > upto) {
            self.bytes -= record.len();
        }
        self.check_size();
    }

    fn check_size(&self) {
        let sizes = self.entries.iter().map(|(_, record)| record.len());
        debug_assert_eq!(self.bytes, sizes.sum::<usize>(), "the size is that of the records");
    }

    /// Removes everything, because another history replaces this one.
    pub fn forget(&mut self) {
        *self = CommittedLog::keeping(self.keep, self.bytes_max);
    }

    pub fn newest(&self) -> Option<Zxid> {
        self.entries.back().map(|(zxid, _)| *zxid)
    }

    /// Returns true if `count` more transactions of the present size would take less than a quarter of its limit.
    pub fn has_capacity_for(&self, count: u32) -> bool {
        let bytes = self.bytes / self.entries.len().max(1) * count as usize;
        bytes < self.bytes_max / 4
    }

    /// All transactions, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &(Zxid, Bytes)> + Clone {
        self.entries.iter()
    }
}

impl PartialEq for CommittedLog {
    fn eq(&self, other: &CommittedLog) -> bool {
        self.entries == other.entries
    }
}

impl Eq for CommittedLog {}

impl Hash for CommittedLog {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.entries.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_transactions_are_kept_and_cut_ones_are_removed() {
        let mut history = CommittedLog::new();
        for zxid in 1..=2600 {
            history.push(Zxid(zxid), &zxid.to_be_bytes());
        }

        let zxids: Vec<i64> = history.iter().map(|(zxid, _)| zxid.0).collect();
        assert!(zxids.len() >= KEEP);
        assert!(zxids.len() < 2 * KEEP);
        assert!(zxids.is_sorted());
        assert!(zxids.ends_with(&[2599, 2600]));
        assert!(history.iter().all(|(zxid, record)| **record == zxid.0.to_be_bytes()));
        assert_eq!(history.bytes, 8 * zxids.len());
        assert!(history.has_capacity_for(1 << 20), "of 8 bytes each");
        assert!(!history.has_capacity_for(2 << 20), "of 8 bytes each");

        history.truncate(Zxid(2590));
        assert_eq!(history.newest(), Some(Zxid(2590)));
        history.forget();
        assert_eq!((history.newest(), history.bytes), (None, 0));
    }

    #[test]
    fn large_transactions_do_not_exceed_the_size_limit() {
        let mut history = CommittedLog::new();
        let record = vec![7; 1 << 20];
        // The large transactions follow many small ones.
        for zxid in 1..=900 {
            history.push(Zxid(zxid), &record[..64 << 10]);
        }
        for zxid in 901..=1100 {
            history.push(Zxid(zxid), &record);
        }
        assert!(history.bytes <= BYTES_MAX);
        assert!(history.iter().count() == 64);
    }
}
