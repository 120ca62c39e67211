//! `corral-tool log dump`: prints transactions, one per line.
//!
//! For a directory it prints what recovery would replay: the chain of batches up to its end. If the chain ends at
//! corruption, the dump reports this last and exits with 1. For single segment files it prints every readable
//! transaction, even after a corrupt region. Some of these may never have been acknowledged, which only the other
//! segments could show.
//!
//! **Invariants**: a dump prints while it reads, and stops reading when the reader of its output is gone.

use super::source::{self, Segment};
use super::transaction::{Op, View};
use super::walk::{Flaw, FoundBatch, LogStart, Record, Scan, Walk};
use super::{counted, session, zxid};
use crate::failure::Failure;
use crate::notation::is_within;
use crate::time;
use corral_engine::txnlog::reader::{OpenSegment, TailKind};
use corral_proto::{SessionId, Zxid};
use corral_table::printable_json;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::PathBuf;

/// Options of `corral-tool log dump`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// A log's directory, a server's data directory, or segment files
    #[arg(value_name = "DIR|SEGMENT", required = true)]
    paths: Vec<PathBuf>,
    /// First zxid to print (0x… or decimal)
    #[arg(long, value_name = "ZXID", value_parser = zxid)]
    from: Option<Zxid>,
    /// Last zxid to print
    #[arg(long, value_name = "ZXID", value_parser = zxid)]
    to: Option<Zxid>,
    /// Earliest time to print (ISO 8601, in UTC if it has no offset, or ms since 1970)
    #[arg(long, value_name = "TIME", value_parser = time::parse_ms)]
    since: Option<i64>,
    /// Latest time to print
    #[arg(long, value_name = "TIME", value_parser = time::parse_ms)]
    until: Option<i64>,
    /// Print only transactions of this session (0x… or decimal); may be repeated, as may --op, --subtree and --path
    #[arg(long, value_name = "ID", value_parser = session)]
    session: Vec<SessionId>,
    /// Print only this kind of transaction, and multis that contain it
    #[arg(long, value_name = "OP")]
    op: Vec<Op>,
    /// Print only transactions on this node or below it, including those inside a multi
    #[arg(long, value_name = "PATH")]
    subtree: Vec<String>,
    /// Like --subtree, but for all paths that begin with this text: /app also selects /application
    #[arg(long, value_name = "PREFIX")]
    path: Vec<String>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Also print the data of nodes
    #[arg(long)]
    data: bool,
}

/// Corruption is an error, after all that is readable was printed.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    match &options.paths[..] {
        [dir] if dir.is_dir() => {
            let segments = source::open_all(&source::log_dir(dir)?)?;
            dump_chain(&segments, options, out, warn)
        }
        paths if paths.len() > 1 && paths.iter().any(|path| path.is_dir()) => {
            Err(Failure::Usage("specify one directory or several segment files, not both".to_owned()))
        }
        paths => {
            let segments = paths.iter().map(|path| source::open_file(path)).collect::<Result<Vec<_>, _>>()?;
            let mut faults = Vec::new();
            for segment in &segments {
                if let Some(tail) = dump_segment(segment, options, out, &mut |fault| faults.push(fault.to_owned()))? {
                    warn(&tail);
                }
            }

            let Some(last) = faults.pop() else { return Ok(()) };
            for fault in &faults {
                warn(fault);
            }
            Err(Failure::Failed(last))
        }
    }
}

fn dump_chain(
    segments: &[Segment],
    options: &Options,
    out: &mut dyn Write,
    warn: &mut dyn FnMut(&str),
) -> Result<(), Failure> {
    let mut corruption = segments.iter().find_map(|segment| {
        let why = segment.wrong.as_ref()?;
        Some(format!("{} offset 0: {why}", segment.open.path().display()))
    });

    let beginning = LogStart::of(segments)?;
    let mut walk = Walk::from(segments, beginning.at, beginning.prev)?;
    let mut last = beginning.after;
    loop {
        while let Some(found) = walk.next_batch()? {
            if dump_chain_batch(&found, &mut last, options, out)?.is_break() {
                return Ok(());
            }
        }
        let tail = inspect_tail(&walk, last)?;

        // A running server may have written more since. If the chain goes on now, there was no corruption.
        walk.refresh()?;
        if let Some(found) = walk.next_batch()? {
            if dump_chain_batch(&found, &mut last, options, out)?.is_break() {
                return Ok(());
            }
            continue;
        }

        // A recycled segment can look like corruption, like a torn tail, and like the end of the log.
        let stop = walk.stop().map_or(0, |(segment, _)| segment.number());
        check_not_recycled(segments.iter().filter(|segment| segment.number() >= stop).take(2))?;

        match tail {
            Tail::Clean => {}
            Tail::Torn { location } => {
                warn(&format!("torn tail: {location}: skipping an incomplete write that was never acknowledged"));
            }
            Tail::Corrupt { why } => {
                corruption.get_or_insert(format!("{why}; the last transaction before it is {last}"));
            }
        }
        break;
    }

    out.flush()?;
    match corruption {
        None => Ok(()),
        Some(why) => Err(Failure::Failed(format!("the log is corrupt: {why}; `corral-tool log verify` shows details"))),
    }
}

/// Fails if a server deleted or recycled a segment during the dump, as it does after a snapshot. Then the log
/// is not corrupt, but the dump is incomplete.
fn check_not_recycled<'a>(segments: impl Iterator<Item = &'a Segment>) -> Result<(), Failure> {
    for segment in segments {
        let path = segment.open.path();
        let is_unchanged = OpenSegment::open_unchecked(segment.number(), path.to_owned())
            .is_ok_and(|(reopened, _)| reopened.header() == segment.open.header());
        if !is_unchanged {
            return Err(Failure::Failed(format!(
                "a server deleted or recycled {} during the dump; try again",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Prints a batch of the chain. Breaks after the last transaction that the options select.
fn dump_chain_batch(
    found: &FoundBatch,
    last: &mut Zxid,
    options: &Options,
    out: &mut dyn Write,
) -> Result<ControlFlow<()>, Failure> {
    if options.from.is_some_and(|from| found.header.last < from) {
        *last = found.header.last;
        return Ok(ControlFlow::Continue(()));
    }

    let contents = found.contents();
    for record in &contents.records[..contents.before_flaw()] {
        if options.to.is_some_and(|to| record.zxid() > to) {
            return Ok(ControlFlow::Break(()));
        }
        *last = record.zxid();
        print(record, options, out)?;
    }

    match contents.flaw {
        None => Ok(ControlFlow::Continue(())),
        Some(flaw) => {
            out.flush()?;
            Err(Failure::Failed(format!(
                "the log is corrupt: batch at {}, offset {}: {}; `corral-tool log verify` shows details",
                found.at, flaw.offset, flaw.why
            )))
        }
    }
}

/// What follows the end of the chain.
enum Tail {
    Clean,
    /// An incomplete write, the first of which is at `location`.
    Torn {
        location: String,
    },
    /// A batch or a file name shows that the log was durable beyond the end of the chain.
    Corrupt {
        why: String,
    },
}

/// Inspects the segments after the end of the chain.
fn inspect_tail(walk: &Walk<'_>, last: Zxid) -> Result<Tail, Failure> {
    let mut tail = Tail::Clean;
    for (segment, from) in walk.beyond() {
        if let Some(claim) = segment.open.find_durable_beyond(from, walk.end().at)? {
            let (file, at) = walk.stop().map_or_else(Default::default, |(segment, at)| (segment.name(), at));
            let why = format!(
                "nothing can be read at {file} offset {at}, but the batch at {claim} shows that data there was durable"
            );
            return Ok(Tail::Corrupt { why });
        }

        if segment.open.closed_at().is_some_and(|end| end > from) {
            let why = format!(
                "nothing can be read at {} offset {from}, but the file name shows that data there was durable",
                segment.name()
            );
            return Ok(Tail::Corrupt { why });
        }

        if matches!(tail, Tail::Clean) && segment.open.trace(from, last)? == TailKind::Something {
            tail = Tail::Torn { location: format!("{} offset {from}", segment.name()) };
        }
    }
    Ok(tail)
}

/// Passes corruption to `warn`. Returns a description of an unreadable end, which may be a torn tail.
fn dump_segment(
    segment: &Segment,
    options: &Options,
    out: &mut dyn Write,
    warn: &mut dyn FnMut(&str),
) -> Result<Option<String>, Failure> {
    let name = segment.name();
    if let Some(why) = &segment.wrong {
        warn(&format!("{name}: {why}; dumping the readable part"));
    }

    let mut scan = Scan::new(segment);
    let mut last = Zxid::ZERO;
    while let Some(found) = scan.next_batch()? {
        if let Some((at, why)) = scan.skipped {
            warn(&format!("{name} offset {at}: {why}; the dump continues at offset {}", found.at.offset));
        }
        dump_batch(&name, &found, options, out, warn)?;
        last = found.header.last.max(last);
    }

    if let Some((at, why)) = scan.skipped
        && segment.open.trace(at, last)? == TailKind::Something
    {
        return Ok(Some(format!("{name} offset {at}: {why}; no batch follows")));
    }
    Ok(None)
}

fn dump_batch(
    name: &str,
    found: &FoundBatch,
    options: &Options,
    out: &mut dyn Write,
    warn: &mut dyn FnMut(&str),
) -> Result<(), Failure> {
    let contents = found.contents();
    if let Some(Flaw { offset, why, .. }) = &contents.flaw {
        let count = counted(found.header.count.into(), "transaction");
        let readable = contents.records.len();
        warn(&format!("{name} offset {offset}: {why}; the batch has {count}, of which {readable} can be read"));
    }

    for record in &contents.records {
        print(record, options, out)?;
    }
    Ok(())
}

fn print(record: &Record<'_>, options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let header = &record.entry.header;
    let wanted = options.from.is_none_or(|from| header.zxid >= from)
        && options.to.is_none_or(|to| header.zxid <= to)
        && options.since.is_none_or(|since| header.time_ms >= since)
        && options.until.is_none_or(|until| header.time_ms <= until)
        && (options.session.is_empty() || options.session.contains(&header.session));
    if !wanted {
        return Ok(());
    }

    let view = View::new(record, options.data);
    let has_wanted_path = (options.path.is_empty() && options.subtree.is_empty())
        || options.path.iter().any(|prefix| view.has_path(|path| path.starts_with(prefix)))
        || options.subtree.iter().any(|root| view.has_path(|path| is_within(path, root)));
    if !has_wanted_path || (!options.op.is_empty() && !view.is_one_of(&options.op)) {
        return Ok(());
    }

    if options.json {
        let json = serde_json::to_string(&view).map_err(std::io::Error::from)?;
        writeln!(out, "{}", printable_json(json))?;
    } else {
        writeln!(out, "{view}")?;
    }
    Ok(())
}
