//! What a leader orders that changes the whole history of this member: to cut it back, or to replace it by a snapshot.
//!
//! **Invariants**: the log is closed and no job runs while the files change; a history that the others may need is kept under
//! another name; a full disk makes the member wait, and ends nothing.
//!
//! **Not here**: the changes on the disk ([`corral_engine::history`]); when a leader orders them ([`crate::consensus::sync`]).

use super::{CoreEnvironment, Member, TurnEvent};
use crate::consensus::message::MemberEpochs;
use crate::consensus::transfer;
use crate::coverage::Probe;
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::history::epochs::FIRST_AS_MEMBER;
use corral_engine::history::restore::restore;
use corral_engine::history::{adoption, truncation};
use corral_engine::txnlog::{Recovered, recover_after};
use corral_engine::{StorageError, snapshot};
use corral_proto::Zxid;
use std::io::{Read, Write};
use std::time::Duration;

/// The pauses before work is tried again for which the disk had no room. Each is twice as long as the one before.
const ROOM_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(32));

/// Does slow work on the history outside of this core's thread.
fn aside<D: Disk, S, R: Send>(
    environment: &mut dyn CoreEnvironment<D, S>,
    work: impl Fn() -> Result<R, StorageError> + Sync,
) -> Result<R, String> {
    with_room(environment, |environment| {
        let mut done = None;
        environment.work_aside(&mut || done = Some(work()))?;
        Ok(done.expect("the work was done"))
    })
}

/// Does work that changes the history or the epochs, and tries again as long as the disk is full. A member that ended
/// instead would fetch the whole history again after each restart.
pub(super) fn with_room<D: Disk, S, R>(
    environment: &mut dyn CoreEnvironment<D, S>,
    mut work: impl FnMut(&mut dyn CoreEnvironment<D, S>) -> Result<Result<R, StorageError>, String>,
) -> Result<R, String> {
    let (mut pause, longest) = ROOM_PAUSE;
    loop {
        match work(environment)? {
            Err(error @ StorageError::Full { .. }) if environment.wait_for_room(&error, pause) => {
                Probe::HistoryWaitsForSpace.hit();
                pause = longest.min(2 * pause);
            }
            done => return done.map_err(said),
        }
    }
}

/// An error as a line for the operator.
fn said(error: StorageError) -> String {
    error.to_string()
}

/// Returns true if a history that ends with `end` after it was cut back to `upto` has everything up to there. `base` is its
/// newest snapshot. No log holds the beginning of an epoch, but an Apache leader that has nothing in memory names it. Whoever
/// has a transaction of that epoch has everything before the epoch.
fn has_all(end: Zxid, upto: Zxid, base: Zxid) -> bool {
    end == upto || end == base || upto.counter() == 0 && end.epoch() < upto.epoch()
}

impl<D: Disk, S: Read + Write> Member<D, S> {
    /// Truncates the log and rebuilds the tree from what remains.
    pub(super) fn truncate(&mut self, upto: Zxid, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), String> {
        if upto < self.replica.epochs().last {
            self.keep_standalone_data()?;
        }
        self.close_log(environment)?;
        let (snapshots, log) = (self.options.snapshots.dir.clone(), self.options.log.dir.clone());
        let newest = snapshot::list(&snapshots).map_err(said)?.first().map_or(Zxid::ZERO, |(start, _)| *start);
        let committed = self.served.max(newest);
        if snapshot::holds_more(committed, upto) {
            environment.observe(TurnEvent::LosesCommitted(upto));
            let aside = with_room(environment, |_| Ok(self.history.keep_copy()))?;
            tracing::error!(
                "the leader wants the log truncated to {upto}, but {committed} was committed: the others have lost it. \
                 A copy of the history is kept as {}; read it with `corral-tool log`",
                aside.display()
            );
        }
        self.served = self.served.min(upto);
        let (options, seed) = (&self.options.log, self.options.seed);
        let (cut, restored) = aside(environment, || {
            let cut = truncation::truncate(&snapshots, options, upto)?;
            restore(&snapshots, &log, seed, |_| ()).map(|restored| (cut, restored))
        })?;
        tracing::info!(
            "cut the history back to {upto}: the leader does not have what came after it here. {} transactions were removed",
            cut.records
        );
        let end = restored.recovered.last;
        if !has_all(end, upto, cut.base) {
            return Err(format!(
                "{}: the leader wants the log truncated to {upto}, but it then ends with {end}; move the data away \
                 and restart, and the leader sends a new copy",
                log.display()
            ));
        }
        *self.exchange.tree.write() = restored.tree;
        self.open_log(&restored.recovered, environment)?;
        self.replica.truncated(end);
        environment.observe(TurnEvent::Truncated(end));
        Ok(())
    }

    /// Refuses to give up the data of a standalone server that has just become a member. Its new ensemble should
    /// have begun with this data.
    fn keep_standalone_data(&self) -> Result<(), String> {
        let MemberEpochs { current, last, .. } = self.replica.epochs();
        if current != FIRST_AS_MEMBER || last.epoch() > 0 || last == Zxid::ZERO {
            return Ok(());
        }
        let log = self.options.log.dir.display();
        Err(format!(
            "{log}: this server had its own data before it became a member, up to {last}, but the leader does not have it. Nothing \
             was changed. To keep this data, stop the other servers, empty their directories, and start this server first. To \
             give it up, move it away"
        ))
    }

    /// Replaces the history by the snapshot that has just arrived completely.
    pub(super) fn adopt_snapshot(
        &mut self,
        now: Now,
        environment: &mut dyn CoreEnvironment<D, S>,
    ) -> Result<(), String> {
        let (link, arrival) = self.peers().arrival.take().expect("called only when a snapshot is complete");
        let tree = arrival.finish();
        let (zxid, last) = (tree.last_applied(), self.replica.epochs().last);
        tracing::info!("the leader's snapshot of {zxid} has arrived: {} nodes", tree.len());
        let knows = transfer::is_later_state(&tree, &self.exchange.tree.read());
        if !knows {
            self.keep_standalone_data()?;
        }
        self.close_log(environment)?;
        if !knows || self.replica.has_diverged() {
            let epochs = &mut self.peers.as_mut().expect("a snapshot comes from a leader").epochs;
            Probe::HistoryGivenUp.hit();
            environment.observe(TurnEvent::GivesUpHistory);
            let history = &mut self.history;
            let aside = with_room(environment, |_| Ok(history.give_up(epochs)))?;
            let why = match knows {
                true => "the tree here was not the leader's",
                false => {
                    "the leader knows nothing of the history here: it belongs to another ensemble, or the others have lost it"
                }
            };
            tracing::error!(
                "{why}. The history here ends with {last}; it is replaced and kept as {}; read it with `corral-tool log`",
                aside.display()
            );
        } else if last.counter() > 0 {
            tracing::info!(
                "the leader's snapshot replaces the history here, which ended with {last}. This also undoes the restore of a \
                 backup: for that, restore all members"
            );
        }
        with_room(environment, |_| Ok(self.peers().epochs.set_incomplete(true)))?;
        *self.exchange.tree.write() = tree;
        self.served = Zxid::ZERO;
        let log = self.options.log.dir.clone();
        let (snapshots, tree) = (&self.options.snapshots, &self.exchange.tree);
        let recovered = aside(environment, || {
            adoption::adopt(snapshots, &log, tree, now.wall_ms).and_then(|()| recover_after(&log, zxid, |_| ()))
        })?;
        self.open_log(&recovered, environment)?;
        self.replica.loaded();
        environment.observe(TurnEvent::Loaded(link, zxid));
        Ok(())
    }

    /// Closes the log before the history on the disk is truncated or replaced.
    fn close_log(&mut self, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), String> {
        self.log = None;
        self.upkeep.forget_note();
        self.scrubbing.reset();
        environment.cancel_jobs(&mut self.history);
        self.history.release().map_err(said)
    }

    fn open_log(&mut self, recovered: &Recovered, environment: &mut dyn CoreEnvironment<D, S>) -> Result<(), String> {
        self.log = Some(environment.open_log(&self.options.log, recovered)?);
        self.begin_upkeep()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a server stopped when an Apache leader had it cut back to the beginning of the epoch.
    #[test]
    fn a_history_may_end_before_the_beginning_of_an_epoch_but_not_before_a_transaction() {
        let z = Zxid::new;
        let (last, base) = (z(1, 7), z(1, 2));
        assert!(has_all(last, last, base) && has_all(base, last, base));
        assert!(has_all(last, z(2, 0), base) && has_all(last, z(3, 0), base));
        assert!(!has_all(last, z(1, 8), base) && !has_all(last, z(2, 1), base));
    }
}
