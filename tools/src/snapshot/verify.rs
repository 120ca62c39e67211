//! `corral-tool snapshot verify`: checks whether snapshots are intact and whether a server could start with
//! them.
//!
//! **Invariants**: the verdict on a file comes from the server's own code ([`load`]). With `--log`, so does
//! the verdict on the snapshot and the log together. A snapshot that a running server deletes meanwhile has no
//! verdict. For a `dataDir` with `--log`, the exit code is 0 only if the server starts with all its data.

use super::replay::replay;
use super::source;
use crate::failure::{Failure, KEEP_RUNNING, is_in_use};
use crate::log::source::log_dir;
use crate::prediction::{Depth, Server};
use corral_engine::history::StoredHistory;
use corral_engine::history::base_snapshot::log_ends_before;
use corral_engine::history::layout::LOG_DIR;
use corral_engine::snapshot::reader::load;
use corral_engine::{Corruption, StorageError};
use std::io::Write;
use std::path::{Path, PathBuf};

/// The snapshots to check.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Snapshot files, a directory with them, or the dataDir of a server
    #[arg(value_name = "DIR|FILE", required = true)]
    paths: Vec<PathBuf>,
    /// The log that belongs to the snapshots: also check that a server can restore each snapshot with it
    #[arg(long, value_name = "DIR")]
    log: Option<PathBuf>,
}

pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let servers = find_servers(options)?;
    let counts = check_all(options, out);

    // The details are printed in any case, but a refusal takes precedence over the verdicts on single snapshots.
    let has_unusable = counts.as_ref().is_ok_and(|counts| counts.unusable > 0);
    let depth = if has_unusable { Depth::Tree } else { Depth::Checksums };
    let mut predictions = Vec::new();
    for server in &servers {
        let prediction = server.predict(depth)?;
        prediction.check()?;
        for warning in prediction.warnings() {
            writeln!(out, "warning: {warning}")?;
        }
        predictions.push(prediction);
    }

    let Counts { checked, unusable } = match (counts, &predictions[..]) {
        (Err(Failure::Usage(why)), [prediction]) => {
            return Err(Failure::Usage(format!("{why}. With these files, {prediction}")));
        }
        (counts, _) => counts?,
    };
    let paths: Vec<String> = options.paths.iter().map(|path| path.display().to_string()).collect();
    let paths = paths.join(", ");

    match &predictions[..] {
        [prediction] if checked == 0 => Ok(writeln!(out, "{paths}: there is no snapshot, but {prediction}")?),
        _ if checked == 0 => Err(Failure::Usage(format!("{paths}: there is no snapshot"))),
        [] if unusable == 0 && options.log.is_some() => {
            Ok(writeln!(out, "no start was checked; for that, name a server's dataDir, and its own log with --log")?)
        }
        _ if unusable == 0 => Ok(()),
        [prediction] => {
            Err(Failure::Failed(format!("{unusable} of {checked} snapshots cannot be used, but {prediction}")))
        }
        _ if unusable == checked && options.paths.iter().any(|path| is_in_use(path)) => {
            Err(Failure::Failed(format!("{paths}: no snapshot can be used; {KEEP_RUNNING}")))
        }
        _ if unusable == checked => {
            let which = if checked == 1 { "it" } else { "any of them" };
            Err(Failure::Failed(format!(
                "no server can start with {which}; use another copy, or restore a backup with `corral-tool restore`"
            )))
        }
        _ => Err(Failure::Failed(format!(
            "{unusable} of {checked} snapshots cannot be used; a server uses the newest of the others"
        ))),
    }
}

/// The servers whose `dataDir` the user has named, each with the log of `--log`.
fn find_servers(options: &Options) -> Result<Vec<Server>, Failure> {
    let Some(log) = options.log.as_deref() else { return Ok(Vec::new()) };

    // No server reads segments in a directory with another name, such as the output of a repair.
    if log_dir(log).is_ok_and(|dir| !dir.ends_with(LOG_DIR)) {
        return Ok(Vec::new());
    }

    let mut servers = Vec::new();
    for data_dir in options.paths.iter().filter(|path| StoredHistory::is_data_dir(path)) {
        // The `dataDir` itself stands for the log that it has recorded.
        let is_data_dir = log.canonicalize().ok() == data_dir.canonicalize().ok();
        servers.push(Server::locate_unchecked(data_dir, (!is_data_dir).then_some(log))?);
    }
    Ok(servers)
}

#[derive(Default)]
struct Counts {
    checked: usize,
    unusable: usize,
}

/// Prints the verdict on each snapshot.
fn check_all(options: &Options, out: &mut dyn Write) -> Result<Counts, Failure> {
    let log = options.log.as_deref().map(log_dir).transpose()?;
    let mut counts = Counts::default();

    // A server may delete all snapshots of the first list during the check. Then there are newer ones.
    while counts.checked == 0 {
        let files = source::files(&options.paths)?;
        if files.is_empty() {
            break;
        }

        for path in &files {
            let verdict = check(path, log.as_deref());
            if verdict.is_err() && !path.exists() {
                writeln!(out, "{}: deleted by a server during the check", path.display())?;
                continue;
            }

            counts.checked += 1;
            match verdict {
                Ok(text) => writeln!(out, "{}: {text}", path.display())?,
                Err(StorageError::Corrupt { file, offset, why }) => {
                    counts.unusable += 1;
                    writeln!(out, "{}", Corruption { file, offset, why })?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(counts)
}

fn check(path: &Path, log: Option<&Path>) -> Result<String, StorageError> {
    let (mut tree, summary) = load(path, 0, |_| ())?;
    let footer = summary.footer;
    let mut text = format!(
        "intact: {} nodes, {} sessions, {} blocks, {} bytes, transactions up to {}",
        footer.nodes,
        tree.sessions().len(),
        summary.blocks,
        summary.file_bytes,
        footer.start
    );

    let Some(log) = log else {
        if let Some(warning) = source::fuzzy(&summary) {
            text.push_str(&format!("; {warning}"));
        }
        return Ok(text);
    };

    let last = replay(&mut tree, log, None)?;
    let is_complete = if log_ends_before(footer.start, last, footer.start) {
        Err(format!("the log ends with transaction {last}, before the snapshot"))
    } else if tree.differences() > 0 {
        Err("the log's digests differ, so it was salvaged, or belongs to another snapshot".to_owned())
    } else {
        tree.check_whole().map_err(|why| why.to_string())
    };
    is_complete.map_err(|why| StorageError::Corrupt {
        file: path.to_owned(),
        offset: summary.file_bytes,
        why: format!("{why}; the log in {} does not complete this snapshot", log.display()),
    })?;

    Ok(format!("{text}; with the log a server restores {} nodes up to {}", tree.len(), tree.last_applied()))
}
