//! `corral-tool backup`: copies the history of a server, which may be running, into another directory.
//!
//! The first run copies the newest snapshot and the log after it: a [base](base). Later runs add the new part of
//! the log to it. If the server has deleted that part already, or dropped what the backup ends with, a new base
//! begins. So a backup can have gaps between its bases. A run succeeds only if it ends with everything that the server had
//! made durable when it began.
//!
//! - [`base`] finds the parts of a backup.
//! - `source` reads the server's history, and knows where it must end.
//! - [`copied_log`] is the log of a base.
//! - [`restore`] makes a new server from it, as it was at a moment that `moment` finds.
//!
//! **Invariants**: the server's files are only read. Files are copied, never linked: a link would share damage. A
//! copied snapshot is checked completely, and copied transactions are read back.

pub mod base;
pub mod copied_log;
mod moment;
pub mod restore;
mod source;

use crate::failure::Failure;
use crate::log::counted;
use crate::log::repair::refuse_inside;
use crate::log::writer;
use base::Base;
use copied_log::CopiedLog;
use corral_engine::disk::files::RealFiles;
use corral_engine::history::History;
use corral_engine::history::identity::{self, Identity};
use corral_engine::{Damage, StorageError};
use corral_proto::Zxid;
use source::{End, Extended, Source};
use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};

/// The server, and where its copy is.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The server's dataDir; the server may be running
    #[arg(value_name = "CORRAL_DIR")]
    from: PathBuf,
    /// The directory of the backup: a new one, or that of earlier backups of the same server
    #[arg(value_name = "BACKUP")]
    to: PathBuf,
    /// The server's dataLogDir, if it has one
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
}

/// Copies what is new, and reports it.
///
/// # Errors
/// See [`Failure`]. Earlier backups stay as they are. If the server's history can be read only in part, that part is copied.
pub fn run(options: &Options, out: &mut dyn Write, notes: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let Options { from, to, log_dir: logs } = options;
    [from].into_iter().chain(logs).try_for_each(|old| refuse_inside(to, old))?;
    let files = History::read(from, logs.as_deref()).map_err(Failure::of_argument)?;
    let Some(identity) = files.identity else {
        let why = "this data is from an earlier version; start the server with the present one first";
        return Err(Failure::Usage(format!("{}: {why}", from.display())));
    };
    refuse_inside(to, &files.log)?;
    let source = Source { files };
    let _lock = claim(to, identity)?;
    let newest = Base::list(to)?.into_iter().next();
    if let Some(why) = newest.as_ref().map(Base::missing_snapshot).transpose()?.flatten() {
        notes(&format!("{why}: a new base begins"));
    } else if let Some(base) = &newest {
        let start = base.start()?;
        match CopiedLog::open(&base.log(), start) {
            Ok(mut log) => {
                let Extended { added, end } = source.extend(base, &mut log)?;
                let last = log.last();
                match end {
                    End::Complete => {
                        let added = counted(added, "transaction");
                        writeln!(out, "{}: {added} added, up to {last}", base.dir.display())?;
                        return Ok(());
                    }
                    End::Gone => {
                        notes("the server no longer has the transactions after the last backup: a new base begins");
                    }
                    End::Lacks(why) if source.has_snapshot_after(last)? => {
                        notes(&format!("{why}. The server has a later snapshot: a new base begins"));
                    }
                    End::Lacks(why) => return Err(incomplete(&base.dir, last, &why)),
                }
            }
            Err(StorageError::Corrupt { file, offset, why }) => {
                notes(&format!("{}: a new base begins", Damage { file, offset, why }));
            }
            Err(error) => return Err(error.into()),
        }
    }
    let copied = source.copy(to, notes)?;
    match copied.lacks {
        Some(why) => Err(incomplete(&copied.dir, copied.last, &why)),
        None => {
            writeln!(out, "{}: a complete copy, up to transaction {}", copied.dir.display(), copied.last)?;
            Ok(())
        }
    }
}

fn incomplete(base: &Path, last: Zxid, why: &str) -> Failure {
    Failure::Failed(format!("{}: the copy ends with transaction {last} and is not complete: {why}", base.display()))
}

/// Creates the backup's directory, or checks that it belongs to the server. Returns a lock on it.
fn claim(to: &Path, identity: Identity) -> Result<File, Failure> {
    if !to.exists() {
        // Another first backup may begin at the same moment.
        writer::prepare(to).or_else(|failure| if to.is_dir() { Ok(()) } else { Err(failure) })?;
    }
    // Only one of them may write the file that is locked below. A medium that cannot lock a directory does without this.
    let dir = File::open(to).map_err(StorageError::io("open", to))?;
    let _ = dir.lock();
    match Identity::read(to)? {
        None => {
            writer::prepare(to)?;
            identity.write(&RealFiles, to)?;
        }
        Some(other) if other != identity => {
            let why = "has backups of another server; name another directory";
            return Err(Failure::Usage(format!("{} {why}", to.display())));
        }
        Some(_) => {}
    }
    let path = to.join(identity::FILE);
    // NFS locks a file for one process only if that may write to it.
    let file = File::options().read(true).write(true).open(&path).map_err(StorageError::io("open", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            let why = "another backup is running, or a restore; try again when it has ended";
            Err(Failure::Failed(format!("{}: {why}", to.display())))
        }
        Err(TryLockError::Error(error)) => Err(StorageError::io("lock", &path)(error).into()),
    }
}
