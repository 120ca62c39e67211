//! Finds data directories whose contents a restarted server may not find again. Only their paths are examined, because
//! the configuration may be that of another host.
//!
//! Also tells which files on this host would be missing together with a data directory.

use super::Setting;
use std::path::{Component, Path, PathBuf};

/// How deeply symbolic links are followed.
const LINKS_MAX: u32 = 8;

/// Returns true if `file` is in `dataDir` or `dataLogDir` on this host.
pub(super) fn contains(settings: &[Setting], file: &Path) -> bool {
    let file = real_path(file, LINKS_MAX);
    let last = |key: &str| settings.iter().rfind(|setting| setting.key == key);
    let mut dirs = ["dataDir", "dataLogDir"].into_iter().filter_map(last);
    dirs.any(|dir| file.starts_with(real_path(Path::new(&dir.value), LINKS_MAX)))
}

/// The absolute path without symbolic links. Neither the path nor the targets of its links need to exist.
fn real_path(path: &Path, links_left: u32) -> PathBuf {
    let mut real = PathBuf::new();
    for component in std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components() {
        if component == Component::ParentDir {
            real.pop();
            continue;
        }

        let next = real.join(component);
        real = match next.read_link() {
            Ok(target) if links_left > 0 => real_path(&real.join(target), links_left - 1),
            _ => next,
        };
    }
    real
}

/// What is wrong with the place of `dataDir` and `dataLogDir`, each with its remedy.
pub fn unsafe_data_paths(settings: &[Setting]) -> Vec<(String, &'static str)> {
    ["dataDir", "dataLogDir"].into_iter().filter_map(|key| check_path(settings, key)).collect()
}

fn check_path(settings: &[Setting], key: &str) -> Option<(String, &'static str)> {
    let setting = settings.iter().rfind(|setting| setting.key == key)?;
    let path = Path::new(&setting.value);

    if path.is_relative() {
        let why = "is relative, so a server with another working directory, such as a service, starts empty";
        return Some((format!("{key}: {path:?} {why}"), "use an absolute path"));
    }
    if ["/tmp", "/var/tmp", "/run", "/var/run", "/dev/shm"].iter().any(|dir| path.starts_with(dir)) {
        let why = "is temporary, so a reboot, a periodic clean-up or a unit with PrivateTmp loses the data";
        return Some((format!("{key}: {path:?} {why}"), "move it to /var/lib"));
    }
    None
}
