//! Finds data directories whose contents a restarted server may not find again. Only their paths are examined, because
//! the configuration may be that of another host.

use super::Setting;
use std::path::Path;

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
