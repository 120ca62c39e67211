//! `corral-tool ensemble move-leader`: finds the leader, and has it hand over to another voter.
//!
//! Only the leader must answer, so this also works while a member is down.
//!
//! **Not here**: the admin command ([`super::admin`]), the handover of a rolling restart ([`super::roll`]).

use super::admin::{NotTransferred, Transferred};
use super::roll::{Target, transfer_leadership};
use super::view::View;
use crate::failure::Failure;
use std::io::Write;

/// Moves the leadership to the server with the id `target`, or else to the best other voter. `remedy` says what to do
/// if the admin server of the leader cannot be reached.
pub(super) fn move_leader(
    members: &[Box<dyn Target>],
    target: Option<u64>,
    remedy: &str,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (leader, view) = find_leader(members)?;
    let line = |what: &str| format!("the leadership was not moved: the leader, member {}, {what}", leader.name());

    match transfer_leadership(leader, &view, target) {
        Ok(Transferred { from, to }) if from == to => Ok(writeln!(out, "server {to} leads already")?),
        Ok(Transferred { from, to }) => Ok(writeln!(out, "moved the leadership from server {from} to server {to}")?),
        Err(NotTransferred::Unsupported) => {
            Err(Failure::Failed(line("runs ZooKeeper, which cannot hand over; restart it to cause an election")))
        }
        Err(NotTransferred::Unreachable(what)) => Err(Failure::Failed(line(&format!("{what}; {remedy}")))),
        Err(NotTransferred::Unauthorized(what)) => {
            Err(Failure::Failed(line(&format!("{what}; pass --auth with all permissions on /"))))
        }
        Err(NotTransferred::InvalidTarget(what)) => Err(Failure::Usage(line(&what))),
        Err(NotTransferred::Forbidden(what) | NotTransferred::Failed(what)) => Err(Failure::Failed(line(&what))),
    }
}

fn find_leader(members: &[Box<dyn Target>]) -> Result<(&dyn Target, View), Failure> {
    let mut others = Vec::new();
    for member in members {
        match member.query() {
            Ok(view) if view.mode == "leader" => return Ok((member.as_ref(), view)),
            Ok(view) => others.push(format!("member {} serves as {}", member.name(), view.mode)),
            Err(what) => others.push(format!("member {} {what}", member.name())),
        }
    }

    Err(Failure::Failed(format!(
        "the leadership was not moved, because no leader was found: {}; check that a quorum is running, and that \
         --hosts lists all members",
        others.join(", ")
    )))
}
