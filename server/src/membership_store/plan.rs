//! Decides whether the stored membership allows a start, and what the start must change first.
//!
//! **Invariant**: a foreign list is quarantined before the directory gets new data, so it cannot be mistaken for a part
//! of that. Until then it stays, because the operator may need it for ZooKeeper's configuration.

use super::dropped_voters::{MissingVoters, check_voters};
use super::foreign::Ownership;
use super::layout::{COMMITTED, DIR, REPLACED, read_configuration};
use super::members::Members;
use super::refusal::MembershipRefusal;
use super::source::is_same_list;
use crate::settings::text;
use corral_engine::StorageError;
use corral_engine::disk::files::Files;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::history::Inventory;
use corral_zab::Configuration;
use std::fmt;
use std::path::PathBuf;

/// What a start finds in the membership directory.
#[derive(Clone, Debug)]
enum StoreState {
    /// It is missing, or belongs to the data.
    Own { has_list: bool, is_replaced: bool },
    /// It was stored with other data. `list` is `None` if that is missing or unreadable.
    Foreign { list: Option<Configuration> },
}

impl StoreState {
    fn read(inventory: &Inventory) -> StoreState {
        let dir = inventory.data_dir.path.join(DIR);

        if dir.is_dir() && Ownership::read(inventory).is_foreign() {
            return StoreState::Foreign { list: read_configuration(&dir.join(COMMITTED), text::read).ok().flatten() };
        }
        StoreState::Own { has_list: dir.join(COMMITTED).exists(), is_replaced: dir.join(REPLACED).exists() }
    }
}

/// A change that a start makes to the stored membership. It displays as one line for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Quarantines a member list that was stored with other data.
    Quarantine { from: PathBuf, to: PathBuf },
    /// Deletes the marker of a replaced server, because its data has moved to the new host.
    RemoveReplacedMarker(PathBuf),
}

#[derive(Clone, Debug)]
pub struct MembershipPlan {
    data_dir: PathBuf,
    members: Option<Members>,
    state: StoreState,
    steps: Vec<MembershipStep>,
}

impl MembershipPlan {
    /// Reads the membership directory, and plans the start of a server with these `members`.
    pub(crate) fn read(inventory: &Inventory, members: Option<&Members>) -> Result<MembershipPlan, MembershipRefusal> {
        MembershipPlan::new(inventory, StoreState::read(inventory), members)
    }

    fn new(
        inventory: &Inventory,
        state: StoreState,
        members: Option<&Members>,
    ) -> Result<MembershipPlan, MembershipRefusal> {
        let data_dir = inventory.data_dir.path.clone();
        let dir = data_dir.join(DIR);
        let mut steps = Vec::new();

        if let StoreState::Foreign { list } = &state {
            if list.as_ref().is_some_and(|list| may_be_current(list, members)) {
                return Err(MembershipRefusal::ForeignList { dir });
            }

            let unused_name = (1..u32::MAX)
                .map(|number| format!("{DIR}.retired-{number}"))
                .find(|name| !inventory.data_dir.names.contains(name))
                .expect("a directory has fewer entries");
            steps.push(MembershipStep::Quarantine { from: dir, to: data_dir.join(unused_name) });
        }

        Ok(MembershipPlan { data_dir, members: members.cloned(), state, steps })
    }

    /// Checks a server that has stopped because its id moved to another host. If its data has moved there too, the
    /// marker's removal is added to the plan. `is_local` says whether a host name or address belongs to this machine.
    pub fn check_not_replaced(&mut self, is_local: impl Fn(&str) -> bool) -> Result<(), MembershipRefusal> {
        let (Some(members), StoreState::Own { is_replaced: true, .. }) = (&self.members, &self.state) else {
            return Ok(());
        };

        let marker = self.data_dir.join(DIR).join(REPLACED);
        if let Some(line) = members.membership.server(members.me)
            && !line.addresses.iter().any(|address| is_local(&address.quorum.host))
        {
            return Err(MembershipRefusal::replaced(members, marker));
        }

        self.steps.push(MembershipStep::RemoveReplacedMarker(marker));
        Ok(())
    }

    /// Compares the configured voters with those under which a member's data was written, unless a stored list has
    /// already been compared with them. `credentials` is the line in the epochs file, and `config_node` the content of
    /// `/zookeeper/config`, once the tree is loaded. The caller decides whether a difference stops the start, and adds
    /// its remedy.
    pub fn check_voters(&self, credentials: Option<&str>, config_node: Option<&[u8]>) -> Result<(), MissingVoters> {
        match (&self.members, &self.state) {
            (None, _) | (_, StoreState::Own { has_list: true, .. }) => Ok(()),
            // An observer elects nobody.
            (Some(members), _) if !members.membership.is_voter(members.me) => Ok(()),
            (Some(members), _) => check_voters(members.membership.committed(), credentials, config_node),
        }
    }

    pub fn steps(&self) -> &[MembershipStep] {
        &self.steps
    }

    /// Makes the planned changes. Call it with `dataDir` locked, before an import or the engine's plan writes there.
    pub fn apply(&self, files: &dyn Files) -> Result<(), StorageError> {
        for step in &self.steps {
            match step {
                MembershipStep::Quarantine { from, to } => {
                    files.rename(from, to).map_err(StorageError::io("rename", from))?;
                    tracing::info!("{step}");
                    sync_dir(files, &self.data_dir)?;
                }
                MembershipStep::RemoveReplacedMarker(marker) => {
                    files.remove(marker).map_err(StorageError::io("delete", marker))?;
                }
            }
        }
        Ok(())
    }
}

/// Returns true if a `reconfig` request has made the `foreign` list, and the configuration has other members of an
/// older version. Either may then be the ensemble's current members.
fn may_be_current(foreign: &Configuration, members: Option<&Members>) -> bool {
    if foreign.version().counter() == 0 {
        return false;
    }

    let Some(members) = members else { return true };
    let configured = members.membership.committed();
    configured.version() < foreign.version() && !is_same_list(configured, foreign)
}

impl fmt::Display for MembershipStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MembershipStep::Quarantine { from, to } => write!(
                f,
                "{} was stored with other data, so it is not used; it is quarantined as {}",
                from.display(),
                to.display()
            ),
            MembershipStep::RemoveReplacedMarker(marker) => {
                write!(f, "{} is deleted, because no other host has this server's id", marker.display())
            }
        }
    }
}
