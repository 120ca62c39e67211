//! Finds the running Corral and ZooKeeper servers that keep data on a volume.
//!
//! No single source sees every server. Open files are readable only for processes of the same user, a configuration
//! file may be unreadable, and a server in another container has no entry in `/proc` at all. So all of them are
//! consulted.
//!
//! **Invariants**: no server is contacted. Servers that a benchmark has started in its scratch directories do not
//! count.
//!
//! **Not here**: what a command does about such a server ([`super::volume`]).

use corral_engine::history::{layout::LOG_DIR, log_location};
use corral_engine::proc::Lock;
use corral_measure::host::scratch;
use std::fs::{self, File, TryLockError};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const ZOOKEEPER_MAIN_CLASSES: [&str; 2] =
    ["org.apache.zookeeper.server.quorum.QuorumPeerMain", "org.apache.zookeeper.server.ZooKeeperServerMain"];
/// The directory of ZooKeeper's logs and snapshots.
const ZOOKEEPER_DIR: &str = "version-2";
/// No more than this is read of a file that may be a configuration.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// The servers on the volume of `dir`, which has this `device` number. Each is described as in `Corral (pid 12)`.
pub(super) fn on_volume(dir: &Path, device: u64) -> Vec<String> {
    let locks = Lock::all();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut servers: Vec<String> = processes.filter_map(|entry| describe_server(&entry, device, &locks)).collect();

    if servers.is_empty() {
        servers.extend(locked_data_dir(dir, device));
    }
    servers
}

/// Describes the process of an entry in `/proc`, if it is a server with data on `device`.
fn describe_server(entry: &fs::DirEntry, device: u64, locks: &[Lock]) -> Option<String> {
    let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
    let process = entry.path();
    let command = String::from_utf8_lossy(&fs::read(process.join("cmdline")).ok()?).into_owned();
    let command: Vec<&str> = command.split_terminator('\0').collect();
    let (product, arguments) = recognize(&command)?;

    let is_on_volume = |path: PathBuf| path.metadata().is_ok_and(|metadata| metadata.dev() == device);
    let uses_volume = locks.iter().any(|lock| lock.pid == Some(pid) && lock.device == device)
        || configured_dirs(&process, arguments).into_iter().any(is_on_volume)
        || open_data_files(&process).any(is_on_volume);
    uses_volume.then(|| format!("{product} (pid {pid})"))
}

/// The product that a command line starts, and the arguments of the server. `None` if it starts no server.
fn recognize<'a>(command: &'a [&'a str]) -> Option<(&'static str, &'a [&'a str])> {
    let (program, arguments) = command.split_first()?;
    let (product, arguments) = match Path::new(program).file_name()?.to_str()? {
        "corral-server" => ("Corral", arguments),
        "java" => {
            let class = arguments.iter().position(|argument| ZOOKEEPER_MAIN_CLASSES.contains(argument))?;
            ("ZooKeeper", &arguments[class + 1..])
        }
        _ => return None,
    };

    let is_in_scratch_dir = |argument: &&str| Path::new(argument).parent().is_some_and(scratch::is_scratch_dir);
    if arguments.iter().any(is_in_scratch_dir) {
        return None;
    }
    Some((product, arguments))
}

/// The data and log directories that the `arguments` of a process name, directly or through a configuration file.
fn configured_dirs(process: &Path, arguments: &[&str]) -> Vec<PathBuf> {
    // The process may have another root directory, which only its own user can follow.
    let mut root = process.join("root");
    if !root.exists() {
        root = "/".into();
    }
    let resolve = |path: &str| match path.strip_prefix('/') {
        Some(below_root) => root.join(below_root),
        None => process.join("cwd").join(path),
    };

    let mut dirs = Vec::new();
    for argument in arguments.iter().filter(|argument| !argument.is_empty()) {
        let value = ["--config=", "--option=", "-o"].iter().find_map(|option| argument.strip_prefix(option));
        let value = value.unwrap_or(argument);
        let path = resolve(value);

        let mut text = Vec::new();
        if path.is_file() {
            if let Ok(file) = File::open(&path) {
                let _ = file.take(CONFIG_BYTES_MAX).read_to_end(&mut text);
            }
        } else if path.join(ZOOKEEPER_DIR).is_dir() && !value.is_empty() {
            dirs.push(path);
        }

        dirs.extend(String::from_utf8_lossy(&text).lines().chain([value]).filter_map(data_dir).map(resolve));
    }
    dirs
}

/// The directory of a setting `dataDir=…` or `dataLogDir=…`.
pub(crate) fn data_dir(setting: &str) -> Option<&str> {
    let (key, value) = setting.split_once('=')?;
    (matches!(key.trim(), "dataDir" | "dataLogDir") && !value.trim().is_empty()).then(|| value.trim())
}

/// The descriptors of a process for log segments and snapshots, as paths that lead to these files.
fn open_data_files(process: &Path) -> impl Iterator<Item = PathBuf> {
    let is_data =
        |file: PathBuf| file.parent().is_some_and(|dir| dir.ends_with(LOG_DIR) || dir.ends_with(ZOOKEEPER_DIR));
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten().map(|entry| entry.path());
    descriptors.filter(move |descriptor| fs::read_link(descriptor).is_ok_and(is_data))
}

/// The Corral server that has locked `dir` or a directory above it. This also finds one in another container.
fn locked_data_dir(dir: &Path, device: u64) -> Option<String> {
    let is_locked = |dir: &&Path| {
        let lock = dir.join(log_location::FILE);
        lock.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.dev() == device)
            && File::open(&lock).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    };
    dir.canonicalize().ok()?.ancestors().find(is_locked).map(|dir| format!("Corral (data in {dir:?})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_recognized_by_their_command_lines() {
        let found = |line: &str| {
            let command: Vec<&str> = line.split(' ').collect();
            recognize(&command).map(|(product, arguments)| format!("{product}: {}", arguments.join(" ")))
        };
        let java = format!("/usr/bin/java -cp a.jar {}", ZOOKEEPER_MAIN_CLASSES[0]);
        assert_eq!(found("/usr/bin/corral-server --config zoo.cfg").unwrap(), "Corral: --config zoo.cfg");
        assert_eq!(found(&format!("{java} /etc/zoo.cfg")).unwrap(), "ZooKeeper: /etc/zoo.cfg");
        for other in ["less corral-server", "java org.apache.zookeeper.ZooKeeperMain", ""] {
            assert_eq!(found(other), None, "{other}");
        }
    }

    #[test]
    fn directories_come_from_options_and_from_the_configuration() {
        let process = corral_testkit::temp_dir();
        let root = process.path().join("root");
        let cwd = process.path().join("cwd");
        for dir in [&root, &cwd].into_iter() {
            fs::create_dir(dir).unwrap();
        }
        fs::write(root.join("zoo.cfg"), "#dataDir=/old\ndataDir = /data\r\ndataLogDir=\ntickTime=2000\n").unwrap();
        let dirs = configured_dirs(process.path(), &["--config", "/zoo.cfg", "-o", "dataLogDir=log"]);
        assert_eq!(dirs, [root.join("data"), cwd.join("log")]);
    }
}
