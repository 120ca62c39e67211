//! The files and directories of Debian's `zookeeper` package, which usually stays installed after a migration.
//!
//! **Not here**: reading the flags in those files (`java_flags`).

use super::{ConfigError, Setting};
use std::path::Path;

/// The script beside `zoo.cfg` that replaces `zkEnv.sh`. The package's service reads it, too.
pub(super) const ENVIRONMENT: &str = "environment";
/// The file that the service reads after that script.
pub(super) const DEFAULTS: &str = "/etc/default/zookeeper";
/// The variable that the service passes to Java.
pub(super) const JAVA_OPTS: &str = "JAVA_OPTS";
/// The directories that an upgrade of the package gives to its user, and that a purge deletes.
const OWNED_DIRS: [&str; 2] = ["/var/lib/zookeeper", "/var/log/zookeeper"];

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

/// Returns true for a configuration directory of the package.
pub(super) fn owns_configuration(dir: &Path) -> bool {
    is_below(dir, "/etc/zookeeper") || Path::new("/etc/zookeeper/conf").canonicalize().is_ok_and(|own| dir == own)
}

/// The warning that replaces an error in one of the package's files. Servers already run beside such files.
pub(super) fn skipped(error: &ConfigError) -> String {
    format!("{error} (until then, it is not applied)")
}

fn is_below(path: &Path, dir: &str) -> bool {
    path.starts_with(dir) || path.canonicalize().is_ok_and(|path| path.starts_with(dir))
}
