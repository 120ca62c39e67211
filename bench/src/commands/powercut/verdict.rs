//! Compares what the witness has recorded with what is on the disk after a power cut.
//!
//! The files are written as a ring, so a block holds only the last write to it. A write is *checked* if the witness has
//! recorded it and no later write to the same block can have started: it must then be on the disk. An unfinished write
//! may have left anything.
//!
//! A lost write is *out of order* if a write that started after its acknowledgement has survived. The disk has then
//! lost not only its most recent writes, but has left a hole before surviving ones.
//!
//! **Invariant**: no I/O. Notes from outside may have any numbers.
//!
//! **Not here**: reading notes and blocks.

use super::blocks::Found;
use super::progress::{AHEAD, Acknowledged, SPAN};
use crate::results::powercut::Verdict;

#[derive(Debug)]
pub(super) struct Check {
    recorded: Acknowledged,
    blocks: u64,
    checked: u64,
    torn: u64,
    /// All lost writes, the torn ones too. There are at most as many as blocks.
    lost: Vec<u64>,
    /// The last write that is there.
    newest: Option<u64>,
}

impl Check {
    pub(super) fn new(recorded: Acknowledged, blocks: u64) -> Check {
        Check { recorded, blocks, checked: 0, torn: 0, lost: Vec::new(), newest: None }
    }

    /// The write that must be in this block.
    fn expected(&self, block: u64) -> Option<u64> {
        // All writes that have begun are below this one.
        let limit = self.recorded.low.saturating_add(AHEAD);
        let rounds = limit.checked_sub(block + 1)? / self.blocks;
        let write = block + rounds * self.blocks;
        self.recorded.has(write).then_some(write)
    }

    pub(super) fn add(&mut self, block: u64, found: Found) {
        if let Found::Write(write) = found {
            self.newest = self.newest.max(Some(write));
        }
        let Some(write) = self.expected(block) else { return };
        self.checked += 1;
        if found != Found::Write(write) {
            self.torn += u64::from(found == Found::Torn);
            self.lost.push(write);
        }
    }

    pub(super) fn verdict(self) -> Verdict {
        let lost = self.lost.len() as u64;
        let is_before_newest = |write: &&u64| self.newest.is_some_and(|newest| newest.saturating_sub(SPAN) >= **write);
        Verdict {
            recorded: self.recorded.count(),
            checked: self.checked,
            gone: lost - self.torn,
            torn: self.torn,
            disordered: self.lost.iter().filter(is_before_newest).count() as u64,
            first: self.lost.iter().copied().min(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCKS: u64 = 4096;

    /// The verdict about `recorded` writes if `lost` says which of them are not as they should be.
    fn verdict(recorded: u64, lost: impl Fn(u64) -> Option<Found>) -> Verdict {
        let mut check = Check::new(Acknowledged { low: recorded, above: 0 }, BLOCKS);
        for block in 0..BLOCKS {
            let newest = (block..recorded).step_by(BLOCKS as usize).last();
            let found = newest.map_or(Found::Nothing, |write| lost(write).unwrap_or(Found::Write(write)));
            check.add(block, found);
        }
        check.verdict()
    }

    #[test]
    fn writes_that_no_other_can_have_replaced_must_be_there() {
        let checked = |recorded| {
            let verdict = verdict(recorded, |_| None);
            assert!(verdict.is_good(), "{verdict:?}");
            assert!(verdict.text("pwrite/dsync").starts_with("KEPT"), "{verdict:?}");
            verdict.checked
        };
        assert_eq!([0, 1, 100, BLOCKS - AHEAD].map(checked), [0, 1, 100, BLOCKS - AHEAD]);
        assert_eq!([BLOCKS, BLOCKS * 3 + 5].map(checked), [BLOCKS - AHEAD; 2]);
        let unfinished = verdict(BLOCKS * 2, |write| (write < BLOCKS + AHEAD).then_some(Found::Torn));
        assert!(unfinished.is_good(), "later writes may have begun there: {unfinished:?}");
        let absurd = Check::new(Acknowledged { low: u64::MAX, above: u64::MAX }, BLOCKS);
        assert!((0..BLOCKS).all(|block| absurd.expected(block).is_some_and(|write| write % BLOCKS == block)));
    }

    #[test]
    fn gone_torn_and_disordered_writes_are_told_apart() {
        let end = verdict(9000, |write| (write >= 8990).then_some(Found::Write(write - BLOCKS)));
        assert_eq!((end.gone, end.torn, end.disordered, end.first), (10, 0, 0, Some(8990)));
        let hole = verdict(9000, |write| match write {
            8000 => Some(Found::Nothing),
            8001 | 8999 => Some(Found::Torn),
            _ => None,
        });
        assert_eq!((hole.gone, hole.torn, hole.disordered, hole.first), (1, 2, 2, Some(8000)));
        let text = hole.text("uring-direct/dsync");
        assert!(text.starts_with("LOST    3 of 3072 acknowledged writes: 1 are missing, 2 are torn, 2 of"), "{text}");
        assert!(text.contains("(uring-direct/dsync; the most recent of 9000)"), "{text}");
        assert!(
            verdict(9, |_| None).text("pwrite/dsync").contains("9 of 9 acknowledged writes survived (pwrite/dsync)")
        );
        assert!(text.contains("A server on this disk can lose data"));
        assert!(hole.text("pwrite/none").contains("to be expected"));
    }

    #[test]
    fn a_write_that_was_acknowledged_early_is_checked_too() {
        let mut check = Check::new(Acknowledged { low: 5, above: 0b110 }, BLOCKS);
        for block in 0..BLOCKS {
            check.add(block, Found::Nothing);
        }
        let verdict = check.verdict();
        assert_eq!((verdict.recorded, verdict.checked, verdict.gone, verdict.first), (7, 7, 7, Some(0)));
    }
}
