//! `corral-tool log repair`: writes the readable transactions of a log into a new log.
//!
//! Without `--salvage` the new log ends at the first corruption that no snapshot covers, so it holds a state that the server really had.
//! With `--salvage` it also has the readable transactions after the corruption. Those in between are then missing, and later ones
//! that depend on them may have no effect. Either way, unacknowledged writes that a crash left behind are not copied; a server
//! ignores them as well.
//!
//! **Invariants**: the original is only opened for reading; every dropped transaction is reported; the new
//! log has been read back.

use super::analysis::Analysis;
use super::extent::Extent;
use super::repair_plan::{Plan, snapshots_ahead};
use super::source::Segment;
use super::verify;
use super::walk::{Walk, find_batch};
use super::writer::{self, SEGMENT_BYTES, Writer};
use super::{counted, range, server};
use crate::failure::Failure;
use corral_proto::{Jute, Zxid};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

/// The log to repair, and where to write the new one.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The directory with the segments, or the server's dataDir or dataLogDir
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The directory for the new log, which must be empty or not exist yet
    #[arg(long, value_name = "NEWDIR")]
    to: PathBuf,
    /// Copy only what a server needs if its snapshot holds everything up to this zxid
    #[arg(long, value_name = "ZXID", value_parser = super::zxid)]
    after: Option<Zxid>,
    /// Also keep readable transactions after the corruption, even though those in between are missing
    #[arg(long)]
    salvage: bool,
}

/// The smallest segment size of a new log, in bytes. A batch of the repair must fit.
const SEGMENT_BYTES_MIN: u64 = 4 << 20;

/// What the new log lacks: a line for each loss, and the transactions that could be read but were not taken.
#[derive(Debug, Default)]
struct Dropped {
    lines: Vec<String>,
    readable: Ranges,
}

/// Ranges of zxids in ascending order, and the number of transactions in them.
#[derive(Debug, Default)]
struct Ranges {
    ranges: Vec<(Zxid, Zxid)>,
    count: u64,
}

impl Ranges {
    fn add(&mut self, first: Zxid, last: Zxid, count: u64) {
        self.count += count;
        match self.ranges.last_mut() {
            Some((_, end)) if end.next() == Some(first) => *end = last,
            _ => self.ranges.push((first, last)),
        }
    }

    fn words(&self) -> String {
        let words: Vec<_> = self.ranges.iter().map(|(first, last)| range(*first, *last)).collect();
        words.join(", ")
    }
}

/// Writes the new log, and reports what it holds and what it lacks.
///
/// # Errors
/// See [`Failure`]. Dropped transactions are not an error, but a new log with which the server cannot start is one.
pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let (dir, server) = server::find(&options.dir)?;
    refuse_inside(&options.to, &dir)?;
    let (segments, analysis, after) = server::analysis(&dir, options.after, server.as_ref(), out)?;
    let mut plan = Plan::new(segments, analysis, after)?;
    let (mut is_corrupt, mut missing_end) = (!plan.analysis.faults.is_empty(), None);
    if let Some(server) = &server {
        if server::adopted_snapshot(server)?.is_some() {
            return Err(Failure::Failed(format!("the leader's snapshot replaces {}; start the server", dir.display())));
        }
        missing_end = server::missing_end(server, plan.analysis.end().1)?;
        is_corrupt = is_corrupt || missing_end.is_some() || plan.misses_snapshot(server)?;
        if is_corrupt {
            plan = plan.or_after_snapshot(server, options.salvage)?;
        }
    }
    let Plan { segments, analysis, is_empty } = plan;
    writer::prepare(&options.to)?;
    let sizes = segments.iter().filter(|segment| segment.wrong.is_none()).map(|segment| segment.open.header().size);
    let mut repair = Repair {
        segments: &segments,
        writer: Writer::new(
            &options.to,
            sizes.min().unwrap_or(SEGMENT_BYTES).max(SEGMENT_BYTES_MIN),
            analysis.begin.prev,
            analysis.begin.after,
        )?,
        first: None,
        last: analysis.begin.after,
        rewritten: 0,
        dropped: Dropped::default(),
    };
    repair.copy(&analysis, options.salvage, is_empty)?;
    let Repair { writer, first, dropped, rewritten, .. } = repair;
    let written = writer.finish()?;

    analysis.covered.iter().try_for_each(|fault| writeln!(out, "{fault}, but the snapshot has them"))?;
    for fault in &analysis.faults {
        writeln!(out, "{fault}")?;
    }
    match missing_end {
        // What looks like a torn tail was acknowledged.
        Some(why) => writeln!(out, "{why}")?,
        None => analysis.leftovers.iter().try_for_each(|it| writeln!(out, "skipped: {}", verify::left_over(it)))?,
    }
    for line in &dropped.lines {
        writeln!(out, "dropped: {line}")?;
    }
    if dropped.readable.count > 0 {
        writeln!(
            out,
            "not copied: {} after the corruption, although readable ({}); --salvage keeps them",
            counted(dropped.readable.count, "transaction"),
            dropped.readable.words()
        )?;
    }
    if rewritten > 0 {
        let rewritten = counted(rewritten, "transaction");
        writeln!(out, "changed: {rewritten} had extra bytes at the end, which are not copied")?;
    }
    if !is_corrupt && analysis.covered.is_empty() {
        writeln!(out, "no corruption was found; the new log is a copy")?;
    }
    let (from, last) = (analysis.begin.after, written.last.max(analysis.begin.after));
    match server.filter(|_| is_corrupt).map(|server| snapshots_ahead(&server, from, last)).transpose()? {
        Some(Some(ahead)) => {
            for path in ahead {
                writeln!(out, "move away: {}, which needs transactions after {last}", path.display())?;
            }
        }
        Some(None) => {
            let to = options.to.display();
            return Err(Failure::Failed(format!(
                "no snapshot fits the new log in {to}; keep all files, and restore a backup"
            )));
        }
        None if is_corrupt => {
            writeln!(out, "snapshots that hold transactions after {last} do not match the new log")?;
            writeln!(out, "{}", server::NOT_FOUND)?;
        }
        None => {}
    }
    let range = first.map_or(String::new(), |first| format!(" {}", range(first, written.last)));
    let (count, to) = (counted(written.records, "transaction"), options.to.display());
    writeln!(
        out,
        "wrote {count}{range} to {to} and verified them; to use the new log, stop the server, move {} away and put \
         {to} in its place",
        dir.display()
    )?;
    Ok(())
}

/// Refuses a target inside the original directory, because the original must not change.
pub(crate) fn refuse_inside(to: &Path, dir: &Path) -> Result<(), Failure> {
    let mut above = std::path::absolute(to).unwrap_or_else(|_| to.to_owned());
    let dir = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
    loop {
        if let Ok(real) = fs::canonicalize(&above) {
            return if real.starts_with(&dir) {
                let (to, dir) = (to.display(), dir.display());
                Err(Failure::Usage(format!(
                    "{to} is inside {dir}, which must not be modified; specify another directory"
                )))
            } else {
                Ok(())
            };
        }
        if !above.pop() {
            return Ok(());
        }
    }
}

struct Repair<'a> {
    segments: &'a [Segment],
    writer: Writer,
    first: Option<Zxid>,
    last: Zxid,
    rewritten: u64,
    dropped: Dropped,
}

impl Repair<'_> {
    /// Copies the history: with `salvage` all of it, else up to the damage. With `cut`, it only counts what is readable.
    fn copy(&mut self, analysis: &Analysis, salvage: bool, mut cut: bool) -> Result<(), Failure> {
        let mut end = analysis.begin.prev;
        for extent in &analysis.history {
            cut |= !salvage && extent.prev != end;
            end = extent.end;
            if cut {
                self.dropped.readable.add(extent.first, extent.last, extent.records);
                continue;
            }
            match &extent.broken {
                None => self.whole(extent)?,
                Some(_) => {
                    self.broken(extent, salvage)?;
                    cut = !salvage;
                }
            }
        }
        Ok(())
    }

    fn whole(&mut self, extent: &Extent) -> Result<(), Failure> {
        let mut walk = Walk::from(self.segments, extent.at, extent.prev)?;
        let mut records = 0;
        while walk.end() != extent.end
            && let Some(found) = walk.next_batch()?
        {
            for record in found.contents().records {
                self.take(&record)?;
                records += 1;
            }
        }
        if records != extent.records {
            return Err(Failure::Failed(format!(
                "the log changed at {} while it was read; stop the server that uses it",
                walk.end().at
            )));
        }
        Ok(())
    }

    /// Copies the readable records of one broken batch: those before the fault and, with `salvage`, those
    /// after it.
    fn broken(&mut self, extent: &Extent, salvage: bool) -> Result<(), Failure> {
        let Some(found) = find_batch(self.segments, extent.at)? else { return Ok(()) };
        let contents = found.contents();
        let kept = if salvage { contents.records.len() } else { contents.before_flaw() };
        let mut lost = Ranges::default();
        // The next zxid according to the batch header. The zxids that it skips are lost.
        let mut expected = extent.first;
        for record in &contents.records[..kept] {
            if record.zxid() > expected {
                lost.add(expected, Zxid(record.zxid().0 - 1), 0);
            }
            expected = Zxid(record.zxid().0 + 1);
            self.take(record)?;
        }
        if expected <= extent.last {
            lost.add(expected, extent.last, 0);
        }
        for record in &contents.records[kept..] {
            self.dropped.readable.add(record.zxid(), record.zxid(), 1);
        }
        self.dropped.lines.push(format!("{} of the batch at {}", lost.words(), extent.at));
        Ok(())
    }

    fn take(&mut self, record: &super::walk::Record<'_>) -> Result<(), Failure> {
        let zxid = record.zxid();
        if zxid <= self.last {
            self.dropped
                .lines
                .push(format!("transaction {zxid} at {}, because it comes after {}", record.at, self.last));
            return Ok(());
        }
        self.rewritten += u64::from(record.entry.to_vec() != record.bytes);
        self.first.get_or_insert(zxid);
        self.last = zxid;
        Ok(self.writer.append(&record.entry)?)
    }
}
