//! The verdict about the ensemble that the status page and `corral-tool top` share: the effect on clients, and then
//! its causes.
//!
//! **Invariant**: what is not known is `None`, and never a reason for a verdict.
//!
//! **Not here**: a server's own conditions (`super::checks`), and how the members exchange their status
//! ([`corral_machine::event_loop`]).

use super::conditions::{self, Condition, Finding};
use super::report::{ServerInfo, ServerReport};
use super::units::time;
pub use corral_machine::status::{MemberStatus, Role};
use serde::{Deserialize, Serialize};

/// A log is slow from this latency on, if another one is [`SLOW_FACTOR`] times as fast.
const SLOW_LOG_US: u64 = 10_000;
const SLOW_FACTOR: u64 = 5;
/// Any log is slow from this latency on, and so are acknowledgements if others come much sooner.
const VERY_SLOW_US: u64 = 100_000;
/// The headline names at most this many causes.
const CAUSES_MAX: usize = 3;

/// All configured members, with what this server knows about them, and the conditions that they have reported.
pub fn members(info: &ServerInfo, report: &ServerReport) -> (Vec<MemberStatus>, Vec<Finding>) {
    let known = &report.replica().members;
    let mut findings = report.findings.clone();
    let Some(members) = &info.members else {
        let host = info.client_address.map(|address| address.to_string()).unwrap_or_default();
        return (vec![MemberStatus { host, conditions: 0, ..known.first().cloned().unwrap_or_default() }], findings);
    };

    let is_looking = known.iter().any(|member| member.id == Some(members.me.0) && member.role == Role::Looking);
    let mut all = Vec::new();
    for (id, server) in &members.all {
        let role = if *id == members.me {
            // A member reports nothing while it replaces its history.
            Role::Synchronizing
        } else if is_looking && report.unreachable.contains(id) {
            Role::Unreachable
        } else {
            Role::Unknown
        };
        let status = known.iter().find(|member| member.id == Some(id.0)).cloned();
        let status = status.unwrap_or(MemberStatus { id: Some(id.0), role, ..MemberStatus::default() });

        if *id != members.me {
            findings.extend(conditions::from_bits(status.conditions, status.id));
        }
        all.push(MemberStatus {
            host: server.host.to_string(),
            is_observer: server.is_observer,
            conditions: 0,
            ..status
        });
    }
    (all, findings)
}

/// What the status of a member shows beside that of the others, with a phrase that follows its name.
fn compare(member: &MemberStatus, all: &[MemberStatus]) -> Option<(&'static Condition, String)> {
    let us = |us: u64| time(us as f64 * 1e3);
    let plain = |condition: &'static Condition| Some((condition, condition.summary.to_owned()));
    match member.role {
        Role::Missing => return plain(conditions::MISSING),
        Role::Unreachable => return plain(conditions::DOWN),
        Role::Synchronizing => return Some((conditions::MISSING, "is still synchronizing with the leader".to_owned())),
        _ if member.is_log_full => return plain(conditions::LOG_FULL),
        Role::Looking if all.iter().any(|other| other.role.serves()) => return plain(conditions::NO_LEADER),
        Role::Looking => return None,
        _ if let Some(silence) = member.silent_us => {
            return Some((conditions::SILENT, format!("has been silent for {}", us(silence))));
        }
        _ if let Some(silence) = member.upstream_silent_us => {
            return Some((conditions::SILENT, format!("has received no heartbeat for {}", us(silence))));
        }
        _ => {}
    }

    let log = member.log_latency_us.unwrap_or(0);
    let best_log = all.iter().filter_map(|other| other.log_latency_us).min().unwrap_or(0);
    if log >= VERY_SLOW_US || log >= SLOW_LOG_US && log / SLOW_FACTOR >= best_log {
        return Some((conditions::LOG_SLOW, format!("is slow, because its log disk takes {} per write", us(log))));
    }

    let ack = member.ack_latency_us?;
    let best_ack = all.iter().filter_map(|other| other.ack_latency_us).min()?;
    let suspects = if member.log_latency_us.is_some() { "network or CPU" } else { "disk, network or CPU" };
    let is_slow = ack >= VERY_SLOW_US && ack / SLOW_FACTOR >= best_ack;
    is_slow
        .then(|| (conditions::SLOW, format!("is slow, because its {suspects} delays acknowledgements by {}", us(ack))))
}

/// The conditions that the table of the members shows.
fn compare_all(members: &[MemberStatus]) -> Vec<Finding> {
    let count = |role| members.iter().filter(|member| member.role == role).count();
    let of_all =
        |condition: &Condition, text: &str| Finding { text: text.to_owned(), ..Finding::new(condition, None, "") };

    let mut findings = Vec::new();
    if count(Role::Leader) + count(Role::Standalone) > 1 {
        findings.push(of_all(conditions::SEVERAL_LEADERS, "several servers lead, so they are not one ensemble"));
    } else if count(Role::Looking) > 0 && !members.iter().any(|member| member.role.serves()) {
        let text = if count(Role::Unknown) > 0 { "no leader has been found" } else { "there is no leader" };
        findings.push(of_all(conditions::NO_LEADER, text));
    }

    for member in members {
        let Some((condition, phrase)) = compare(member, members) else { continue };
        let is_named_by_host = member.id.is_none() && member.role != Role::Standalone;
        let phrase = if is_named_by_host { format!("at {} {phrase}", member.host) } else { phrase };
        findings.push(Finding::new(condition, member.id, &phrase));
    }
    findings
}

/// What the findings mean for clients. `None` if nothing shows that they are affected.
fn effect(members: &[MemberStatus], findings: &[Finding]) -> Option<&'static str> {
    let any = |condition: &Condition| findings.iter().any(|finding| finding.is(condition));
    let has_role = |role| members.iter().any(|member| member.role == role);
    let has = |member: &MemberStatus, some: &[&Condition]| {
        findings.iter().any(|finding| finding.server_id == member.id && some.iter().any(|one| finding.is(one)))
    };

    // Whether members with these conditions serve clients, and whether every quorum needs one of them.
    let affect = |some: &[&Condition]| members.iter().any(|member| member.role.serves() && has(member, some));
    let hold_up_commits = |some: &[&Condition]| {
        let voters = || members.iter().filter(|member| !member.is_observer && member.role != Role::Observer);
        let others = voters().filter(|voter| (voter.role.serves() || voter.role == Role::Unknown) && !has(voter, some));
        affect(some) && 2 * others.count() <= voters().count()
    };
    let blocking = [conditions::SILENT, conditions::LOG_FULL, conditions::LOG_STUCK];
    let slowing = [conditions::LOG_SLOW, conditions::SLOW];
    let leader = members.iter().find(|member| matches!(member.role, Role::Leader | Role::Standalone));

    Some(if any(conditions::SEVERAL_LEADERS) {
        "Clients may see different data"
    } else if !members.iter().any(|member| member.role.serves()) {
        if has_role(Role::Unknown) { "Some or all clients are not served" } else { "Clients are not served" }
    } else if leader.is_some_and(|leader| leader.silent_us.is_some()) || hold_up_commits(&blocking) {
        "Writes hang"
    } else if leader.is_none() && has_role(Role::Unreachable) {
        "Writes may hang"
    } else if affect(&blocking) {
        "Some clients get no replies"
    } else if any(conditions::DIVERGED) {
        "Some clients may have read wrong data"
    } else if any(conditions::REFUSALS) {
        "Some clients cannot connect"
    } else if hold_up_commits(&slowing) {
        "Writes are slow"
    } else if affect(&slowing) {
        "The writes of some clients are slow"
    } else if any(conditions::REJECTIONS) {
        "Some requests fail"
    } else {
        return None;
    })
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// `None` if no problem is known, but there may be one.
    pub is_healthy: Option<bool>,
    /// One sentence.
    pub text: String,
    /// All conditions that hold, the most urgent first.
    pub conditions: Vec<Finding>,
}

impl Verdict {
    /// `reported` are the conditions that the members have found themselves.
    pub fn of(members: &[MemberStatus], reported: &[Finding]) -> Verdict {
        let mut findings = compare_all(members);
        for finding in reported {
            let is_repeated =
                |known: &Finding| known.server_id == finding.server_id && known.condition == finding.condition;
            if !findings.iter().any(is_repeated) {
                findings.push(finding.clone());
            }
        }
        // A stuck disk is also a slow one, and a full one has little space.
        for (graver, lesser) in
            [(conditions::LOG_STUCK, conditions::LOG_SLOW), (conditions::LOG_FULL, conditions::LOG_LOW)]
        {
            let affected = Vec::from_iter(findings.iter().filter(|it| it.is(graver)).map(|it| it.server_id));
            findings.retain(|finding| !finding.is(lesser) || !affected.contains(&finding.server_id));
        }
        findings.sort_by_key(|finding| (finding.rank(), finding.server_id));

        if findings.is_empty() {
            return match (members.iter().filter(|member| member.role == Role::Unknown).count(), members.len()) {
                (0, 1) => Verdict::without_findings(Some(true), "The server is healthy."),
                (0, all) => Verdict::without_findings(Some(true), &format!("All {all} members are healthy.")),
                (unknown, all) => {
                    let text =
                        format!("No problem is visible, but the status of {unknown} of {all} members is unknown.");
                    Verdict::without_findings(None, &text)
                }
            };
        }

        let causes = Vec::from_iter(findings.iter().take(CAUSES_MAX).map(|finding| &*finding.text)).join("; ");
        let text = match effect(members, &findings) {
            Some(effect) => format!("{effect}: {causes}."),
            None => format!("Clients are served, but {causes}."),
        };
        Verdict { is_healthy: Some(false), text, conditions: findings }
    }

    /// A verdict that names no condition.
    pub fn without_findings(is_healthy: Option<bool>, text: &str) -> Verdict {
        Verdict { is_healthy, text: text.to_owned(), conditions: Vec::new() }
    }

    /// Returns true if a condition holds for this member.
    pub(super) fn names(&self, member: &MemberStatus) -> bool {
        member.role == Role::Unreachable
            || self.conditions.iter().any(|it| it.server_id.is_some() && it.server_id == member.id)
    }

    /// The sentences that follow the headline: the remaining causes, and the entries of the manual to read.
    pub fn details(&self) -> Vec<String> {
        let mut sentences =
            Vec::from_iter(self.conditions.iter().skip(CAUSES_MAX).map(|it| format!("Also, {}.", it.text)));

        let mut entries = Vec::new();
        for condition in self.conditions.iter().filter_map(Finding::known) {
            let entry = format!("\"{}\"", condition.entry);
            if !entries.contains(&entry) {
                entries.push(entry);
            }
        }
        if !entries.is_empty() {
            sentences.push(format!("See {} in the manual's Troubleshooting.", entries.join(", ")));
        }
        sentences
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy(id: i64, log_us: u64) -> MemberStatus {
        MemberStatus {
            id: Some(id),
            role: if id == 1 { Role::Leader } else { Role::Follower },
            log_latency_us: Some(log_us),
            ack_latency_us: Some(log_us + 200),
            ..MemberStatus::default()
        }
    }

    fn with_roles<const N: usize>(roles: [Role; N]) -> Verdict {
        Verdict::of(&Vec::from_iter((1..).zip(roles).map(|(id, role)| MemberStatus { role, ..healthy(id, 0) })), &[])
    }

    #[test]
    fn the_verdict_names_the_member_and_the_cause() {
        let with = |third| Verdict::of(&[healthy(1, 300), healthy(2, 300), third], &[]).text;

        assert_eq!(with(healthy(3, 9000)), "All 3 members are healthy.");
        assert_eq!(
            with(healthy(3, 30_000)),
            "The writes of some clients are slow: server 3 is slow, because its log disk takes 30 ms per write."
        );
        let delayed = with(MemberStatus { ack_latency_us: Some(200_000), ..healthy(3, 300) });
        assert!(delayed.ends_with("server 3 is slow, because its network or CPU delays acknowledgements by 200 ms."));
        assert_eq!(
            with(MemberStatus { role: Role::Missing, ..healthy(3, 0) }),
            "Clients are served, but server 3 is not connected to the leader."
        );
        assert_eq!(
            with(MemberStatus { upstream_silent_us: Some(900_000), ..healthy(3, 300) }),
            "Some clients get no replies: server 3 has received no heartbeat for 900 ms."
        );
        assert!(with(MemberStatus::default()).contains("the status of 1 of 3 members"));

        let hard_disks = Verdict::of(&[healthy(1, 12_000), healthy(2, 15_000)], &[]);
        assert_eq!(hard_disks.is_healthy, Some(true));
        assert!(Verdict::of(&[healthy(1, 200_000)], &[]).text.starts_with("Writes are slow: "));
        assert!(with_roles([Role::Leader; 2]).text.starts_with("Clients may see different data: several servers lead"));
    }

    /// Regression: the page blamed the survivor.
    #[test]
    fn without_a_quorum_the_verdict_names_the_lost_members() {
        let verdict = with_roles([Role::Unreachable, Role::Unreachable, Role::Looking]);
        assert_eq!(
            verdict.text,
            "Clients are not served: there is no leader; server 1 cannot be reached; server 2 cannot be reached."
        );
        assert!(!verdict.names(&MemberStatus { role: Role::Looking, ..healthy(3, 0) }));

        let cut_off = with_roles([Role::Unknown, Role::Unknown, Role::Looking]);
        assert_eq!(cut_off.text, "Some or all clients are not served: no leader has been found.");
    }

    /// Regression: a frozen leader got the same headline as a frozen follower.
    #[test]
    fn writes_hang_if_the_leader_or_a_majority_is_blocked() {
        let effect = |silent: &[i64]| {
            let member = |id| MemberStatus { silent_us: silent.contains(&id).then_some(4_000_000), ..healthy(id, 0) };
            Verdict::of(&[1, 2, 3].map(member), &[]).text.split(':').next().unwrap().to_owned()
        };
        assert_eq!(
            [&[1][..], &[2], &[2, 3]].map(effect),
            ["Writes hang", "Some clients get no replies", "Writes hang"]
        );
        assert!(with_roles([Role::Unreachable, Role::Follower, Role::Follower]).text.starts_with("Writes may hang"));
    }

    #[test]
    fn every_condition_changes_the_headline() {
        let members = [1, 2, 3].map(|id| healthy(id, 300));
        let all = Vec::from_iter(conditions::ALL.iter().map(|it| Finding::new(it, Some(2), it.summary)));
        for finding in &all {
            let verdict = Verdict::of(&members, std::slice::from_ref(finding));
            assert_eq!(verdict.is_healthy, Some(false));
            assert!(verdict.text.contains(&finding.text), "{verdict:?}");
        }

        let verdict = Verdict::of(&members, &all[19..]);
        assert_eq!(verdict.details().len(), all[19..].len() - CAUSES_MAX + 1);
    }
}
