//! `corral-tool log repair`: writes the readable transactions of a log into a new log.
//!
//! Without `--salvage` the new log ends at the first corruption that no snapshot covers, so it holds a state that the
//! server really had. With `--salvage` it also has the readable transactions after the corruption. Those in between are
//! then missing, and later ones that depend on them may have no effect. Either way, unacknowledged writes that a crash
//! left behind are not copied; a server ignores them as well.
//!
//! **Invariants**: the original is only opened for reading; what a truncation has discarded is not copied; every
//! dropped transaction is reported; the new log has been read back; each snapshot is read at most once.

use super::analysis::Analysis;
use super::extent::Extent;
use super::repair_plan::{Plan, Truncations, snapshots_ahead};
use super::source::Segment;
use super::verify;
use super::walk::{Walk, find_batch};
use super::{counted, range, server};
use crate::failure::{Failure, KEEP_RUNNING, is_in_use};
use crate::prediction::{Depth, Outcome, Server};
use corral_engine::disk::files::RealFiles;
use corral_proto::{Jute, Zxid};
use corral_server::conversion::log_writer::{self, SEGMENT_BYTES, Writer};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

/// The log to repair, and where to write the new one.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The directory with the segments, or the server's dataDir or dataLogDir
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The server's dataLogDir, if it is not that of its last start; DIR is then its dataDir
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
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
    truncated: Ranges,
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

    fn describe(&self) -> String {
        let ranges: Vec<_> = self.ranges.iter().map(|(first, last)| range(*first, *last)).collect();
        ranges.join(", ")
    }
}

/// Writes the new log, and reports what it holds and what it lacks. Dropped transactions are not an error, but a new
/// log with which the server cannot start is one.
pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let (dir, server) = server::find(&options.dir, options.log_dir.as_deref())?;
    refuse_inside(&options.to, &dir)?;
    let (segments, analysis, after) = server::analysis(&dir, options.after, server.as_ref(), out)?;
    let mut plan = Plan::new(segments, analysis, after)?;
    let mut is_corrupt = !plan.analysis.faults.is_empty();
    let mut missing_end = None;

    if let Some(server) = &server {
        let prediction = server.predict(Depth::Checksums)?;
        if server.files.inventory().adopted.is_some() || prediction.outcome == Outcome::Converts {
            prediction.check()?;
            return Err(Failure::Failed(format!(
                "the leader's snapshot replaces {} when the server starts, so there is nothing to repair; start the server",
                dir.display()
            )));
        }

        missing_end = server.loss_after(plan.analysis.end().1)?;
        is_corrupt |= !prediction.keeps_data();
        if is_corrupt {
            writeln!(out, "with the old log, {prediction}")?;
            plan = plan.or_after_snapshot(server, options.salvage)?;
        }
    }

    let Plan { segments, analysis, is_empty } = plan;
    log_writer::prepare(&options.to)?;
    let truncations = Truncations::find(&analysis, &dir, server.as_ref());
    let mut repair = Repair::new(&segments, &analysis, truncations, &options.to)?;
    repair.copy(&analysis, options.salvage, is_empty)?;
    let Repair { writer, first, dropped, rewritten, .. } = repair;
    let written = writer.finish()?;

    // The old log directory may hold the only copy of the identity on its volume.
    if let Some(identity) = server.as_ref().and_then(|server| server.files.identity) {
        identity.write(&RealFiles, &options.to)?;
    }

    report_losses(&analysis, missing_end.as_deref(), &dropped, out)?;
    if rewritten > 0 {
        let rewritten = counted(rewritten, "transaction");
        writeln!(out, "changed: {rewritten} had extra bytes at the end, which are not copied")?;
    }
    if !is_corrupt && analysis.covered.is_empty() && dropped.truncated.count == 0 {
        writeln!(out, "no corruption was found; the new log is a copy")?;
    }

    let from = analysis.begin.after;
    let last = written.last.max(from);
    let is_running = is_in_use(&dir);
    if is_corrupt && !is_running {
        if let Some(server) = &server {
            report_next_start(server, &options.to, from, last, out)?;
        } else {
            writeln!(out, "snapshots that hold transactions after {last} do not match the new log")?;
            writeln!(out, "{}", server::NOT_FOUND)?;
        }
    }

    let range = first.map_or(String::new(), |first| format!(" {}", range(first, written.last)));
    let count = counted(written.records, "transaction");
    let to = options.to.display();
    let next_step = if is_running && is_corrupt {
        format!("do not use the new log: {KEEP_RUNNING}")
    } else if is_running {
        "do not use the new log, because it lacks the later writes of the running server".to_owned()
    } else {
        format!("to use the new log, stop the server, move {} away and put {to} in its place", dir.display())
    };
    Ok(writeln!(out, "wrote {count}{range} to {to} and verified them; {next_step}")?)
}

/// Prints the corruption in the old log, and everything that the new log lacks.
fn report_losses(
    analysis: &Analysis,
    missing_end: Option<&str>,
    dropped: &Dropped,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    for fault in &analysis.covered {
        writeln!(out, "{fault}, but the snapshot has them")?;
    }
    for fault in &analysis.faults {
        writeln!(out, "{fault}")?;
    }

    if let Some(why) = missing_end {
        // What looks like a torn tail was acknowledged.
        writeln!(out, "{why}")?;
        for extent in analysis.leftovers.iter().filter(|extent| extent.records > 0) {
            let count = counted(extent.records, "readable transaction");
            let range = range(extent.first, extent.last);
            writeln!(out, "not copied: {count} {range} at {}, after the end of the valid log", extent.at)?;
        }
    } else {
        for extent in &analysis.leftovers {
            writeln!(out, "skipped: {}", verify::left_over(extent))?;
        }
    }

    for line in &dropped.lines {
        writeln!(out, "dropped: {line}")?;
    }
    if dropped.truncated.count > 0 {
        writeln!(out, "dropped: {}, which a truncation had discarded", dropped.truncated.describe())?;
    }
    if dropped.readable.count > 0 {
        writeln!(
            out,
            "not copied: {} after the corruption, although readable ({}); --salvage keeps them",
            counted(dropped.readable.count, "transaction"),
            dropped.readable.describe()
        )?;
    }
    Ok(())
}

/// Prints what else the server needs to start with the new `log`, which begins after `from` and ends with `last`.
fn report_next_start(server: &Server, log: &Path, from: Zxid, last: Zxid, out: &mut dyn Write) -> Result<(), Failure> {
    let Some(ahead) = snapshots_ahead(&server.snapshots, from, last)? else {
        let why = format!("no snapshot fits the new log in {}; keep all files, and restore a backup", log.display());
        return Err(Failure::Failed(why));
    };
    for path in &ahead {
        writeln!(out, "move away: {}, which needs transactions after {last}", path.display())?;
    }

    let prediction = server.predict_with(Depth::Checksums, log, &ahead)?;
    let next_start = prediction.hypothetical();
    if let Outcome::Refuses { can_accept_loss: false, .. } = prediction.outcome {
        return Err(Failure::Failed(format!("even with the new log in {}, {next_start}", log.display())));
    }
    Ok(writeln!(out, "with the new log, {next_start}")?)
}

/// Refuses a target inside the original directory, because the original must not change.
pub(crate) fn refuse_inside(to: &Path, dir: &Path) -> Result<(), Failure> {
    let target = std::path::absolute(to).unwrap_or_else(|_| to.to_owned());
    let dir = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());

    let existing_ancestor = target.ancestors().find_map(|ancestor| fs::canonicalize(ancestor).ok());
    if existing_ancestor.is_some_and(|ancestor| ancestor.starts_with(&dir)) {
        return Err(Failure::Usage(format!(
            "{} is inside {}, which must not be modified; specify another directory",
            to.display(),
            dir.display()
        )));
    }
    Ok(())
}

struct Repair<'a> {
    segments: &'a [Segment],
    truncations: Truncations,
    writer: Writer,
    first: Option<Zxid>,
    last: Zxid,
    rewritten: u64,
    dropped: Dropped,
}

impl<'a> Repair<'a> {
    fn new(
        segments: &'a [Segment],
        analysis: &Analysis,
        truncations: Truncations,
        to: &Path,
    ) -> Result<Repair<'a>, Failure> {
        let sizes = segments.iter().filter(|segment| segment.wrong.is_none()).map(|segment| segment.open.header().size);
        let segment_bytes = sizes.min().unwrap_or(SEGMENT_BYTES).max(SEGMENT_BYTES_MIN);
        let writer = Writer::new(to, segment_bytes, analysis.begin.prev, analysis.begin.after)?;

        Ok(Repair {
            segments,
            truncations,
            writer,
            first: None,
            last: analysis.begin.after,
            rewritten: 0,
            dropped: Dropped::default(),
        })
    }

    /// Copies the history: with `salvage` all of it, else up to the corruption. With `cut`, it only counts what is
    /// readable.
    fn copy(&mut self, analysis: &Analysis, salvage: bool, mut cut: bool) -> Result<(), Failure> {
        let mut end = analysis.begin.prev;
        for extent in &analysis.history {
            if !salvage && extent.prev != end {
                cut = true;
            }
            end = extent.end;

            if cut {
                self.dropped.readable.add(extent.first, extent.last, extent.records);
            } else if extent.broken.is_some() {
                self.copy_broken(extent, salvage)?;
                cut = !salvage;
            } else {
                self.copy_intact(extent)?;
            }
        }
        Ok(())
    }

    fn copy_intact(&mut self, extent: &Extent) -> Result<(), Failure> {
        let mut walk = Walk::from(self.segments, extent.at, extent.prev)?;
        let mut records = 0;
        while walk.end() != extent.end
            && let Some(found) = walk.next_batch()?
        {
            for record in found.contents().records {
                self.copy_record(&record)?;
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
    fn copy_broken(&mut self, extent: &Extent, salvage: bool) -> Result<(), Failure> {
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
            self.copy_record(record)?;
        }
        if expected <= extent.last {
            lost.add(expected, extent.last, 0);
        }

        for record in &contents.records[kept..] {
            self.dropped.readable.add(record.zxid(), record.zxid(), 1);
        }
        self.dropped.lines.push(format!("{} of the batch at {}", lost.describe(), extent.at));
        Ok(())
    }

    fn copy_record(&mut self, record: &super::walk::Record<'_>) -> Result<(), Failure> {
        let zxid = record.zxid();
        if self.truncations.have_discarded(record) {
            self.dropped.truncated.add(zxid, zxid, 1);
            return Ok(());
        }
        if zxid <= self.last {
            let line = format!("transaction {zxid} at {}, because it comes after {}", record.at, self.last);
            self.dropped.lines.push(line);
            return Ok(());
        }

        if record.entry.to_vec() != record.bytes {
            self.rewritten += 1;
        }
        self.first.get_or_insert(zxid);
        self.last = zxid;
        Ok(self.writer.append(&record.entry)?)
    }
}
