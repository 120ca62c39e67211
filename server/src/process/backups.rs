//! The thread that confirms commit points for the backups of a member.
//!
//! **Invariants**: it begins at most one round in each [`POLL_INTERVAL`], however many backups wait. A hung disk blocks
//! only this thread, so it is not waited for.
//!
//! **Not here**: the files of the exchange ([`crate::storage::commit_point`]).

use super::state::ServerState;
use crate::os::spawn;
use crate::replica::Confirmation;
use crate::storage::commit_point::Responder;
use crossbeam::channel::{Receiver, RecvTimeoutError, Sender, bounded};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The interval at which it checks for requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which it asks `core-0` during a round.
const ROUND_INTERVAL: Duration = Duration::from_millis(10);
/// The pause before it creates the files again, after they were deleted or could not be created.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Answers backups until the result is dropped. `announced` is the reply file, if the start has locked it.
pub(super) fn answer(shared: &Arc<ServerState>, announced: Option<File>) -> Result<Sender<()>, String> {
    let path = &shared.config.data_dir;
    let data_dir = File::open(path).map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    let opened = Responder::open(&data_dir, announced);

    let (owner, stop) = bounded(0);
    let mut thread = BackupThread {
        shared: Arc::downgrade(shared),
        data_dir,
        path: path.clone(),
        stop,
        rounds: 0,
        has_warned: false,
    };
    spawn("backups", move || thread.run(opened))?;
    Ok(owner)
}

struct BackupThread {
    shared: Weak<ServerState>,
    /// The open directory keeps the files off a volume that is later mounted over it.
    data_dir: File,
    path: PathBuf,
    stop: Receiver<()>,
    /// Numbers the requests to the replica. The numbers in the reply file begin again if it is deleted.
    rounds: u64,
    has_warned: bool,
}

impl BackupThread {
    fn run(&mut self, mut opened: io::Result<Responder>) {
        loop {
            match opened {
                Ok(responder) => self.answer_requests(responder),
                Err(error) => self.warn_once(&error),
            }

            if !self.pause(RETRY_INTERVAL) {
                return;
            }
            opened = Responder::open(&self.data_dir, None);
        }
    }

    /// Returns false if the server has stopped.
    fn pause(&self, time: Duration) -> bool {
        self.stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }

    fn warn_once(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "cannot use the files corral-backup-* in {}: {error}; backups of this member get no commit point until \
                 the server can write them",
                self.path.display()
            );
        }
    }

    /// Returns when the server stops or the files are deleted.
    fn answer_requests(&mut self, mut responder: Responder) {
        while self.pause(POLL_INTERVAL) && !responder.is_deleted() {
            if responder.is_requested()
                && let Err(error) = self.run_round(&mut responder)
            {
                self.warn_once(&error);
            }
        }
    }

    /// Goes on until a commit point is confirmed, or no backup waits any more.
    fn run_round(&mut self, responder: &mut Responder) -> io::Result<()> {
        responder.begin_round()?;
        self.rounds += 1;

        let round = self.rounds;
        while let Some(shared) = self.shared.upgrade() {
            let confirmation = shared.on_core(0, move |core| core.confirm_commit_point(round));
            let confirmation = confirmation.unwrap_or(Confirmation::NotServing);
            drop(shared);
            responder.report(confirmation)?;

            let is_confirmed = matches!(confirmation, Confirmation::Confirmed(_));
            if is_confirmed || !self.pause(ROUND_INTERVAL) || !responder.is_requested() {
                break;
            }
        }
        Ok(())
    }
}
