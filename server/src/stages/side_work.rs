//! The background work that the server did while a write was waiting.
//!
//! A slow write that overlaps none of it was delayed by the device or by other programs.

use std::fmt;

/// A kind of work beside the writes of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideWork {
    /// The next segment of the log was prepared.
    Segment,
    /// Files that are not needed any more were deleted, in pieces.
    Deletion,
    /// A snapshot was written.
    Snapshot,
    /// Log or snapshots were read back and checked.
    Scrub,
    /// A core made a list for an operator, or had much to send to a client, such as a million children.
    LongReply,
}

impl SideWork {
    /// All kinds, in order.
    pub const ALL: [SideWork; 5] =
        [SideWork::Segment, SideWork::Deletion, SideWork::Snapshot, SideWork::Scrub, SideWork::LongReply];

    const fn name(self) -> &'static str {
        match self {
            SideWork::Segment => "segment",
            SideWork::Deletion => "deletion",
            SideWork::Snapshot => "snapshot",
            SideWork::Scrub => "scrub",
            SideWork::LongReply => "long-reply",
        }
    }
}

/// Several kinds of work. As text, such as `segment+snapshot`, or `-` for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SideWorks(u8);

impl FromIterator<SideWork> for SideWorks {
    fn from_iter<I: IntoIterator<Item = SideWork>>(works: I) -> SideWorks {
        SideWorks(works.into_iter().fold(0, |all, work| all | 1 << work as u8))
    }
}

impl SideWorks {
    /// The names of all kinds.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        SideWork::ALL.into_iter().filter(move |work| self.0 & 1 << *work as u8 != 0).map(SideWork::name)
    }
}

impl fmt::Display for SideWorks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.names().collect();
        f.pad(if names.is_empty() { "-".to_owned() } else { names.join("+") }.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn works_are_named_in_order() {
        assert_eq!(SideWorks::default().to_string(), "-");
        assert_eq!(SideWorks::from_iter([SideWork::Snapshot, SideWork::Segment]).to_string(), "segment+snapshot");
    }
}
