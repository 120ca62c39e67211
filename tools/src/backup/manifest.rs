//! The manifest of a backup: a JSON file that lists what the backup held after its last successful run.
//!
//! It has names and sizes. The files carry their own checksums, which a restore verifies as it reads them. Directories,
//! timestamps and permissions are left out, because object stores do not keep them.
//!
//! For a member of an ensemble it also records how much of each base is known to be committed.
//!
//! The manifest is a lower bound. A backup has more after an interrupted run, or after a run of a release that knows no
//! manifest. Appending renames a segment, so segments are listed without the end offset in their names.
//!
//! **Invariants**: the manifest is replaced atomically, after everything that it lists is durable; a damaged base keeps
//! its entry, so a later run never makes it look complete; names from the manifest are compared, but never opened.

use super::base::{self, Base};
use crate::failure::Failure;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::replace_file;
use corral_engine::history::cluster_id::Origin;
use corral_proto::Zxid;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

const FILE: &str = "manifest.json";

/// The contents of a backup.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Manifest {
    /// The server was not a member of an ensemble.
    pub(super) standalone: bool,
    /// The backup has a file with the cluster id or the lineage.
    pub(super) has_origin: bool,
    /// The [files](Base::files) of each base, by its name.
    bases: BTreeMap<String, BTreeMap<String, u64>>,
    /// How the last run on each base has ended, by its name. The manifests of early releases lack this.
    #[serde(default)]
    ends: BTreeMap<String, MemberEnd>,
    /// When the last complete run began, in ms since 1970. Corral 0.5.0 does not record this.
    #[serde(default)]
    pub(super) complete_at_ms: Option<i64>,
}

/// What is known about the end of a member's base.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct MemberEnd {
    /// It is a commit point that the ensemble has confirmed during the run.
    pub(super) is_confirmed: bool,
    /// The transactions up to this zxid are known to be committed.
    committed: i64,
}

impl MemberEnd {
    pub(super) fn new(is_confirmed: bool, Zxid(committed): Zxid) -> MemberEnd {
        MemberEnd { is_confirmed, committed }
    }

    pub(super) fn committed(self) -> Zxid {
        Zxid(self.committed)
    }

    /// Says what a copy that ends with `last` without a confirmation may lack, and what it may have in excess.
    pub(super) fn caveat(self, last: Zxid) -> String {
        let committed = self.committed();
        let is_partly_known = Zxid::ZERO < committed && committed < last;
        let after = if is_partly_known { format!(" after transaction {committed}") } else { String::new() };
        format!("the ensemble may have more than this copy, and its end{after} may be uncommitted")
    }
}

impl Manifest {
    /// Reads the manifest of `backup`. Returns `None` if an earlier release has written all its bases without one.
    pub(super) fn read(backup: &Path) -> Result<Option<Manifest>, Failure> {
        let path = backup.join(FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                if Base::list(backup)?.iter().any(Base::requires_manifest) {
                    return Err(Failure::Failed(format!("{} is missing", path.display())));
                }
                return Ok(None);
            }
            Err(error) => return Err(StorageError::io("read", &path)(error).into()),
        };

        match serde_json::from_slice(&bytes) {
            Ok(manifest) => Ok(Some(manifest)),
            Err(error) => Err(Failure::Failed(format!("{} is corrupt: {error}", path.display()))),
        }
    }

    /// Reads the manifest at the beginning of a run. A backup without one gets an empty one, so that it still restores
    /// if the run is interrupted after adding a base that requires a manifest.
    pub(super) fn begin(backup: &Path, warn: &mut dyn FnMut(&str)) -> Result<Manifest, Failure> {
        let mut manifest = Manifest::default();
        match Manifest::read(backup) {
            Ok(Some(previous)) => manifest = previous,
            Ok(None) => manifest.write(backup)?,
            Err(failure) => warn(&format!("{failure}; writing a new manifest")),
        }

        // The operator may delete bases, and a new base may reuse the name of a deleted one.
        let present: Vec<String> = Base::list(backup)?.iter().map(Base::name).collect();
        manifest.bases.retain(|name, _| present.contains(name));
        manifest.ends.retain(|name, _| present.contains(name));
        Ok(manifest)
    }

    /// What is known about the end of `base`, if it is a member's.
    pub(super) fn end_of(&self, base: &Base) -> Option<MemberEnd> {
        self.ends.get(&base.name()).copied()
    }

    /// Records how a run on a member's `base` has ended. Returns that, with what earlier runs knew to be committed.
    pub(super) fn set_end(&mut self, base: &Base, end: MemberEnd) -> MemberEnd {
        let known = self.ends.entry(base.name()).or_default();
        *known = MemberEnd { committed: known.committed.max(end.committed), ..end };
        *known
    }

    /// Records that a standalone server has continued `base`, and has thereby committed all of it.
    pub(super) fn forget_end(&mut self, base: &Base) {
        self.ends.remove(&base.name());
    }

    /// Records the contents of `backup` after a successful run, which has completed its newest base.
    pub fn commit(mut self, backup: &Path) -> Result<(), Failure> {
        if let Some(newest) = Base::list(backup)?.first() {
            self.bases.insert(newest.name(), newest.files()?);
        }
        self.has_origin = Origin::read(backup).is_ok_and(|origin| origin != Origin::default());
        self.write(backup)
    }

    fn write(&self, backup: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self).expect("all keys are strings") + "\n";
        Ok(replace_file(&RealFiles, backup, FILE, text.as_bytes())?)
    }

    /// The name of a listed base that is later than `newest`. Earlier bases may be deleted to free space.
    pub(super) fn base_after(&self, newest: &Base) -> Option<&String> {
        let newest = newest.name();
        self.bases.keys().find(|name| base::sort_key(name) > base::sort_key(&newest))
    }

    /// Describes the first file of `base` that is missing or truncated.
    pub(super) fn missing_from(&self, base: &Base) -> Result<Option<String>, Failure> {
        if let Some(why) = base.missing_snapshot()? {
            return Ok(Some(why));
        }
        let Some(listed) = self.bases.get(&base.name()) else { return Ok(None) };

        let present = base.files()?;
        for (name, expected) in listed {
            let problem = match present.get(name) {
                None => "is missing".to_owned(),
                Some(bytes) if bytes < expected => format!("has only {bytes} of {expected} bytes"),
                Some(_) => continue,
            };
            return Ok(Some(format!("{} {problem}", base.dir.join(name).display())));
        }
        Ok(None)
    }

    /// Returns true if everything in `base` is listed, so that its end is known.
    pub(super) fn covers(&self, base: &Base) -> Result<bool, Failure> {
        let Some(listed) = self.bases.get(&base.name()) else { return Ok(false) };
        Ok(base.files()?.iter().all(|(name, bytes)| listed.get(name).is_some_and(|expected| bytes <= expected)))
    }
}
