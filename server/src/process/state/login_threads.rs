//! The threads that run the steps of Kerberos logins. Such a step reads the keytab and writes the replay cache, so it
//! must not run on a core's thread.
//!
//! **Invariants**: a connection has at most one step here, so the queues are bounded by the connections; a result goes
//! to the core that has sent the step.

use super::ServerState;
use crate::os::spawn;
use corral_machine::clients::worker::{LoginOptions, LoginStep};
use crossbeam::channel::{Receiver, Sender, unbounded};
use std::sync::Arc;

/// How many steps are done at the same time. Each takes well below a millisecond, if the disk does not hang.
const THREADS: usize = 2;

pub(crate) struct Logins {
    pub(crate) options: Option<LoginOptions>,
    /// `None` ends a thread.
    steps: Sender<Option<LoginStep>>,
    waiting: Receiver<Option<LoginStep>>,
}

impl Logins {
    pub(crate) fn new(options: Option<LoginOptions>) -> Logins {
        let (steps, waiting) = unbounded();
        Logins { options, steps, waiting }
    }

    /// Starts the threads, if they are needed. Nobody waits for their end: a step may hang with its disk.
    pub(crate) fn start_threads(shared: &Arc<ServerState>) -> Result<(), String> {
        let logins = &shared.logins;
        if !logins.options.as_ref().is_some_and(|options| options.may_block) {
            return Ok(());
        }

        for index in 0..THREADS {
            let shared = shared.clone();
            let waiting = logins.waiting.clone();
            spawn(&format!("login-{index}"), move || {
                while let Ok(Some(step)) = waiting.recv() {
                    let core = &shared.cores[step.core()];
                    core.logins.push(step.run());
                    core.wake_up.wake();
                }
            })?;
        }
        Ok(())
    }

    pub(crate) fn begin(&self, step: LoginStep) {
        // The other end is here, too.
        let _ = self.steps.send(Some(step));
    }

    /// Ends the threads after the steps that wait.
    pub(crate) fn stop(&self) {
        for _ in 0..THREADS {
            let _ = self.steps.send(None);
        }
    }
}
