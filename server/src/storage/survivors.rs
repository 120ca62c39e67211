//! Disaster recovery: makes the survivors of an ensemble that has lost its quorum for good its only voters. It runs on
//! each survivor while that is stopped.
//!
//! The lost voters may return and elect a leader of their own. Two things keep it from replacing the survivors'
//! history. The survivors forget their cluster id, so that their first leader chooses one that the others lack. They
//! also promise a much later epoch, which holds against servers without a cluster id, such as ZooKeeper's. And they
//! remember what they have left, so that they can tell those voters to stop ([`corral_zab::retirement`]).
//!
//! **Invariants**: the log and the snapshots are not touched. Whatever is replaced is first copied. Only the data
//! directories must be writable. A server does not start between the first change and the last, and an interrupted run
//! can be repeated.
//!
//! **Not here**: the first election, which needs all survivors in the stored list and takes the latest history
//! ([`corral_zab`]).

use super::directories::{Directories, layout};
use crate::config::Config;
use crate::membership_store::{pending_beside, static_lines, write_static_members};
use corral_engine::StorageError;
use corral_engine::disk::files::{RealFiles, real};
use corral_engine::disk::replace_file::{replace_file, sync_dir};
use corral_engine::history::epochs::{self, Epochs};
use corral_engine::history::layout::MEMBERSHIP_DIR;
use corral_proto::{ServerId, Zxid};
use corral_zab::roster::{Credentials, leave_ensemble};
use corral_zab::server_spec::ServerSpec;
use corral_zab::{Configuration, Ensemble};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::{Path, PathBuf};

/// The directory in `dataDir` with the replaced files. A number follows.
const KEPT: &str = "before-recovery";
/// Its name until the recovery is complete.
pub(super) const UNFINISHED: &str = "before-recovery-unfinished";

/// The recovery of one survivor. Its directories are locked meanwhile.
#[derive(Debug)]
pub struct Recovery {
    pub members: Configuration,
    /// The members that it drops, with their lines if those are known.
    pub dropped: BTreeMap<ServerId, Option<ServerSpec>>,
    /// The epoch of the last leader whose history this server has.
    pub epoch: u32,
    /// The lines of all known members, from which a repetition can choose other survivors.
    former_lines: Vec<String>,
    own: ServerSpec,
    config_file: Option<PathBuf>,
    directories: Directories,
}

#[derive(Debug)]
pub struct Recovered {
    /// The directory with the files that were replaced.
    pub kept: PathBuf,
    /// Why the configuration file still has the former members, if there is one. The operator must then set
    /// [`Recovery::lines`].
    pub config_error: Option<StorageError>,
}

impl Recovery {
    /// Checks that the server with this configuration can go on with the `survivors`. It changes nothing.
    pub fn plan(
        config: &Config,
        config_file: Option<&Path>,
        survivors: &BTreeSet<ServerId>,
    ) -> Result<Recovery, StorageError> {
        let path = config_file.unwrap_or(&config.data_dir);
        let refused = |why: String| StorageError::Refused { path: path.to_owned(), why };
        let Some(current) = &config.members else {
            return Err(refused("this is a standalone server, which needs no quorum".to_owned()));
        };
        let me = current.me;
        if !survivors.contains(&me) {
            return Err(refused(format!(
                "this is server {me}, which --survivors does not list; run it on the survivors"
            )));
        }

        let directories = Directories::lock(layout(config))?;
        let inventory = directories.inventory()?;
        let stored = inventory.epochs.map_err(StorageError::from)?;
        Epochs::check_owner(&directories.layout.data_dir, &directories.layout.log_home, me)?;
        // An incomplete history without a fuzzy range is whole. Its snapshot may only hold uncommitted transactions.
        let promised = stored.promised().filter(|it| it.current > 0 && !it.is_lost && stored.fuzzy_ranges().is_empty());
        let Some(promised) = promised else {
            return Err(refused(format!("server {me} has no complete history; leave it out of --survivors")));
        };

        // The operator, or an earlier recovery, may have shortened a static list since the server last ran.
        let is_static = current.membership.version() == Zxid::ZERO;
        let last_run =
            if is_static { Configuration::parse(&stored.configured_members().join("\n")).ok() } else { None };
        let lists: Vec<&Configuration> = current.membership.configurations().chain(&last_run).collect();
        let line_of = |id| lists.iter().find_map(|list| list.servers().get(&id));

        let mut servers = BTreeMap::new();
        for &id in survivors {
            let Some(line) = (if id == me { Some(&current.own) } else { line_of(id) }) else {
                return Err(refused(format!(
                    "server {id} is not a member; correct --survivors. If a recovery has dropped it, and the survivors have \
                     had a leader since, it can only join them with empty directories"
                )));
            };
            servers.insert(id, ServerSpec { is_observer: false, ..line.clone() });
        }
        let members = Configuration::new(servers, BTreeMap::new(), BTreeMap::new())
            .map_err(|error| refused(error.to_string()))?;

        let credentials = Credentials::new(0, stored.credentials().as_deref());
        let former = credentials.roster().former_voters(members.ensemble()).unwrap_or_default();
        let all: Vec<&Ensemble> = lists.iter().map(|list| &**list.ensemble()).chain(&former).collect();
        let is_repeated = inventory.data_dir.names.contains(UNFINISHED) || !stored.survivors().is_empty();
        if !is_repeated && all.iter().all(|ensemble| ensemble.is_quorum(|id| survivors.contains(&id))) {
            let why =
                "these servers are a quorum, so they need no recovery; start them, and then remove the lost members";
            return Err(refused(why.to_owned()));
        }

        let dropped = all.iter().flat_map(|ensemble| ensemble.members()).filter(|id| !survivors.contains(id));
        let dropped = dropped.map(|id| (id, line_of(id).cloned())).collect();
        let known: BTreeMap<_, _> = lists.iter().rev().flat_map(|list| list.servers()).collect();
        let former_lines = known.iter().map(|(id, line)| format!("server.{id}={line}")).collect();
        let config_file = config_file.map(Path::to_owned);
        Ok(Recovery {
            members,
            dropped,
            epoch: promised.current,
            former_lines,
            own: current.own.clone(),
            config_file,
            directories,
        })
    }

    /// The lines that the configuration needs in place of its members.
    pub fn lines(&self) -> Vec<String> {
        static_lines(&self.members)
    }

    /// Makes the survivors the voters. `last` is the end of this server's log.
    pub fn apply(&self, last: Zxid) -> Result<Recovered, StorageError> {
        let data_dir = &self.directories.layout.data_dir;
        let mut replaced = vec![data_dir.join(epochs::FILE)];
        if let Some(config_file) = &self.config_file {
            replaced.extend([config_file.clone(), pending_beside(config_file)]);
        }
        let kept = self.keep_copies(&replaced)?;

        self.leave_the_old_ensemble(last)?;
        let config_error = self.config_file.as_ref().and_then(|config_file| self.rewrite(config_file).err());

        let stored = data_dir.join(MEMBERSHIP_DIR);
        if stored.exists() {
            fs::rename(&stored, kept.join(MEMBERSHIP_DIR)).map_err(StorageError::io("move", &stored))?;
            sync_dir(&RealFiles, &kept)?;
            sync_dir(&RealFiles, data_dir)?;
        }

        let mut names = (1..u32::MAX).map(|number| data_dir.join(format!("{KEPT}-{number}")));
        let finished = names.find(|dir| !dir.exists()).expect("a directory has fewer entries");
        fs::rename(&kept, &finished).map_err(StorageError::io("rename", &kept))?;
        sync_dir(&RealFiles, data_dir)?;
        Ok(Recovered { kept: finished, config_error })
    }

    fn rewrite(&self, config_file: &Path) -> Result<(), StorageError> {
        let pending = pending_beside(config_file);
        if pending.exists() {
            fs::remove_file(&pending).map_err(StorageError::io("delete", &pending))?;
        }
        write_static_members(config_file, &self.members)
    }

    /// Copies those of the files that exist into [`UNFINISHED`], unless an interrupted run has done so. The directory
    /// is private, because a configuration may have passwords.
    fn keep_copies(&self, files: &[PathBuf]) -> Result<PathBuf, StorageError> {
        let data_dir = &self.directories.layout.data_dir;
        let kept = data_dir.join(UNFINISHED);
        DirBuilder::new().recursive(true).mode(0o700).create(&kept).map_err(StorageError::io("create", &kept))?;
        self.give_to_server(&kept)?;

        for file in files.iter().filter(|file| file.exists()) {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            let copy = kept.join(&*name);
            if !copy.exists() {
                let bytes = fs::read(file).map_err(StorageError::io("read", file))?;
                replace_file(&RealFiles, &kept, &name, &bytes)?;
            }
            self.give_to_server(&copy)?;
        }
        sync_dir(&RealFiles, data_dir)?;
        Ok(kept)
    }

    fn leave_the_old_ensemble(&self, last: Zxid) -> Result<(), StorageError> {
        let layout = &self.directories.layout;
        let mut epochs = Epochs::open_with_copy(real(), &layout.data_dir, &layout.log_home, last)?;

        epochs.record_configured_members(self.former_lines.clone());

        leave_ensemble(&mut epochs, self.members.servers().keys().copied().collect(), last, &self.own)?;
        if self.members.servers().len() == 1 {
            // The only voter commits whatever it has.
            epochs.set_incomplete(false)?;
        }

        for dir in [&layout.data_dir, &layout.log_home] {
            for name in [epochs::FILE.to_owned(), format!("{}.spare", epochs::FILE)] {
                self.give_to_server(&dir.join(name))?;
            }
        }
        Ok(())
    }

    /// The operator is usually root, and the server is not. It need not own `dataDir`, but has created its log.
    fn give_to_server(&self, path: &Path) -> Result<(), StorageError> {
        let log = self.directories.layout.log_dir();
        let owner = log.metadata().map_err(StorageError::io("read", &log))?;
        match path.metadata() {
            Ok(own) if own.uid() != owner.uid() && rustix::process::geteuid().is_root() => {
                chown(path, Some(owner.uid()), Some(owner.gid())).map_err(StorageError::io("change the owner of", path))
            }
            _ => Ok(()),
        }
    }
}
