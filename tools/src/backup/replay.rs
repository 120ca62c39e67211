//! Reads the log of a base for a restore: all of it, or as much as an incomplete copy has.
//!
//! **Invariant**: the transactions are contiguous from the snapshot on. Nothing after a gap is read.

use super::base::Base;
use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::txnlog::chain::{BatchRef, Chain, Links, Location};
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::{LogRecord, recover_after, segment};
use corral_proto::{TxnEntry, Zxid};

/// How much of a log is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replay {
    /// Everything. Corruption is an error.
    Whole,
    /// Everything before the first batch that is missing or corrupt.
    IntactPrefix,
}

impl Replay {
    /// Passes the transactions after `start` to `each`. Returns the last zxid, which is `start` if there are none.
    pub(super) fn run(self, base: &Base, start: Zxid, each: impl FnMut(LogRecord<'_>)) -> Result<Zxid, Failure> {
        match self {
            Replay::Whole => whole(base, start, each),
            Replay::IntactPrefix => intact_prefix(base, start, each),
        }
    }
}

fn whole(base: &Base, start: Zxid, each: impl FnMut(LogRecord<'_>)) -> Result<Zxid, Failure> {
    if !base.has_log()? {
        return Ok(start);
    }
    let recovered = recover_after(&base.log(), start, each)?;

    // A finished copy is closed and has no torn end.
    if let Some((file, offset)) = recovered.torn
        && segment::parse_name(&file).is_some_and(|(_, end)| end.is_some())
    {
        let why = "the transactions that were copied cannot be read".to_owned();
        return Err(StorageError::Corrupt { file, offset, why }.into());
    }
    Ok(recovered.last)
}

fn intact_prefix(base: &Base, start: Zxid, mut each: impl FnMut(LogRecord<'_>)) -> Result<Zxid, Failure> {
    let mut segments = Vec::new();
    let mut firsts = Vec::new();
    for (number, file) in base.segments()? {
        let (segment, _) = OpenSegment::open_unchecked(number, file.path)?;
        if let Some(header) = segment.first_header()? {
            firsts.push((segments.len(), header));
        }
        segment.close_file();
        segments.push(segment);
    }

    let mut chain = Chain::starting_at(Links::new(firsts), BatchRef::default(), Location::first_batch(0));
    let mut last = start;
    while let Some(found) = chain.next_batch(&segments)?
        && found.batch.header.prev_last <= last
    {
        for (_, bytes) in found.batch.batch().entries() {
            let Ok(entry) = TxnEntry::decode(bytes) else { return Ok(last) };
            if entry.header.zxid > last {
                last = entry.header.zxid;
                each(LogRecord { entry, bytes });
            }
        }
    }
    Ok(last)
}
