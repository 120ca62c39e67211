//! Runs the checks that need only the inventory, for a start and for `--check-config`.
//!
//! **Invariant**: nothing is written or locked.
//!
//! **Not here**: the rules ([`super::policy`], [`StartPlan`], [`MembershipPlan`]).

use super::directories::volumes;
use super::policy::{self, Conversion, Interrupted};
use super::refusal::{ImportRefusal, Refusal};
use crate::config::Config;
use crate::conversion::in_place::ConversionState;
use crate::conversion::in_place::import::Source;
use crate::membership_store::{MembershipPlan, MembershipStore};
use crate::os::is_local;
use corral_engine::StorageError;
use corral_engine::history::{DataLayout, Inventory, StartPlan};

/// What a start does next.
pub(super) enum Decision {
    /// It completes a conversion, and decides again.
    Finish(Interrupted),
    Start(Box<Plan>),
}

pub(super) struct Plan {
    pub(super) data: DataPlan,
    pub(super) membership: MembershipPlan,
    pub(super) warning: Option<String>,
}

/// Where the tree comes from.
pub(super) enum DataPlan {
    /// Corral's own files, of which a new server has none.
    Recover(Box<StartPlan>),
    Import(Source),
}

pub(super) fn decide(inventory: &Inventory, layout: &DataLayout, config: &Config) -> Result<Decision, Refusal> {
    let state = ConversionState::read(inventory)?;

    let (data, warning) = match policy::decide_conversion(inventory, &state)? {
        Conversion::Finish(interrupted) => return Ok(Decision::Finish(interrupted)),
        Conversion::Import => plan_import(&state, layout, config).map_err(|refusal| refusal.at(&layout.data_dir))?,
        Conversion::Nothing => {
            let plan = start_plan(inventory, layout, config)?;
            let warning = policy::check_member_data(inventory, config).err().map(|refusal| refusal.to_string());
            (DataPlan::Recover(Box::new(plan)), warning)
        }
    };

    // This comes late, because a missing directory is more often a disk that is not mounted.
    policy::check_autocreate(inventory, config)?;

    let mut membership = MembershipStore::plan(inventory, config).map_err(StorageError::from)?;
    membership.check_not_replaced(is_local).map_err(StorageError::from)?;

    Ok(Decision::Start(Box::new(Plan { data, membership, warning })))
}

/// The engine's plan, from the evidence that counts with this configuration.
pub(super) fn start_plan(inventory: &Inventory, layout: &DataLayout, config: &Config) -> Result<StartPlan, Refusal> {
    let mut evidence = inventory.clone();
    config.discount_evidence(&mut evidence);
    Ok(StartPlan::new(evidence, layout.clone())?)
}

fn plan_import(
    state: &ConversionState,
    layout: &DataLayout,
    config: &Config,
) -> Result<(DataPlan, Option<String>), ImportRefusal> {
    policy::check_import_layout(state)?;

    let source = Source::read(volumes(layout)).map_err(ImportRefusal::failed)?;
    let warning = policy::check_import(&source, config)?;
    Ok((DataPlan::Import(source), warning))
}
