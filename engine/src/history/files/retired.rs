//! The marker of a member that has learned that another ensemble has replaced its own. It does not start again, because
//! it may not be able to learn that a second time.
//!
//! **Not here**: how it learns that (the replication protocol).

use crate::disk::files::Files;
use crate::disk::replace_file::replace_file;
use crate::error::StorageError;
use std::path::Path;

pub const FILE: &str = "corral-retired";

pub const REMEDY: &str = "To make it a member of that ensemble, back up any writes that only it has, and give it the \
                          current member list and empty directories. If that ensemble is the wrong one, stop it, and \
                          delete corral-retired in this directory";

/// Writes the marker. Returns the error with which the server stops.
pub fn mark(files: &dyn Files, data_dir: &Path, why: &str) -> StorageError {
    if let Err(error) = replace_file(files, data_dir, FILE, format!("{why}\n").as_bytes()) {
        tracing::warn!("{error}; disable this server, because it would start again");
    }
    StorageError::Refused { path: data_dir.to_owned(), why: format!("this server has been replaced: {why}. {REMEDY}") }
}
