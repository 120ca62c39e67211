//! Wake-ups that pass from thread to thread. A whole server with enough cores for that has too many interleavings.

use crate::event_loop::Host;
use crate::event_loop::cores::relay::Relay;
use crate::sync::{AtomicI64, Ordering, Poll, Token};
use crate::wake_up::WakeUp;
use loom::thread;
use std::sync::Arc;
use std::time::Duration;

const ROUNDS: i64 = 2;

struct Shared {
    wake_ups: [WakeUp; 2],
    relay: Relay,
    round: AtomicI64,
}

impl Host for Shared {
    fn uptime(&self) -> Duration {
        Duration::ZERO
    }

    fn wake(&self, core: usize) {
        self.wake_ups[core].wake();
    }

    fn wake_from_sleep(&self, core: usize) -> bool {
        self.wake_ups[core].wake_from_sleep()
    }
}

/// A thread has news for two others twice, and wakes only one of them each time.
pub(crate) fn two_rounds() {
    let polls = [Poll::default(), Poll::default()];
    let wake_ups = polls.each_ref().map(|poll| WakeUp::new(poll, Token).expect("it cannot fail"));
    let shared = Arc::new(Shared { wake_ups, relay: Relay::new(2), round: AtomicI64::new(0) });

    for (core, poll) in polls.into_iter().enumerate() {
        let shared = shared.clone();
        thread::spawn(move || {
            let mut is_done = false;
            while !is_done {
                shared.wake_ups[core].about_to_sleep();
                is_done = shared.round.load(Ordering::Relaxed) == ROUNDS;
                if !is_done {
                    poll.sleep();
                }
                shared.wake_ups[core].awake();
                shared.relay.pass_on(&*shared, 1);
            }
        });
    }

    for round in 1..=ROUNDS {
        shared.round.store(round, Ordering::Relaxed);
        shared.relay.wake(&*shared, &[0, 1], 1);
    }
}
