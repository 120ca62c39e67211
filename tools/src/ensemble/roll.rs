//! `corral-tool ensemble roll`: a rolling restart, with the leader last and after a handover.
//!
//! **Invariants**: no restart begins unless all members are serving and the leader, if it reports this, counts them as
//! synchronized. Once a member's restart has begun, the tool waits for it, even if the tool's output has been closed.
//!
//! **Not here**: how a member is restarted ([`Target`]).

use super::admin::{Admin, NotTransferred, Transferred};
use super::view::{Counts, View};
use crate::failure::Failure;
use crate::log::counted;
use jiff::Timestamp;
use std::io::Write;
use std::time::{Duration, Instant};

/// A member that can be restarted. All texts are phrases that follow its name.
pub(super) trait Target {
    fn name(&self) -> &str;

    fn query(&self) -> Result<View, String>;

    /// Queries how many members it counts.
    fn counts(&self) -> Counts;

    /// Returns true if a client can open a session on it.
    fn accepts_sessions(&self) -> bool;

    fn admin(&self) -> Result<Admin, String>;

    /// Checks what can be known about its restart in advance. The error says why it would not come back.
    fn check(&self) -> Result<(), String> {
        Ok(())
    }

    fn begin(&mut self) -> Result<(), String>;

    /// Goes on with its restart. `None` if a new process has taken the place of the old one, or else what is missing
    /// for that. The error says why there will be no new process.
    fn proceed(&mut self) -> Result<Option<String>, String>;
}

/// The first line about a wait comes after this time, and the others after further `REMINDER`s.
pub(super) const FIRST_REMINDER: Duration = Duration::from_secs(3);
pub(super) const REMINDER: Duration = Duration::from_secs(30);

/// An ensemble in which all members serve.
pub(super) struct Complete {
    pub(super) views: Vec<View>,
    leader: usize,
    counts: Counts,
}

/// Why an ensemble is not complete.
pub(super) struct MemberError {
    pub(super) member: usize,
    pub(super) what: String,
}

/// Restarts those members of an ensemble whose indexes are in `chosen`, or says in which order it would. `timeout` is
/// the longest time for one member. Returns how many clients each member had before. `None` if nothing was to be
/// restarted. Once a member is missing or does not come back, no other member is touched.
pub(super) fn roll(
    members: &mut [Box<dyn Target>],
    mut chosen: Vec<usize>,
    timeout: Duration,
    dry_run: bool,
    out: &mut dyn Write,
) -> Result<Option<Vec<u64>>, Failure> {
    let mut current = poll_members(members).map_err(|MemberError { member, what }| {
        Failure::Failed(format!(
            "nothing was restarted, because member {} {what}; fix this first, because a restart could cause a loss \
             of quorum",
            members[member].name()
        ))
    })?;
    for member in members.iter() {
        if let Some(warning) = member.counts().mismatch(member.name()) {
            report(out, &warning)?;
        }
    }

    // The sort is stable, so the others keep their order.
    chosen.sort_by_key(|member| *member == current.leader);
    if dry_run {
        for (number, member) in (1..).zip(chosen) {
            writeln!(out, "{number}. member {} ({})", members[member].name(), current.views[member].mode)?;
        }
        return Ok(None);
    }

    let clients = current.views.iter().map(|view| view.clients).collect();
    warn_of_risks(&current, members[current.leader].name(), out)?;

    let began = Instant::now();
    let count = chosen.len();
    let names: Vec<String> = members.iter().map(|member| member.name().to_owned()).collect();
    while !chosen.is_empty() {
        let member = chosen.remove(0);
        let name = &names[member];
        let failed = |why: String| {
            let others: Vec<&str> = chosen.iter().map(|member| names[*member].as_str()).collect();
            let others = match &others[..] {
                [] => "it was the last one".to_owned(),
                others => format!("not restarted: {}", others.join(", ")),
            };
            Failure::Failed(format!("{why}; {others}"))
        };

        members[member].check().map_err(|what| failed(format!("member {name} was not restarted: it {what}")))?;
        if member == current.leader {
            current = hand_over(members, &current, timeout, out)?;
        }
        report(out, &format!("member {name} ({}): restart", current.views[member].mode))?;

        let began = Instant::now();
        current = restart(members, member, &current.views[member], timeout, out).map_err(failed)?;
        report(
            out,
            &format!("member {name} ({}): back after {}", current.views[member].mode, seconds(began.elapsed())),
        )?;

        // Another member may lead now.
        chosen.sort_by_key(|member| *member == current.leader);
    }

    let count = counted(count as u64, "member");
    let leader = members[current.leader].name();
    report(out, &format!("restarted {count} in {}; member {leader} leads", seconds(began.elapsed())))?;
    Ok(Some(clients))
}

/// Has `leader`, which has reported `view`, hand over to `target`, or else to the best other voter.
pub(super) fn transfer_leadership(
    leader: &dyn Target,
    view: &View,
    target: Option<u64>,
) -> Result<Transferred, NotTransferred> {
    if !view.is_corral {
        return Err(NotTransferred::Unsupported);
    }
    leader.admin().map_err(NotTransferred::Unreachable)?.transfer_leadership(target)
}

/// Moves the leadership away before the leader's restart, which need not begin with SIGTERM, and waits until the
/// ensemble is complete. A leader that cannot be asked is restarted all the same, so a roll needs no credentials.
fn hand_over(
    members: &[Box<dyn Target>],
    before: &Complete,
    timeout: Duration,
    out: &mut dyn Write,
) -> Result<Complete, Failure> {
    let leader = members[before.leader].as_ref();
    let name = leader.name();
    let text = match transfer_leadership(leader, &before.views[before.leader], None) {
        Ok(Transferred { to, .. }) => format!("handed over to server {to}; by default, clients notice only a pause"),
        Err(NotTransferred::Unsupported) => "runs ZooKeeper, so its restart causes an election".to_owned(),
        Err(
            NotTransferred::Unreachable(what) | NotTransferred::Unauthorized(what) | NotTransferred::Forbidden(what),
        ) => {
            format!("is left to hand over on SIGTERM, because it {what}")
        }
        Err(NotTransferred::InvalidTarget(what) | NotTransferred::Failed(what)) => {
            format!("has not handed over, so its restart may cause an election: it {what}")
        }
    };
    report(out, &format!("member {name} (leader): {text}"))?;

    let began = Instant::now();
    loop {
        let MemberError { member, what } = match poll_members(members) {
            Ok(complete) => return Ok(complete),
            Err(missing) => missing,
        };

        let waited = began.elapsed();
        if waited >= timeout {
            return Err(Failure::Failed(format!(
                "member {name} was not restarted, because member {} {what}; fix this first, because a restart could \
                 cause a loss of quorum",
                members[member].name()
            )));
        }
        pause(waited, timeout);
    }
}

/// Warns if the tool cannot tell that a member has rejoined, or if a restart makes the ensemble unavailable.
fn warn_of_risks(ensemble: &Complete, leader: &str, out: &mut dyn Write) -> Result<(), Failure> {
    if !ensemble.counts.are_known() {
        let text = format!(
            "the leader, member {leader}, does not report which members are synchronized, because `mntr` is not in \
             its 4lw.commands.whitelist; a member is assumed to have rejoined once it serves clients"
        );
        report(out, &text)?;
    }

    let voters = ensemble.views.iter().filter(|view| view.mode != "observer").count() as u64;
    if ensemble.counts.voters.unwrap_or(voters) < 3 {
        report(out, "the ensemble has fewer than three voters, so it is unavailable while one of them restarts")?;
    }
    Ok(())
}

pub(super) fn poll_members(members: &[Box<dyn Target>]) -> Result<Complete, MemberError> {
    let mut views = Vec::new();
    let mut errors = Vec::new();
    for (index, member) in members.iter().enumerate() {
        match member.query() {
            Ok(view) => views.push(view),
            Err(what) => errors.push((index, what)),
        }
    }

    // All are named: without its leader no member serves, and the leader may be the last of them.
    if let Some((member, first)) = errors.first() {
        let others = errors[1..].iter().map(|(index, what)| format!(", member {} {what}", members[*index].name()));
        return Err(MemberError { member: *member, what: first.clone() + &others.collect::<String>() });
    }

    let mut leaders = (0..views.len()).filter(|member| views[*member].mode == "leader");
    let leader = leaders.next().ok_or_else(|| MemberError {
        member: 0,
        what: "serves under a leader that is not among the listed members".to_owned(),
    })?;
    if let Some(member) = leaders.next() {
        return Err(MemberError { member, what: format!("leads, and so does member {}", members[leader].name()) });
    }

    let counts = members[leader].counts();
    match counts.missing(&views) {
        Some(what) => Err(MemberError { member: leader, what }),
        None => Ok(Complete { views, leader, counts }),
    }
}

/// Restarts one member, and waits until the ensemble is complete. `before` is what the member reported last.
fn restart(
    members: &mut [Box<dyn Target>],
    member: usize,
    before: &View,
    timeout: Duration,
    out: &mut dyn Write,
) -> Result<Complete, String> {
    let name = members[member].name().to_owned();
    let began = Instant::now();
    let mut reminder = FIRST_REMINDER;
    members[member].begin().map_err(|what| format!("member {name} was not restarted: it {what}"))?;

    loop {
        let missing = match members[member].proceed() {
            Err(what) => return Err(format!("member {name} did not come back: it {what}")),
            Ok(Some(what)) => MemberError { member, what },
            Ok(None) => match check_rejoined(members, member, before) {
                Ok(complete) => return Ok(complete),
                Err(missing) => missing,
            },
        };

        let waited = began.elapsed();
        let what = if missing.member == member {
            format!("it {}", missing.what)
        } else {
            format!("member {} {}", members[missing.member].name(), missing.what)
        };
        if waited >= timeout {
            return Err(format!("member {name} did not come back in {}: {what}", seconds(waited)));
        }
        if waited >= reminder {
            reminder = waited + REMINDER;
            // If the output is closed, the next line after the restart fails, too, and ends the roll.
            let _ = report(out, &format!("member {name}: waiting for {}: {what}", seconds(waited)));
        }
        pause(waited, timeout);
    }
}

/// Sleeps between two polls. Servers log each query, so a slow server is polled less often.
pub(super) fn pause(waited: Duration, timeout: Duration) {
    let pause = (waited / 10).clamp(Duration::from_millis(20), Duration::from_millis(500));
    std::thread::sleep(pause.min(timeout - waited));
}

fn check_rejoined(members: &[Box<dyn Target>], member: usize, before: &View) -> Result<Complete, MemberError> {
    // The others are not queried before there is news.
    let current = members[member].query().map_err(|what| MemberError { member, what })?;
    if current.zxid < before.last_txn() {
        let what = format!("serves, but its zxid is {:#x}, and was {:#x} before", current.zxid, before.zxid);
        return Err(MemberError { member, what });
    }
    poll_members(members)
}

/// Writes a line with the time, at once. A closed output is a failure, because members may be left to restart.
pub(super) fn report(out: &mut dyn Write, text: &str) -> Result<(), Failure> {
    writeln!(out, "{:.0}  {text}", Timestamp::now())
        .and_then(|()| out.flush())
        .map_err(|error| Failure::Failed(format!("the tool has stopped, because it cannot write its output: {error}")))
}

pub(super) fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
