//! The verdict about the ensemble that the status page and `corral-tool top` share.
//!
//! **Invariant**: what is not known is `None`, and never a reason for a verdict.
//!
//! **Not here**: how the members exchange their status ([`crate::machine`]).

use super::units::time;
pub use corral_machine::status::{MemberStatus, Role};
use serde::{Deserialize, Serialize};

/// A log is slow from this latency on, if another one is [`SLOW_FACTOR`] times as fast.
const SLOW_LOG_US: u64 = 10_000;
const SLOW_FACTOR: u64 = 5;
/// Any log is slow from this latency on, and so are acknowledgements if others come much sooner.
const VERY_SLOW_US: u64 = 100_000;

fn name(member: &MemberStatus) -> String {
    member.id.map_or_else(|| format!("the server at {}", member.host), |id| format!("server {id}"))
}

/// What is wrong with a member, as a phrase that follows its name.
pub(super) fn problem(member: &MemberStatus, all: &[MemberStatus]) -> Option<String> {
    let us = |us: u64| time(us as f64 * 1e3);
    match member.role {
        Role::Missing => return Some("is not connected to the leader".to_owned()),
        Role::Unreachable => return Some("cannot be reached".to_owned()),
        Role::Synchronizing => return Some("is still synchronizing with the leader".to_owned()),
        _ if member.is_log_full => return Some("cannot write, because its log disk is full".to_owned()),
        Role::Looking => return Some("has no leader".to_owned()),
        _ if let Some(silence) = member.silent_us => return Some(format!("has been silent for {}", us(silence))),
        _ if let Some(silence) = member.upstream_silent_us => {
            return Some(format!("has received no heartbeat for {}", us(silence)));
        }
        _ => {}
    }

    let log = member.log_latency_us.unwrap_or(0);
    let best_log = all.iter().filter_map(|other| other.log_latency_us).min().unwrap_or(0);
    if log >= VERY_SLOW_US || log >= SLOW_LOG_US && log / SLOW_FACTOR >= best_log {
        return Some(format!("is slow, because its log disk takes {} per write", us(log)));
    }

    let ack = member.ack_latency_us?;
    let best_ack = all.iter().filter_map(|other| other.ack_latency_us).min()?;
    let suspects = if member.log_latency_us.is_some() { "network or CPU" } else { "disk, network or CPU" };
    let is_slow = ack >= VERY_SLOW_US && ack / SLOW_FACTOR >= best_ack;
    is_slow.then(|| format!("is slow, because its {suspects} delays acknowledgements by {}", us(ack)))
}

/// The health of an ensemble.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// `None` if no problem is known, but there may be one.
    pub is_healthy: Option<bool>,
    /// One sentence.
    pub text: String,
}

impl Verdict {
    /// Names the members that are slow or missing, and the cause.
    pub fn of(members: &[MemberStatus]) -> Verdict {
        let describe = |member: &MemberStatus| Some(format!("{} {}", name(member), problem(member, members)?));
        let count = |role| members.iter().filter(|member| member.role == role).count();
        let unknown = count(Role::Unknown);
        let mut problems: Vec<String> = members.iter().filter_map(describe).collect();
        if count(Role::Leader) + count(Role::Standalone) > 1 {
            problems.insert(0, "several servers lead, so they are not one ensemble".to_owned());
        } else if count(Role::Looking) > 0 && unknown == 0 && !members.iter().any(|member| member.role.serves()) {
            problems = members
                .iter()
                .filter(|member| member.role != Role::Looking || member.is_log_full)
                .filter_map(describe)
                .collect();
            problems.insert(0, "there is no leader".to_owned());
        }

        let mut text = match members.len() {
            _ if !problems.is_empty() => problems.join("; "),
            all if unknown > 0 => {
                format!("no problem is visible, but the status of {unknown} of {all} members is unknown")
            }
            1 => "the server is healthy".to_owned(),
            all => format!("all {all} members are healthy"),
        };
        text[..1].make_ascii_uppercase();
        let is_known = unknown == 0 || !problems.is_empty();
        Verdict { is_healthy: is_known.then_some(problems.is_empty()), text: text + "." }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_names_the_member_and_the_cause() {
        let healthy = |id, log_us| MemberStatus {
            id: Some(id),
            role: Role::Follower,
            log_latency_us: Some(log_us),
            ack_latency_us: Some(log_us + 200),
            ..MemberStatus::default()
        };
        let with = |third| Verdict::of(&[healthy(1, 300), healthy(2, 300), third]).text;

        assert_eq!(with(healthy(3, 9000)), "All 3 members are healthy.");
        assert_eq!(with(healthy(3, 30_000)), "Server 3 is slow, because its log disk takes 30 ms per write.");
        assert_eq!(
            with(MemberStatus { ack_latency_us: Some(200_000), ..healthy(3, 300) }),
            "Server 3 is slow, because its network or CPU delays acknowledgements by 200 ms."
        );
        assert_eq!(
            with(MemberStatus { role: Role::Missing, ..healthy(3, 0) }),
            "Server 3 is not connected to the leader."
        );
        assert_eq!(
            with(MemberStatus { upstream_silent_us: Some(900_000), ..healthy(3, 300) }),
            "Server 3 has received no heartbeat for 900 ms."
        );
        assert!(with(MemberStatus::default()).contains("the status of 1 of 3 members"));
        assert_eq!(
            Verdict::of(&[healthy(1, 12_000), healthy(2, 15_000)]).is_healthy,
            Some(true),
            "all have hard disks"
        );
        assert_eq!(Verdict::of(&[healthy(1, 200_000)]).is_healthy, Some(false));

        let with_roles = |roles: [Role; 2]| Verdict::of(&roles.map(|role| MemberStatus { role, ..healthy(2, 0) })).text;
        assert_eq!(with_roles([Role::Looking, Role::Unreachable]), "There is no leader; server 2 cannot be reached.");
        assert!(with_roles([Role::Leader; 2]).starts_with("Several servers lead"));
    }
}
