//! Where cores wait for the tree's read lock.
//!
//! A writer that releases the lock makes a system call for each reader that is parked in it. So only the first core
//! parks there. The others wait at this gate, which that core opens with one call when it has the lock.
//!
//! **Invariants**: at most one core is parked in the lock; a core waits at the gate only while another one is parked.
//!
//! **Not here**: exclusion, which the lock provides alone.

use crate::sync::{Condvar, Mutex, NO_PANIC, RwLock, RwLockReadGuard, spin};

#[derive(Default)]
pub(crate) struct ReaderGate {
    /// The number of waits that have begun since the gate was last opened, including the one in the lock.
    waiting: Mutex<usize>,
    opened: Condvar,
}

impl ReaderGate {
    /// Takes the read lock. At the latest, a reader gets it when `core-0` has applied what is committed, which the
    /// write window bounds.
    pub(crate) fn read<'a, T>(&self, lock: &'a RwLock<T>) -> RwLockReadGuard<'a, T> {
        loop {
            if let Some(guard) = spin(|| lock.try_read()) {
                return guard;
            }

            let mut waiting = self.waiting.lock().expect(NO_PANIC);
            *waiting += 1;
            if *waiting == 1 {
                break;
            }
            drop(self.opened.wait(waiting).expect(NO_PANIC));
        }

        let guard = lock.read();
        let waiting = std::mem::take(&mut *self.waiting.lock().expect(NO_PANIC));
        if waiting > 1 {
            self.opened.notify_all();
        }
        guard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_readers_that_have_waited_see_the_write() {
        let gate = ReaderGate::default();
        let lock = RwLock::new(0);
        std::thread::scope(|scope| {
            let mut value = lock.write();
            for _ in 0..8 {
                scope.spawn(|| assert_eq!(*gate.read(&lock), 1));
            }
            while *gate.waiting.lock().unwrap() < 8 {
                std::thread::yield_now();
            }
            *value = 1;
        });
        assert_eq!(*gate.waiting.lock().unwrap(), 0);
    }
}
