//! Which writes of a run were acknowledged. Writes are numbered from 0, and those in flight end in any order.
//!
//! **Invariant**: this takes 16 bytes, however long a run is. So at most [`SPAN`] writes may lie between the first one
//! that is not acknowledged and the last one that is.
//!
//! **Not here**: who has acknowledged them, the disk or the witness.

use std::fmt;

/// A write begins only when all but the last `SPAN - 1` writes before it are acknowledged.
pub(super) const SPAN: u64 = 64;

/// A write begins only when the witness has recorded all but the last `AHEAD - 1` writes before it.
pub(super) const AHEAD: u64 = 1024;

/// A set of writes: all before `low`, and some of the next [`SPAN`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Acknowledged {
    /// The first write that is not in the set.
    pub(super) low: u64,
    /// Bit `n` stands for the write `low + n`.
    pub(super) above: u64,
}

impl Acknowledged {
    /// Adds a write. One that is too far ahead is left out.
    pub(super) fn add(&mut self, write: u64) {
        if let Some(bit) = write.checked_sub(self.low).filter(|bit| *bit < SPAN) {
            self.above |= 1 << bit;
        }
        let more = self.above.trailing_ones();
        self.low = self.low.saturating_add(more.into());
        self.above = self.above.checked_shr(more).unwrap_or(0);
    }

    pub(super) fn has(self, write: u64) -> bool {
        let bit = write.checked_sub(self.low);
        bit.is_none_or(|bit| bit < SPAN && self.above >> bit & 1 == 1)
    }

    pub(super) fn is_within(self, later: Acknowledged) -> bool {
        let mut others = (0..SPAN).filter(|bit| self.above >> bit & 1 == 1);
        self.low <= later.low && others.all(|bit| self.low.checked_add(bit).is_some_and(|write| later.has(write)))
    }

    pub(super) fn count(self) -> u64 {
        self.low.saturating_add(self.above.count_ones().into())
    }
}

/// The random number of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct RunId(pub(super) u64);

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl From<RunId> for String {
    fn from(run: RunId) -> String {
        run.to_string()
    }
}

impl TryFrom<String> for RunId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<RunId, Self::Error> {
        u64::from_str_radix(&text, 16).map(RunId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_counted_in_any_order() {
        let mut set = Acknowledged::default();
        for write in [2, 0, 3, 63, 64, 1_000].into_iter() {
            set.add(write);
        }
        assert_eq!((set.low, set.count()), (1, 5));
        assert!([0, 2, 3, 63, 64].iter().all(|write| set.has(*write)), "{set:?}");
        assert!([1, 4, 62, 65, 1_000, u64::MAX].iter().all(|write| !set.has(*write)), "{set:?}");
        let before = set;
        set.add(1);
        assert_eq!((set.low, set.count()), (4, 6));
        assert!(before.is_within(set));
        assert!(!set.is_within(before));
        assert!(set.is_within(set));
        for write in 4..63 {
            set.add(write);
        }
        assert_eq!(set, Acknowledged { low: 65, above: 0 });
        let mut full = Acknowledged { low: u64::MAX, above: u64::MAX };
        full.add(u64::MAX);
        assert!(full.is_within(full) || full.count() == u64::MAX, "numbers from outside do no harm");
    }

    #[test]
    fn a_run_is_read_as_it_is_written() {
        let run = RunId(0x1f);
        assert_eq!(RunId::try_from(run.to_string()), Ok(run));
        assert!(RunId::try_from("x".to_owned()).is_err());
    }
}
