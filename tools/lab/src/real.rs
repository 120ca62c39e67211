//! Runs the members of one protocol as threads, with the engine's log on a real disk, and measures one client.
//!
//! Each member has two threads: one runs the protocol, one writes the log. While a flush is in progress, records
//! collect, and the next flush writes them together (group commit). Messages between members go over queues in memory,
//! so the results reflect the disk and the protocol, not a network. All logs are in the same directory.
//!
//! **Not here**: restarts. They are simulated (`simulation`).

#![expect(clippy::disallowed_methods, reason = "this measures time, on real threads")]

use crate::member::{Answer, Id, Input, Instance, MemberConfig, Output, OutputOf, Protocol, Write};
use corral_engine::disk::WriteMode;
use corral_engine::disk::device::Device;
use corral_engine::histogram::Histogram;
use corral_engine::txnlog::{Log, LogOptions, recover};
use corral_proto::{SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(20);
const TIMEOUT_TICKS: u32 = 50;
/// Longer than any election and any flush on a disk that works.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The requests in flight when throughput is measured.
pub const OUTSTANDING: usize = 64;
/// More registers than requests in flight, so that no transaction waits for another one's lock.
const REGISTERS: u32 = 4096;
/// Each record has at least the size of a small write of a client.
const RECORD: usize = 100;

/// What one client sees.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Metrics {
    /// Median latency with one request in flight, in µs.
    pub p50_us: f64,
    pub p99_us: f64,
    /// Committed writes per second with [`OUTSTANDING`] requests in flight.
    pub writes_per_second: f64,
}

enum InboxMessage<M> {
    Input(Input<M>),
    Stop,
}

enum ClientEvent {
    LogIsOpen,
    Answer(Write, Answer),
    Failed(String),
}

/// Measures a protocol for two times `time`, with the logs in new directories inside `dir`.
pub fn measure<P>(dir: &Path, members: u8, time: Duration) -> Result<Metrics, String>
where
    P: Protocol + Send,
    P::Message: Send,
{
    thread::scope(|scope| {
        let (events, client) = channel();
        let (inboxes, receivers): (Vec<_>, Vec<_>) =
            (0..members).map(|_| channel::<InboxMessage<P::Message>>()).unzip();

        let mut logs = Vec::new();
        for (inbox, id) in inboxes.iter().cloned().zip(1..) {
            let (records, appended) = channel::<String>();
            let dir = dir.join(format!("member-{id}"));
            let events = events.clone();
            scope.spawn(move || {
                let durable = |records| _ = inbox.send(InboxMessage::Input(Input::Durable(records)));
                if let Err(why) = write_log(&dir, &appended, &events, durable) {
                    let _ = events.send(ClientEvent::Failed(why));
                }
            });
            logs.push(records);
        }

        // Each log reports that it is open, or that it has failed.
        for _ in 0..members {
            if let Ok(ClientEvent::Failed(why)) = client.recv() {
                return Err(why);
            }
        }

        for ((inbox, records), id) in receivers.into_iter().zip(logs).zip(1..) {
            let config = MemberConfig { me: Id(id), members, life: 0, timeout_ticks: TIMEOUT_TICKS };
            let peers = inboxes.clone();
            let events = events.clone();
            scope.spawn(move || run_member::<P>(config, &inbox, &peers, &records, &events));
        }

        let mut load = Load { inboxes: &inboxes, events: &client, to: 0, next: 1, sent: BTreeMap::new() };
        let measured = load.measure(time);
        for inbox in &inboxes {
            let _ = inbox.send(InboxMessage::Stop);
        }
        measured
    })
}

fn run_member<P: Protocol>(
    config: MemberConfig,
    inbox: &Receiver<InboxMessage<P::Message>>,
    peers: &[Sender<InboxMessage<P::Message>>],
    records: &Sender<String>,
    client: &Sender<ClientEvent>,
) {
    // A receiver is gone only when the measurement is over.
    let execute = |outputs: Vec<OutputOf<P>>| {
        for output in outputs {
            match output {
                Output::Send { to, message } => {
                    let message = Input::Message { from: config.me, message };
                    let _ = peers[usize::from(to.0) - 1].send(InboxMessage::Input(message));
                }
                Output::Append(record) => _ = records.send(record.to_string()),
                Output::Commit { .. } => {}
                Output::Reply { write, answer } => _ = client.send(ClientEvent::Answer(write, answer)),
            }
        }
    };

    let (mut member, outputs) = Instance::<P>::start(config, &[]);
    execute(outputs);

    let mut tick = Instant::now() + TICK;
    loop {
        let input = match inbox.recv_timeout(tick.saturating_duration_since(Instant::now())) {
            Ok(InboxMessage::Input(input)) => input,
            Err(RecvTimeoutError::Timeout) => {
                tick = Instant::now() + TICK;
                Input::Tick
            }
            Ok(InboxMessage::Stop) | Err(RecvTimeoutError::Disconnected) => return,
        };
        execute(member.step(input));
    }
}

/// Writes records until the sender is gone, and reports how many are durable.
fn write_log(
    dir: &Path,
    records: &Receiver<String>,
    events: &Sender<ClientEvent>,
    durable: impl Fn(u64),
) -> Result<(), String> {
    let text = |error: corral_engine::StorageError| error.to_string();
    fs::create_dir(dir).map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
    let mode = WriteMode::choose(dir, None, None, None)?;
    let recovered = recover(dir, |_| ()).map_err(text)?;

    let options = LogOptions {
        files: corral_engine::disk::files::real(),
        dir: dir.to_owned(),
        mode: mode.clone(),
        segment_bytes: 32 << 20,
        pipeline_depth: 1,
        group_commit_delay: Duration::ZERO,
    };
    let device = Device::open(&mode).map_err(|error| format!("io_uring: {error}"))?;
    let (wake, ready) = channel();
    let mut log =
        Log::open(&options, device, &recovered, Arc::new(move || wake.send(()).unwrap_or(()))).map_err(text)?;

    // The first record takes the first segment.
    append(&mut log, 1, "start");
    log.flush_blocking(&ready).map_err(text)?;
    let _ = events.send(ClientEvent::LogIsOpen);

    let mut appended = 0;
    while let Ok(first) = records.recv() {
        for record in std::iter::once(first).chain(records.try_iter()) {
            appended += 1;
            append(&mut log, appended + 1, &record);
        }
        log.flush_blocking(&ready).map_err(text)?;
        durable(appended);
    }
    Ok(())
}

fn append(log: &mut Log<Device>, zxid: u64, record: &str) {
    let header = TxnHeader { session: SessionId(0), cxid: Xid(0), zxid: Zxid(zxid as i64), time_ms: 0 };
    let data = format!("{record:<RECORD$}");
    let txn = Txn::SetData { path: "/lab", data: Some(data.as_bytes()), version: 0 };
    log.group.append(&TxnEntry { header, txn, digest: None }, Duration::ZERO);
}

/// A client that keeps a number of requests in flight.
struct Load<'a, M> {
    inboxes: &'a [Sender<InboxMessage<M>>],
    events: &'a Receiver<ClientEvent>,
    /// The member that leads, as far as the client knows.
    to: usize,
    next: u32,
    sent: BTreeMap<u32, Instant>,
}

impl<M> Load<'_, M> {
    /// Measures latency and then throughput, each for `time`.
    fn measure(&mut self, time: Duration) -> Result<Metrics, String> {
        // The first write waits for the election.
        self.run(1, Duration::ZERO)?;

        let (latencies, _) = self.run(1, time)?;
        let latency = latencies.summary();
        let (committed, seconds) = self.run(OUTSTANDING, time)?;

        let us = |ns: u64| ns as f64 / 1000.0;
        let writes_per_second = committed.count() as f64 / seconds;
        Ok(Metrics { p50_us: us(latency.p50), p99_us: us(latency.p99), writes_per_second })
    }

    /// Runs for `time`, and at least until one write is committed. Returns the latencies and the seconds.
    fn run(&mut self, outstanding: usize, time: Duration) -> Result<(Histogram, f64), String> {
        let begin = Instant::now();
        let mut latencies = Histogram::default();
        for _ in 0..outstanding {
            self.request();
        }

        while !self.sent.is_empty() {
            match self.events.recv_timeout(REPLY_TIMEOUT) {
                Ok(ClientEvent::Answer(write, Answer::NotLeader(leader))) => {
                    // The election may still go on.
                    thread::sleep(TICK / 4);
                    self.to = leader.map_or((self.to + 1) % self.inboxes.len(), |id| usize::from(id.0) - 1);
                    self.send(write);
                }
                Ok(ClientEvent::Answer(write, answer)) => {
                    let Some(sent) = self.sent.remove(&write.value) else { continue };
                    if answer == Answer::Committed {
                        latencies.time(sent.elapsed());
                    }
                    if begin.elapsed() < time || latencies.count() == 0 {
                        self.request();
                    }
                }
                Ok(ClientEvent::LogIsOpen) => {}
                Ok(ClientEvent::Failed(why)) => return Err(why),
                Err(_) => return Err(format!("no reply within {} s", REPLY_TIMEOUT.as_secs())),
            }
        }
        Ok((latencies, begin.elapsed().as_secs_f64()))
    }

    fn request(&mut self) {
        let value = self.next;
        self.next += 1;
        self.sent.insert(value, Instant::now());
        self.send(Write { key: value % REGISTERS, value });
    }

    fn send(&self, write: Write) {
        let _ = self.inboxes[self.to].send(InboxMessage::Input(Input::Request(write)));
    }
}
