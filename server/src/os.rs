//! Small wrappers around the operating system: threads, the number of cores, environment variables and file
//! descriptors.

#![expect(clippy::disallowed_methods, reason = "this is where threads are created")]

use crate::config::{Defaults, Environment};
use rustix::process::{Resource, getrlimit};
use std::path::Path;
use std::thread::JoinHandle;

/// Starts a thread.
///
/// # Errors
/// One line for the operator.
pub(crate) fn spawn(name: &str, body: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, String> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body).map_err(|error| {
        format!("cannot start the thread {name}: {error}; raise the thread limit (ulimit -u, pids.max, TasksMax)")
    })
}

/// The defaults on this machine, with the cores that affinity and the cgroup allow.
pub fn host_defaults() -> Defaults {
    Defaults { cores: std::thread::available_parallelism().map_or(1, usize::from) }
}

/// The environment variables of this process. They may have flags of Java.
pub fn variables() -> Environment {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into())).collect()
}

/// The number of open descriptors. Since Linux 6.2, it is the size of the directory that lists them.
pub(crate) fn open_descriptors() -> u64 {
    let dir = Path::new("/proc/self/fd");
    match dir.metadata().map_or(0, |list| list.len()) {
        0 => dir.read_dir().map_or(0, |entries| entries.count() as u64),
        open => open,
    }
}

pub(crate) fn descriptors_max() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(i64::MAX as u64)
}

/// Returns true if this machine can listen on a host name or address.
pub(crate) fn is_local(host: &str) -> bool {
    std::net::TcpListener::bind((host, 0)).is_ok()
}
