//! A thread to which `core-0` gives jobs that take long, one at a time. `core-0` does not wait for it: results come
//! back through a queue.
//!
//! **Invariant**: at most one job runs at a time, and none after [`Background::interrupt`] until the next one begins.
//!
//! **Not here**: the jobs ([`crate::process::storage_jobs`], [`crate::process::directory_monitor`]), and when they are
//! due ([`corral_machine::event_loop`]).

use super::ServerState;
use crate::os::spawn;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// A thread hangs if a job that was cancelled has no result for this long.
const HANG_TIMEOUT: Duration = Duration::from_secs(3);
/// How often `core-0` shows that it is alive while it waits for another thread.
pub(crate) const REPORT_EVERY: Duration = Duration::from_millis(100);
/// Results that may wait for `core-0`.
const RESULTS: usize = 64;

/// The thread that gives the jobs.
pub(crate) trait Owner: Send + Sync + 'static {
    /// Wakes it, because a result has arrived.
    fn wake(&self);
    /// Shows that it is alive while it waits for a job.
    fn show_alive(&self);
}

impl Owner for ServerState {
    fn wake(&self) {
        self.cores[0].wake_up.wake();
    }

    fn show_alive(&self) {
        self.repeat_report();
    }
}

/// The way to the thread. Dropping it cancels the job in progress, and waits for its end unless the thread hangs.
pub(crate) struct Background<Job, Outcome> {
    owner: Arc<dyn Owner>,
    jobs: Option<Sender<Job>>,
    /// Each result, and whether its job has ended with it.
    results: Receiver<(Outcome, bool)>,
    thread: Option<JoinHandle<()>>,
    cancel: Arc<AtomicBool>,
    is_busy: bool,
}

/// What a job has besides its order.
pub(crate) struct Run<'a, Outcome> {
    /// Set when the job must end early.
    pub(crate) cancel: &'a Arc<AtomicBool>,
    report: &'a dyn Fn(Outcome, bool),
}

impl<Outcome> Run<'_, Outcome> {
    /// Reports a result before the last one.
    pub(crate) fn report(&self, outcome: Outcome) {
        (self.report)(outcome, false);
    }
}

impl<Job: Send + 'static, Outcome: Send + 'static> Background<Job, Outcome> {
    /// Starts the thread. `work` carries out a job and returns its last result.
    pub(crate) fn start(
        owner: &Arc<impl Owner>,
        name: &str,
        mut work: impl FnMut(Job, &Run<'_, Outcome>) -> Outcome + Send + 'static,
    ) -> Result<Background<Job, Outcome>, String> {
        let (jobs, inbox) = bounded::<Job>(1);
        let (outbox, results) = bounded(RESULTS);
        let cancel = Arc::new(AtomicBool::new(false));

        let woken = owner.clone();
        let cancelled = cancel.clone();
        let thread = spawn(name, move || {
            let report = |outcome, is_last| {
                // The other end takes all results, even while it is dropped.
                let _ = outbox.send((outcome, is_last));
                woken.wake();
            };
            for job in inbox {
                let outcome = work(job, &Run { cancel: &cancelled, report: &report });
                report(outcome, true);
            }
        })?;
        Ok(Background { owner: owner.clone(), jobs: Some(jobs), results, thread: Some(thread), cancel, is_busy: false })
    }

    /// Starts a job. Returns false if one is in progress.
    pub(crate) fn begin(&mut self, job: Job) -> bool {
        let jobs = self.jobs.as_ref().expect("present until dropped");
        if self.is_busy || jobs.try_send(job).is_err() {
            return false;
        }
        self.is_busy = true;
        true
    }

    /// Returns true until the last result of a job was taken.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// The next result. Each result is returned once.
    pub(crate) fn result(&mut self) -> Option<Outcome> {
        // `core-0` calls this in every turn, and a failed attempt to receive has a memory fence.
        if !self.has_results() {
            return None;
        }

        let (outcome, is_last) = self.results.try_recv().ok()?;
        if is_last {
            self.is_busy = false;
        }
        Some(outcome)
    }

    /// Returns true if [`Background::result`] has something.
    pub(crate) fn has_results(&self) -> bool {
        !self.results.is_empty()
    }

    /// Cancels the job in progress, and waits until the thread no longer uses any files.
    pub(crate) fn interrupt(&mut self) {
        self.cancel.store(true, Ordering::Relaxed);
        self.finish();
        self.cancel.store(false, Ordering::Relaxed);
    }

    /// Waits for the end of the job in progress. Returns its last result. The server counts as alive meanwhile.
    pub(crate) fn finish(&mut self) -> Option<Outcome> {
        let mut last = None;
        while self.is_busy {
            match self.results.recv_timeout(REPORT_EVERY) {
                Ok((outcome, is_last)) => {
                    self.is_busy = !is_last;
                    last = Some(outcome);
                }
                Err(RecvTimeoutError::Timeout) => self.owner.show_alive(),
                Err(RecvTimeoutError::Disconnected) => {
                    self.is_busy = false;
                    return None;
                }
            }
        }
        last
    }

    /// Waits for the end of the job in progress. Returns false if the thread hangs.
    pub(crate) fn try_finish(&mut self) -> bool {
        while self.is_busy {
            match self.results.recv_timeout(HANG_TIMEOUT) {
                Ok((_, is_last)) => self.is_busy = !is_last,
                Err(RecvTimeoutError::Timeout) => return false,
                Err(RecvTimeoutError::Disconnected) => self.is_busy = false,
            }
        }
        true
    }
}

impl<Job, Outcome> Drop for Background<Job, Outcome> {
    fn drop(&mut self) {
        self.cancel.store(true, Ordering::Relaxed);
        self.jobs = None;

        // A thread that waits for a disk that hangs must not keep the server from stopping.
        let ended = loop {
            match self.results.recv_timeout(HANG_TIMEOUT) {
                Ok(_) => {}
                Err(error) => break error == RecvTimeoutError::Disconnected,
            }
        };
        if ended && let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Owner for Sender<()> {
        fn wake(&self) {}

        fn show_alive(&self) {
            let _ = self.try_send(());
        }
    }

    /// Regression: the watchdog was not fed while `core-0` waited for a cancelled snapshot on a stalled disk.
    #[test]
    fn the_owner_counts_as_alive_while_a_cancelled_job_stalls() {
        let (owner, signs_of_life) = bounded(1);
        let (ended, has_seen_life) = bounded(1);
        let stall = move |(), _: &Run<'_, ()>| {
            let sign = signs_of_life.recv_timeout(corral_testkit::WAIT_MAX);
            ended.send(sign.is_ok()).unwrap();
        };

        let mut background = Background::start(&Arc::new(owner), "stalled", stall).unwrap();
        assert!(background.begin(()));
        background.interrupt();
        assert_eq!(has_seen_life.try_recv(), Ok(true));
    }
}
