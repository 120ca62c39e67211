//! Which server holds each id. Two servers that both count as one voter would make two disjoint quorums possible.
//!
//! Each data directory has a random [`Incarnation`], and a [`Roster`] names the incarnation that holds each id. Members
//! store their roster with their epochs, and merge the rosters that arrive with votes and over links. A leader counts
//! only confirmed holders.
//!
//! A leader reassigns an id in two phases. First it *appoints* the new incarnation, which fences the old one on every
//! member that stores this. It *confirms* the appointment when the other voters that have stored it intersect every
//! quorum. So any quorum with the old server has a member that tells its leader of the reassignment.
//!
//! A clone has the incarnation of its original. When both are seen, the one that is connected *renews* its incarnation.
//! That needs no confirmation, because the id stays with the same server.
//!
//! **Invariants**: merging is commutative, associative and idempotent, so rosters converge. A member stores a roster
//! before it sends it. A roster has at most [`IDS_MAX`] entries.
//!
//! **Not here**: when a leader appoints and confirms (`fencing`).

use crate::ensemble::Ensemble;
use crate::last_voters::{GENERATIONS_PER_EPOCH, LastVoters};
use crate::lineage::{Lineage, Restore};
use crate::retirement::{FormerEnsemble, Retirement};
use crate::server_spec::ServerSpec;
use corral_engine::StorageError;
use corral_engine::history::cluster_id::{ClusterId, Origin};
use corral_engine::history::epochs::Epochs;
use corral_proto::{ServerId, Zxid};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The most ids in a roster. The oldest appointments are forgotten, and a leader repeats those of its learners.
pub const IDS_MAX: usize = 256;

/// A disaster recovery makes each survivor promise an epoch that is this much later. The lost voters would need as many
/// elections to overtake them, so the survivors reuse no zxid that a client has seen.
pub const RECOVERY_EPOCH_GAP: u32 = 10_000;

/// Distinguishes the servers that have used one id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    random: u64,
    /// Grows by a random step with each renewal.
    renewal: u64,
}

impl Incarnation {
    /// Stands for a ZooKeeper server, which has no incarnation.
    pub const NONE: Incarnation = Incarnation { random: 0, renewal: 0 };

    pub(crate) fn parse(text: &str) -> Option<Incarnation> {
        let (random, renewal) = text.split_once('.')?;
        Some(Incarnation { random: hex(random)?, renewal: hex(renewal)? })
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}", self.random, self.renewal)
    }
}

/// A `currentEpoch` and the last transaction, which is the order of histories in an election.
pub(crate) type History = (u32, Zxid);

/// Why a server renews its incarnation. No renewal outranks a reassignment, because it has no witnesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Renewal {
    /// A clone has appeared beside it.
    Incumbent,
    /// It takes over from a process that may only be paused, with unread orders to renew. This renewal outranks those.
    Takeover,
}

/// The entry of one id. Of two entries the greater one wins, so the order of the fields matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Holder {
    generation: u64,
    incarnation: Incarnation,
    is_confirmed: bool,
    /// The leader's epoch and its newest transaction that may have been committed, when another server last took the
    /// id. An older history is that of a predecessor, or of a holder that has not been synchronized yet.
    replaced_at: History,
}

impl Holder {
    /// Parses one roster entry in the text of [`Credentials::stored`].
    fn parse(word: &str) -> Option<(ServerId, Holder)> {
        let mut parts = word.split(':');
        let id = ServerId(parts.next()?.parse().ok()?);
        let generation = hex(parts.next()?)?;
        let incarnation = Incarnation::parse(parts.next()?)?;
        let is_confirmed = parts.next()? == "1";
        let last = Zxid(hex(parts.next()?)? as i64);
        let epoch = hex(parts.next()?)?.try_into().ok()?;
        Some((id, Holder { generation, incarnation, is_confirmed, replaced_at: (epoch, last) }))
    }
}

/// The holder of each id, and the ids that vote, as far as one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Roster {
    holders: BTreeMap<ServerId, Holder>,
    pub(crate) voters: LastVoters,
}

impl Roster {
    /// Adds what `other` knows.
    pub fn merge(&mut self, other: &Roster) {
        for (id, holder) in &other.holders {
            self.insert(*id, *holder);
        }
        if other.voters > self.voters {
            self.voters.clone_from(&other.voters);
        }
    }

    fn insert(&mut self, id: ServerId, holder: Holder) {
        self.holders.entry(id).and_modify(|known| *known = holder.max(*known)).or_insert(holder);
        if self.holders.len() > IDS_MAX {
            let oldest = self.holders.iter().min_by_key(|(_, holder)| **holder).map(|(id, _)| *id);
            self.holders.retain(|id, _| Some(*id) != oldest);
        }
    }

    /// The voters of the last leaders, if they have other quorums than `voters`. `None` if no leader has recorded its
    /// voters.
    pub fn former_voters(&self, voters: &Ensemble) -> Option<Vec<Ensemble>> {
        self.voters.is_recorded().then(|| self.voters.other_than(voters))
    }

    /// The incarnation that was last appointed for `id`.
    pub(crate) fn appointed(&self, id: ServerId) -> Option<Incarnation> {
        self.holders.get(&id).map(|holder| holder.incarnation)
    }

    /// Returns true if `id` was last given to another incarnation than this one.
    pub fn excludes(&self, id: ServerId, incarnation: Incarnation) -> bool {
        self.appointed(id).is_some_and(|appointed| appointed != incarnation)
    }

    /// Returns true if `incarnation` is the confirmed holder of `id`.
    pub fn is_holder(&self, id: ServerId, incarnation: Incarnation) -> bool {
        self.holders.get(&id).is_some_and(|holder| holder.incarnation == incarnation && holder.is_confirmed)
    }

    /// Returns true if another incarnation than this one may still count as `id`.
    pub(crate) fn has_unfenced_predecessor(&self, id: ServerId, incarnation: Incarnation) -> bool {
        !self.is_holder(id, incarnation) && self.excludes(id, Incarnation::NONE)
    }

    /// Returns true if it names no other id than `id`.
    pub(crate) fn knows_only(&self, id: ServerId) -> bool {
        self.holders.keys().all(|known| *known == id)
    }

    /// Returns true if some id may have had another holder.
    pub(crate) fn has_replacement(&self) -> bool {
        self.holders.values().any(|holder| holder.replaced_at != History::default())
    }

    /// Returns true if both rosters have the same appointment for `id`.
    pub(crate) fn agrees_on(&self, other: &Roster, id: ServerId) -> bool {
        let appointment =
            |roster: &Roster| roster.holders.get(&id).map(|holder| (holder.generation, holder.incarnation.random));
        appointment(self) == appointment(other)
    }

    /// Returns true if a server whose history ends with `last` held `id` before it was replaced.
    pub(crate) fn is_predecessor(&self, id: ServerId, last: Zxid) -> bool {
        last > Zxid::ZERO && self.holders.get(&id).is_some_and(|holder| last < holder.replaced_at.1)
    }

    /// Returns true if `history` has, and would defend in an election, what the former holders of `id` have
    /// acknowledged. The transactions alone are not enough: an interrupted synchronization leaves them with an old
    /// epoch.
    pub(crate) fn covers_predecessors(&self, id: ServerId, history: History) -> bool {
        self.holders.get(&id).is_none_or(|holder| history >= holder.replaced_at)
    }

    /// Returns true if only the present holder of `id` can have reached `history`.
    pub(crate) fn is_past_predecessors(&self, id: ServerId, history: History) -> bool {
        self.holders.get(&id).is_none_or(|holder| history > holder.replaced_at)
    }

    /// Gives `id` to `incarnation`, unconfirmed. `epoch` is that of the leader's history.
    ///
    /// The appointment outranks all in this roster, and all that were made before `epoch`. A downgrade makes a server
    /// forget those, while a member that was down still has them.
    pub(crate) fn appoint(&mut self, id: ServerId, incarnation: Incarnation, epoch: u32) {
        self.appoint_after(u64::from(epoch) * GENERATIONS_PER_EPOCH + GENERATIONS_PER_EPOCH / 2, id, incarnation);
    }

    /// Records that the leader of `epoch`, which has no roster, has admitted `incarnation`. The next leader's
    /// appointments outrank this.
    pub(crate) fn record_implicit_appointment(&mut self, id: ServerId, incarnation: Incarnation, epoch: u32) {
        self.appoint_after(u64::from(epoch) * GENERATIONS_PER_EPOCH, id, incarnation);
        self.confirm(id, None);
    }

    fn appoint_after(&mut self, generation: u64, id: ServerId, incarnation: Incarnation) {
        let newest = self.holders.values().map(|holder| holder.generation).fold(generation, u64::max);
        let replaced_at = self.holders.get(&id).map(|holder| holder.replaced_at).unwrap_or_default();
        self.insert(id, Holder { generation: newest.saturating_add(1), incarnation, is_confirmed: false, replaced_at });
    }

    /// Confirms the appointment for `id`. `replaced_at` is given if that server may lack what was acknowledged under
    /// the id. The old holder can acknowledge writes until this point, however long ago the appointment was.
    pub(crate) fn confirm(&mut self, id: ServerId, replaced_at: Option<History>) {
        if let Some(holder) = self.holders.get_mut(&id) {
            holder.is_confirmed = true;
            holder.replaced_at = holder.replaced_at.max(replaced_at.unwrap_or_default());
        }
    }
}

/// What a server tells other members about itself. This prevents accidents; it is not authentication.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Credentials {
    /// A random number of the process, which tells a reconnection from a clone.
    pub(crate) process: u64,
    pub(crate) incarnation: Incarnation,
    /// It has been the confirmed holder of its id at some time.
    pub(crate) was_holder: bool,
    pub(crate) roster: Roster,
    /// It is stored and sent beside the text of the other fields, whose format must not change.
    pub(crate) lineage: Lineage,
    /// See [`Epochs::survivors`], which is not stored from here. Only votes carry it.
    pub(crate) survivors: BTreeSet<ServerId>,
    /// See [`Epochs::former_ensemble`], which is not stored from here either.
    pub(crate) former_ensemble: Option<FormerEnsemble>,
    /// See [`crate::ZabPeer::declare_seeded`]. It is sent, but not stored.
    pub(crate) is_seeded: bool,
}

impl Credentials {
    /// The credentials of a process that has drawn the number `random`, and has found the text of
    /// [`Credentials::stored`]. Without that text it gets a new incarnation.
    pub fn new(random: u64, stored: Option<&str>) -> Credentials {
        let incarnation = Incarnation { random: random.max(1), renewal: 0 };
        let new = Credentials {
            process: random,
            incarnation,
            was_holder: false,
            roster: Roster::default(),
            lineage: Lineage::default(),
            survivors: BTreeSet::new(),
            former_ensemble: None,
            is_seeded: false,
        };
        stored.and_then(|stored| Credentials::parse(&format!("{random:x} {stored}"))).unwrap_or(new)
    }

    /// The stored credentials of a member whose process has drawn the number `random`, or else new ones.
    pub fn load(random: u64, epochs: &Epochs) -> Credentials {
        let origin = epochs.origin();
        let mut lineage = Lineage::parse(origin.cluster_id, &origin.lineage);
        // A backup may have been restored to an earlier point.
        lineage.truncate(epochs.accepted());

        Credentials {
            lineage,
            survivors: epochs.survivors().clone(),
            former_ensemble: epochs.former_ensemble().and_then(FormerEnsemble::parse),
            ..Credentials::new(random, epochs.credentials())
        }
    }

    /// Makes these credentials durable.
    pub fn store(&self, epochs: &mut Epochs) -> Result<(), StorageError> {
        epochs.set_identity(&self.stored(), self.origin())
    }

    /// The cluster id and the recent epochs, in the form in which they are stored.
    pub fn origin(&self) -> Origin {
        Origin { cluster_id: self.cluster_id(), lineage: self.lineage.to_string() }
    }

    /// The incarnation and the roster, as one line.
    pub fn stored(&self) -> String {
        let entry = |(id, Holder { generation, incarnation, is_confirmed, replaced_at }): (&ServerId, &Holder)| {
            let (epoch, Zxid(last)) = replaced_at;
            format!(" {id}:{generation:x}:{incarnation}:{}:{last:x}:{epoch:x}", u8::from(*is_confirmed))
        };
        let entries: String = self.roster.holders.iter().map(entry).collect();
        format!("{} {} {}{entries}", self.incarnation, u8::from(self.was_holder), self.roster.voters)
    }

    /// Parses what `Display` has written.
    pub(crate) fn parse(text: &str) -> Option<Credentials> {
        let mut words = text.split(' ').peekable();
        let process = hex(words.next()?)?;
        let incarnation = Incarnation::parse(words.next()?)?;
        let was_holder = words.next()? == "1";

        let voters = words.next_if(|word| word.starts_with("voters:")).and_then(LastVoters::parse).unwrap_or_default();
        let holders = words.take(IDS_MAX).map(Holder::parse).collect::<Option<_>>()?;
        let roster = Roster { holders, voters };
        Some(Credentials { incarnation, was_holder, roster, ..Credentials::new(process, None) })
    }

    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The holders that this server knows.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns true if this server once held `id`, and another one has been appointed since.
    pub fn is_displaced(&self, id: ServerId) -> bool {
        self.was_holder && self.roster.excludes(id, self.incarnation)
    }

    /// Returns true if this server came new, restored or as a copy, and has yet to be synchronized as the holder of
    /// `id`.
    pub(crate) fn is_joining(&self, id: ServerId, history: History) -> bool {
        !self.was_holder || !self.is_displaced(id) && !self.roster.covers_predecessors(id, history)
    }

    /// The id of this server's ensemble, once all of its voters have stored one.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.lineage.cluster_id
    }

    /// Leaves the ensemble of that id with this `history`, at the address in the line `own`. The next leader of servers
    /// that have all done so chooses a new id.
    pub fn leave_ensemble(&mut self, history: History, own: &ServerSpec) -> Option<FormerEnsemble> {
        let news = self.lineage.stored_id().map(|cluster_id| Retirement { cluster_id, history });
        self.lineage.cluster_id = None;
        self.lineage.proposed_id = None;
        news.map(|news| FormerEnsemble::new(news, own)).or(self.former_ensemble)
    }

    /// Returns true if `other` belongs to the ensemble that this server has left in a recovery.
    pub fn has_left(&self, other: &Credentials) -> bool {
        self.former_ensemble.is_some_and(|former| other.lineage.stored_id() == Some(former.retirement.cluster_id))
    }

    /// The ensemble that this server has left in a recovery, once it has had a new leader.
    pub fn former_ensemble(&self) -> Option<FormerEnsemble> {
        self.former_ensemble.filter(|_| self.survivors.is_empty())
    }

    /// Returns true if the two servers have different cluster ids. A missing id matches any.
    pub fn is_foreign_to(&self, other: &Credentials) -> bool {
        self.lineage.conflict_with(&other.lineage).is_some()
    }

    /// Returns true if the two rosters disagree on several holders, and agree on none. Ids are reassigned one at a
    /// time, so merging them would displace the members instead.
    pub(crate) fn contradicts(&self, other: &Credentials) -> bool {
        let holder = |of: &Credentials, id| {
            of.roster.appointed(id).filter(|holder| *holder != Incarnation::NONE).map(|holder| holder.random)
        };
        let pairs = || self.roster.holders.keys().filter_map(|id| holder(self, *id).zip(holder(other, *id)));
        self.was_holder && other.was_holder && pairs().count() > 1 && pairs().all(|(own, theirs)| own != theirs)
    }

    /// Records that this server's history was restored from a backup.
    pub fn set_restore(&mut self, restore: Restore) {
        self.lineage.restore = Some(restore);
    }

    /// Records that this server has continued `epoch` as a standalone server.
    pub fn fork(&mut self, epoch: u32) {
        self.lineage.fork(epoch, self.process);
    }

    /// Takes an incarnation that no existing copy of the data has, if this server holds `id`.
    pub(crate) fn renew(&mut self, id: ServerId, renewal: Renewal) {
        let least = if renewal == Renewal::Takeover { 1 << 40 } else { 1 };
        if let Some(holder) = self.roster.holders.get_mut(&id).filter(|holder| holder.incarnation == self.incarnation) {
            holder.incarnation.renewal = holder.incarnation.renewal.saturating_add(least + self.process % (1 << 32));
            self.incarnation = holder.incarnation;
        }
    }
}

impl fmt::Display for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x} {}", self.process, self.stored())
    }
}

/// Makes the stopped server with these `epochs`, the line `own`, and a log that ends with `last` one of the
/// `survivors`.
pub fn leave_ensemble(
    epochs: &mut Epochs,
    survivors: BTreeSet<ServerId>,
    last: Zxid,
    own: &ServerSpec,
) -> Result<(), StorageError> {
    let mut credentials = Credentials::load(0, epochs);
    let former = credentials.leave_ensemble((epochs.current(), last), own).map(|former| former.to_string());
    epochs.recover(survivors, former, epochs.accepted().saturating_add(RECOVERY_EPOCH_GAP), credentials.origin())
}

pub(crate) fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ServerId = ServerId(3);

    fn holder(random: u64) -> Credentials {
        let mut credentials = Credentials::new(random, None);
        credentials.roster.appoint(ID, credentials.incarnation, 2);
        credentials.roster.confirm(ID, Some((2, Zxid::new(2, 5))));
        credentials.roster.voters.establish(&Ensemble::of_equals([ID]), 2);
        Credentials { was_holder: true, ..credentials }
    }

    #[test]
    fn the_stored_text_is_stable_and_survives_a_restart() {
        let before = holder(0xab);
        let stored = "ab.0 1 voters:20000:3 3:28001:ab.0:1:200000005:2";
        assert_eq!(before.stored(), stored);
        assert_eq!(Credentials::parse(&before.to_string()).as_ref(), Some(&before));
        assert_eq!(Credentials::new(7, Some(stored)), Credentials { process: 7, ..before });
        for text in ["", "1", "1 2 1", "1 2.0 1 3", "1 2.0 1 3:1:x.0:1:0"] {
            assert_eq!(Credentials::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_renewal_displaces_a_clone_but_not_a_successor() {
        let mut original = holder(9);
        let mut clone = holder(9);
        let mut leaders = original.roster.clone();
        let successor = Credentials::new(1, None).incarnation;
        leaders.appoint(ID, successor, 2);
        original.renew(ID, Renewal::Takeover);
        for _ in 0..3 {
            clone.renew(ID, Renewal::Incumbent);
        }
        clone.roster.merge(&original.roster);
        assert!(clone.is_displaced(ID));
        assert!(clone.roster.is_holder(ID, original.incarnation));
        original.roster.merge(&leaders);
        assert!(original.is_displaced(ID));
        assert!(!original.roster.is_holder(ID, successor));
        assert_eq!(original.roster.appointed(ID), Some(successor));
    }

    #[test]
    fn a_later_epoch_outranks_appointments_that_a_server_never_saw() {
        let mut stale = holder(9).roster;
        let mut upgraded = Roster::default();
        let mut next = Roster::default();
        let [second, third] = [8, 7].map(|random| Credentials::new(random, None).incarnation);
        upgraded.record_implicit_appointment(ID, second, 3);
        stale.merge(&upgraded);
        assert!(stale.is_holder(ID, second));
        next.appoint(ID, third, 3);
        stale.merge(&next);
        assert_eq!(stale.appointed(ID), Some(third));
    }

    #[test]
    fn the_transactions_of_an_interrupted_synchronization_do_not_cover_the_predecessor() {
        let covers = |(epoch, counter)| holder(9).roster.covers_predecessors(ID, (epoch, Zxid::new(2, counter)));
        assert_eq!([(1, 5), (2, 4), (2, 5), (3, 4)].map(covers), [false, false, true, true]);
    }

    #[test]
    fn full_rosters_converge() {
        let full = |first: i64| {
            let mut roster = Roster::default();
            for id in first..first + 300 {
                roster.appoint(ServerId(id), holder(id as u64).incarnation, 2);
            }
            roster
        };
        let mut one = full(0);
        let mut other = full(100);
        one.merge(&full(100));
        other.merge(&full(0));
        assert_eq!((one.holders.len(), &one), (IDS_MAX, &other));
    }
}
