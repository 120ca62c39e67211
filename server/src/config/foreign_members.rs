//! A member list in `dataDir` that does not belong to the data beside it, because that was reverted, restored, imported or deleted.
//!
//! Such a list is never used, and the next start retires it. It stays until then, because the operator may need it for ZooKeeper's
//! configuration.
//!
//! **Invariant**: a foreign list is retired before the directory gets new data, so it cannot be mistaken for a part of that.

use super::Config;
use super::member_source::is_same_list;
use super::membership_files::{COMMITTED, DIR, read_configuration};
use super::text;
use crate::mutation::{self, Mutation};
use corral_engine::StorageError;
use corral_engine::disk::files::Files;
use corral_engine::disk::replace_file::sync_dir;
use corral_engine::history::identity::{self, Identity};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Returns true if a list in `data_dir` is foreign. Earlier releases stored no identity with it, so such a list belongs to any data
/// of a Corral member.
pub(super) fn is_foreign(data_dir: &Path, read: impl Fn(&Path) -> io::Result<String>) -> bool {
    let is_missing = |name| read(&data_dir.join(name)).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    match (Identity::read(data_dir), Identity::read(&data_dir.join(DIR))) {
        _ if mutation::is_on(Mutation::ForeignListsAreUsed) => false,
        (Ok(Some(data)), Ok(Some(list))) => data != list,
        _ => is_missing(identity::FILE) && is_missing("epochs"),
    }
}

/// Renames a member list that does not belong to the data in `dataDir`. Call this at startup, with the directory locked.
///
/// # Errors
/// A `reconfig` request has made the list, and the configuration has other members of an older version. Either may be the current ones.
pub fn retire_foreign_members(files: &dyn Files, config: &Config) -> Result<(), StorageError> {
    let dir = config.data_dir.join(DIR);
    if !dir.is_dir() || !is_foreign(&config.data_dir, text::read) {
        return Ok(());
    }
    let configured = config.members.as_ref().map(|members| members.membership.committed());
    if let Ok(Some(list)) = read_configuration(&dir.join(COMMITTED), text::read)
        && list.version().counter() > 0
        && !configured.is_some_and(|it| it.version() >= list.version() || is_same_list(it, &list))
    {
        let why = format!(
            "this member list was stored with other data, and differs from the configured one. Make sure that the configuration \
             has the ensemble's current members, and then delete {}",
            dir.display()
        );
        return Err(StorageError::Refused { path: dir.join(COMMITTED), why });
    }
    let mut names = (1..u32::MAX).map(|number| dir.with_extension(format!("retired-{number}")));
    let retired = names.find(|path| !path.exists()).expect("a directory has fewer entries");
    files.rename(&dir, &retired).map_err(StorageError::io("rename", &dir))?;
    tracing::info!(
        "{} was stored with other data, so it is not used; it is kept as {}",
        dir.display(),
        retired.display()
    );
    sync_dir(files, &config.data_dir)
}
