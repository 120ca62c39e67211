//! Injects data loss and corruption into a member's log and snapshots.
//!
//! **Not here**: when this happens ([`super::super::plan`]); disks that are merely not mounted
//! ([`super::super::start`]).

use super::super::plan::Loss;
use super::super::start::FINE;
use super::SimulatedMember;
use corral_engine::Tree;
use corral_engine::history::high_water_mark::HighWaterMark;
use corral_engine::history::identity::Identity;
use corral_engine::history::layout::MEMBERSHIP_DIR;
use corral_engine::snapshot;
use corral_engine::tree::image::{Builder, NodeImage};
use corral_engine::txnlog::format::FIRST_BATCH;
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::segment;
use corral_zab::election::BootstrapPolicy;
use rand::RngExt;
use std::fs;

impl SimulatedMember {
    /// Loses its history while no process runs. Returns false if the log is too short for that.
    pub(in super::super) fn lose_history(&mut self, loss: Loss) -> bool {
        let segments = segment::list(&self.layout(false).log_dir()).expect(FINE);
        // The newest segment may be empty, and the two before it may have the last batches.
        let Some(oldest) = segments.len().checked_sub(4) else {
            // Runs with reconfiguration commit less, so they would hardly ever lose a disk.
            let wipes = loss == Loss::EmptyDisk && self.settings.reconfig.is_some();
            if wipes {
                self.wipe();
            }
            return wipes;
        };

        let (number, path) = &segments[self.random.random_range(0..=oldest)];
        match loss {
            Loss::OlderLog if *number < self.oldest_copy => return false,
            Loss::FlippedBit => {
                // Recovery cannot take this for a torn tail.
                let mut bytes = fs::read(path).expect(FINE);
                let at = FIRST_BATCH as usize + self.random.random_range(0..200);
                let bit = 1 << self.random.random_range(0..8);
                // A segment that was closed before its first batch has none.
                let Some(byte) = bytes.get_mut(at) else { return false };
                *byte ^= bit;
                fs::write(path, bytes).expect(FINE);
            }
            Loss::EmptyDisk => {
                self.wipe();
                return true;
            }
            Loss::BrokenLogDisk => {
                if self.log_home == self.data_dir {
                    return false;
                }
                self.accept_loss = Identity::read(&self.data_dir).expect(FINE);
                fs::remove_dir_all(&self.log_home).expect(FINE);
                fs::create_dir(&self.log_home).expect(FINE);
            }
            Loss::OlderLog => {
                let (end, _) = self.entries[..self.durable].last().expect("there are several segments");
                // Without the high-water mark, which a full disk does not take, nobody would notice.
                let history = Identity::read(&self.data_dir).expect(FINE).expect("every history has a number");
                if (HighWaterMark { history, logged: *end }).write(&self.sim_disk, &self.data_dir).is_err() {
                    return false;
                }
                for (_, newer) in segments.iter().filter(|(_, other)| other > path) {
                    fs::remove_file(newer).expect(FINE);
                }
            }
        }

        self.sim_disk.settle();
        self.is_lost = true;
        true
    }

    /// Empties its data directory and that of its log.
    fn wipe(&mut self) {
        // An operator who deletes only the data, or converts it, leaves the member list behind.
        let list = self.data_dir.join(MEMBERSHIP_DIR);
        let aside = self.data_dir.with_extension("list");
        let keeps_list = self.lives.is_multiple_of(2) && fs::rename(&list, &aside).is_ok();
        for dir in [&self.data_dir, &self.log_home] {
            fs::remove_dir_all(dir).expect(FINE);
            fs::create_dir(dir).expect(FINE);
        }
        if keeps_list {
            fs::rename(aside, list).expect(FINE);
        }
        self.sim_disk.settle();

        self.entries.clear();
        self.durable = 0;
        self.epochs = (0, 0);
        self.replacement = None;
        self.newcomer = Some(BootstrapPolicy::Unknown);
        self.config.stored = None;
        self.is_lost = true;
    }

    /// Flips a bit in the log or a snapshot while the process runs, where recovery cannot take it for a torn tail.
    /// Returns the place. `None` if there is no such place, or something else is corrupt.
    pub(in super::super) fn rot(&mut self) -> Option<String> {
        let voter = self.life.as_ref()?.cores[0].driver.as_ref()?;
        let stats = voter.scrub_stats();
        if stats.corrupt > stats.repaired {
            return None;
        }

        let mut ranges = Vec::new();
        for part in voter.log().durable_parts() {
            let open = OpenSegment::open(part.number, part.path.clone()).ok()?;
            let mut at = FIRST_BATCH;
            while at < part.end {
                let batch = open.batch(at).expect("the disk can be read").ok()?;
                ranges.push((part.path.clone(), u64::from(at)..u64::from(at + batch.header.len)));
                at = open.end_of(at, batch.header.len).offset;
            }
        }
        // There are at most three writes in flight, so these batches may look like a torn tail.
        ranges.truncate(ranges.len().saturating_sub(4));

        // There are far more batches than snapshots.
        if self.random.random_ratio(1, 3) {
            ranges.clear();
        }
        for (_, path) in snapshot::list(&self.layout(false).snapshot_dir()).expect("the disk can be read") {
            let len = fs::metadata(&path).expect("the disk can be read").len();
            ranges.push((path, 0..len));
        }

        let (path, range) = ranges.get(self.random.random_range(0..ranges.len().max(1)))?;
        let at = self.random.random_range(range.clone());
        let bit = self.random.random_range(0..8);
        if !self.sim_disk.rot(path, at, bit) {
            return None;
        }

        self.is_lost = true;
        self.repaired_before = Some(stats.repaired);
        Some(format!("{} at offset {at}", path.file_name()?.display()))
    }
}

/// Whether a member can tell at startup that its tree is wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum WrongTree {
    Unnoticed,
    /// The history has the digest of the right tree.
    Noticed,
}

/// A copy of a tree in which the first node that belongs to one client has another value, as after a bug in the replay.
pub(super) fn with_wrong_value(tree: &Tree, how: WrongTree) -> Tree {
    let mut builder = Builder::new(1);
    let mut is_changed = false;
    tree.walk(0, usize::MAX, |path, image| {
        let mut data = image.data;
        if !is_changed && path.starts_with("/own") {
            data = Some(b"wrong");
            is_changed = true;
        }
        builder.node(path, &NodeImage { data, acl: image.acl, stat: image.stat }).expect("the node comes from a tree");
        true
    });

    for (session, timeout_ms) in tree.sessions() {
        builder.session(*session, *timeout_ms);
    }
    builder.finish(tree.last_applied(), tree.last_applied(), (how == WrongTree::Noticed).then(|| tree.digest()))
}
