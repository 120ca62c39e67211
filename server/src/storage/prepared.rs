//! Takes a start up to its commit point: locks the directories, plans, and recovers the tree or stages an import.
//!
//! **Invariant**: a refusal, or dropping a [`Prepared`], leaves the data as it was. The exception is a conversion that
//! an earlier process has left unfinished.
//!
//! **Not here**: the rules ([`super::policy`]); ports and threads ([`crate::process::start`]).

#![expect(clippy::disallowed_methods, reason = "the duration of the recovery is only reported")]

use super::directories::{Directories, DirectoryLock, layout, nearest_existing, volumes};
use super::plan::{self, DataPlan, Decision, Plan};
use super::policy::check_voters;
use super::refusal::{ImportRefusal, Reason, StartRefusal};
use super::restore_progress;
use crate::config::Config;
use crate::conversion::in_place;
use crate::conversion::in_place::import::{Source, Staged};
use crate::membership_store::MembershipPlan;
use corral_engine::Tree;
use corral_engine::disk::WriteMode;
use corral_engine::disk::files::{self, RealFiles};
use corral_engine::disk::thresholds::Thresholds;
use corral_engine::history::identity::Identity;
use corral_engine::history::restore::{Progress, Restored};
use corral_engine::history::{DataLayout, History, Inventory, Recovery, StartPlan, epochs};
use corral_proto::Zxid;
use rand::RngExt;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::time::{Duration, Instant};

/// A start whose data has passed all checks.
pub(crate) struct Prepared {
    data: TreeSource,
    membership: MembershipPlan,
    seed: u64,
    /// This is the last field, so that staged data is deleted under the locks.
    directories: Directories,
}

enum TreeSource {
    Recovered(Box<Recovery>, RecoveryTimes),
    Staged(Staged),
}

/// How long it took to load the tree.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecoveryTimes {
    pub(crate) snapshot: Duration,
    pub(crate) total: Duration,
}

pub(crate) struct Applied {
    pub(crate) history: History,
    pub(crate) locks: Vec<DirectoryLock>,
    pub(crate) restored: Restored,
    pub(crate) times: RecoveryTimes,
}

impl Prepared {
    /// Reads and checks the data of a server. `seed` is the hash seed of its tree.
    pub(crate) fn new(config: &Config, seed: u64) -> Result<Prepared, StartRefusal> {
        let directories = Directories::lock(layout(config))?;
        let Plan { data, membership, warning } = make_plan(&directories, config)?;
        let membership = membership.expect(plan::CONFIGURED);
        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }

        directories.check_writable()?;
        check_write_mode(config, &directories.layout)?;

        let (data, warning) = match data {
            DataPlan::Recover(plan) => {
                let (recovery, times) = recover(*plan, seed)?;
                let tree = recovery.data().map(|restored| &restored.tree);
                let warning = check_voters(&membership, recovery.plan().inventory(), tree, config)?;
                (TreeSource::Recovered(Box::new(recovery), times), warning)
            }
            DataPlan::Import(source) => {
                let (staged, tree) = stage(&source.expect(plan::CONFIGURED), &directories.layout, config)?;
                let inventory = verify_staged(&staged, &directories.layout, config)?;
                (TreeSource::Staged(staged), check_voters(&membership, &inventory, Some(&tree), config)?)
            }
        };

        if let Some(warning) = warning {
            tracing::warn!("{warning}");
        }
        Ok(Prepared { data, membership, seed, directories })
    }

    /// Returns true if [`Prepared::apply`] replaces the files and then loads the tree from them, which can take long.
    pub(crate) fn reloads_tree(&self) -> bool {
        match &self.data {
            TreeSource::Recovered(recovery, _) => recovery.plan().inventory().adopted.is_some(),
            TreeSource::Staged(_) => true,
        }
    }

    pub(crate) fn apply(mut self, config: &Config) -> Result<Applied, StartRefusal> {
        if let TreeSource::Staged(staged) = &self.data
            && staged.is_outdated()?
        {
            return Err(ImportRefusal::FilesChanged.at(&config.data_dir));
        }

        self.directories.claim()?;
        self.membership.apply(&RealFiles)?;

        let layout = &self.directories.layout;
        let (recovery, times) = match self.data {
            TreeSource::Recovered(recovery, times) => {
                in_place::discard_staged(volumes(layout))?;
                (*recovery, times)
            }
            TreeSource::Staged(staged) => {
                staged.commit().map_err(|error| ImportRefusal::failed(error).at(&config.data_dir))?;
                recover(plan::start_plan(&Inventory::read(layout)?, layout, Some(config))?, self.seed)?
            }
        };

        let new = Identity(rand::make_rng::<rand::rngs::SmallRng>().random());
        let (history, restored) = recovery.apply(files::real(), new, self.seed)?;
        in_place::keep_fences(volumes(layout), config);

        Ok(Applied { history, locks: self.directories.into_locks(), restored, times })
    }
}

fn make_plan(directories: &Directories, config: &Config) -> Result<Plan, StartRefusal> {
    loop {
        match plan::decide(&directories.inventory()?, &directories.layout, Some(config))? {
            Decision::Finish(interrupted) => interrupted.finish(volumes(&directories.layout))?,
            Decision::Start(plan) => return Ok(*plan),
        }
    }
}

/// Checks that a configured I/O mode works on the log's file system. An automatic one has a fallback.
fn check_write_mode(config: &Config, layout: &DataLayout) -> Result<(), StartRefusal> {
    let log = &config.log;
    if log.io.only().is_none() && log.block.is_none() {
        return Ok(());
    }

    let log_dir = layout.log_dir();
    match WriteMode::select(nearest_existing(&log_dir), log.io.only(), log.sync.only(), log.block, |_| None) {
        Ok(_) => Ok(()),
        Err(why) => Err(Reason::WriteMode(why).at(&log_dir)),
    }
}

fn recover(plan: StartPlan, seed: u64) -> Result<(Recovery, RecoveryTimes), StartRefusal> {
    let started = Instant::now();
    let mut snapshot = Duration::ZERO;
    let mut log_progress = restore_progress::logger(plan.layout().log_dir());

    let recovery = plan.recover(Thresholds::PRODUCTION, seed, |progress| {
        if matches!(progress, Progress::Snapshot(..)) {
            snapshot = started.elapsed();
        }
        log_progress(progress);
    })?;
    Ok((recovery, RecoveryTimes { snapshot, total: started.elapsed() }))
}

fn stage(source: &Source, layout: &DataLayout, config: &Config) -> Result<(Staged, Tree), StartRefusal> {
    let data_dir = &layout.data_dir;

    let host = config.client_address.as_deref().unwrap_or("0.0.0.0");
    if let Some(port) = config.client_port
        && TcpListener::bind((host, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    {
        return Err(ImportRefusal::PortInUse(port).at(data_dir));
    }

    in_place::discard_staged(volumes(layout))?;
    let (staged, tree) = source.stage(layout, config).map_err(|error| ImportRefusal::failed(error).at(data_dir))?;

    if source.files.snapshots.is_empty() && tree.last_applied() == Zxid::ZERO {
        return Err(ImportRefusal::Empty.at(data_dir));
    }
    Ok((staged, tree))
}

/// Runs the engine's checks on a staged import, without loading its tree again. Returns its inventory.
fn verify_staged(staged: &Staged, target: &DataLayout, config: &Config) -> Result<Inventory, StartRefusal> {
    let layout = staged.layout();
    let mut inventory = Inventory::read(&layout)?;

    // The epochs files of an earlier Corral server stay in effect, unless the import replaces them.
    if !inventory.data_dir.names.contains(epochs::FILE) {
        inventory.epochs = Inventory::read(target)?.epochs;
    } else if !inventory.has_one_home() {
        inventory.epochs = Inventory::read(&DataLayout { data_dir: layout.data_dir.clone(), ..target.clone() })?.epochs;
    }

    plan::start_plan(&inventory, &layout, Some(config))?.verify()?;
    Ok(inventory)
}
