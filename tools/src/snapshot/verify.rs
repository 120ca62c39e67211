//! `corral-tool snapshot verify`: checks whether snapshots are intact and whether a server could start with
//! them.
//!
//! **Invariants**: the verdict on a file comes from the server's own code ([`load`]). With `--log`, so does
//! the verdict on the snapshot and the log together. A snapshot that a running server deletes meanwhile has no
//! verdict.

use super::replay::replay_and_find_end;
use super::source;
use crate::failure::Failure;
use crate::log::source::log_dir;
use corral_engine::StorageError;
use corral_engine::history::restore::is_before;
use corral_engine::snapshot::reader::load;
use corral_proto::Zxid;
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

/// Checks the snapshots.
///
/// # Errors
/// [`Failure::Failed`] when a snapshot is damaged, or the log does not cover what it needs.
pub fn run(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let log = options.log.as_deref().map(log_dir).transpose()?;
    let (mut all, mut bad) = (0, 0);
    // A server may delete all snapshots of the first list during the check. Then there are newer ones.
    while all == 0 {
        let files = source::files(&options.paths)?;
        if files.is_empty() {
            let paths: Vec<String> = options.paths.iter().map(|path| path.display().to_string()).collect();
            return Err(Failure::Usage(format!("{}: there is no snapshot", paths.join(", "))));
        }
        for path in &files {
            let checked = check(path, log.as_deref());
            if checked.is_err() && !path.exists() {
                writeln!(out, "{}: deleted by a server during the check", path.display())?;
                continue;
            }
            all += 1;
            match checked {
                Ok(text) => writeln!(out, "{}: {text}", path.display())?,
                Err(error @ StorageError::Corrupt { .. }) => {
                    bad += 1;
                    writeln!(out, "{error}")?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
    match bad {
        0 => Ok(()),
        _ if bad == all => {
            let which = if all == 1 { "it" } else { "any of them" };
            Err(Failure::Failed(format!(
                "no server can start with {which}; use another copy, or restore a backup with `corral-tool restore`"
            )))
        }
        _ => Err(Failure::Failed(format!(
            "{bad} of {all} snapshots cannot be used; a server uses the newest of the others"
        ))),
    }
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
        source::fuzzy(&summary).into_iter().for_each(|note| text.push_str(&format!("; {note}")));
        return Ok(text);
    };
    let last = replay_and_find_end(&mut tree, log, None)?;
    let is_complete = match last > Zxid::ZERO && is_before(last, footer.start) {
        true => Err(format!("the log ends with transaction {last}, before the snapshot")),
        false => tree.is_whole(),
    };
    is_complete.map_err(|why| StorageError::Corrupt {
        file: path.to_owned(),
        offset: summary.file_bytes,
        why: format!("{why}; the log in {} does not complete this snapshot", log.display()),
    })?;
    Ok(format!("{text}; with the log a server restores {} nodes up to {}", tree.len(), tree.last_applied()))
}
