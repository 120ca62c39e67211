//! `corral-tool restore --path`: puts a subtree back into a running ensemble, as an ordinary client.
//!
//! 1. `history` reads a backup, or `data_dir` a server's files. `deletions` finds the mistake in the log, and `sequel`
//!    and `recent` what happened around the restore point.
//! 2. `comparison` compares the two trees, and `plan` turns the differences into the writes of `step`. It asks `access`
//!    what this client may do, and `counters` how far the counters for sequential children must advance.
//! 3. `report` prints the plan, and `write` makes the changes.
//!
//! A run that was interrupted is repeated. It finds the remaining work by comparison, and if the source is a server's
//! files, it takes the state from `saved`.
//!
//! **Invariants**: nothing is changed before the plan is printed. No node of a client is ever deleted.

mod access;
mod comparison;
mod counters;
mod data_dir;
mod deletions;
mod history;
mod multi;
mod plan;
mod recent;
mod report;
mod saved;
mod sequel;
mod step;
mod write;

pub(super) use data_dir::DataDir;
pub(super) use history::Backup;

use super::restore_point::Target;
use crate::discovery::host::Host;
use crate::failure::Failure;
use crate::log::counted;
use crate::time::format_ms;
use comparison::Comparison;
use corral_engine::Tree;
use corral_net::client::{BlockingClient, ClientError, Session, endpoints};
use corral_proto::{Request, SessionId, Zxid};
use corral_server::cli::client_options::ClientOptions;
use corral_table::printable;
use deletions::{Deletions, Run};
use history::{History, State};
use plan::Plan;
use saved::Saved;
use sequel::Sequel;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;
use step::Action;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Long work is reported after each so many nodes.
const PROGRESS_NODES: usize = 100_000;
const SYSTEM_NODE: &str = "/zookeeper";

/// The options for a running ensemble.
#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Restoring a subtree into a running ensemble")]
pub(super) struct Options {
    /// Put this node and all nodes below it back, instead of creating a data directory
    #[arg(long, value_name = "PATH", value_parser = node_path, conflicts_with_all = ["to", "new_cluster_id"])]
    pub(super) path: Option<String>,
    /// The client addresses of the ensemble, which may run ZooKeeper
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        default_value = "localhost:2181",
        requires = "path"
    )]
    hosts: Vec<Host>,
    /// Make the changes. Otherwise only the plan is printed
    #[arg(long, requires = "path")]
    apply: bool,
    /// Also replace the data and the ACLs of nodes that exist
    #[arg(long, requires = "path")]
    overwrite: bool,
    /// The most numbers by which the counters for sequential children are advanced, in total. Each one adds about 100
    /// bytes to the ensemble's log
    #[arg(long, value_name = "N", default_value_t = 10_000_000, requires = "path")]
    max_increments: u64,
    /// Succeed even if a counter cannot be advanced, or clients have already got old numbers. Children with such
    /// numbers sort before the restored ones, or fail with NodeExists
    #[arg(long, requires = "path")]
    allow_sequence_reuse: bool,
    /// Where the subtree from a dataDir is kept until the restore is complete, because the server may purge it
    #[arg(long, value_name = "DIR", default_value = "/var/tmp", requires = "path")]
    save_dir: PathBuf,
    /// Credentials of the superuser, or of a user who may create the nodes
    #[arg(long, value_name = "USER:PASSWORD", requires = "path")]
    auth: Option<String>,
    #[command(flatten)]
    client: ClientOptions,
}

fn node_path(text: &str) -> Result<String, &'static str> {
    let path = if text == "/" { text } else { text.trim_end_matches('/') };
    if !path.starts_with('/') {
        return Err("expected the absolute path of a node, such as /app/config");
    }
    if path == SYSTEM_NODE || path.starts_with("/zookeeper/") {
        return Err("the nodes below /zookeeper belong to the server; use setquota and reconfig");
    }
    Ok(path.to_owned())
}

impl Options {
    /// Opens a session at the first member that serves.
    pub(super) fn connect(&self) -> Result<BlockingClient, Failure> {
        let security = self.client.security().map_err(Failure::Usage)?;
        let open = |host: &Host| {
            let mut attempts = endpoints(&host.name, &security)?.into_iter();
            let connect = |endpoint| BlockingClient::connect(endpoint, Session::new(TIMEOUT), TIMEOUT);
            let first = connect(attempts.next().expect("a name has an address"));
            let mut client = attempts.fold(first, |client, endpoint| client.or_else(|_| connect(endpoint)))?;

            if let Some(auth) = &self.auth {
                client.request(&Request::Auth { scheme: Some("digest"), auth: Some(auth.as_bytes()) })?;
            }
            // The member may be behind its leader.
            client.request(&Request::Sync(Some("/")))?;
            Ok::<_, ClientError>(client)
        };

        let mut errors = Vec::new();
        for host in &self.hosts {
            match open(host) {
                Ok(client) => return Ok(client),
                Err(error) => errors.push(error.to_string()),
            }
        }
        Err(Failure::Failed(format!("{}; check --hosts", errors.join("; "))))
    }
}

/// Prints the plan for the node that the options name, and carries it out if they say so.
pub(super) fn run(
    options: &Options,
    history: &mut dyn History,
    target: Target,
    out: &mut dyn Write,
    warn: &mut dyn FnMut(&str),
) -> Result<(), Failure> {
    let top = options.path.as_deref().expect("the caller has checked it");
    let deletions = history.find_deletions(top, warn)?;
    let mut saved = history.data_dir().map(|dir| Saved::find(&options.save_dir, dir, top)).transpose()?;
    let resumed = saved.as_ref().map_or(Ok(None), |saved| resume(saved, target, out))?;
    let State { tree, time } = resumed.map_or_else(|| choose_state(history, top, target, &deletions, warn), Ok)?;
    let zxid = tree.last_applied();
    if tree.find(top).is_none() {
        let point = format!("transaction {zxid}{time}");
        let source = if history.data_dir().is_some() { "the server" } else { "the backup" };
        return Err(Failure::Failed(report::missing_node(source, top, &point, &deletions)));
    }

    let mut sequel = Sequel::new(&tree, top);
    history.read_around(zxid, &mut sequel, warn)?;

    let mut client = options.connect()?;
    let unchanged = |error| Failure::Failed(format!("{error}; nothing was changed"));
    let comparison = Comparison::make(&mut client, &tree, top, &sequel, options.overwrite, warn).map_err(unchanged)?;
    let plan = Plan::make(&mut client, &tree, comparison, options.max_increments, warn).map_err(unchanged)?;

    writeln!(out, "{} as of transaction {zxid}{time}, compared with {}:", printable(top), client.address())?;
    report::print_nodes(&plan.nodes, options.overwrite, out)?;
    report::print_deletions(&deletions, top, zxid, out)?;
    report::print_recent(&sequel.recent, top, out)?;
    report::print_counters(&plan, &tree, saved.is_some() || deletions.has_removal_after(zxid), out)?;
    report::print_sessions(&sequel.lost_ephemerals(&plan.nodes.missing_ephemerals), out)?;
    out.flush()?;

    if let (Target::Newest, Some(removal)) = (target, &deletions.removal)
        && let Some(why) = doubt_about_default(removal, top, zxid, &plan)
    {
        return Err(Failure::Failed(format!("nothing was changed, because {why}")));
    }
    check(options, &plan, &tree)?;

    let unchecked = plan.nodes.unreadable.count + plan.nodes.unreadable_ancestors;
    if unchecked > 0 {
        let nodes = counted(unchecked as u64, "node");
        writeln!(out, "{nodes} could not be checked. After an interrupted run, pass the same --auth as it had.")?;
    }

    let mut reused = plan.reused.count + plan.nodes.displaced.count;
    if plan.steps.is_empty() {
        writeln!(out, "There is nothing {}to restore.", if unchecked > 0 { "else " } else { "" })?;
    } else if options.apply {
        if let Some(saved) = &mut saved {
            saved.write(&tree, top, &sequel, &options.hosts)?;
        }
        let repeat = how_to_repeat(target, zxid, saved.as_ref());
        reused += apply(&mut client, &tree, &plan, &repeat, out, warn)?;
    } else {
        writeln!(out, "Nothing was changed. Add --apply to restore.")?;
    }

    // The session would expire by itself.
    let _ = client.close();
    if options.apply
        && let Some(saved) = &mut saved
    {
        saved.complete(&options.hosts, warn)?;
    }

    if reused > 0 && !options.allow_sequence_reuse {
        return Err(Failure::Failed(format!(
            "{}clients have got old sequence numbers; check the order of the entries, or accept that with \
             --allow-sequence-reuse",
            if options.apply { "the restore is complete, but " } else { "" }
        )));
    }
    Ok(())
}

/// The state of an interrupted run. Only the operator knows whether that is still wanted, and any other run could leave
/// its temporary ACLs behind. So `target` must name it.
fn resume(saved: &Saved, target: Target, out: &mut dyn Write) -> Result<Option<State>, Failure> {
    let Some(zxid) = saved.zxid else { return Ok(None) };
    if !matches!(target, Target::Upto(given) if given == zxid) {
        return Err(Failure::Failed(format!(
            "a restore of this path, begun at {}, was interrupted; pass --zxid {zxid} to finish it, or delete {} if it \
             was finished in another way",
            format_ms(saved.time_ms()),
            saved.dir.display()
        )));
    }

    writeln!(out, "This continues an interrupted restore, whose state is saved in {}.", saved.dir.display())?;
    saved.load(zxid).map(Some)
}

/// Why the operator has to choose the restore point, if the default `zxid` does not undo the `removal` of `top`.
fn doubt_about_default(removal: &Run, top: &str, zxid: Zxid, plan: &Plan) -> Option<String> {
    let top = printable(top);
    if removal.before == zxid {
        return (removal.session == SessionId::NONE).then(|| {
            format!(
                "the server removed {top} when it was empty, and its children may have been consumed or deleted by \
                 mistake; pass the --zxid before the deletions that you want to undo"
            )
        });
    }

    // The log does not tell the application from a restore, or an interrupted restore from a complete one.
    plan.steps.iter().all(|step| step.action == Action::Advance).then(|| {
        format!(
            "{top} was deleted and created again, and the latest state has no node to restore; to undo the deletion \
             or to finish an interrupted restore, pass --zxid {}, which also brings back what was consumed since",
            removal.before
        )
    })
}

/// The state at `target`. If that is the end of the history and lacks `top`, it is the state before the deletion.
fn choose_state(
    history: &mut dyn History,
    top: &str,
    target: Target,
    deletions: &Deletions,
    warn: &mut dyn FnMut(&str),
) -> Result<State, Failure> {
    let (Target::Newest, Some(removal)) = (target, deletions.final_removal()) else {
        return history.state_at(target, warn);
    };

    if deletions.precedes_gap {
        let newest = history.state_at(Target::Newest, warn)?;
        if newest.tree.find(top).is_some() {
            return Ok(newest);
        }
    }
    history.state_at(Target::Upto(removal.before), warn).map_err(|failure| match failure {
        Failure::Failed(why) => Failure::Failed(format!("{}, but {why}", report::describe(&removal, top))),
        failure => failure,
    })
}

/// Fails if the plan cannot be carried out, or has a consequence that the options do not accept.
fn check(options: &Options, plan: &Plan, tree: &Tree) -> Result<(), Failure> {
    if plan.nodes.marked_in_backup.count > 0 {
        return Err(Failure::Failed(format!(
            "this state has the temporary ACLs of an interrupted restore on {}; pass the --zxid that it printed",
            report::some_nodes(&plan.nodes.marked_in_backup)
        )));
    }
    if plan.nodes.marked_by_other.count > 0 {
        return Err(Failure::Failed(format!(
            "an interrupted restore has left temporary ACLs on {}; pass the same --auth as it had",
            report::some_nodes(&plan.nodes.marked_by_other)
        )));
    }
    if let Some((id, error)) = plan.refused_parent {
        return Err(Failure::Failed(report::parent_refusal(&tree.path(id), error)));
    }

    if options.overwrite && plan.nodes.unreadable.count > 0 {
        let example = printable(&plan.nodes.unreadable.example);
        return Err(Failure::Failed(format!("{example} cannot be compared; pass --auth of the superuser")));
    }

    if !plan.has_identity
        && let Some(step) = plan.steps.iter().find(|step| step.action.needs_identity())
    {
        return Err(Failure::Failed(format!(
            "{} needs a temporary ACL, so the restore needs an identity; pass any --auth USER:PASSWORD, and the same if \
             you repeat the command",
            printable(&tree.path(step.id))
        )));
    }

    match report::reuse_refusal(&plan.counters, tree) {
        Some(why) if !options.allow_sequence_reuse => Err(Failure::Failed(why)),
        _ => Ok(()),
    }
}

/// The instruction for repeating a run that restores the transaction `zxid`.
fn how_to_repeat(target: Target, zxid: Zxid, saved: Option<&Saved>) -> String {
    let point = match target {
        // The newest state will include the writes of this run.
        Target::Newest => format!(" with --zxid {zxid}"),
        Target::Upto(given) if given == zxid => String::new(),
        _ => format!(" with --zxid {zxid} as its restore point"),
    };
    let source = saved.map_or(String::new(), |saved| format!(" (it reads the state saved in {})", saved.dir.display()));
    format!("repeat the command{point}{source}")
}

/// Returns the number of nodes to which old sequence numbers were given meanwhile.
fn apply(
    client: &mut BlockingClient,
    tree: &Tree,
    plan: &Plan,
    repeat: &str,
    out: &mut dyn Write,
    progress: &mut dyn FnMut(&str),
) -> Result<usize, Failure> {
    writeln!(out, "If the restore is interrupted, {repeat}.")?;
    out.flush()?;

    let written = write::apply(client, tree, plan, progress).map_err(|why| {
        let is_marked = plan.nodes.unfinished.count > 0 || plan.steps.iter().any(|step| step.action.needs_identity());
        let acls = if is_marked { ", because temporary ACLs may lock clients out until then" } else { "" };
        Failure::Failed(format!("{why}; {repeat} to continue{acls}"))
    })?;
    writeln!(out, "Restored {}.", counted(written.restored as u64, "node"))?;
    if written.overtaken > 0 {
        writeln!(out, "Left alone {} that clients wrote meanwhile.", counted(written.overtaken as u64, "node"))?;
    }
    report::print_reused(&written.reused, out)?;
    Ok(written.reused.count)
}
