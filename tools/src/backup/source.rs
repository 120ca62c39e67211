//! Reads the log and snapshots of a possibly running server.
//!
//! A running member is read up to a commit point that its ensemble has confirmed. Any other server is read up to
//! everything that was durable when the read began.
//!
//! Reaching the end of the readable log does not prove that the copy is complete. Each read therefore ends with one of
//! three outcomes ([`End`]), and is compared with the commit point, or else with what the server is known to have
//! logged ([`StoredHistory::missing`]).
//!
//! **Invariant**: the server's files are only read.
//!
//! **Not here**: where the copy is written ([`super::copied_log`], [`super::base`]).

#![expect(clippy::disallowed_methods, reason = "a backup may wait for a write that is in flight")]

use super::base::{self, Base};
use super::copied_log::CopiedLog;
use super::{Outcome, incomplete};
use crate::failure::Failure;
use corral_engine::disk::files::{Files, RealFiles};
use corral_engine::disk::replace_file::{make_dir, sync_dir};
use corral_engine::history::StoredHistory;
use corral_engine::history::base_snapshot::Snapshots;
use corral_engine::history::catalog::BACKUP_REPLY;
use corral_engine::snapshot::fuzzy_range;
use corral_engine::txnlog::{LiveLogReader, LogRecord, Stop};
use corral_engine::{Corruption, StorageError, snapshot};
use corral_proto::Zxid;
use corral_server::conversion::new_dir::NewDir;
use corral_server::storage::commit_point::Requester;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::ops::ControlFlow::{Break, Continue};
use std::path::Path;
use std::time::Duration;

/// The most attempts to copy a snapshot and its log while a server deletes old ones.
const ATTEMPTS_MAX: usize = 5;
/// The directory of a new base until it is complete.
const UNFINISHED: &str = "unfinished";
/// The longest pause before the last look at a write in flight. The pauses before it are half as long, and so on.
const BACKOFF_MAX: Duration = Duration::from_secs(4);
/// How long a member may take to confirm a commit point. An election takes far less.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes at the end of a snapshot that are compared. They have the footer, whose checksum covers the whole file.
const FOOTER_BYTES: u64 = 4096;

pub(super) struct Source<'a> {
    pub(super) files: &'a StoredHistory,
    /// Only for a running member that confirms commit points.
    pub(super) member: Option<Requester>,
    pub(super) is_standalone: bool,
}

/// How a reading of the log has ended.
pub(super) enum End {
    /// Everything was read up to the commit point or, without one, that was durable when the reading began.
    Complete,
    /// The server has deleted what comes next, or has another history.
    Gone,
    /// The log should go on, but does not. The text says where and why, and what to do.
    Incomplete(String),
}

/// What was copied into a base that does not have its final name yet.
struct CopiedRange {
    /// The transaction at which the snapshot begins.
    start: Zxid,
    last: Zxid,
    /// What is missing after `last`.
    incomplete_reason: Option<String>,
}

/// True if the server deleted a file before it was read.
pub(super) fn is_gone(error: &StorageError) -> bool {
    match error {
        StorageError::Refused { .. } => true,
        // Large files are cut off piece by piece.
        StorageError::Io { source, .. } => matches!(source.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof),
        _ => false,
    }
}

impl Source<'_> {
    /// Finds the member that runs on these files, if there is one.
    pub(super) fn new(files: &StoredHistory) -> Result<Source<'_>, Failure> {
        // On data that no member has used, the lock that reveals one belongs to another program.
        let data_dir = &files.layout().data_dir;
        let has_reply = data_dir.join(BACKUP_REPLY).exists();
        let member = if has_reply || !files.is_standalone() { Requester::find(data_dir)? } else { None };

        // Until its first write, the files of a standalone server with a `myid` are like those of a new member.
        let is_new = !has_reply && matches!(files.promised(), Ok(None));
        let is_standalone = member.is_none() && (files.is_standalone() || is_new && files.hold()?.is_none());
        Ok(Source { files, member, is_standalone })
    }

    /// Returns true if the server belongs to an ensemble, but cannot say what that has committed.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.member.is_none() && !self.is_standalone
    }

    /// Gets a commit point that includes everything that the ensemble has committed so far. Returns `None` if the
    /// server cannot be asked.
    pub(super) fn confirm(&self) -> Result<Option<Zxid>, Failure> {
        let Some(member) = &self.member else { return Ok(None) };
        match member.confirm(CONFIRMATION_TIMEOUT)? {
            Ok(commit_point) => Ok(Some(commit_point)),
            Err(why) => Err(Failure::Failed(format!(
                "{}: this member has confirmed no commit point within {} s: {why}. Use another member, or stop \
                 this one to read what it has",
                self.files.layout().data_dir.display(),
                CONFIRMATION_TIMEOUT.as_secs()
            ))),
        }
    }

    /// Adds the transactions after its end to `log`, which is that of `base`. It ends at the commit point `upto`, or
    /// where the server's log cannot be read on.
    pub(super) fn extend(&self, base: &Base, log: &mut CopiedLog, upto: Option<Zxid>) -> Result<End, Failure> {
        let last = log.last();
        // The server may have dropped a write that it had not acknowledged, or may be an older copy of itself, and have
        // used the zxid again. So the last transaction must be the same on both sides.
        let copied = log.last_bytes().map(<[u8]>::to_vec);
        let mut continues = copied.is_none() && self.has_snapshot(base.snapshot()?.as_deref())?;
        if copied.is_none() && !continues {
            return Ok(End::Gone);
        }

        let after = if copied.is_some() { Zxid(last.0 - 1) } else { last };
        let end = self.read(Some(base), after, upto, |record| {
            if let Some(bytes) = &copied
                && record.entry.header.zxid == last
            {
                continues = bytes == record.bytes;
            } else if continues {
                log.append(record)?;
            }
            Ok(())
        })?;
        log.finish()?;

        Ok(if continues || matches!(end, End::Incomplete(_)) { end } else { End::Gone })
    }

    /// Returns true if the server still has this snapshot of a base.
    fn has_snapshot(&self, snapshot: Option<&Path>) -> Result<bool, StorageError> {
        let Some(copy) = snapshot else { return Ok(true) };

        let original = self.files.snapshots.join(copy.file_name().unwrap_or_default());
        match size_and_footer(&original) {
            Ok(expected) => Ok(size_and_footer(copy)? == expected),
            Err(error) if is_gone(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns true if the server has a snapshot that was begun after `last`.
    pub(super) fn has_snapshot_after(&self, last: Zxid) -> Result<bool, StorageError> {
        Ok(self.snapshots()?.newest() > Some(last))
    }

    /// The snapshots that the server has now. It can do without their directory if it has the whole log.
    pub(super) fn snapshots(&self) -> Result<Snapshots, StorageError> {
        match Snapshots::list(&self.files.snapshots) {
            Err(error) if is_gone(&error) => Ok(Snapshots::default()),
            listed => listed,
        }
    }

    /// Copies the newest whole snapshot and the log after it into a new base. An incomplete base is kept, but is an
    /// error.
    pub(super) fn copy(&self, to: &Path, warn: &mut dyn FnMut(&str)) -> Result<Outcome, Failure> {
        let unfinished = to.join(UNFINISHED);
        for _ in 0..ATTEMPTS_MAX {
            if unfinished.exists() {
                fs::remove_dir_all(&unfinished).map_err(StorageError::io("delete", &unfinished))?;
            }

            let dir = NewDir::create(&unfinished)?;
            let base = Base { dir: unfinished.clone() };
            let Some(CopiedRange { start, last, incomplete_reason }) = self.copy_into(&base, warn)? else { continue };

            let base_dir = Base::next_dir(to, start)?;
            RealFiles.rename(&unfinished, &base_dir).map_err(StorageError::io("rename the backup to", &base_dir))?;
            sync_dir(&RealFiles, to)?;
            dir.keep();
            return match incomplete_reason {
                Some(why) => Err(incomplete(&base_dir, last, &why)),
                None => Ok(Outcome { base: Base { dir: base_dir }, last, added: None }),
            };
        }

        let log = self.files.log.display();
        Err(Failure::Failed(format!(
            "{log}: the log does not continue from any intact snapshot, or the server purges it faster than it can \
             be copied"
        )))
    }

    /// Copies a snapshot and the log after it. Returns `None` if the server deleted something that is needed.
    fn copy_into(&self, base: &Base, warn: &mut dyn FnMut(&str)) -> Result<Option<CopiedRange>, Failure> {
        make_dir(&RealFiles, &base.snapshots())?;
        make_dir(&RealFiles, &base.log())?;

        let range_file = self.files.snapshots.join(fuzzy_range::FILE);
        if let Err(error) = copy_file(&range_file, &base.snapshots().join(fuzzy_range::FILE))
            && !is_gone(&error)
        {
            return Err(error.into());
        }

        let selected = self.snapshots()?.select(|zxid, path| {
            let copy = base.snapshots().join(snapshot::file_name(zxid));
            copy_file(path, &copy)?;

            let footer = base::check(&copy);
            if let Err(StorageError::Corrupt { offset, why, .. }) = &footer {
                warn(&format!("{} is corrupt at offset {offset}: {why}; skipping it", path.display()));
                fs::remove_file(&copy).map_err(StorageError::io("delete", &copy))?;
            }
            footer.map(Some)
        });
        let selection = match selected {
            Err(error) if is_gone(&error) => return Ok(None),
            selected => selected?,
        };
        let start = selection.start();
        let end = selection.base.map_or(Zxid::ZERO, |(_, footer)| footer.end);

        // A snapshot that a member still has after a confirmation holds nothing uncommitted, and nothing later.
        let upto = self.confirm()?;
        if upto.is_some() && !self.has_snapshot(base.snapshot()?.as_deref())? {
            return Ok(None);
        }

        let mut log = CopiedLog::open(&base.log(), start)?;
        let incomplete_reason = match self.read(Some(base), start, upto, |record| log.append(record))? {
            End::Complete => None,
            End::Gone => return Ok(None),
            End::Incomplete(why) => Some(why),
        };
        log.finish()?;

        match incomplete_reason {
            // The snapshot holds parts of later transactions, or the base is empty and would hide the earlier ones.
            Some(why) if log.last() < end || log.last() == Zxid::ZERO => {
                Err(Failure::Failed(format!("nothing was copied: {why}")))
            }
            None if log.last() < end => Ok(None),
            incomplete_reason => Ok(Some(CopiedRange { start, last: log.last(), incomplete_reason })),
        }
    }

    /// Passes the transactions after `from` to `each`, up to the commit point `upto` if there is one. `base` is where
    /// they are copied to, if anywhere.
    pub(super) fn read(
        &self,
        base: Option<&Base>,
        from: Zxid,
        upto: Option<Zxid>,
        mut each: impl FnMut(&LogRecord<'_>) -> Result<(), Failure>,
    ) -> Result<End, Failure> {
        let mut reader = match self.open(from) {
            Err(error) if is_gone(&error) => return Ok(End::Gone),
            opened => opened?,
        };
        if let Some(position) = base.and_then(Base::log_position) {
            reader.skip_to(position, from)?;
        }

        let mut backoff = Duration::from_millis(1);
        let mut is_awaited = false;
        let mut has_commit_point = false;
        loop {
            let mut copied = Ok(());
            let next = reader.next_batch(|record| {
                let zxid = record.entry.header.zxid;
                has_commit_point |= Some(zxid) == upto;
                if copied.is_ok() && zxid > from && upto.is_none_or(|upto| zxid <= upto) {
                    copied = each(&record);
                }
            });
            copied?;

            match next {
                Ok(Continue(())) if upto.is_some_and(|upto| reader.last() >= upto) => break,
                // This write was in flight, and so were all after it.
                Ok(Continue(())) if is_awaited && upto.is_none() => break,
                Ok(Continue(())) => {}
                Ok(Break(Stop::End(..))) => break,
                // Nobody was answered for a write that its server did not finish.
                Ok(Break(Stop::Unfinished(_))) if self.files.hold()?.is_some() => break,
                Ok(Break(Stop::Unfinished(_))) if backoff <= BACKOFF_MAX => {
                    std::thread::sleep(backoff);
                    backoff *= 2;
                    is_awaited = true;
                }
                Ok(Break(stop @ (Stop::Unfinished(_) | Stop::Damaged(_)))) => return Ok(unreadable(&stop)),
                Err(StorageError::Corrupt { file, offset, why }) => {
                    return Ok(unreadable(&Stop::Damaged(Corruption { file, offset, why })));
                }
                Err(error) if is_gone(&error) => return Ok(End::Gone),
                Err(error) => return Err(error.into()),
            }
        }

        if let Some((base, position)) = base.zip(reader.batch_position()) {
            base.save_log_position(position);
        }
        if has_commit_point { Ok(End::Complete) } else { self.judge_end(base, from, upto, reader.last()) }
    }

    /// Judges a reading after `from` that has ended with `last`, and not at a commit point.
    fn judge_end(&self, base: Option<&Base>, from: Zxid, upto: Option<Zxid>, last: Zxid) -> Result<End, Failure> {
        // A member says so before it gives anything up.
        if self.files.needs_resync() {
            return Err(Failure::Failed(format!(
                "{}: this member has discarded its data and has not yet synchronized with the leader; use another \
                 member",
                self.files.log.display()
            )));
        }

        // The log is empty because a leader's snapshot has replaced the history that the base continues.
        let is_continued = base.map(Base::start).transpose()?.is_none_or(|start| from > start);
        if last == Zxid::ZERO && is_continued && self.has_snapshot_after(from)? {
            return Ok(End::Gone);
        }

        match upto {
            Some(upto) if last > upto || self.has_snapshot_after(upto)? => return Ok(End::Gone),
            Some(upto) => {
                let why = format!("the log ends with transaction {last}, before the commit point {upto}");
                return Ok(unreadable(&why));
            }
            None => {}
        }

        let Some(why) = self.files.missing(from, last)? else { return Ok(End::Complete) };
        Ok(End::Incomplete(format!("{why}; if the server has a separate dataLogDir, specify it with --log-dir")))
    }

    /// Opens the log. The server may delete a segment between two looks at the directory.
    fn open(&self, from: Zxid) -> Result<LiveLogReader, StorageError> {
        for _ in 1..ATTEMPTS_MAX {
            match LiveLogReader::open(&self.files.log, from) {
                Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                opened => return opened,
            }
        }
        LiveLogReader::open(&self.files.log, from)
    }
}

fn unreadable(why: &dyn Display) -> End {
    End::Incomplete(format!(
        "{why}; if the server is running, it still has the rest in memory: make it take a snapshot \
         (/commands/snapshot?streaming=false on its admin port), and run this again"
    ))
}

/// The size of a snapshot and its last bytes, which together identify it.
fn size_and_footer(path: &Path) -> Result<(u64, Vec<u8>), StorageError> {
    let io = StorageError::io("read", path);
    let mut file = File::open(path).map_err(io)?;
    let size = file.metadata().map_err(io)?.len();

    file.seek(SeekFrom::Start(size.saturating_sub(FOOTER_BYTES))).map_err(io)?;
    let mut bytes = Vec::new();
    file.take(FOOTER_BYTES).read_to_end(&mut bytes).map_err(io)?;
    Ok((size, bytes))
}

/// Copies a file and makes the copy durable.
fn copy_file(from: &Path, to: &Path) -> Result<(), StorageError> {
    let io = StorageError::io("copy", from);
    let mut source = File::open(from).map_err(io)?;
    let copy = RealFiles.create(to, false).map_err(io)?;

    let mut chunk = vec![0; 1 << 20];
    let mut at = 0;
    loop {
        let len = source.read(&mut chunk).map_err(io)?;
        if len == 0 {
            break;
        }
        RealFiles.write(&copy, &chunk[..len], at).map_err(StorageError::io("write", to))?;
        at += len as u64;
    }

    RealFiles.sync(&copy).map_err(StorageError::io("sync", to))?;
    sync_dir(&RealFiles, to.parent().unwrap_or(to))
}
