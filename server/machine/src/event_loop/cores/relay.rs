//! Spreads the wake-ups for deliveries over the cores, because each one is a system call, and the time of `core-0`
//! limits the write rate.
//!
//! **Invariants**: whoever leaves cores in the queue has woken a core from its sleep, and every turn of such a core
//! passes wake-ups on; a core is in the queue at most once.
//!
//! **Not here**: how a core is woken ([`Host`]).

use super::host::Host;
use crate::sync::{AtomicBool, Ordering, SegQueue};

/// The sleeping cores that `core-0` wakes at a time.
pub(super) const FIRST_FAN_OUT: usize = 2;
/// The same for the other cores. With the default number of threads, a wake-up is passed on at most once.
pub(super) const LATER_FAN_OUT: usize = 8;

/// The cores that have yet to be woken.
pub(crate) struct Relay {
    queue: SegQueue<usize>,
    is_queued: Vec<AtomicBool>,
}

impl Relay {
    pub(crate) fn new(cores: usize) -> Relay {
        Relay { queue: SegQueue::new(), is_queued: (0..cores).map(|_| AtomicBool::new(false)).collect() }
    }

    /// Has all `cores` woken, with at most `fan_out` system calls of this thread.
    pub(crate) fn wake(&self, host: &dyn Host, cores: &[usize], fan_out: usize) {
        if cores.len() <= fan_out {
            for core in cores {
                host.wake(*core);
            }
            return;
        }

        for core in cores {
            if !self.is_queued[*core].swap(true, Ordering::AcqRel) {
                self.queue.push(*core);
            }
        }
        self.pass_on(host, fan_out);
    }

    /// Wakes queued cores until `fan_out` of them were asleep.
    pub(crate) fn pass_on(&self, host: &dyn Host, mut fan_out: usize) {
        while fan_out > 0
            && let Some(core) = self.queue.pop()
        {
            // A swap, so that the wake-up comes after every delivery that has found the flag set.
            self.is_queued[core].swap(false, Ordering::AcqRel);
            if host.wake_from_sleep(core) {
                fan_out -= 1;
            }
        }
    }
}
