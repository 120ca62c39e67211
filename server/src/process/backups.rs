//! The thread that confirms commit points for the backups of a member.
//!
//! **Invariants**: it begins at most one round in each [`POLL_INTERVAL`], however many backups wait. A hung disk blocks
//! only this thread, so it is not waited for.
//!
//! **Not here**: the files of the exchange ([`crate::storage::commit_point`]).

use super::state::ServerState;
use crate::os::spawn;
use crate::storage::commit_point::Responder;
use corral_machine::replica::Confirmation;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval doubles up to this one while a request outlasts its rounds, as that of a suspended backup does.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The interval at which it asks `core-0` during a round.
const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// It checks that its files are in place before each round, and after this many polls without one.
const POLLS_PER_CHECK: u64 = 10;

/// Answers backups until the result is dropped.
pub(super) fn answer(shared: &Arc<ServerState>, responder: Responder) -> Result<Sender<()>, String> {
    let (owner, stop) = bounded(0);
    let data_dir = shared.config.data_dir.clone();
    let thread = BackupThread { shared: Arc::downgrade(shared), responder, data_dir, stop, has_warned: false };
    spawn("backups", move || thread.run())?;
    Ok(owner)
}

struct BackupThread {
    shared: Weak<ServerState>,
    responder: Responder,
    data_dir: PathBuf,
    stop: Receiver<()>,
    has_warned: bool,
}

impl BackupThread {
    fn run(mut self) {
        let mut interval = POLL_INTERVAL;
        for poll in 0.. {
            let is_requested = self.responder.is_requested();
            if is_requested || poll % POLLS_PER_CHECK == 0 {
                let result = self.responder.maintain();
                self.warn_once(result);
            }
            if is_requested {
                let result = self.run_round();
                self.warn_once(result);
            }

            if poll == POLLS_PER_CHECK && !self.responder.has_lock() {
                tracing::warn!(
                    "another program has locked {}, so backups may take this member for a stopped one; let that \
                     program lock another file",
                    self.data_dir.display()
                );
            }

            if !self.pause(interval) {
                return;
            }
            interval = if is_requested { POLL_INTERVAL_MAX.min(2 * interval) } else { POLL_INTERVAL };
        }
    }

    /// Returns false if the server has stopped.
    fn pause(&self, time: Duration) -> bool {
        self.stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }

    fn warn_once(&mut self, result: io::Result<()>) {
        if let Err(error) = result
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                "cannot write the files corral-backup-* in {}: {error}; backups of this member fail until that works",
                self.data_dir.display()
            );
        }
    }

    /// Goes on until a commit point is confirmed, or no backup waits any more.
    fn run_round(&mut self) -> io::Result<()> {
        let round = self.responder.begin_round()?;
        while let Some(shared) = self.shared.upgrade() {
            let confirmation = shared.on_core(0, move |core| core.confirm_commit_point(round));
            let confirmation = confirmation.unwrap_or(Confirmation::NotServing);
            drop(shared);
            self.responder.report(confirmation)?;

            let is_confirmed = matches!(confirmation, Confirmation::Confirmed(_));
            if is_confirmed || !self.pause(ROUND_INTERVAL) || !self.responder.is_requested() {
                break;
            }
        }
        Ok(())
    }
}
