//! Predicts what a start would do with the data, for `--check-config`.
//!
//! **Invariants**: nothing is written or locked. Files that change or that this user cannot read are never
//! reported as a refusal.
//!
//! **Not here**: the checks that write or need the tree (`prepared`).

use super::directories::{is_locked, layout};
use super::plan::{self, DataPlan, Decision, Plan};
use super::policy::Interrupted;
use super::refusal::{ImportRefusal, Reason, StartRefusal};
use crate::config::Config;
use crate::conversion::apache::directory::LEVEL;
use crate::conversion::error::{ConversionError, ImportError};
use corral_engine::StorageError;
use corral_engine::history::start_plan::Step;
use corral_engine::history::{DataLayout, Inventory, StartPlan};
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::SystemTime;

/// Describes what a start would do with the data, in lines for the operator. Fails if the start would be refused.
pub fn preview(config: &Config) -> Result<Vec<String>, StartRefusal> {
    let layout = layout(config);
    let unchecked = |why: &str| Ok(vec![format!("not checked, because {why}")]);

    if let Some(dir) = layout.homes().into_iter().find(|dir| is_locked(dir)) {
        return unchecked(&format!("a server is running on {}", dir.display()));
    }

    let before = modification_times(&layout);
    let refusal = match describe(&layout, config) {
        Ok(lines) => return Ok(lines),
        Err(refusal) => refusal,
    };

    if let Some(StorageError::Io { path, source, .. }) = storage_error(&refusal)
        && source.kind() == ErrorKind::PermissionDenied
    {
        return unchecked(&format!("this user cannot read {}; run the check as the server's user", path.display()));
    }
    if modification_times(&layout) != before {
        return unchecked("the files changed during the check; a server is probably running");
    }
    Err(refusal)
}

fn describe(layout: &DataLayout, config: &Config) -> Result<Vec<String>, StartRefusal> {
    let Plan { data, membership, warning } = match plan::decide(&Inventory::read(layout)?, layout, Some(config))? {
        Decision::Start(plan) => *plan,
        Decision::Finish(Interrupted::Import(_)) => {
            return Ok(vec!["a start would complete an interrupted import".to_owned()]);
        }
        Decision::Finish(Interrupted::Revert(_)) => {
            return Ok(vec!["a start would complete an interrupted revert, and import its result".to_owned()]);
        }
    };

    let mut lines = match data {
        DataPlan::Recover(plan) => describe_recovery(*plan)?,
        DataPlan::Import(source) => {
            let source = source.expect(plan::CONFIGURED);
            vec![format!("a start would import the data of Apache ZooKeeper in {}", source.files.path.display())]
        }
    };
    lines.extend(membership.expect(plan::CONFIGURED).steps().iter().map(|step| format!("at the start: {step}")));
    lines.extend(warning);
    Ok(lines)
}

fn describe_recovery(plan: StartPlan) -> Result<Vec<String>, StartRefusal> {
    let recovery = plan.verify()?;
    if !recovery.plan().inventory().has_data() && !recovery.plan().has_lost_history() {
        return Ok(vec!["none; a start would begin with an empty tree".to_owned()]);
    }

    let mut lines = Vec::new();
    if let Some(verified) = recovery.data() {
        let source = match &verified.selection.base {
            Some((snapshot, _)) => format!("{} and the log", snapshot.display()),
            None => "the log alone".to_owned(),
        };
        lines.push(format!("a start would recover up to transaction {} from {source}", verified.recovered.last));
    }
    lines.extend(recovery.steps().map(|step| format!("at the start: {step}")));

    if recovery.plan().has_lost_history() && !recovery.steps().any(|step| *step == Step::RenounceVote) {
        lines.push(Step::RenounceVote.to_string());
    }
    Ok(lines)
}

fn storage_error(refusal: &StartRefusal) -> Option<&StorageError> {
    match refusal {
        StartRefusal::Storage(error) | StartRefusal::AcceptableLoss(error) => Some(error),
        StartRefusal::Policy { reason, .. } => match &**reason {
            Reason::Import(ImportRefusal::Failed { error: ImportError::Other(ConversionError::Storage(error)) }) => {
                Some(error)
            }
            _ => None,
        },
    }
}

/// These reveal a server that has just started, or whose lock is not visible from this container.
fn modification_times(layout: &DataLayout) -> BTreeMap<PathBuf, Option<SystemTime>> {
    let mut dirs = vec![layout.log_dir(), layout.snapshot_dir()];
    for home in layout.homes() {
        dirs.extend([home.to_owned(), home.join(LEVEL)]);
    }

    let entries = dirs.iter().flat_map(fs::read_dir).flatten().flatten();
    entries.map(|entry| (entry.path(), entry.metadata().and_then(|file| file.modified()).ok())).collect()
}
