//! Checks the histories of all members together: the properties of ZAB, by the names of its published
//! specification; that nothing acknowledged is lost (R5); that a transaction is whole (R4); and that equal
//! histories give equal trees (R6).
//!
//! The history of the ensemble is everything that any member ever delivered (applied and served), and
//! everything that an established leader began with. Every member's own history is compared with it at each
//! step:
//!
//! - *integrity*: a member delivers only what a leader has broadcast, unchanged;
//! - *agreement*, *total order*: all members deliver the same transactions in the same order, without gaps;
//! - *local primary order*: the transactions of a leader are delivered in the order of its broadcasts,
//!   without gaps;
//! - *global primary order*: the transactions of an earlier leader come before those of a later one;
//! - *primary integrity*: before a leader broadcasts, it has delivered everything that earlier leaders had
//!   committed, and nothing of theirs is added afterwards;
//! - an epoch has one leader, and a committed transaction is durable on a quorum.
//!
//! **Not here**: what clients are told ([`super::client`]).

use corral_proto::Zxid;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The zxid of a transaction, and the hash of its bytes.
pub(super) type Entry = (Zxid, u64);

/// The hash of something, to compare contents.
pub(super) fn fingerprint(bytes: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

#[derive(Default)]
pub(super) struct History {
    /// All committed transactions, in order.
    pub(super) committed: Vec<Entry>,
    /// All transactions that leaders have broadcast, with their hashes.
    broadcast: BTreeMap<Zxid, u64>,
    /// The established epochs, each with the number of transactions that its leader began with.
    epochs: BTreeMap<u32, usize>,
    /// The hash of the tree after a transaction.
    trees: BTreeMap<Zxid, u64>,
}

impl History {
    /// A standalone server starts with the history `own`, and serves all of it. It establishes no epoch, and gives the
    /// numbers again of what it had lost.
    pub(super) fn starts_alone(&mut self, own: &[Entry]) {
        assert!(own.starts_with(&self.committed), "R5: {} was committed", end_of(&self.committed));
        self.epochs.insert(0, 0);

        let lost = own.last().map_or(Zxid::new(0, 1), |(last, _)| Zxid::new(0, last.counter() + 1));
        self.broadcast.split_off(&lost);
        self.trees.split_off(&lost);
        self.serves(own, |_| true);
    }

    /// A leader establishes an epoch with the history `own`. That commits all of this history.
    pub(super) fn established(&mut self, epoch: u32, own: &[Entry]) {
        let newest = self.epochs.last_key_value().map(|(epoch, _)| *epoch);
        assert!(!self.epochs.contains_key(&epoch), "primary uniqueness: epoch {epoch} was established twice");

        let is_newest = newest.is_none_or(|newest| epoch > newest);
        // A late leader that does not know of its successor yet has only the beginning of the committed
        // history.
        let (longer, shorter) = if is_newest { (own, &self.committed[..]) } else { (&self.committed[..], own) };
        assert!(
            longer.starts_with(shorter),
            "primary integrity: the leader of epoch {epoch} begins with {}, but {} was committed",
            end_of(own),
            end_of(&self.committed)
        );

        self.epochs.insert(epoch, own.len());
        self.committed = longer.to_vec();
    }

    /// A leader broadcasts a transaction.
    pub(super) fn broadcasts(&mut self, entry: Entry) {
        let (zxid, bytes) = entry;
        assert!(
            self.epochs.contains_key(&zxid.epoch()),
            "primary integrity: {zxid} is broadcast before its epoch is established"
        );

        let newest = self.broadcast.range(..=Zxid::new(zxid.epoch(), u32::MAX)).next_back().map(|(zxid, _)| *zxid);
        let before = newest.filter(|newest| newest.epoch() == zxid.epoch()).map_or(0, Zxid::counter);
        assert!(zxid.counter() == before + 1, "local primary order: {zxid} is broadcast after counter {before}");
        self.broadcast.insert(zxid, bytes);
    }

    /// A member delivers a transaction. `index` is the number of transactions that it has delivered before.
    /// `on_quorum` tells whether the transaction is durable on a quorum now.
    pub(super) fn delivers(&mut self, index: usize, entry: Entry, on_quorum: impl FnOnce() -> bool) {
        let (zxid, bytes) = entry;
        if let Some(known) = self.committed.get(index) {
            assert!(*known == entry, "total order: {zxid} is delivered in the place of {}", known.0);
            return;
        }

        assert!(index == self.committed.len(), "agreement: {zxid} is delivered after a gap");
        let last = self.committed.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        assert!(zxid.epoch() >= last.epoch(), "global primary order: {zxid} is delivered after {last}");
        let follows = zxid.epoch() > last.epoch() && zxid.counter() == 1 || Some(zxid) == last.next();
        assert!(follows, "local primary order: {zxid} is delivered after {last}");

        let is_known = self.broadcast.get(&zxid) == Some(&bytes);
        assert!(is_known, "integrity: {zxid} is delivered, but no leader broadcast these bytes");
        let later = self.epochs.range(zxid.epoch() + 1..).find(|(_, begun_with)| **begun_with <= index);
        if let Some((epoch, _)) = later {
            panic!("primary integrity: {zxid} is committed, but the leader of epoch {epoch} began without it");
        }

        assert!(on_quorum(), "commit: {zxid} is delivered, but is not durable on a quorum");
        self.committed.push(entry);
    }

    /// A member begins to serve with the history `own`, and so delivers all of it. Transactions at its end
    /// may be new here: they were committed, but no member had delivered them yet.
    pub(super) fn serves(&mut self, own: &[Entry], on_quorum: impl Fn(Zxid) -> bool) {
        let same = own.iter().zip(&self.committed).take_while(|(own, known)| own == known).count();
        assert!(
            same == own.len().min(self.committed.len()),
            "agreement: a member serves {}, but {} was committed in its place",
            end_of(&own[..=same]),
            self.committed[same].0
        );

        for (index, entry) in own.iter().enumerate().skip(same) {
            self.delivers(index, *entry, || on_quorum(entry.0));
        }
    }

    /// Compares the hash of a member's tree after a transaction with those of the other members.
    pub(super) fn has_tree(&mut self, after: Zxid, tree: u64) {
        let known = *self.trees.entry(after).or_insert(tree);
        assert!(known == tree, "R6: two members have different trees after {after}");
    }

    /// The number of transactions that were committed when the newest epoch was established.
    pub(super) fn committed_before_epoch(&self) -> usize {
        self.epochs.last_key_value().map_or(0, |(_, count)| *count)
    }

    pub(super) fn epochs(&self) -> usize {
        self.epochs.len()
    }
}

fn end_of(history: &[Entry]) -> String {
    format!("{} transactions up to {}", history.len(), history.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn z(epoch: u32, counter: u32) -> Entry {
        (Zxid::new(epoch, counter), u64::from(counter))
    }

    fn begun() -> History {
        let mut history = History::default();
        history.established(1, &[]);
        history.broadcasts(z(1, 1));
        history.broadcasts(z(1, 2));
        history.delivers(0, z(1, 1), || true);
        history
    }

    #[test]
    fn allowed_histories_pass() {
        let mut history = begun();
        history.delivers(0, z(1, 1), || false);
        history.established(3, &[z(1, 1), z(1, 2)]);
        // A late leader: it lacks the newest transaction, and will never commit another one.
        history.established(2, &[z(1, 1)]);
        history.broadcasts(z(3, 1));
        history.delivers(2, z(3, 1), || true);
        history.broadcasts(z(3, 2));
        history.serves(&[z(1, 1), z(1, 2), z(3, 1), z(3, 2)], |_| true);
        history.serves(&[], |_| false);
    }

    #[test]
    #[should_panic(expected = "primary uniqueness")]
    fn an_epoch_has_one_leader() {
        begun().established(1, &[z(1, 1)]);
    }

    #[test]
    #[should_panic(expected = "primary integrity")]
    fn a_leader_has_everything_committed() {
        begun().established(2, &[]);
    }

    #[test]
    #[should_panic(expected = "primary integrity")]
    fn nothing_of_an_earlier_epoch_is_added_after_a_new_leader() {
        let mut history = begun();
        history.established(2, &[z(1, 1)]);
        history.delivers(1, z(1, 2), || true);
    }

    #[test]
    #[should_panic(expected = "commit")]
    fn delivered_transactions_are_durable_on_a_quorum() {
        begun().delivers(1, z(1, 2), || false);
    }

    #[test]
    #[should_panic(expected = "local primary order")]
    fn no_transaction_is_skipped() {
        let mut history = begun();
        history.broadcasts(z(1, 3));
        history.delivers(1, z(1, 3), || true);
    }

    #[test]
    #[should_panic(expected = "integrity")]
    fn only_broadcast_transactions_are_delivered() {
        begun().delivers(1, (Zxid::new(1, 2), 77), || true);
    }

    #[test]
    #[should_panic(expected = "total order")]
    fn all_members_deliver_the_same() {
        begun().delivers(0, (Zxid::new(1, 1), 77), || true);
    }

    #[test]
    #[should_panic(expected = "agreement")]
    fn only_committed_transactions_are_served() {
        begun().serves(&[(Zxid::new(1, 1), 77)], |_| true);
    }

    #[test]
    #[should_panic(expected = "R6")]
    fn equal_histories_give_equal_trees() {
        let mut history = begun();
        history.has_tree(Zxid::new(1, 1), 5);
        history.has_tree(Zxid::new(1, 1), 6);
    }
}
