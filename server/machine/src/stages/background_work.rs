//! The background work that the server did while a write was waiting.
//!
//! A slow write that overlaps none of it was delayed by the device or by other programs.

use std::fmt;

/// A kind of work beside the writes of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackgroundWork {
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

impl BackgroundWork {
    /// All kinds, in order.
    pub const ALL: [BackgroundWork; 5] = [
        BackgroundWork::Segment,
        BackgroundWork::Deletion,
        BackgroundWork::Snapshot,
        BackgroundWork::Scrub,
        BackgroundWork::LongReply,
    ];

    const fn name(self) -> &'static str {
        match self {
            BackgroundWork::Segment => "segment",
            BackgroundWork::Deletion => "deletion",
            BackgroundWork::Snapshot => "snapshot",
            BackgroundWork::Scrub => "scrub",
            BackgroundWork::LongReply => "long-reply",
        }
    }
}

/// Several kinds of work. As text, such as `segment+snapshot`, or `-` for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SideWorks(u8);

impl FromIterator<BackgroundWork> for SideWorks {
    fn from_iter<I: IntoIterator<Item = BackgroundWork>>(works: I) -> SideWorks {
        SideWorks(works.into_iter().fold(0, |all, work| all | 1 << work as u8))
    }
}

impl SideWorks {
    /// The names of all kinds.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        BackgroundWork::ALL.into_iter().filter(move |work| self.0 & 1 << *work as u8 != 0).map(BackgroundWork::name)
    }
}

impl fmt::Display for SideWorks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.names().collect();
        if names.is_empty() { f.pad("-") } else { f.pad(&names.join("+")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn works_are_named_in_order() {
        assert_eq!(SideWorks::default().to_string(), "-");
        assert_eq!(
            SideWorks::from_iter([BackgroundWork::Snapshot, BackgroundWork::Segment]).to_string(),
            "segment+snapshot"
        );
    }
}
