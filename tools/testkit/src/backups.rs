//! Backups and restores with `corral-tool`, for tests that judge what a backup holds.

use crate::ensemble::Ensemble;
use crate::output::{Run, run};
use crate::{built, succeed, temp_dir};
use corral_engine::history::restore;
use corral_proto::Zxid;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

/// What a backup without a confirmed commit point says, and its restore repeats.
pub const CAVEAT: &str = "the ensemble may have more than this copy, and its end";

pub fn back_up(data_dir: &Path, backup: &Path) -> Run {
    run(Command::new(built("corral-tool")).arg("backup").args([data_dir, backup]))
}

impl Ensemble {
    /// Replaces the data of the stopped member `id` by the latest state of a `backup`.
    pub fn restore(&self, id: usize, backup: &Path) {
        fs::remove_dir_all(self.dir(id)).expect("the directory can be deleted");
        succeed(Command::new(built("corral-tool")).arg("restore").args([backup, self.dir(id)]));
        fs::write(self.dir(id).join("myid"), id.to_string()).expect("the directory is writable");
    }
}

pub struct Restored {
    pub run: Run,
    pub last: Zxid,
    pub paths: BTreeSet<String>,
}

/// Restores `backup` with these options into a temporary directory, and reads the tree.
pub fn restore(backup: &Path, options: &[&str]) -> Restored {
    let dir = temp_dir();
    let data = dir.path().join("data");
    let run = run(Command::new(built("corral-tool")).arg("restore").args([backup, &data]).args(options)).expect_code(0);

    let restored = restore::restore(&data.join("corral-snapshots"), &data.join("corral-log"), 1, |_| ());
    let tree = restored.expect("restored data opens").tree;
    let mut paths = BTreeSet::new();
    tree.walk(0, usize::MAX, |path, _| {
        paths.insert(path.to_owned());
        true
    });
    Restored { run, last: tree.last_applied(), paths }
}

/// Checks that a backup of the running member in `data_dir` is confirmed, and has the node `path`.
pub fn assert_confirmed_backup_has(data_dir: &Path, path: &str) {
    let dir = temp_dir();
    let backup = dir.path().join("backup");
    assert!(back_up(data_dir, &backup).expect_success().contains("a complete copy"));

    let restored = restore(&backup, &[]);
    assert!(restored.run.out.contains("a commit point that the ensemble confirmed"), "{}", restored.run.out);
    assert!(restored.paths.contains(path), "{path} is missing");
}
