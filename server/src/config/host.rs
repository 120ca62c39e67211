//! The settings for CPU and memory use: `coreThreads`, `replica.ownCore`, `cpu.*`, `memory.*`.
//!
//! **Not here**: applying them, which the host may refuse ([`crate::process`]).

use super::effective::{EffectiveSettings, bad};
use super::{ConfigError, Defaults, processors};
use std::time::Duration;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostConfig {
    /// The number of threads that serve clients. At least 1, and at least 2 with `replica_own_core`.
    pub core_threads: usize,
    /// Serve no clients on the thread that orders the writes.
    pub replica_own_core: bool,
    /// The processor of each of these threads. Empty if they may run anywhere.
    pub processors: Vec<usize>,
    /// How long such a thread looks for work before it sleeps.
    pub busy_poll: Duration,
    /// Keep the memory of the server from being swapped out.
    pub locks_memory: bool,
    /// `memory.limitMb`, in bytes.
    pub memory_bytes: Option<usize>,
}

impl HostConfig {
    /// The memory that the server may use now, in bytes.
    pub(crate) fn memory_limit(&self) -> usize {
        self.memory_bytes.unwrap_or_else(|| crate::cgroup::available_bytes() as usize)
    }
}

pub(super) fn host(given: &EffectiveSettings, defaults: &Defaults) -> Result<HostConfig, ConfigError> {
    // The value was checked before: only `off` is not a list.
    let processors = processors::parse(given.text("cpu.pin")).unwrap_or_default();
    let core_threads = match (given.get("coreThreads"), processors.len()) {
        (Some(_), _) => given.int("coreThreads"),
        (None, 0) => defaults.cores.max(1),
        (None, count) => count,
    };
    if let Some(setting) = given.get("cpu.pin")
        && !processors.is_empty()
        && processors.len() != core_threads
    {
        let wrong = format!("{} CPUs for {core_threads} threads (coreThreads)", processors.len());
        return Err(bad(setting, wrong, "one CPU per thread"));
    }

    let replica_own_core = given.flag("replica.ownCore");
    if let Some(setting) = given.enabled("replica.ownCore")
        && core_threads < 2
    {
        let wrong = "leaves no thread for clients, coreThreads is 1".to_owned();
        return Err(bad(setting, wrong, "false, or coreThreads of at least 2"));
    }

    Ok(HostConfig {
        core_threads,
        replica_own_core,
        processors,
        busy_poll: Duration::from_micros(given.int("cpu.busyPollUs")),
        locks_memory: given.flag("memory.lock"),
        memory_bytes: given.get("memory.limitMb").map(|_| given.int::<usize>("memory.limitMb") << 20),
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::from_arguments;
    use super::*;

    fn with(settings: &[&str]) -> Result<HostConfig, String> {
        from_arguments(settings).map(|(config, _)| config.host)
    }

    #[test]
    fn each_thread_has_one_of_the_listed_processors() {
        let host = with(&["cpu.pin=5-6,2"]).unwrap();
        assert_eq!((host.core_threads, host.processors), (3, vec![5, 6, 2]));
        let host = with(&["cpu.pin=off"]).unwrap();
        assert_eq!((host.core_threads, host.processors), (4, vec![]));
        assert_eq!(with(&["cpu.pin=1", "coreThreads=1"]).unwrap().processors, [1]);
        let error = "-o: cpu.pin: 2 CPUs for 3 threads (coreThreads); allowed: one CPU per thread";
        assert_eq!(with(&["cpu.pin=2-3", "coreThreads=3"]).unwrap_err(), error);
        assert!(with(&["cpu.pin=1", "replica.ownCore=true"]).is_err());
    }
}
