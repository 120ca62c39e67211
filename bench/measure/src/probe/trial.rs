//! Compares the write modes of a disk, as a server does at its first start.
//!
//! **Invariant**: a disk failure is an error here. A server only logs it, and uses its default mode.

use super::error::{ProbeError, failure_message};
use corral_engine::disk::BlockSize;
use corral_engine::disk::trial::Trial;
use std::path::Path;

/// The trial that a server has stored in `home`, or else a new one with its files in `dir`. `None` if no trial is
/// possible there. An error means that the disk is failing.
pub fn find_trial(home: &Path, dir: &Path, block: BlockSize) -> Result<Option<Trial>, String> {
    if let Some(stored) = Trial::kept(home, dir, block) {
        return Ok(Some(stored));
    }

    match Trial::run(dir, block).map_err(|error| ProbeError::of("comparing the write modes", &error)) {
        Ok(trial) => Ok(Some(trial)),
        Err(ProbeError::Refused(_)) => Ok(None),
        Err(ProbeError::DiskFailed(why)) => Err(failure_message(home, &why)),
    }
}
