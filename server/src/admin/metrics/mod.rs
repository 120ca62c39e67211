//! The metrics of a running server. There is one list (`metrics`), and each output shows it in its own way:
//! `mntr` and `monitor` as names and values, `/metrics` for Prometheus (`super::prometheus`), and `hist` the
//! complete histograms. Those that exist only for the sake of dashboards and alerts for Apache's servers are in
//! `apache`.
//!
//! A line of `hist` is `zk_<name>_<unit>`, a tab, and `value:count` pairs in ascending order (the text format
//! of [`Histogram`]). All histograms count from the start of the server. So the difference between two
//! readings is exactly what happened between them.
//!
//! **Invariants**: a metric that means the same as one of Apache's has its name. `mntr`, `hist`, reports and code
//! use the same names ([`Stage::name`]). The complete listing has a series before its first event, because Prometheus
//! sees no increase in a first sample. A gauge that this server does not measure in its role is absent.

mod apache;
mod failover;
mod namespaces;

use super::conditions;
use super::environment::process;
use super::health::{self, Verdict};
use super::report::{ReplicaReport, ServerInfo, ServerReport, TlsReport, VERSION};
use corral_engine::histogram::Histogram;
use corral_machine::requests::refusal::Refusal;
use corral_machine::stages::Stage;
use corral_machine::stages::distribution::{Distribution, Tally};
use corral_proto::ErrorCode;
use corral_proto::peer::PeerState;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// The limits that apply to each connection or link, and so have no budget while there is none.
const PER_CONNECTION_LIMITS: [&str; 4] = ["requests", "events", "withheld_watches", "learner"];

/// Which series an output lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    /// All whose names and labels are known.
    Complete,
    /// Rare ones only after their first event, because some monitoring agents read only the first 500 lines of `mntr`.
    Short,
}

/// A metric, or several that differ only in one label.
pub(super) struct Metric {
    /// The name in Prometheus. In `mntr`, `zk_` comes before it.
    pub(super) name: &'static str,
    /// What it tells, in one line.
    pub(super) help: &'static str,
    pub(super) value: Value,
}

pub(super) enum Value {
    /// A text. In Prometheus it is a label, and the number is 1.
    Text(String),
    /// A number that can go down.
    Gauge(String),
    /// A number that only grows.
    Counter(String),
    /// A gauge for each value of the label `key`.
    GaugeOf(Vec<(String, u64)>),
    /// A counter for each value of the label `key`.
    CounterOf(Vec<(String, u64)>),
    /// Times in ms, or numbers.
    Summary(Aggregate),
    /// The same. `mntr` also has the percentiles.
    Percentiles(Aggregate),
    /// The same for each value of the label `key`.
    PercentilesOf(Vec<(String, Aggregate)>),
    Histogram(Unit, Histogram),
    /// The time of writes in a stage. Prometheus gets the stages as one metric.
    Stage(Stage, Histogram),
    /// One number for each value of this label. `mntr` has only the largest one, because its keys must not change.
    Each(&'static str, Vec<(String, u64)>),
}

/// What a histogram measures, and how its summary is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    /// Recorded in ns. Summaries are printed in µs with three decimals.
    Time,
    /// A number of log records.
    Records,
    Bytes,
}

/// The unit in the name of a metric, for each output.
pub(super) struct Suffixes {
    mntr: &'static str,
    hist: &'static str,
    pub(super) prometheus: &'static str,
}

impl Unit {
    pub(super) const fn suffixes(self) -> Suffixes {
        match self {
            Unit::Time => Suffixes { mntr: "us", hist: "ns", prometheus: "seconds" },
            Unit::Records => Suffixes { mntr: "records", hist: "records", prometheus: "records" },
            Unit::Bytes => Suffixes { mntr: "bytes", hist: "bytes", prometheus: "bytes" },
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Aggregate {
    pub(super) count: u64,
    pub(super) sum: f64,
    pub(super) min: f64,
    pub(super) max: f64,
    /// The values at [`QUANTILES`], if they are known.
    pub(super) quantiles: Option<[f64; 5]>,
}

/// A quantile, with its name in each output that has it.
pub(super) struct Quantile {
    fraction: f64,
    mntr: Option<&'static str>,
    pub(super) prometheus: Option<&'static str>,
}

/// The quantiles that Apache's metrics have.
pub(super) const QUANTILES: [Quantile; 5] = [
    Quantile { fraction: 0.5, mntr: Some("p50"), prometheus: Some("0.5") },
    Quantile { fraction: 0.9, mntr: None, prometheus: Some("0.9") },
    Quantile { fraction: 0.95, mntr: Some("p95"), prometheus: None },
    Quantile { fraction: 0.99, mntr: Some("p99"), prometheus: Some("0.99") },
    Quantile { fraction: 0.999, mntr: Some("p999"), prometheus: None },
];

impl Aggregate {
    /// From a histogram whose values are divided by `unit`.
    fn of(histogram: &Histogram, unit: f64) -> Aggregate {
        let summary = histogram.summary();
        let at = |fraction| histogram.quantile(fraction) as f64 / unit;
        let quantiles = Some(QUANTILES.map(|quantile| at(quantile.fraction)));
        Aggregate {
            count: summary.count,
            sum: summary.sum / unit,
            min: at(0.0),
            max: summary.max as f64 / unit,
            quantiles,
        }
    }

    /// From a single value.
    fn one(value: f64) -> Aggregate {
        Aggregate { count: 1, sum: value, min: value, max: value, quantiles: None }
    }

    /// From times in µs.
    fn times(times: &Distribution) -> Aggregate {
        let quantiles = Some(QUANTILES.map(|quantile| times.quantile(quantile.fraction) as f64 / 1e3));
        Aggregate { quantiles, ..Aggregate::tally_of_times(&times.all()) }
    }

    /// From times in µs.
    fn tally_of_times(times: &Tally) -> Aggregate {
        let Aggregate { count, sum, min, max, .. } = Aggregate::numbers(times);
        Aggregate { count, sum: sum / 1e3, min: min / 1e3, max: max / 1e3, quantiles: None }
    }

    fn numbers(tally: &Tally) -> Aggregate {
        Aggregate {
            count: tally.count,
            sum: tally.sum as f64,
            min: tally.min as f64,
            max: tally.max as f64,
            quantiles: None,
        }
    }
}

fn gauge(name: &'static str, help: &'static str, value: impl Display) -> Metric {
    Metric { name, help, value: Value::Gauge(value.to_string()) }
}

fn counter(name: &'static str, help: &'static str, value: impl Display) -> Metric {
    Metric { name, help, value: Value::Counter(value.to_string()) }
}

fn summary(name: &'static str, help: &'static str, value: Aggregate) -> Metric {
    Metric { name, help, value: Value::Summary(value) }
}

fn percentiles(name: &'static str, help: &'static str, value: Aggregate) -> Metric {
    Metric { name, help, value: Value::Percentiles(value) }
}

fn histogram(name: &'static str, help: &'static str, unit: Unit, histogram: &Histogram) -> Metric {
    Metric { name, help, value: Value::Histogram(unit, histogram.clone()) }
}

pub(super) fn metrics(info: &ServerInfo, report: &ServerReport, listing: Listing) -> Vec<Metric> {
    let replica = report.replica();
    let text = |name, help, value: &str| Metric { name, help, value: Value::Text(value.to_owned()) };
    let mode = replica.mode().unwrap_or("none");
    let mut all = vec![
        text("version", "The version of this server.", VERSION),
        text("server_state", "The role of this server, or none if it is not serving clients.", mode),
    ];
    if info.members.is_some() {
        all.push(text("peer_state", "The role and the phase of the protocol.", &peer_state(replica)));
    }

    all.push(health_conditions(info, report));
    all.extend(clients(report, replica));
    if replica.tree_memory > replica.tree_capacity / 2 || listing == Listing::Complete {
        all.extend([
            gauge("tree_memory_bytes", "Memory of the nodes and sessions.", replica.tree_memory),
            gauge(
                "tree_capacity_bytes",
                "Memory up to which this server lets writes grow the tree.",
                replica.tree_capacity,
            ),
        ]);
    }
    all.extend([
        gauge("pinned_threads", "Threads pinned to a dedicated CPU (cpu.pin).", info.host.processors.len()),
        gauge("busy_poll_us", "How long a core polls before it sleeps, in us.", info.host.busy_poll.as_micros()),
        gauge("memory_locked", "1 if memory is locked (memory.lock).", u8::from(info.host.locks_memory)),
    ]);

    if let Some(members) = &info.members {
        let voters = members.all.values().filter(|member| !member.is_observer).count();
        all.push(gauge("quorum_size", "Members that vote.", voters));
        all.push(gauge(
            "member_list_mismatch",
            "1 if the configuration lists other members than those in force.",
            u8::from(info.is_member_list_stale),
        ));
    }

    // As with ZooKeeper, a standalone server reports these as zero.
    let as_member = if info.members.is_some() { replica } else { &ReplicaReport::default() };
    all.extend(ensemble(as_member, report.uptime_ms));
    all.extend(apache::members(info, as_member, listing));
    if info.members.is_some() || listing == Listing::Complete {
        all.extend(failover::all(&report.totals(), listing));
        all.push(failover::elections(&as_member.elections, listing));
    }
    if replica.resumptions_waiting > 0 || listing == Listing::Complete {
        let help = "Resumptions of sessions that this leader has yet to log.";
        all.push(gauge("resumptions_waiting", help, replica.resumptions_waiting));
    }
    if replica.rollbacks + replica.committed_losses > 0 || listing == Listing::Complete {
        let help = "Reports of a voter that has gone back in time.";
        all.push(counter("rolled_back_member_count", help, replica.rollbacks));
        let help = "Times that this server has given up committed writes for a leader's history.";
        all.push(counter("committed_writes_lost_count", help, replica.committed_losses));
    }
    if listing == Listing::Complete {
        let help = "Global sessions with a public password, which any client can derive.";
        all.push(gauge("public_password_sessions", help, replica.public_sessions));
        let help = "Reports of active sessions that wait for a confirmation by the leader and a quorum.";
        all.push(gauge("session_reports_waiting", help, replica.session_reports_waiting));
    }

    all.push(error_replies(report, listing));
    all.push(refusals(report, listing));
    all.extend(tls(report.tls.as_ref(), report.wall_ms));
    all.extend(certificates(report));
    all.extend(storage(info, report, replica));
    all.extend(apache::all(info, report, replica));

    let stages = report.stages();
    all.extend(apache::stages(&stages));
    all.extend(Stage::ALL.map(|stage| Metric {
        name: "stage",
        help: "Write latency by stage of the request pipeline.",
        value: Value::Stage(stage, stages.of(stage).clone()),
    }));

    // These come last, because some monitoring agents read only the first 500 lines.
    all.extend(namespaces::all(info, report, listing));
    all
}

fn health_conditions(info: &ServerInfo, report: &ServerReport) -> Metric {
    let (members, reported) = health::members(info, report);
    let found = Verdict::of(&members, &reported).conditions;
    let each = conditions::ALL.iter().map(|one| (one.name.to_owned(), found.iter().any(|it| it.is(one)).into()));
    Metric {
        name: "health_condition",
        help: "1 while this server knows that the condition holds for a member of its ensemble.",
        value: Value::Each("condition", each.collect()),
    }
}

fn peer_state(replica: &ReplicaReport) -> String {
    let role = match replica.state {
        Some((PeerState::Leading, _)) => "leading",
        Some((PeerState::Observing, _)) => "observing",
        Some(_) => "following",
        None => "looking",
    };
    format!("{role} - {}", replica.phase)
}

fn clients(report: &ServerReport, replica: &ReplicaReport) -> Vec<Metric> {
    let all = report.totals();
    let latency = all.latency();
    let process = process();
    let memory = report.cgroup_memory.unwrap_or_default();
    let stats = report.stats();

    vec![
        gauge("avg_latency", "Mean latency of all requests, in ms.", average_ms(latency.sum, latency.count)),
        gauge("max_latency", "Maximum request latency, in ms.", latency.max.div_ceil(1000)),
        gauge("min_latency", "Minimum request latency, in ms.", latency.min / 1000),
        percentiles("readlatency", "Latency of reads, in ms.", Aggregate::times(&stats.reads)),
        percentiles("updatelatency", "Latency of writes, in ms.", Aggregate::times(&stats.writes)),
        counter("packets_received", "Requests received.", all.received),
        counter("packets_sent", "Replies and events sent.", all.sent),
        counter("bytes_received_count", "Bytes of requests received.", all.received_bytes),
        counter("response_bytes", "Bytes of replies and events sent.", report.sent_bytes()),
        gauge("max_client_response_size", "Bytes of the largest reply.", all.largest_reply),
        counter("large_replies", "Replies above 80 % of jute.maxbuffer, the Java client's limit.", all.large_replies),
        counter("watch_bytes", "Bytes of events sent.", all.event_bytes),
        counter("connection_request_count", "Requests to create or resume a client session.", all.handshakes),
        counter("connection_drop_count", "Connections closed by the client.", report.dropped()),
        counter("connection_shed_count", "Connections closed to rebalance clients to other members.", report.shed()),
        gauge("num_alive_connections", "Client connections.", report.conn_count()),
        gauge("outstanding_requests", "Requests in progress.", report.outstanding()),
        gauge("znode_count", "Nodes in the tree.", replica.nodes),
        gauge("watch_count", "Watches of the clients of this server.", report.watches()),
        gauge("ephemerals_count", "Ephemeral nodes.", replica.ephemerals),
        gauge("approximate_data_size", "Bytes of all paths and data.", replica.bytes),
        gauge("name_cache_bytes", "Bytes of the cached child names of listed directories.", replica.name_cache_bytes),
        gauge(
            "handshakes_awaiting_commit",
            "Connecting clients that have seen a write that this leader has yet to commit.",
            replica.handshakes_awaiting_commit,
        ),
        gauge("global_sessions", "All sessions on a leader; otherwise those of its own clients.", replica.sessions),
        counter("connection_rejected", "Connections refused because of a connection limit.", report.refused()),
        gauge("connection_token_deficit", "Token deficit of the connection throttle.", replica.throttle.missing),
        gauge(
            "connection_drop_probability",
            "Probability that the connection throttle drops a new connection.",
            format_args!("{:.4}", replica.throttle.random_share),
        ),
        counter(
            "large_requests_rejected",
            "Connections closed because a request would have exceeded largeRequestMaxBytes.",
            all.large_requests_rejected,
        ),
        counter("throttled_ops", "Requests refused after throttled_op_wait_time.", all.throttled),
        counter(
            "slow_watchers_closed",
            "Connections closed because of too many unread events.",
            all.refusals.count(Refusal::UnreadEvents),
        ),
        counter("auth_failed_count", "Failed authentications.", all.auth_failures),
        counter(
            "digest_mismatches_count",
            "Transactions after which the tree differed from the leader's.",
            replica.digest_mismatches,
        ),
        counter(
            "duplicate_server_id_count",
            "Reports of two live processes with one server id.",
            replica.duplicate_ids,
        ),
        counter(
            "foreign_server_count",
            "Reports of a server that is refused because of foreign data.",
            replica.foreign_servers,
        ),
        Metric {
            name: "held_bytes",
            help: "Bytes buffered under each memory limit, for the client, learner or core that uses the most.",
            value: Value::Each("limit", charged_bytes(report)),
        },
        gauge(
            "listing_backlog_bytes",
            "Memory of the listings that are buffered for slow readers.",
            report.listing_backlog_bytes,
        ),
        gauge("uptime", "Time since startup, in ms.", report.uptime_ms),
        gauge("open_file_descriptor_count", "Open files and connections.", report.open_descriptors),
        gauge("max_file_descriptor_count", "Limit of open files and connections.", report.descriptors_max),
        gauge("process_resident_memory_bytes", "Resident memory of this process.", process.resident_bytes),
        gauge("cgroup_memory_limit_bytes", "Memory limit of the cgroup, or 0 if there is none.", memory.limit_bytes),
        gauge("cgroup_memory_used_bytes", "Unreclaimable memory that counts against that limit.", memory.used_bytes),
        counter(
            "process_cpu_seconds_total",
            "CPU time used by this process, in seconds.",
            format_args!("{:.3}", process.processor_time.as_secs_f64()),
        ),
    ]
}

fn error_replies(report: &ServerReport, listing: Listing) -> Metric {
    let count = |error| report.cores.iter().map(|core| core.errors.count(error)).sum::<u64>();
    let counts = ErrorCode::ALL.into_iter().map(|error| (error.name().to_owned(), count(error)));
    Metric {
        name: "error_replies",
        help: "Replies with an error, by its name. A failed multi counts once, and so does each failed read of a multiRead.",
        value: Value::CounterOf(counts.filter(|(_, count)| listing == Listing::Complete || *count > 0).collect()),
    }
}

fn refusals(report: &ServerReport, listing: Listing) -> Metric {
    let all = report.totals().refusals.plus(&report.replica().counters.refusals);
    let counts = Refusal::ALL.into_iter().map(|refusal| (refusal.name().to_owned(), all.count(refusal)));
    Metric {
        name: "refused_requests",
        help: "Requests that ZooKeeper may accept, by the reason for which they were refused.",
        value: Value::CounterOf(counts.filter(|(_, count)| listing == Listing::Complete || *count > 0).collect()),
    }
}

fn charged_bytes(report: &ServerReport) -> Vec<(String, u64)> {
    let mut bytes = BTreeMap::from(PER_CONNECTION_LIMITS.map(|limit| (limit, 0)));
    bytes.extend(report.budgets().map(|budget| (budget.what, budget.bytes as u64)));
    bytes.into_iter().map(|(limit, bytes)| (limit.to_owned(), bytes)).collect()
}

fn tls(report: Option<&TlsReport>, wall_ms: i64) -> Vec<Metric> {
    let TlsReport { in_progress, failed, aborted, .. } = match report {
        Some(report) => report,
        None => &TlsReport::default(),
    };
    let mut all = vec![
        gauge("outstanding_tls_handshake", "TLS handshakes in progress.", in_progress),
        counter("unsuccessful_handshake", "TLS handshakes that failed.", failed),
        counter("tls_handshake_exceeded", "TLS handshakes aborted at the concurrency limit.", aborted),
    ];

    if let Some(report) = report {
        let days_left = report.certificate.days_left(wall_ms);
        all.push(gauge("tls_certificate_days_left", "Days until the server's certificate expires.", days_left));
    }
    all
}

/// The expiry of the certificate for peers, and the rejected reloads of all certificates.
fn certificates(report: &ServerReport) -> Vec<Metric> {
    let mut all = Vec::new();
    if let Some(certificate) = &report.peer_certificate {
        let help = "Days until the certificate for peer TLS and admin HTTPS expires.";
        all.push(gauge("quorum_tls_certificate_days_left", help, certificate.days_left(report.wall_ms)));
    }

    if report.tls.is_some() || report.peer_certificate.is_some() {
        let certificates = report.tls.iter().map(|tls| &tls.certificate).chain(&report.peer_certificate);
        let rejected = certificates.filter(|certificate| certificate.is_reload_rejected).count();
        let help =
            "Key and trust stores whose changed files were rejected, so that the old certificates are still in use.";
        all.push(gauge("tls_reload_rejected", help, rejected));
    }
    all
}

fn ensemble(replica: &ReplicaReport, uptime_ms: u64) -> Vec<Metric> {
    let mut all = vec![
        counter("proposal_count", "Proposals that this server has made as a leader.", replica.proposed),
        counter("diff_count", "Learners that this server has synchronized from its log.", replica.diff_syncs),
        counter("snap_count", "Learners that this server has synchronized by snapshot.", replica.snapshot_syncs),
        counter("looking_count", "Elections in which this server took part.", replica.elections.count),
        summary("election_time", "Time to elect a leader, in ms.", Aggregate::of(&replica.elections.times, 1e6)),
    ];

    if let Some((PeerState::Leading, (followers, observers))) = replica.state {
        let [last, min, max] = replica.proposal_sizes();
        let each = |of: fn(&super::report::LearnerReport) -> Option<u64>| {
            let learners = replica.learners.iter();
            Value::Each("sid", learners.filter_map(|learner| Some((learner.sid.0.to_string(), of(learner)?))).collect())
        };
        all.extend([
            gauge(
                "leader_uptime",
                "Time since this server was elected, in ms.",
                replica.elections.leads_since.map_or(0, |since| uptime_ms.saturating_sub(since.as_millis() as u64)),
            ),
            gauge("learners", "Synchronized learners.", followers + observers),
            gauge("followers", "The same as synced_followers.", followers),
            gauge("synced_followers", "Synchronized learners that vote.", followers),
            gauge("synced_non_voting_followers", "Always 0: each learner is a voter or an observer.", 0),
            gauge("pending_syncs", "Pending sync requests.", replica.pending_syncs),
            gauge("synced_observers", "Synchronized learners that do not vote.", observers),
            gauge("last_proposal_size", "Bytes of the newest proposal, or -1.", last),
            gauge("min_proposal_size", "Bytes of the smallest proposal, or -1.", min),
            gauge("max_proposal_size", "Bytes of the largest proposal, or -1.", max),
            Metric {
                name: "learner_queue_bytes",
                help: "Bytes in the send queue of a learner.",
                value: each(|learner| Some(learner.queued_bytes)),
            },
            Metric {
                name: "learner_lag",
                help: "Proposals that a voter has not acknowledged yet.",
                value: each(|learner| learner.lag),
            },
        ]);
    }
    all
}

fn storage(info: &ServerInfo, report: &ServerReport, replica: &ReplicaReport) -> Vec<Metric> {
    let log = replica.log;
    let times = &replica.histograms;
    let snapshot = report.storage.newest_snapshot.unwrap_or_default();

    vec![
        summary("dbinittime", "Time to restore the tree at startup, in ms.", Aggregate::one(info.restored_ms as f64)),
        summary(
            "startup_txns_loaded",
            "Transactions replayed from the log at startup.",
            Aggregate::one(info.replayed as f64),
        ),
        counter("stale_sessions_expired", "Sessions that expired after their timeout.", replica.expired),
        counter("commit_count", "Transactions made durable on this server.", log.records),
        counter(
            "fsync_threshold_exceed_count",
            "Log writes that took longer than fsync.warningthresholdms.",
            replica.slow_syncs,
        ),
        summary("fsynctime", "Time until a log write was durable, in ms.", Aggregate::of(&replica.syncs, 1e6)),
        summary("snapshottime", "Time to write a snapshot, in ms.", Aggregate::of(&replica.snapshots, 1e6)),
        summary(
            "sync_processor_batch_size",
            "Transactions in one log write.",
            Aggregate::of(&times.batch_records, 1.0),
        ),
        counter("log_records", "Transactions made durable on this server.", log.records),
        counter("log_batches", "Log writes.", log.batches),
        counter("log_record_bytes", "Bytes of the logged transactions.", log.record_bytes),
        counter("log_written_bytes", "Bytes written to the log, including padding.", log.written_bytes),
        counter("log_segments", "Log segments put into use.", log.segments),
        counter("log_segment_waits", "Times the log had to wait for a new segment.", log.segment_waits),
        counter("log_segment_failures", "Log segments that could not be created.", log.segment_failures),
        gauge(
            "log_distance_us",
            "The group commit delay (log.groupCommitDelayUs), in us.",
            replica.group_commit_delay.as_micros() as u64,
        ),
        gauge("log_io_uring", "1 if the log is written with io_uring.", u8::from(replica.log_uses_io_uring)),
        gauge("log_bytes_left", "Bytes that fit into the log before it needs another segment.", replica.log_bytes_free),
        gauge("log_backlog_bytes", "Bytes waiting to be written to the log.", replica.log_backlog),
        gauge(
            "write_window_bytes",
            "Bytes of the writes in flight. At 16 MiB, or less on a small volume, further writes wait.",
            replica.write_window,
        ),
        gauge("write_admission_bytes", "Bytes of writes waiting for admission.", replica.waiting_writes),
        gauge("log_learner_bytes", "Bytes of the log that are kept only for learners.", replica.learner_log),
        gauge("log_waits_ms", "How long the oldest log write has been waiting, in ms.", replica.oldest_batch_wait_ms),
        gauge("log_disk_bytes_left", "Free space on the volume of the log.", report.storage.log.free),
        gauge("data_disk_bytes_left", "Free space on the volume of the snapshots.", report.storage.data.free),
        gauge(
            "directory_waits_ms",
            "How long the log or snapshot directory has been unresponsive, in ms.",
            report.storage.waits(Duration::from_millis(report.uptime_ms)).as_millis(),
        ),
        counter("snapshot_failures", "Snapshots that could not be written.", replica.snapshot_failures),
        counter("snapshot_active_ms", "Time with a snapshot in progress, in ms.", replica.snapshot_active_ms),
        counter("snapshot_written_bytes", "Total size of the completed snapshots.", replica.snapshot_written_bytes),
        counter("snapshot_error_count", "Snapshot downloads over HTTP that failed.", report.downloads_failed[0]),
        counter(
            "snapshot_rate_limited_count",
            "Snapshot downloads over HTTP that were rejected by the rate limit.",
            report.downloads_failed[1],
        ),
        gauge("snapshot_bytes", "Size of the newest snapshot, or 0 if there is none.", snapshot.bytes),
        gauge(
            "snapshot_age_seconds",
            "Age of the newest snapshot, or 0 if there is none.",
            match snapshot.taken_s {
                0 => 0,
                taken_s => (report.wall_ms / 1000 - taken_s).max(0),
            },
        ),
        counter("scrub_read_bytes", "Bytes of log segments and snapshots read by scrubbing.", replica.scrub.read_bytes),
        counter("scrub_passes", "Completed scrubs of the log and snapshots.", replica.scrub.passes),
        gauge(
            "scrub_age_seconds",
            "Time since the last completed scrub, or 0 if none has completed since startup.",
            replica.scrub.last_pass.map_or(0, |ended| (report.uptime_ms / 1000).saturating_sub(ended.as_secs()).max(1)),
        ),
        counter(
            "scrub_damaged_files",
            "Log segments and snapshots that were found corrupt or missing.",
            replica.scrub.corrupt,
        ),
        counter("scrub_repaired_files", "Corrupt or missing files replaced by a snapshot.", replica.scrub.repaired),
        histogram("log_write", "Device latency of a log write.", Unit::Time, &times.write),
        histogram("log_flush", "Latency of a separate sync after a log write.", Unit::Time, &times.flush),
        histogram("log_batch", "Transactions in one log write.", Unit::Records, &times.batch_records),
        histogram("log_batch", "Bytes of one log write, including padding.", Unit::Bytes, &times.batch_bytes),
        histogram("log_segment_wait", "Time that log writes waited for a segment.", Unit::Time, &times.segment_wait),
        histogram("snapshot", "Time to write a snapshot.", Unit::Time, &replica.snapshots),
    ]
}

pub(super) fn hist(info: &ServerInfo, report: &ServerReport) -> String {
    let line = |Metric { name, value, .. }: Metric| match value {
        Value::Histogram(unit, histogram) => Some(format!("zk_{name}_{}\t{histogram}\n", unit.suffixes().hist)),
        Value::Stage(stage, histogram) => Some(format!("zk_{name}_{}_ns\t{histogram}\n", stage.name())),
        _ => None,
    };
    metrics(info, report, Listing::Short).into_iter().filter_map(line).collect()
}

pub(super) fn mntr(info: &ServerInfo, report: &ServerReport) -> String {
    lines(info, report).into_iter().map(|(name, value)| format!("zk_{name}\t{value}\n")).collect()
}

/// The names and values for `mntr` and `monitor`.
pub(super) fn lines(info: &ServerInfo, report: &ServerReport) -> Vec<(String, String)> {
    let mut out = Vec::new();
    for Metric { name, value, .. } in metrics(info, report, Listing::Short) {
        let mut put = |name: String, value: &dyn Display| out.push((name, value.to_string()));
        match value {
            Value::Text(value) | Value::Gauge(value) | Value::Counter(value) => put(name.to_owned(), &value),
            Value::GaugeOf(each) | Value::CounterOf(each) => {
                for (key, value) in each {
                    put(format!("{key}_{name}"), &value);
                }
            }
            Value::Each(_, all) => put(name.to_owned(), &all.iter().map(|(_, value)| *value).max().unwrap_or(0)),
            Value::Summary(all) => aggregate(name, &Aggregate { quantiles: None, ..all }, &mut put),
            Value::Percentiles(all) => aggregate(name, &all, &mut put),
            Value::PercentilesOf(each) => {
                for (key, all) in &each {
                    aggregate(&format!("{key}_{name}"), all, &mut put);
                }
            }
            Value::Histogram(unit, histogram) => quantiles(name, unit, &histogram, &mut put),
            Value::Stage(stage, histogram) => {
                quantiles(&format!("{name}_{}", stage.name()), Unit::Time, &histogram, &mut put);
            }
        }
    }
    out
}

fn aggregate(name: &str, all: &Aggregate, put: &mut dyn FnMut(String, &dyn Display)) {
    put(format!("avg_{name}"), &mean(all.sum, all.count));
    put(format!("min_{name}"), &(all.min as u64));
    put(format!("max_{name}"), &(all.max as u64));
    put(format!("cnt_{name}"), &all.count);
    put(format!("sum_{name}"), &(all.sum as u64));

    let Some(values) = all.quantiles else { return };
    for (quantile, value) in QUANTILES.iter().zip(values) {
        if let Some(prefix) = quantile.mntr {
            put(format!("{prefix}_{name}"), &(value.round() as u64));
        }
    }
}

fn quantiles(name: &str, unit: Unit, histogram: &Histogram, put: &mut dyn FnMut(String, &dyn Display)) {
    let summary = histogram.summary();
    let suffix = unit.suffixes().mntr;
    let statistics = [
        ("mean", summary.mean()),
        ("p50", summary.p50 as f64),
        ("p99", summary.p99 as f64),
        ("p99_9", summary.p99_9 as f64),
        ("max", summary.max as f64),
    ];

    for (statistic, value) in statistics {
        let name = format!("{name}_{suffix}_{statistic}");
        match unit {
            Unit::Time => put(name, &format_args!("{:.3}", value / 1e3)),
            _ => put(name, &format_args!("{value:.1}")),
        }
    }
}

/// The mean of latencies in ms, from their sum in µs.
pub(super) fn average_ms(sum_us: u64, count: u64) -> String {
    mean(sum_us as f64 / 1e3, count)
}

/// A mean in Apache's format: one to four decimals.
fn mean(sum: f64, count: u64) -> String {
    let mean = if count == 0 { 0.0 } else { sum / count as f64 };
    let text = format!("{mean:.4}");
    let text = text.trim_end_matches('0');
    if text.ends_with('.') { format!("{text}0") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn means_have_apaches_format() {
        assert_eq!([mean(0.0, 0), mean(29.0, 3), mean(4.0, 2), mean(1.0, 8)], ["0.0", "9.6667", "2.0", "0.125"]);
    }
}
