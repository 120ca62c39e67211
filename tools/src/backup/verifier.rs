//! Checks a backup against its manifest during a restore.
//!
//! **Invariant**: damage in a base that the restore reads fails it, or with `--allow-incomplete` is a warning. A file
//! that is missing from an older base is a warning.

use super::base::Base;
use super::manifest::Manifest;
use crate::failure::Failure;
use std::path::Path;

pub(super) struct Verifier {
    /// It is empty if the backup has no usable one.
    pub(super) manifest: Manifest,
    pub(super) allow_incomplete: bool,
}

impl Verifier {
    /// Reads the manifest, and checks that the backup has its newest base.
    pub(super) fn open(backup: &Path, allow_incomplete: bool, warn: &mut dyn FnMut(&str)) -> Result<Verifier, Failure> {
        let Some(newest) = Base::list(backup)?.into_iter().next() else {
            return Err(Failure::Usage(format!("{}: there is no backup here", backup.display())));
        };

        let mut verifier = Verifier { manifest: Manifest::default(), allow_incomplete };
        match Manifest::read(backup) {
            Ok(manifest) => verifier.manifest = manifest.unwrap_or_default(),
            Err(failure) => verifier.report_damage(&failure.to_string(), warn)?,
        }

        if let Some(name) = verifier.manifest.base_after(&newest) {
            verifier.report_damage(&format!("{} is missing", backup.join(name).display()), warn)?;
        }
        Ok(verifier)
    }

    /// Fails, or warns if the operator has accepted an incomplete backup.
    pub(super) fn report_damage(&self, why: &str, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
        if !self.allow_incomplete {
            let remedy = "copy the backup again, or add --allow-incomplete to restore its intact part";
            return Err(Failure::Failed(format!("{why}; {remedy}")));
        }

        warn(&format!("{why}; restoring the intact part of this incomplete backup"));
        Ok(())
    }

    /// Warns of the restore points before the base `used` that this copy has lost.
    pub(super) fn check_older(&self, backup: &Path, used: &Base, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
        let bases = Base::list(backup)?;
        for base in bases.iter().skip_while(|base| base.dir != used.dir).skip(1) {
            let damage = self.manifest.missing_from(base).unwrap_or_else(|failure| Some(failure.to_string()));
            if let Some(why) = damage {
                warn(&format!("{why}; this restore does not need it, but an earlier restore point does"));
            }
        }
        Ok(())
    }

    /// Warns if the manifest does not say where `base` ends.
    pub(super) fn check_end(&self, base: &Base, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
        if !self.manifest.covers(base)? {
            warn(&format!(
                "{}: the end of this backup cannot be checked, because no manifest records it. It was written without \
                 one, or a backup or copy did not finish; check the last restored transaction",
                base.dir.display()
            ));
        }
        Ok(())
    }
}
