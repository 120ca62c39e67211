//! Tests of the replica over a real log whose disk the test controls: from a request to its reply, and
//! sessions.
//!
//! [`Rig`] runs a replica step by step. [`Rig::submit`] hands the open batch to the disk. [`Rig::finish`]
//! completes the oldest write. [`Rig::apply`] applies what that committed and returns what the workers are
//! told, with the connection first: `1: session 0x100 9000ms`, `1: 7 ok @3` (the reply to xid 7, with zxid
//! 3), `1: 7 ok @3 last`, `1: close`. The rig always checks that no reply is ahead of the disk.
//!
//! **Not here**: how a request becomes a transaction, how a worker handles replies (both have their own
//! tests).

mod barrier;
mod closing;
mod determinism;
mod expiry;
mod hold;
mod hostile;
mod identity;
mod membership;
mod moved;
mod one_of_three;
mod quorum_proofs;
mod read_only;
mod reaping;
mod slow_disk;
mod stats;

use super::*;
use crate::clients::delivery::Item;
use crate::requests::identity::Identities;
use crate::requests::session::Renewal;
use crate::requests::{WriteRequest, is_write};
use corral_engine::disk::{BlockSize, LogIo, LogSync, WriteMode};
use corral_engine::txnlog::group::PlacedBatch;
use corral_engine::txnlog::{Log, LogOptions, Recovered, recover};
use corral_net::put_frame;
use corral_proto::request::{CreateRequest, PathVersion, SetDataRequest};
use corral_proto::{AclList, Decoder, ErrorCode, Jute, ReplyHeader, Request, ServerId, TxnHeader};
use corral_zab::LinkId;
use corral_zab::message::Message;
use slow_disk::SlowDisk;
use std::sync::mpsc::{Receiver, channel};
use tempfile::TempDir;

const TICK_MS: u64 = 2000;
const TIMEOUT_MS: i32 = 9000;
const FIRST: SessionId = SessionId(0x100);
const CORES: usize = 2;

#[derive(Clone, Copy)]
struct RigOptions {
    depth: usize,
    seed: u64,
}

const USUAL: RigOptions = RigOptions { depth: 1, seed: 1 };

struct Rig {
    tree: Tree,
    replica: Replica,
    log: Log<SlowDisk>,
    segment_ready: Receiver<()>,
    now: Now,
    durable: Zxid,
    /// The records of every batch that was submitted to the disk.
    written: Vec<Vec<Vec<u8>>>,
    /// The last field, so that the log is closed before its directory is deleted.
    dir: TempDir,
}

impl Rig {
    fn new() -> Rig {
        Rig::with(USUAL)
    }

    fn with(rig: RigOptions) -> Rig {
        let dir = tempfile::tempdir().expect("there is space for temporary files");
        let recovered = recover(dir.path(), |_| ()).expect("the directory is empty");
        Rig::on(dir, rig, Tree::new(rig.seed), &recovered, 0, FIRST)
    }

    /// Drops everything except the files.
    fn crash(self) -> TempDir {
        self.dir
    }

    /// The same server after a restart. Only the contents of its files are left.
    fn restarted(self, first_session: SessionId) -> Rig {
        let dir = self.crash();
        let mut tree = Tree::new(99);
        let recovered =
            recover(dir.path(), |record| drop(tree.apply(&record.entry, None))).expect("nothing is corrupt");
        // The uptime starts again.
        Rig::on(dir, USUAL, tree, &recovered, 500, first_session)
    }

    fn on(
        dir: TempDir,
        rig: RigOptions,
        mut tree: Tree,
        recovered: &Recovered,
        at_ms: u64,
        first_session: SessionId,
    ) -> Rig {
        let options = LogOptions {
            files: corral_engine::disk::files::real(),
            dir: dir.path().to_owned(),
            mode: WriteMode { io: LogIo::Pwrite, sync: LogSync::None, block: BlockSize::DEFAULT, why: String::new() },
            segment_bytes: 1 << 16,
            pipeline_depth: rig.depth,
            group_commit_delay: Duration::ZERO,
        };
        let (ready, segment_ready) = channel();
        let wake = Arc::new(move || _ = ready.send(()));
        let log = Log::open(&options, SlowDisk::default(), recovered, wake).expect("the log can be opened");

        let options = ReplicaOptions { first_session, seed: rig.seed, ..one_of_three::of_the_first_of(1) };
        let now = Now { uptime: Duration::from_millis(at_ms), wall_ms: 1_000_000 + at_ms as i64 };
        let epochs = MemberEpochs { accepted: 0, current: 0, last: recovered.last };
        let replica = Replica::new(options, epochs, CommittedLog::new(), &mut tree, now.uptime);
        Rig { durable: tree.last_applied(), tree, replica, log, segment_ready, now, written: Vec::new(), dir }
    }

    fn at(&mut self, ms: u64) {
        self.now = Now { uptime: Duration::from_millis(ms), wall_ms: 1_000_000 + ms as i64 };
    }

    fn open(&mut self, conn: u32, timeout_ms: i32) {
        self.replica.open_session(&self.tree, &mut self.log.group, self.now, id(conn), timeout_ms);
    }

    /// Opens a session on a connection. Sessions get their ids in order, starting with [`FIRST`].
    fn opened(&mut self, conn: u32) -> SessionId {
        self.open(conn, TIMEOUT_MS);
        let delivered = self.settle();
        let session = *self.tree.sessions().last_key_value().expect("just opened").0;
        assert_eq!(delivered, [format!("{conn}: session {session} {TIMEOUT_MS}ms")]);
        session
    }

    fn renew(&mut self, conn: u32, session: Option<SessionId>, timeout_ms: i32) {
        self.replica.renew_session(self.now, renewal(id(conn), session, timeout_ms));
        self.replica.order_resumptions(&self.tree, &mut self.log.group, self.now);
    }

    fn request(&mut self, conn: u32, session: SessionId, xid: i32, request: Request<'_>) {
        let body = request.to_vec();
        let request = write_request(id(conn), session, xid, request.op(), &body);
        self.replica.request(&self.tree, &mut self.log.group, self.now, &request);
    }

    fn tick(&mut self, ms: u64) -> Vec<SessionId> {
        self.at(ms);
        self.replica.expire(&self.tree, &mut self.log.group, self.now)
    }

    /// Submits as many batches to the disk as possible. Returns the number of writes in flight.
    fn submit(&mut self) -> usize {
        loop {
            let before = self.log.in_flight();
            let replica = &mut self.replica;
            let written = &mut self.written;
            let each = |batch: &PlacedBatch| {
                batch.unshared_runs().for_each(|run| replica.replicate(run));
                written.push(batch.entries().map(|(_, record)| record.to_vec()).collect());
            };
            self.log.submit(self.now.uptime, each).expect("the disk works");

            // If a batch is not written although the disk is idle, it waits for its segment to be created.
            if self.log.group.is_empty() || self.log.in_flight() > before || before > 0 {
                return self.log.in_flight();
            }
            self.segment_ready.recv().expect("the thread that creates segments is running");
        }
    }

    /// Completes the write with this index among those in flight.
    fn finish_at(&mut self, index: usize) {
        self.log.disk().finish(index);
        if let Some(durable) = self.log.complete(|_| ()).expect("the disk works") {
            self.durable = durable.upto();
            self.replica.durable(&mut self.log.group, self.now.uptime, durable);
        }
    }

    fn finish(&mut self) {
        self.finish_at(0);
    }

    fn apply_some(&mut self, limit: usize) -> Vec<String> {
        self.apply_within(ApplyLimits { txns: limit, bytes: usize::MAX })
    }

    fn apply_within(&mut self, limits: ApplyLimits) -> Vec<String> {
        self.replica.apply(&mut self.tree, limits, self.now.uptime, None);
        assert!(self.tree.last_applied() <= self.durable, "applied transactions are durable");
        (0..CORES).flat_map(|core| self.delivered(core)).collect()
    }

    fn apply(&mut self) -> Vec<String> {
        self.apply_some(usize::MAX)
    }

    /// What the worker of this core is told.
    fn delivered(&mut self, core: usize) -> Vec<String> {
        let has_delivery = self.replica.clients().outbox().has_delivery(core);
        let delivery = self.replica.take_delivery(core, None, Duration::ZERO);
        assert_eq!(has_delivery, !delivery.items.is_empty());
        assert!(!self.replica.clients().outbox().has_delivery(core));

        let mut last_zxid = Zxid::ZERO;
        for item in &delivery.items {
            let (Item::Session { conn, .. }
            | Item::Close { conn }
            | Item::Reply { conn, .. }
            | Item::Lease { conn, .. }) = item
            else {
                panic!("a standalone server always serves clients");
            };
            assert_eq!(usize::from(conn.core), core);
            if let Item::Reply { op, zxid, last, .. } = item {
                let is_next = if is_write(*op) { *zxid > last_zxid } else { *zxid >= last_zxid };
                assert!(is_next, "replies are in order, and applied");
                assert!(*zxid <= self.tree.last_applied(), "replies are in order, and applied");
                assert_eq!(*last, *op == OpCode::CloseSession);
                last_zxid = *zxid;
            }
        }

        lines(&delivery)
    }

    /// Completes everything that is in flight. Returns what the workers were told.
    fn settle(&mut self) -> Vec<String> {
        let mut delivered = self.apply();
        while self.submit() > 0 {
            self.finish();
            delivered.extend(self.apply());
        }
        assert_eq!((self.replica.outstanding(), self.log.is_idle()), (0, true));
        delivered
    }

    /// The number of transactions in the log, submitted or not.
    fn logged(&self) -> i64 {
        self.log.group.last().0
    }
}

/// What a worker is told, one line for each item, as the head of this file shows them.
fn lines(delivery: &Delivery) -> Vec<String> {
    let line = |item: &Item| match item {
        Item::Session { conn, opened: Some((session, ms)) } => format!("{}: session {session} {ms}ms", conn.slot),
        Item::Session { conn, opened: None } => format!("{}: no session", conn.slot),
        Item::Close { conn } => format!("{}: close", conn.slot),
        Item::Watch { .. } | Item::CaughtUp { .. } | Item::Lease { .. } => format!("{item:?}"),
        Item::Features(features) => format!("features {:x}", features.0),
        Item::Confirmed(_) => "confirmed".to_owned(),
        Item::Hold(_) => "hold".to_owned(),
        Item::Resume => "resume".to_owned(),
        Item::Release { reason, .. } => format!("release: {reason:?}"),
        Item::CloseAll { read_only } => {
            format!("all: close{}", if *read_only { ", read-only from now on" } else { "" })
        }
        Item::Reply { conn, xid, zxid, frame, last, .. } => {
            let (len, body) = delivery.bytes[frame.clone()].split_first_chunk::<4>().expect("a frame");
            assert_eq!(u32::from_be_bytes(*len) as usize, body.len());
            let header = ReplyHeader::decode(&mut Decoder::new(body)).expect("an answer has a header");
            assert_eq!((header.xid, header.zxid), (*xid, *zxid));

            let error = ErrorCode::from_code(header.error).map_or("ok".to_owned(), |error| format!("{error:?}"));
            format!("{}: {} {error} @{}{}", conn.slot, xid.0, zxid.0, if *last { " last" } else { "" })
        }
    };
    delivery.items.iter().filter(|item| !matches!(item, Item::Lease { .. })).map(line).collect()
}

/// The record of a transaction without a digest.
fn txn_record(session: SessionId, cxid: Xid, zxid: Zxid, txn: Txn<'_>) -> Vec<u8> {
    let header = TxnHeader { session, cxid, zxid, time_ms: 0 };
    TxnEntry { header, txn, digest: None }.to_vec()
}

/// A write of a client without identities.
fn write_request(conn: ConnId, session: SessionId, xid: i32, op: OpCode, body: &[u8]) -> WriteRequest<'_> {
    static NOBODY: Identities = Identities::NOBODY;
    let received_at = Duration::ZERO;
    WriteRequest {
        conn,
        session,
        identities: &NOBODY,
        xid: Xid(xid),
        op,
        body,
        prepared: None,
        received_at,
        reads: &[],
    }
}

/// The handshake of a client that has seen nothing.
fn renewal(conn: ConnId, session: Option<SessionId>, timeout_ms: i32) -> Renewal {
    Renewal { conn, session, timeout_ms, seen: Zxid::ZERO, has_public_password: false }
}

/// Connection `conn`. Numbers from 10 on belong to core 1, the others to core 0.
fn id(conn: u32) -> ConnId {
    ConnId { core: (conn / 10) as u16, slot: conn, generation: conn + 1 }
}

fn create(path: &str, flags: i32) -> Request<'_> {
    Request::Create(CreateRequest { path, data: None, acl: AclList::OPEN, flags })
}

fn set(path: &str) -> Request<'_> {
    Request::SetData(SetDataRequest { path, data: Some(b"set"), version: -1 })
}

fn delete(path: &str) -> Request<'_> {
    Request::Delete(PathVersion { path, version: -1 })
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_write_is_answered_when_it_is_durable_and_applied() {
    let mut rig = Rig::new();
    rig.open(1, TIMEOUT_MS);
    assert_eq!((rig.apply(), rig.tree.sessions().len()), (vec![], 0), "it is proposed, but not submitted");
    assert_eq!(rig.submit(), 1);
    assert_eq!((rig.apply(), rig.tree.sessions().len()), (vec![], 0), "it is being written");
    rig.finish();
    assert!(rig.replica.has_committed());
    assert!(!rig.replica.clients().outbox().has_delivery(0), "it is committed, but not applied");
    assert_eq!(rig.apply(), ["1: session 0x100 9000ms"]);
    rig.request(1, FIRST, 1, create("/a", 0));
    rig.request(1, FIRST, 2, set("/missing"));
    assert_eq!(rig.apply(), NOTHING);
    rig.submit();
    assert_eq!(rig.apply(), NOTHING);
    assert!(rig.tree.find("/a").is_none());
    rig.finish();
    assert_eq!(rig.apply(), ["1: 1 ok @2", "1: 2 NoNode @3"]);
    assert!(rig.tree.find("/a").is_some());
    assert_eq!((rig.replica.outstanding(), rig.replica.has_committed()), (0, false));
}

/// Group commit: requests that arrive during a write form one batch and one write.
#[test]
fn requests_during_a_write_are_committed_together() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    let writes = rig.written.len();
    rig.request(1, session, 1, create("/a", 0));
    assert_eq!(rig.submit(), 1);
    for xid in 2..=6 {
        rig.request(1, session, xid, set("/a"));
        assert_eq!(rig.submit(), 1, "one write at a time");
    }
    rig.finish();
    assert_eq!(rig.apply(), ["1: 1 ok @2"]);
    assert_eq!(rig.submit(), 1);
    rig.finish();
    assert_eq!(rig.apply_some(2), ["1: 2 ok @3", "1: 3 ok @4"]);
    assert!(rig.replica.has_committed(), "the next step applies the rest");
    assert_eq!(rig.apply(), ["1: 4 ok @5", "1: 5 ok @6", "1: 6 ok @7"]);
    assert_eq!(rig.written[writes..].iter().map(Vec::len).collect::<Vec<_>>(), [1, 5]);
}

/// The tree is locked meanwhile, and a large transaction can change thousands of nodes.
#[test]
fn large_transactions_are_applied_a_few_at_a_time() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    for xid in 1..=3 {
        rig.request(1, session, xid, create(&format!("/{}", "x".repeat(400 + xid as usize)), 0));
    }
    rig.submit();
    rig.finish();
    assert_eq!(rig.apply_within(ApplyLimits { txns: 100, bytes: 700 }), ["1: 1 ok @2", "1: 2 ok @3"]);
    assert_eq!(rig.apply_within(ApplyLimits { txns: 100, bytes: 1 }), ["1: 3 ok @4"], "at least one");
}

/// With several writes in flight, the second may complete first. It counts only when the first is complete
/// too.
#[test]
fn a_write_completed_out_of_order_sends_no_reply_yet() {
    let mut rig = Rig::with(RigOptions { depth: 3, ..USUAL });
    let session = rig.opened(1);
    for xid in 1..=3 {
        rig.request(1, session, xid, create(&format!("/{xid}"), 0));
        assert_eq!(rig.submit(), xid as usize);
    }
    rig.finish_at(2);
    assert_eq!(rig.apply(), NOTHING);
    rig.finish_at(0);
    assert_eq!(rig.apply(), ["1: 1 ok @2"]);
    rig.finish_at(0);
    assert_eq!(rig.apply(), ["1: 2 ok @3", "1: 3 ok @4"]);
}

#[test]
fn a_failed_write_sends_no_reply() {
    let mut rig = Rig::with(RigOptions { depth: 2, ..USUAL });
    let session = rig.opened(1);
    for xid in 1..=2 {
        rig.request(1, session, xid, create(&format!("/{xid}"), 0));
        assert_eq!(rig.submit(), xid as usize);
    }
    rig.log.disk().fail();
    assert!(rig.log.complete(|_| ()).is_err());
    assert_eq!(rig.apply(), NOTHING);
    // The write after the failed one succeeds, but it does not count.
    rig.log.disk().finish(0);
    assert!(rig.log.complete(|_| ()).is_err());
    assert_eq!(rig.apply(), NOTHING);
    rig.request(1, session, 3, create("/3", 0));
    let replica = &mut rig.replica;
    assert!(
        rig.log.submit(rig.now.uptime, |batch| batch.unshared_runs().for_each(|run| replica.replicate(run))).is_err(),
        "nothing is written after a failure"
    );
}

/// If a client was told by another client of a write, it can read that write after a `sync`.
#[test]
fn a_sync_is_answered_when_everything_that_was_ordered_before_is_applied() {
    let mut rig = Rig::new();
    let one = rig.opened(1);
    let two = rig.opened(2);
    rig.request(2, two, 1, Request::Sync(Some("/")));
    assert_eq!(rig.apply(), ["2: 1 ok @2"], "no write is outstanding");
    rig.request(1, one, 1, create("/a", 0));
    rig.request(2, two, 2, Request::Sync(None));
    rig.request(1, one, 2, set("/a"));
    rig.submit();
    assert_eq!(rig.apply(), NOTHING);
    rig.finish();
    assert_eq!(rig.apply_some(1), ["1: 1 ok @3", "2: 2 ok @3"]);
    assert_eq!(rig.apply(), ["1: 2 ok @4"]);
    rig.request(1, one, 3, set("/a"));
    rig.request(1, one, 4, Request::Sync(None));
    rig.request(1, one, 5, set("/a"));
    rig.submit();
    rig.finish();
    assert_eq!(
        rig.apply(),
        ["1: 3 ok @5", "1: 4 ok @5", "1: 5 ok @6"],
        "a sync is answered in order, even if many transactions are applied at once"
    );
}

#[test]
fn each_worker_gets_the_replies_of_its_connections() {
    let mut rig = Rig::new();
    let near = rig.opened(1);
    let far = rig.opened(11);
    rig.request(1, near, 1, create("/a", 0));
    rig.request(11, far, 1, create("/b", 0));
    rig.request(1, near, 2, set("/b"));
    rig.submit();
    rig.finish();
    let mut changes = Changes::default();
    let limits = ApplyLimits { txns: 100, bytes: usize::MAX };
    rig.replica.apply(&mut rig.tree, limits, rig.now.uptime, Some(&mut |change| changes.push(change)));
    assert_eq!(changes.iter().map(|change| change.zxid.0).collect::<Vec<_>>(), [3, 3, 4, 4, 5]);
    assert_eq!(rig.delivered(0), ["1: 1 ok @3", "1: 2 ok @5"]);
    assert_eq!(rig.delivered(1), ["11: 1 ok @4"]);
    let changes = Arc::new(changes);
    assert!(Arc::ptr_eq(
        &rig.replica.take_delivery(1, Some(&changes), Duration::ZERO).changes.expect("the changes are delivered"),
        &changes
    ));
}

#[test]
fn session_ids_are_consecutive_before_the_sessions_are_created() {
    let mut rig = Rig::new();
    rig.open(1, 4000);
    rig.open(2, 5000);
    rig.open(11, 6000);
    assert_eq!(rig.settle(), ["1: session 0x100 4000ms", "2: session 0x101 5000ms", "11: session 0x102 6000ms"]);
    assert_eq!(
        rig.tree.sessions().iter().map(|(id, ms)| (id.0, *ms)).collect::<Vec<_>>(),
        [(0x100, 4000), (0x101, 5000), (0x102, 6000)]
    );
    assert_eq!(rig.logged(), 3, "one transaction each");
}

/// A learner can be faster than its leader. It had applied the session and forwarded the client's next
/// request before the leader had applied the session. The leader did not know the session and closed the
/// connection.
#[test]
fn a_session_can_send_requests_before_its_creation_is_applied() {
    let mut rig = Rig::new();
    rig.open(1, TIMEOUT_MS);
    rig.request(1, FIRST, 1, create("/a", 1));
    assert_eq!(rig.settle(), ["1: session 0x100 9000ms", "1: 1 ok @2"]);
}

#[test]
fn a_session_moves_to_a_connection_that_knows_its_password() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    let logged = rig.logged();
    for id in [None, Some(SessionId(0x777)), Some(SessionId::NONE)] {
        rig.renew(2, id, 5000);
        assert_eq!(rig.apply(), ["2: no session"], "the current connection stays open");
    }
    rig.renew(2, Some(session), 5000);
    assert_eq!(rig.apply(), ["1: close", "2: session 0x100 5000ms"], "a renewal takes no transaction");
    rig.renew(12, Some(session), 6000);
    assert_eq!(rig.apply(), ["2: close", "12: session 0x100 6000ms"]);
    rig.renew(12, Some(session), 7000);
    assert_eq!(rig.apply(), ["12: session 0x100 7000ms"], "a connection that renews its own session stays open");
    assert_eq!((rig.logged(), rig.replica.sessions()), (logged, 1));
}

#[test]
fn only_the_newest_connection_can_use_a_session() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    let other = rig.opened(3);
    rig.request(1, session, 1, create("/a", 0));
    rig.request(1, session, 2, create("/b", 0));
    rig.renew(2, Some(session), TIMEOUT_MS);
    // From here on, requests on the old connection are dropped. Earlier ones are carried out.
    rig.request(1, session, 3, create("/c", 0));
    rig.request(1, session, 4, Request::CloseSession);
    // The new connection sees them from its first read.
    assert_eq!(rig.apply(), ["1: close"]);
    assert_eq!(rig.settle(), ["1: 1 ok @3", "1: 2 ok @4", "2: session 0x100 9000ms"]);

    rig.request(2, session, 1, create("/d", 0));
    // A connection also cannot use a session of another connection, or no session.
    rig.request(3, session, 1, create("/e", 0));
    rig.request(2, other, 2, create("/e", 0));
    rig.request(2, SessionId::NONE, 2, create("/e", 0));
    rig.request(2, SessionId(0x777), 2, create("/e", 0));
    assert_eq!(rig.replica.outstanding(), 1);
    assert_eq!(rig.settle(), ["2: 1 ok @5"]);
    assert_eq!((rig.tree.find("/c"), rig.tree.find("/e")), (None, None));
    // The same slot in the table, but a different connection.
    let conn = ConnId { generation: 77, ..id(2) };
    let body = create("/e", 0).to_vec();
    let request = write_request(conn, session, 9, OpCode::Create, &body);
    rig.replica.request(&rig.tree, &mut rig.log.group, rig.now, &request);
    assert_eq!(rig.replica.outstanding(), 0);
}

#[test]
fn a_silent_session_is_closed_and_its_ephemeral_nodes_are_deleted() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    let other = rig.opened(12);
    rig.request(1, session, 1, create("/there", 1));
    rig.request(1, session, 2, create("/stays", 0));
    rig.settle();
    // 9 s and the grace period of 1.5 s after 0 are in the bucket that ends at 12 s.
    assert_eq!(rig.replica.next_expiry(), Some(Duration::from_secs(12)));
    rig.at(3000);
    rig.request(12, other, 1, create("/theirs", 1));
    rig.at(11_999);
    rig.replica.touch(&[other, SessionId(0x777)], rig.now.uptime);
    assert_eq!(rig.tick(11_999), []);
    assert_eq!(rig.tick(12_000), [session]);
    assert_eq!(rig.tick(12_000), [], "the session is closed once");
    // From here on the session counts as gone, although the transaction that closes it is still in flight.
    rig.request(1, session, 3, create("/late", 0));
    rig.renew(2, Some(session), TIMEOUT_MS);
    assert_eq!(rig.apply(), NOTHING, "nobody is told of the expiry before it is committed");
    assert_eq!(rig.settle(), ["1: close", "2: no session", "12: 1 ok @5"]);
    assert_eq!((rig.tree.find("/there"), rig.tree.find("/late")), (None, None));
    assert!(rig.tree.find("/stays").is_some());
    assert!(rig.tree.find("/theirs").is_some());
    assert_eq!((rig.replica.sessions(), rig.tree.sessions().len()), (1, 1));
    rig.renew(2, Some(session), TIMEOUT_MS);
    assert_eq!(rig.apply(), ["2: no session"]);
    assert_eq!(rig.replica.next_expiry(), Some(Duration::from_secs(24)), "the other session stays open");
}

#[test]
fn an_expiring_session_also_deletes_ephemeral_nodes_still_in_flight() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    let other = rig.opened(2);
    rig.request(1, session, 1, create("/first", 1));
    rig.submit();
    rig.request(1, session, 2, create("/second", 1));
    // A request keeps a session alive. These two sent none after the start.
    assert_eq!(rig.replica.next_expiry(), Some(Duration::from_secs(12)));
    assert_eq!(rig.tick(12_000), [session, other]);
    assert_eq!(rig.settle(), ["1: 1 ok @3", "1: 2 ok @4", "1: close", "2: close"]);
    assert_eq!((rig.tree.ephemeral_count(), rig.replica.sessions(), rig.replica.next_expiry()), (0, 0, None));
}

#[test]
fn any_sign_of_a_client_keeps_its_session_alive() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    rig.at(9000);
    rig.request(1, session, 1, create("/a", 0));
    rig.settle();
    assert_eq!(rig.replica.next_expiry(), Some(Duration::from_secs(20)));
    rig.at(19_000);
    rig.replica.touch(&[session], rig.now.uptime);
    assert_eq!(rig.replica.next_expiry(), Some(Duration::from_secs(30)));
    rig.at(29_000);
    rig.renew(2, Some(session), 20_000);
    rig.settle();
    assert_eq!(rig.replica.next_expiry(), Some(Duration::from_secs(52)), "the new timeout applies");
    rig.at(40_000);
    rig.request(1, session, 2, set("/a"));
    rig.replica.touch(&[], rig.now.uptime);
    assert_eq!(rig.replica.next_expiry(), Some(Duration::from_secs(52)), "the old connection cannot keep it alive");
}

/// Sections 2.8 and 8.1 of the reference: the reply to `closeSession` is the last one on its connection.
#[test]
fn close_session_gets_the_last_reply_and_leaves_nothing() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    rig.request(1, session, 1, create("/mine", 1));
    rig.request(1, session, 2, create("/mine-too", 1));
    rig.request(1, session, 3, Request::CloseSession);
    rig.request(1, session, 4, create("/late", 0));
    rig.request(1, session, 5, Request::CloseSession);
    assert_eq!(rig.tick(60_000), [], "a closing session does not expire");
    rig.renew(2, Some(session), TIMEOUT_MS);
    assert_eq!(rig.settle(), ["1: 1 ok @2", "1: 2 ok @3", "1: 3 ok @4 last", "2: no session"]);
    assert_eq!((rig.tree.ephemeral_count(), rig.tree.find("/late"), rig.replica.sessions()), (0, None, 0));
    assert_eq!(rig.logged(), 4);
}

/// The connection was closed before its session was created. The session is created and expires as usual.
#[test]
fn a_session_without_a_connection_expires() {
    let mut rig = Rig::new();
    rig.open(1, 4000);
    rig.at(1500);
    assert_eq!(rig.settle(), ["1: session 0x100 4000ms"]);
    assert_eq!(rig.tick(6000), [], "the timeout starts when the session is created, not when it is requested");
    assert_eq!(rig.tick(8000), [FIRST]);
    assert_eq!(rig.settle(), ["1: close"]);
}

/// R5, and section 2.5 of the reference: after a restart every session has its full timeout again.
#[test]
fn a_restart_keeps_what_was_answered_and_gives_sessions_a_full_timeout() {
    let mut rig = Rig::new();
    let session = rig.opened(1);
    rig.open(2, 4000);
    rig.settle();
    let short = SessionId(FIRST.0 + 1);
    rig.request(1, session, 1, create("/mine", 1));
    rig.request(2, short, 1, create("/n-", 2));
    assert_eq!(rig.settle(), ["1: 1 ok @3", "2: 1 ok @4"]);
    rig.at(3000);
    rig.renew(3, Some(session), 20_000);
    rig.settle();
    // The power fails while these writes are in flight. No client got a reply.
    rig.request(3, session, 2, create("/lost", 0));
    rig.submit();
    rig.request(3, session, 3, create("/lost-too", 0));
    assert_eq!(rig.apply(), NOTHING);

    let mut rig = rig.restarted(SessionId(0x200));
    assert!(rig.tree.find("/mine").is_some());
    assert!(rig.tree.find("/lost").is_none());
    assert_eq!((rig.replica.sessions(), rig.tree.last_applied()), (2, Zxid(4)));
    // The clock started at 500 ms. The short session expires after 4.5 s and the grace period. The other one has the 9
    // s of its transaction, not the 20 s that its client negotiated later.
    assert_eq!(rig.tick(7999), []);
    rig.request(3, session, 4, create("/nobody", 0));
    assert_eq!(rig.replica.outstanding(), 0, "no connection has renewed the session yet");
    assert_eq!(rig.tick(8000), [short]);
    assert_eq!(rig.settle(), NOTHING, "the session has no connection");
    rig.renew(5, Some(session), TIMEOUT_MS);
    rig.request(5, session, 1, create("/n-", 2));
    rig.open(6, TIMEOUT_MS);
    assert_eq!(rig.settle(), ["5: session 0x100 9000ms", "5: 1 ok @6", "6: session 0x200 9000ms"]);
    assert!(rig.tree.find("/n-0000000002").is_some(), "the root had two children created before");
    assert_eq!(rig.tick(20_000), [session, SessionId(0x200)]);
    assert_eq!(rig.settle(), ["5: close", "6: close"]);
    assert!(rig.tree.find("/mine").is_none());

    // Restart again, with two segments.
    let rig = rig.restarted(SessionId(0x300));
    assert_eq!((rig.replica.sessions(), rig.tree.last_applied()), (0, Zxid(9)));
}
