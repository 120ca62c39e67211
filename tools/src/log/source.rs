//! Finds the log that the user named: a directory of segments, a server's data directory, or single segment files.
//!
//! A segment with a corrupt header is opened too, so that the tools can show what is left.

use crate::failure::Failure;
use corral_engine::history::find_log;
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::segment;
use corral_proto::Zxid;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub struct Segment {
    pub open: OpenSegment,
    /// What is wrong with its header, if anything. A server refuses to start with such a segment.
    pub wrong: Option<String>,
}

impl AsRef<OpenSegment> for Segment {
    fn as_ref(&self) -> &OpenSegment {
        &self.open
    }
}

impl Segment {
    pub fn number(&self) -> u32 {
        self.open.header().number
    }

    pub fn name(&self) -> String {
        file_name(self.open.path())
    }
}

/// The name of a file without its directory, for output.
pub fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or(path.as_os_str()).to_string_lossy().into_owned()
}

/// The directory that holds the segments of the log at `path`.
pub fn log_dir(path: &Path) -> Result<PathBuf, Failure> {
    find_log(path).map_err(Failure::of_argument)
}

/// Opens all segments in `dir`, in the order of the log.
pub fn open_all(dir: &Path) -> Result<Vec<Segment>, Failure> {
    let mut segments = Vec::new();
    for (number, path) in segment::list(dir)? {
        let (open, wrong) = OpenSegment::open_unchecked(number, path)?;
        open.close_file();
        segments.push(Segment { open, wrong });
    }

    if segments.iter().any(|segment| segment.wrong.is_some()) {
        infer_blocks(&mut segments)?;
    }
    Ok(segments)
}

/// Infers the block sizes of the segments with a corrupt header again, now with the batches that follow them.
fn infer_blocks(segments: &mut [Segment]) -> Result<(), Failure> {
    let mut firsts = Vec::new();
    for Segment { open, .. } in segments.iter() {
        firsts.extend(open.headers(open.first_batch(), |_, header| ControlFlow::Break(*header))?);
        open.close_file();
    }

    for Segment { open, .. } in segments.iter_mut().filter(|segment| segment.wrong.is_some()) {
        let successors = firsts.iter().copied().filter(|first| first.prev.segment == open.header().number);
        open.infer_block(&Vec::from_iter(successors))?;
        open.close_file();
    }
    Ok(())
}

/// Opens one segment file, in any directory and under any name.
pub(crate) fn open_file(path: &Path) -> Result<Segment, Failure> {
    if !path.is_file() {
        let what = if path.exists() { "not a file" } else { "no such file" };
        return Err(Failure::Usage(format!("{}: {what}", path.display())));
    }

    let named = segment::parse_name(path).map(|(number, _)| number);
    let (open, mut wrong) = OpenSegment::open_unchecked(named.unwrap_or(0), path.to_owned())?;
    if named.is_none() && open.header().number != 0 {
        // The file name has no number, so this is a copy. The number in the header then counts.
        wrong = None;
    }

    if let Some(why) = &wrong
        && open.headers(open.first_batch(), |_, _| ControlFlow::Break(()))?.is_none()
    {
        return Err(Failure::Usage(format!("{}: {why}, and no batch in it can be read", path.display())));
    }
    Ok(Segment { open, wrong })
}

/// The index of the first segment that a server needs if its snapshot holds everything up to `after`. Fails if the log
/// begins later, so that transactions between the snapshot and the log are missing.
pub fn needed_after(segments: &[Segment], after: Zxid) -> Result<usize, Failure> {
    let mut needed = None;
    let mut first = None;
    for (index, segment) in segments.iter().enumerate() {
        if segment.wrong.is_none()
            && let Some(header) = segment.open.first_header()?
        {
            first.get_or_insert(header.prev_last);
            if header.prev_last <= after {
                needed = Some(index);
            }
        }
    }

    match (needed, first) {
        (None, Some(first)) => {
            let dir = segments[0].open.path().parent().unwrap_or(Path::new("."));
            Err(Failure::Failed(format!(
                "{}: the log begins after transaction {first}: the transactions after {after} up to that one are \
                 missing. Only a snapshot of {first} or later can replace them",
                dir.display()
            )))
        }
        _ => Ok(needed.unwrap_or(0)),
    }
}
