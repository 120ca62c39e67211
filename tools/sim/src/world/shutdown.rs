//! Shuts a member down gracefully, as SIGTERM does, while one of its clients does not read.
//!
//! **Invariants** that are checked: a member that is shutting down expires no session, because it no longer receives
//! its clients' pings; it leaves no gap among the segments of its log.
//!
//! **Not here**: the shutdown itself (`corral_machine::event_loop`), and crashes (`faults`).

use super::super::coverage::Probe;
use super::*;
use corral_engine::txnlog::format::FIRST_BATCH;
use corral_engine::txnlog::reader::OpenSegment;
use corral_engine::txnlog::segment;
use corral_machine::replica::NO_REQUEST;
use corral_proto::{Txn, TxnEntry};
use std::path::PathBuf;

impl World {
    /// Shuts a member down for this long, either now or after its next snapshot, when it has segments to remove.
    pub(super) fn plan_shutdown(&mut self, index: usize, lasts: Duration) {
        let Some(life) = &mut self.members[index].life else { return };
        if self.random.random() {
            life.process.stops_after_snapshot = Some(lasts);
        } else {
            self.begin_shutdown(index, lasts);
        }
    }

    /// Begins the shutdown that has waited for a snapshot of this member, if there is one.
    pub(super) fn shut_down_after_snapshot(&mut self, index: usize) {
        let Some(life) = &mut self.members[index].life else { return };
        if let Some(lasts) = life.process.stops_after_snapshot.take()
            && !self.faults_ended
        {
            self.begin_shutdown(index, lasts);
        }
    }

    /// The member starts again when it has exited, but not before this time has passed.
    fn begin_shutdown(&mut self, index: usize, lasts: Duration) {
        let mut life = self.members[index].life.take().expect("it lives");
        let back = self.now + lasts;
        self.disturb(back);

        life.process.restarts_at = Some(back);
        life.process.ordered_before_shutdown = life.replica().epochs().last;
        if let Some(conn) = self.conns.values_mut().find(|conn| conn.server == life.process.id) {
            conn.stalled_until = back;
        }

        life.process.exchange.wake_all();
        self.plan_turns(&mut life.process);
        self.members[index].life = Some(life);
    }

    pub(super) fn exit_if_drained(&mut self, index: usize) {
        let Some(Life { cores, process }) = self.members[index].life.as_deref_mut() else { return };
        let Some(back) = process.restarts_at else { return };
        let (first, others) = cores.split_first_mut().expect("a process has a core");
        if !first.may_exit(process.now(self.now), others.iter().all(|core| core.is_drained())) {
            return;
        }

        Probe::GracefulShutdown.hit();
        let before = written_segments(&process.log_dir);
        // Either no deletion takes too long for a shutdown, or each does.
        process.shut_down([0, u64::MAX][self.random.random_range(0..2)]);
        let after = written_segments(&process.log_dir);
        assert!(
            before.ends_with(&after),
            "shutdown: server {} leaves a gap in its log: of the segments {before:?} it keeps {after:?}",
            index + 1
        );

        self.trace(Some(index), || "has shut down".to_owned());
        self.die(index, false, back);
    }
}

/// The numbers of the segments that hold transactions, oldest first.
fn written_segments(log_dir: &Path) -> Vec<u32> {
    let is_written = |(number, path): &(u32, PathBuf)| {
        OpenSegment::open(*number, path.clone()).is_ok_and(|open| matches!(open.batch(FIRST_BATCH), Ok(Ok(_))))
    };
    let segments = segment::list(log_dir).expect("the disk can be read");
    segments.into_iter().filter(is_written).map(|(number, _)| number).collect()
}

/// Checks a transaction that a leader proposes during its shutdown. Only the leader itself closes a session without a
/// request number.
pub(super) fn check_proposal(record: &[u8]) {
    let TxnEntry { header, txn, .. } = TxnEntry::decode(record).expect("a leader encodes valid transactions");
    assert!(
        !matches!(txn, Txn::CloseSession { .. }) || header.cxid != NO_REQUEST,
        "shutdown: session {} expires while its leader does not read from clients",
        header.session
    );
}
