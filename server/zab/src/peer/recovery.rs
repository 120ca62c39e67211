//! A peer that has survived the loss of a quorum, from the disaster recovery until its first leader.
//!
//! A recovery stores the list of survivors on each of them. Until it has had a leader, a survivor counts only the votes
//! of servers with the same list, and elects nobody before it has heard all of them. So the latest history wins.
//!
//! The first leader skips many epochs. No zxid of a lost transaction is then used again, so its lineage tells every
//! later leader which clients have seen one. A restored server must not do that: it keeps its cluster id, so a copy
//! would outrank the original ensemble.
//!
//! **Invariant**: a survivor whose configuration has other voters than its stored list neither votes nor follows.
//!
//! **Not here**: storing the list (the server), and expiring the sessions of those clients (the replica).

use super::{Role, ZabPeer};
use crate::annex::VoteAnnex;
use crate::configuration::Configuration;
use crate::ensemble::list;
use crate::lineage::Restore;
use crate::membership::Membership;
use crate::roster::RECOVERY_EPOCH_GAP;
use corral_proto::peer::{Notification, PeerState};
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeSet;
use std::time::Duration;

/// An epoch that is this much later than another has followed a recovery. It is less than the gap, because the lost
/// history may have had later epochs than the one that was kept.
const SKIPPED_MIN: u32 = RECOVERY_EPOCH_GAP / 2;

/// The first epoch after a recovery grows with the clock, by one for each second and in cycles of this length. So a
/// second attempt with other survivors outranks the first, and zxids still fit into 53 bits.
const CLOCK_CYCLE_SECONDS: u32 = 50_000;

impl ZabPeer {
    /// Tells a new peer that was recovered the time since 1970, from which it chooses its epoch if it leads.
    pub fn set_recovery_time(&mut self, wall_ms: i64) {
        let clock_epochs = (wall_ms / 1000).rem_euclid(CLOCK_CYCLE_SECONDS.into()) as u32;
        self.least_epoch = first_epoch_after(self.epochs.current).saturating_add(clock_epochs);
    }

    /// Returns true if a client that has `seen` this zxid has seen a state that this history lacks, as far as that is
    /// known. Only an established leader can tell. One that was deposed may be wrong, but cannot commit anything.
    pub fn has_lost(&self, seen: Zxid) -> bool {
        seen > self.epochs.last.max(Zxid::new(self.epochs.current, 0))
            || self.credentials.as_ref().is_some_and(|own| own.lineage.lacks(seen, SKIPPED_MIN))
    }

    pub fn restore(&self) -> Option<Restore> {
        self.credentials.as_ref()?.lineage.restore
    }

    /// The list with which this server was recovered, until it has had a leader.
    pub(super) fn survivors(&self) -> Option<&BTreeSet<ServerId>> {
        self.credentials.as_ref().map(|own| &own.survivors).filter(|survivors| !survivors.is_empty())
    }

    /// Applies the list of survivors in the credentials that this peer has just got, if they have one.
    pub(super) fn begin_recovery(&mut self) {
        let Some(survivors) = self.survivors() else { return };
        let survivors = list(survivors.iter().copied(), ", ");

        if self.contradicts_recovery() {
            tracing::error!(
                "this server does not vote: it was recovered with the survivors {survivors}, but is configured with \
                 other members. List only the survivors, as participants, without dynamicConfigFile, and with \
                 standaloneEnabled=false. To join an ensemble that already serves, give it empty directories instead"
            );
            self.role = Role::AwaitingLog(None);
        } else {
            tracing::info!("this server was recovered, so the first election needs all of {survivors}");
        }
        self.election.require_all_before(first_epoch_after(self.epochs.current).into());
    }

    /// Returns true if this server was recovered, and its configuration was not changed to match.
    pub(super) fn contradicts_recovery(&self) -> bool {
        let Some(survivors) = self.survivors() else { return false };
        if self.membership.version() == Zxid::ZERO {
            return !has_voters(self.membership.committed(), survivors);
        }
        precedes_recovery(&self.membership, self.epochs.current)
    }

    /// Returns true, and reports it, if this server was recovered, and a vote is not from one of the same survivors.
    pub(super) fn rejects_as_survivor(
        &mut self,
        now: Duration,
        from: ServerId,
        notification: &Notification<'_>,
        annex: &VoteAnnex,
    ) -> bool {
        let Some(survivors) = self.survivors() else { return false };
        if self.contradicts_recovery() || self.membership.is_observer(from) {
            return true;
        }
        let Some(objection) = self.objection(survivors, notification, annex) else { return false };

        if self.is_rejection_report_due(now) {
            tracing::warn!("server {from} {objection}");
        }
        true
    }

    /// A survivor accepts the votes of those with the same list. It also accepts those of their ensemble once that has
    /// had a leader, if it is a voter there, because that leader has needed its vote.
    fn objection(
        &self,
        survivors: &BTreeSet<ServerId>,
        notification: &Notification<'_>,
        annex: &VoteAnnex,
    ) -> Option<String> {
        let theirs = notification.config.and_then(|text| Configuration::parse(text).ok());
        // The former ensemble skips epochs, too, if it goes on with replaced voters.
        let is_former =
            self.credentials.as_ref().zip(annex.credentials.as_ref()).is_some_and(|(own, theirs)| own.has_left(theirs));
        let has_had_leader = notification.vote.epoch >= first_epoch_after(self.epochs.current).into() && !is_former;
        let has_same_list = annex.credentials.as_ref().is_some_and(|theirs| theirs.survivors == *survivors);

        let difference = match theirs {
            Some(theirs) if has_had_leader && theirs.ensemble().is_voter(self.options.me) => return None,
            Some(theirs) if !has_voters(&theirs, survivors) => {
                format!("its voters are {}", list(theirs.ensemble().voters(), ", "))
            }
            Some(_) if has_same_list => return None,
            _ => "it was not recovered with that list".to_owned(),
        };
        let remedy = if notification.state == PeerState::Looking {
            "Stop it. If it is a survivor, run `corral-tool ensemble recover` with the same list on all of them"
        } else {
            "It already has a leader. Stop one of the two sides. To join it, back this server up, which may have other \
             writes, and give it empty directories"
        };
        Some(format!(
            "has other members than the survivors {} with which this server was recovered: {difference}. {remedy}",
            list(survivors.iter().copied(), ", ")
        ))
    }
}

/// Returns true if the members of a survivor whose history has the epoch `current` have a version from before its
/// recovery. They must not be used, because a later version of the lost voters would replace them.
pub fn precedes_recovery(membership: &Membership, current: u32) -> bool {
    let version = membership.version();
    version > Zxid::ZERO && version.epoch() < first_epoch_after(current)
}

/// Every leader of survivors whose history has the epoch `current` has at least this epoch, and no earlier leader has.
pub(super) fn first_epoch_after(current: u32) -> u32 {
    current.saturating_add(RECOVERY_EPOCH_GAP)
}

fn has_voters(configuration: &Configuration, voters: &BTreeSet<ServerId>) -> bool {
    configuration.ensemble().voters().eq(voters.iter().copied())
}

#[cfg(test)]
mod tests {
    use crate::PeerOptions;
    use crate::harness::{Cluster, Run, Step, TICK};
    use corral_proto::ServerId;

    /// Regression: a second recovery, with another survivor, used the zxids of the first again.
    #[test]
    fn a_later_recovery_gets_a_later_epoch() {
        let first_epoch = |wall_ms| {
            let me = ServerId(1);
            let mut cluster = Cluster::new(&[1], &[], &[], PeerOptions::new(me, TICK));
            cluster.take(Step::Start(me, 0), &mut Run::default());
            cluster.member(me).peer.as_mut().unwrap().set_recovery_time(wall_ms);
            cluster.stabilize(10 * TICK, |_, _| true, |cluster, step| cluster.take(step, &mut Run::default()));
            cluster.peer(me).unwrap().epochs().current
        };
        assert_eq!(
            [0, 90_000, 49_999_999, 50_000_000, -1000].map(first_epoch),
            [10_000, 10_090, 59_999, 10_000, 59_999]
        );
    }
}
