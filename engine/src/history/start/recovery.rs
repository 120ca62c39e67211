//! Reads the snapshots and the log for the second phase of a [`StartPlan`].
//!
//! **Invariant**: nothing is written, so a refusal leaves the data as it was, and a tool can predict a start.
//!
//! **Not here**: the rules (`start_plan`, `base_snapshot`).

use super::base_snapshot::{Continuation, Selection, Snapshots};
use super::provenance::Provenance;
use super::refusal::Refusal;
use super::restore::{self, Progress, Restored};
use super::start_plan::{Contents, StartPlan, Step};
use crate::coverage::Probe;
use crate::disk::thresholds::Thresholds;
use crate::error::{Corruption, StorageError};
use crate::txnlog::Recovered;
use std::path::Path;

/// A plan that has passed both phases, with the data that the server starts from.
#[derive(Debug)]
pub struct Recovery<T = Restored> {
    pub(super) plan: StartPlan,
    pub(super) steps: Vec<Step>,
    pub(super) data: Option<T>,
}

/// Snapshots and a log that were verified without building their tree.
#[derive(Clone, Debug)]
pub struct Verified {
    /// The base snapshot.
    pub selection: Selection,
    /// The log after it.
    pub recovered: Recovered,
    /// The tree had to be built, and differed from a digest in the log.
    has_digest_mismatch: bool,
}

impl StartPlan {
    /// Rebuilds the tree and runs the second phase. `seed` is the hash seed of the tree, which prevents clients from
    /// choosing colliding names. Refuses if acknowledged writes cannot be recovered.
    pub fn recover(
        self,
        thresholds: Thresholds,
        seed: u64,
        progress: impl FnMut(Progress<'_>),
    ) -> Result<Recovery, Refusal> {
        let restored =
            Corruption::catch(restore::restore_from(thresholds, &self.snapshots(), self.log(), seed, progress))?;

        self.conclude(restored, |restored, provenance| {
            let partial_tree = restored.snapshot.as_ref().and_then(|(file, _)| {
                let why = restored.tree.check_whole().err()?.to_string();
                Some(Corruption { file: file.clone(), offset: 0, why })
            });
            Contents {
                log: &restored.recovered,
                base: restored.snapshot.as_ref().map(|(path, _)| path.as_path()),
                provenance,
                unneeded: restored.corruptions(),
                partial_tree,
                has_digest_mismatch: restored.tree.differences() > 0,
            }
        })
    }

    /// Like [`StartPlan::recover`], but it builds the tree only if the snapshot's digest differs from the log's. It
    /// cannot detect a snapshot whose checksums are right, but whose nodes contradict each other or the later digests.
    pub fn verify(self) -> Result<Recovery<Verified>, Refusal> {
        let verified = Corruption::catch(self.verify_files())?;

        self.conclude(verified, |Verified { selection, recovered, has_digest_mismatch }, provenance| Contents {
            log: recovered,
            base: selection.base.as_ref().map(|(path, _)| path.as_path()),
            provenance,
            unneeded: restore::distinct_files(&selection.corrupt, &recovered.covered),
            partial_tree: None,
            has_digest_mismatch: *has_digest_mismatch,
        })
    }

    /// The snapshots from which the base is chosen.
    pub fn snapshots(&self) -> Snapshots {
        self.inventory.adopted.as_ref().or(self.inventory.snapshots.as_ref()).cloned().unwrap_or_default()
    }

    /// The directory of the log that is replayed. `None` if the server begins with an empty log.
    pub fn log(&self) -> Option<&Path> {
        let log_dir = &self.inventory.log_dir;
        (log_dir.exists && self.inventory.adopted.is_none()).then_some(&log_dir.path)
    }

    fn verify_files(&self) -> Result<(Verified, Provenance), StorageError> {
        let snapshots = self.snapshots();
        let selection = snapshots.select(|_, path| snapshots.verify(path).map(Some))?;

        let Continuation { log: recovered, contradicts_base } = selection.read_log(self.log(), |_| ())?;
        selection.check_log(&self.inventory.log_dir.path, &recovered)?;

        if !contradicts_base {
            return Ok((Verified { selection, recovered, has_digest_mismatch: false }, Provenance::Own));
        }

        let (restored, provenance) = restore::restore_from(Thresholds::PRODUCTION, &snapshots, self.log(), 0, |_| ())?;
        let has_digest_mismatch = restored.tree.differences() > 0;
        Ok((Verified { selection, recovered, has_digest_mismatch }, provenance))
    }

    fn conclude<T>(
        self,
        data: Result<(T, Provenance), Corruption>,
        describe: fn(&T, Provenance) -> Contents<'_>,
    ) -> Result<Recovery<T>, Refusal> {
        let contents = match &data {
            Ok((data, provenance)) => Ok(describe(data, *provenance)),
            Err(corruption) => Err(corruption.clone()),
        };
        Probe::LogEndMissing.hit_if(contents.as_ref().is_ok_and(|found| self.missing_end(found.log.last).is_some()));

        let steps = self.check_contents(contents)?;
        let data = match data {
            Ok((data, _)) if !matches!(steps[..], [Step::Quarantine(_)]) => Some(data),
            _ => None,
        };

        let quarantines = steps.iter().any(|step| matches!(step, Step::Quarantine(_)));
        assert_eq!(data.is_none(), quarantines, "a start discards its data exactly if it quarantines the files");
        Ok(Recovery { plan: self, steps, data })
    }
}

impl<T> Recovery<T> {
    pub fn plan(&self) -> &StartPlan {
        &self.plan
    }

    /// All changes that the start makes, in order.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.plan.steps.iter().chain(&self.steps)
    }

    /// The data that the server starts from. `None` if a member quarantines it and starts empty.
    pub fn data(&self) -> Option<&T> {
        self.data.as_ref()
    }

    /// The same, for a program that does not apply the plan.
    pub fn into_data(self) -> Option<T> {
        self.data
    }
}
