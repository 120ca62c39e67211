//! The metrics of changes of leader: why they began, how many connections they have continued, and why they have closed
//! the others.

use super::{Listing, Metric, Value, counter};
use corral_machine::clients::hold::ReleaseReason;
use corral_machine::clients::worker::WorkerCounters;
use corral_machine::replica::ElectionCounters;
use corral_zab::ElectionCause;

pub(super) fn elections(elections: &ElectionCounters, listing: Listing) -> Metric {
    let count = |cause: ElectionCause| elections.by_cause[cause as usize];
    let is_news = |cause: &ElectionCause| count(*cause) > 0 && *cause != ElectionCause::Start;
    let listed = ElectionCause::ALL.into_iter().filter(|cause| listing == Listing::Complete || is_news(cause));
    Metric {
        name: "election_causes",
        help: "Elections in which this server took part, by the reason for which it began them.",
        value: Value::CounterOf(listed.map(|cause| (cause.name().to_owned(), count(cause))).collect()),
    }
}

pub(super) fn all(workers: &WorkerCounters, listing: Listing) -> Vec<Metric> {
    let released = |reason: ReleaseReason| {
        let (name, help) = match reason {
            ReleaseReason::Timeout => {
                ("failover_closed_timeout", "Held connections closed because the hold timed out.")
            }
            ReleaseReason::NoQuorum => {
                ("failover_closed_no_quorum", "Connections closed because no quorum was reached.")
            }
            ReleaseReason::SameLeader => {
                ("failover_closed_same_leader", "Held connections closed because only the link to the leader was lost.")
            }
            ReleaseReason::Incompatible => {
                ("failover_closed_incompatible", "Held connections closed because the new leader could not take them.")
            }
            ReleaseReason::TreeReplaced => {
                ("failover_closed_tree_replaced", "Held connections closed because the tree was replaced.")
            }
            ReleaseReason::TooManyChanges => {
                ("failover_closed_too_many_changes", "Held connections closed because too many changes were withheld.")
            }
            ReleaseReason::SessionEnded => {
                ("failover_closed_session_ended", "Held connections closed because their sessions had ended.")
            }
            ReleaseReason::SessionMoved => {
                ("failover_closed_session_moved", "Held connections closed because their sessions had moved.")
            }
            ReleaseReason::WriteLost => {
                ("failover_closed_write_lost", "Held connections closed because a write could not be sent again.")
            }
            ReleaseReason::NoContact => {
                ("failover_closed_no_contact", "Connections closed because no leader confirmed their sessions.")
            }
        };
        counter(name, help, workers.released[reason as usize])
    };

    let resumed = "Connections that have continued after a change of leader.";
    let lost = "Connections that a change of leader has closed.";
    let mut metrics = vec![
        counter("failover_resumed_connections", resumed, workers.resumed_after_hold),
        counter("failover_lost_connections", lost, workers.released.iter().sum::<u64>()),
    ];

    let is_listed = |reason: &ReleaseReason| listing == Listing::Complete || workers.released[*reason as usize] > 0;
    metrics.extend(ReleaseReason::ALL.into_iter().filter(is_listed).map(released));
    metrics
}
