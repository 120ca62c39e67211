//! How a backup asks a running member for a commit point, through its `dataDir`.
//!
//! A member locks that directory from the beginning of its start, which tells it apart from a stopped member and from
//! an earlier release. A backup holds a shared lock on the request file while it waits. As long as anybody does, the
//! member runs numbered rounds of confirmation, and reports their progress in the reply file.
//!
//! Unlike a socket, this needs only read access, works across containers and on a read-only mount, and leaves nothing
//! in the directory that a program could fail to copy.
//!
//! **Invariants**: a backup accepts only the result of a round that began after its request. Whatever happens to the
//! two files, a running member is not taken for a stopped one.
//!
//! **Not here**: how a round confirms a commit point ([`corral_machine::replica`]), and the member's thread
//! ([`crate::process`]).

#![expect(clippy::disallowed_methods, reason = "a backup waits for the member")]

use corral_engine::StorageError;
use corral_engine::history::catalog::{BACKUP_REPLY, BACKUP_REQUEST};
use corral_machine::replica::Confirmation;
use corral_proto::Zxid;
use rustix::fs::{AtFlags, Mode, OFlags, fstat, openat, statat, unlinkat};
use rustix::io::Errno;
use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const READ_INTERVAL: Duration = Duration::from_millis(5);
/// A member that has not updated the reply for this long does not respond.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The size of a reply. It is constant, so that overwriting one needs no free space.
const REPLY_BYTES: usize = 62;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Reply {
    /// Counts the writes of the file, which shows that the member is alive.
    updates: u64,
    round: u64,
    confirmation: Confirmation,
}

impl Reply {
    /// One line, which ends with a checksum because a read can overlap a write.
    fn encode(self) -> String {
        let (state, Zxid(zxid)) = match self.confirmation {
            Confirmation::NotServing => ('n', Zxid::ZERO),
            Confirmation::Pending => ('p', Zxid::ZERO),
            Confirmation::Confirmed(zxid) => ('c', zxid),
        };
        let fields = format!("{:016x} {:016x} {zxid:016x} {state}", self.updates, self.round);
        format!("{fields} {:08x}\n", crc32c::crc32c(fields.as_bytes()))
    }

    /// Returns `None` unless the file has a whole reply.
    fn read(file: &File) -> Option<Reply> {
        let mut bytes = [0; REPLY_BYTES];
        file.read_exact_at(&mut bytes, 0).ok()?;
        let line = str::from_utf8(&bytes).ok()?;

        let [updates, round, zxid, state, _] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let number = |digits| u64::from_str_radix(digits, 16).ok();
        let confirmation = match state {
            "n" => Confirmation::NotServing,
            "p" => Confirmation::Pending,
            _ => Confirmation::Confirmed(Zxid(number(zxid)? as i64)),
        };
        let reply = Reply { updates: number(updates)?, round: number(round)?, confirmation };
        (reply.encode() == line).then_some(reply)
    }
}

/// Why a running member has confirmed no commit point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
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
    data_dir: PathBuf,
}

impl Requester {
    /// Returns `None` unless a member that answers requests runs in `data_dir`.
    pub fn find(data_dir: &Path) -> Result<Option<Requester>, StorageError> {
        let dir = File::open(data_dir).map_err(StorageError::io("open", data_dir))?;
        let is_running = matches!(dir.try_lock_shared(), Err(TryLockError::WouldBlock));
        let _ = dir.unlock();
        Ok(is_running.then(|| Requester { data_dir: data_dir.to_owned() }))
    }

    /// Waits for a commit point that includes everything that the ensemble has committed before this call. The outer
    /// error is a file that cannot be opened, and the inner one is the member's state after `timeout`.
    pub fn confirm(&self, timeout: Duration) -> Result<Result<Zxid, Unconfirmed>, StorageError> {
        let deadline = Instant::now() + timeout;
        let mut first: Option<Reply> = None;
        let mut latest: Option<(Reply, Instant)> = None;
        let mut _request = None;

        // The files are opened again each time, because the member may have yet to create or replace them.
        while Instant::now() < deadline {
            if let Some(reply) = self.open(BACKUP_REPLY)?.as_ref().and_then(Reply::read) {
                let first = *first.get_or_insert(reply);
                if let Confirmation::Confirmed(zxid) = reply.confirmation
                    && reply.round != first.round
                {
                    return Ok(Ok(zxid));
                }
                if reply != latest.map_or(first, |(latest, _)| latest) {
                    latest = Some((reply, Instant::now()));
                }
            }

            // The member locks this file for a moment whenever it checks for requests.
            if let Some(request) = self.open(BACKUP_REQUEST)?
                && request.try_lock_shared().is_ok()
            {
                _request = Some(request);
            }
            std::thread::sleep(READ_INTERVAL);
        }

        Ok(Err(match latest.filter(|(_, updated)| updated.elapsed() <= SILENCE_MAX) {
            None => Unconfirmed::NoResponse,
            Some((Reply { confirmation: Confirmation::NotServing, .. }, _)) => Unconfirmed::NotServing,
            Some(_) => Unconfirmed::NoCommit,
        }))
    }

    fn open(&self, name: &str) -> Result<Option<File>, StorageError> {
        let path = self.data_dir.join(name);
        match File::open(&path) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageError::io("open", &path)(error)),
        }
    }
}

/// Deletes the files that a former member has left, which would make a backup wait for a standalone server's reply.
pub(crate) fn withdraw(data_dir: &Path) {
    for name in [BACKUP_REPLY, BACKUP_REQUEST] {
        let _ = std::fs::remove_file(data_dir.join(name));
    }
}

/// The member's end. It holds the lock on the directory until it is dropped.
#[derive(Debug)]
pub(crate) struct Responder {
    /// Files are created through this descriptor, which keeps them off a volume that is later mounted over it.
    data_dir: File,
    has_lock: bool,
    request_file: Option<File>,
    reply_file: Option<File>,
    reply: Reply,
}

impl Responder {
    /// Locks `data_dir`, so that backups wait for this member. This changes nothing in the directory.
    pub(crate) fn announce(data_dir: &Path) -> io::Result<Responder> {
        // A backup may have been waiting since before a restart, so the numbers go on.
        let earlier = File::open(data_dir.join(BACKUP_REPLY)).ok().as_ref().and_then(Reply::read);
        let round = earlier.map_or(0, |reply| reply.round);
        let reply = Reply { updates: 0, round, confirmation: Confirmation::NotServing };

        let data_dir = File::open(data_dir)?;
        let has_lock = data_dir.try_lock().is_ok();
        Ok(Responder { data_dir, has_lock, request_file: None, reply_file: None, reply })
    }

    /// Takes the lock if a backup was testing it at the start, and creates the files if they are missing or were
    /// replaced. Call it regularly, between rounds.
    pub(crate) fn maintain(&mut self) -> io::Result<()> {
        self.has_lock = self.has_lock || self.data_dir.try_lock().is_ok();

        if !self.is_named(self.request_file.as_ref(), BACKUP_REQUEST) {
            self.request_file = Some(self.create(BACKUP_REQUEST)?);
        }
        if !self.is_named(self.reply_file.as_ref(), BACKUP_REPLY) {
            self.reply_file = Some(self.create(BACKUP_REPLY)?);
            self.report(Confirmation::NotServing)?;
        }
        Ok(())
    }

    /// Returns false as long as another program keeps the directory locked.
    pub(crate) fn has_lock(&self) -> bool {
        self.has_lock
    }

    fn is_named(&self, file: Option<&File>, name: &str) -> bool {
        let Some(Ok(opened)) = file.map(fstat) else { return false };
        statat(&self.data_dir, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|named| named.st_ino == opened.st_ino)
    }

    /// Opens or creates a file. It replaces one that it cannot open, as after a start as another user.
    fn create(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let open = || openat(&self.data_dir, name, flags, Mode::from_raw_mode(0o666));

        let file = match open() {
            Err(Errno::ACCESS | Errno::LOOP) if unlinkat(&self.data_dir, name, AtFlags::empty()).is_ok() => open(),
            opened => opened,
        };
        Ok(file?.into())
    }

    pub(crate) fn is_requested(&self) -> bool {
        let Some(file) = &self.request_file else { return false };
        let is_locked = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        let _ = file.unlock();
        is_locked
    }

    /// Begins a round, and returns its number. Its confirmation must be requested after this call.
    pub(crate) fn begin_round(&mut self) -> io::Result<u64> {
        self.reply.round = self.reply.round.wrapping_add(1);
        self.report(Confirmation::Pending)?;
        Ok(self.reply.round)
    }

    /// Reports the progress of the current round.
    pub(crate) fn report(&mut self, confirmation: Confirmation) -> io::Result<()> {
        self.reply = Reply { updates: self.reply.updates + 1, confirmation, ..self.reply };
        let file = self.reply_file.as_ref().ok_or(ErrorKind::NotFound)?;
        file.write_all_at(self.reply.encode().as_bytes(), 0)
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        // In a program that embeds the server, a child process shares the file between `fork` and `exec`.
        let _ = self.data_dir.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_testkit::{WAIT_MAX, temp_dir, wait_until};
    use std::fs;

    fn start(dir: &Path) -> Responder {
        let mut responder = Responder::announce(dir).unwrap();
        responder.maintain().unwrap();
        responder
    }

    fn confirm(responder: &mut Responder, zxid: Zxid) {
        responder.begin_round().unwrap();
        responder.report(Confirmation::Confirmed(zxid)).unwrap();
    }

    #[test]
    fn a_backup_ignores_the_round_that_was_under_way_even_across_a_restart() {
        let dir = temp_dir();
        let mut responder = start(dir.path());
        responder.begin_round().unwrap();
        assert!(!responder.is_requested());

        let requester = Requester::find(dir.path()).unwrap().unwrap();
        let backup = std::thread::spawn(move || requester.confirm(WAIT_MAX).unwrap());
        wait_until("the backup waits", || responder.is_requested());
        responder.report(Confirmation::Confirmed(Zxid(5))).unwrap();
        drop(responder);

        confirm(&mut start(dir.path()), Zxid(8));
        assert_eq!(backup.join().unwrap(), Ok(Zxid(8)));
    }

    #[test]
    fn a_starting_member_is_found_and_confirms_nothing() {
        let dir = temp_dir();
        for _ in 0..2 {
            assert!(Requester::find(dir.path()).unwrap().is_none());

            let mut responder = Responder::announce(dir.path()).unwrap();
            let requester = Requester::find(dir.path()).unwrap().unwrap();
            assert_eq!(requester.confirm(READ_INTERVAL * 4).unwrap(), Err(Unconfirmed::NoResponse));

            responder.maintain().unwrap();
            confirm(&mut responder, Zxid(5));
        }
    }

    #[test]
    fn files_that_were_moved_away_or_cannot_be_opened_are_replaced() {
        let dir = temp_dir();
        let mut responder = start(dir.path());
        fs::rename(dir.path().join(BACKUP_REPLY), dir.path().join("moved")).unwrap();
        fs::remove_file(dir.path().join(BACKUP_REQUEST)).unwrap();
        std::os::unix::fs::symlink("moved", dir.path().join(BACKUP_REQUEST)).unwrap();
        let requester = Requester::find(dir.path()).unwrap().unwrap();

        responder.maintain().unwrap();
        let backup = std::thread::spawn(move || requester.confirm(WAIT_MAX).unwrap());
        wait_until("the backup waits", || responder.is_requested());
        confirm(&mut responder, Zxid(8));
        assert_eq!(backup.join().unwrap(), Ok(Zxid(8)));
    }

    #[test]
    fn the_lock_is_taken_once_another_program_releases_it() {
        let dir = temp_dir();
        let other = File::open(dir.path()).unwrap();
        other.lock_shared().unwrap();
        let mut responder = start(dir.path());
        assert!(!responder.has_lock());

        other.unlock().unwrap();
        responder.maintain().unwrap();
        assert!(responder.has_lock());
        assert!(Requester::find(dir.path()).unwrap().is_some());
    }

    #[test]
    fn a_torn_reply_is_not_read() {
        let file = tempfile::tempfile().unwrap();
        let reply = Reply { updates: 9, round: 4, confirmation: Confirmation::Confirmed(Zxid::new(2, 7)) };
        file.write_all_at(reply.encode().as_bytes(), 0).unwrap();
        assert_eq!(Reply::read(&file), Some(reply));

        let next = Reply { updates: 10, round: 5, confirmation: Confirmation::Pending }.encode();
        file.write_all_at(&next.as_bytes()[..34], 0).unwrap();
        assert_eq!(Reply::read(&file), None);
    }
}
