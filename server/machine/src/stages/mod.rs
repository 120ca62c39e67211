//! The latency of writes, split into stages.
//!
//! Each stage begins where the previous one ends. So the stages of a write add up to its time in the server:
//! from the system call that read the request to the system call that wrote the reply.
//!
//! | stage | from … to |
//! |---|---|
//! | `decode` | the end of the previous request, or of the socket read → the request is decoded. Not recorded if the request had to wait or follows reads in the same chunk: this time is then part of `queue` |
//! | `queue` | waiting behind earlier requests of its chunk or connection, and the way to `core-0` |
//! | `sequence` | checked against the tree and the outstanding txns, turned into a txn, encoded into the open batch. On a learner: until the leader's proposal arrives |
//! | `log` | waiting until the batch is closed and written, and until it and everything before it is durable on this server |
//! | `quorum` | until a quorum has it (nothing in an ensemble of one). On a learner: until it knows that |
//! | `apply` | until it is in the tree, together with the other txns applied under the same lock |
//! | `reply` | until the system call that wrote the reply has returned |
//!
//! The callers read the system's clock. The processor's counter (TSC) would save 2 % of the CPU time under full load,
//! but it would be a second clock beside the one by which sessions expire.
//!
//! **Invariants**: no clock here, callers pass the times; memory is bounded by the number of proposals in
//! flight; no order of calls can end the server, because these are only measurements.
//!
//! **Not here**: which writes are remembered ([`slowest`]), latencies of the disk
//! ([`corral_engine::txnlog::log::LogHistograms`]), output (`corral_server::admin`).

pub mod background_work;
pub mod client;
pub mod distribution;
pub mod slowest;

use background_work::SideWorks;
use client::Client;
use corral_engine::histogram::{Histogram, nanos};
use corral_proto::{OpCode, Xid, Zxid};
use distribution::Distribution;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The stages of a write, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Decode,
    Queue,
    Sequence,
    Log,
    Quorum,
    Apply,
    Reply,
}

impl Stage {
    /// All stages, in order.
    pub const ALL: [Stage; 7] =
        [Stage::Decode, Stage::Queue, Stage::Sequence, Stage::Log, Stage::Quorum, Stage::Apply, Stage::Reply];

    /// The name in metrics and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Stage::Decode => "decode",
            Stage::Queue => "queue",
            Stage::Sequence => "sequence",
            Stage::Log => "log",
            Stage::Quorum => "quorum",
            Stage::Apply => "apply",
            Stage::Reply => "reply",
        }
    }
}

/// A latency histogram for each stage, in ns.
#[derive(Clone, Debug, Default)]
pub struct Stages([Histogram; 7]);

impl Stages {
    pub fn record(&mut self, stage: Stage, time: Duration, count: u64) {
        self.0[stage as usize].record_n(nanos(time), count);
    }

    pub fn add(&mut self, other: &Stages) {
        for (histogram, other_histogram) in self.0.iter_mut().zip(&other.0) {
            histogram.add(other_histogram);
        }
    }

    pub fn of(&self, stage: Stage) -> &Histogram {
        &self.0[stage as usize]
    }
}

/// A write with its time in each stage. Times of day count from the server's start.
#[derive(Clone, Debug, PartialEq)]
pub struct TimedWrite {
    pub zxid: Zxid,
    pub op: OpCode,
    pub bytes: usize,
    /// The core that has the client's connection.
    pub core: u16,
    /// The batch in which it was logged.
    pub batch: LoggedBatch,
    /// The time in each stage, in the order of [`Stage::ALL`].
    pub times: [Duration; 7],
    /// When the request was read.
    pub received: Duration,
    /// The end of its last stage. After the stage `reply`, this is when it was answered.
    pub until: Duration,
    /// What else the server did meanwhile. Known when the write is answered.
    pub beside: SideWorks,
    /// Known when its reply has reached its connection.
    pub origin: Option<WriteOrigin>,
}

/// Who has requested a write, and for what.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteOrigin {
    pub client: Arc<Client>,
    /// The path, or the first one of a multi.
    pub path: Arc<str>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoggedBatch {
    pub last: Zxid,
    pub txns: u32,
    pub bytes: usize,
}

impl TimedWrite {
    /// Ends `stage` at `now`. Returns the time in it.
    pub fn end(&mut self, stage: Stage, now: Duration) -> Duration {
        let time = now.saturating_sub(self.until);
        self.times[stage as usize] = time;
        self.until = now;
        time
    }

    pub fn total(&self) -> Duration {
        self.until.saturating_sub(self.received)
    }
}

/// Tracks the writes that are sequenced and not yet applied.
#[derive(Debug, Default)]
pub struct Timeline {
    stages: Stages,
    /// On a learner, the writes that wait for their proposal, each with its number on the link.
    forwarded: VecDeque<(Xid, TimedWrite)>,
    writes: VecDeque<TimedWrite>,
    /// How many writes at the front of `writes` are durable on this server, and how many are committed.
    durable: usize,
    committed: usize,
    /// The batches of `writes` that were submitted to the disk.
    batches: VecDeque<LoggedBatch>,
    /// For each batch, how long the first write in it had waited when it was submitted.
    waited: Distribution,
    /// For each core, the slowest of its writes that were applied since [`Timeline::take_slowest`].
    slowest: Vec<Option<Box<TimedWrite>>>,
}

impl Timeline {
    /// A write became a txn. Its first stages, up to `sequence`, are over.
    pub fn sequenced(&mut self, write: TimedWrite) {
        for stage in [Stage::Queue, Stage::Sequence] {
            self.stages.record(stage, write.times[stage as usize], 1);
        }
        self.writes.push_back(write);
    }

    /// A write was forwarded to the leader with this `number`. Its stage `sequence` has begun.
    pub fn forwarded(&mut self, number: Xid, write: TimedWrite) {
        self.forwarded.push_back((number, write));
    }

    /// The leader has proposed that write. Earlier ones that it has left out are not measured.
    pub fn proposed(&mut self, number: Xid, zxid: Zxid, now: Duration) {
        let Some(index) = self.forwarded.iter().position(|(waiting, _)| *waiting == number) else { return };
        let (_, mut write) = self.forwarded.drain(..=index).next_back().expect("it was found");
        write.zxid = zxid;
        write.end(Stage::Sequence, now.max(write.until));
        self.sequenced(write);
    }

    /// A batch was submitted to the disk at `now`.
    pub fn submitted(&mut self, batch: LoggedBatch, now: Duration) {
        let before = self.batches.back().map_or(Zxid::ZERO, |before| before.last);
        let first = self.writes.partition_point(|write| write.zxid <= before);
        if let Some(first) = self.writes.get(first)
            && first.zxid <= batch.last
        {
            self.waited.time(now.saturating_sub(first.until));
        }

        // A learner logs batches without any write of its own clients.
        if !self.writes.is_empty() {
            self.batches.push_back(batch);
        }
    }

    /// All txns up to `upto` are durable on this server.
    pub fn durable(&mut self, upto: Zxid, now: Duration) {
        for write in self.writes.range_mut(self.durable..).take_while(|write| write.zxid <= upto) {
            let latency = write.end(Stage::Log, now);
            self.stages.record(Stage::Log, latency, 1);
            self.durable += 1;
        }
    }

    /// All txns up to `upto` are committed.
    pub fn committed(&mut self, upto: Zxid, now: Duration) {
        if self.writes.get(self.committed).is_none_or(|next| next.zxid > upto) {
            return;
        }

        // The other members may have formed the quorum before this server's disk finished. The rest of the
        // disk write then delays nobody, so the `log` stage ends here.
        self.durable(upto, now);

        let mut latencies = EqualLatencies::default();
        for write in self.writes.range_mut(self.committed..).take_while(|write| write.zxid <= upto) {
            let latency = write.end(Stage::Quorum, now);
            latencies.count(&mut self.stages, Stage::Quorum, latency);
            self.committed += 1;
        }
        latencies.flush(&mut self.stages, Stage::Quorum);
    }

    /// All txns up to `upto` are in the tree, so they are committed, too.
    pub fn applied(&mut self, upto: Zxid, now: Duration) {
        self.committed(upto, now);

        let mut latencies = EqualLatencies::default();
        while self.committed > 0
            && let Some(mut write) = self.writes.pop_front_if(|write| write.zxid <= upto)
        {
            self.committed -= 1;
            self.durable -= 1;
            let latency = write.end(Stage::Apply, now);
            latencies.count(&mut self.stages, Stage::Apply, latency);
            self.keep_if_slowest(write);
        }
        latencies.flush(&mut self.stages, Stage::Apply);

        while self.batches.front().is_some_and(|batch| batch.last <= upto) {
            self.batches.pop_front();
        }
    }

    /// Keeps a write that was just applied, if it is the slowest one of its core.
    fn keep_if_slowest(&mut self, mut write: TimedWrite) {
        let core = usize::from(write.core);
        if core >= self.slowest.len() {
            self.slowest.resize(core + 1, None);
        }

        // They all end now, so the slowest one is the one that came first.
        if self.slowest[core].as_ref().is_none_or(|slowest| write.received < slowest.received) {
            let batch = self.batches.iter().find(|batch| write.zxid <= batch.last);
            write.batch = batch.copied().unwrap_or_default();
            self.slowest[core] = Some(Box::new(write));
        }
    }

    /// Takes the slowest write of `core` that was applied since the last call.
    pub fn take_slowest(&mut self, core: usize) -> Option<Box<TimedWrite>> {
        self.slowest.get_mut(core)?.take()
    }

    /// Drops all writes in flight. Called when this member stops leading or following: nobody waits for these
    /// writes any more.
    pub fn clear(&mut self) {
        self.forwarded.clear();
        self.writes.clear();
        self.batches.clear();
        self.durable = 0;
        self.committed = 0;
    }

    pub fn stages(&self) -> &Stages {
        &self.stages
    }

    /// For each batch, how long the first write in it had waited when it was submitted, in µs.
    pub fn waited(&self) -> &Distribution {
        &self.waited
    }
}

/// Writes that finish a stage together often have the same latency. They are recorded in one call.
#[derive(Default)]
struct EqualLatencies {
    time: Duration,
    count: u64,
}

impl EqualLatencies {
    fn count(&mut self, stages: &mut Stages, stage: Stage, time: Duration) {
        if time != self.time {
            self.flush(stages, stage);
            self.time = time;
        }
        self.count += 1;
    }

    fn flush(&mut self, stages: &mut Stages, stage: Stage) {
        if self.count > 0 {
            stages.record(stage, self.time, std::mem::take(&mut self.count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn us(us: u64) -> Duration {
        Duration::from_micros(us)
    }

    /// A write that was sequenced at `until`.
    pub(super) fn write(zxid: Zxid, queue: Duration, sequence: Duration, until: Duration) -> TimedWrite {
        let received = until - queue - sequence;
        let mut times = [Duration::ZERO; 7];
        (times[Stage::Queue as usize], times[Stage::Sequence as usize]) = (queue, sequence);
        TimedWrite {
            zxid,
            op: OpCode::SetData,
            bytes: 100,
            core: 0,
            batch: LoggedBatch::default(),
            times,
            received,
            until,
            beside: SideWorks::default(),
            origin: None,
        }
    }

    #[test]
    fn the_stages_of_a_write_add_up_to_its_time() {
        let mut timeline = Timeline::default();
        timeline.sequenced(write(Zxid(1), us(3), us(2), us(10)));
        timeline.sequenced(write(Zxid(2), us(4), us(1), us(11)));
        timeline.durable(Zxid(1), us(110));
        timeline.durable(Zxid(2), us(211));
        timeline.committed(Zxid(2), us(250));
        timeline.applied(Zxid(2), us(253));
        let sum = |stage| timeline.stages().of(stage).summary().sum / 1000.0;
        let all: f64 = Stage::ALL.into_iter().map(sum).sum();
        // The writes begin at 5 and 6 µs, and both are applied at 253 µs.
        assert!((all - 495.0).abs() < 5.0, "{all}");
        assert!((sum(Stage::Log) - 300.0).abs() < 3.0);
        assert!((sum(Stage::Quorum) - 179.0).abs() < 2.0);
        assert!(timeline.writes.is_empty());
        assert_eq!((timeline.durable, timeline.committed), (0, 0));
    }

    #[test]
    fn a_forwarded_write_is_in_the_stage_sequence_until_its_proposal_arrives() {
        let mut timeline = Timeline::default();
        for number in [7, 8] {
            timeline.forwarded(Xid(number), write(Zxid::ZERO, us(3), us(0), us(10)));
        }
        timeline.proposed(Xid(0), Zxid(1), us(20));
        timeline.proposed(Xid(8), Zxid(2), us(50));
        timeline.durable(Zxid(2), us(150));
        timeline.committed(Zxid(2), us(170));
        timeline.applied(Zxid(2), us(171));

        assert_eq!(timeline.take_slowest(0).unwrap().times, [0, 3, 40, 100, 20, 1, 0].map(us));
        assert!(timeline.forwarded.is_empty());
    }

    #[test]
    fn the_slowest_write_of_each_core_is_found() {
        let mut timeline = Timeline::default();
        for (zxid, core, queue) in [(Zxid(1), 0, us(1)), (Zxid(2), 1, us(2)), (Zxid(3), 0, us(5)), (Zxid(4), 1, us(9))]
        {
            timeline.sequenced(TimedWrite { core, ..write(zxid, queue, us(1), us(10)) });
        }
        for (last, txns) in [(2, 2), (4, 2)] {
            timeline.submitted(LoggedBatch { last: Zxid(last), txns, bytes: 4096 }, us(10 + last as u64));
        }
        // Both begin with a write that was sequenced at 10 µs.
        assert_eq!([0.0, 1.0].map(|quantile| timeline.waited().quantile(quantile)), [2, 4]);
        timeline.committed(Zxid(4), us(100));
        timeline.applied(Zxid(3), us(110));
        let [first, second] = [0, 1].map(|core| timeline.take_slowest(core).unwrap());
        assert_eq!((first.zxid, first.batch.last, first.total()), (Zxid(3), Zxid(4), us(106)));
        assert_eq!((second.zxid, second.batch.last, second.total()), (Zxid(2), Zxid(2), us(103)));
        assert_eq!(first.times.iter().sum::<Duration>(), first.total());
        assert_eq!((timeline.take_slowest(1), timeline.take_slowest(7)), (None, None));
        timeline.applied(Zxid(4), us(120));
        assert_eq!(timeline.take_slowest(1).unwrap().zxid, Zxid(4));
        assert!(timeline.batches.is_empty());
    }

    #[test]
    fn a_quorum_may_be_faster_than_the_local_disk() {
        let mut timeline = Timeline::default();
        timeline.sequenced(write(Zxid(1), us(0), us(1), us(10)));
        timeline.committed(Zxid(1), us(20));
        timeline.applied(Zxid(1), us(21));
        timeline.durable(Zxid(1), us(90));
        let counts = Stage::ALL.map(|stage| timeline.stages().of(stage).count());
        assert_eq!(counts, [0, 1, 1, 1, 1, 1, 0]);
    }

    /// A leader loses its followers and is elected again. A write of its first term is applied before the second term
    /// has committed anything.
    #[test]
    fn a_write_may_be_applied_before_its_commit_is_reported() {
        let mut timeline = Timeline::default();
        for zxid in 1..=3 {
            timeline.sequenced(write(Zxid(zxid), us(0), us(1), us(10)));
        }
        timeline.committed(Zxid(1), us(20));
        timeline.applied(Zxid(2), us(30));
        assert_eq!([Stage::Log, Stage::Quorum, Stage::Apply].map(|stage| timeline.stages().of(stage).count()), [2; 3]);
        timeline.clear();
        timeline.applied(Zxid(3), us(40));
        timeline.sequenced(write(Zxid(4), us(0), us(1), us(50)));
        timeline.applied(Zxid(4), us(60));
        assert_eq!(timeline.stages().of(Stage::Apply).count(), 3);
    }

    #[test]
    fn writes_that_finish_a_stage_together_are_counted_individually() {
        let mut timeline = Timeline::default();
        for zxid in 1..=100 {
            timeline.sequenced(write(Zxid(zxid), us(0), us(1), us(zxid as u64)));
        }
        timeline.committed(Zxid(60), us(500));
        timeline.applied(Zxid(60), us(600));
        timeline.committed(Zxid(100), us(700));
        timeline.applied(Zxid(100), us(900));
        let apply = timeline.stages().of(Stage::Apply).summary();
        assert_eq!(apply.count, 100);
        assert!((apply.sum / 1e3 - (60.0 * 100.0 + 40.0 * 200.0)).abs() < 140.0, "{apply:?}");
    }
}
