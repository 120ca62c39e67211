//! A configuration as the operator has written it, and the settings in it that define members.

use super::file::{self, Setting};
use super::{ConfigError, bad};
use corral_proto::Zxid;
use corral_zab::Configuration;
use std::path::{Path, PathBuf};

/// A configuration before it is merged with the stored members and validated. Nothing in it comes from the data.
pub(crate) struct ParsedConfig {
    /// All settings in order, including the members in the file that `dynamicConfigFile` names.
    pub(crate) settings: Vec<Setting>,
    pub(crate) file: Option<PathBuf>,
    pub(crate) data_dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    /// The version of the configured members. Zero for a static list.
    pub(crate) version: Zxid,
    /// `reconfigEnabled`.
    pub(crate) is_reconfigurable: bool,
    /// Members are given outside the file, so rewriting the file would not change them.
    pub(crate) overrides_members: bool,
}

/// Returns true for the keys that may be in a file of members.
pub(crate) fn is_member_key(key: &str) -> bool {
    ["server.", "group.", "weight."].iter().any(|start| key.starts_with(start))
}

/// The members in `settings`, if they are valid.
pub(crate) fn configured_members(settings: &[Setting]) -> Option<Configuration> {
    let members = settings.iter().filter(|setting| is_member_key(&setting.key));
    let text: String = members.map(|member| format!("{}={}\n", member.key, member.value)).collect();
    Configuration::parse(&text).ok()
}

/// Inserts `members` with the precedence of a file.
pub(crate) fn insert_after_files(settings: &mut Vec<Setting>, members: Vec<Setting>) {
    let end_of_files = settings.iter().take_while(|setting| setting.is_from_file()).count();
    settings.splice(end_of_files..end_of_files, members);
}

pub(crate) fn is_member(setting: &Setting) -> bool {
    is_member_key(&setting.key)
}

/// The settings in a file of members, without the version.
pub(crate) fn member_settings(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let mut members = file::parse(path, text)?;
    members.retain(|setting| setting.key != "version");
    match members.iter().find(|setting| !is_member(setting)) {
        Some(other) => {
            Err(bad(other, "this file may only define members".to_owned(), "server.N, group.N and weight.N"))
        }
        None => Ok(members),
    }
}
