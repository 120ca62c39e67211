//! The end of the fuzzy range of a snapshot that was stored before that end was known.
//!
//! A leader's snapshot may hold parts of any transaction that was applied while it was sent, and the protocol does not
//! say which. The learner must store it at once, so the footer has an empty range. When the learner first serves, it
//! records the real end in a file beside the snapshot, and [`super::reader`] puts that into the footer for every
//! reader. An import does the same.
//!
//! **Invariants**: a history has one record, which names its snapshot by the zxid and the time in the header; the log
//! is durable up to the recorded end. Without a valid record, as in earlier releases, the end is [derived from the
//! log](crate::history::restore::derive_fuzzy_end).

use super::format::{Footer, Header};
use crate::disk::files::Files;
use crate::disk::metadata_file::MetadataFile;
use crate::error::StorageError;
use corral_proto::{TreeDigest, Zxid};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The name of the record in the directory of the snapshots.
pub const FILE: &str = "fuzzy-range";
/// The key that says that the snapshot is from a leader whose digests may have a [skew](crate::tree::skew).
const SKEW: &str = "skew";

/// What a member knows about the fuzzy range of a leader's snapshot until it has served with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FuzzyRange {
    pub start: Zxid,
    /// The last transaction of which the snapshot may hold parts.
    pub end: FuzzyEnd,
}

/// The end of a [`FuzzyRange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FuzzyEnd {
    /// The leader has named this transaction, which is committed.
    At(Zxid),
    /// The leader of this epoch has named none, as ZooKeeper does.
    InEpoch(u32),
}

impl FuzzyRange {
    /// The end, if the leader has named it.
    pub fn named_end(&self) -> Option<Zxid> {
        match self.end {
            FuzzyEnd::At(end) => Some(end),
            FuzzyEnd::InEpoch(_) => None,
        }
    }

    /// Returns true if the leader was established, so that the start is committed.
    pub fn is_committed(&self) -> bool {
        match self.end {
            FuzzyEnd::At(_) => true,
            FuzzyEnd::InEpoch(epoch) => self.start > Zxid::new(epoch, 0),
        }
    }

    /// The text in the epochs file.
    pub(crate) fn encode(&self) -> String {
        match self.end {
            FuzzyEnd::At(end) => format!("{:x}-{:x}", self.start.0, end.0),
            FuzzyEnd::InEpoch(epoch) => format!("{:x}-epoch{epoch}", self.start.0),
        }
    }

    pub(crate) fn parse(text: &str) -> Option<FuzzyRange> {
        let (start, end) = text.split_once('-')?;
        let end = match end.strip_prefix("epoch") {
            Some(epoch) => FuzzyEnd::InEpoch(epoch.parse().ok()?),
            None => FuzzyEnd::At(parse_zxid(end)?),
        };
        Some(FuzzyRange { start: parse_zxid(start)?, end })
    }
}

pub(crate) fn parse_zxid(digits: &str) -> Option<Zxid> {
    i64::from_str_radix(digits, 16).ok().map(Zxid)
}

fn key(header: &Header) -> String {
    format!("{:016x}-{}", header.start.0, header.wall_ms)
}

/// Records that the newest snapshot in `dir` may hold parts of the transactions up to `end`, and whether it comes from
/// a leader whose digests may have a skew.
pub fn record(files: &dyn Files, dir: &Path, end: Zxid, may_have_skew: bool) -> Result<(), StorageError> {
    let snapshots = super::list(dir)?;
    let Some((start, path)) = snapshots.first() else { return Ok(()) };
    if end <= *start && !may_have_skew {
        return Ok(());
    }

    let header = read_header(path)?;
    let skew = if may_have_skew { format!("{SKEW}=possible\n") } else { String::new() };
    MetadataFile::write(files, dir, FILE, &format!("{}={:016x}\n{skew}", key(&header), end.0))
}

/// Widens the range in the footer of the snapshot at `path` to the recorded one.
pub(super) fn widen(path: &Path, header: &Header, footer: Footer) -> Result<Footer, StorageError> {
    let file = match MetadataFile::read(path.parent().unwrap_or(path), FILE) {
        Ok(Some(file)) => file,
        Ok(None) | Err(StorageError::Corrupt { .. }) => return Ok(footer),
        Err(error) => return Err(error),
    };
    let Some(end) = file.optional(&key(header), parse_zxid)? else { return Ok(footer) };

    if file.optional(SKEW, |_| Some(()))?.is_some() {
        Ok(Footer { end: end.max(footer.end), digest: None, ..footer })
    } else if end > footer.end {
        // The digest in such a footer is that of the fuzzy image.
        Ok(Footer { end, digest: Some(TreeDigest::default()), ..footer })
    } else {
        Ok(footer)
    }
}

fn read_header(path: &Path) -> Result<Header, StorageError> {
    let mut bytes = [0; Header::LEN];
    File::open(path).and_then(|mut file| file.read_exact(&mut bytes)).map_err(StorageError::io("read", path))?;
    match Header::decode(&bytes) {
        Ok((header, _)) => Ok(header),
        Err(error) => Err(StorageError::Corrupt { file: path.to_owned(), offset: 0, why: error.to_string() }),
    }
}
