//! `corral-tool log verify`: checks whether a log is intact. The verdict comes from recovery itself, the
//! details from the [`Analysis`].
//!
//! **Invariants**: for a `dataDir`, the exit code is 0 only if its server recovers everything that it is known to have logged.

use super::analysis::Analysis;
use super::extent::Extent;
use super::server::StartSnapshot;
use super::source::{Segment, file_name};
use super::{counted, range, server};
use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::history::StoredHistory;
use corral_engine::history::restore::is_before;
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
    /// Verify the log for a server whose snapshot holds everything up to this zxid
    #[arg(long, value_name = "ZXID", value_parser = super::zxid)]
    after: Option<Zxid>,
}

/// Checks a log.
///
/// # Errors
/// [`Failure::Failed`] when the log is damaged; see [`Failure`] for the others.
pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let (dir, server) = server::find(&options.dir)?;
    if let Some(server) = server.as_ref().filter(|_| options.after.is_none())
        && let Some(zxid) = server::adopted_snapshot(server)?
    {
        return Ok(writeln!(out, "ok: a server replaces this log with its leader's snapshot, up to {zxid}")?);
    }
    let (mut after, mut last_refusal) = (options.after, None);
    let start_snapshot = || server.as_ref().filter(|_| options.after.is_none()).map(StartSnapshot::of).transpose();
    for _ in 0..ATTEMPTS_MAX {
        let snapshot = start_snapshot()?;
        let (segments, analysis, analyzed_after) = server::analysis(&dir, after, server.as_ref(), out)?;
        after = analyzed_after;
        let from = after.unwrap_or(analysis.begin.after);
        let verdict = recover_after(&dir, from, |_| ());
        match (verdict, analysis.faults.is_empty()) {
            (Ok(recovered), true) => {
                check_end(&dir, recovered.log_last, from, server.as_ref())?;
                let Some((server, shortfall)) =
                    server.as_ref().zip(snapshot.and_then(|it| it.shortfall(from, recovered.last)))
                else {
                    head(&dir, &segments, &analysis, server.as_ref(), out)?;
                    // A server also refuses to start if its epochs are corrupt.
                    server.as_ref().map(StoredHistory::promised).transpose()?;
                    return fine(&segments, &analysis, &recovered, snapshot.map_or(from, |it| it.start), out);
                };
                if start_snapshot()? == snapshot {
                    let dir = server.snapshots.display();
                    return Err(Failure::Failed(format!("the log is intact, but {dir} {shortfall}; restore a backup")));
                }
            }
            (Err(StorageError::Corrupt { file, offset, why }), false) => {
                head(&dir, &segments, &analysis, server.as_ref(), out)?;
                analysis.faults.iter().try_for_each(|fault| writeln!(out, "{fault}"))?;
                leftovers(&analysis, out)?;
                let covered = snapshot.and_then(|it| Some((it, recover_after(&dir, it.start, |_| ()).ok()?)));
                let remedy = match covered.filter(|(it, log)| it.shortfall(it.start, log.last).is_none()) {
                    Some((it, log)) => {
                        check_end(&dir, log.log_last, it.start, server.as_ref())?;
                        format!("this server starts from its snapshot of {}, so do not repair it", it.start)
                    }
                    None => "`corral-tool log repair` writes the readable transactions into a new log".to_owned(),
                };
                return Err(Failure::Failed(format!(
                    "{} is corrupt, and a server that needs this part of it will refuse to start: {} offset \
                     {offset}: {why}; {remedy}",
                    dir.display(),
                    file_name(&file)
                )));
            }
            // Every batch is intact, but a server has continued the log after a newer snapshot.
            (Err(StorageError::Corrupt { file, offset, why }), true) => {
                let refusal = (analysis.end(), format!("{} offset {offset}: {why}", file.display()));
                if last_refusal.replace(refusal.clone()).as_ref() == Some(&refusal) {
                    return Err(Failure::Failed(format!(
                        "{}; if a snapshot covers this, pass its zxid with --after",
                        refusal.1
                    )));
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

/// Fails if a log without corruption is too short: it ends with `last`, and a snapshot holds everything up to `from`.
fn check_end(dir: &Path, last: Zxid, from: Zxid, server: Option<&StoredHistory>) -> Result<(), Failure> {
    let missing = match server {
        _ if last > Zxid::ZERO && is_before(last, from) => {
            Some(format!("the log in {} ends with transaction {last}, before the snapshot of {from}", dir.display()))
        }
        Some(server) => server::missing_end(server, last)?,
        None => None,
    };
    missing.map_or(Ok(()), |why| Err(Failure::Failed(format!("{why}; put the newest log back, or restore a backup"))))
}

fn fine(
    segments: &[Segment],
    analysis: &Analysis,
    recovered: &Recovered,
    snapshot: Zxid,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    analysis.covered.iter().try_for_each(|fault| writeln!(out, "{fault}, but the snapshot has them"))?;
    leftovers(analysis, out)?;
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

fn head(
    dir: &Path,
    segments: &[Segment],
    analysis: &Analysis,
    server: Option<&StoredHistory>,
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

fn leftovers(analysis: &Analysis, out: &mut dyn Write) -> Result<(), Failure> {
    for extent in &analysis.leftovers {
        writeln!(out, "left over: {}", left_over(extent))?;
    }
    Ok(())
}

/// Describes an extent that is not history.
pub fn left_over(extent: &Extent) -> String {
    let broken = extent.broken.as_ref().map_or(String::new(), |broken| format!(" ({})", broken.why));
    let count = extent.broken.as_ref().map_or(extent.records, |broken| broken.count);
    let (count, range) = (counted(count, "transaction"), range(extent.first, extent.last));
    format!("{}: {count} {range}{broken}, left by a crash and never acknowledged; a server ignores this", extent.at)
}
