//! Matches the server processes on this machine with the servers that a load talks to, so that each is watched with its
//! own disks.
//!
//! **Invariant**: a process that cannot be matched has no directories, so that no disk is blamed for its stalls.
//!
//! **Not here**: watching them ([`corral_measure::host::origin`]).

use crate::results::load::server::Server;
use corral_measure::host::origin::Watched;
use std::fs;
use std::path::PathBuf;

/// The processes `pids` with their directories. The leader is the first.
pub(super) fn find(pids: &[u32], servers: &[Server]) -> Vec<Watched> {
    let matched = |pid: &u32| {
        let mut candidates = servers.iter().filter_map(|server| Some((server, describe(*pid, server)?)));
        match candidates.find(|(_, watched)| servers.len() == 1 || has_log_open(watched)) {
            Some((server, watched)) => (server.mode.as_deref() != Some("leader"), watched),
            None => (true, Watched { pid: *pid, log_dir: None, data_dir: None, syncs_log: true }),
        }
    };

    let mut all: Vec<(bool, Watched)> = pids.iter().map(matched).collect();
    all.sort_by_key(|(is_follower, _)| *is_follower);
    all.into_iter().map(|(_, watched)| watched).collect()
}

/// The process `pid`, if it is `server`. `None` if the server does not report its directories.
fn describe(pid: u32, server: &Server) -> Option<Watched> {
    let setting = |key: &str| server.settings.get(key).map(String::as_str).filter(|value| !value.is_empty());
    // The server's working directory may be another one.
    let dir = |key: &str| setting(key).map(|dir| PathBuf::from(format!("/proc/{pid}/cwd")).join(dir));
    let data_dir = dir("dataDir")?;
    let watched = Watched::new(pid, &dir("dataLogDir").unwrap_or_else(|| data_dir.clone()), &data_dir);

    let is_unsynced = matches!(setting("forceSync"), Some("no" | "false")) || setting("log.sync") == Some("none");
    Some(Watched { syncs_log: !is_unsynced, ..watched })
}

fn has_log_open(watched: &Watched) -> bool {
    let Some(log_dir) = watched.log_dir.as_ref().and_then(|dir| dir.canonicalize().ok()) else { return false };
    let descriptors = fs::read_dir(format!("/proc/{}/fd", watched.pid)).into_iter().flatten().flatten();
    descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok()).any(|file| file.starts_with(&log_dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_the_server_whose_log_it_has_open() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let server = |index: usize, mode: &str| Server {
            mode: Some(mode.to_owned()),
            settings: [("dataDir".to_owned(), dirs[index].path().display().to_string())].into(),
            ..Server::default()
        };
        let _log = fs::File::create(dirs[1].path().join("log.1")).unwrap();
        let found = find(&[u32::MAX, std::process::id()], &[server(0, "follower"), server(1, "leader")]);
        assert_eq!(found[0], Watched::new(std::process::id(), dirs[1].path(), dirs[1].path()));
        assert_eq!((found[1].pid, &found[1].log_dir), (u32::MAX, &None));
    }
}
