//! Metrics that dashboards and alerts for Apache's servers look for, under Apache's names. `docs/reference/metrics.md`
//! says what to watch instead of those that have no meaning here.
//!
//! **Invariant**: each one is measured. A name without a meaning here is missing, so that nobody relies on it.

use super::{Aggregate, Listing, Metric, Value, counter, gauge, percentiles, summary};
use crate::admin::report::{ReplicaReport, ServerInfo, ServerReport};
use corral_machine::stages::distribution::Distribution;
use corral_machine::stages::{Stage, Stages};
use corral_proto::EventType;
use corral_proto::peer::PeerState;

pub(super) fn all(info: &ServerInfo, report: &ServerReport, replica: &ReplicaReport) -> Vec<Metric> {
    let stats = report.stats();
    let counters = &replica.counters;
    let notified = |kind| Aggregate::numbers(&stats.notified_of(kind));

    vec![
        counter(
            "unrecoverable_error_count",
            "Unclean shutdowns of this server (failures, crashes, kills). Persists across restarts.",
            info.unclean_ends,
        ),
        gauge("ensemble_sessions", "Sessions of the whole ensemble.", replica.all_sessions),
        gauge("local_sessions", "Local sessions, which this server created without a quorum.", replica.local_sessions),
        counter("connection_revalidate_count", "Requests to resume an existing session.", counters.resumed),
        counter(
            "cnxn_closed_without_zk_server_running",
            "Connections closed because this server was not serving.",
            counters.sent_away,
        ),
        counter("request_throttle_wait_count", "Times the request limit was reached.", stats.waits),
        counter("stale_requests", "Requests in progress of disconnected clients.", stats.abandoned),
        counter("stale_requests_dropped", "Queued requests dropped after a client disconnect.", stats.dropped),
        counter("stale_replies", "Replies to disconnected clients.", stats.late_replies),
        percentiles("read_final_proc_time_ms", "The same as readlatency.", Aggregate::times(&stats.reads)),
        summary("node_created_watch_count", "Watches fired by a node creation.", notified(EventType::NodeCreated)),
        summary("node_deleted_watch_count", "Watches fired by a node deletion.", notified(EventType::NodeDeleted)),
        summary("node_changed_watch_count", "Watches fired by a data change.", notified(EventType::NodeDataChanged)),
        summary(
            "node_children_watch_count",
            "Watches fired by a change of children.",
            notified(EventType::NodeChildrenChanged),
        ),
        summary(
            "startup_snap_load_time",
            "Time to read the snapshot at startup, in ms.",
            Aggregate::one(info.snapshot_read_ms as f64),
        ),
        summary(
            "startup_txns_load_time",
            "Time to replay the log at startup, in ms.",
            Aggregate::one(info.restored_ms.saturating_sub(info.snapshot_read_ms) as f64),
        ),
        percentiles(
            "propagation_latency",
            "Time from the creation of a transaction until this server has applied it, in ms.",
            Aggregate::times(&counters.times.applied),
        ),
        counter("sync_processor_request_queued", "Transactions handed to the log.", counters.logged),
        summary(
            "sync_processor_queue_size",
            "Transactions queued when a log write began. The write includes all of them.",
            Aggregate::of(&replica.histograms.batch_records, 1.0),
        ),
        percentiles(
            "sync_processor_queue_time_ms",
            "Time that the first local write of a batch waited for the log write to begin, in ms.",
            Aggregate::times(&replica.waited),
        ),
        percentiles("sync_processor_queue_flush_time_ms", "The same as fsynctime.", Aggregate::of(&replica.syncs, 1e6)),
        summary("sync_process_time", "The same as fsynctime.", Aggregate::of(&replica.syncs, 1e6)),
    ]
}

pub(super) fn members(info: &ServerInfo, replica: &ReplicaReport, listing: Listing) -> Vec<Metric> {
    let counters = &replica.counters;
    let times = &counters.times;
    let me = info.members.as_ref().and_then(|members| members.all.get(&members.me));
    let is_observer = me.is_some_and(|me| me.is_observer);
    let synchronized = |as_observer| {
        if as_observer == is_observer {
            Aggregate::tally_of_times(&counters.synchronized)
        } else {
            Aggregate::default()
        }
    };

    let mut all = vec![
        summary(
            "unavailable_time",
            "Duration of each period in which this server was not serving, in ms.",
            Aggregate::tally_of_times(&counters.unavailable),
        ),
        summary(
            "leader_unavailable_time",
            "Duration of each period of unavailability that ended with this server as leader, in ms.",
            Aggregate::tally_of_times(&counters.unavailable_as_leader),
        ),
        summary("follower_sync_time", "Time to synchronize as a follower, in ms.", synchronized(false)),
        summary("observer_sync_time", "Time to synchronize as an observer, in ms.", synchronized(true)),
        percentiles(
            "proposal_latency",
            "Time from the creation of a transaction until this follower has its proposal, in ms.",
            Aggregate::times(&times.proposal),
        ),
        percentiles(
            "proposal_ack_creation_latency",
            "Time from the creation of a transaction until it is durable on this voter, in ms.",
            Aggregate::times(&times.durable),
        ),
        percentiles(
            "quorum_ack_latency",
            "Time from the creation of a transaction until this leader knows that a quorum has it, in ms.",
            Aggregate::times(&times.quorum),
        ),
        percentiles(
            "commit_propagation_latency",
            "Time from the creation of a transaction until this learner knows that it is committed, in ms.",
            Aggregate::times(&times.commit),
        ),
        percentiles(
            "server_write_committed_time_ms",
            "Time from the commit of other servers' writes until they are applied, in ms.",
            Aggregate::times(&times.others),
        ),
        counter("learner_proposal_received_count", "Proposals received as a follower.", times.proposals_received),
        counter("learner_commit_received_count", "Commits received as a learner.", times.commits_received),
        counter("revalidate_count", "Session revalidations handled as leader.", counters.revalidated),
        counter(
            "quit_leading_due_to_disloyal_voter",
            "Times this server gave up leadership because a voter restarted the election.",
            counters.leaderships_abandoned,
        ),
    ];

    let state = replica.state.map(|(state, _)| state);
    if state == Some(PeerState::Leading) || listing == Listing::Complete {
        all.push(acknowledgements(info, replica));
    }
    if state == Some(PeerState::Observing)
        && let Some(leader) = replica.leader
    {
        all.push(gauge("observer_master_id", "The server that this observer follows.", leader.0));
    }
    all
}

/// Has every other voter, so that the names in `mntr` do not change while a leader leads.
fn acknowledgements(info: &ServerInfo, replica: &ReplicaReport) -> Metric {
    let members = info.members.iter().flat_map(|members| members.all.iter().filter(move |(id, _)| **id != members.me));
    let none = Distribution::default();
    let voters = members.filter(|(_, member)| !member.is_observer).map(|(id, _)| {
        let times = replica.counters.times.acknowledged.get(id);
        (id.to_string(), Aggregate::times(times.unwrap_or(&none)))
    });

    Metric {
        name: "ack_latency",
        help: "Time from the creation of a transaction until this voter has acknowledged it, in ms.",
        value: Value::PercentilesOf(voters.collect()),
    }
}

/// The times of writes in single stages.
pub(super) fn stages(stages: &Stages) -> Vec<Metric> {
    let of = |stage| Aggregate::of(stages.of(stage), 1e6);
    vec![
        percentiles("prep_processor_queue_time_ms", "Latency of the queue stage, in ms.", of(Stage::Queue)),
        summary("prep_process_time", "Latency of the sequence stage, in ms.", of(Stage::Sequence)),
        percentiles("sync_processor_queue_and_flush_time_ms", "Latency of the log stage, in ms.", of(Stage::Log)),
        percentiles("local_write_committed_time_ms", "Latency of the apply stage, in ms.", of(Stage::Apply)),
        percentiles("write_final_proc_time_ms", "Latency of the reply stage, in ms.", of(Stage::Reply)),
        counter(
            "prep_processor_request_queued",
            "Writes of this server's clients that have been sequenced.",
            stages.of(Stage::Queue).count(),
        ),
    ]
}
