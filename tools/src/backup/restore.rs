//! `corral-tool restore`: restores a backup to any point in time that it covers, into a new data directory or, for a
//! subtree, into a running ensemble.
//!
//! **Invariants**: the backup or data directory is only read. The new server has exactly the transactions up to the
//! chosen one.
//!
//! **Not here**: which transaction that is (`restore_point`), and the running ensemble (`subtree`).

use super::base::Base;
use super::manifest::MemberEnd;
use super::restore_point::{RestorePoint, Target, apply_log, check_tree, find};
use super::subtree::{self, Backup, DataDir};
use super::verifier::Verifier;
use crate::failure::Failure;
use crate::log::repair::refuse_inside;
use crate::log::zxid;
use crate::prediction::Server;
use crate::time::parse_ms;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::history::cluster_id::Origin;
use corral_engine::history::{StoredHistory, from_backup, identity};
use corral_proto::Zxid;
use corral_server::conversion::log_writer::SEGMENT_BYTES;
use corral_server::conversion::new_dir::NewServer;
use corral_server::conversion::summary;
use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Options of `corral-tool restore`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The backup directory. With --path, it may also be the dataDir of a server, which may be running
    #[arg(value_name = "BACKUP")]
    from: PathBuf,
    /// The dataDir of the new server, which must be empty or not exist yet
    #[arg(value_name = "NEW_DIR", required_unless_present = "path")]
    to: Option<PathBuf>,
    /// The new server's dataLogDir, if it is separate from the dataDir. With --path, that of the server which is read
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// The last transaction to restore (0x… or decimal); default: the last one of the backup, or with --path the
    /// last one before the deletion of that node
    #[arg(long, value_name = "ZXID", value_parser = zxid)]
    zxid: Option<Zxid>,
    /// Restore up to the last transaction at or before this time (ISO 8601, in UTC if it has no offset,
    /// or ms since 1970)
    #[arg(long, value_name = "TIME", value_parser = parse_ms, conflicts_with = "zxid")]
    time: Option<i64>,
    /// Leave out the backup's cluster id, so that the restored members form a separate ensemble, such as a staging
    /// copy; specify this for all of them
    #[arg(long)]
    new_cluster_id: bool,
    /// If files of the backup are missing, truncated or corrupt, restore the transactions before the damage and lose
    /// the later ones
    #[arg(long)]
    allow_incomplete: bool,
    #[command(flatten)]
    subtree: subtree::Options,
}

/// Leaves no new directory if it fails.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let Options { from, to, log_dir, zxid, time, allow_incomplete, subtree, .. } = options;
    let target = match (*time, *zxid) {
        (Some(time_ms), _) => Target::At(time_ms),
        (None, Some(zxid)) => Target::Upto(zxid),
        (None, None) => Target::Newest,
    };
    if subtree.path.is_some() {
        return into_ensemble(options, target, out, warn);
    }

    let to = to.as_ref().expect("the parser requires it without --path");
    for dir in std::iter::once(to).chain(log_dir) {
        refuse_inside(dir, from)?;
    }
    if StoredHistory::is_data_dir(from) {
        let why = "is the data directory of a server, and there is no backup here; back it up first, or add --path";
        return Err(Failure::Usage(format!("{} {why}", from.display())));
    }

    let _lock = lock_shared(from, warn)?;
    let verifier = Verifier::open(from, *allow_incomplete, warn)?;
    let origin = if options.new_cluster_id { Origin::default() } else { read_origin(from, &verifier, warn)? };
    let point = find(from, target, &verifier, warn)?;
    into_directory(options, to, point, &origin, &verifier, out, warn)
}

fn into_ensemble(
    options: &Options,
    target: Target,
    out: &mut dyn Write,
    warn: &mut dyn FnMut(&str),
) -> Result<(), Failure> {
    let Options { from, log_dir, allow_incomplete, subtree, .. } = options;
    let is_data_dir = StoredHistory::is_data_dir(from);
    if log_dir.is_some() && !is_data_dir {
        let why = "is not a server's dataDir, so --log-dir cannot be used with --path; leave it out";
        return Err(Failure::Usage(format!("{} {why}", from.display())));
    }

    if !is_data_dir && Base::list(from)?.is_empty() {
        return Err(Failure::Usage(format!(
            "{}: there is no backup here, and it is not a dataDir either",
            from.display()
        )));
    }

    // A wrong address is refused before a large history is read.
    let _ = subtree.connect()?.close();

    if is_data_dir {
        let server = Server::locate(from, log_dir.as_deref())?;
        let mut history = DataDir::open(&server.files, warn)?;
        return subtree::run(subtree, &mut history, target, out, warn);
    }

    let _lock = lock_shared(from, warn)?;
    let verifier = Verifier::open(from, *allow_incomplete, warn)?;
    subtree::run(subtree, &mut Backup::new(from, &verifier), target, out, warn)
}

fn into_directory(
    options: &Options,
    to: &Path,
    RestorePoint { base, tree, replay, upto, .. }: RestorePoint,
    origin: &Origin,
    verifier: &Verifier,
    out: &mut dyn Write,
    warn: &mut dyn FnMut(&str),
) -> Result<(), Failure> {
    let Options { log_dir, new_cluster_id, allow_incomplete, .. } = options;
    let mut server = NewServer::create(to, log_dir.as_deref(), SEGMENT_BYTES, tree)?;
    let time = apply_log(&base, replay, &mut server.tree, upto, Some(&mut server.log))?;
    check_tree(&server.tree, &base, verifier, warn)?;

    // A standalone server would keep showing the old members, and clients that follow that node would move to them.
    if !server.tree.config().0.is_empty() {
        server.tree.set_config_at("", Zxid::ZERO);
    }

    // Without the marker, a server could take a reconfiguration in this history for a pending one of its own ensemble.
    from_backup::write(&RealFiles, to, server.tree.last_applied(), origin)?;
    let tree = server.finish(None, None)?;

    let last = tree.last_applied();
    writeln!(out, "{}: {}{time}", to.display(), summary(&tree))?;

    if !tree.sessions().is_empty() {
        writeln!(out, "these sessions end, and their ephemeral nodes are deleted, before the first client is served")?;
    }

    // A standalone server also has a later epoch after its counter has wrapped.
    let is_of_ensemble = last.epoch() > 0 && !verifier.manifest.standalone;
    if let Some(end) = verifier.manifest.end_of(&base).or(is_of_ensemble.then(MemberEnd::default)) {
        report_end(end, last, out, warn)?;
    }

    // This states a condition instead of steps, because the procedures differ: the Helm chart empties the others.
    if is_of_ensemble {
        warn(&format!(
            "this backup is from an ensemble, and a member that keeps its data brings the later writes back. All \
             members must stay stopped until each of the others is either empty or restored with `--zxid {last}{}{}`",
            if *new_cluster_id { " --new-cluster-id" } else { "" },
            if *allow_incomplete { " --allow-incomplete" } else { "" }
        ));
    }
    Ok(())
}

/// Repeats how the backup of a member has ended. `last` is the last restored transaction. An earlier one that is known
/// to be committed needs no warning.
fn report_end(end: MemberEnd, last: Zxid, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let committed = end.committed();
    if end.is_confirmed && last <= committed {
        writeln!(out, "its base backup ends with transaction {committed}, a commit point that the ensemble confirmed")?;
    } else if last >= committed {
        warn(&format!("this backup does not end at a confirmed commit point: {}", end.caveat(last)));
    }
    Ok(())
}

fn read_origin(backup: &Path, verifier: &Verifier, warn: &mut dyn FnMut(&str)) -> Result<Origin, Failure> {
    let origin = Origin::read(backup).map_err(|error| match error {
        StorageError::Corrupt { file, why, .. } => {
            Failure::Failed(format!("{}: {why}; restore without this file by adding --new-cluster-id", file.display()))
        }
        error => error.into(),
    })?;

    if verifier.manifest.has_origin && origin == Origin::default() {
        verifier.report_damage(&format!("{}: the file with the cluster id is missing", backup.display()), warn)?;
    }
    Ok(origin)
}

/// Waits until no backup is running, and keeps others from beginning: they rename files.
fn lock_shared(backup: &Path, warn: &mut dyn FnMut(&str)) -> Result<Option<File>, Failure> {
    let path = backup.join(identity::FILE);
    let Ok(file) = File::open(&path) else { return Ok(None) };
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {
            warn(&format!("{}: a backup is running; waiting for it to finish", backup.display()));
            file.lock_shared().map_err(StorageError::io("lock", &path))?;
        }
        // A medium that cannot be locked is not written to either.
        Ok(()) | Err(TryLockError::Error(_)) => {}
    }
    Ok(Some(file))
}
