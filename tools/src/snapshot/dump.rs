//! `corral-tool snapshot dump`: prints sessions and nodes, one per line, in the order of the file.
//!
//! **Invariants**: a dump prints while it reads, and stops reading when the reader of its output is gone. If
//! it then finds corruption, it reports that the output is incomplete.

use super::node::View;
use super::source;
use crate::failure::Failure;
use crate::notation::is_within;
use corral_engine::StorageError;
use corral_engine::snapshot::reader::{SnapshotItem, read};
use corral_table::printable_json;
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

pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let file = source::file(&options.file)?;

    let mut output_error = None;
    let result = read(&file, |item| {
        if let Err(error) = print(item, options, out) {
            output_error = Some(error);
            return Err(String::new());
        }
        Ok(())
    });
    if let Some(error) = output_error {
        return Err(error.into());
    }

    match result {
        Ok(summary) => {
            if let Some(warning) = source::fuzzy(&summary) {
                warn(&warning);
            }
            Ok(())
        }
        Err(error @ StorageError::Corrupt { .. }) => {
            out.flush()?;
            Err(Failure::Failed(format!("{error}; the output is only a part of the snapshot")))
        }
        Err(error) => Err(error.into()),
    }
}

/// Prints a session or a node, if the options select it.
fn print(item: SnapshotItem<'_>, options: &Options, out: &mut dyn Write) -> io::Result<()> {
    let selects_all = options.path.is_empty();
    match item {
        SnapshotItem::Session(id, timeout_ms) if selects_all => {
            if options.json {
                writeln!(out, "{{\"session\":\"{id}\",\"timeoutMs\":{timeout_ms}}}")
            } else {
                writeln!(out, "session {id} timeout={timeout_ms}ms")
            }
        }
        SnapshotItem::Node(path, image) if selects_all || options.path.iter().any(|root| is_within(path, root)) => {
            let view = View::new(path, &image, options.data);
            if options.json {
                writeln!(out, "{}", printable_json(serde_json::to_string(&view).expect("a node is JSON")))
            } else {
                writeln!(out, "{view}")
            }
        }
        _ => Ok(()),
    }
}
