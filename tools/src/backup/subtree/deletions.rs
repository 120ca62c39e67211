//! Finds the last removal of a subtree in a log.
//!
//! The protocol has no such request, so a client deletes the nodes one by one or in multis. A *run* is a series of
//! deletions in the subtree by one session. It ends when that session writes anything but a deletion, pauses for longer
//! than [`PAUSE_MAX_MS`], or deletes the top of the subtree. Other sessions may write meanwhile.
//!
//! **Invariants**: nothing but the transactions is read. Memory is bounded by the number of open sessions.
//!
//! **Not here**: the deletions before that run (`recent`).

use super::sequel::for_each_part;
use crate::backup::restore_point::Timed;
use crate::notation::is_within;
use corral_proto::{SessionId, Txn, TxnEntry, Zxid};
use std::collections::{BTreeMap, BTreeSet};

/// A recursive deletion may have to wait for an election after the loss of a host.
const PAUSE_MAX_MS: i64 = 30_000;
/// A longer pause is mentioned, because it may separate an intended deletion from the mistake.
const NOTABLE_PAUSE_MS: i64 = 1_000;

/// A series of deletions by one session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    /// It is [`SessionId::NONE`] if the server has deleted a container or a TTL node.
    pub(super) session: SessionId,
    /// The last transaction before the run.
    pub(super) before: Zxid,
    pub(super) first: Timed,
    pub(super) last: Timed,
    pub(super) nodes: u64,
    /// The changes that other sessions made in the subtree during the run.
    pub(super) concurrent_changes: u64,
    /// The last transaction before the run went on after its last pause.
    pub(super) before_last_part: Option<Zxid>,
    /// It may have begun before the log does.
    pub(super) may_be_cut: bool,
}

/// What the log says about the top of the subtree.
#[derive(Debug, Default)]
pub(in crate::backup) struct Deletions {
    /// The last run that has removed the top of the subtree.
    pub(super) removal: Option<Run>,
    /// The log creates the top again after that.
    pub(super) is_recreated: bool,
    /// The history goes on after a gap, in which the top may have been created again.
    pub(super) precedes_gap: bool,
}

impl Deletions {
    /// The removal after which the log does not create the top again.
    pub(super) fn final_removal(&self) -> Option<Run> {
        self.removal.filter(|_| !self.is_recreated)
    }

    pub(super) fn has_removal_after(&self, zxid: Zxid) -> bool {
        self.removal.is_some_and(|run| run.last.zxid > zxid)
    }
}

/// A run that may go on.
struct OpenRun {
    run: Run,
    /// The time of the session's last deletion, even if that was outside the subtree.
    active_ms: i64,
    /// The value of [`Finder::changes`] before the run.
    changes_before: u64,
}

/// Reads a contiguous log.
pub(super) struct Finder<'a> {
    top: &'a str,
    previous: Zxid,
    /// The time of the first transaction, if the history has earlier ones that the log lacks.
    cut_ms: Option<i64>,
    is_first: bool,
    /// The sessions that cannot be in a run from before the log, because they began in its first moments.
    new_sessions: BTreeSet<SessionId>,
    /// The number of changes in the subtree so far.
    changes: u64,
    open: BTreeMap<SessionId, OpenRun>,
    found: Deletions,
}

impl<'a> Finder<'a> {
    /// The log begins after the transaction `start`.
    pub(super) fn new(top: &'a str, start: Zxid) -> Finder<'a> {
        Finder {
            top,
            previous: start,
            cut_ms: None,
            is_first: true,
            new_sessions: BTreeSet::new(),
            changes: 0,
            open: BTreeMap::new(),
            found: Deletions::default(),
        }
    }

    pub(super) fn add(&mut self, entry: &TxnEntry<'_>) {
        let session = entry.header.session;
        let at = Timed { zxid: entry.header.zxid, time_ms: entry.header.time_ms };
        if std::mem::take(&mut self.is_first) && self.previous > Zxid::ZERO {
            self.cut_ms = Some(at.time_ms);
        }

        for_each_part(entry, |txn| self.add_part(session, at, txn));
        self.previous = at.zxid;
    }

    pub(super) fn finish(self) -> Deletions {
        self.found
    }

    fn add_part(&mut self, session: SessionId, at: Timed, txn: &Txn<'_>) {
        match *txn {
            Txn::Create(node) | Txn::Create2(node) | Txn::CreateContainer(node) | Txn::CreateTtl(node, _) => {
                self.found.is_recreated |= node.path == self.top;
                self.write(session, node.path);
            }
            Txn::SetData { path, .. } | Txn::SetAcl { path, .. } => self.write(session, path),
            Txn::Delete { path } => self.delete(session, at, path),
            Txn::DeleteContainer { path } if path == self.top => self.delete(SessionId::NONE, at, path),
            Txn::CreateSession { .. } if self.is_near_cut(at) => _ = self.new_sessions.insert(session),
            Txn::CloseSession { paths } => {
                self.open.remove(&session);
                for path in paths.iter().flat_map(|paths| paths.iter()) {
                    self.write(session, path);
                }
            }
            _ => {}
        }
    }

    fn is_near_cut(&self, at: Timed) -> bool {
        self.cut_ms.is_some_and(|cut_ms| at.time_ms.saturating_sub(cut_ms) <= PAUSE_MAX_MS)
    }

    /// Adds a change that is not part of a run.
    fn write(&mut self, session: SessionId, path: &str) {
        self.changes += u64::from(is_within(path, self.top));
        self.open.remove(&session);
    }

    fn delete(&mut self, session: SessionId, at: Timed, path: &str) {
        match self.open.get_mut(&session) {
            Some(open) if at.time_ms.saturating_sub(open.active_ms) <= PAUSE_MAX_MS => open.active_ms = at.time_ms,
            Some(_) => _ = self.open.remove(&session),
            None => {}
        }
        if !is_within(path, self.top) {
            return;
        }

        let may_be_cut = self.is_near_cut(at) && !self.new_sessions.contains(&session);
        let before = self.previous;
        let open = self.open.entry(session).or_insert_with(|| OpenRun {
            run: Run {
                session,
                before,
                first: at,
                last: at,
                nodes: 0,
                concurrent_changes: 0,
                before_last_part: None,
                may_be_cut,
            },
            active_ms: at.time_ms,
            changes_before: self.changes,
        });

        if at.time_ms.saturating_sub(open.run.last.time_ms) > NOTABLE_PAUSE_MS {
            open.run.before_last_part = Some(before);
        }

        self.changes += 1;
        open.run.last = at;
        open.run.nodes += 1;
        open.run.concurrent_changes = self.changes - open.changes_before - open.run.nodes;

        if path == self.top {
            self.found = Deletions { removal: Some(open.run), ..Deletions::default() };
            self.open.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::{TxnHeader, Xid};

    /// Each step is a second, a session and a transaction. Their zxids follow `start`.
    fn find(start: i64, log: &[(i64, i64, Txn<'_>)]) -> Deletions {
        let mut finder = Finder::new("/app", Zxid(start));
        for (zxid, &(second, session, txn)) in (start + 1..).zip(log) {
            let header =
                TxnHeader { session: SessionId(session), cxid: Xid(0), zxid: Zxid(zxid), time_ms: second * 1000 };
            finder.add(&TxnEntry { header, txn, digest: None });
        }
        finder.finish()
    }

    fn delete(path: &str) -> Txn<'_> {
        Txn::Delete { path }
    }

    fn set(path: &str) -> Txn<'_> {
        Txn::SetData { path, data: None, version: 1 }
    }

    #[test]
    fn a_run_goes_on_beside_other_sessions_and_other_subtrees() {
        let log = [
            (0, 1, delete("/app/queue/1")),
            (0, 2, delete("/application")),
            (1, 2, delete("/app/queue/3")),
            (2, 1, delete("/app/queue/2")),
            (25, 2, delete("/other")),
            (50, 2, delete("/app/queue")),
            (50, 2, delete("/app")),
        ];
        let found = find(0, &log);
        let run = found.final_removal().unwrap();
        assert_eq!((run.session, run.before, run.nodes, run.concurrent_changes), (SessionId(2), Zxid(2), 3, 1));
        assert_eq!(run.before_last_part, Some(Zxid(5)));
    }

    #[test]
    fn a_pause_or_another_write_ends_a_run() {
        let paused = [(0, 1, delete("/app/old")), (31, 1, delete("/app/a")), (31, 1, delete("/app"))];
        assert_eq!(find(0, &paused).removal.unwrap().before, Zxid(1));

        for path in ["/app/a", "/results"] {
            let written =
                [(0, 1, delete("/app/old")), (0, 1, set(path)), (0, 1, delete("/app/a")), (0, 1, delete("/app"))];
            assert_eq!(find(0, &written).removal.unwrap().before, Zxid(2));
        }
    }

    #[test]
    fn the_removal_of_a_container_belongs_to_no_client() {
        let run = find(0, &[(0, 2, delete("/app/a")), (1, 0, Txn::DeleteContainer { path: "/app" })]).removal.unwrap();
        assert_eq!((run.session, run.before), (SessionId::NONE, Zxid(1)));
    }

    #[test]
    fn a_run_at_the_start_of_the_log_may_have_begun_before_it() {
        let may_be_cut = |start, first, second| {
            find(start, &[(0, 1, first), (second, 1, delete("/app"))]).removal.unwrap().may_be_cut
        };
        assert!(may_be_cut(7, set("/other"), 1));
        assert!(!may_be_cut(7, set("/other"), 31));
        assert!(!may_be_cut(7, Txn::CreateSession { timeout_ms: 1 }, 1));
        assert!(!may_be_cut(0, set("/other"), 1));
    }
}
