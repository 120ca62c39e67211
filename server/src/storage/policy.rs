//! The server's rules for a start, in addition to those of the engine: ZooKeeper's data, a member's data, and the
//! volumes of a container.
//!
//! **Invariant**: the rules do no I/O. They judge an [`Inventory`], and facts that were read with it. Only
//! [`conversion`] reads those facts itself, for a revert.
//!
//! **Not here**: the order of the checks (`plan`, `prepared`); the messages ([`super::refusal`]).

use super::refusal::{ImportRefusal, MemberData, Reason, StartRefusal};
use crate::config::Config;
use crate::conversion::apache::directory::LEVEL;
use crate::conversion::in_place::import::Source;
use crate::conversion::in_place::{ConversionState, LateWrites};
use crate::membership_store::MembershipPlan;
use corral_engine::Tree;
use corral_engine::history::epochs::{self, StoredEpochs};
use corral_engine::history::{Inventory, from_backup};
use corral_proto::Zxid;
use std::path::{Path, PathBuf};

pub(crate) use crate::conversion::in_place::Interrupted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conversion {
    /// The directories are empty, or Corral's.
    Nothing,
    /// They hold only ZooKeeper's data, which is imported.
    Import,
    /// A conversion has passed its commit point. It is completed, and then the directories are judged again.
    Finish(Interrupted),
}

/// Determines what a start would do about ZooKeeper's data in these directories. Changes nothing. Fails if both servers
/// have data here, or a part of a conversion is missing.
pub(crate) fn conversion(inventory: &Inventory) -> Result<Conversion, StartRefusal> {
    decide_conversion(inventory, &ConversionState::read(inventory)?)
}

pub(super) fn decide_conversion(inventory: &Inventory, state: &ConversionState) -> Result<Conversion, StartRefusal> {
    let data_dir = &inventory.data_dir.path;

    if let Some(interrupted) = committed_conversion(inventory, state)? {
        return Ok(Conversion::Finish(interrupted));
    }

    if state.has_apache_data() {
        return if inventory.has_data() { Err(both_have_data(state)) } else { Ok(Conversion::Import) };
    }

    if inventory.has_data() {
        if let Some(LateWrites { dir, imported, last }) = state.late_writes.clone() {
            return Err(Reason::LateWrites { dir, imported, last }.at(data_dir));
        }
    } else if let Some(original) = state.imported.clone() {
        return Err(Reason::ImportedDataMissing { original }.at(data_dir));
    }
    Ok(Conversion::Nothing)
}

/// Checks that an interrupted conversion can be completed or discarded, and returns it in the first case.
fn committed_conversion(inventory: &Inventory, state: &ConversionState) -> Result<Option<Interrupted>, StartRefusal> {
    // After a commit point, `dataLogDir` may hold ZooKeeper's data, because it is fenced last and unfenced first.
    let is_committed = state.revert.is_some() || state.import.as_ref().is_some_and(|import| import.is_committed);
    if is_committed && state.data.has_data {
        return Err(both_have_data(state));
    }

    if let Some(revert) = &state.revert {
        return match &revert.missing {
            Some(dir) => Err(Reason::RevertDirMissing.at(dir)),
            None => Ok(Some(Interrupted::Revert(revert.number))),
        };
    }

    let Some(import) = &state.import else { return Ok(None) };
    if !import.is_committed {
        // A young server has only a log, and no snapshot yet.
        let has_original = state.data.exists && state.has_apache_data();
        return if has_original { Ok(None) } else { Err(Reason::OriginalMissing.at(&import.staged)) };
    }
    if !import.has_log {
        return Err(Reason::StagedLogMissing.at(&inventory.log_home.path));
    }
    Ok(Some(Interrupted::Import(import.number)))
}

fn both_have_data(state: &ConversionState) -> StartRefusal {
    Reason::BothHaveData { log_home: state.log.as_ref().map(|log| log.home.clone()) }.at(&state.data.home)
}

/// Checks that ZooKeeper has used the directories that are configured here, and that they can be fenced.
pub(super) fn check_import_layout(state: &ConversionState) -> Result<(), ImportRefusal> {
    for dir in state.apache_dirs() {
        // ZooKeeper creates both directories at every start.
        if !dir.exists {
            return Err(ImportRefusal::VolumeMissing { home: dir.home.clone() });
        }

        // The target of a symbolic link would stay in use.
        if dir.is_link_or_mount {
            return Err(ImportRefusal::CannotFence { dir: dir.home.join(LEVEL) });
        }
    }

    if state.log.is_some() && state.data.has_logs {
        return Err(ImportRefusal::LogsInDataDir);
    }
    Ok(())
}

/// Checks that ZooKeeper's files fit the role of this server, and include their log. May return a warning.
pub(super) fn check_import(source: &Source, config: &Config) -> Result<Option<String>, ImportRefusal> {
    let is_member = source.files.epochs.accepted.is_some();
    if is_member && !config.may_use_member_data() {
        return Err(MemberData.into());
    }

    let Some(snapshot) = source.snapshot_without_log else { return Ok(None) };

    // A server has no log before its first transaction, and after a snapshot from its leader. Or its log is elsewhere.
    if snapshot > Zxid::ZERO && !is_member {
        return Err(ImportRefusal::LogMissing { data_dir: config.data_dir.clone(), snapshot });
    }
    if !config.is_log_dir_set {
        return Err(ImportRefusal::LogDirNotSet);
    }
    Ok(Some(format!(
        "{}: ZooKeeper has no log, so its data ends with the snapshot of {snapshot}. If it had another dataLogDir, the \
         later writes are there",
        source.files.path.display()
    )))
}

/// Checks that the missing directories may be created.
pub(super) fn check_autocreate(inventory: &Inventory, config: &Config) -> Result<(), StartRefusal> {
    for dir in [&inventory.data_dir, &inventory.log_home] {
        if !dir.exists && !config.datadir_autocreate {
            return Err(Reason::NoAutocreate.at(&dir.path));
        }
    }
    Ok(())
}

/// Checks that a standalone server does not run on a member's data.
pub(super) fn check_member_data(inventory: &Inventory, config: &Config) -> Result<(), StartRefusal> {
    // An operator may give up growing a standalone server. In a container, that looks like a lost variable, and
    // restored data has copies on the other members.
    let is_growth_abandoned = !config.is_in_container
        && !inventory.data_dir.names.contains(from_backup::FILE)
        && inventory.epochs.as_ref().is_ok_and(StoredEpochs::is_standalone_without_promise);
    if inventory.data_dir.names.contains(epochs::FILE) && !is_growth_abandoned && !config.may_use_member_data() {
        return Err(Reason::MemberData(MemberData).at(&inventory.data_dir.path));
    }
    Ok(())
}

/// Checks that a survivor of a recovery does not run standalone, which a single `server.N` line makes it by default. It
/// would not wait for the other survivors, and could not tell which clients have seen lost writes.
pub(super) fn check_survivor_is_member(inventory: &Inventory, config: &Config) -> Result<(), StartRefusal> {
    let is_survivor = inventory.epochs.as_ref().is_ok_and(|epochs| !epochs.survivors().is_empty());
    if is_survivor && !config.may_use_member_data() {
        return Err(Reason::StandaloneSurvivor.at(&inventory.data_dir.path));
    }
    Ok(())
}

/// Checks that the configuration has not lost voters that may have the only copies of acknowledged writes. Without the
/// `tree`, only the record in the epochs is consulted. May return a warning.
pub(super) fn check_voters(
    membership: &MembershipPlan,
    inventory: &Inventory,
    tree: Option<&Tree>,
    config: &Config,
) -> Result<Option<String>, StartRefusal> {
    let Ok(epochs) = &inventory.epochs else { return Ok(None) };
    let is_loss_accepted = inventory.data_dir.names.contains(from_backup::FILE) || !epochs.survivors().is_empty();
    if epochs.promised().is_none_or(|promised| promised.current == 0) || is_loss_accepted {
        return Ok(None);
    }

    let config_node = tree.map(|tree| tree.config().0);
    let Err(missing) = membership.check_voters(epochs.credentials().as_deref(), config_node) else { return Ok(None) };

    // The list in imported data may be outdated, so it stops only a container, whose own list is less reliable.
    let is_in_container = config.is_in_container;
    if !config.may_drop_voters && (missing.is_recorded() || is_in_container) {
        return Err(Reason::DroppedVoters { missing, is_in_container }.at(&config.data_dir));
    }
    Ok(Some(format!("{}: {missing}; keep the dropped servers stopped", config.data_dir.display())))
}

/// What the volumes of a container hold, if the server's own directories are empty.
#[derive(Debug)]
pub(crate) struct MountedVolumes {
    /// The anonymous volume that has `dataDir`, and a volume of the user of which it hides a part.
    pub(crate) hidden: Option<(PathBuf, PathBuf)>,
    /// `dataDir` is on a volume of the user.
    pub(crate) has_data_dir: bool,
    /// The directories with data.
    pub(crate) data: Vec<(PathBuf, Owner)>,
    /// Why the volumes of `dataDir` and `dataLogDir` could not be searched completely.
    pub(crate) own_gaps: Vec<String>,
    /// The same for the other volumes.
    pub(crate) other_gaps: Vec<String>,
}

/// Whose data a directory holds, according to its `myid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Another member of this ensemble.
    Peer,
    /// This server, or one of another ensemble.
    NoPeer,
    /// It has no `myid`, like a log directory.
    Unknown,
}

/// Checks that a container would not hide data by starting empty. Returns a warning for each unrelated volume that
/// could not be searched.
pub(crate) fn check_empty_start(data_dir: &Path, volumes: MountedVolumes) -> Result<Vec<String>, StartRefusal> {
    let MountedVolumes { hidden, has_data_dir, data, own_gaps, other_gaps } = volumes;

    if let Some((at, hidden)) = hidden {
        return Err(Reason::HiddenVolume { at, hidden }.at(data_dir));
    }

    let is_shared = has_data_dir && data.iter().any(|(_, owner)| *owner == Owner::Peer);
    if let Some((dir, _)) = data.into_iter().find(|(_, owner)| !is_shared || *owner == Owner::NoPeer) {
        return Err(Reason::DataElsewhere { dir }.at(data_dir));
    }

    if let Some(why) = own_gaps.into_iter().next() {
        return Err(Reason::UnsearchedVolume { why }.at(data_dir));
    }

    let remedy = "if this server's data is there, correct dataDir or the mount";
    Ok(other_gaps.iter().map(|why| format!("{}: dataDir is empty, and {why}; {remedy}", data_dir.display())).collect())
}
