//! The CPU affinity of the server's threads (`cpu.pin`).
//!
//! Each core thread is pinned to its own CPU. All other threads stay off those CPUs, provided that any others are
//! available. A new thread inherits its parent's affinity, so a thread moves off the cores' CPUs while it spawns
//! others, and a core pins itself only after it has started its helper threads.

use crate::config::processors::listed;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

#[derive(Clone)]
pub(crate) struct Pinning {
    /// One for each core. Empty: all threads may run anywhere.
    cores: Vec<usize>,
    /// Those of all other threads.
    others: CpuSet,
}

impl Pinning {
    /// `allowed` are the processors that this process may use.
    pub(crate) fn new(cores: &[usize], allowed: CpuSet) -> Pinning {
        let mut others = allowed;
        for core in cores {
            others.unset(*core);
        }
        Pinning { cores: cores.to_vec(), others: if others.count() == 0 { allowed } else { others } }
    }

    /// Moves the calling thread to the processor of its core.
    pub(crate) fn enter_core(&self, core: usize) {
        if let Some(processor) = self.cores.get(core) {
            pin(&set_of([*processor]));
        }
    }

    /// Runs `start`. The threads that it starts stay off the cores' processors.
    pub(crate) fn starting_threads<R>(&self, start: impl FnOnce() -> R) -> R {
        if self.cores.is_empty() {
            return start();
        }

        let before = sched_getaffinity(None);
        pin(&self.others);
        let started = start();
        if let Ok(before) = before {
            pin(&before);
        }
        started
    }
}

/// Runs `body` on these processors. Fails without running it if the process may use none of them.
pub(crate) fn running_on<R>(processors: &CpuSet, body: impl FnOnce() -> R) -> rustix::io::Result<R> {
    let before = sched_getaffinity(None)?;
    sched_setaffinity(None, processors)?;
    let result = body();
    sched_setaffinity(None, &before)?;
    Ok(result)
}

pub(crate) fn set_of(processors: impl IntoIterator<Item = usize>) -> CpuSet {
    let mut set = CpuSet::new();
    for processor in processors {
        set.set(processor);
    }
    set
}

fn pin(processors: &CpuSet) {
    if let Err(error) = sched_setaffinity(None, processors) {
        let wanted = listed((0..CpuSet::MAX_CPU).filter(|processor| processors.is_set(*processor)));
        tracing::warn!("cpu.pin: cannot set a thread's affinity to CPUs {wanted}: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_threads_have_the_processors_that_are_left() {
        assert_eq!(Pinning::new(&[2, 3], set_of(0..4)).others, set_of([0, 1]));
        assert_eq!(Pinning::new(&[0, 1], set_of([0, 1])).others, set_of([0, 1]), "none is left");
    }
}
