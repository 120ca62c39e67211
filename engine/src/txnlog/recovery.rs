//! Finds the end of the log, and distinguishes a torn tail from corruption.
//!
//! Batches form a chain: each names the position where the one before it ended. Recovery follows the chain
//! through the segments and returns every transaction. Where the chain stops there are two cases:
//!
//! - **a torn tail**: every readable batch further on, if there is any, was submitted when nothing beyond this
//!   point was durable. These batches were never acknowledged and are ignored.
//! - **corruption**: a batch further on says that the log was durable beyond this point when it was submitted. So
//!   acknowledged transactions in between cannot be read. Recovery reports the position and changes nothing.
//!
//! Corruption does not matter where a snapshot holds every transaction of the corrupt batches. Recovery then continues
//! with the first batch after them, and reports the corruption in [`Recovered::covered`].
//!
//! A segment that went through a crash is closed ([`super::segment`]) and never appended to again. The next batch goes
//! to a new segment and links back to the recovered end. So leftovers beyond that end never become part of the chain,
//! however often the server restarts. For the same reason, recovering twice, or crashing in between, gives the same
//! result.
//!
//! **Invariants**: zxids grow along the chain; nothing is written here; memory is bounded by one batch for each thread
//! that opens segments, and a batch by its segment; only a few files are open at a time, however many segments there
//! are.
//!
//! **Not here**: reading a segment ([`super::reader`]); applying transactions (the caller does); snapshots.

use super::chain::{BatchRef, Chain, Links, Location, LogRecord};
use super::format::{BatchHeader, FIRST_BATCH, Position};
use super::reader::{OpenSegment, TailKind};
use super::segment;
use super::sync_horizon::SyncHorizon;
use crate::error::{Corruption, StorageError};
use corral_proto::Zxid;
use std::ops::ControlFlow::{Break, Continue};
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Where the chain ends. The next batch must name this position as its predecessor.
    pub end: Position,
    /// Checksum of the last batch, which the next batch must name too.
    pub end_crc: u32,
    /// Zxid of the last transaction in the log, or the zxid that recovery started after if that is higher. Zero
    /// if there is neither.
    pub last: Zxid,
    /// Zxid of the last transaction that the log itself holds, or zero if it holds none.
    pub log_last: Zxid,
    pub next_segment: u32,
    /// Number of transactions after the starting point.
    pub records: u64,
    /// The segments that hold the chain, oldest first, each with its last transaction. For older segments that
    /// were skipped, this is the starting zxid, which is an upper bound.
    pub used: Vec<(PathBuf, Zxid)>,
    /// The extent of each segment in `used`, in the same order.
    pub extents: Vec<Extent>,
    /// How many bytes a learner would be sent from each part of the log.
    pub reach: SyncHorizon,
    /// Segments that hold no part of the chain and may be deleted.
    pub unused: Vec<PathBuf>,
    /// File and offset of unreadable data behind the end, from an unacknowledged write. `None` if there is
    /// none.
    pub torn: Option<(PathBuf, u64)>,
    /// Corruption that does not matter, because the snapshot holds every transaction that was there.
    pub covered: Vec<Corruption>,
}

impl Recovered {
    /// A log without segments, after a snapshot of `from`.
    pub fn empty(from: Zxid) -> Recovered {
        Recovered {
            end: Position::START,
            end_crc: 0,
            last: from,
            log_last: Zxid::ZERO,
            next_segment: 1,
            records: 0,
            used: Vec::new(),
            extents: Vec::new(),
            reach: SyncHorizon::default(),
            unused: Vec::new(),
            torn: None,
            covered: Vec::new(),
        }
    }

    /// Reports corruption at the point where the log in `dir` ends.
    pub(crate) fn corruption_at_end(&self, dir: &Path, why: String) -> Corruption {
        let file = self.used.last().map_or(dir, |(segment, _)| segment);
        Corruption { file: file.to_owned(), offset: self.end.offset.into(), why }
    }
}

/// The part of the chain that a segment holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The last transaction before this segment. `None` if its first batch cannot be read.
    pub after: Option<Zxid>,
    /// Bytes up to the end of the last batch. For a segment that was skipped, the segments after it tell this
    /// offset. If they cannot be read, it is [`FIRST_BATCH`].
    pub bytes: u64,
}

/// Reads the whole log in `dir`, from its beginning.
pub fn recover(dir: &Path, each: impl FnMut(LogRecord<'_>)) -> Result<Recovered, StorageError> {
    recover_after(dir, Zxid::ZERO, each)
}

/// Follows the log in `dir` and passes every transaction after `from` to `each`, in order. A snapshot holds everything
/// up to `from`. The log may begin anywhere up to `from`, because older segments may have been deleted. Returns
/// [`StorageError::Corrupt`] if acknowledged transactions cannot be read.
pub fn recover_after(dir: &Path, from: Zxid, mut each: impl FnMut(LogRecord<'_>)) -> Result<Recovered, StorageError> {
    follow(dir, from, |_, record| {
        if record.entry.header.zxid > from {
            each(record);
        }
    })
}

/// Estimates the number of transactions after `from`, for a progress message. It reads only the first batch of each
/// segment, so it leaves out the newest segment, and the end of an epoch that shares a segment with the next epoch.
pub fn estimate_records_after(dir: &Path, from: Zxid) -> Result<u64, StorageError> {
    let mut records = 0;
    let mut last = from;
    for first in open_all(dir)?.firsts.into_iter().flatten() {
        if first.prev_last > last {
            let counted = if first.prev_last.epoch() == last.epoch() { last.counter() } else { 0 };
            records += u64::from(first.prev_last.counter() - counted);
            last = first.prev_last;
        }
    }
    Ok(records)
}

/// Like [`recover_after`], but passes every transaction of the batches that were read, also those up to `from`,
/// with the header of its batch.
pub(crate) fn follow(
    dir: &Path,
    from: Zxid,
    mut each: impl FnMut(&BatchHeader, LogRecord<'_>),
) -> Result<Recovered, StorageError> {
    let Opened { segments, firsts, corrupt_headers } = open_all(dir)?;
    let start = find_start(&segments, &firsts, from).map_err(|error| match corrupt_headers.first() {
        // Batches behind a corrupt header cannot be read, so the header is what is wrong.
        Some((_, corruption)) => corruption.clone().into(),
        None => error,
    })?;
    if let Some((_, corruption)) = corrupt_headers.iter().find(|(index, _)| *index >= start.index) {
        return Err(corruption.clone().into());
    }

    let mut recovered = Recovered::empty(from);
    recovered.log_last = start.prev_last;
    recovered.covered = corrupt_headers.into_iter().map(|(_, corruption)| corruption).collect();
    record_skipped(&segments[..start.index], &firsts, from, &mut recovered);

    let mut chain = Chain::starting_at(links(&firsts, start.index), start.prev, Location::first_batch(start.index));
    loop {
        replay_batches(&mut chain, &segments, from, &mut recovered, &mut each)?;
        let Some(claim) = find_claim(&segments, chain.location(), chain.end().at)? else { break };
        skip_corruption(&mut chain, &segments, &firsts, claim, from, &mut recovered)?;
    }

    recovered.end = chain.end().at;
    recovered.end_crc = chain.end().crc;
    recovered.last = recovered.log_last.max(from);
    recovered.torn = check_tail(&segments, chain.location(), recovered.last)?;
    recovered.unused = unused_segments(&segments, &recovered.used);
    recovered.next_segment = segments.last().map_or(1, |segment| segment.header().number + 1);

    assert_eq!(recovered.used.len(), recovered.extents.len(), "each used segment has an extent");
    assert_eq!(recovered.used.len() + recovered.unused.len(), segments.len(), "a segment is either used or unused");
    assert!(recovered.records == 0 || recovered.log_last > from, "replayed transactions are newer than the snapshot");
    Ok(recovered)
}

/// Records the segments that are not read because the snapshot of `from` holds all their transactions.
fn record_skipped(skipped: &[OpenSegment], firsts: &[Option<BatchHeader>], from: Zxid, recovered: &mut Recovered) {
    recovered.used = skipped.iter().map(|segment| (segment.path().to_owned(), from)).collect();
    recovered.extents = skipped_extents(skipped, firsts);

    for (segment, extent) in skipped.iter().zip(&recovered.extents) {
        match extent.after {
            Some(after) => recovered.reach.add(after, segment.header().number, extent.bytes),
            None => recovered.reach.clear(),
        }
    }
}

/// Follows the chain until no valid batch follows, and passes every transaction to `each`.
fn replay_batches(
    chain: &mut Chain,
    segments: &[OpenSegment],
    from: Zxid,
    recovered: &mut Recovered,
    each: &mut impl FnMut(&BatchHeader, LogRecord<'_>),
) -> Result<(), StorageError> {
    while let Some(found) = chain.next_batch(segments)? {
        let segment = &segments[found.index];
        let header = found.batch.header;

        // If the server restarts with a snapshot that is newer than the log, the log gets a gap. Only that
        // snapshot, or a newer one, covers it.
        if header.prev_last > recovered.log_last.max(from) {
            let why = format!(
                "the batch here follows transaction {}, but the log before it ends with {} and the snapshot \
                 with {from}",
                header.prev_last, recovered.log_last
            );
            return Err(StorageError::Corrupt { file: segment.path().to_owned(), offset: found.at.into(), why });
        }

        recovered.reach.add(header.prev_last, segment.header().number, header.len.into());
        found.read(segment, &mut recovered.log_last, |header, record| {
            if record.entry.header.zxid > from {
                recovered.records += 1;
            }
            each(header, record);
        })?;

        let bytes = chain.end().at.offset.into();
        if let Some((path, upto)) = recovered.used.last_mut()
            && let Some(extent) = recovered.extents.last_mut()
            && path == segment.path()
        {
            *upto = recovered.log_last;
            extent.bytes = bytes;
        } else {
            recovered.used.push((segment.path().to_owned(), recovered.log_last));
            recovered.extents.push(Extent { after: Some(header.prev_last), bytes });
        }
    }
    Ok(())
}

/// Moves the chain past corruption at its end, which the batch at `claim` has proved. Fails unless the snapshot of
/// `from` holds every transaction that was lost.
fn skip_corruption(
    chain: &mut Chain,
    segments: &[OpenSegment],
    firsts: &[Option<BatchHeader>],
    claim: Position,
    from: Zxid,
    recovered: &mut Recovered,
) -> Result<(), StorageError> {
    let stop = chain.location();
    let last = recovered.log_last;
    let (corrupt, offset, mut why) = first_unreadable(&segments[stop.index..], stop.offset, last)?;
    let file = corrupt.path().to_owned();

    if let Some((next, header)) = first_behind(segments, stop, chain.end().at, last, from)? {
        assert!(header.prev_last <= from, "corruption is skipped only if the snapshot covers it");
        assert!(last <= from, "nothing was replayed before corruption that is skipped");
        assert!(next.index >= stop.index, "recovery resumes behind the corruption");

        recovered.covered.push(Corruption { file, offset, why: why.to_owned() });
        chain.seek(next, &header);
        recovered.log_last = header.prev_last;
        recovered.reach.clear();
        return Ok(());
    }

    let oldest_batch = firsts.iter().flatten().next();
    if last.max(from) == Zxid::ZERO && oldest_batch.is_some_and(|header| header.prev_last > from) {
        why = "the beginning of the log is missing, and there is no snapshot";
    }
    let why = format!(
        "{why}, but a batch at {claim} says that the log was durable beyond this point; the last transaction \
         before it is {last}"
    );
    Err(StorageError::Corrupt { file, offset, why })
}

/// Checks that no closed segment extends beyond `stop`, where the chain ends. Returns the file and the offset of a torn
/// write, if there is one.
fn check_tail(segments: &[OpenSegment], stop: Location, last: Zxid) -> Result<Option<(PathBuf, u64)>, StorageError> {
    let mut torn = None;
    for (_, segment, at) in rest(segments, stop) {
        // A closed segment was durable up to the end in its name.
        if segment.closed_at().is_some_and(|end| end > at) {
            let (corrupt, offset, why) = first_unreadable(&segments[stop.index..], stop.offset, last)?;
            let closed = segment.path().display();
            return Err(StorageError::Corrupt {
                file: corrupt.path().to_owned(),
                offset,
                why: format!("{why}, but {closed} was durable up to the end offset in its name"),
            });
        }

        if torn.is_none() && !segment.is_zero_at(at)? {
            torn = Some((segment.path().to_owned(), u64::from(at)));
        }
        segment.close_file();
    }
    Ok(torn)
}

fn unused_segments(segments: &[OpenSegment], used: &[(PathBuf, Zxid)]) -> Vec<PathBuf> {
    // Both lists are in the order of the log, which may have very many segments.
    let mut used = used.iter().map(|(path, _)| path.as_path()).peekable();
    let mut unused = Vec::new();
    for segment in segments {
        if used.next_if_eq(&segment.path()).is_none() {
            unused.push(segment.path().to_owned());
        }
    }

    assert!(used.next().is_none(), "the chain goes from each segment to a later one");
    unused
}

struct Opened {
    segments: Vec<OpenSegment>,
    /// The header of each segment's first batch. `None` where it cannot be read.
    firsts: Vec<Option<BatchHeader>>,
    /// Corrupt segment headers, with the index of the segment. Nothing in these segments is trusted.
    corrupt_headers: Vec<(usize, Corruption)>,
}

/// How many threads open segments at the same time. Each file is a few reads, and the disk can serve many.
const OPENERS: usize = 16;

/// Fewer segments than this for each thread are not worth one.
const SEGMENTS_PER_OPENER: usize = 64;

fn open_all(dir: &Path) -> Result<Opened, StorageError> {
    let found = segment::list(dir)?;
    let newest = found.len().saturating_sub(2);
    let share = found.len().div_ceil(OPENERS).max(SEGMENTS_PER_OPENER);

    let parts = std::thread::scope(|scope| -> Result<Vec<Opened>, StorageError> {
        let mut threads = Vec::new();
        for begin in (share..found.len()).step_by(share) {
            let part = &found[begin..found.len().min(begin + share)];
            let thread = std::thread::Builder::new().spawn_scoped(scope, move || open_part(begin, part, newest));
            threads.push(thread.map_err(StorageError::io("start a reader thread for", dir))?);
        }

        let mut parts = vec![open_part(0, &found[..found.len().min(share)], newest)?];
        for thread in threads {
            parts.push(thread.join().expect("it does not panic")?);
        }
        Ok(parts)
    })?;

    let mut opened =
        Opened { segments: Vec::with_capacity(found.len()), firsts: Vec::new(), corrupt_headers: Vec::new() };
    for part in parts {
        opened.segments.extend(part.segments);
        opened.firsts.extend(part.firsts);
        opened.corrupt_headers.extend(part.corrupt_headers);
    }

    assert_eq!(opened.segments.len(), found.len(), "each segment is opened once");
    assert_eq!(opened.firsts.len(), found.len(), "each segment has an entry for its first batch");
    for (index, _) in &opened.corrupt_headers {
        assert!(opened.firsts[*index].is_none(), "no batch behind a corrupt header is trusted");
    }
    Ok(opened)
}

/// Opens a part of the segments. The first of them is number `begin` of all, and those from `newest` on may differ from
/// the disk.
fn open_part(begin: usize, found: &[(u32, PathBuf)], newest: usize) -> Result<Opened, StorageError> {
    let mut opened =
        Opened { segments: Vec::with_capacity(found.len()), firsts: Vec::new(), corrupt_headers: Vec::new() };
    for (index, (number, path)) in (begin..).zip(found) {
        let (segment, header_error) = OpenSegment::open_unchecked(*number, path.clone())?;
        // After a failed sync the cache may differ from the disk. The server writes nothing more then, so only
        // the newest two segments can be affected.
        if index >= newest {
            segment.drop_cache();
        }

        if let Some(why) = header_error {
            opened.firsts.push(None);
            opened.corrupt_headers.push((index, Corruption { file: segment.path().to_owned(), offset: 0, why }));
        } else {
            opened.firsts.push(segment.first_header()?);
        }

        segment.close_file();
        opened.segments.push(segment);
    }
    Ok(opened)
}

/// Where the segments from `begin` on belong in the chain.
pub(super) fn links(firsts: &[Option<BatchHeader>], begin: usize) -> Links {
    Links::new(firsts.iter().enumerate().skip(begin).filter_map(|(index, header)| Some((index, (*header)?))))
}

/// The extents of the segments that are older than the snapshot. The first batch after a segment names the end
/// of the batch before it.
fn skipped_extents(skipped: &[OpenSegment], firsts: &[Option<BatchHeader>]) -> Vec<Extent> {
    let extent = |(index, segment): (usize, &OpenSegment)| {
        let next = firsts[index + 1..].iter().flatten().next().map(|header| header.prev);
        let end = next.filter(|prev| prev.segment == segment.header().number).map_or(FIRST_BATCH, |prev| prev.offset);
        Extent { after: firsts[index].map(|first| first.prev_last), bytes: end.into() }
    };
    skipped.iter().enumerate().map(extent).collect()
}

/// Each segment from `stop` on, with its index and the offset where the rest of it begins.
fn rest(segments: &[OpenSegment], stop: Location) -> impl Iterator<Item = (usize, &OpenSegment, u32)> {
    segments.iter().enumerate().skip(stop.index).map(move |(index, segment)| {
        let first = segment.first_batch();
        (index, segment, if index == stop.index { stop.offset.max(first) } else { first })
    })
}

/// Finds a batch from `stop` on that says that the log was durable beyond `end`.
fn find_claim(segments: &[OpenSegment], stop: Location, end: Position) -> Result<Option<Position>, StorageError> {
    for (_, segment, at) in rest(segments, stop) {
        if let Some(claim) = segment.find_durable_beyond(at, end)? {
            return Ok(Some(claim));
        }
    }
    Ok(None)
}

/// Finds the first whole batch behind corruption at `stop` with which recovery can go on, because the snapshot holds
/// everything before it. Nothing that was returned so far may be newer than the snapshot: it could belong to
/// another branch of the history. `end` and `last` are those of the chain before the corruption.
fn first_behind(
    segments: &[OpenSegment],
    stop: Location,
    end: Position,
    last: Zxid,
    from: Zxid,
) -> Result<Option<(Location, BatchHeader)>, StorageError> {
    let select_candidate = |offset: u32, header: &BatchHeader| {
        let is_behind = header.prev > end && header.prev_last >= last;
        if is_behind && header.prev_last <= from { Break((offset, *header)) } else { Continue(()) }
    };

    for (index, segment, mut at) in rest(segments, stop) {
        while let Some((offset, header)) = segment.headers(at, select_candidate)? {
            if segment.batch(offset)?.is_ok() {
                return Ok(Some((Location { index, offset }, header)));
            }
            at = offset + segment.header().block.bytes() as u32;
        }
    }
    Ok(None)
}

/// Finds what to report as corrupt where the chain stops. That is offset `at` of the first of `segments`, or,
/// if the log just ended there, the first batch of the next segment with data.
pub(super) fn first_unreadable(
    segments: &[OpenSegment],
    at: u32,
    last: Zxid,
) -> Result<(&OpenSegment, u64, &'static str), StorageError> {
    let mut location = (&segments[0], at);

    // Where nothing was written since, a reused segment still holds batches from its earlier use.
    let unwritten = |segment: &OpenSegment, at| segment.trace(at, last).map(|tail| tail != TailKind::Something);
    let ended = unwritten(&segments[0], at)? && segments[0].find_durable_beyond(at, Position::START)?.is_none();
    if ended {
        for next in &segments[1..] {
            let first = next.first_batch();
            if next.batch(first)?.is_ok() {
                break;
            }
            // A segment that was too small for a batch stays empty.
            if !unwritten(next, first)? || next.find_durable_beyond(first, Position::START)?.is_some() {
                location = (next, first);
                break;
            }
        }
    }

    // If a corrupt batch at the beginning of a later segment has a readable header that names the end, the
    // corruption is there for certain. The bytes at the end itself never were part of the log.
    for next in &segments[1..] {
        if let Err(unreadable) = next.batch(next.first_batch())?
            && unreadable.partial.is_some_and(|partial| partial.header.prev == segments[0].position(at))
        {
            location = (next, next.first_batch());
        }
    }

    let (segment, at) = location;
    Ok(match segment.batch(at)? {
        Err(unreadable) => (segment, unreadable.offset, unreadable.why),
        Ok(_) => (segment, u64::from(at), "a batch here does not follow the one before it"),
    })
}

/// Where recovery begins to read.
struct Start {
    index: usize,
    /// The batch before the first one that is read.
    prev: BatchRef,
    /// The transaction before the first one that is read.
    prev_last: Zxid,
}

impl Start {
    fn without_predecessor(index: usize) -> Start {
        Start { index, prev: BatchRef::default(), prev_last: Zxid::ZERO }
    }
}

/// Finds the segment to start with: the last one whose first batch directly follows a transaction up to `from`.
/// No earlier segment is needed. If the first batch of that one is corrupt, a later batch in it may be enough. `firsts`
/// holds the header of each segment's first batch, `None` where it cannot be read.
fn find_start(segments: &[OpenSegment], firsts: &[Option<BatchHeader>], from: Zxid) -> Result<Start, StorageError> {
    if from == Zxid::ZERO {
        return Ok(Start::without_predecessor(0));
    }

    let mut readable = firsts.iter().enumerate().filter_map(|(index, header)| header.map(|header| (index, header)));
    if let Some((index, header)) = readable.clone().rfind(|(_, header)| header.prev_last <= from) {
        return Ok(Start { index, prev: BatchRef::before(&header), prev_last: header.prev_last });
    }
    let Some((index, header)) = readable.next() else { return Ok(Start::without_predecessor(0)) };

    if find_claim(segments, Location::first_batch(0), Position::START)?.is_none() {
        // No batch says that anything in this log was durable. The first write was lost, and a later one was not.
        return Ok(Start::without_predecessor(0));
    }

    // If there are older segments, their first batches are corrupt. Report the oldest of them. A
    // segment that was too small for a batch stays empty and does not count.
    let mut corrupt = index;
    for older in (0..index).rev() {
        if !segments[older].is_zero_at(segments[older].first_batch())? {
            corrupt = older;
        }
    }
    if first_behind(&segments[..index], Location::first_batch(corrupt), Position::START, Zxid::ZERO, from)?.is_some() {
        return Ok(Start::without_predecessor(corrupt));
    }

    Err(StorageError::Corrupt {
        file: segments[corrupt].path().to_owned(),
        offset: segments[corrupt].first_batch().into(),
        why: format!(
            "the log can be read only after transaction {}, but the snapshot holds only those up to {from}",
            header.prev_last
        ),
    })
}
