//! Finds the members that are down at the end of a run. Their clients fail over, so no latency or gap shows them.
//!
//! **Invariant**: the result is part of the counters, so all workers reach the same verdict.

use crate::commands::load::plan::LoadPlan;
use crate::results::load::server::Server;
use corral_measure::load::hosts::Hosts;
use corral_measure::load::measure::Tally;

/// Checks the members that lost a connection or received no request, and marks those that do not serve now.
pub(super) fn mark_down_members(hosts: &Hosts, servers: &[Server], plan: &LoadPlan, tally: &mut Tally) {
    if hosts.len() < 2 {
        return;
    }

    for (index, (host, server)) in hosts.iter().zip(servers).enumerate() {
        tally.select_server(index);
        let member = &mut tally.servers[index];

        // A member that failed during the warm-up has neither errors nor requests.
        if member.connection_errors > 0 || member.requests == 0 {
            let accepts_session =
                || Hosts::own(vec![host.clone()], plan.shape.identity.as_deref()).session().attempt(|_| Ok(())).is_ok();
            member.down_at_end = !is_serving(server, accepts_session);
        }
    }
}

/// A missing reply to `srvr` is evidence only if the server replied before the run, because the word may be disabled.
fn is_serving(server: &Server, accepts_session: impl FnOnce() -> bool) -> bool {
    match server.mode {
        Some(_) => server.final_mode.as_deref().is_some_and(|mode| mode != "read-only"),
        None => accepts_session(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_decides_if_four_letter_words_are_disabled() {
        assert!(is_serving(&Server::default(), || true));
        assert!(!is_serving(&Server::default(), || false));
    }

    #[test]
    fn a_member_that_has_rejoined_is_serving() {
        for (final_mode, expected) in [(Some("follower"), true), (Some("read-only"), false), (None, false)] {
            let final_mode = final_mode.map(str::to_owned);
            let server = Server { mode: Some("leader".into()), final_mode, ..Server::default() };
            assert_eq!(is_serving(&server, || unreachable!()), expected);
        }
    }
}
