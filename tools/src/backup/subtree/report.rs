//! The text of a plan, and of the reasons not to carry it out.
//!
//! **Invariant**: paths are printed without control characters.

use super::comparison::Nodes;
use super::counters::{Counter, Obstacle};
use super::deletions::{Deletions, Run};
use super::plan::Plan;
use super::recent::Recent;
use super::step::Action;
use crate::log::counted;
use crate::notation::Tally;
use crate::time::format_ms;
use corral_engine::Tree;
use corral_engine::tree::NodeId;
use corral_proto::{ErrorCode, SessionId, Zxid};
use corral_table::{Table, printable};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

/// The most counters, and the most sessions with deletions, that are listed.
const ROWS_MAX: usize = 10;
const SESSIONS_MAX: usize = 100;

pub(super) fn print_nodes(nodes: &Nodes, overwrites: bool, out: &mut dyn Write) -> io::Result<()> {
    let different = if overwrites { "overwrite" } else { "keep; --overwrite replaces them" };
    let mut table = Table::new().align_left(&[0, 2, 3]);
    table.row("nodes", ["count", "action", "for example"]);
    for (what, Tally { count, example }, action) in [
        ("missing", &nodes.missing, "create"),
        ("left by an interrupted run", &nodes.unfinished, "finish"),
        ("left by another user's interrupted run", &nodes.marked_by_other, "keep"),
        ("with other data or another ACL", &nodes.different, different),
        ("whose name a newer node has taken", &nodes.displaced, different),
        ("not readable with this identity", &nodes.unreadable, "keep"),
        ("ephemeral now, or below such a node", &nodes.blocked, "keep"),
        ("ephemeral at the restore point", &nodes.ephemeral, "skip"),
        ("unchanged", &nodes.same, "keep"),
    ] {
        if *count > 0 {
            table.row(what, [&count.to_string(), action, example]);
        }
    }
    writeln!(out, "\n{table}")?;

    if nodes.missing.count > 0 || overwrites && nodes.different.count + nodes.displaced.count > 0 {
        writeln!(
            out,
            "Data and ACLs are restored exactly. Versions, zxids and timestamps are new, and TTLs start again."
        )?;
    }
    if nodes.displaced.count > 0 {
        writeln!(
            out,
            "Clients have reused the sequence numbers of {}. Only one node can have a name, so --overwrite loses the \
             newer data. To keep both, restore each with its own --path once its name is free.",
            some_nodes(&nodes.displaced)
        )?;
    }
    for path in &nodes.different_ancestors {
        let path = printable(path);
        writeln!(
            out,
            "The ancestor {path} has other data or another ACL now. It is kept, unless you make it the --path."
        )?;
    }
    Ok(())
}

pub(super) fn some_nodes(Tally { count, example }: &Tally) -> String {
    format!("{}, such as {}", counted(*count as u64, "node"), printable(example))
}

/// Says who deleted what, and when. The text begins in lower case.
pub(super) fn describe(run: &Run, top: &str) -> String {
    let who = if run.session == SessionId::NONE { "the server".to_owned() } else { format!("session {}", run.session) };
    let nodes = counted(run.nodes, "node");
    let top = printable(top);

    let (first, last) = (run.first.zxid, run.last.zxid);
    let how = if first == last { format!("transaction {first}") } else { format!("transactions {first} to {last}") };
    format!("{who} deleted {top} ({nodes}) at {}, in {how}", format_ms(run.first.time_ms))
}

/// Why there is nothing to restore at `point`. `history` is what the message calls the source.
pub(super) fn missing_node(history: &str, top: &str, point: &str, deletions: &Deletions) -> String {
    let remedy = match &deletions.removal {
        Some(run) => format!("{}, so the state before that is --zxid {}", describe(run, top), run.before),
        None => {
            "its log has no deletion of that node, so check the path, or use an earlier backup or --time".to_owned()
        }
    };
    format!("{history} has no node {} as of {point}; {remedy}", printable(top))
}

/// `zxid` is the restore point.
pub(super) fn print_deletions(deletions: &Deletions, top: &str, zxid: Zxid, out: &mut dyn Write) -> io::Result<()> {
    let Some(run) = &deletions.removal else { return Ok(()) };
    write!(out, "The log shows that {}. ", describe(run, top))?;
    if run.before != zxid {
        return writeln!(out, "To restore the state just before that, use --zxid {}.", run.before);
    }

    writeln!(out, "This is the state just before that.")?;
    if run.concurrent_changes > 0 {
        let changes = counted(run.concurrent_changes, "change");
        writeln!(out, "It lacks {changes} that other sessions made during the deletion.")?;
    }
    if let Some(zxid) = run.before_last_part {
        writeln!(out, "The session paused in between. To undo only what it deleted after that, use --zxid {zxid}.")?;
    }
    if run.may_be_cut {
        writeln!(
            out,
            "The deletion may have begun before this log does. If nodes are missing, use an earlier backup."
        )?;
    }
    Ok(())
}

/// Says what was deleted shortly before the restore point, and lists the sessions that began last.
pub(super) fn print_recent(recent: &Recent, top: &str, out: &mut dyn Write) -> io::Result<()> {
    let sessions = recent.by_session();
    let Some(earliest) = sessions.first() else { return Ok(()) };

    let mut table = Table::new().align_left(&[0, 2, 3]);
    table.row("earlier deletions by", ["nodes", "from", "undone by"]);
    for deleted in &sessions[sessions.len().saturating_sub(ROWS_MAX)..] {
        let cells =
            [deleted.nodes.to_string(), format_ms(deleted.first.time_ms), format!("--zxid {}", deleted.before())];
        table.row(&format!("session {}", deleted.session), cells.each_ref().map(String::as_str));
    }
    writeln!(out, "\n{table}")?;
    writeln!(
        out,
        "In the hour before the restore point, {} deleted {} of {}. To undo all of that as well, pass --zxid {}.",
        counted(sessions.len() as u64, "session"),
        counted(sessions.iter().map(|deleted| deleted.nodes).sum(), "node"),
        printable(top),
        earliest.before()
    )
}

/// `is_complete` says that the history shows all numbers up to the deletion.
pub(super) fn print_counters(plan: &Plan, tree: &Tree, is_complete: bool, out: &mut dyn Write) -> io::Result<()> {
    let mut listed = Vec::from_iter(
        plan.counters.iter().filter(|(_, counter)| counter.increments() > 0 || counter.stays_behind().is_some()),
    );
    listed.sort_by_key(|(_, counter)| (counter.stays_behind().is_none(), counter.is_optional, Reverse(counter.gap())));

    if !listed.is_empty() {
        let mut table = Table::new().align_left(&[0, 3]);
        table.row("counter for sequential children", ["now", "was", "action"]);
        for (id, counter) in listed.iter().take(ROWS_MAX) {
            let action = counter.stays_behind().map_or("advance".to_owned(), |why| format!("leave: {}", reason(why)));
            let current = if counter.is_unreadable { "unknown".to_owned() } else { counter.current.to_string() };
            table.row(&tree.path(*id), [&current, &counter.target.to_string(), &action]);
        }
        writeln!(out, "\n{table}")?;

        let increments: u64 = listed.iter().map(|(_, counter)| u64::from(counter.increments())).sum();
        let behind = listed.iter().filter(|(_, counter)| counter.stays_behind().is_some()).count();
        let advanced = counted((listed.len() - behind) as u64, "counter");
        if increments > 0 {
            writeln!(out, "The restore advances {advanced} by {increments} in total.")?;
        }
        if is_exposed(plan) {
            writeln!(out, "Until that is done, clients can get old numbers there, so stop them first.")?;
        }
        if behind > 0 {
            writeln!(
                out,
                "It leaves {} behind. A new sequential child there can get an old number, so it sorts before the restored \
                 ones, or fails with NodeExists until the child with that number is deleted.",
                counted(behind as u64, "counter")
            )?;
        }
    }

    if !is_complete && plan.nodes.missing.count > 0 {
        writeln!(
            out,
            "Sequence numbers that were handed out after the end of this backup are unknown, and can be handed out \
             again. A member's dataDir has the latest history."
        )?;
    }
    if let Some((id, _)) = plan.counters.iter().find(|(_, counter)| counter.runs_out()) {
        let path = printable(&tree.path(*id));
        writeln!(
            out,
            "The restore uses up the last sequence numbers of {path}, so move its clients to a new directory."
        )?;
    }
    print_reused(&plan.reused, out)
}

/// Returns true if a directory accepts children of other clients before its counter has reached the target.
fn is_exposed(plan: &Plan) -> bool {
    let closed = plan.steps.iter().filter(|step| matches!(step.action, Action::CreateClosed | Action::CreateLocked));
    let closed = BTreeSet::from_iter(closed.map(|step| step.id));
    plan.steps.iter().any(|step| step.action == Action::Advance && !closed.contains(&step.id))
}

fn reason(obstacle: Obstacle) -> &'static str {
    match obstacle {
        Obstacle::TooFar => "exceeds --max-increments",
        Obstacle::Refused(error) => error.name(),
        Obstacle::NoIdentity => "needs --auth",
    }
}

pub(super) fn print_reused(reused: &Tally, out: &mut dyn Write) -> io::Result<()> {
    if reused.count == 0 {
        return Ok(());
    }
    writeln!(
        out,
        "Clients have created {}, with old sequence numbers, which can sort before restored ones.",
        some_nodes(reused)
    )
}

/// Describes an existing node that cannot get its children, with the remedy.
pub(super) fn parent_refusal(path: &str, error: ErrorCode) -> String {
    let path = printable(path);
    if error == ErrorCode::NoAuth {
        format!("this client may not create children in {path}; pass --auth of the superuser, or of a user who may")
    } else {
        format!("the quota of {path} allows no further child; raise the quota")
    }
}

/// Describes a required counter that stays behind, if there is one, with the remedies.
pub(super) fn reuse_refusal(counters: &[(NodeId, Counter)], tree: &Tree) -> Option<String> {
    let required = || counters.iter().filter(|(_, counter)| !counter.is_optional);
    let (id, counter, obstacle) = required().find_map(|(id, counter)| Some((*id, counter, counter.stays_behind()?)))?;
    let would = if counter.is_unreadable { "is not readable, and may" } else { "would" };

    let remedy = match obstacle {
        Obstacle::TooFar => {
            let needed: u64 = required().map(|(_, counter)| u64::from(counter.shortfall())).sum();
            format!("that would take too long; allow it with --max-increments {needed}")
        }
        Obstacle::NoIdentity => "that needs a temporary ACL; pass any --auth USER:PASSWORD".to_owned(),
        Obstacle::Refused(ErrorCode::NoAuth) => {
            "this client may not create and delete children there; pass --auth of a user who may".to_owned()
        }
        Obstacle::Refused(ErrorCode::QuotaExceeded) => "its quota allows no further child; raise the quota".to_owned(),
        Obstacle::Refused(error) => format!("a temporary child is refused with {}; repeat the command", error.name()),
    };
    Some(format!(
        "nothing was changed, because {} {would} hand out old sequence numbers unless its counter is advanced, and \
         {remedy}, or accept the old numbers with --allow-sequence-reuse",
        printable(&tree.path(id))
    ))
}

/// Lists the sessions that have lost an ephemeral node, each with such a node.
pub(super) fn print_sessions(lost: &BTreeMap<SessionId, String>, out: &mut dyn Write) -> io::Result<()> {
    if lost.is_empty() {
        return Ok(());
    }

    let mut table = Table::new().align_left(&[0, 1]);
    table.row("session", ["lost ephemeral node"]);
    for (session, path) in lost.iter().take(SESSIONS_MAX) {
        table.row(&session.to_string(), [path.as_str()]);
    }
    writeln!(out, "\n{table}")?;
    writeln!(
        out,
        "The clients of {} may still believe that they hold a lock or lead, and a restore cannot give them their nodes \
         back. Before you restore, restart them, or on Corral use `corral-tool top --end-session SESSION`.",
        counted(lost.len() as u64, "session")
    )
}
