//! Matches the writes of one connection with their replies, and records the acknowledged ones in the ledger.
//!
//! **Invariants**: no I/O. A node whose deletion has an unknown outcome is not in the ledger. Single writes allocate
//! only while the buffers grow.

use super::WriteCheck;
use super::ledger::{Effect, Ledger, Priority, Write};
use crate::load::workload::Workload;
use corral_proto::request::Lifetime;
use corral_proto::response::Response;
use corral_proto::{CreateMode, Decoder, ErrorCode, MultiOp, MultiResult, OpCode, ReplyHeader, Request};
use std::collections::VecDeque;
use std::sync::Arc;

/// What a write, or a part of a multi, does to a node that can be checked.
#[derive(Debug)]
enum Intent {
    Set(String),
    /// The reply has the path.
    Create,
    Delete(String),
    Unchecked,
}

#[derive(Debug)]
pub(in crate::load) struct Tracker {
    ledger: Arc<Ledger>,
    /// The xid, the type and the number of intents of each write in flight.
    in_flight: VecDeque<(i32, OpCode, usize)>,
    intents: VecDeque<Intent>,
    /// Buffers for paths.
    spares: Vec<String>,
    /// The last acknowledged write, if the ledger had no space for it.
    unrecorded: Option<(String, Write)>,
    epoch: u32,
    /// False if a node can vanish without a delete, so that its absence does not prove one.
    checks_deletes: bool,
}

impl Tracker {
    pub(in crate::load) fn new(ledger: Arc<Ledger>, workload: &Workload) -> Tracker {
        Tracker {
            ledger,
            in_flight: VecDeque::new(),
            intents: VecDeque::new(),
            spares: Vec::new(),
            unrecorded: None,
            epoch: 0,
            checks_deletes: workload.has_only_persistent_nodes(),
        }
    }

    pub(in crate::load) fn on_request(&mut self, request: &Request<'_>, xid: i32, workload: &Workload) {
        let before = self.intents.len();
        match request {
            Request::SetData(set) => self.push(MultiOp::SetData(*set), workload),
            Request::Create(create) | Request::Create2(create) => self.push(MultiOp::Create(*create), workload),
            Request::Delete(delete) => self.push(MultiOp::Delete(*delete), workload),
            Request::Multi(multi) => {
                for part in multi.iter() {
                    self.push(part, workload);
                }
            }
            Request::CreateContainer(_) | Request::CreateTtl(..) | Request::SetAcl(_) => {}
            _ => return,
        }
        self.in_flight.push_back((xid, request.op(), self.intents.len() - before));
    }

    fn push(&mut self, part: MultiOp<'_>, workload: &Workload) {
        // The other nodes are deleted and created by all connections.
        let is_own = |path| !workload.may_read(path);
        let is_persistent = |flags| CreateMode::from_flags(flags).is_some_and(|it| it.lifetime == Lifetime::Persistent);

        let intent = match part {
            MultiOp::SetData(set) => Intent::Set(self.copy(set.path)),
            MultiOp::Create(create) if is_own(create.path) && is_persistent(create.flags) => Intent::Create,
            MultiOp::Delete(delete) if is_own(delete.path) => Intent::Delete(self.copy(delete.path)),
            _ => Intent::Unchecked,
        };
        self.intents.push_back(intent);
    }

    fn copy(&mut self, path: &str) -> String {
        let mut copy = self.spares.pop().unwrap_or_default();
        path.clone_into(&mut copy);
        copy
    }

    /// Takes any reply. `error` is its error code, which a multi has only in its `body`.
    pub(in crate::load) fn on_reply(&mut self, header: ReplyHeader, error: i32, body: &[u8], check: &mut WriteCheck) {
        if header.zxid.0 > 0 && header.zxid.epoch() > self.epoch {
            self.epoch = header.zxid.epoch();
            self.record_last(check);
        }

        let Some((_, op, count)) = self.in_flight.pop_front_if(|(xid, ..)| *xid == header.xid.0) else { return };
        if error != 0 {
            // NoNode is certain, and shows that the create of the node is lost.
            return self.drop_intents(count, error != ErrorCode::NoNode.code());
        }

        check.acknowledged += 1;
        let single;
        let response = Response::decode(op, &mut Decoder::new(body));
        let results = match &response {
            Ok(Response::Multi(results)) => &results[..],
            Ok(Response::Stat(stat)) => {
                single = [MultiResult::SetData { stat: *stat }];
                &single
            }
            Ok(Response::Path(path) | Response::PathStat(path, _)) => {
                single = [MultiResult::Create { path }];
                &single
            }
            _ => &[],
        };

        let mut is_checked = false;
        for nth in 0..count {
            let intent = self.intents.pop_front().expect("each write in flight has its intents");
            let write = |effect| Write { zxid: header.zxid, effect };
            is_checked |= match (intent, results.get(nth)) {
                // A transaction that creates a node can do so twice, so the version would not identify the write.
                (Intent::Set(path), Some(MultiResult::SetData { stat })) if stat.mzxid != stat.czxid => {
                    self.record(path, Write::set(stat))
                }
                (Intent::Create, Some(MultiResult::Create { path } | MultiResult::Create2 { path, .. })) => {
                    let path = self.copy(path);
                    self.record(path, write(Effect::Created))
                }
                (Intent::Delete(path), _) if self.checks_deletes => self.record(path, write(Effect::Deleted)),
                (intent, _) => {
                    self.drop_intent(intent, true);
                    false
                }
            };
        }

        if is_checked {
            check.checked += 1;
            self.unrecorded = None;
        }
    }

    /// Returns false if the ledger is full.
    fn record(&mut self, path: String, write: Write) -> bool {
        let is_recorded = self.ledger.record(&path, write, Priority::Ordinary);
        let spare = if is_recorded { Some(path) } else { self.unrecorded.replace((path, write)).map(|(path, _)| path) };
        self.spares.extend(spare);
        is_recorded
    }

    fn record_last(&mut self, check: &mut WriteCheck) {
        if let Some((path, write)) = self.unrecorded.take() {
            check.checked += u64::from(self.ledger.record(&path, write, Priority::Last));
        }
    }

    fn drop_intents(&mut self, count: usize, may_have_run: bool) {
        for _ in 0..count {
            let intent = self.intents.pop_front().expect("each write in flight has its intents");
            self.drop_intent(intent, may_have_run);
        }
    }

    fn drop_intent(&mut self, intent: Intent, may_have_run: bool) {
        if may_have_run && let Intent::Delete(path) = &intent {
            self.ledger.forget(path);
            self.unrecorded.take_if(|(unrecorded, _)| unrecorded == path);
        }
        if let Intent::Set(path) | Intent::Delete(path) = intent {
            self.spares.push(path);
        }
    }

    /// The connection or the run has ended, so the outcome of the writes in flight stays unknown.
    pub(in crate::load) fn on_end(&mut self, check: &mut WriteCheck) {
        self.in_flight.clear();
        self.drop_intents(self.intents.len(), true);
        self.record_last(check);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::setup::create;
    use crate::load::workload::tests::from_file;
    use corral_proto::request::PathVersion;
    use corral_proto::{Jute, Stat, Xid, Zxid};

    struct Connection {
        workload: Workload,
        ledger: Arc<Ledger>,
        tracker: Tracker,
        check: WriteCheck,
    }

    impl Connection {
        fn new() -> Connection {
            let workload = from_file("operation = [{type='create'}, {type='delete'}]");
            let ledger = Arc::new(Ledger::default());
            let tracker = Tracker::new(ledger.clone(), &workload);
            Connection { workload, ledger, tracker, check: WriteCheck::default() }
        }

        fn reply(&mut self, zxid: Zxid, error: i32, response: &Response<'_>) {
            let header = ReplyHeader { xid: Xid(1), zxid, error };
            self.tracker.on_reply(header, error, &response.to_vec(), &mut self.check);
        }

        fn create(&mut self, path: &str, zxid: Zxid) {
            self.tracker.on_request(&create(path, &[]), 1, &self.workload);
            self.reply(zxid, 0, &Response::Path(path));
        }

        fn send_delete(&mut self, path: &str) {
            self.tracker.on_request(&Request::Delete(PathVersion { path, version: -1 }), 1, &self.workload);
        }

        /// The number of losses if the run ends, and the node `exists` or not.
        fn losses(mut self, path: &str, exists: bool) -> u64 {
            self.tracker.on_end(&mut self.check);
            self.ledger.compare(path, exists.then(Stat::default).as_ref(), false);
            self.ledger.add_findings(&mut self.check);
            self.check.lost
        }
    }

    #[test]
    fn only_a_delete_with_a_known_outcome_decides_whether_a_node_must_exist() {
        let no_node = ErrorCode::NoNode.code();
        let other = ErrorCode::SessionMoved.code();
        for (error, expected) in [(Some(0), [0, 1]), (Some(no_node), [1, 0]), (Some(other), [0, 0]), (None, [0, 0])] {
            let losses = [false, true].map(|exists| {
                let mut connection = Connection::new();
                connection.create("/r/1-1", Zxid(1));
                connection.send_delete("/r/1-1");
                if let Some(error) = error {
                    connection.reply(Zxid(2), error, &Response::Empty);
                }
                connection.losses("/r/1-1", exists)
            });
            assert_eq!(losses, expected, "{error:?}");
        }
    }

    #[test]
    fn the_last_write_before_an_election_is_checked_although_the_ledger_is_full() {
        let mut connection = Connection::new();
        for number in 1..=100_000 {
            connection.create(&format!("/r/1-{number}"), Zxid::new(1, number));
        }
        connection.create("/r/1-later", Zxid::new(2, 1));

        assert_eq!(connection.check.acknowledged, 100_001);
        assert!(connection.check.checked < 50_000, "{:?}", connection.check);
        assert_eq!(connection.losses("/r/1-100000", false), 1);
    }
}
