//! Reads the stored members, as the input of `merge`.
//!
//! **Invariants**: nothing is written; a foreign list counts as missing; a file that cannot affect the members is not
//! read, so it cannot prevent a start.

use super::foreign::Ownership;
use super::layout::{self, read_configuration, read_optional};
use crate::settings::file::Setting;
use crate::settings::parsed::{ParsedConfig, is_member, member_settings};
use crate::settings::{ConfigError, text};
use corral_engine::StorageError;
use corral_engine::history::{DataLayout, Inventory};
use corral_proto::{ServerId, Zxid};
use corral_zab::Configuration;
use corral_zab::configuration::server_id;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) struct StoredMembers {
    pub(crate) dir: PathBuf,
    /// The text of `myid`. An error matters only if servers are listed.
    pub(crate) my_id: Result<Option<String>, ConfigError>,
    pub(super) committed: Option<Configuration>,
    /// The same members as settings.
    pub(super) committed_lines: Vec<Setting>,
    pub(super) pending: Option<Arc<Configuration>>,
    /// See [`layout::OWN_LINE`].
    pub(super) own_line: Option<Setting>,
    /// The version of the configuration under which that line was stored.
    pub(super) own_version: Option<Zxid>,
    /// See [`layout::EARLIER_LINES`].
    pub(super) earlier_lines: Vec<Setting>,
    /// See [`layout::CONFIGURED`].
    pub(super) last_configured: Option<Configuration>,
}

impl StoredMembers {
    pub(super) fn read(
        parsed: &ParsedConfig,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<StoredMembers, ConfigError> {
        let dir = parsed.data_dir.join(layout::DIR);
        let is_foreign = read_ownership(parsed, &read).is_foreign();
        let read_own = |path: &Path| if is_foreign { Err(ErrorKind::NotFound.into()) } else { read(path) };

        let mut stored = StoredMembers {
            dir: dir.clone(),
            my_id: Ok(None),
            committed: read_list(&dir, layout::COMMITTED, read_own)?,
            committed_lines: Vec::new(),
            pending: None,
            own_line: None,
            own_version: None,
            earlier_lines: Vec::new(),
            last_configured: None,
        };
        if !stored.applies_to(parsed) {
            return Ok(stored);
        }

        // The copy beside the configuration file may have a change that was dropped or replaced while that copy could
        // not be written. So it counts only if the data directory is behind.
        let beside = match &parsed.file {
            Some(file) if parsed.is_reconfigurable && !stored.is_current(parsed) => {
                read_configuration(&layout::pending_beside(file), &read)?
            }
            _ => None,
        };
        let pending = read_list(&dir, layout::PENDING, read_own)?;
        stored.pending = pending.into_iter().chain(beside).max_by_key(Configuration::version).map(Arc::new);

        let path = dir.join(layout::OWN_LINE);
        if let Some(text) = read_optional(&path, read_own)? {
            stored.own_line = member_settings(&path, &text)?.pop();
            stored.own_version = Configuration::version_in(&text);
        }

        let path = dir.join(layout::EARLIER_LINES);
        if let Some(text) = read_optional(&path, read_own)? {
            stored.earlier_lines = member_settings(&path, &text)?;
        }

        if let Some(committed) = &stored.committed
            && stored.is_current(parsed)
        {
            stored.committed_lines = member_settings(&dir.join(layout::COMMITTED), &committed.to_string())?;
            stored.last_configured = read_configuration(&dir.join(layout::CONFIGURED), read_own).ok().flatten();
        }

        stored.my_id = read_optional(&parsed.data_dir.join(layout::MY_ID), &read);
        Ok(stored)
    }

    /// Returns true unless the configured members have a newer version.
    pub(super) fn is_current(&self, parsed: &ParsedConfig) -> bool {
        self.committed.as_ref().map_or(Zxid::ZERO, Configuration::version) >= parsed.version
    }

    /// Returns true if the configuration is a member's: it lists members, or names a version that is stored here.
    pub(super) fn applies_to(&self, parsed: &ParsedConfig) -> bool {
        parsed.settings.iter().any(is_member) || (parsed.version != Zxid::ZERO && self.is_current(parsed))
    }

    /// The id of this server, if `myid` is valid.
    pub(super) fn me(&self) -> Option<ServerId> {
        let text = self.my_id.as_ref().ok()?.as_ref()?;
        server_id(text.split_whitespace().next()?).ok()
    }
}

fn read_ownership(parsed: &ParsedConfig, read: impl Fn(&Path) -> io::Result<String>) -> Ownership {
    if parsed.data_dir.join(layout::DIR).is_dir()
        && let Ok(inventory) = read_inventory(&parsed.data_dir, &parsed.log_dir)
    {
        return Ownership::read(&inventory);
    }
    Ownership::without_inventory(&parsed.data_dir, read)
}

/// Reads the inventory of a server whose role is not known yet.
pub(crate) fn read_inventory(data_dir: &Path, log_home: &Path) -> Result<Inventory, StorageError> {
    Inventory::read(&DataLayout {
        data_dir: data_dir.to_owned(),
        log_home: log_home.to_owned(),
        member: None,
        has_others: false,
        accept_loss: None,
    })
}

/// Checks the part of the stored members that a start reads with any configuration, for a tool that has none. Fails if
/// the committed list belongs to the data, and is corrupt or unreadable.
pub fn check_stored_list(inventory: &Inventory) -> Result<(), ConfigError> {
    if !Ownership::read(inventory).is_foreign() {
        read_list(&inventory.data_dir.path.join(layout::DIR), layout::COMMITTED, text::read)?;
    }
    Ok(())
}

/// Reads a list that the server itself has written into `dir`, so a syntax error is corruption.
fn read_list(
    dir: &Path,
    name: &str,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<Option<Configuration>, ConfigError> {
    match read_configuration(&dir.join(name), read) {
        Err(ConfigError::Read { path, source }) if source.kind() == ErrorKind::InvalidData => {
            let why = format!(
                "the stored member list is corrupt ({source}). Make sure that the configuration has the ensemble's \
                 current members, and then delete {}",
                dir.display()
            );
            Err(ConfigError::Read { path, source: io::Error::new(ErrorKind::InvalidData, why) })
        }
        list => list,
    }
}
