//! Schedules scrubbing of the log and snapshots, and replaces files that are corrupt or that another program has
//! deleted.
//!
//! The tree in memory is correct whatever has happened on disk, so a new snapshot can replace any such file:
//!
//! 1. If a part of the log is corrupt or missing, the log first rolls over to a new segment, so that everything before
//!    that segment can be deleted.
//! 2. A snapshot is taken that covers everything before the new segment.
//! 3. When the snapshot is durable, the corrupt files are deleted. If a segment was corrupt, the log before the new
//!    segment is deleted too: older snapshots cannot be replayed past the corruption, so they do not need it.
//!
//! If purging is disabled, old files are not replaced either: the newest snapshot covers their contents.
//!
//! A crash before the end of step 2 leaves the corruption in place. The next start then recovers without the corrupt
//! part if it can, and otherwise treats it like any other corruption.
//!
//! **Invariant**: nothing is deleted before the snapshot that replaces it is durable.
//!
//! **Not here**: reading the files ([`corral_engine::history::scrub`]), and the job that does it
//! ([`super`]).

use crate::coverage::Probe;
use crate::event_loop::jobs::ScrubEvent;
use crate::event_loop::member::ScrubOptions;
use crate::status::ScrubStats;
use corral_engine::disk::Disk;
use corral_engine::history::scrub::ScrubOrder;
use corral_engine::mutation::{self, Mutation};
use corral_engine::snapshot;
use corral_engine::txnlog::{Log, Released};
use corral_proto::Zxid;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The first check begins at a random time within this time after the start. So a server that restarts often is
/// checked too, and the members of an ensemble do not all read at the same time.
const FIRST_WITHIN: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repair {
    /// Nothing is corrupt.
    None,
    /// The log must continue in a new segment.
    Renewing,
    /// A snapshot must hold everything up to this transaction. `None`: the log is not corrupt, and any new
    /// snapshot will do.
    Covering(Option<Zxid>),
    /// The log up to this transaction must be deleted.
    Deleting(Zxid),
}

pub(in crate::event_loop) struct Scrubbing {
    options: ScrubOptions,
    next: Duration,
    is_running: bool,
    repair: Repair,
    /// The corrupt and missing files that wait for the repair.
    corrupt_files: Vec<PathBuf>,
    /// True if the snapshot in progress replaces all corrupt files.
    is_replaced: bool,
    /// Corrupt files that are not needed, and stay because nothing is deleted.
    left: BTreeSet<PathBuf>,
    pub(in crate::event_loop) stats: ScrubStats,
}

impl Scrubbing {
    pub(super) fn new(options: ScrubOptions, seed: u64) -> Scrubbing {
        let within = options.every.unwrap_or(FIRST_WITHIN).min(FIRST_WITHIN);
        Scrubbing {
            options,
            next: within.mul_f64(SmallRng::seed_from_u64(seed).random()),
            is_running: false,
            repair: Repair::None,
            corrupt_files: Vec::new(),
            is_replaced: false,
            left: BTreeSet::new(),
            stats: ScrubStats::default(),
        }
    }

    /// When the next check is due. `None` while a check or a repair is in progress.
    pub(in crate::event_loop) fn deadline(&self) -> Option<Duration> {
        let is_idle = !self.is_running && !self.is_repairing();
        (is_idle && self.options.every.is_some()).then_some(self.next)
    }

    pub(super) fn begins(&mut self, now: Duration) {
        self.is_running = true;
        self.next = now + self.options.every.unwrap_or_default();
    }

    /// Takes what a check has found. Returns true if the log must continue in a new segment.
    fn found(&mut self, event: ScrubEvent, now: Duration) -> bool {
        match event {
            ScrubEvent::Read(bytes) => self.stats.read_bytes += bytes,
            ScrubEvent::Corrupt(_) if mutation::is_on(Mutation::CorruptFilesStay) => {}
            ScrubEvent::Corrupt(corruption) => {
                tracing::error!("{corruption}. No data is lost: a new snapshot replaces this file");
                return self.replace(corruption.file);
            }
            ScrubEvent::Ended => {
                self.is_running = false;
                self.stats.passes += 1;
                self.stats.last_pass = Some(now);
            }
        }
        false
    }

    /// Begins to replace a file. Returns true if the log must continue in a new segment.
    fn replace(&mut self, file: PathBuf) -> bool {
        let is_snapshot = snapshot::start(&file).is_some();
        self.stats.corrupt += 1;
        self.corrupt_files.push(file);
        self.is_replaced = false;

        self.repair = match self.repair {
            // A running check reads only what was durable when it began, so before the new segment.
            Repair::Renewing | Repair::Covering(Some(_)) => return false,
            _ if !is_snapshot => Repair::Renewing,
            Repair::None | Repair::Covering(None) => Repair::Covering(None),
            Repair::Deleting(upto) => Repair::Covering(Some(upto)),
        };
        self.repair == Repair::Renewing
    }

    /// True while a part of the history on the disk is corrupt or missing.
    pub(in crate::event_loop) fn is_repairing(&self) -> bool {
        self.repair != Repair::None
    }

    /// The log continues in a new segment after this transaction.
    fn renewed(&mut self, after: Zxid) {
        if self.repair == Repair::Renewing {
            let deletes_now = mutation::is_on(Mutation::CorruptLogsAreDeletedWithoutASnapshot);
            self.repair = if deletes_now { Repair::Deleting(after) } else { Repair::Covering(Some(after)) };
        }
    }

    /// Returns true if a snapshot is needed now. The tree holds everything up to `applied`.
    pub(super) fn wants_snapshot(&self, applied: Zxid) -> bool {
        !self.is_replaced && matches!(self.repair, Repair::Covering(upto) if upto.is_none_or(|upto| upto <= applied))
    }

    /// The corrupt snapshots, which the next one replaces.
    pub(super) fn corrupt_snapshots(&self) -> Vec<PathBuf> {
        self.corrupt_files.iter().filter(|path| snapshot::start(path).is_some()).cloned().collect()
    }

    pub(super) fn snapshot_begins(&mut self, applied: Zxid) {
        self.is_replaced = self.wants_snapshot(applied);
    }

    /// The snapshot in progress has failed. It is tried again.
    pub(super) fn snapshot_failed(&mut self) {
        self.is_replaced = false;
    }

    pub(super) fn snapshot_taken(&mut self) {
        if !std::mem::take(&mut self.is_replaced) {
            return;
        }
        match self.repair {
            Repair::Covering(Some(upto)) => self.repair = Repair::Deleting(upto),
            _ => self.finish_repair(),
        }
    }

    fn finish_repair(&mut self) {
        Probe::CorruptFileRepaired.hit();
        let corrupt_files = std::mem::take(&mut self.corrupt_files);
        let what = if self.options.deletes { "deleted" } else { "left in place" };
        tracing::info!("repaired: a new snapshot replaces {} corrupt files, which are {what}", corrupt_files.len());

        self.stats.repaired += corrupt_files.len() as u64;
        self.repair = Repair::None;
        if !self.options.deletes {
            self.left.extend(corrupt_files.into_iter().filter(|path| snapshot::start(path).is_some()));
        }
    }

    /// The files on the disk are about to be replaced. A check in progress is cancelled, and whatever is corrupt
    /// afterwards is found again.
    pub(super) fn reset(&mut self) {
        if self.is_running || self.is_repairing() {
            self.next = Duration::ZERO;
        }

        self.is_running = false;
        self.repair = Repair::None;
        self.is_replaced = false;
        self.corrupt_files.clear();
        self.left.clear();
    }
}

/// The steps that involve the log. `newest` is the newest snapshot.
impl Scrubbing {
    /// Returns true if a restart does not need this corrupt file, and it would stay after a repair.
    fn is_left<D: Disk>(&self, file: &Path, log: &Log<D>, newest: Option<Zxid>) -> bool {
        // Snapshots are checked before the log, the newest one first. If it is corrupt, a repair is in progress.
        if self.options.deletes || self.is_repairing() {
            return false;
        }

        let Some(newest) = newest else { return false };
        match snapshot::start(file) {
            Some(start) => start < newest,
            None => log.is_covered(file, newest),
        }
    }

    pub(super) fn on_event<D: Disk>(
        &mut self,
        event: ScrubEvent,
        log: &mut Log<D>,
        newest: Option<Zxid>,
        now: Duration,
    ) {
        if let ScrubEvent::Corrupt(corruption) = &event
            && self.is_left(&corruption.file, log, newest)
        {
            log.leave(&corruption.file);
            if self.left.insert(corruption.file.clone()) {
                tracing::warn!(
                    "{corruption}. Recovery does not need this file: a newer snapshot covers its contents. It is not \
                     deleted, because autopurge.purgeInterval=0 keeps all files"
                );
            }
            return;
        }

        if self.found(event, now) {
            log.renew();
        }
    }

    /// Takes the next step of a repair.
    pub(super) fn continue_repair<D: Disk>(&mut self, log: &mut Log<D>) {
        match self.repair {
            Repair::Renewing => {
                if let Some(after) = log.renewed_after() {
                    self.renewed(after);
                }
            }
            Repair::Deleting(upto) => {
                log.release(upto, if self.options.deletes { Released::Deleted } else { Released::Kept });
                self.finish_repair();
            }
            Repair::None | Repair::Covering(_) => {}
        }
    }

    /// Looks for files that another program has deleted, and begins to replace those that a restart would need. The log
    /// before the newest snapshot may be gone, so that includes this snapshot, which is given with its directory.
    pub(in crate::event_loop) fn replace_deleted_files<D: Disk>(
        &mut self,
        log: &mut Log<D>,
        newest: Option<(&Path, Zxid)>,
        now: Duration,
    ) {
        if self.is_repairing() {
            return;
        }

        let deleted = newest.filter(|(dir, start)| snapshot::is_missing(dir, *start));
        let mut missing = Vec::from_iter(deleted.map(|(dir, start)| dir.join(snapshot::file_name(start))));
        missing.extend(log.find_missing(now));

        for file in missing {
            tracing::error!(
                "{} was deleted by another program. No data is lost: a new snapshot replaces it",
                file.display()
            );
            if self.replace(file) {
                log.renew();
            }
        }
    }

    /// What to check, if a check is due.
    pub(super) fn order<D: Disk>(&self, log: &Log<D>, now: Duration) -> Option<ScrubOrder> {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        is_due.then(|| ScrubOrder { log: log.durable_parts(), except: self.left.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_engine::Corruption;

    const NOW: Duration = Duration::from_secs(9);
    const OPTIONS: ScrubOptions = ScrubOptions { every: Some(Duration::from_secs(60)), deletes: true };

    fn corruption(file: &str) -> ScrubEvent {
        ScrubEvent::Corrupt(Corruption { file: file.into(), offset: 5, why: "wrong".to_owned() })
    }

    const SNAPSHOT: &str = "snapshot-0000000000000007";
    const SEGMENT: &str = "log-0000000001";

    #[test]
    fn checks_begin_at_their_interval_and_not_during_a_repair() {
        let mut scrubbing = Scrubbing::new(OPTIONS, 1);
        assert!(scrubbing.deadline().unwrap() < Duration::from_secs(60));
        scrubbing.begins(NOW);
        assert_eq!(scrubbing.deadline(), None);
        scrubbing.found(ScrubEvent::Read(100), NOW);
        scrubbing.found(corruption(SNAPSHOT), NOW);
        scrubbing.found(ScrubEvent::Ended, 2 * NOW);
        assert_eq!(scrubbing.deadline(), None);
        scrubbing.snapshot_begins(Zxid(1));
        scrubbing.snapshot_taken();
        assert_eq!(scrubbing.deadline(), Some(NOW + Duration::from_secs(60)));
        let ScrubStats { read_bytes, passes, last_pass, corrupt, repaired } = scrubbing.stats;
        assert_eq!((read_bytes, passes, last_pass, corrupt, repaired), (100, 1, Some(2 * NOW), 1, 1));
        let never = Scrubbing::new(ScrubOptions { every: None, ..OPTIONS }, 1);
        assert_eq!(never.deadline(), None);
    }

    #[test]
    fn a_corrupt_segment_is_deleted_after_a_snapshot_of_everything_before_the_new_segment() {
        let mut scrubbing = Scrubbing::new(OPTIONS, 1);
        assert!(scrubbing.found(corruption(SEGMENT), NOW));
        assert!(!scrubbing.found(corruption(SEGMENT), NOW), "the log continues in a new segment already");
        assert!(!scrubbing.wants_snapshot(Zxid(9)));
        scrubbing.renewed(Zxid(9));
        assert!(!scrubbing.wants_snapshot(Zxid(8)));
        assert!(scrubbing.wants_snapshot(Zxid(9)));
        // A snapshot that began too early, one that fails, and then the right one.
        scrubbing.snapshot_begins(Zxid(8));
        scrubbing.snapshot_taken();
        scrubbing.snapshot_begins(Zxid(9));
        assert!(!scrubbing.wants_snapshot(Zxid(9)));
        scrubbing.snapshot_failed();
        assert!(scrubbing.wants_snapshot(Zxid(9)));
        scrubbing.snapshot_begins(Zxid(10));
        scrubbing.snapshot_taken();
        assert_eq!(scrubbing.repair, Repair::Deleting(Zxid(9)));
        assert_eq!(scrubbing.stats.repaired, 0);
        scrubbing.finish_repair();
        assert_eq!((scrubbing.stats.repaired, scrubbing.repair), (2, Repair::None));
    }

    #[test]
    fn corruption_that_is_found_during_a_snapshot_needs_another_one() {
        let mut scrubbing = Scrubbing::new(OPTIONS, 1);
        assert!(!scrubbing.found(corruption(SNAPSHOT), NOW));
        assert_eq!(scrubbing.corrupt_snapshots(), [PathBuf::from(SNAPSHOT)]);
        scrubbing.snapshot_begins(Zxid(9));
        assert!(scrubbing.found(corruption(SEGMENT), NOW));
        scrubbing.snapshot_taken();
        assert_eq!((scrubbing.repair, scrubbing.stats.repaired), (Repair::Renewing, 0));
    }

    #[test]
    fn files_that_must_stay_are_not_checked_again() {
        let mut scrubbing = Scrubbing::new(ScrubOptions { deletes: false, ..OPTIONS }, 1);
        scrubbing.found(corruption(SNAPSHOT), NOW);
        scrubbing.snapshot_begins(Zxid(9));
        scrubbing.snapshot_taken();
        assert_eq!((scrubbing.repair, scrubbing.left.len()), (Repair::None, 1));
        scrubbing.reset();
        assert!(scrubbing.left.is_empty());
    }
}
