//! Finds the snapshots that the user named: files, a directory of them, or the data directory of a server.

use crate::failure::Failure;
use corral_engine::history::layout::SNAPSHOT_DIR;
use corral_engine::snapshot;
use corral_engine::snapshot::reader::Summary;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// The first bytes of a snapshot of Apache ZooKeeper.
const APACHE: &[u8; 4] = b"ZKSN";

/// The snapshots at `paths`. Those of one directory come newest first. A single file may have any name.
pub fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        files.extend(snapshots_at(path)?);
    }
    Ok(files)
}

fn snapshots_at(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    match fs::metadata(path) {
        Ok(meta) if meta.is_dir() => {}
        Ok(_) => return file(path).map(|path| vec![path]),
        Err(error) => return Err(read_failure(path, &error)),
    }

    let here = snapshot::list(path)?;
    let below = path.join(SNAPSHOT_DIR);
    let found = if here.is_empty() && below.is_dir() { snapshot::list(&below)? } else { here };
    Ok(found.into_iter().map(|(_, path)| path).collect())
}

/// Checks that `path` is a Corral snapshot, by its first bytes.
pub fn file(path: &Path) -> Result<PathBuf, Failure> {
    let usage_error = |why: &str| Failure::Usage(format!("{}: {why}", path.display()));
    let mut file = File::open(path).map_err(|error| read_failure(path, &error))?;

    let mut magic = [0; 8];
    match file.read_exact(&mut magic) {
        Err(error) if error.kind() == ErrorKind::IsADirectory => {
            Err(usage_error("this is a directory; specify a snapshot in it"))
        }
        Ok(()) if magic.starts_with(APACHE) => {
            Err(usage_error("this is an Apache ZooKeeper snapshot; convert it with `corral-tool import`"))
        }
        Ok(()) if &magic == snapshot::format::MAGIC => Ok(path.to_owned()),
        _ => Err(usage_error("this is not a Corral snapshot")),
    }
}

fn read_failure(path: &Path, error: &std::io::Error) -> Failure {
    match error.kind() {
        ErrorKind::NotFound => Failure::Usage(format!("{}: no such file or directory", path.display())),
        _ => Failure::Failed(format!("cannot read {}: {error}", path.display())),
    }
}

/// A warning about a snapshot that matches the tree of no single moment. `None` if no transaction was applied
/// while it was taken.
pub fn fuzzy(summary: &Summary) -> Option<String> {
    let start = summary.footer.start;
    let end = summary.footer.end;
    if start >= end {
        return None;
    }
    Some(format!("fuzzy: transactions after {start} up to {end} are only partly included until the log is replayed"))
}
