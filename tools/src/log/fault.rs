//! Describes corruption in a log: what is wrong, where, and which transactions are lost.
//!
//! **Not here**: how corruption is distinguished from a torn tail ([`super::analysis`]).

use super::extent::Extent;
use super::source::Segment;
use super::walk::Scan;
use super::{counted, range};
use crate::failure::Failure;
use corral_engine::txnlog::Position;
use corral_engine::txnlog::segment::file_name;
use corral_proto::Zxid;
use std::fmt;
use std::path::{Path, PathBuf};

/// Corruption that makes a server refuse the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub file: PathBuf,
    /// The offset of the corruption in the file, in bytes.
    pub offset: u64,
    pub why: String,
    pub lost: Lost,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The header of a segment is corrupt. Its batches may still be readable; if not, other faults name the
    /// lost transactions.
    Header {
        /// Number of transactions in the segment that can be read.
        readable: u64,
    },
    /// All transactions between two places.
    Between {
        /// The last transaction before the gap.
        after: Zxid,
        /// The last missing transaction.
        upto: Zxid,
        /// True if all of them were acknowledged, false if this is certain only of the first ones.
        all: bool,
    },
    /// All transactions from one place to the end of the log.
    End {
        /// The last transaction before that place.
        after: Zxid,
    },
    /// Some transactions of one batch.
    Within {
        first: Zxid,
        last: Zxid,
        count: u64,
        /// Number of those that can be read.
        readable: u64,
        /// The last transaction before the batch.
        after: Zxid,
    },
}

/// Returns a fault for each segment with a corrupt header.
pub fn headers(segments: &[Segment]) -> Result<Vec<Fault>, Failure> {
    let mut faults = Vec::new();
    for segment in segments {
        let Some(why) = &segment.wrong else { continue };

        let mut readable = 0;
        let mut scan = Scan::new(segment);
        while let Some(found) = scan.next_batch()? {
            readable += found.contents().records.len() as u64;
        }

        let lost = Lost::Header { readable };
        faults.push(Fault { file: segment.open.path().to_owned(), offset: 0, why: why.clone(), lost });
    }
    Ok(faults)
}

/// Locates the gap between `end` and the first batch of `next`: returns the file, the offset, and what is
/// wrong there. That batch names the end of the missing batch before it, which tells in which segment the
/// missing batch was.
pub(crate) fn locate_gap(
    segments: &[Segment],
    end: Position,
    next: &Extent,
) -> Result<(PathBuf, u64, String), Failure> {
    let find = |number| segments.iter().find(|segment| segment.number() == number);
    let (segment, at) = match (find(next.prev.at.segment), find(end.segment)) {
        (Some(segment), _) if next.prev.at.segment != end.segment => (segment, segment.open.first_batch()),
        (_, Some(segment)) if next.prev.at.segment == end.segment => (segment, end.offset),
        _ => {
            let dir = segments.first().and_then(|segment| segment.open.path().parent()).unwrap_or(Path::new(""));
            let why = format!("this segment is missing, and the batch at {} continues from it", next.at);
            return Ok((dir.join(file_name(next.prev.at.segment)), 0, why));
        }
    };

    let (offset, why) = match segment.open.batch(at)? {
        Err(unreadable) => (unreadable.offset, unreadable.why),
        Ok(_) => (u64::from(at), "the batch here does not follow the one before it"),
    };
    Ok((segment.open.path().to_owned(), offset, why.to_owned()))
}

/// One line: the file, the offset, what is wrong, and the lost transactions.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "corruption: {} offset {}", self.file.display(), self.offset)?;
        match self.lost {
            Lost::Header { .. } => {}
            Lost::Between { after: Zxid::ZERO, .. }
            | Lost::Within { after: Zxid::ZERO, .. }
            | Lost::End { after: Zxid::ZERO } => {
                f.write_str(", before the first transaction")?;
            }
            Lost::Between { after, .. } | Lost::Within { after, .. } | Lost::End { after } => {
                write!(f, ", after transaction {after}")?
            }
        }
        write!(f, ": {}; {}", self.why, self.lost)
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Lost::Header { readable: 0 } => f.write_str("no transaction in this segment can be read"),
            Lost::Header { readable } => {
                write!(f, "{} in this segment can still be read", counted(readable, "transaction"))
            }
            Lost::Between { after, upto, .. } if upto < after => {
                write!(
                    f,
                    "the next batch follows the earlier transaction {upto}, as after a truncation or in another log"
                )
            }
            Lost::Between { after, upto, all } => {
                let first = Zxid(after.0 + 1);
                // Without a readable batch before the gap, it is unknown where the log began.
                if after > Zxid::ZERO && after.epoch() == upto.epoch() && first <= upto {
                    let count = counted((upto.0 - after.0) as u64, "transaction");
                    write!(f, "{count} lost: {}", range(first, upto))?;
                } else {
                    write!(f, "all transactions from there up to {upto} lost")?;
                }
                if !all {
                    f.write_str("; the last of them may never have been acknowledged")?;
                }
                Ok(())
            }
            Lost::End { .. } => f.write_str("all transactions from there on lost"),
            Lost::Within { first, last, count, readable, .. } => {
                let lost = count - readable.min(count);
                write!(f, "{lost} of {} lost in {}", counted(count, "transaction"), range(first, last))
            }
        }
    }
}
