//! Decides how long an idle core busy-polls before it sleeps (`cpu.busyPollUs`).
//!
//! A sleeping core needs a few microseconds to wake up. A polling core keeps other threads off its CPU, and it may be
//! waiting for one of them: a client on the same host, or the kernel thread that completes a disk write. It therefore
//! yields the CPU between polls. If a yield takes long, the CPU is shared, and the core sleeps as it would without this
//! setting.
//!
//! **Not here**: the polling itself ([`super::poller`]).

use std::time::Duration;

/// If another thread keeps the processor for this long, it has work of its own.
const TAKEN: Duration = Duration::from_micros(200);
/// After that, the core does not poll for this time.
const PAUSE: Duration = Duration::from_secs(1);

/// Decides whether a core polls. All times count from the start of the server.
pub(crate) struct BusyPoll {
    limit: Duration,
    end: Duration,
    paused_until: Duration,
}

impl BusyPoll {
    pub(crate) fn new(limit: Duration) -> BusyPoll {
        BusyPoll { limit, end: Duration::ZERO, paused_until: Duration::ZERO }
    }

    /// The core has no work until `deadline`. Returns true if it polls.
    pub(crate) fn begin(&mut self, now: Duration, deadline: Duration) -> bool {
        self.end = deadline.min(now + self.limit);
        now < self.end && now >= self.paused_until
    }

    /// The core found nothing, yielded its processor, and has it back `now`. Returns true if it looks again.
    pub(crate) fn should_continue(&mut self, yielded: Duration, now: Duration) -> bool {
        if now - yielded >= TAKEN {
            self.paused_until = now + PAUSE;
        }
        now < self.end && now >= self.paused_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn us(us: u64) -> Duration {
        Duration::from_micros(us)
    }

    #[test]
    fn a_core_polls_until_the_limit_or_its_deadline() {
        let mut polling = BusyPoll::new(us(50));
        assert!(polling.begin(us(1000), us(9000)));
        assert!(polling.should_continue(us(1048), us(1049)));
        assert!(!polling.should_continue(us(1049), us(1050)));
        assert!(polling.begin(us(2000), us(2010)), "a timer is due");
        assert!(!polling.should_continue(us(2009), us(2010)), "a timer is due");
        assert!(!polling.begin(us(3000), us(3000)));
        assert!(!BusyPoll::new(us(0)).begin(us(1000), us(9000)), "it is off");
    }

    #[test]
    fn a_core_that_shares_its_processor_sleeps() {
        let mut polling = BusyPoll::new(us(5000));
        assert!(polling.begin(us(0), us(9000)));
        assert!(polling.should_continue(us(100), us(299)));
        assert!(!polling.should_continue(us(300), us(300) + TAKEN));
        let later = us(300) + TAKEN + PAUSE;
        assert!(!polling.begin(later - us(1), later + us(9000)));
        assert!(polling.begin(later, later + us(9000)));
    }
}
