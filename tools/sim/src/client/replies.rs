//! Checks the replies and events that a client receives against its guarantees, which [`super`] lists.
//!
//! **Not here**: the requests (`requests`).

use super::*;
use corral_machine::requests::goes_to_replica;
use corral_proto::jute::{Decoder, StrList};
use corral_proto::response::ReplyHeader;
use corral_proto::{ConnectResponse, ErrorCode, EventType, MultiResult, Stat, WatcherEvent};

impl Client {
    /// Handles a frame from the server. Returns a line for the journal if the session has changed.
    pub(in super::super) fn on_frame(&mut self, frame: &[u8]) -> Option<String> {
        if self.phase == Phase::ShakingHands {
            return Some(self.on_handshake(frame));
        }

        let mut decoder = Decoder::new(frame);
        let header = ReplyHeader::decode(&mut decoder).expect("a reply has a header");
        if header.xid == Xid::NOTIFICATION {
            let event = WatcherEvent::decode(&mut decoder).expect("an event");
            match event.kind {
                EventType::NodeChildrenChanged => self.on_child_event(event.path),
                _ => self.on_event(event.path, header.zxid),
            }
            return None;
        }

        let InFlight { xid, op, purpose, effect } = self.in_flight.pop_front().expect("R1: a reply without a request");
        assert!(header.xid == xid, "R1: request {} was answered before request {}", header.xid.0, xid.0);
        if header.zxid.0 > 0 {
            assert!(
                header.zxid >= self.last_zxid,
                "R2: a reply as of {} comes after one as of {}",
                header.zxid,
                self.last_zxid
            );
            self.last_zxid = header.zxid;
        }

        self.answers += 1;
        let error = ErrorCode::from_code(header.error);
        if let Purpose::Extended(extended) = purpose {
            extended.check(error, &mut decoder);
            self.extended_answers += 1;
            return None;
        }

        let response = match header.error {
            0 => Some(Response::decode(op, &mut decoder).expect("R1: the body of a reply to this request")),
            _ => None,
        };
        if let Some(response) = &response {
            effect.check(response);
        }

        if self.is_read_only {
            self.check_read_only_reply(op, header.zxid, error, response);
        } else if error == Some(ErrorCode::QuotaExceeded) {
            self.check_full_tree(&purpose);
        } else {
            self.check_reply(&purpose, error, response);
        }
        None
    }

    /// Handles an event for the change at `zxid`. For a change that the client missed while it was
    /// disconnected, `zxid` is -1.
    fn on_event(&mut self, path: &str, zxid: Zxid) {
        let Some(path) = SHARED.into_iter().find(|shared| *shared == path) else {
            assert!(self.wants_all, "R3: an event for {path}, which the client never watches");
            return;
        };

        let once = self.watches.remove(path).is_some();
        let persistent = self.persistent.get_mut(path);
        let is_wanted = self.wants_all || self.wants.contains(path);
        assert!(once || is_wanted, "R3: an event for {path}, which the client does not watch");
        if let Some(notified) = persistent {
            *notified = zxid.max(*notified);
        }
    }

    fn on_child_event(&mut self, path: &str) {
        Probe::ChildWatchFired.hit();
        let was_watched = path == PARENT && std::mem::take(&mut self.watches_children);
        assert!(was_watched, "R3: an event for the children of {path}, which the client does not watch");
    }

    /// Checks a list of the children of [`PARENT`].
    fn check_children(&mut self, names: StrList<'_>, stat: &Stat, watch: bool) {
        let count = names.iter().count() as i32;
        let is_consistent = count == stat.num_children && (stat.cversion - count) % 2 == 0;
        assert!(is_consistent, "R4: {PARENT} is listed with {count} children, and with {stat:?}");

        let now = stat.pzxid;
        let before = self.children_seen.replace(now).unwrap_or(Zxid::ZERO);
        assert!(now >= before, "R2: the children of {PARENT} are seen as of {now} after they were seen as of {before}");
        assert!(
            !self.watches_children || now == before,
            "R3: the children of {PARENT} are seen as of {now}, but their watch as of {before} has not fired"
        );
        self.watches_children |= watch;
    }

    fn on_handshake(&mut self, frame: &[u8]) -> String {
        let response = ConnectResponse::decode(frame).expect("a reply to the connect request");
        self.phase = Phase::Open;
        if response.session_id == SessionId::NONE {
            let gone = std::mem::replace(&mut self.session, SessionId::NONE);
            self.phase = Phase::Away;
            return format!("learns that session {gone} has expired");
        }

        let is_read_only = response.read_only == Some(true);
        assert!(self.accepts_read_only || !is_read_only, "a client got a read-only server, which it does not accept");
        let is_same = self.session == SessionId::NONE || self.is_read_only == is_read_only;
        assert!(is_same, "session {} was moved from or to a read-only server", self.session);
        self.is_read_only = is_read_only;
        self.read_only_zxid = None;

        if self.session == SessionId::NONE {
            self.sessions += 1;
            let path = format!("/own-{}-{}", self.number, self.sessions);
            self.promises.push(Promise { path, acknowledged: 0, tried: 0 });
            self.old_writes = OldWrites::default();
            self.lock = LockState::Free;
            self.reserve_requests = 0;
            self.lacks_own = false;
            self.watches.clear();
            self.watches_children = false;
            self.ephemerals.clear();
            self.wants.clear();
            self.wants_all = false;
            self.watches_again = false;
        }

        self.session = response.session_id;
        self.password = response.password;
        format!("has {}session {}", if is_read_only { "read-only " } else { "" }, self.session)
    }

    /// Checks a reply of a read-only server.
    fn check_read_only_reply(
        &mut self,
        op: OpCode,
        zxid: Zxid,
        error: Option<ErrorCode>,
        response: Option<Response<'_>>,
    ) {
        let first = *self.read_only_zxid.get_or_insert(zxid);
        assert!(zxid == first, "R2: a read-only server replies as of {zxid}, and before as of {first}");

        if op == OpCode::CloseSession {
            self.session = SessionId::NONE;
        } else {
            let is_refused = error == Some(ErrorCode::NotReadOnly);
            assert!(is_refused == goes_to_replica(op), "a read-only server replies to {op:?} with {error:?}");
        }

        if let Some(Response::Multi(results)) = response {
            check_twins(&results);
        }
    }

    /// Checks a write that the tree had no capacity for.
    fn check_full_tree(&mut self, purpose: &Purpose) {
        Probe::TreeFull.hit();
        assert!(self.settings.has_memory_limits(), "memory: {purpose:?} is refused without a limit");
        match purpose {
            Purpose::CreateOwn => self.lacks_own = true,
            Purpose::Lock(LockStep::Acquire) => {
                assert!(self.reserve_requests >= 4, "memory: session {} gets no lock in a full tree", self.session);
                self.lock = LockState::Free;
            }
            Purpose::Lock(_) | Purpose::Delete(_) | Purpose::ChangeChild(_, false) | Purpose::Close => {
                panic!("memory: a full tree refuses {purpose:?}")
            }
            _ => {}
        }
    }

    fn check_reply(&mut self, purpose: &Purpose, error: Option<ErrorCode>, response: Option<Response<'_>>) {
        let promise = self.promises.last_mut().expect("it has a session");
        let own = promise.path.clone();

        match (purpose, response) {
            (Purpose::CreateOwn, _) => {
                // An earlier connection may have created it.
                assert!(matches!(error, None | Some(ErrorCode::NodeExists)), "{own} cannot be created: {error:?}");
                promise.acknowledged = promise.acknowledged.max(1);
            }
            (Purpose::SetOwn(number), response) => {
                let exists = promise.acknowledged > 0;
                assert!(response.is_some() || !exists, "R1: {own} was created, but cannot be written: {error:?}");
                if response.is_some() {
                    promise.acknowledged = promise.acknowledged.max(*number);
                }
            }
            (Purpose::GetOwn(tried), Some(Response::Data(data, _))) => {
                let number = number(data);
                let least = promise.acknowledged;
                assert!(number.max(1) >= least, "R1: {own} is {number} after {least} was acknowledged");
                assert!(number <= *tried, "R1: {own} is {number}, but only numbers up to {tried} were written before");
                promise.acknowledged = number.max(1);
                if self.settings.has_session_guarantees() {
                    self.old_writes.check(&own, number.max(1));
                }
            }
            (Purpose::Sync(seen), Some(_)) if self.settings.has_session_guarantees() => {
                assert!(
                    self.last_zxid >= *seen,
                    "R8: a sync is answered as of {}, after {seen} was seen",
                    self.last_zxid
                );
            }
            (Purpose::Lock(step), response) => self.lock = step.outcome(self.session, response),
            (Purpose::GetOwn(_), _) => {
                assert!(promise.acknowledged == 0, "R1: {own} was created, but cannot be read: {error:?}");
            }
            (Purpose::Get(path, watch), Some(Response::Data(data, stat))) => {
                let is_its_own = data.is_some_and(|data| data.starts_with(path.as_bytes()));
                assert!(is_its_own, "R1: the reply to the request that reads {path} has the data of another node");
                self.check_node(path, Some(&stat), *watch);
            }
            (Purpose::Ephemeral, Some(Response::Path(path))) => self.ephemerals.push(path.to_owned()),
            (Purpose::FindEphemeral(path), found) => {
                assert!(found.is_some(), "sessions: {path} is gone, but its session {} lives", self.session);
            }
            (Purpose::Exists(path, watch), Some(Response::Stat(stat))) => self.check_node(path, Some(&stat), *watch),
            (Purpose::Get(path, _), None) => self.check_node(path, None, false),
            (Purpose::Exists(path, watch), None) => self.check_node(path, None, *watch),
            (Purpose::Set(path, _), Some(Response::Stat(stat)) | Some(Response::PathStat(_, stat)))
            | (Purpose::Create(path), Some(Response::PathStat(_, stat))) => self.check_node(path, Some(&stat), false),
            (Purpose::Delete(path), Some(_)) => self.check_node(path, None, false),
            (Purpose::GetTwins, Some(Response::Multi(results))) => check_twins(&results),
            (Purpose::FailingMulti, Some(Response::Multi(results))) => check_failed_multi(&results),
            (Purpose::ListChildren(watch), Some(Response::ChildrenStat(names, stat))) => {
                self.check_children(names, &stat, *watch);
            }
            (Purpose::ListChildren(_), _) => {
                assert!(self.children_seen.is_none(), "R2: {PARENT} was seen, but cannot be listed: {error:?}");
            }
            (Purpose::ChangeChild(path, _), Some(_)) => {
                assert!(!self.watches_children, "R3: {path} was changed, but the watch on its parent has not fired");
            }
            // The client may have seen an older state than the server had when it set the watch. Only changes
            // after this reply must be reported.
            (Purpose::Persist(path), Some(_)) => self.watches_from_now(&[path]),
            (Purpose::WatchAll, Some(_)) => self.watches_from_now(&SHARED),
            (Purpose::WatchAgain(persistent), Some(_)) => self.watches_from_now(persistent),
            (Purpose::Close, Some(_)) => self.session = SessionId::NONE,
            (Purpose::Reconfigure(request), Some(Response::Data(text, stat))) => {
                assert!(!request.is_invalid, "membership: the invalid request {:?} has succeeded", request.body());
                let reported = self.check_configuration(text, &stat);
                let is_wanted = request.result.as_ref().is_none_or(|wanted| wanted.has_same_members(&reported));
                assert!(is_wanted, "membership: the request {:?} has led to {:?}", request.body(), reported.lines());
            }
            (Purpose::Reconfigure(request), _) => check_refusal(request, error),
            (Purpose::GetConfig, Some(Response::Data(text, stat))) => _ = self.check_configuration(text, &stat),
            _ => {}
        }
    }

    /// Checks a reply with the contents of `/zookeeper/config`, and returns them.
    fn check_configuration(&mut self, text: Option<&[u8]>, stat: &Stat) -> Configuration {
        let reported = Configuration::parse(&String::from_utf8_lossy(text.unwrap_or_default()));
        let reported = reported.expect("membership: a reply has a valid configuration");

        let version = reported.version();
        let before = std::mem::replace(&mut self.config_version, version);
        assert!(version == stat.mzxid, "membership: configuration {version} is reported as of {}", stat.mzxid);
        assert!(version >= before, "R2: configuration {version} is seen after {before}");

        self.configurations.push(reported.clone());
        reported
    }

    fn watches_from_now(&mut self, persistent: &[&'static str]) {
        for path in persistent {
            self.persistent.entry(path).or_insert(self.last_zxid);
        }
    }

    /// Checks the state of a node in a reply. `None` means that the node does not exist.
    fn check_node(&mut self, path: &'static str, stat: Option<&Stat>, watch: bool) {
        let changed = stat.map_or(Zxid::ZERO, |stat| stat.mzxid);
        if let Some(stat) = stat {
            let seen = self.seen.entry(path).or_insert(Zxid::ZERO);
            assert!(stat.mzxid >= *seen, "R2: {path} is seen as of {} after it was seen as of {seen}", stat.mzxid);
            *seen = stat.mzxid;
        }

        if let Some(notified) = self.persistent.get(path) {
            assert!(
                changed <= *notified,
                "R3: {path} is seen as of {changed}, but its persistent watch last reported {notified}"
            );
        }
        if let Some(before) = self.watches.get(path) {
            assert!(
                *before == changed,
                "R3: {path} is seen as of {changed}, but its watch as of {before} has not fired"
            );
        }

        if watch {
            self.watches.insert(path, changed);
        }
    }
}

impl OldWrites {
    /// Checks the number that a read has found in the client's `own` node.
    fn check(&mut self, own: &str, number: u64) {
        let is_lost = self.lost.as_ref().is_some_and(|lost| lost.contains(&number));
        assert!(!is_lost, "resumption: write {number} to {own} has run after a read on a later connection");
        if number < self.newest {
            self.lost = Some(number + 1..=self.newest);
        }
    }
}

/// Checks why a change of the members was refused. A request that depends on the changes before it may have become
/// invalid.
fn check_refusal(request: &ChangeRequest, error: Option<ErrorCode>) {
    use ErrorCode::*;
    Probe::ChangeRefusedAsConcurrent.hit_if(error == Some(ReconfigInProgress));
    Probe::ChangeRefusedWithoutQuorum.hit_if(error == Some(NewConfigNoQuorum) && !request.is_invalid);

    let is_justified = match error {
        Some(ReconfigInProgress | NewConfigNoQuorum | SessionExpired | SessionMoved) => true,
        Some(BadVersion) => request.body().version != -1,
        Some(BadArguments | MarshallingError) => request.is_invalid || request.result.is_none(),
        _ => false,
    };
    assert!(is_justified, "membership: the request {:?} is refused with {error:?}", request.body());
}

fn check_twins(results: &[MultiResult<'_>]) {
    let data = results.iter().map(|result| match result {
        MultiResult::Data { data, .. } => *data,
        _ => None,
    });
    let data: Vec<_> = data.collect();
    assert!(data[0] == data[1], "R4: two nodes that are written together are read as {data:?}");
}

/// Checks the results of [`Purpose::FailingMulti`]. Its second operation fails if the twins do not exist, and its first
/// if the session has expired or moved.
fn check_failed_multi(results: &[MultiResult<'_>]) {
    use ErrorCode::{BadVersion, NoNode, RuntimeInconsistency, SessionExpired, SessionMoved};
    let error = |result: &MultiResult<'_>| match result {
        MultiResult::Error(error) => *error,
        _ => panic!("R4: an operation of a failed multi has the result {result:?}"),
    };
    let errors: Vec<Option<ErrorCode>> = results.iter().map(error).collect();

    let skipped = Some(RuntimeInconsistency);
    let is_right = Probe::MultiRolledBack.hit_if(errors == [None, None, Some(BadVersion), skipped])
        || errors == [None, Some(NoNode), skipped, skipped]
        || [SessionExpired, SessionMoved].into_iter().any(|error| errors == [Some(error), skipped, skipped, skipped]);
    assert!(is_right, "R4: a failed multi has the results {errors:?}");
}

fn number(data: Option<&[u8]>) -> u64 {
    let text = data.and_then(|data| str::from_utf8(data).ok());
    text.and_then(|text| text.parse().ok()).expect("the node contains a number")
}

/// The number in a client's own node.
pub(in super::super) fn own_number(data: Option<&[u8]>) -> u64 {
    number(data).max(1)
}
