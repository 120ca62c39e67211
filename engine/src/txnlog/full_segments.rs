//! The full segments of a log, which are only read: what they hold, and which are not needed any more.
//!
//! | who deletes segments | which |
//! |---|---|
//! | the server after a snapshot and at a start, with [`super::Log::release`] | those that the oldest kept snapshot holds, and no learner needs |
//! | the server after a repair, in the same way | those before the mark ([`super::Log::renew`]) |
//! | a start, and a truncation | those behind the end of the chain |
//! | a leader's snapshot ([`crate::history::adoption`]) | all |
//!
//! **Invariant**: segments leave from the oldest on, so the log that remains has no gap.
//!
//! **Not here**: the segment that is written to ([`super::log`]), and what happens to a segment that is not needed
//! ([`super::segment_factory`]).

use super::recovery::{Extent, Recovered};
use super::segment::parse_name;
use corral_proto::Zxid;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A full segment, and the last transaction in it.
struct FullSegment {
    number: u32,
    path: PathBuf,
    last: Zxid,
    extent: Extent,
}

/// A part of the log that is durable and not written to any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DurablePart {
    pub number: u32,
    pub path: PathBuf,
    /// Offset where the part ends. It begins at the beginning of the segment.
    pub end: u32,
}

/// The full segments of a log, oldest first.
pub(super) struct FullSegments {
    /// Segments of earlier runs. Their files are never reused: a write that a killed process had in flight may
    /// still land in one.
    inherited: VecDeque<FullSegment>,
    /// Segments of this run.
    retired: VecDeque<FullSegment>,
}

/// Segments that are not needed any more.
pub(super) struct Obsolete {
    /// Files of this run, which may be reused.
    pub(super) recycle: Vec<PathBuf>,
    /// Files of earlier runs.
    pub(super) delete: Vec<PathBuf>,
}

impl FullSegments {
    pub(super) fn of(recovered: &Recovered) -> FullSegments {
        let mut inherited = VecDeque::with_capacity(recovered.used.len());
        for ((path, last), extent) in recovered.used.iter().zip(&recovered.extents) {
            let (number, _) = parse_name(path).expect("recovery returns segments");
            inherited.push_back(FullSegment { number, path: path.clone(), last: *last, extent: *extent });
        }

        // Recovery knows only an upper bound for the segments that it has skipped. The next segment says where each one
        // ends.
        let mut next_after = None;
        for segment in inherited.iter_mut().rev() {
            if let Some(after) = next_after {
                segment.last = segment.last.min(after);
            }
            next_after = segment.extent.after.or(next_after);
        }

        FullSegments { inherited, retired: VecDeque::new() }
    }

    /// Adds a segment of this run that ends with transaction `last`.
    pub(super) fn add(&mut self, number: u32, path: PathBuf, last: Zxid, extent: Extent) {
        if let Some(previous) = self.retired.back() {
            assert!(number > previous.number, "segments are filled in the order of their numbers");
            assert_eq!(extent.after, Some(previous.last), "a segment begins where the previous one ends");
        }
        assert!(extent.after <= Some(last), "a segment does not end before it begins");

        self.retired.push_back(FullSegment { number, path, last, extent });
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = &FullSegment> + Clone {
        self.inherited.iter().chain(&self.retired)
    }

    pub(super) fn extents(&self) -> impl DoubleEndedIterator<Item = Extent> {
        self.all().map(|full| full.extent)
    }

    /// The last transaction and the size of each segment.
    pub(super) fn sizes(&self) -> Vec<(Zxid, u64)> {
        self.all().map(|full| (full.last, full.extent.bytes)).collect()
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.all().map(|full| full.number)
    }

    /// All segments, for readers that check them.
    pub(super) fn parts(&self) -> impl Iterator<Item = DurablePart> {
        let part = |full: &FullSegment| DurablePart {
            number: full.number,
            path: full.path.clone(),
            end: full.extent.bytes as u32,
        };
        self.all().map(part)
    }

    /// The paths of the segments with these numbers.
    pub(super) fn paths_in(&self, numbers: Range<u32>) -> Vec<PathBuf> {
        self.all().filter(|full| numbers.contains(&full.number)).map(|full| full.path.clone()).collect()
    }

    /// The paths of `count` segments from the one at `from` on. After the last segment comes the first one.
    pub(super) fn some_paths(&self, from: usize, count: usize) -> impl Iterator<Item = &Path> {
        let all = self.inherited.len() + self.retired.len();
        self.all().cycle().skip(from % all.max(1)).take(count.min(all)).map(|full| full.path.as_path())
    }

    /// The last transaction in the segment at `path`, if that is one of these.
    pub(super) fn last_in(&self, path: &Path) -> Option<Zxid> {
        self.all().find(|full| full.path == path).map(|full| full.last)
    }

    /// Bytes of the segments that hold a transaction after `after`.
    pub(super) fn bytes_after(&self, after: Zxid) -> u64 {
        self.all().filter(|full| full.last > after).map(|full| full.extent.bytes).sum()
    }

    /// The segments that hold nothing after `upto` and come before segment `durable`.
    pub(super) fn obsolete(&self, upto: Zxid, durable: u32) -> Obsolete {
        let is_obsolete = |full: &&FullSegment| full.last <= upto && full.number < durable;
        let paths = |segments: &VecDeque<FullSegment>| {
            segments.iter().take_while(is_obsolete).map(|full| full.path.clone()).collect()
        };
        Obsolete { recycle: paths(&self.retired), delete: paths(&self.inherited) }
    }

    /// Forgets segments that were handed over.
    pub(super) fn forget(&mut self, recycled: usize, deleted: usize) {
        debug_assert!(recycled == 0 || deleted == self.inherited.len(), "the oldest segments leave first");
        self.retired.drain(..recycled);
        self.inherited.drain(..deleted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looking_for_a_few_segments_in_turn_reaches_all() {
        let mut full = FullSegments { inherited: VecDeque::new(), retired: VecDeque::new() };
        assert_eq!(full.some_paths(7, 3).count(), 0);
        let segment = |number: u32| FullSegment {
            number,
            path: number.to_string().into(),
            last: Zxid(number.into()),
            extent: Extent { after: None, bytes: 0 },
        };
        full.inherited.extend((0..3).map(segment));
        full.retired.extend((3..7).map(segment));
        let found: Vec<_> = (0..3).flat_map(|turn| full.some_paths(turn * 3, 3)).collect();
        assert_eq!(found, ["0", "1", "2", "3", "4", "5", "6", "0", "1"].map(Path::new));
        assert_eq!(full.some_paths(5, 100).count(), 7);
    }
}
