//! Finds data directories whose contents a restarted server may not find again. Only their paths are examined, because the
//! configuration may be that of another host.

use super::Setting;
use std::path::Path;

/// What is wrong with the place of `dataDir` and `dataLogDir`, each with its remedy.
pub fn unsafe_data_paths(settings: &[Setting]) -> Vec<(String, &'static str)> {
    let check = |key: &str| {
        let path = Path::new(&settings.iter().rfind(|setting| setting.key == key)?.value);
        let (why, remedy) = if path.is_relative() {
            (
                "is relative, so a server with another working directory, such as a service, starts empty",
                "use an absolute path",
            )
        } else if ["/tmp", "/var/tmp", "/run", "/var/run", "/dev/shm"].iter().any(|dir| path.starts_with(dir)) {
            (
                "is temporary, so a reboot, a periodic clean-up or a unit with PrivateTmp loses the data",
                "move it to /var/lib",
            )
        } else {
            return None;
        };
        Some((format!("{key}: {path:?} {why}"), remedy))
    };
    ["dataDir", "dataLogDir"].into_iter().filter_map(check).collect()
}
