//! A second host for the id of a member: its replacement, or its clone.
//!
//! **Invariant**: the server that the operator wants has the index of its id. The other one is the last member.
//!
//! **Not here**: when this happens (`world/drills.rs`).

use super::super::start::{FINE, copy};
use super::SimulatedMember;
use corral_engine::disk::files;
use corral_engine::history::cluster_id::{ClusterId, Origin};
use corral_proto::Zxid;
use corral_zab::election::BootstrapPolicy;
use std::fs;

/// The lives of the new host are counted from this far on, so that the two hosts assign different session ids.
const LIVES_APART: u64 = 1000;

impl SimulatedMember {
    fn take_id_of(&mut self, other: &SimulatedMember) {
        assert!(self.life.is_none() && other.life.is_none(), "both hosts are down");
        self.id = other.id;
        self.lives = other.lives + LIVES_APART;
        self.config.own = other.config.own.clone();
    }

    /// This new host replaces `old`, with empty disks. The two exchange their places, so afterwards `self` is the old
    /// host.
    pub(in super::super) fn take_place_of(&mut self, old: &mut SimulatedMember) {
        self.take_id_of(old);
        self.newcomer = Some(BootstrapPolicy::Unknown);
        std::mem::swap(&mut self.index, &mut old.index);
        std::mem::swap(self, old);
    }

    /// Gives this new host copies of the disks of `original`.
    pub(in super::super) fn become_clone_of(&mut self, original: &SimulatedMember) {
        self.take_id_of(original);

        self.log_home = self.data_dir.with_file_name(original.log_home.file_name().expect("it has a name"));
        fs::create_dir_all(&self.log_home).expect(FINE);
        copy(&original.data_dir, &self.data_dir);
        copy(&original.log_home, &self.log_home);
        self.sim_disk.set_physical(original.physical);
        self.sim_disk.settle();

        self.entries = original.entries.clone();
        self.durable = original.durable;
        self.epochs = original.epochs;
        self.physical = original.physical;
        self.newcomer = None;
        self.config.stored = original.config.stored.clone();

        if let (Some(rules), Some(stored)) = (self.settings.reconfig, &original.config.stored) {
            self.install(rules, stored.committed());
        }
    }

    /// Makes this clone's history that of another ensemble, which has had more elections and no further writes.
    pub(in super::super) fn move_to_epoch(&mut self, epoch: u32, cluster_id: ClusterId) {
        let mut epochs = self.layout(false).epochs(&files::real(), Zxid::ZERO).expect(FINE);
        let credentials = epochs.credentials().expect("it has served").to_owned();
        epochs.promise(epoch).expect(FINE);
        epochs.take_over(epoch).expect(FINE);
        epochs.set_identity(&credentials, Origin { cluster_id: Some(cluster_id), ..Origin::default() }).expect(FINE);

        self.sim_disk.settle();
        self.epochs = (epoch, epoch);
    }
}
