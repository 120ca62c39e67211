//! Disk faults at a member's startup. The server must either recover everything that was durable, or refuse to start
//! and change nothing.
//!
//! The operator is simulated too, and follows the server's error message to move the log to another disk or mount a
//! missing one.
//!
//! **Invariant**: afterwards the disks are healthy again, and the next start must recover everything.
//!
//! **Not here**: which start has which fault ([`super::plan`]); lost or corrupt data (`member`).

use super::plan::{Refusal, StartFault};
use corral_engine::StorageError;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_engine::history::DataLayout;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::identity::Identity;
use corral_engine::history::layout::LOG_DIR;
use corral_engine::txnlog::segment;
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

pub(super) const FINE: &str = "the directory of the run can be changed";

/// A fault of a start while it lasts.
pub(super) struct ActiveStartFault {
    kind: StartFault,
    /// Directories that are out of sight, each with its real path.
    hidden: Vec<(PathBuf, PathBuf)>,
    before: Option<Contents>,
}

/// All files below a directory.
type Contents = BTreeMap<PathBuf, Vec<u8>>;

impl ActiveStartFault {
    /// Begins a fault. `other`: the data layout of another member. Returns `None` if the fault says nothing about this
    /// member: a new one has nothing that could be missing.
    pub(super) fn begin(
        kind: StartFault,
        sim_disk: &SimulatedDisk,
        layout: &mut DataLayout,
        other: &DataLayout,
    ) -> Option<ActiveStartFault> {
        let mut active_fault = ActiveStartFault { kind, hidden: Vec::new(), before: None };
        let is_split = layout.data_dir != layout.log_home;

        match kind {
            StartFault::PowerLoss(calls) => sim_disk.cut_power_after(Some(calls)),
            StartFault::Refused(calls, refusal) => sim_disk.set_fault(Some((calls, error_kind(refusal)))),
            StartFault::ReadOnly => sim_disk.set_read_only(true),
            _ if !is_in_use(layout) => return None,
            StartFault::NoLogDisk | StartFault::NoDataDisk | StartFault::OthersLogDisk if !is_split => return None,
            StartFault::OthersLogDisk | StartFault::OthersDisks if !is_in_use(other) => return None,
            StartFault::NoLogDisk => active_fault.hide(&layout.log_home, None),
            StartFault::NoDataDisk => active_fault.hide(&layout.data_dir, None),
            StartFault::OthersLogDisk => active_fault.hide(&layout.log_home, Some(&other.log_home)),
            StartFault::OthersDisks => {
                active_fault.hide(&layout.data_dir, Some(&other.data_dir));
                if is_split {
                    active_fault.hide(&layout.log_home, Some(&other.log_home));
                }
            }
            StartFault::NewLogDisk => {
                layout.log_home = elsewhere(layout);
                fs::create_dir_all(&layout.log_home).expect(FINE);
            }
        }

        if !active_fault.is_of_the_disk() {
            active_fault.before = Some(contents(root(layout)));
        }
        Some(active_fault)
    }

    /// True if the disk itself fails. Then a start may also succeed: not every call matters.
    fn is_of_the_disk(&self) -> bool {
        matches!(self.kind, StartFault::PowerLoss(_) | StartFault::Refused(..) | StartFault::ReadOnly)
    }

    fn hide(&mut self, dir: &Path, other: Option<&PathBuf>) {
        let aside = dir.with_extension("out-of-sight");
        fs::rename(dir, &aside).expect(FINE);
        fs::create_dir(dir).expect(FINE);
        if let Some(other) = other {
            copy(other, dir);
        }
        self.hidden.push((aside, dir.to_owned()));
    }

    /// Ends the fault after a start had this `outcome`. Returns why the start does not count, if so.
    pub(super) fn end(
        self,
        sim_disk: &SimulatedDisk,
        layout: &mut DataLayout,
        outcome: Result<(), &StorageError>,
    ) -> Option<String> {
        let has_power = sim_disk.has_power();
        sim_disk.cut_power_after(None);
        sim_disk.set_fault(None);
        sim_disk.set_read_only(false);

        if let Some(before) = &self.before {
            let Err(refused @ StorageError::Refused { .. }) = outcome else {
                panic!("R5: a start with {} ends with {outcome:?}", self.kind);
            };
            assert!(*before == contents(root(layout)), "a refused start has changed something: {refused}");
        }

        for (aside, dir) in &self.hidden {
            fs::remove_dir_all(dir).expect(FINE);
            fs::rename(aside, dir).expect(FINE);
        }
        if self.kind == StartFault::NewLogDisk {
            // As the message says: mv OLD NEW.
            let old = elsewhere(layout);
            fs::rename(old.join(LOG_DIR), layout.log_dir()).expect(FINE);
            if old != layout.data_dir {
                fs::remove_dir_all(old).expect(FINE);
            }
        }

        if !has_power {
            sim_disk.lose_power();
            return Some("its power fails".to_owned());
        }
        if !self.is_of_the_disk() {
            sim_disk.settle();
        }
        outcome.err().map(ToString::to_string)
    }
}

/// True if a member has a history that a start could find missing.
fn is_in_use(layout: &DataLayout) -> bool {
    matches!(Identity::read(&layout.data_dir), Ok(Some(_)))
        && matches!(Epochs::are_in(&layout.data_dir), Ok(true))
        && matches!(Epochs::say_lost(&layout.data_dir, &layout.log_home), Ok(false))
        && has_segments(layout)
}

/// True if a member has a log.
fn has_segments(layout: &DataLayout) -> bool {
    let log_dir = layout.log_dir();
    log_dir.is_dir() && !segment::list(&log_dir).expect(FINE).is_empty()
}

fn error_kind(refusal: Refusal) -> ErrorKind {
    match refusal {
        // The standard library has no stable name for EIO and EMFILE.
        Refusal::Other => ErrorKind::Other,
        Refusal::NoSpace => ErrorKind::StorageFull,
        Refusal::NoPermission => ErrorKind::PermissionDenied,
    }
}

/// The directory of everything that a member has.
fn root(layout: &DataLayout) -> &Path {
    layout.data_dir.parent().expect("each member has a directory of its own")
}

/// The other place that its log can have: on the disk of the data, or on one of its own.
fn elsewhere(layout: &DataLayout) -> PathBuf {
    if layout.log_home == layout.data_dir { root(layout).join("log") } else { layout.data_dir.clone() }
}

fn contents(dir: &Path) -> Contents {
    let mut all = Contents::new();
    for entry in fs::read_dir(dir).expect(FINE) {
        let path = entry.expect(FINE).path();
        if path.is_dir() {
            all.append(&mut contents(&path));
            all.insert(path, Vec::new());
        } else {
            let bytes = fs::read(&path).expect(FINE);
            all.insert(path, bytes);
        }
    }
    all
}

pub(super) fn copy(from: &Path, to: &Path) {
    for (path, bytes) in contents(from) {
        let target = to.join(path.strip_prefix(from).expect("it is below"));
        if path.is_dir() {
            fs::create_dir_all(target).expect(FINE);
        } else {
            fs::create_dir_all(target.parent().expect("it is in a directory")).expect(FINE);
            fs::write(target, bytes).expect(FINE);
        }
    }
}
