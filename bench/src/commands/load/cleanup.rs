//! `load --clean`, and the messages that name leftover nodes with the command that removes them.
//!
//! **Invariant**: a printed command can be pasted into a shell, and never contains a password.
//!
//! **Not here**: which nodes may be deleted ([`super::ownership`]).

use super::claim::{self, Inventory};
use super::options::LoadOptions;
use crate::cli::output;
use crate::cli::progress::Progress;
use crate::commands::load::plan::LoadPlan;
use corral_engine::shell::quoted;
use corral_measure::load::hosts::{ControlSession, Hosts, is_connection_loss};
use corral_measure::load::setup::SetupError;
use std::sync::atomic::AtomicBool;

/// The root of the nodes through which `--workers` coordinate.
pub(super) fn workers_root(options: &LoadOptions) -> String {
    format!("{}/workers", options.run.root)
}

/// The command that removes the leftovers of runs with these options from `hosts`.
pub(super) fn command(hosts: &[String], plan: &LoadPlan) -> String {
    let mut command =
        format!("corral-bench load --clean --hosts {} --root {}", quoted(&hosts.join(",")), quoted(&plan.root));
    if let Some(file) = &plan.client_configuration {
        command += &format!(" --client-configuration={}", quoted(&file.to_string_lossy()));
    }
    if plan.shape.identity.is_some() {
        command += " --auth USER:PASSWORD";
    }
    command
}

/// Says that `path` stays on `hosts`, why, and how to remove it.
pub(super) fn leftover(path: &str, reason: &str, hosts: &[String], plan: &LoadPlan) -> String {
    format!("the node {path} {reason}; remove it with `{}`", command(hosts, plan))
}

/// The same for a node that a failed setup may have created.
pub(super) fn possible_leftover(path: &str, hosts: &[String], plan: &LoadPlan) -> String {
    leftover(path, "may be left from the failed setup", hosts, plan)
}

/// Removes the nodes that finished runs have left, and lists those that it skips.
pub(super) fn clean(options: &LoadOptions, stop: &AtomicBool) -> Result<(), String> {
    let root = &options.run.root;
    let security = options.run.client.security()?;
    let mut session = Hosts::any_of(&options.run.hosts, &security, options.auth.as_deref())?.session();
    let progress = Progress::start();
    let mut lines = Vec::new();
    let result = remove_finished(&mut session, options, &progress, stop, &mut lines);
    progress.clear();

    if lines.is_empty() && result.is_ok() {
        lines.push(format!("no finished run has left nodes below {root}"));
    }
    for line in lines {
        output::print(&format!("{line}\n"))?;
    }
    result.map_err(|error| {
        format!("cannot remove everything below {root}: {error}; check the servers and --auth, and repeat this command")
    })
}

fn remove_finished(
    session: &mut ControlSession,
    options: &LoadOptions,
    progress: &Progress,
    stop: &AtomicBool,
    lines: &mut Vec<String>,
) -> Result<(), SetupError> {
    let workers = workers_root(options);
    let mut result = Ok(());
    for root in [&workers, &options.run.root] {
        let inventory = match session.retry(stop, |client| claim::inventory(client, root)) {
            // An application may have a protected node of that name.
            Err(error) if *root == workers && !is_connection_loss(&error) => continue,
            other => other?,
        };
        for run in &inventory.finished {
            match claim::remove_run(session, &run.path, progress, stop) {
                Ok(Some(nodes)) => lines.push(format!("removed {} of {}: {nodes} nodes", run.path, run.owner)),
                Ok(None) => lines.push(format!("skipped {}: another run has just locked it", run.path)),
                Err(SetupError::Client(error)) if !is_connection_loss(&error) => {
                    lines.push(format!("{} of {} could not be removed: {error}", run.path, run.owner));
                    result = Err(error.into());
                }
                Err(error) => return Err(error),
            }
        }
        lines.extend(skipped(&inventory));
    }

    session.retry(stop, |client| claim::remove_root(client, &workers))?;
    result
}

/// Describes the nodes that `--clean` leaves although they may belong to a run.
fn skipped(inventory: &Inventory) -> Vec<String> {
    let mut lines = Vec::new();
    for run in &inventory.locked {
        lines.push(format!(
            "skipped {} of {}: it is locked. If that run was killed, repeat this command when its session has \
             expired (normally after 30 s)",
            run.path, run.owner
        ));
    }
    for path in &inventory.unreadable {
        lines.push(format!(
            "skipped {path}: it cannot be read. If a run created it, repeat this command with its --auth"
        ));
    }
    lines
}
