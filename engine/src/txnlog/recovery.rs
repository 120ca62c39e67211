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
//! that opens segments, and a batch by its segment; only a few files are open at a time, however many segments there are.
//!
//! **Not here**: reading a segment ([`super::reader`]); applying transactions (the caller does); snapshots.

use super::chain::{BatchRef, Chain, Links, LogRecord};
use super::format::{BatchHeader, FIRST_BATCH, Position};
use super::reader::{OpenSegment, TailKind};
use super::segment;
use super::sync_horizon::SyncHorizon;
use crate::error::{Corruption, StorageError};
use corral_proto::Zxid;
use std::ops::ControlFlow::{Break, Continue};
use std::path::{Path, PathBuf};

/// The result of a recovery.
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
    /// Number of the next new segment.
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
    /// Damage that does not matter, because the snapshot holds every transaction that was there.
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
///
/// # Errors
/// As [`recover_after`].
pub fn recover(dir: &Path, each: impl FnMut(LogRecord<'_>)) -> Result<Recovered, StorageError> {
    recover_after(dir, Zxid::ZERO, each)
}

/// Follows the log in `dir` and passes every transaction after `from` to `each`, in order. A snapshot holds
/// everything up to `from`. The log may begin anywhere up to `from`, because older segments may have been
/// deleted.
///
/// # Errors
/// [`StorageError::Corrupt`] when acknowledged transactions cannot be read; [`StorageError::Newer`];
/// [`StorageError::Io`] when a system call fails.
pub fn recover_after(dir: &Path, from: Zxid, mut each: impl FnMut(LogRecord<'_>)) -> Result<Recovered, StorageError> {
    follow(dir, from, |_, record| {
        if record.entry.header.zxid > from {
            each(record);
        }
    })
}

/// Estimates the number of transactions after `from`, for a progress message. It reads only the first batch of each segment, so it
/// leaves out the newest segment, and the end of an epoch that shares a segment with the next epoch.
///
/// # Errors
/// As [`recover_after`].
pub fn estimate_records_after(dir: &Path, from: Zxid) -> Result<u64, StorageError> {
    let (mut records, mut last) = (0, from);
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
    let Opened { segments, firsts, flaws } = open_all(dir)?;
    let (begin, prev, mut last) = begin(&segments, &firsts, from).map_err(|error| match flaws.first() {
        // Batches behind a damaged header cannot be read, so the header is what is wrong.
        Some((_, flaw)) => flaw.clone().into(),
        None => error,
    })?;
    if let Some((_, flaw)) = flaws.iter().find(|(index, _)| *index >= begin) {
        return Err(flaw.clone().into());
    }
    let mut covered: Vec<Corruption> = flaws.into_iter().map(|(_, flaw)| flaw).collect();
    let mut used: Vec<_> = segments[..begin].iter().map(|segment| (segment.path().to_owned(), from)).collect();
    let mut extents = skipped_extents(&segments[..begin], &firsts);
    let mut reach = SyncHorizon::default();
    for (segment, extent) in segments.iter().zip(&extents) {
        match extent.after {
            Some(after) => reach.add(after, segment.header().number, extent.bytes),
            None => reach.clear(),
        }
    }
    let mut chain = Chain::new(links(&firsts, begin), prev, (begin, FIRST_BATCH));
    let mut records = 0;
    let (first_beyond, at_beyond) = loop {
        while let Some(found) = chain.next_batch(&segments)? {
            let (segment, header) = (&segments[found.index], found.batch.header);
            // If the server restarts with a snapshot that is newer than the log, the log gets a gap. Only that
            // snapshot, or a newer one, covers it.
            if header.prev_last > last.max(from) {
                return Err(StorageError::Corrupt {
                    file: segment.path().to_owned(),
                    offset: found.at.into(),
                    why: format!(
                        "the batch here follows transaction {}, but the log before it ends with {last} and the snapshot with {from}",
                        header.prev_last
                    ),
                });
            }
            reach.add(header.prev_last, segment.header().number, header.len.into());
            found.read(segment, &mut last, |header, record| {
                records += u64::from(record.entry.header.zxid > from);
                each(header, record);
            })?;
            let bytes = chain.end().at.offset.into();
            match (used.last_mut(), extents.last_mut()) {
                (Some((path, upto)), Some(extent)) if path == segment.path() => (*upto, extent.bytes) = (last, bytes),
                _ => {
                    used.push((segment.path().to_owned(), last));
                    extents.push(Extent { after: Some(header.prev_last), bytes });
                }
            }
        }
        let (stop, end) = (chain.stop(), chain.end().at);
        let Some(claim) = find_claim(&segments, stop, end)? else { break stop };
        let (broken, offset, mut why) = first_unreadable(&segments[stop.0..], stop.1, last)?;
        if let Some((index, at, header)) = first_behind(&segments, stop, (end, last), from)? {
            covered.push(Corruption { file: broken.path().to_owned(), offset, why: why.to_owned() });
            chain.skip_to((index, at), &header);
            last = header.prev_last;
            reach.clear();
            continue;
        }
        if last.max(from) == Zxid::ZERO && firsts.iter().flatten().next().is_some_and(|it| it.prev_last > from) {
            why = "the beginning of the log is missing, and there is no snapshot";
        }
        return Err(StorageError::Corrupt {
            file: broken.path().to_owned(),
            offset,
            why: format!(
                "{why}, but a batch at {claim} says that the log was durable beyond this point; the last transaction \
                 before it is {last}"
            ),
        });
    };
    let (log_last, last) = (last, last.max(from));
    let mut torn = None;
    for (index, segment) in segments.iter().enumerate().skip(first_beyond) {
        let at = if index == first_beyond { at_beyond } else { FIRST_BATCH };
        // A closed segment was durable up to the end in its name.
        if segment.closed_at().is_some_and(|end| end > at) {
            let (broken, offset, why) = first_unreadable(&segments[first_beyond..], at_beyond, last)?;
            let closed = segment.path().display();
            return Err(StorageError::Corrupt {
                file: broken.path().to_owned(),
                offset,
                why: format!("{why}, but {closed} was durable up to the end offset in its name"),
            });
        }
        if torn.is_none() && !segment.is_zero_at(at)? {
            torn = Some((segment.path().to_owned(), u64::from(at)));
        }
        segment.close_file();
    }
    // Both lists are in the order of the log, which may have very many segments.
    let mut all_used = used.iter().map(|(path, _)| path.as_path()).peekable();
    let is_unused = |path: &&Path| all_used.next_if_eq(path).is_none();
    let unused = segments.iter().map(OpenSegment::path).filter(is_unused).map(Path::to_owned).collect();
    assert!(all_used.next().is_none(), "the chain goes from each segment to a later one");
    Ok(Recovered {
        end: chain.end().at,
        end_crc: chain.end().crc,
        last,
        log_last,
        used,
        extents,
        reach,
        next_segment: segments.last().map_or(1, |segment| segment.header().number + 1),
        records,
        unused,
        torn,
        covered,
    })
}

/// The segments of a log, opened.
struct Opened {
    segments: Vec<OpenSegment>,
    /// The header of each segment's first batch. `None` where it cannot be read.
    firsts: Vec<Option<BatchHeader>>,
    /// Damaged segment headers, with the index of the segment. Nothing in these segments is trusted.
    flaws: Vec<(usize, Corruption)>,
}

/// How many threads open segments at the same time. Each file is a few reads, and the disk can serve many.
const OPENERS: usize = 16;

/// Fewer segments than this for each thread are not worth one.
const SEGMENTS_PER_OPENER: usize = 64;

fn open_all(dir: &Path) -> Result<Opened, StorageError> {
    let found = segment::list(dir)?;
    let newest = found.len().saturating_sub(2);
    let share = found.len().div_ceil(OPENERS).max(SEGMENTS_PER_OPENER);
    let parts = std::thread::scope(|scope| {
        let begins = (share..found.len()).step_by(share);
        let start = |begin: usize| {
            let part = &found[begin..found.len().min(begin + share)];
            std::thread::Builder::new().spawn_scoped(scope, move || open_part(begin, part, newest))
        };
        let others = begins.map(start).collect::<Result<Vec<_>, _>>();
        let others = others.map_err(StorageError::io("start a reader thread for", dir))?;
        let first = open_part(0, &found[..found.len().min(share)], newest);
        let others = others.into_iter().map(|part| part.join().expect("it does not panic"));
        [first].into_iter().chain(others).collect::<Result<Vec<_>, _>>()
    })?;
    let mut opened = Opened { segments: Vec::with_capacity(found.len()), firsts: Vec::new(), flaws: Vec::new() };
    for part in parts {
        opened.segments.extend(part.segments);
        opened.firsts.extend(part.firsts);
        opened.flaws.extend(part.flaws);
    }
    Ok(opened)
}

/// Opens a part of the segments. The first of them is number `begin` of all, and those from `newest` on may differ from the
/// disk.
fn open_part(begin: usize, found: &[(u32, PathBuf)], newest: usize) -> Result<Opened, StorageError> {
    let mut opened = Opened { segments: Vec::with_capacity(found.len()), firsts: Vec::new(), flaws: Vec::new() };
    for (index, (number, path)) in (begin..).zip(found) {
        let (segment, wrong) = OpenSegment::open_unchecked(*number, path.clone())?;
        // After a failed sync the cache may differ from the disk. The server writes nothing more then, so only
        // the newest two segments can be affected.
        if index >= newest {
            segment.drop_cache();
        }
        let first = if wrong.is_none() { segment.batch(FIRST_BATCH)?.ok().map(|batch| batch.header) } else { None };
        opened.firsts.push(first);
        let damage = |why| Corruption { file: segment.path().to_owned(), offset: 0, why };
        opened.flaws.extend(wrong.map(|why| (index, damage(why))));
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

/// Each segment from `stop` on (an index and an offset there), with the offset where the rest of it begins.
fn rest(segments: &[OpenSegment], stop: (usize, u32)) -> impl Iterator<Item = (usize, &OpenSegment, u32)> {
    let from = move |index| if index == stop.0 { stop.1 } else { FIRST_BATCH };
    segments.iter().enumerate().skip(stop.0).map(move |(index, segment)| (index, segment, from(index)))
}

/// Finds a batch from `stop` on that says that the log was durable beyond `end`.
fn find_claim(segments: &[OpenSegment], stop: (usize, u32), end: Position) -> Result<Option<Position>, StorageError> {
    for (_, segment, at) in rest(segments, stop) {
        if let Some(claim) = segment.find_durable_beyond(at, end)? {
            return Ok(Some(claim));
        }
    }
    Ok(None)
}

/// Finds the first whole batch behind damage at `stop` with which recovery can go on, because the snapshot holds
/// everything before it. Nothing that was returned so far may be newer than the snapshot: it could belong to
/// another branch of the history. `end` and `last` are those of the chain before the damage.
fn first_behind(
    segments: &[OpenSegment],
    stop: (usize, u32),
    (end, last): (Position, Zxid),
    from: Zxid,
) -> Result<Option<(usize, u32, BatchHeader)>, StorageError> {
    for (index, segment, mut at) in rest(segments, stop) {
        let is_behind = |header: &BatchHeader| header.prev > end && header.prev_last >= last;
        let fits = |header: &BatchHeader| is_behind(header) && header.prev_last <= from;
        let next = |at| segment.headers(at, |at, it| if fits(it) { Break((at, *it)) } else { Continue(()) });
        while let Some((found, header)) = next(at)? {
            if segment.batch(found)?.is_ok() {
                return Ok(Some((index, found, header)));
            }
            at = found + segment.header().block.bytes() as u32;
        }
    }
    Ok(None)
}

/// Finds what to report as damaged where the chain stops. That is offset `at` of the first of `segments`, or,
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
    for next in segments[1..].iter().filter(|_| ended) {
        if next.batch(FIRST_BATCH)?.is_ok() {
            break;
        }
        // A segment that was too small for a batch stays empty.
        if !unwritten(next, FIRST_BATCH)? || next.find_durable_beyond(FIRST_BATCH, Position::START)?.is_some() {
            location = (next, FIRST_BATCH);
            break;
        }
    }
    // If a damaged batch at the beginning of a later segment has a readable header that names the end, the
    // damage is there for certain. The bytes at the end itself never were part of the log.
    for next in &segments[1..] {
        if let Err(unreadable) = next.batch(FIRST_BATCH)?
            && unreadable.partial.is_some_and(|partial| partial.header.prev == segments[0].position(at))
        {
            location = (next, FIRST_BATCH);
        }
    }
    let (segment, at) = location;
    Ok(match segment.batch(at)? {
        Err(unreadable) => (segment, unreadable.offset, unreadable.why),
        Ok(_) => (segment, u64::from(at), "a batch here does not follow the one before it"),
    })
}

/// Finds the segment to start with: the last one whose first batch directly follows a transaction up to `from`.
/// No earlier segment is needed. If the first batch of that one is damaged, a later batch in it may be enough. `firsts`
/// holds the header of each segment's first batch, `None` where it cannot be read. Also returns the batch and the
/// transaction before the first one.
fn begin(
    segments: &[OpenSegment],
    firsts: &[Option<BatchHeader>],
    from: Zxid,
) -> Result<(usize, BatchRef, Zxid), StorageError> {
    let from_start = |index| Ok((index, BatchRef::default(), Zxid::ZERO));
    if from == Zxid::ZERO {
        return from_start(0);
    }
    let mut readable = firsts.iter().enumerate().filter_map(|(index, header)| header.map(|header| (index, header)));
    let first = readable.clone().next();
    match (readable.rfind(|(_, header)| header.prev_last <= from), first) {
        (Some((index, header)), _) => Ok((index, BatchRef::before(&header), header.prev_last)),
        // No batch says that anything in this log was durable. The first write was lost, and a later one was not.
        (None, Some(_)) if find_claim(segments, (0, FIRST_BATCH), Position::START)?.is_none() => from_start(0),
        (None, Some((index, header))) => {
            // If there are older segments, their first batches are damaged. Report the oldest of them. A
            // segment that was too small for a batch stays empty and does not count.
            let mut broken = index;
            for older in (0..index).rev() {
                broken = if segments[older].is_zero_at(FIRST_BATCH)? { broken } else { older };
            }
            if first_behind(&segments[..index], (broken, FIRST_BATCH), (Position::START, Zxid::ZERO), from)?.is_some() {
                return from_start(broken);
            }
            Err(StorageError::Corrupt {
                file: segments[broken].path().to_owned(),
                offset: FIRST_BATCH.into(),
                why: format!(
                    "the log can be read only after transaction {}, but the snapshot holds only those up to {from}",
                    header.prev_last
                ),
            })
        }
        (None, None) => from_start(0),
    }
}
