//! `corral-tool backup`: copies the log and snapshots of a server, which may be running, into another directory.
//!
//! The first run copies the newest snapshot and the log after it: a [base]. Later runs are incremental and append the
//! new part of the log. If the server has already deleted that part, or has truncated the transactions that the backup
//! ends with, a new base is started. A backup can therefore have gaps between its bases.
//!
//! A run on a running member succeeds only if it ends at a commit point that the ensemble has confirmed after the run
//! began. Any other run must copy everything that was durable on the server when it began, and a stopped server must be
//! able to start with its data. For a member, that proves nothing about the ensemble, so the run then fails unless
//! `--require-confirmed=false` accepts the copy.
//!
//! - [`base`] finds the parts of a backup.
//! - `source` reads the server's data, and knows where it must end.
//! - [`copied_log`] is the log of a base.
//! - [`manifest`] lists what a successful run has left, and `verifier` checks a backup against it.
//! - [`restore`] restores a backup to the point in time that `restore_point` finds, reading its log with `replay`.
//!   `subtree` copies a part of that state, or of a data directory's, into a running ensemble.
//!
//! **Invariants**: the server's files are only read. Files are copied, never linked, because a link would share any
//! corruption. A copied snapshot is verified completely, and copied transactions are read back.

pub mod base;
pub mod copied_log;
pub mod manifest;
mod replay;
pub mod restore;
mod restore_point;
mod source;
mod subtree;
mod verifier;

use crate::failure::Failure;
use crate::log::counted;
use crate::log::repair::refuse_inside;
use crate::prediction::{Depth, Server};
use base::Base;
use copied_log::CopiedLog;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::{make_dir, sync_dir};
use corral_engine::history::StoredHistory;
use corral_engine::history::cluster_id::Origin;
use corral_engine::history::identity::{self, Identity};
use corral_engine::{Corruption, StorageError};
use corral_proto::Zxid;
use corral_server::conversion::log_writer;
use manifest::{Manifest, MemberEnd};
use rand::RngExt;
use rand::rngs::SmallRng;
use source::{End, Source};
use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Why the copy of a member does not end at a confirmed commit point.
const UNCONFIRMED: &str = "this member is stopped, or cannot be asked for a commit point";

/// The server, and where its copy is.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The server's dataDir; the server may be running
    #[arg(value_name = "CORRAL_DIR")]
    from: PathBuf,
    /// The backup directory: either a new one, or one with earlier backups of the same server
    #[arg(value_name = "BACKUP")]
    to: PathBuf,
    /// The server's dataLogDir, if it has one
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// What to do with a stopped member of an ensemble, which may lack committed writes: true copies nothing and fails,
    /// and false accepts the copy. By default, the backup copies the data and fails
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    require_confirmed: Option<bool>,
}

/// Copies what is new, and reports it. After a failure, earlier backups stay as they are. If the server's history can
/// be read only in part, that part is copied.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let Options { from, to, log_dir, require_confirmed } = options;
    refuse_inside(to, from)?;
    if let Some(log_dir) = log_dir {
        refuse_inside(to, log_dir)?;
    }
    let server = Server::locate(from, log_dir.as_deref())?;
    refuse_inside(to, &server.files.log)?;

    let source = Source::new(&server.files)?;
    if *require_confirmed == Some(true) && source.is_unconfirmed() {
        return Err(Failure::Failed(format!(
            "{}: {UNCONFIRMED}, so nothing was copied; start it, or back up another member",
            from.display()
        )));
    }

    // Such data gets a new identity at its next start, so no later backup could continue this one.
    let identity = match server.files.identity {
        Some(identity) => identity,
        None => {
            warn(&format!("{}: this data has no identity, so the next backup needs a new directory", from.display()));
            Identity(rand::make_rng::<SmallRng>().random())
        }
    };
    let _lock = claim(to, identity)?;

    let copied = copy(&source, to, warn);

    // A running server has its data in memory, and its frequent incremental backups must read only the new log.
    let is_running = source.member.is_some() || server.files.hold()?.is_none();
    let prediction = if is_running { None } else { Some(server.predict(Depth::Checksums)?) };
    let (summary, caveat) = match &prediction {
        Some(prediction) => copied.map_err(|failure| prediction.annotate(failure))?,
        None => copied?,
    };

    if let Some(prediction) = prediction {
        if !prediction.keeps_data() {
            return Err(Failure::Failed(format!("{}: the readable data was copied, but {prediction}", to.display())));
        }
        for warning in prediction.warnings() {
            writeln!(out, "warning: {warning}")?;
        }
    }
    writeln!(out, "{summary}")?;

    let Some(caveat) = caveat else { return Ok(()) };
    let why = format!("{}: {UNCONFIRMED}, so {caveat}", from.display());
    if *require_confirmed != Some(false) {
        let remedy = "start it, back up another member, or accept the copy with --require-confirmed=false";
        return Err(Failure::Failed(format!("{why}; {remedy}")));
    }
    warn(&why);
    Ok(())
}

/// Copies what is new, and then records it in the manifest. Returns a line that says where the copy ends, and what is
/// uncertain about an unconfirmed one.
fn copy(source: &Source<'_>, to: &Path, warn: &mut dyn FnMut(&str)) -> Result<(String, Option<String>), Failure> {
    let began_ms = jiff::Timestamp::now().as_millisecond();
    let mut manifest = Manifest::begin(to, warn)?;
    copy_cluster_id(source, to, warn)?;

    // A killed run may have renamed its base backup without syncing the directory.
    sync_dir(&RealFiles, to)?;

    // This is read first, because a later commit point could be that of a history which has replaced the copied end.
    let committed = source.files.recorded_commit_point();
    let Outcome { base, last, added } = copy_history(source, to, &manifest, warn)?;

    let is_confirmed = source.member.is_some();
    let mut caveat = None;
    manifest.standalone = source.is_standalone;
    if manifest.standalone {
        manifest.forget_end(&base);
    } else {
        let committed = if is_confirmed { last } else { committed.min(last) };
        let end = manifest.set_end(&base, MemberEnd::new(is_confirmed, committed));
        caveat = (!is_confirmed).then(|| end.caveat(last));
    }
    if !source.is_unconfirmed() {
        manifest.complete_at_ms = Some(began_ms);
    }
    manifest.commit(to)?;

    let dir = base.dir.display();
    let summary = match added {
        Some(added) => format!("{dir}: {} added, up to {last}", counted(added, "transaction")),
        None if source.is_unconfirmed() => format!("{dir}: a copy of this member's data, up to transaction {last}"),
        None => format!("{dir}: a complete copy, up to transaction {last}"),
    };
    Ok((summary, caveat))
}

struct Outcome {
    base: Base,
    last: Zxid,
    /// The number of transactions that were appended. `None` for a new base.
    added: Option<u64>,
}

/// Extends the newest base, or starts a new one.
fn copy_history(
    source: &Source<'_>,
    to: &Path,
    manifest: &Manifest,
    warn: &mut dyn FnMut(&str),
) -> Result<Outcome, Failure> {
    // A new base needs a later commit point, but this one fails before a snapshot is copied.
    let upto = source.confirm()?;
    if let Some(newest) = Base::list(to)?.into_iter().next()
        && let Some(outcome) = extend_base(source, newest, upto, manifest, warn)?
    {
        return Ok(outcome);
    }

    source.copy(to, warn)
}

/// The cluster id is only a safeguard, so a corrupt file must not prevent the backup.
fn copy_cluster_id(source: &Source<'_>, to: &Path, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    match source.files.origin() {
        Ok(origin) if Origin::read(to).is_ok_and(|copied| copied == origin) => {}
        Ok(origin) => origin.write(&RealFiles, to)?,
        Err(StorageError::Corrupt { file, offset, why }) => {
            warn(&format!("{}; the cluster id is not copied", Corruption { file, offset, why }));
        }
        Err(error) => warn(&format!("{error}; the cluster id is not copied")),
    }
    Ok(())
}

/// Appends the new transactions to `base`, up to the commit point `upto` if there is one. Returns `None` if a new base
/// backup is needed.
fn extend_base(
    source: &Source<'_>,
    base: Base,
    upto: Option<Zxid>,
    manifest: &Manifest,
    warn: &mut dyn FnMut(&str),
) -> Result<Option<Outcome>, Failure> {
    if let Some(why) = manifest.missing_from(&base)? {
        warn(&format!("{why}; starting a new base backup"));
        return Ok(None);
    }

    if !base.has_log()? {
        make_dir(&RealFiles, &base.log())?;
    }

    let start = base.start()?;
    let mut log = match CopiedLog::open(&base.log(), start) {
        Ok(log) => log,
        Err(StorageError::Corrupt { file, offset, why }) => {
            warn(&format!("{}; starting a new base backup", Corruption { file, offset, why }));
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };

    let end = source.extend(&base, &mut log, upto)?;
    let last = log.last();
    match end {
        End::Complete => Ok(Some(Outcome { base, last, added: Some(log.added()) })),
        End::Gone => {
            warn("the server no longer has the transactions after the last backup; starting a new base backup");
            Ok(None)
        }
        End::Incomplete(why) if source.has_snapshot_after(last)? => {
            warn(&format!("{why}. The server has a later snapshot; starting a new base backup"));
            Ok(None)
        }
        End::Incomplete(why) => Err(incomplete(&base.dir, last, &why)),
    }
}

fn incomplete(base: &Path, last: Zxid, why: &str) -> Failure {
    Failure::Failed(format!("{}: the copy ends with transaction {last} and is incomplete: {why}", base.display()))
}

/// Creates the backup's directory, or checks that it belongs to the server. Returns a lock on it.
fn claim(to: &Path, identity: Identity) -> Result<File, Failure> {
    // Another first backup may begin at the same moment.
    if !to.exists()
        && let Err(failure) = log_writer::prepare(to)
        && !to.is_dir()
    {
        return Err(failure.into());
    }

    // A running member holds the lock that is taken below.
    if StoredHistory::is_data_dir(to) {
        let why = "is the data directory of a server; specify a different directory for the backup";
        return Err(Failure::Usage(format!("{} {why}", to.display())));
    }

    // Only one of them may write the file that is locked below. A medium that cannot lock a directory does without
    // this.
    let dir = File::open(to).map_err(StorageError::io("open", to))?;
    let _ = dir.lock();
    match Identity::read(to)? {
        None => {
            // A first backup that was killed here leaves this file.
            let _ = std::fs::remove_file(to.join(identity::FILE).with_extension("new"));
            log_writer::prepare(to)?;
            identity.write(&RealFiles, to)?;
        }
        Some(other) if other != identity => {
            let why = "contains backups of another server; specify a different directory";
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
            let why = "another backup or restore is running; try again when it has finished";
            Err(Failure::Failed(format!("{}: {why}", to.display())))
        }
        Err(TryLockError::Error(error)) => Err(StorageError::io("lock", &path)(error).into()),
    }
}
