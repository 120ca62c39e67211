//! `corral-tool log verify`: checks whether a log is intact. The verdict comes from recovery itself, the
//! details from the [`Analysis`].
//!
//! **Invariants**: for a `dataDir`, the exit code is 0 only if its server recovers everything that it is known to have
//! logged.

use super::analysis::Analysis;
use super::extent::Extent;
use super::source::{Segment, file_name};
use super::{counted, range, server};
use crate::failure::{Failure, KEEP_RUNNING, is_in_use};
use crate::prediction::{Depth, Prediction, Server};
use corral_engine::StorageError;
use corral_engine::history::base_snapshot::log_ends_before;
use corral_engine::txnlog::reader::TailKind;
use corral_engine::txnlog::{Recovered, recover_after};
use corral_proto::Zxid;
use std::io::Write;
use std::path::{Path, PathBuf};

/// The most attempts when recovery and analysis disagree, or when a segment is gone. Both happen while a server runs.
const ATTEMPTS_MAX: usize = 100;

/// The log to check.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The directory with the segments, or the server's dataDir or dataLogDir
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The server's dataLogDir, if it is not that of its last start; DIR is then its dataDir
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Verify the log for a server whose snapshot holds everything up to this zxid
    #[arg(long, value_name = "ZXID", value_parser = super::zxid)]
    after: Option<Zxid>,
}

/// Fails if the log is corrupt, or if its server would not serve it.
pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let (dir, server) = server::find(&options.dir, options.log_dir.as_deref())?;
    let Some(server) = server else { return verify(&dir, options.after, None, None, out) };

    // With `--after`, the user vouches for a snapshot that need not be in the directory.
    if options.after.is_some() {
        server.predict(Depth::Metadata)?.check()?;
        return verify(&dir, options.after, Some(&server), None, out);
    }

    let prediction = server.predict(Depth::Checksums)?;
    if let Some(start) = prediction.start().filter(|start| start.is_adopted) {
        return Ok(writeln!(out, "ok: a server replaces this log with its leader's snapshot, up to {}", start.base)?);
    }

    // The details are printed in any case, but a refusal takes precedence over the verdict on the log alone.
    let verdict = verify(&dir, None, Some(&server), Some(&prediction), out);
    prediction.check()?;
    verdict
}

/// Checks the whole log, or its part `after` a snapshot.
fn verify(
    dir: &Path,
    mut after: Option<Zxid>,
    server: Option<&Server>,
    prediction: Option<&Prediction>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let base = prediction.and_then(Prediction::start).map(|start| start.base);
    let mut last_refusal = None;

    for _ in 0..ATTEMPTS_MAX {
        let (segments, analysis, analyzed_after) = server::analysis(dir, after, server, out)?;
        after = analyzed_after;
        let from = after.unwrap_or(analysis.begin.after);

        match (recover_after(dir, from, |_| ()), analysis.faults.is_empty()) {
            (Ok(recovered), true) => {
                print_summary(dir, &segments, &analysis, server, out)?;
                if let Some(prediction) = prediction {
                    prediction.check()?;
                    for warning in prediction.warnings() {
                        writeln!(out, "warning: {warning}")?;
                    }
                } else {
                    check_after(dir, from, recovered.log_last, server)?;
                }
                return print_intact(&segments, &analysis, &recovered, base.unwrap_or(from), out);
            }
            (Err(StorageError::Corrupt { file, offset, why }), false) => {
                print_summary(dir, &segments, &analysis, server, out)?;
                for fault in &analysis.faults {
                    writeln!(out, "{fault}")?;
                }
                print_leftovers(&analysis, out)?;

                let dir = dir.display();
                let fault = format!("{} offset {offset}: {why}", file_name(&file));
                return Err(Failure::Failed(match prediction {
                    Some(prediction) => format!("{dir} is corrupt: {fault}; do not repair it, because {prediction}"),
                    None if is_in_use(&file) => format!("{dir} is corrupt: {fault}; {KEEP_RUNNING}"),
                    None => format!(
                        "{dir} is corrupt, and a server that needs this part of it will refuse to start: {fault}; \
                         `corral-tool log repair` writes the readable transactions into a new log"
                    ),
                }));
            }
            // Every batch is intact, but a server has continued the log after a newer snapshot.
            (Err(StorageError::Corrupt { file, offset, why }), true) => {
                let fault = format!("{} offset {offset}: {why}", file.display());
                let refusal = Some((analysis.end(), file, offset));
                if last_refusal != refusal {
                    last_refusal = refusal;
                } else if base > after {
                    after = base;
                } else {
                    let remedy = "if a snapshot covers this, pass its zxid with --after";
                    return Err(Failure::Failed(format!("{fault}; {remedy}")));
                }
            }
            (Ok(_), false) => {}
            (Err(error), _) => match error.into() {
                Failure::Missing(_) => {}
                failure => return Err(failure),
            },
        }
    }

    Err(Failure::Failed(format!(
        "{} changed during every check: a server is writing to it; stop the server, or try again",
        dir.display()
    )))
}

/// Fails if an intact log that ends with `last` is too short for the snapshot that `--after` stands for.
fn check_after(dir: &Path, after: Zxid, last: Zxid, server: Option<&Server>) -> Result<(), Failure> {
    let too_short = |why| {
        let remedy = if is_in_use(dir) { KEEP_RUNNING } else { "put the newest log back, or restore a backup" };
        Err(Failure::Failed(format!("{why}; {remedy}")))
    };

    if log_ends_before(after, last, after) {
        let dir = dir.display();
        return too_short(format!("the log in {dir} ends with transaction {last}, before the snapshot of {after}"));
    }
    if let Some(server) = server
        && let Some(loss) = server.loss_after(last)?
    {
        return too_short(loss);
    }
    Ok(())
}

fn print_intact(
    segments: &[Segment],
    analysis: &Analysis,
    recovered: &Recovered,
    snapshot: Zxid,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    for fault in &analysis.covered {
        writeln!(out, "{fault}, but the snapshot has them")?;
    }
    print_leftovers(analysis, out)?;

    if let Some((file, offset)) = &recovered.torn
        && let Some(segment) = segments.iter().find(|segment| segment.open.path() == file)
        && segment.open.trace(u32::try_from(*offset).unwrap_or(u32::MAX), recovered.last)? == TailKind::Something
    {
        writeln!(
            out,
            "torn tail: {} offset {offset}: after transaction {} there is an incomplete write that was never \
             acknowledged; a server ignores it",
            file.display(),
            recovered.last
        )?;
    }

    let records = counted(recovered.records, "transaction");
    writeln!(out, "ok: a server recovers {records} up to {}", recovered.last.max(snapshot))?;
    Ok(())
}

fn print_summary(
    dir: &Path,
    segments: &[Segment],
    analysis: &Analysis,
    server: Option<&Server>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let records = counted(analysis.records(), "transaction");
    let range = match (analysis.history.first(), analysis.history.last()) {
        (Some(first), Some(last)) => format!(", {}, up to {}", range(first.first, last.last), last.end.at),
        _ => String::new(),
    };
    let count = counted(segments.len() as u64, "segment");
    writeln!(out, "{}: {count}, {records} can be read{range}", dir.display())?;

    if analysis.begin.after > Zxid::ZERO {
        let after = analysis.begin.after;
        writeln!(out, "begins after transaction {after}: a server needs a snapshot that holds everything up to it")?;
    }
    if server.is_none() {
        writeln!(out, "{}", server::NOT_FOUND)?;
    }
    Ok(())
}

fn print_leftovers(analysis: &Analysis, out: &mut dyn Write) -> Result<(), Failure> {
    for extent in &analysis.leftovers {
        writeln!(out, "left over: {}", left_over(extent))?;
    }
    Ok(())
}

/// Describes an extent that is not history.
pub(crate) fn left_over(extent: &Extent) -> String {
    let broken = extent.broken.as_ref().map_or(String::new(), |broken| format!(" ({})", broken.why));
    let count = extent.broken.as_ref().map_or(extent.records, |broken| broken.count);
    let count = counted(count, "transaction");
    let range = range(extent.first, extent.last);
    format!("{}: {count} {range}{broken}, left by a crash and never acknowledged; a server ignores this", extent.at)
}
