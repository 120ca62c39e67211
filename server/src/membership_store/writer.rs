//! Writes the membership directory while the server runs.
//!
//! Apache's files are written as well if that is possible, so that operators' scripts work and a directory can change
//! hands. `C` is the configuration file:
//!
//! | file | contents |
//! |---|---|
//! | `C` | the operator's settings and comments, and `dynamicConfigFile` as the last line |
//! | `C.bak` | `C` before its members moved out |
//! | `C.dynamic.<version>` | the members of a committed configuration |
//! | `C.dynamic.next` | the members and the version of the pending one |
//!
//! **Invariants**: each file is replaced atomically, and is durable when [`MembershipStore::store`] returns. A crash in
//! between leaves the old or the new committed configuration, and the pending one is removed last.
//!
//! **Not here**: editing `C` (`config_file`), and how the stored members become settings at startup (`merge`).

use super::config_file;
use super::layout::{
    COMMITTED, CONFIGURED, DIR, EARLIER_LINES, OWN_LINE, PENDING, REPLACED, pending_beside, with_suffix,
};
use super::members::Members;
use super::refusal::MembershipRefusal;
use super::stored::StoredMembers;
use crate::settings::ConfigError;
use crate::settings::file::Setting;
use crate::settings::parsed::{ParsedConfig, configured_members};
use crate::settings::text;
use corral_engine::StorageError;
use corral_engine::disk::files::Files;
use corral_engine::disk::replace_file::{make_dir, sync_dir};
use corral_engine::history::identity::Identity;
use corral_engine::mutation::{self, Mutation};
use corral_machine::coverage::Probe;
use corral_proto::Zxid;
use corral_zab::Configuration;
use corral_zab::server_spec::ServerSpec;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// [`EARLIER_LINES`] keeps so many of the server's later lines in front of its first one.
const LATER_LINES_MAX: usize = 32;

#[derive(Debug)]
pub struct MembershipStore {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// The version of the committed configuration in `dir`, as far as this process has written it.
    stored: Zxid,
    /// The configuration file, and the version that it names. `None` if it cannot be rewritten.
    config_file: Option<(PathBuf, Zxid)>,
    /// The line of this server in the static configuration, until it is stored.
    first_line: Option<String>,
    /// The line with which this server listens.
    own: ServerSpec,
    /// The members in the configuration at startup, whether or not they are in force.
    configured: Option<Configuration>,
}

impl MembershipStore {
    pub fn new(files: Arc<dyn Files>, members: &Members, data_dir: &Path) -> MembershipStore {
        let absolute = |(path, version): &(PathBuf, Zxid)| Some((std::path::absolute(path).ok()?, *version));
        let config_file = members.rewritable_file.as_ref().and_then(absolute);
        let first_line =
            (members.membership.version() == Zxid::ZERO).then(|| format!("server.{}={}", members.me, members.own));
        MembershipStore {
            files,
            dir: data_dir.join(DIR),
            stored: Zxid::ZERO,
            config_file,
            first_line,
            own: members.own.clone(),
            configured: None,
        }
    }

    /// Reads what is stored for a server with this configuration. `read` reads one file.
    pub(crate) fn read(
        parsed: &ParsedConfig,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<StoredMembers, ConfigError> {
        StoredMembers::read(parsed, read)
    }

    /// Also stores the members in `settings` while this server is the only voter, so that startup can detect an edit.
    pub(crate) fn with_settings(self, settings: &[Setting]) -> MembershipStore {
        MembershipStore { configured: configured_members(settings), ..self }
    }

    /// The version of the members in the configuration file. `None` if it cannot be rewritten.
    pub(crate) fn configured_version(&self) -> Option<Zxid> {
        self.config_file.as_ref().map(|(_, version)| *version)
    }

    /// Makes the membership that startup has read durable, and brings all files up to date if that is possible. Fails
    /// only if the data directory cannot be synced.
    pub fn resume(&mut self, members: &Members) -> Result<(), StorageError> {
        // A process that was killed may have renamed a file without syncing its directory. A power loss would then take
        // back what this process acts on.
        if self.dir.is_dir() && !mutation::is_on(Mutation::MembershipIsNotSyncedAtStartup) {
            sync_dir(&*self.files, &self.dir)?;
        }

        // Apache's files may be behind those in the data directory, or the other way round.
        if members.membership.version() > Zxid::ZERO
            && let Err(error) = self.store(members)
        {
            tracing::warn!("{error}");
        }
        Ok(())
    }

    /// Records a line that this server gives up, because the operator may have copied it into the configuration file.
    fn store_earlier_line(&self, line: &str) -> Result<(), StorageError> {
        let path = self.dir.join(EARLIER_LINES);
        let known = match text::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.map_err(StorageError::io("read", &path))?,
        };

        let mut lines = known.lines();
        let first = lines.next_back();
        let later = [line].into_iter().chain(lines.filter(|other| *other != line)).take(LATER_LINES_MAX);
        let text = later.chain(first).collect::<Vec<_>>().join("\n");
        self.replace(&path, text.as_bytes())
    }

    /// Makes the membership of `members` durable, with this server's line. Fails only if the data directory cannot be
    /// written.
    pub fn store(&mut self, members: &Members) -> Result<(), StorageError> {
        let committed = members.membership.committed();
        let pending = members.membership.pending();

        if self.stored == Zxid::ZERO {
            make_dir(&*self.files, &self.dir)?;
            if let Some(Ok(Some(history))) = self.dir.parent().map(Identity::read)
                && Identity::read(&self.dir).ok() != Some(Some(history))
            {
                history.write(&*self.files, &self.dir)?;
            }
        }

        if committed.version() > self.stored {
            self.store_committed(members)?;
        }

        // An edit that discards a pending list must find that list again after a restart, because it must not go back
        // behind it.
        if pending.is_some() || members.membership.version_floor() == committed.version() {
            self.store_pending(&self.dir.join(PENDING), pending.map(|pending| &**pending))?;
        }

        if let Some((path, version)) = self.config_file.take() {
            match self.store_beside(&path, version, members) {
                Ok(()) => self.config_file = Some((path, committed.version().max(version))),
                Err(error) => {
                    Probe::ConfigFileNotRewritten.hit();
                    // It would never be brought up to date.
                    _ = self.files.remove(&pending_beside(&path));
                    tracing::warn!("{error}; the members are kept only in {}", self.dir.display());
                }
            }
        }
        Ok(())
    }

    /// Writes a new committed configuration, after the files that a start needs to interpret it.
    fn store_committed(&mut self, members: &Members) -> Result<(), StorageError> {
        let committed = members.membership.committed();

        if let Some(line) = &self.first_line {
            self.replace(&self.dir.join(EARLIER_LINES), line.as_bytes())?;
            self.first_line = None;
        }

        if members.own.addresses != self.own.addresses {
            self.store_earlier_line(&format!("server.{}={}", members.me, self.own))?;
            self.own = members.own.clone();
        }

        if committed.servers().get(&members.me) != Some(&members.own) {
            let own = format!("server.{}={}\nversion={:x}", members.me, members.own, committed.version().0);
            self.replace(&self.dir.join(OWN_LINE), own.as_bytes())?;
        }

        if let Some(configured) = &self.configured
            && committed.ensemble().voters().eq([members.me])
        {
            let text = configured.clone().with_version(committed.version()).to_string();
            self.replace(&self.dir.join(CONFIGURED), text.as_bytes())?;
        }

        self.replace(&self.dir.join(COMMITTED), committed.to_string().as_bytes())?;
        self.stored = committed.version();
        Ok(())
    }

    /// Stores a membership in which this server's id belongs to another host, with a marker that prevents a restart.
    /// Returns the error with which the server stops.
    pub(crate) fn store_as_replaced(&mut self, members: &Members) -> StorageError {
        let marker = self.dir.join(REPLACED);
        if let Err(error) = self.replace(&marker, b"").and_then(|()| self.store(members)) {
            tracing::warn!("{error}");
        }
        MembershipRefusal::replaced(members, marker).into()
    }

    /// Writes Apache's files. `named` is the version that the configuration file has.
    fn store_beside(&self, config_file: &Path, named: Zxid, members: &Members) -> Result<(), StorageError> {
        let committed = members.membership.committed();
        if committed.version() > named {
            let dynamic_file = with_suffix(config_file, &format!(".dynamic.{:x}", committed.version().0));
            config_file::point_to(&*self.files, config_file, &dynamic_file, &sorted_lines(committed), &members.own)?;
        }
        self.store_pending(&pending_beside(config_file), members.membership.pending().map(|pending| &**pending))
    }

    fn store_pending(&self, path: &Path, pending: Option<&Configuration>) -> Result<(), StorageError> {
        if let Some(pending) = pending
            && !mutation::is_on(Mutation::PendingChangesAreNotStored)
        {
            let text = format!("{}\nversion={:x}", sorted_lines(pending), pending.version().0);
            return self.replace(path, text.as_bytes());
        }

        let Ok(text) = text::read(path) else { return Ok(()) };
        self.files.remove(path).map_err(StorageError::io("delete", path))?;
        // A change that is committed may come back after a crash, because startup ignores it.
        if Configuration::version_in(&text).is_some_and(|version| version <= self.stored) {
            return Ok(());
        }
        sync_dir(&*self.files, path.parent().unwrap_or(path))
    }

    fn replace(&self, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        config_file::replace(&*self.files, path, bytes, None)
    }
}

/// The members as Apache writes them into a dynamic file.
fn sorted_lines(configuration: &Configuration) -> String {
    let mut lines = configuration.lines();
    lines.sort();
    lines.join("\n")
}
