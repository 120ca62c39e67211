//! Wakes up a thread that sleeps in its poll.
//!
//! Threads pass messages over bounded queues. A wake-up costs a system call, so it is sent only to a thread
//! that has announced that it is about to sleep. A busy thread needs no wake-up: it looks at its queues
//! before every sleep. A thread that busy-polls watches a flag instead.
//!
//! **Invariants**: after a message was queued and [`WakeUp::wake`] was called, the receiver looks at its
//! queues again before it sleeps, or it is woken up. (Each side first writes, then reads what the other side
//! wrote, with a sequentially consistent fence between. So at least one side sees the other's write.)

use crate::sync::{AtomicBool, Ordering, Registry, Token, Waker, fence};
use std::io;
use std::os::fd::{AsRawFd, RawFd};

/// The wake-up of one thread.
#[derive(Debug)]
pub struct WakeUp {
    waker: Waker,
    sleeping: AtomicBool,
    /// The receiver busy-polls `sleeping`, so clearing that is enough.
    polling: AtomicBool,
}

impl WakeUp {
    /// Creates the wake-up of the thread that polls `registry`. After a wake-up its poll returns an event
    /// with `token`.
    pub fn new(registry: &Registry, token: Token) -> io::Result<WakeUp> {
        Ok(WakeUp {
            waker: Waker::new(registry, token)?,
            sleeping: AtomicBool::new(false),
            polling: AtomicBool::new(false),
        })
    }

    /// The receiver calls this before it looks at its queues for the last time and sleeps.
    pub fn about_to_sleep(&self) {
        self.sleeping.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// The receiver calls this instead if it will busy-poll [`WakeUp::is_woken`] first. It must then call
    /// [`WakeUp::stop_polling`].
    pub fn about_to_poll(&self) {
        self.polling.store(true, Ordering::Relaxed);
        self.about_to_sleep();
    }

    /// Returns true if there was a wake-up since [`WakeUp::about_to_poll`].
    pub fn is_woken(&self) -> bool {
        !self.sleeping.load(Ordering::Acquire)
    }

    /// Ends the polling. Returns true if the receiver may sleep, because it has not been woken.
    pub fn stop_polling(&self) -> bool {
        self.polling.store(false, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        !self.is_woken()
    }

    /// The receiver calls this when it is awake again.
    pub fn awake(&self) {
        self.sleeping.store(false, Ordering::Relaxed);
    }

    /// The sender calls this after it has queued a message. Wakes up the receiver if it sleeps.
    pub fn wake(&self) {
        self.wake_from_sleep();
    }

    /// Like [`WakeUp::wake`]. Returns true if the receiver gets an event, because it was neither busy nor polling.
    pub fn wake_from_sleep(&self) -> bool {
        fence(Ordering::SeqCst);
        if !self.sleeping.load(Ordering::Relaxed) || !self.sleeping.swap(false, Ordering::Relaxed) {
            return false;
        }

        fence(Ordering::SeqCst);
        let sleeps = !self.polling.load(Ordering::Relaxed);
        if sleeps {
            self.waker.wake().expect("cannot write to the eventfd of the wake-up");
        }
        sleeps
    }
}

/// The eventfd, which is never read.
impl AsRawFd for WakeUp {
    fn as_raw_fd(&self) -> RawFd {
        self.waker.descriptor()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crossbeam::queue::ArrayQueue;
    use mio::{Events, Poll};

    #[test]
    fn a_polling_thread_is_woken_without_an_event() {
        let mut poll = Poll::new().unwrap();
        let wake_up = WakeUp::new(poll.registry(), Token(0)).unwrap();
        wake_up.about_to_poll();
        assert!(!wake_up.is_woken());

        wake_up.wake();
        let mut events = Events::with_capacity(1);
        poll.poll(&mut events, Some(std::time::Duration::ZERO)).unwrap();
        assert!(events.is_empty());
        assert!(!wake_up.stop_polling());
    }

    #[test]
    fn no_wake_up_is_lost() {
        let mut poll = Poll::new().unwrap();
        let wake_up = WakeUp::new(poll.registry(), Token(0)).unwrap();
        let queue = ArrayQueue::new(16);
        const MESSAGES: u32 = 50_000;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for n in 0..MESSAGES {
                    while queue.push(n).is_err() {
                        std::hint::spin_loop();
                    }
                    wake_up.wake();
                }
            });
            let mut events = Events::with_capacity(8);
            let mut expected = 0;
            while expected < MESSAGES {
                wake_up.about_to_sleep();
                if queue.is_empty() {
                    poll.poll(&mut events, Some(std::time::Duration::from_secs(20))).unwrap();
                    assert!(!events.is_empty(), "no wake-up for message {expected}");
                }
                wake_up.awake();
                while let Some(n) = queue.pop() {
                    assert_eq!(n, expected);
                    expected += 1;
                }
            }
        });
    }
}
