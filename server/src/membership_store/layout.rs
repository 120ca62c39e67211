//! The names of the membership files, and how one of them is read.

use crate::settings::ConfigError;
use corral_engine::history::layout::MEMBERSHIP_DIR;
use corral_zab::Configuration;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The directory in `dataDir`, and the names of its files.
pub(super) const DIR: &str = MEMBERSHIP_DIR;
pub(super) const COMMITTED: &str = "zoo.cfg.dynamic";
pub(super) const PENDING: &str = "zoo.cfg.dynamic.next";
/// This server's line, while that differs from the committed one.
pub(super) const OWN_LINE: &str = "own";
/// This server's earlier lines, by which it recognizes a configuration file that was not rewritten.
pub(super) const EARLIER_LINES: &str = "first";
/// The configured members with which a sole voter last started, under the version of the committed configuration.
pub(super) const CONFIGURED: &str = "configured";
/// A marker that this server has stopped because its id moved to another host.
pub(super) const REPLACED: &str = "replaced";

/// The file in `dataDir` that has the server id.
pub(crate) const MY_ID: &str = "myid";

/// Returns true if `path` has the name of a file that is read from `dataDir` while the configuration is loaded.
pub fn is_stored_file(path: &Path) -> bool {
    path.ends_with(MY_ID) || path.parent().is_some_and(|dir| dir.ends_with(DIR))
}

/// The file of the pending configuration beside the configuration file.
pub(crate) fn pending_beside(config_file: &Path) -> PathBuf {
    with_suffix(config_file, ".dynamic.next")
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Reads a file that need not exist.
pub(super) fn read_optional(
    path: &Path,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<Option<String>, ConfigError> {
    match read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(source) => Err(ConfigError::Read { path: path.into(), source }),
    }
}

/// Reads a configuration with its version from a file that need not exist.
pub(super) fn read_configuration(
    path: &Path,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<Option<Configuration>, ConfigError> {
    let invalid =
        |error| ConfigError::Read { path: path.into(), source: io::Error::new(ErrorKind::InvalidData, error) };
    read_optional(path, read)?.map(|text| Configuration::parse(&text).map_err(invalid)).transpose()
}
