//! Where a history comes from: the cluster id of its ensemble, and how its recent epochs began.
//!
//! **The cluster id** keeps the servers of different ensembles apart. A leader proposes one, and confirms it when all
//! voters have stored it. Only confirmed ids are compared, and a missing id matches any. A quorum would not be enough,
//! because ZooKeeper servers and downgraded ones forget the id, and could then help to confirm a second one.
//!
//! **The epochs** tell a member whether another history contains its own transactions. Zxids cannot, because a clone or
//! a restored ensemble reuses them.
//!
//! **A restore** is recorded here because the lineage travels with the history: an empty member learns of it from its
//! leader, and a restored member forgets it when it joins an ensemble that has kept its data.
//!
//! **Invariants**: a learner takes its leader's lineage only with its history, and only then can its cluster id change.
//! Only established epochs are recorded, so what a record says is true of every later history of the ensemble.
//!
//! **Not here**: refusing a server (`fencing::foreign`), and keeping the copy (the server).

use corral_engine::history::cluster_id::ClusterId;
use corral_engine::snapshot::holds_more;
use corral_proto::Zxid;
use std::fmt;

const EPOCHS_MAX: usize = 128;
/// Release 0.5.0 reads only this many, so the text has the newest ones first.
const RECENT_EPOCHS: usize = 16;

/// What a learner loses when it replaces its history by its leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The leader has all of its transactions.
    Nothing,
    /// The leader may lack some, but none that is known to be both committed and missing.
    Unknown,
    /// The leader lacks committed history.
    Committed,
}

/// The beginning of an established epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct EpochStart {
    epoch: u32,
    /// A random number of its leader, which distinguishes it from a clone's epoch with the same number.
    nonce: u64,
    /// The end of the history before it.
    previous: Zxid,
}

impl EpochStart {
    fn parse(text: &str) -> Option<EpochStart> {
        let mut numbers = text.split(':').map(|digits| u64::from_str_radix(digits, 16).ok());
        Some(EpochStart {
            epoch: numbers.next()??.try_into().ok()?,
            nonce: numbers.next()??,
            previous: Zxid(numbers.next()?? as i64),
        })
    }
}

/// The restore of a backup with which a history began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Restore {
    /// The last transaction of the backup.
    pub upto: Zxid,
    /// No transaction had followed it when the newest epoch began, or when a standalone server started.
    pub is_fresh: bool,
}

impl Restore {
    /// The restore of a history that now ends with `last`.
    pub fn new(upto: Zxid, last: Zxid) -> Restore {
        Restore { upto, is_fresh: last == upto }
    }

    fn parse(text: &str) -> Option<Restore> {
        let (upto, is_fresh) = text.strip_prefix("restored:")?.split_once(':')?;
        Some(Restore { upto: Zxid(i64::from_str_radix(upto, 16).ok()?), is_fresh: is_fresh == "1" })
    }
}

/// The origin of one member's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lineage {
    /// The confirmed id.
    pub(crate) cluster_id: Option<ClusterId>,
    pub(crate) proposed_id: Option<ClusterId>,
    pub(crate) restore: Option<Restore>,
    /// Oldest first, and without a gap. A ZooKeeper leader has none, so the record begins again after it.
    epochs: Vec<EpochStart>,
}

impl Lineage {
    /// Parses what `Display` has written. The confirmed id is stored and sent separately.
    pub(crate) fn parse(cluster_id: Option<ClusterId>, text: &str) -> Lineage {
        let mut words = text.split(' ');
        let proposed_id = words.next().and_then(ClusterId::parse);
        let restore = words.clone().next_back().and_then(Restore::parse);
        let mut epochs: Vec<_> = words.take(EPOCHS_MAX).filter_map(EpochStart::parse).collect();
        epochs.sort_by_key(|start| start.epoch);
        Lineage { cluster_id, proposed_id, restore, epochs }
    }

    /// Both cluster ids, if they differ.
    pub(crate) fn conflict_with(&self, other: &Lineage) -> Option<(ClusterId, ClusterId)> {
        self.cluster_id.zip(other.cluster_id).filter(|(own, theirs)| own != theirs)
    }

    /// Records that this member has established `epoch`, with a history that ends with `previous`.
    pub(crate) fn establish(&mut self, epoch: u32, nonce: u64, previous: Zxid) {
        // The history may end with the start of an epoch, which was judged when that epoch was established.
        let is_recorded_start = previous.counter() == 0 && self.start_of(previous.epoch()).is_some();
        if let Some(restore) = &mut self.restore {
            restore.is_fresh &= previous == restore.upto || is_recorded_start && previous > restore.upto;
        }

        // Epochs without transactions would displace the others during a series of elections.
        self.truncate(previous.epoch());
        // Nothing says where the recorded epochs have ended if an unknown one has followed them.
        if self.start_of(previous.epoch()).is_none() {
            self.epochs.clear();
        }
        if self.is_full() {
            self.epochs.remove(0);
        }
        self.epochs.push(EpochStart { epoch, nonce, previous });
    }

    /// Forgets the epochs after `epoch`.
    pub(crate) fn truncate(&mut self, epoch: u32) {
        self.epochs.retain(|start| start.epoch <= epoch);
    }

    /// This history continues `epoch` without its leader.
    pub(crate) fn fork(&mut self, epoch: u32, nonce: u64) {
        for start in self.epochs.iter_mut().filter(|start| start.epoch >= epoch) {
            start.nonce = nonce;
        }
    }

    /// Takes the lineage of the leader whose history this member has adopted. If it `keeps_id`, a leader without a
    /// cluster id can learn it from this member.
    pub(crate) fn adopt(&mut self, leaders: &Lineage, keeps_id: bool) {
        let own = std::mem::replace(self, leaders.clone());
        if keeps_id {
            self.cluster_id = leaders.cluster_id.or(own.cluster_id);
            self.proposed_id = leaders.proposed_id.or(own.proposed_id);
        }
    }

    /// The confirmed cluster id, or else the proposed one.
    pub(crate) fn stored_id(&self) -> Option<ClusterId> {
        self.cluster_id.or(self.proposed_id)
    }

    /// Returns true if an epoch of this history cannot be a part of the leader's.
    pub(crate) fn has_forked_from(&self, leaders: &Lineage) -> bool {
        self.epochs
            .iter()
            .any(|own| leaders.skips(own.previous) || leaders.start_of(own.epoch).is_some_and(|start| start != own))
    }

    /// Returns true if this history lacks a part of another, which is `committed` up to that zxid.
    pub(crate) fn lacks_commits_of(&self, other: &Lineage, committed: Zxid) -> bool {
        other.has_forked_from(self) || self.skips(committed)
    }

    /// Returns true if the record shows what has become of `epoch`.
    pub(crate) fn reaches(&self, epoch: u32) -> bool {
        self.epochs.first().is_some_and(|oldest| oldest.epoch <= epoch)
    }

    /// Returns true if the oldest epochs may have been dropped from the record.
    pub(crate) fn is_full(&self) -> bool {
        self.epochs.len() == EPOCHS_MAX
    }

    /// Returns true if the oldest recorded epoch has begun without any data.
    pub(crate) fn has_begun_empty(&self) -> bool {
        self.epochs.first().is_some_and(|oldest| oldest.previous == Zxid::ZERO)
    }

    /// Returns true if this history, which ends with `last`, cannot be a part of the leader's. Without a confirmed id
    /// its end does not count, because the first leader of an ensemble may leave an uncommitted write and another id.
    pub(crate) fn is_missing_from(&self, leaders: &Lineage, last: Zxid) -> bool {
        self.has_forked_from(leaders) || self.cluster_id.is_some() && leaders.skips(last)
    }

    /// Compares this member's history, which is `committed` up to one zxid and `logged` up to another, with a leader's
    /// that ends with `leaders_end`.
    pub(crate) fn loss(&self, committed: Zxid, logged: Zxid, leaders: &Lineage, leaders_end: Zxid) -> Loss {
        let is_missing = |zxid| holds_more(zxid, leaders_end) || leaders.skips(zxid);
        // Establishing an epoch commits everything before it.
        let mut commit_points = self.epochs.iter().map(|start| start.previous).chain([committed]);
        if self.has_forked_from(leaders) || commit_points.any(is_missing) {
            return Loss::Committed;
        }

        let shares_last_epoch = self.start_of(logged.epoch()).is_some() && leaders.start_of(logged.epoch()).is_some();
        if logged == Zxid::ZERO || shares_last_epoch && !is_missing(logged) { Loss::Nothing } else { Loss::Unknown }
    }

    fn start_of(&self, epoch: u32) -> Option<&EpochStart> {
        self.epochs.iter().find(|start| start.epoch == epoch)
    }

    /// Returns true if the state that a client has `seen` is not a part of this history.
    ///
    /// A zxid with the counter 0 does not say which transactions came before it, and epochs without transactions are
    /// not recorded. So it counts as lost only if the next epoch is more than `gap` later, as after a recovery.
    pub(crate) fn lacks(&self, seen: Zxid, gap: u32) -> bool {
        let is_in_gap = |start: &EpochStart| start.previous < seen && seen.epoch().saturating_add(gap) < start.epoch;
        self.skips(seen) || self.epochs.iter().any(is_in_gap)
    }

    /// Returns true if a later epoch has begun without the transaction `zxid`.
    pub(crate) fn skips(&self, zxid: Zxid) -> bool {
        zxid.counter() > 0 && self.epochs.iter().any(|start| start.previous < zxid && zxid.epoch() < start.epoch)
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.proposed_id {
            Some(id) => write!(f, "{id}")?,
            None => write!(f, "-")?,
        }
        for EpochStart { epoch, nonce, previous } in self.epochs.rchunks(RECENT_EPOCHS).flatten() {
            write!(f, " {epoch:x}:{nonce:x}:{:x}", previous.0)?;
        }
        if let Some(Restore { upto, is_fresh }) = self.restore {
            write!(f, " restored:{:x}:{}", upto.0, u8::from(is_fresh))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Epoch 1 has ended with its fifth transaction.
    const PRODUCTION: &str = "- 1:a:0 2:b:100000005";

    #[test]
    fn the_engine_reads_where_the_newest_epoch_began() {
        let mut lineage = Lineage::default();
        lineage.establish(1, 7, Zxid::ZERO);
        lineage.establish(2, u64::MAX, Zxid::new(1, 26));
        lineage.establish(3, 9, Zxid::new(2, 0));

        let origin = corral_engine::history::cluster_id::Origin { cluster_id: None, lineage: lineage.to_string() };
        assert_eq!(origin.committed_before(1), None);
        assert_eq!(origin.committed_before(3), Some(Zxid::new(1, 26)));
    }

    #[test]
    fn a_learner_knows_what_its_leader_lacks() {
        let own = Lineage::parse(None, PRODUCTION);
        for (case, leaders, expected) in [
            ("a later epoch", "- 2:b:100000005 3:c:200000008", Loss::Nothing),
            ("an uncommitted tail", "- 2:b:100000005 3:c:200000007", Loss::Unknown),
            ("a ZooKeeper leader", "", Loss::Unknown),
            ("a clone from this epoch", "- 2:b:100000005 3:c:200000006", Loss::Committed),
            ("a clone that has reused this epoch", "- 2:f:100000005 3:c:200000009", Loss::Committed),
            ("a restored backup", "- 3:c:100000002", Loss::Committed),
        ] {
            let leaders = Lineage::parse(None, leaders);
            assert_eq!(own.loss(Zxid::new(2, 7), Zxid::new(2, 8), &leaders, Zxid::new(3, 9)), expected, "{case}");
        }
    }

    #[test]
    fn a_leader_knows_which_states_were_lost() {
        // Epoch 3 had no transactions, a recovery has followed epoch 4, and neither had the epoch after it.
        let lineage = Lineage::parse(None, "- 1:a:0 2:b:100000005 4:c:200000008 2716:d:400000002");
        for ((epoch, counter), is_lost) in [
            ((0, 0), false),
            ((1, 5), false),
            ((1, 6), true),
            ((3, 0), false),
            ((4, 0), false),
            ((4, 2), false),
            ((4, 3), true),
            ((5, 0), true),
            ((9, 7), true),
            ((0x2715, 0), false),
            ((0x2716, 9), false),
        ] {
            assert_eq!(lineage.lacks(Zxid::new(epoch, counter), 5000), is_lost, "{epoch}:{counter}");
        }
    }

    #[test]
    fn a_restarted_learner_knows_that_earlier_epochs_were_committed() {
        let own = Lineage::parse(None, PRODUCTION);
        let loss = |leaders_end| own.loss(Zxid::ZERO, Zxid::new(2, 8), &Lineage::default(), leaders_end);
        assert_eq!(loss(Zxid::new(1, 4)), Loss::Committed);
        assert_eq!(loss(Zxid::new(1, 5)), Loss::Unknown);
    }

    #[test]
    fn a_restore_is_fresh_until_an_epoch_begins_after_a_later_transaction() {
        let upto = Zxid::new(2, 7);
        for (ends, is_fresh) in [
            (&[upto, upto][..], true),
            (&[upto, Zxid::new(3, 0)], true),
            (&[upto, Zxid::new(3, 1), Zxid::new(4, 0)], false),
            (&[Zxid::new(2, 8)], false),
        ] {
            let mut lineage = Lineage::parse(None, &format!("{PRODUCTION} restored:200000007:1"));
            for (epoch, previous) in (3..).zip(ends) {
                lineage.establish(epoch, 7, *previous);
            }
            let stored = Lineage::parse(None, &lineage.to_string());
            assert_eq!(stored.restore, Some(Restore { upto, is_fresh }), "{ends:?}");
        }
    }

    #[test]
    fn the_record_is_bounded_and_omits_empty_epochs() {
        let mut lineage = Lineage::parse(None, PRODUCTION);
        lineage.establish(3, 0xc, Zxid::new(1, 5));
        assert_eq!(lineage.to_string(), "- 1:a:0 3:c:100000005");

        for epoch in 4..200 {
            lineage.establish(epoch, 7, Zxid::new(epoch - 1, 1));
        }
        assert_eq!(lineage.epochs.len(), EPOCHS_MAX);
        assert!(lineage.to_string().starts_with("- b8:7:b700000001 b9:"), "0.5.0 finds the newest 16");
        assert_eq!(Lineage::parse(None, &lineage.to_string()), lineage);
    }
}
