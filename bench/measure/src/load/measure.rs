//! Counters of a load: what became of every request that was due inside the measured window.
//!
//! A request counts if it *was due* inside the window, whenever its reply comes. One that is still waiting when the run
//! ends is recorded with its wait so far, because leaving it out would hide the worst cases. Throughput counts the
//! replies that *came* inside the window.
//!
//! **Invariants**: every request that was due inside the window is counted once, for its operation. A refused or lost
//! one is no latency sample. Recording allocates only once for each interval, operation and server.
//! Latencies are in nanoseconds with three significant digits. Only the report converts them.
//!
//! **Not here**: the clock, formatting.

use super::answer_gaps::{Silence, Unresponsiveness};
use super::epochs::Epochs;
use super::intervals::{Interval, IntervalRecorder, Window};
use super::server_tally::ServerTally;
use super::stalls::Waits;
use super::workload::{Operation, OperationId};
use super::write_check::WriteCheck;
use crate::statistics::histogram::{histogram, text};
use corral_proto::{ErrorCode, Zxid};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
pub struct InFlight {
    /// When it was due.
    pub intended: u64,
    pub sent: u64,
    pub xid: i32,
    pub operation: OperationId,
}

/// A reply that does not belong to the oldest request in flight.
#[derive(Debug, PartialEq, Eq)]
pub struct UnexpectedReply {
    /// `None` if no request is in flight.
    pub expected_xid: Option<i32>,
}

/// What became of the requests that were due inside the window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Requests {
    /// All of them. The other numbers add up to this one.
    pub due: u64,
    /// Answered without an error.
    pub answered: u64,
    /// Answered with an error.
    pub refused: u64,
    /// In flight on a connection that was lost.
    pub lost: u64,
    /// Sent, but not answered when the run ended. Also watch events that did not come.
    pub unanswered: u64,
    /// Not even sent when the run ended, because too many others were in flight. Only in an open loop.
    pub unsent: u64,
}

impl Requests {
    pub fn errors(&self) -> u64 {
        self.refused.saturating_add(self.lost).saturating_add(self.unanswered)
    }

    fn add(&mut self, other: &Requests) {
        let Requests { due, answered, refused, lost, unanswered, unsent } = other;
        self.due += due;
        self.answered += answered;
        self.refused += refused;
        self.lost += lost;
        self.unanswered += unanswered;
        self.unsent += unsent;
    }
}

pub type Kinds = BTreeMap<String, u64>;

/// How a load thread spent the window.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ThreadTime {
    pub cpu_ns: u64,
    /// Time in which it was ready to run but had no core; `None` if the kernel does not say.
    pub core_wait_ns: Option<u64>,
}

impl ThreadTime {
    /// The difference to an earlier reading.
    pub fn since(self, before: ThreadTime) -> ThreadTime {
        let core_wait_ns = self.core_wait_ns.zip(before.core_wait_ns).map(|(now, before)| now - before);
        ThreadTime { cpu_ns: self.cpu_ns - before.cpu_ns, core_wait_ns }
    }
}

/// The counters of one operation, or of several together.
#[derive(Debug, Serialize, Deserialize)]
pub struct OperationTally {
    pub requests: Requests,
    pub errors: Kinds,
    /// From the moment when a request was due.
    #[serde(with = "text")]
    pub latencies: Histogram<u64>,
    /// From the moment of sending. It stays empty in a closed loop, where it would be the same.
    #[serde(with = "text")]
    pub from_send: Histogram<u64>,
    /// In an open loop, the time from when a request was due and its connection could take it until it was sent.
    #[serde(with = "text")]
    pub lateness: Histogram<u64>,
}

impl Default for OperationTally {
    fn default() -> OperationTally {
        OperationTally {
            requests: Requests::default(),
            errors: Kinds::new(),
            latencies: histogram(),
            from_send: histogram(),
            lateness: histogram(),
        }
    }
}

impl OperationTally {
    pub fn add(&mut self, other: &OperationTally) {
        self.requests.add(&other.requests);
        add_counts(&mut self.errors, &other.errors);
        self.latencies += &other.latencies;
        self.from_send += &other.from_send;
        self.lateness += &other.lateness;
    }

    fn miss_events(&mut self, count: u64) {
        self.requests.due += count;
        self.requests.unanswered += count;
        *self.errors.entry("missing_event".to_owned()).or_default() += count;
    }
}

/// The counters of one thread, or of all threads together.
#[derive(Debug, Serialize, Deserialize)]
pub struct Tally {
    window: Window,
    open_loop: bool,
    /// In the order of their first requests.
    operations: Vec<(OperationId, OperationTally)>,
    /// The events of the watches that reads have set. They are not part of the throughput or the overall latency.
    pub triggered: OperationTally,
    /// Latency of the refused requests.
    #[serde(with = "text")]
    pub refused: Histogram<u64>,
    /// When the requests were due that waited long.
    pub waits: Waits,
    /// Replies without an error that came inside the window.
    pub completed: u64,
    /// Those of them whose request was due before the window.
    pub carried_over: u64,
    /// When those replies came.
    pub silence: Silence,

    /// Replies with an error that counts as an answer ([`Tally::expected`]).
    pub expected: Kinds,
    /// Lost connections and failed attempts to connect, inside the window.
    pub connection_errors: Kinds,
    /// Lost connections, at any time of the run.
    pub reconnects: u64,
    /// True if a client was still trying to reconnect when the run ended.
    pub ended_disconnected: bool,
    /// One entry for each load thread.
    pub threads: Vec<ThreadTime>,
    /// The counters of each server, in the order of the hosts. Empty if there is only one.
    pub servers: Vec<ServerTally>,
    /// The gaps of the only server, which needs no other counters of its own.
    pub single_server_gaps: Unresponsiveness,
    pub epochs: Epochs,
    pub writes: WriteCheck,
    /// The index that [`Tally::select_server`] has set.
    #[serde(skip)]
    selected_server: usize,
    #[serde(skip)]
    intervals: IntervalRecorder,
}

impl Tally {
    /// Creates empty counters. `interval` is the length of an [`Interval`] in ns.
    pub fn new(window: Window, open_loop: bool, interval: u64) -> Tally {
        Tally {
            window,
            open_loop,
            operations: Vec::new(),
            triggered: OperationTally::default(),

            refused: histogram(),
            waits: Waits::new(window.from, window.end),
            completed: 0,
            carried_over: 0,
            silence: Silence::new(window.from, window.end),
            expected: Kinds::new(),
            connection_errors: Kinds::new(),
            reconnects: 0,
            ended_disconnected: false,
            threads: Vec::new(),
            servers: Vec::new(),
            single_server_gaps: Unresponsiveness::new(window.from, window.end),
            epochs: Epochs::default(),
            writes: WriteCheck::default(),
            selected_server: 0,
            intervals: IntervalRecorder::new(window, interval),
        }
    }

    /// Attributes everything that is counted from now on to the host with this index.
    pub fn select_server(&mut self, index: usize) {
        if index >= self.servers.len() {
            self.servers.resize_with(index + 1, || ServerTally::new(self.window));
        }
        self.selected_server = index;
    }

    fn operation(&mut self, id: OperationId) -> &mut OperationTally {
        let index = self.operations.iter().position(|(known, _)| *known == id).unwrap_or_else(|| {
            self.operations.push((id, OperationTally::default()));
            self.operations.len() - 1
        });
        &mut self.operations[index].1
    }

    /// Counts a request of the window as due, and returns the counters of its operation.
    fn due(&mut self, request: &InFlight) -> &mut OperationTally {
        let operation = self.operation(request.operation);
        operation.requests.due += 1;
        operation
    }

    pub fn sum(&self, is_selected: &dyn Fn(OperationId) -> bool) -> OperationTally {
        let mut sum = OperationTally::default();
        for (_, operation) in self.operations.iter().filter(|(id, _)| is_selected(*id)) {
            sum.add(operation);
        }
        sum
    }

    pub fn latencies(&self) -> impl Iterator<Item = (Operation, &Histogram<u64>)> {
        self.operations.iter().map(|(id, operation)| (id.kind, &operation.latencies))
    }

    fn server(&mut self) -> Option<&mut ServerTally> {
        self.servers.get_mut(self.selected_server)
    }

    pub fn gaps(&mut self) -> &mut Unresponsiveness {
        match self.servers.get_mut(self.selected_server) {
            Some(server) => &mut server.gaps,
            None => &mut self.single_server_gaps,
        }
    }

    /// Records that a request has waited for the selected server until `now`.
    fn record_wait(&mut self, request: &InFlight, now: u64) {
        // A contender for a lock also waits for other clients, so its recipe records each request separately.
        if request.operation.kind != Operation::Lock {
            self.gaps().on_wait(request.sent, now);
        }
    }

    /// Counts a request that got no reply for the selected server.
    fn count_missing_reply(&mut self, request: &InFlight, now: u64) {
        self.record_wait(request, now);

        let is_measured = self.window.contains(request.intended);
        if let Some(server) = self.server() {
            server.errors += u64::from(is_measured);
        }
    }

    /// Records that the selected server has replied, with or without an error.
    fn record_reply(&mut self, request: &InFlight, now: u64) {
        self.record_wait(request, now);
        self.gaps().on_reply(now);
    }

    #[inline]
    pub fn on_zxid(&mut self, zxid: Zxid, now: u64) {
        self.epochs.observe(zxid, now as i64 - self.window.from as i64);
    }

    /// Counts a reply without an error.
    pub fn answered(&mut self, request: &InFlight, now: u64) {
        self.record_reply(request, now);
        if self.window.contains(now) {
            self.completed += 1;
            self.carried_over += u64::from(request.intended < self.window.from);
            self.silence.on_reply(now);
        }
        self.intervals.at(now).replies += u64::from(now < self.window.end);

        if self.window.contains(request.intended) {
            self.due(request).requests.answered += 1;
            self.record_latency(request, now);
        } else if now < self.window.from {
            // The warm-up allocates the counters, and appears in the live line.
            self.operation(request.operation);
            self.intervals.at(now).latencies.saturating_record(now.saturating_sub(request.intended));
        }
    }

    /// Counts a reply with an error that is as good as a reply without one.
    pub fn expected(&mut self, request: &InFlight, code: i32, now: u64) {
        self.answered(request, now);
        if self.window.contains(request.intended) {
            count(&mut self.expected, &code_kind(code));
        }
    }

    /// Counts the watch event for a node whose creation was due so long after the start of the load.
    pub fn event(&mut self, due: u64, now: u64) {
        let due = self.window.begin.saturating_add(due);
        self.answered(&InFlight { intended: due, sent: due, xid: 0, operation: Operation::Event.into() }, now);
    }

    /// Counts the event of a read's watch. `cause` is when the write was sent that triggered it, if that is known.
    pub(crate) fn watch_fired(&mut self, cause: Option<u64>, at: u64) {
        if self.window.contains(cause.unwrap_or(at)) {
            self.triggered.requests.due += 1;
            self.triggered.requests.answered += 1;
            if let Some(sent) = cause {
                self.triggered.latencies.saturating_record(at.saturating_sub(sent));
            }
        }
    }

    /// Counts a watch that did not fire for a write that was sent at `cause`.
    pub(crate) fn watch_missed(&mut self, cause: u64) {
        if self.window.contains(cause) {
            self.triggered.miss_events(1);
        }
    }

    /// Counts the events that did not come, if each of `watchers` connections was to get one for every created
    /// node. This is a lower bound if creates were applied without an acknowledgement.
    pub fn missing_events(&mut self, watchers: u64) {
        let answered = |kind| self.sum(&|id| id.kind == kind).requests.answered;
        let missing = (answered(Operation::Create) * watchers).saturating_sub(answered(Operation::Event));
        if missing > 0 {
            self.operation(Operation::Event.into()).miss_events(missing);
        }
    }

    pub fn refused(&mut self, request: &InFlight, code: i32, now: u64) {
        self.record_reply(request, now);
        self.intervals.at(now).errors += 1;

        if self.window.contains(request.intended) {
            self.due(request).requests.refused += 1;
            self.refused.saturating_record(now.saturating_sub(request.intended));
            count(&mut self.operation(request.operation).errors, &code_kind(code));
            if let Some(server) = self.server() {
                server.requests += 1;
                server.errors += 1;
            }
        }
    }

    /// Counts a request whose connection was lost because of an error of this `kind`.
    pub fn lost(&mut self, request: &InFlight, kind: &str, now: u64) {
        self.count_missing_reply(request, now);
        self.intervals.at(now).errors += 1;

        if self.window.contains(request.intended) {
            self.due(request).requests.lost += 1;
            if let Some(server) = self.server() {
                server.requests += 1;
            }
            count(&mut self.operation(request.operation).errors, kind);
        }
    }

    /// Counts a request that is still in flight when the run ends.
    pub fn unanswered(&mut self, request: &InFlight, now: u64) {
        self.count_missing_reply(request, now);
        if self.window.contains(request.intended) {
            self.intervals.at(now).errors += 1;
            self.due(request).requests.unanswered += 1;
            self.record_latency(request, now);
            count(&mut self.operation(request.operation).errors, "unanswered");
        }
    }

    /// Counts requests that were due at `intended`, and that an open loop could not send until `now`. Each is
    /// recorded with the time that it has waited so far, which is a lower bound for its real latency.
    pub fn unsent(&mut self, intended: u64, operation: OperationId, count: u64, now: u64) {
        if self.window.contains(intended) {
            let waited = now.saturating_sub(intended);
            self.operation(operation).latencies.saturating_record_n(waited, count);
            self.intervals.at(now).latencies.saturating_record_n(waited, count);
            self.waits.record(intended, waited);

            self.operation(operation).requests.add(&Requests { due: count, unsent: count, ..Requests::default() });
            if let Some(server) = self.server() {
                server.record(operation.kind, waited, count);
            }
        }
    }

    #[inline]
    pub fn late(&mut self, request: &InFlight, by: u64) {
        if self.open_loop && self.window.contains(request.intended) {
            self.operation(request.operation).lateness.saturating_record(by);
        }
    }

    /// Counts the loss of a connection whose handshake was complete.
    pub(crate) fn connection_lost(&mut self) {
        self.reconnects += 1;
        if let Some(server) = self.server() {
            server.reconnects += 1;
        }
    }

    /// Counts a lost connection or a failed attempt to connect.
    pub(crate) fn connection_failed(&mut self, kind: &str, now: u64) {
        if self.window.contains(now) {
            count(&mut self.connection_errors, kind);
            if let Some(server) = self.server() {
                server.connection_errors += 1;
            }
        }
    }

    #[inline]
    fn record_latency(&mut self, request: &InFlight, now: u64) {
        let latency = now.saturating_sub(request.intended);
        self.operation(request.operation).latencies.saturating_record(latency);
        self.intervals.at(now).latencies.saturating_record(latency);
        self.waits.record(request.intended, latency);

        if let Some(server) = self.server() {
            server.record(request.operation.kind, latency, 1);
        }
        if self.open_loop && request.operation.kind != Operation::Event {
            self.operation(request.operation).from_send.saturating_record(now.saturating_sub(request.sent));
        }
    }

    /// The intervals that ended before `now` and have not been returned yet.
    pub fn past_intervals(&mut self, now: u64) -> Vec<Interval> {
        self.intervals.past(now)
    }

    pub fn cut(&mut self, end: u64) {
        self.window.end = self.window.end.min(end);
        self.silence.cut(end);
    }

    /// Adds the counters of another thread, without its intervals.
    pub fn add(&mut self, other: &Tally) {
        for (id, operation) in &other.operations {
            self.operation(*id).add(operation);
        }
        self.triggered.add(&other.triggered);

        self.refused += &other.refused;

        add_counts(&mut self.expected, &other.expected);
        add_counts(&mut self.connection_errors, &other.connection_errors);

        self.waits.add(&other.waits);
        self.completed += other.completed;
        self.carried_over += other.carried_over;
        self.silence.add(&other.silence);
        self.single_server_gaps.add(&other.single_server_gaps);
        self.reconnects += other.reconnects;
        self.ended_disconnected |= other.ended_disconnected;
        self.threads.extend(&other.threads);
        self.epochs.add(&other.epochs);
        self.writes.add(&other.writes);

        for (index, server) in other.servers.iter().enumerate() {
            self.select_server(index);
            self.servers[index].add(server);
        }
    }
}

fn add_counts(kinds: &mut Kinds, other: &Kinds) {
    for (kind, count) in other {
        *kinds.entry(kind.clone()).or_default() += count;
    }
}

fn count(kinds: &mut Kinds, kind: &str) {
    if let Some(count) = kinds.get_mut(kind) {
        *count += 1;
    } else {
        kinds.insert(kind.to_owned(), 1);
    }
}

/// The name under which an error code of the server is counted, in snake case.
fn code_kind(code: i32) -> String {
    let Some(error) = ErrorCode::from_code(code) else { return format!("code_{code}") };
    let mut kind = String::new();
    let mut previous = '_';
    for letter in error.name().chars() {
        if letter.is_uppercase() && previous.is_lowercase() {
            kind.push('_');
        }
        kind.push(letter.to_ascii_lowercase());
        previous = letter;
    }
    kind
}

#[cfg(test)]
mod tests {
    use super::super::plan::{Arrivals, Plan, Schedule};
    use super::*;

    const WINDOW: Window = Window { begin: 0, from: 1_000, end: 2_000 };

    fn request(intended: u64) -> InFlight {
        InFlight { intended, sent: intended + 10, xid: 1, operation: Operation::Set.into() }
    }

    fn tally() -> Tally {
        Tally::new(WINDOW, true, 500)
    }

    #[test]
    fn latency_counts_by_due_time_and_throughput_by_reply_time() {
        let mut tally = tally();
        tally.answered(&request(900), 1_100); // sent during warm-up, answered inside
        tally.answered(&request(1_500), 1_600);
        tally.answered(&request(1_900), 2_500); // answered while draining
        tally.answered(&request(10), 20);
        assert_eq!((tally.completed, tally.carried_over), (2, 1));
        let set = &tally.sum(&|_| true).latencies;
        assert_eq!((set.len(), set.min(), set.max()), (2, 100, 600));
        let from_send = tally.sum(&|_| true).from_send;
        assert_eq!((from_send.len(), from_send.min()), (2, 90));
    }

    #[test]
    fn every_request_that_was_due_is_counted_with_its_end() {
        let mut tally = tally();
        tally.answered(&request(1_100), 1_200);
        tally.refused(&request(1_200), -101, 1_210);
        tally.lost(&request(1_300), "connection_loss", 1_900);
        tally.unanswered(&request(1_400), 3_400);
        for before in [100, 999, 2_000] {
            tally.lost(&request(before), "connection_loss", 1_900);
        }
        let mut sum = Tally::new(WINDOW, true, 500);
        sum.add(&tally);
        sum.add(&tally);
        let expected = Requests { due: 8, answered: 2, refused: 2, lost: 2, unanswered: 2, unsent: 0 };
        assert_eq!(sum.sum(&|_| true).requests, expected);
        let kinds = [("connection_loss", 2), ("no_node", 2), ("unanswered", 2)];
        assert_eq!(sum.sum(&|_| true).errors, kinds.map(|(kind, count)| (kind.to_owned(), count)).into());
        let set = &sum.sum(&|_| true).latencies;
        assert_eq!((set.len(), set.max() / 10), (4, 200), "a lost request is no sample, and a waiting one is");
        assert_eq!((sum.refused.len(), sum.refused.max()), (2, 10), "a quick refusal does not improve the latency");
    }

    #[test]
    fn the_intervals_have_the_same_latencies_as_the_whole() {
        let mut tally = tally();
        tally.answered(&request(900), 1_001);
        tally.answered(&request(1_400), 1_499);
        tally.answered(&request(1_450), 1_700);
        tally.lost(&request(1_300), "connection_loss", 1_999);
        tally.unanswered(&request(1_600), 2_600);
        let mut sum = histogram();
        let mut replies = 0;
        for interval in tally.past_intervals(9_999).iter().filter(|interval| interval.from >= WINDOW.from) {
            sum.add(&interval.latencies).unwrap();
            replies += interval.replies;
        }
        assert_eq!(sum, tally.sum(&|_| true).latencies);
        assert_eq!(replies, tally.completed);
    }

    #[test]
    fn unsent_requests_are_recorded_with_the_time_they_waited() {
        let mut tally = tally();
        let mut plan = Plan::Open(Schedule::new(Arrivals::Constant, 1e7, 0, 1, 0, 0));
        while plan.take(1_499, WINDOW.end).is_some() {}
        plan.backlog(WINDOW.end, |due, count| tally.unsent(due, Operation::Get.into(), count, 5_000));
        let get = &tally.sum(&|_| true).latencies;
        assert_eq!((tally.sum(&|_| true).requests.unsent, get.len()), (5, 5));
        assert!(get.max().abs_diff(3_500) <= 3, "{}", get.max());
    }

    #[test]
    fn error_codes_have_names() {
        assert_eq!(code_kind(-101), "no_node");
        assert_eq!(code_kind(-114), "invalid_acl");
        assert_eq!(code_kind(-99), "code_-99");
    }

    #[test]
    fn the_counters_of_each_server_survive_the_exchange_between_workers() {
        let mut worker = tally();
        worker.select_server(0);
        worker.answered(&request(1_100), 1_200);
        worker.select_server(2);
        worker.refused(&request(1_200), -101, 1_210);
        worker.lost(&request(1_300), "connection_loss", 1_900);
        worker.unsent(1_400, Operation::Get.into(), 3, 5_000);

        let mut sum = tally();
        sum.add(&worker);
        sum.add(&serde_json::from_str(&serde_json::to_string(&worker).unwrap()).unwrap());

        let counts: Vec<_> = sum.servers.iter().map(|server| (server.requests, server.errors)).collect();
        assert_eq!(counts, [(2, 0), (0, 0), (10, 4)]);
    }
}
