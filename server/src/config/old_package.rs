//! The files and directories of Debian's `zookeeper` package, which usually stays installed after a migration.
//!
//! **Not here**: reading the flags in those files (`java_flags`).

use super::{ConfigError, Origin, Setting};
use std::path::Path;

/// The script beside `zoo.cfg` that replaces `zkEnv.sh`. The package's service reads it, too.
pub(super) const ENVIRONMENT: &str = "environment";
/// The file that the service reads after that script.
pub(super) const DEFAULTS: &str = "/etc/default/zookeeper";
/// The variable that the service passes to Java.
pub(super) const JAVA_OPTS: &str = "JAVA_OPTS";
/// The directories that an upgrade of the package gives to its user, and that a purge deletes.
const OWNED_DIRS: [&str; 2] = ["/var/lib/zookeeper", "/var/log/zookeeper"];
/// Ends the warning about a flag that was skipped.
const SKIPPED: &str = " (until then, it is not applied)";

/// Returns true if the package is installed on this host, or was removed but not yet purged.
pub fn is_present() -> bool {
    Path::new("/var/lib/dpkg/info/zookeeper.postrm").exists()
}

/// Describes each data directory that the package owns, with the remedy.
pub fn owned_data_paths(settings: &[Setting]) -> Vec<(String, &'static str)> {
    let mut found = Vec::new();
    for key in ["dataDir", "dataLogDir"] {
        let Some(setting) = settings.iter().rfind(|setting| setting.key == key) else { continue };
        let path = Path::new(&setting.value);
        if OWNED_DIRS.iter().any(|dir| is_below(path, dir)) {
            let what = format!(
                "{key}: {path:?} belongs to the zookeeper package: an upgrade of that package locks Corral out, and a \
                 purge deletes the data"
            );
            found.push((what, "move the data to /var/lib/corral while the server is stopped"));
        }
    }
    found
}

/// Returns true if a warning is about flags in the package's files that could not be applied.
pub fn is_about_skipped_flags(warning: &str) -> bool {
    warning.ends_with(SKIPPED)
}

/// Returns true for a configuration directory of the package.
pub(super) fn owns_configuration(dir: &Path) -> bool {
    is_below(dir, "/etc/zookeeper") || Path::new("/etc/zookeeper/conf").canonicalize().is_ok_and(|own| dir == own)
}

/// Turns an error in one of the package's files into a warning, and returns any other error. Servers already run beside such
/// files, and must still start after an upgrade.
pub(super) fn tolerate(error: ConfigError) -> Result<String, ConfigError> {
    let (ConfigError::Syntax { origin: Origin::Java(location), .. }
    | ConfigError::UnknownKey { origin: Origin::Java(location), .. }
    | ConfigError::BadValue { origin: Origin::Java(location), .. }) = &error
    else {
        return Err(error);
    };
    if has_location(location) { Ok(skipped(&error)) } else { Err(error) }
}

/// The warning that replaces an error.
pub(super) fn skipped(error: &ConfigError) -> String {
    format!("{error}{SKIPPED}")
}

/// Returns true if `FILE:LINE` is in one of the package's files.
pub(super) fn has_location(location: &str) -> bool {
    location.rsplit_once(':').is_some_and(|(file, _)| file == DEFAULTS || Path::new(file).ends_with(ENVIRONMENT))
}

fn is_below(path: &Path, dir: &str) -> bool {
    path.starts_with(dir) || path.canonicalize().is_ok_and(|path| path.starts_with(dir))
}
