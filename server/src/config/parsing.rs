//! Completes the operator's settings with the members in the file that `dynamicConfigFile` names.
//!
//! **Invariant**: no other file is read, so the result does not depend on the data.

use super::ConfigError;
use super::effective::bad;
use super::file::Setting;
use super::keys::parse_bool;
use crate::settings::parsed::{ParsedConfig, insert_after_files, is_member, member_settings};
use corral_proto::Zxid;
use corral_zab::configuration::parse_version;
use std::io;
use std::path::{Path, PathBuf};

pub(super) fn parse_config(
    mut settings: Vec<Setting>,
    file: Option<&Path>,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<ParsedConfig, ConfigError> {
    let overrides_members = settings
        .iter()
        .any(|setting| !setting.is_from_file() && (is_member(setting) || setting.key == "dynamicConfigFile"));

    let (version, members) = dynamic_members(&settings, read)?;
    insert_after_files(&mut settings, members);

    let value = |key: &str| settings.iter().rfind(|setting| setting.key == key).map(|setting| setting.value.as_str());
    let data_dir = value("dataDir").unwrap_or("./corral-data");

    Ok(ParsedConfig {
        file: file.map(Path::to_owned),
        data_dir: PathBuf::from(data_dir),
        log_dir: PathBuf::from(value("dataLogDir").unwrap_or(data_dir)),
        version,
        is_reconfigurable: value("reconfigEnabled").and_then(parse_bool) == Some(true),
        overrides_members,
        settings,
    })
}

/// The version in the name of the file that `dynamicConfigFile` names, and the members in that file.
fn dynamic_members(
    settings: &[Setting],
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Zxid, Vec<Setting>), ConfigError> {
    let Some(named) = settings.iter().rfind(|setting| setting.key == "dynamicConfigFile") else {
        return Ok((Zxid::ZERO, Vec::new()));
    };

    let path = Path::new(&named.value);
    if let Some(twice) = settings.iter().find(|setting| is_member(setting) && setting.is_from_file()) {
        let wrong = format!("the members are defined in a separate file, {}", path.display());
        return Err(bad(twice, wrong, "all members there, or here without dynamicConfigFile"));
    }

    let text = read(path).map_err(|source| ConfigError::Read { path: path.into(), source })?;
    let version = named.value.rsplit_once('.').and_then(|(_, end)| parse_version(end)).unwrap_or_default();
    Ok((version, member_settings(path, &text)?))
}
