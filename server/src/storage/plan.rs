//! The entry point of every start: runs the checks that need only the inventory. The server, `--check-config`, the
//! export and the tools all call [`decide`], so a rule that is added here applies to all of them.
//!
//! **Invariant**: nothing is written or locked.
//!
//! **Not here**: the rules (`super::policy`, [`StartPlan`], [`MembershipPlan`]).

use super::directories::volumes;
use super::policy::{self, Conversion, Interrupted};
use super::refusal::{ImportRefusal, Reason, StartRefusal};
use super::survivors;
use crate::config::{Config, ConfigError};
use crate::conversion::in_place::ConversionState;
use crate::conversion::in_place::import::Source;
use crate::membership_store::{MembershipPlan, MembershipStore, check_stored_list};
use crate::os::is_local;
use corral_engine::StorageError;
use corral_engine::history::{DataLayout, Inventory, StartPlan, retired};
use std::io::ErrorKind;

/// What a start does next.
pub enum Decision {
    Finish(Interrupted),
    Start(Box<Plan>),
}

/// A start that no rule forbids so far.
pub struct Plan {
    pub data: DataPlan,
    /// `None` without a configuration.
    pub(super) membership: Option<MembershipPlan>,
    pub(super) warning: Option<String>,
}

pub enum DataPlan {
    /// Corral's own files, of which a new server has none.
    Recover(Box<StartPlan>),
    /// ZooKeeper's files, which are read only with a configuration.
    Import(Option<Source>),
}

/// Why the optional parts of a server's own plan exist.
pub(super) const CONFIGURED: &str = "the plan was made with a configuration";

/// Decides how a server with the directories and the role of `layout` starts. Without a `config`, the rules that need
/// one are skipped.
pub fn decide(inventory: &Inventory, layout: &DataLayout, config: Option<&Config>) -> Result<Decision, StartRefusal> {
    // The command that completes a recovery predicts a start without a configuration.
    if config.is_some() && inventory.data_dir.names.contains(survivors::UNFINISHED) {
        return Err(Reason::UnfinishedRecovery.at(&layout.data_dir));
    }
    if config.is_some() && inventory.data_dir.names.contains(retired::FILE) {
        return Err(Reason::Retired.at(&layout.data_dir));
    }
    let state = ConversionState::read(inventory)?;

    let (data, warning) = match (policy::decide_conversion(inventory, &state)?, config) {
        (Conversion::Finish(interrupted), _) => return Ok(Decision::Finish(interrupted)),
        (Conversion::Import, Some(config)) => {
            plan_import(&state, layout, config).map_err(|refusal| refusal.at(&layout.data_dir))?
        }
        (Conversion::Import, None) => (DataPlan::Import(None), None),
        (Conversion::Nothing, _) => (DataPlan::Recover(Box::new(start_plan(inventory, layout, config)?)), None),
    };

    // This comes late, because a missing directory is more often a disk that is not mounted.
    if let Some(config) = config {
        policy::check_autocreate(inventory, config)?;
        policy::check_survivor_is_member(inventory, config)?;
    }

    let membership = plan_membership(inventory, config)?;
    if let (Some(config), Some(membership), DataPlan::Recover(_)) = (config, &membership, &data) {
        policy::check_member_data(inventory, config)?;
        // A start repeats this check with the tree, and logs its warning then.
        policy::check_voters(membership, inventory, None, config)?;
    }
    Ok(Decision::Start(Box::new(Plan { data, membership, warning })))
}

/// The engine's plan, from the evidence that counts with this configuration.
pub(super) fn start_plan(
    inventory: &Inventory,
    layout: &DataLayout,
    config: Option<&Config>,
) -> Result<StartPlan, StartRefusal> {
    let mut evidence = inventory.clone();
    if let Some(config) = config {
        config.discount_evidence(&mut evidence);
    }
    Ok(StartPlan::new(evidence, layout.clone())?)
}

fn plan_membership(inventory: &Inventory, config: Option<&Config>) -> Result<Option<MembershipPlan>, StorageError> {
    let Some(config) = config else {
        // Only corruption counts, because no tool needs the permission to read the member list.
        return match check_stored_list(inventory) {
            Err(ConfigError::Read { path, source }) if source.kind() == ErrorKind::InvalidData => {
                Err(StorageError::Refused { path, why: format!("cannot be read: {source}") })
            }
            _ => Ok(None),
        };
    };

    let mut membership = MembershipStore::plan(inventory, config)?;
    membership.check_not_replaced(is_local)?;
    Ok(Some(membership))
}

fn plan_import(
    state: &ConversionState,
    layout: &DataLayout,
    config: &Config,
) -> Result<(DataPlan, Option<String>), ImportRefusal> {
    policy::check_import_layout(state)?;

    let source = Source::read(volumes(layout)).map_err(ImportRefusal::failed)?;
    let warning = policy::check_import(&source, config)?;
    Ok((DataPlan::Import(Some(source)), warning))
}
