//! Does what an error message or the manual tells an operator to do. It knows nothing about the faults.

use super::base::Base;
use super::host::{Host, between};
use super::image::{delete, name};
use corral_engine::history::catalog::{self, Location};
use std::fs;
use std::path::{Path, PathBuf};

/// Follows the remedy in a refusal, and returns the setting that it asks for. It never restores a backup, which would
/// always work.
pub(super) fn follow(base: &Base, message: &str) -> Result<Option<String>, String> {
    let host = &base.host;
    let subject = Path::new(message.split([':', ' ']).next().unwrap());

    if let Some(identity) = between(message, "set log.acceptLoss=", "\n") {
        return Ok(Some(format!("log.acceptLoss={identity}")));
    }
    if message.contains("set digest.enabled=false") {
        return Ok(Some("digest.enabled=false".to_owned()));
    }
    if message.contains("`corral-tool log repair`") && repair(host) {
        return Ok(None);
    }

    let homes = [host.data_dir(), host.log_home()];
    let unwanted: Vec<PathBuf> = if message.contains("move both directories away") {
        homes.to_vec()
    } else if message.contains("move it away to start empty") {
        vec![subject.parent().unwrap().to_owned()]
    } else if message.contains("move version-2 away") {
        homes.map(|home| home.join("version-2")).to_vec()
    } else if message.contains("move that directory away") {
        vec![subject.join(between(message, "replace version-2 by ", " ").unwrap())]
    } else if message.contains("delete the file") {
        vec![subject.to_owned()]
    } else if let Some(file) = between(message, "delete its file ", "\n") {
        vec![subject.join(file)]
    } else if let Some((_, rest)) = message.split_once(" delete ") {
        rest.split([' ', ',', ';', '\n']).filter(|word| word.starts_with('/')).map(PathBuf::from).collect()
    } else {
        Vec::new()
    };

    if !unwanted.iter().any(|path| path.exists()) {
        return Err(format!("the message has no remedy that applies: {message}"));
    }
    for path in unwanted {
        move_away(host, &path);
    }
    host.provision();
    Ok(None)
}

/// Replaces the log by a repaired one. Returns false if the tool cannot write one.
fn repair(host: &Host) -> bool {
    let repaired = host.scratch();
    let run = host.tool("log repair DATA --to OTHER", &repaired);
    if run.code != Some(0) {
        return false;
    }

    for snapshot in run.out.lines().filter_map(|line| between(line, "move away: ", ",")) {
        move_away(host, Path::new(snapshot));
    }

    let log = host.log_home().join("corral-log");
    move_away(host, &log);
    fs::rename(repaired, log).unwrap();
    true
}

fn move_away(host: &Host, path: &Path) {
    assert!(path.starts_with(host.volumes()), "{} does not belong to this server", path.display());
    delete(path);
}

/// Deletes everything that the catalog calls deletable. Fails on a file that it lacks.
pub(super) fn free_space(host: &Host) -> Result<(), String> {
    let directories = [
        (Location::DataDir, host.data_dir()),
        (Location::LogHome, host.log_home()),
        (Location::Log, host.log_home().join("corral-log")),
        (Location::Snapshots, host.data_dir().join("corral-snapshots")),
        (Location::Membership, host.data_dir().join("membership")),
    ];

    for (_, dir) in directories.iter().filter(|(_, dir)| dir.exists()) {
        for file in fs::read_dir(dir).unwrap() {
            let path = file.unwrap().path();
            let mut locations = directories.iter().filter(|(_, other)| other == dir);
            let Some(entry) = locations.find_map(|(location, _)| catalog::find(*location, name(&path))) else {
                return Err(format!("the catalog lacks {}", path.display()));
            };

            if entry.class.is_deletable() {
                delete(&path);
            }
        }
    }
    Ok(())
}
