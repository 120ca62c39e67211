//! Rebalances clients across the members. After a rolling restart, the member that was restarted last has none.
//!
//! Members with too many clients close connections, and those clients move their sessions to other members. A client
//! chooses its next member itself, usually at random, so members close more than their excess, and the result is
//! checked afterwards.
//!
//! **Invariant**: no connection is closed while any member is not serving.
//!
//! **Not here**: how a member closes connections ([`super::admin`]).

use super::roll::{Target, poll_members, report};
use super::view::View;
use crate::failure::Failure;
use std::io::Write;
use std::time::{Duration, Instant};

/// Closes connections at most this often. More would only disturb clients that come back to the same member every time.
const ROUNDS: usize = 4;
/// How long to wait for clients that do not come back.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A member closes more connections than this in a second.
const SHED_RATE_MIN: u64 = 200;

pub(super) fn clients(views: &[View]) -> Vec<u64> {
    views.iter().map(|view| view.clients).collect()
}

/// Spreads the clients so that each member has at least half of an even share, and says how many each one has. `before`
/// has the numbers before a restart. `remedy` says how to do it otherwise.
pub(super) fn spread(
    members: &[Box<dyn Target>],
    before: Option<&[u64]>,
    remedy: &str,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let Some(first) = settle(members, before.map_or(0, |before| before.iter().sum())) else { return Ok(()) };
    let leader_serves = leader_serves(members, &first);

    let mut current = first.clone();
    let mut problem = None;
    for _ in 0..ROUNDS {
        let shares = shares(&current, leader_serves);
        if shares.iter().all(|share| *share == 0) {
            break;
        }

        let closed = shed(members, &current, &shares);
        // One that cannot do this is no reason to leave the clients of the others away.
        let Some(next) = settle(members, clients(&current).iter().sum()) else { break };
        current = next;
        if let Err(why) = closed {
            problem = Some(why);
            break;
        }
    }

    let names: Vec<&str> = members.iter().map(|member| member.name()).collect();
    let listed = |clients: &[u64]| clients.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let mut text = format!("clients of {}: ", names.join(", "));
    if let Some(before) = before {
        text += &format!("{} before the restarts, ", listed(before));
    }
    if clients(&current) != clients(&first) {
        text += &format!("{} before rebalancing, ", listed(&clients(&first)));
    }
    report(out, &format!("{text}{} now", listed(&clients(&current))))?;

    match problem {
        Some(why) => report(out, &format!("the clients were not rebalanced, because {why}; {remedy}")),
        None => Ok(()),
    }
}

/// Returns false for `leaderServes=no`. A leader also has no clients if all have reconnected elsewhere after its
/// election.
fn leader_serves(members: &[Box<dyn Target>], views: &[View]) -> bool {
    // Without any clients there is nothing to rebalance, so no session is opened.
    let has_clients = views.iter().any(|view| view.clients > 0);
    let leader = members.iter().zip(views).find(|(_, view)| view.mode == "leader");
    has_clients && leader.is_some_and(|(member, view)| view.clients > 0 || member.accepts_sessions())
}

/// The share of its connections that each member has to close, in percent. All are 0 if no member has too few clients.
///
/// Of `n` members, the one with fewest clients has `least`. A client that is sent away goes to each of the others
/// equally often. Then all have the same number if each member sends away `(n - 1) / n` of what it has more than
/// `least`.
fn shares(views: &[View], leader_serves: bool) -> Vec<u64> {
    // Observers serve clients of their own.
    let takes = |view: &View| match view.mode.as_str() {
        "leader" => leader_serves,
        mode => mode == "follower",
    };
    let taking: Vec<u64> = views.iter().filter(|view| takes(view)).map(|view| view.clients).collect();
    let n = taking.len() as u64;
    let least = taking.iter().copied().min().unwrap_or(0);
    let half_of_even = taking.iter().sum::<u64>() / n.max(1) / 2;
    if least >= half_of_even {
        return vec![0; views.len()];
    }

    let share = |view: &View| {
        if takes(view) { 100 * (n - 1) * (view.clients - least) / (n * view.clients.max(1)) } else { 0 }
    };
    views.iter().map(share).collect()
}

/// Lets all members close their shares at the same time.
fn shed(members: &[Box<dyn Target>], current: &[View], shares: &[u64]) -> Result<(), String> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for ((member, view), &share) in members.iter().zip(current).zip(shares) {
            if share == 0 {
                continue;
            }
            let admin = member.admin();
            let timeout = Duration::from_secs(15 + view.clients / SHED_RATE_MIN);
            let thread = scope.spawn(move || admin?.shed(share, timeout));
            threads.push((member.name(), thread));
        }

        for (name, thread) in threads {
            let closed = thread.join().expect("the thread does not panic");
            closed.map_err(|what| format!("member {name} {what}"))?;
        }
        Ok(())
    })
}

/// Waits until the members have this many clients, or until no more come. `None` if a member does not serve any more.
fn settle(members: &[Box<dyn Target>], wanted: u64) -> Option<Vec<View>> {
    let mut most = 0;
    let mut last_increase = Instant::now();
    loop {
        let current = poll_members(members).ok()?.views;
        let all: u64 = clients(&current).iter().sum();
        if all > most {
            most = all;
            last_increase = Instant::now();
        }

        if all >= wanted || last_increase.elapsed() > RECONNECT_TIMEOUT {
            return Some(current);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares_of(members: &[(&str, u64)]) -> Vec<u64> {
        shares(&views(members), true)
    }

    fn views(members: &[(&str, u64)]) -> Vec<View> {
        let view = |(mode, clients): &(&str, u64)| View {
            mode: (*mode).to_owned(),
            zxid: 0,
            clients: *clients,
            is_corral: true,
        };
        members.iter().map(view).collect()
    }

    #[test]
    fn members_with_more_clients_than_the_last_one_send_some_away() {
        // 15 × 66 % = 10 of each; half of them go to the last one.
        assert_eq!(shares_of(&[("leader", 15), ("follower", 15), ("follower", 0)]), [66, 66, 0]);
        assert_eq!(shares_of(&[("leader", 20), ("follower", 6), ("follower", 4)]), [53, 22, 0]);
        assert_eq!(shares_of(&[("leader", 12), ("follower", 13), ("follower", 5)]), [0, 0, 0]);
        assert_eq!(shares_of(&[("leader", 3), ("follower", 0), ("follower", 2)]), [0, 0, 0]);
    }

    #[test]
    fn only_members_that_take_the_same_clients_count() {
        let idle_leader = views(&[("leader", 0), ("follower", 10), ("follower", 10)]);
        assert_eq!(shares(&idle_leader, true), [0, 66, 66]);
        assert_eq!(shares(&idle_leader, false), [0, 0, 0]);
        assert_eq!(shares(&views(&[("leader", 0), ("follower", 20), ("follower", 0)]), false), [0, 50, 0]);
        assert_eq!(shares_of(&[("leader", 9), ("follower", 9), ("observer", 0), ("observer", 90)]), [0; 4]);
    }
}
