//! How a backup asks a running member for a commit point, through two files in its `dataDir`.
//!
//! The backup holds a shared lock on the request file while it waits. As long as anybody does, the member runs numbered
//! rounds of confirmation, and reports their progress in the reply file. It locks that file for as long as it runs,
//! which tells it apart from a stopped member and from an earlier release.
//!
//! Unlike a socket, this needs only read access, works across containers and on a read-only mount, and leaves nothing
//! in the directory that a program could fail to copy.
//!
//! **Invariant**: a backup accepts only the result of a round that began after its request.
//!
//! **Not here**: how a round confirms a commit point ([`crate::replica`]), and the member's thread
//! ([`crate::process`]).

#![expect(clippy::disallowed_methods, reason = "a backup waits for the member")]

use crate::replica::Confirmation;
use corral_engine::StorageError;
use corral_engine::history::catalog::{BACKUP_REPLY, BACKUP_REQUEST};
use corral_proto::Zxid;
use rustix::fs::{Mode, OFlags, openat};
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The interval at which a backup reads the reply.
const READ_INTERVAL: Duration = Duration::from_millis(5);
/// A member that has not updated the reply for this long does not respond.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The size of a reply. It is constant, so that overwriting one needs no free space.
const REPLY_BYTES: usize = 79;

/// The contents of the reply file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Reply {
    /// Counts the writes of the file, which shows that the member is alive.
    updates: u64,
    /// The newest round that has begun.
    begun: u64,
    /// The newest round that has confirmed a commit point, and that point.
    confirmed: u64,
    commit_point: Zxid,
    is_serving: bool,
}

impl Reply {
    /// A line of hexadecimal numbers. It ends with a checksum, because a read can overlap a write.
    fn encode(self) -> String {
        let Reply { updates, begun, confirmed, commit_point: Zxid(zxid), is_serving } = self;
        let fields = format!("{updates:016x} {begun:016x} {confirmed:016x} {zxid:016x} {}", u8::from(is_serving));
        format!("{fields} {:08x}\n", crc32c::crc32c(fields.as_bytes()))
    }

    /// Returns `None` unless the file has a whole reply.
    fn read(file: &File) -> Option<Reply> {
        let mut bytes = [0; REPLY_BYTES];
        file.read_exact_at(&mut bytes, 0).ok()?;
        let line = str::from_utf8(&bytes).ok()?;

        let mut fields = line.split(' ');
        let mut next = || u64::from_str_radix(fields.next()?, 16).ok();
        let reply = Reply {
            updates: next()?,
            begun: next()?,
            confirmed: next()?,
            commit_point: Zxid(next()? as i64),
            is_serving: next()? == 1,
        };
        (reply.encode() == line).then_some(reply)
    }
}

/// Why a running member has confirmed no commit point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Unconfirmed {
    #[error("it does not respond; it may be starting or paused, or its disk may be full or hung")]
    NoResponse,
    #[error("it does not serve, because it has no leader or has not caught up with it")]
    NotServing,
    #[error("it has not received a commit from a quorum; its links or its disk may have stalled")]
    NoCommit,
}

/// A backup's way to a running member.
#[derive(Debug)]
pub struct Requester {
    request: PathBuf,
    reply: File,
}

impl Requester {
    /// Returns `None` unless a member that answers requests runs in `data_dir`.
    ///
    /// # Errors
    /// When the reply file exists, but cannot be opened or locked.
    pub fn find(data_dir: &Path) -> Result<Option<Requester>, StorageError> {
        let path = data_dir.join(BACKUP_REPLY);
        let reply = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StorageError::io("open", &path)(error)),
        };

        match reply.try_lock_shared() {
            Ok(()) => {
                let _ = reply.unlock();
                Ok(None)
            }
            Err(TryLockError::WouldBlock) => Ok(Some(Requester { request: data_dir.join(BACKUP_REQUEST), reply })),
            Err(TryLockError::Error(error)) => Err(StorageError::io("lock", &path)(error)),
        }
    }

    /// Waits for a commit point that includes everything that the ensemble has committed before this call.
    ///
    /// # Errors
    /// The outer one is a file that cannot be used, and the inner one is the member's state after `timeout`.
    pub fn confirm(&self, timeout: Duration) -> Result<Result<Zxid, Unconfirmed>, StorageError> {
        let deadline = Instant::now() + timeout;
        let request = File::open(&self.request).map_err(StorageError::io("open", &self.request))?;

        let mut first: Option<Reply> = None;
        let mut latest = (Reply::default(), Instant::now());
        while Instant::now() < deadline {
            if let Some(reply) = Reply::read(&self.reply) {
                if reply.confirmed > first.get_or_insert(reply).begun {
                    return Ok(Ok(reply.commit_point));
                }
                if reply != latest.0 {
                    latest = (reply, Instant::now());
                }
            }

            // This is repeated, because the member locks the file for a moment whenever it checks for requests.
            if let Err(TryLockError::Error(error)) = request.try_lock_shared() {
                return Err(StorageError::io("lock", &self.request)(error));
            }
            std::thread::sleep(READ_INTERVAL);
        }

        let (reply, updated) = latest;
        if first.is_none_or(|first| first == reply) || updated.elapsed() > SILENCE_MAX {
            return Ok(Err(Unconfirmed::NoResponse));
        }
        Ok(Err(if reply.is_serving { Unconfirmed::NoCommit } else { Unconfirmed::NotServing }))
    }
}

/// Locks the reply file of an earlier run, so that a backup waits for a member that is still loading its data. This
/// changes nothing in the directory.
pub(crate) fn announce(data_dir: &Path) -> Option<File> {
    let reply = File::options().read(true).write(true).open(data_dir.join(BACKUP_REPLY)).ok()?;
    reply.try_lock().ok()?;
    Some(reply)
}

/// The member's end.
#[derive(Debug)]
pub(crate) struct Responder {
    request: File,
    reply_file: File,
    reply: Reply,
}

impl Responder {
    /// Creates the files in the opened `data_dir`. `announced` is the result of [`announce`].
    pub(crate) fn open(data_dir: &File, announced: Option<File>) -> io::Result<Responder> {
        let open = |name: &str| {
            let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
            openat(data_dir, name, flags, Mode::from_raw_mode(0o666)).map(File::from)
        };
        let request = open(BACKUP_REQUEST)?;
        let reply_file = match announced {
            Some(file) => file,
            None => open(BACKUP_REPLY)?,
        };
        reply_file.try_lock()?;

        // A backup may have been waiting since before a restart, so the numbers go on.
        let reply = Reply::read(&reply_file).unwrap_or_default();
        let mut responder = Responder { request, reply_file, reply };

        // This allocates the file's block. On a full disk the lock is still needed, so that backups fail.
        let _ = responder.publish(reply);
        Ok(responder)
    }

    /// Returns true if another program has deleted one of the files.
    pub(crate) fn is_deleted(&self) -> bool {
        [&self.request, &self.reply_file].iter().any(|file| file.metadata().is_ok_and(|file| file.nlink() == 0))
    }

    /// Returns true while a backup waits.
    pub(crate) fn is_requested(&self) -> bool {
        match self.request.try_lock() {
            Ok(()) => {
                let _ = self.request.unlock();
                false
            }
            Err(error) => matches!(error, TryLockError::WouldBlock),
        }
    }

    /// Begins a round. Its confirmation must be requested after this call.
    pub(crate) fn begin_round(&mut self) -> io::Result<()> {
        self.publish(Reply { begun: self.reply.begun.wrapping_add(1), ..self.reply })
    }

    /// Reports the progress of the current round.
    pub(crate) fn report(&mut self, confirmation: Confirmation) -> io::Result<()> {
        let mut reply = Reply { is_serving: confirmation != Confirmation::NotServing, ..self.reply };
        if let Confirmation::Confirmed(zxid) = confirmation {
            reply.confirmed = reply.begun;
            reply.commit_point = zxid;
        }
        self.publish(reply)
    }

    fn publish(&mut self, reply: Reply) -> io::Result<()> {
        self.reply = Reply { updates: reply.updates.wrapping_add(1), ..reply };
        self.reply_file.write_all_at(self.reply.encode().as_bytes(), 0)
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        // In a program that embeds the server, a child process shares the file between `fork` and `exec`.
        let _ = self.reply_file.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_testkit::{WAIT_MAX, temp_dir, wait_until};

    fn open(dir: &Path) -> Responder {
        Responder::open(&File::open(dir).unwrap(), announce(dir)).unwrap()
    }

    #[test]
    fn a_backup_ignores_the_round_that_was_under_way_even_across_a_restart() {
        let dir = temp_dir();
        let mut responder = open(dir.path());
        responder.begin_round().unwrap();
        assert!(!responder.is_requested());

        let requester = Requester::find(dir.path()).unwrap().unwrap();
        let backup = std::thread::spawn(move || requester.confirm(WAIT_MAX).unwrap());
        wait_until("the backup waits", || responder.is_requested());
        responder.report(Confirmation::Confirmed(Zxid(5))).unwrap();
        drop(responder);

        let mut responder = open(dir.path());
        responder.begin_round().unwrap();
        responder.report(Confirmation::Confirmed(Zxid(8))).unwrap();
        assert_eq!(backup.join().unwrap(), Ok(Zxid(8)));
    }

    #[test]
    fn only_a_running_member_is_found_and_a_starting_one_confirms_nothing() {
        let dir = temp_dir();
        assert!(announce(dir.path()).is_none());
        assert!(Requester::find(dir.path()).unwrap().is_none());

        let mut responder = open(dir.path());
        responder.begin_round().unwrap();
        responder.report(Confirmation::Confirmed(Zxid(5))).unwrap();
        drop(responder);
        assert!(Requester::find(dir.path()).unwrap().is_none());

        let _starting = announce(dir.path()).unwrap();
        let requester = Requester::find(dir.path()).unwrap().unwrap();
        assert_eq!(requester.confirm(READ_INTERVAL * 4).unwrap(), Err(Unconfirmed::NoResponse));
    }

    #[test]
    fn a_torn_reply_is_not_read() {
        let file = tempfile::tempfile().unwrap();
        let reply = Reply { updates: 9, begun: 4, confirmed: 3, commit_point: Zxid::new(2, 7), is_serving: true };
        file.write_all_at(reply.encode().as_bytes(), 0).unwrap();
        assert_eq!(Reply::read(&file), Some(reply));

        let next = Reply { confirmed: 4, commit_point: Zxid::new(2, 9), ..reply }.encode();
        file.write_all_at(&next.as_bytes()[..REPLY_BYTES - 20], 0).unwrap();
        assert_eq!(Reply::read(&file), None);
    }
}
