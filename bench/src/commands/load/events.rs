//! Polls the servers with `mntr` at the end of every interval, for snapshots, segment rollovers and elections.
//!
//! **Invariant**: an event is always a difference between two replies.

use crate::commands::load::observe::query_all;
use crate::results::load::events::Event;
use corral_net::Endpoint;
use std::time::Duration;

/// A longer answer would delay the main thread.
const TIMEOUT: Duration = Duration::from_millis(200);

/// What a server last reported. `None` if it has never reported that value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    role: Option<String>,
    snapshots: Option<u64>,
    segments: Option<u64>,
}

impl State {
    /// Applies a reply to `mntr`, and returns the events that it shows. A value that is missing, as after a timeout,
    /// keeps its previous state.
    fn update(&mut self, mntr: &str) -> Vec<String> {
        let value =
            |name: &str| mntr.split_inclusive('\n').find_map(|line| line.strip_prefix(name)?.strip_suffix('\n'));
        let mut events = Vec::new();

        let role =
            if mntr.contains("not currently serving") { Some("not serving") } else { value("zk_server_state\t") };
        if let Some(role) = role {
            let previous = self.role.replace(role.to_owned());
            if previous.is_some_and(|previous| previous != role) {
                events.push(role.to_owned());
            }
        }

        for (counter, name, event) in [
            (&mut self.snapshots, "zk_cnt_snapshottime\t", "snapshot"),
            (&mut self.segments, "zk_log_segments\t", "log segment"),
        ] {
            let Some(count) = value(name).and_then(|text| text.parse().ok()) else { continue };
            if counter.replace(count).is_some_and(|previous| count > previous) {
                events.push(event.to_owned());
            }
        }
        events
    }
}

#[derive(Debug)]
pub(crate) struct EventFinder {
    hosts: Vec<Endpoint>,
    states: Vec<State>,
    pub events: Vec<Event>,
}

impl EventFinder {
    /// Reads the state of the servers.
    pub(crate) fn new(hosts: &[Endpoint]) -> EventFinder {
        let mut finder =
            EventFinder { hosts: hosts.to_vec(), states: vec![State::default(); hosts.len()], events: vec![] };
        finder.poll(0.0);
        finder
    }

    /// Adds what has happened since the last call, unless that was before the measured time.
    pub(crate) fn poll(&mut self, at_s: f64) {
        for (position, mntr) in query_all(&self.hosts, "mntr", TIMEOUT).iter().enumerate() {
            for what in self.states[position].update(mntr) {
                if at_s > 0.0 {
                    self.events.push(Event { at_s, server: self.hosts[position].address.to_string(), what });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::load::events::outliers;
    use crate::results::load::server::Server;
    use crate::results::load::server_timings::{Distribution, ServerTimings};
    use crate::results::load::slow_writes;
    use std::net::SocketAddr;

    #[test]
    fn writes_that_took_much_longer_than_usual_are_events() {
        let stage = |mean| Distribution { mean, ..Distribution::default() };
        let server = |mean_us| Server {
            slowest_writes: slow_writes::tests::example(),
            timings: ServerTimings { stages: vec![stage(mean_us)], other: vec![] },
            ..Server::default()
        };
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        let events = |mean_us, begin: &str| outliers(host, &server(mean_us), begin.parse().unwrap(), 60.0);
        let found = events(100.0, "2026-01-02T03:04:00Z");
        assert_eq!(found, [Event { at_s: 5.678, server: host.to_string(), what: "write of 9.0 ms".into() }]);
        assert!(events(1_000.0, "2026-01-02T03:04:00Z").is_empty(), "that is usual");
        assert!(events(100.0, "2026-01-02T03:04:06Z").is_empty(), "that was before the measured time");
    }

    fn mntr(role: &str, snapshots: u64, segments: u64) -> String {
        format!("zk_server_state\t{role}\nzk_cnt_snapshottime\t{snapshots}\nzk_log_segments\t{segments}\n")
    }

    #[test]
    fn differences_are_events() {
        let mut state = State::default();
        state.update(&mntr("follower", 1, 4));
        assert_eq!(state.update(&mntr("leader", 2, 5)), ["leader", "snapshot", "log segment"]);
        assert_eq!(state.update("This ZooKeeper instance is not currently serving requests\n"), ["not serving"]);
        assert_eq!(state.update(&mntr("follower", 2, 5)), ["follower"]);
    }

    #[test]
    fn a_missing_or_truncated_reply_is_no_event() {
        let mut state = State::default();
        let complete = mntr("leader", 12, 34);
        for length in 0..complete.len() {
            assert!(state.update(&complete[..length]).is_empty());
            assert!(state.update(&complete).is_empty());
        }
    }
}
