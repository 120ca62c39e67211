//! `corral-tool snapshot dump`: prints sessions and nodes, one per line, in the order of the file.
//!
//! **Invariants**: a dump prints while it reads, and stops reading when the reader of its output is gone. If
//! it then finds corruption, it reports that the output is incomplete.

use super::node::View;
use super::source;
use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::snapshot::reader::{SnapshotItem, read};
use std::io::{self, Write};
use std::path::PathBuf;

/// Options of `corral-tool snapshot dump`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print only this node and those below it; may be repeated
    #[arg(long, value_name = "PATH")]
    path: Vec<String>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// Also print the data of nodes
    #[arg(long)]
    data: bool,
}

/// True if `path` is `root` or below it.
pub(super) fn is_below(path: &str, root: &str) -> bool {
    let rest = path.strip_prefix(root.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Prints the selected sessions and nodes.
///
/// # Errors
/// See [`Failure`]. Damage is an error.
pub fn run(options: &Options, out: &mut dyn Write, notes: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let file = source::file(&options.file)?;
    let mut failed: Option<io::Error> = None;
    let result = read(&file, |extent| {
        let written = match extent {
            SnapshotItem::Session(id, timeout_ms) if options.path.is_empty() => match options.json {
                true => writeln!(out, "{{\"session\":\"{id}\",\"timeoutMs\":{timeout_ms}}}"),
                false => writeln!(out, "session {id} timeout={timeout_ms}ms"),
            },
            SnapshotItem::Node(path, image)
                if options.path.is_empty() || options.path.iter().any(|root| is_below(path, root)) =>
            {
                let view = View::new(path, &image, options.data);
                match options.json {
                    true => writeln!(out, "{}", serde_json::to_string(&view).expect("a node is JSON")),
                    false => writeln!(out, "{view}"),
                }
            }
            _ => Ok(()),
        };
        written.map_err(|error| {
            failed = Some(error);
            String::new()
        })
    });
    match (failed, result) {
        (Some(error), _) => Err(error.into()),
        (None, Ok(summary)) => {
            source::fuzzy(&summary).into_iter().for_each(|note| notes(&note));
            Ok(())
        }
        (None, Err(error @ StorageError::Corrupt { .. })) => {
            out.flush()?;
            Err(Failure::Failed(format!("{error}; the output is only a part of the snapshot")))
        }
        (None, Err(error)) => Err(error.into()),
    }
}
