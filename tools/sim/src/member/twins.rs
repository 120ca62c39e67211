//! A second host for the id of a member: its replacement, or its clone. And what operators do to a host's epochs.
//!
//! **Invariant**: the server that the operator wants has the index of its id. The other one is the last member.
//!
//! **Not here**: when this happens (`world/drills.rs`, `world/old_volumes.rs`).

use super::super::start::{FINE, copy};
use super::SimulatedMember;
use corral_engine::disk::files;
use corral_engine::history::cluster_id::{ClusterId, Origin};
use corral_engine::history::epochs::Epochs;
use corral_proto::{ServerId, Zxid};
use corral_zab::election::BootstrapPolicy;
use corral_zab::retirement::Retirement;
use corral_zab::roster::{Credentials, leave_ensemble};
use std::collections::BTreeSet;
use std::fs;

/// The lives of the new host are counted from this far on, so that the two hosts assign different session ids.
const LIVES_APART: u64 = 1000;

/// Where a history with a later epoch comes from.
#[derive(Clone, Copy, Debug)]
pub(in super::super) enum ForeignHistory {
    /// It has another cluster id.
    OtherEnsemble,
    /// A clone of this ensemble has established this many epochs.
    Clone(u32),
    /// It has neither credentials nor a lineage.
    Import,
}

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
        self.exchange_places(old);
    }

    pub(in super::super) fn exchange_places(&mut self, other: &mut SimulatedMember) {
        std::mem::swap(&mut self.index, &mut other.index);
        std::mem::swap(self, other);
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

    fn open_epochs(&self) -> Epochs {
        self.layout(false).epochs(&files::real(), Zxid::ZERO).expect(FINE)
    }

    fn stored_history(&self) -> (u32, Zxid) {
        (self.open_epochs().current(), self.entries[..self.durable].last().map_or(Zxid::ZERO, |(zxid, _)| *zxid))
    }

    /// Gives this clone a `history` that has had elections from epoch `first` on. The model has no further writes.
    pub(in super::super) fn move_to_epoch(&mut self, first: u32, history: ForeignHistory) {
        let mut epochs = self.open_epochs();
        let mut credentials = epochs.credentials().expect("it has served").to_owned();
        let mut origin = epochs.origin().clone();
        let mut epoch = first;
        match history {
            ForeignHistory::OtherEnsemble => {
                origin = Origin { cluster_id: origin.cluster_id.map(|id| ClusterId(!id.0)), ..Origin::default() };
            }
            ForeignHistory::Clone(1) => origin.lineage += &format!(" {epoch:x}:1:{:x}", self.stored_history().1.0),
            ForeignHistory::Clone(count) => {
                epoch += count;
                let start = |epoch| format!(" {epoch:x}:1:{:x}", Zxid::new(epoch - 1, 0).0);
                origin.lineage = format!("-{}", String::from_iter((first + 1..=epoch).rev().map(start)));
            }
            ForeignHistory::Import => {
                credentials = Credentials::new(self.lives, None).stored();
                origin = Origin::default();
            }
        }

        epochs.promise(epoch).expect(FINE);
        epochs.take_over(epoch).expect(FINE);
        epochs.set_identity(&credentials, origin).expect(FINE);
        self.sim_disk.settle();
        self.epochs = (epoch, epoch);
    }

    /// What this stopped server would tell the others if it were recovered.
    pub(in super::super) fn retirement(&self) -> Option<Retirement> {
        let own = &self.config.own;
        Credentials::load(0, &self.open_epochs()).leave_ensemble(self.stored_history(), own)?.retirement_at(own)
    }

    /// Does to the epochs of this stopped server what `ensemble recover` does.
    pub(in super::super) fn recover(&mut self, survivors: &BTreeSet<ServerId>) {
        let (_, last) = self.stored_history();
        leave_ensemble(&mut self.open_epochs(), survivors.clone(), last, &self.config.own).expect(FINE);
        self.sim_disk.settle();
    }
}
