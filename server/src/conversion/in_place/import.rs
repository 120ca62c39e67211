//! Imports ZooKeeper's data into the directories that hold it.
//!
//! 1. The data is converted into `corral-import-N` in each directory. ZooKeeper could still start.
//! 2. The fence replaces `version-2` in `dataDir`. This is the commit point: `version-2.imported-N` is a directory from now on.
//! 3. The same happens in `dataLogDir`, and the staged files move to their places, those in `dataDir` last.
//!
//! **Invariant**: staged data is deleted only while `version-2` still has the original.

use super::late_writes;
use super::volumes::{
    self, IMPORTED, Volumes, check_rename, fence, is_dir, is_mount_point, metadata, move_entries, names, numbered,
    path_of, remove,
};
use crate::config::Config;
use crate::conversion::apache::directory::{Directory, LEVEL, log_zxid};
use crate::conversion::apache::{log, snapshot};
use crate::conversion::error::ConversionError;
use crate::conversion::import::{Target, import_with_log};
use crate::conversion::summary;
use corral_engine::StorageError;
use corral_engine::disk::filesystem::volume_bytes;
use corral_engine::history::layout::LOG_DIR;
use corral_proto::Zxid;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The name of the staging directories, before their number.
const STAGED: &str = "corral-import-";

/// Imports the data in `version-2`. Corral has none here.
pub(super) fn run(volumes: Volumes<'_>, config: &Config) -> Result<(), ConversionError> {
    let number = volumes.free_number(IMPORTED)?;
    let staged = stage(volumes, number, config).map_err(explain);
    let committed = staged.and_then(|report| Ok(fence(volumes.data, number).map(|()| report)?));
    let recovered = recover(volumes);
    let report = committed?;
    recovered?;
    tracing::info!(
        "imported {report}. ZooKeeper's files are kept in {}, and ZooKeeper does not start here until `corral-server \
         --revert` has converted the data back",
        path_of(volumes.data, IMPORTED, number).display()
    );
    Ok(())
}

/// Publishes the staged data of a committed import, and discards that of any other.
pub(super) fn recover(volumes: Volumes<'_>) -> Result<(), ConversionError> {
    let Some(number) = numbered(volumes.data, STAGED)? else { return Ok(()) };
    let staged = |dir| path_of(dir, STAGED, number);
    let is_committed = is_dir(&path_of(volumes.data, IMPORTED, number))?;
    // A young server has only a log, and no snapshot yet. After the commit point, its `dataLogDir` may not be fenced yet.
    let has_original = volumes::has_apache_data(volumes.data)?
        || !is_committed && is_dir(&volumes.data.join(LEVEL))? && volumes.has_apache_data()?;
    match (is_committed, has_original) {
        (false, true) => return Ok(volumes.each().rev().try_for_each(|dir| remove(&staged(dir)))?),
        (false, false) => {
            return Err(ConversionError::Failed(format!(
                "{}: an import was interrupted, and ZooKeeper's data is no longer here. Put {LEVEL} back, or move this \
                 directory away to start empty",
                staged(volumes.data).display()
            )));
        }
        (true, true) => volumes.refuse_apache_data()?,
        (true, false) => {}
    }
    let log_home = volumes.log_home();
    if !is_dir(&staged(log_home).join(LOG_DIR))? && !is_dir(&log_home.join(LOG_DIR))? {
        let why = "the log of an interrupted import is missing from this directory; is its disk mounted?";
        return Err(ConversionError::Failed(format!("{}: {why}", log_home.display())));
    }
    volumes.each().try_for_each(|dir| fence(dir, number))?;
    for dir in volumes.each().rev() {
        let staged = staged(dir);
        if is_dir(&staged)? {
            move_entries(&names(&staged)?, &staged, dir)?;
            remove(&staged)?;
        }
    }
    Ok(())
}

/// Converts the data into the staging directories. Returns a description of it.
fn stage(volumes: Volumes<'_>, number: u32, config: &Config) -> Result<String, ConversionError> {
    let before = listing(volumes)?;
    let mut source = open(volumes, config)?;
    // The file `myid` stays where it is.
    source.id = None;
    tracing::info!("importing the data of Apache ZooKeeper in {}", source.path.display());
    let (start, snapshot_bytes) = match source.snapshots.first() {
        Some((start, path)) => (*start, metadata(path)?.map_or(0, |file| file.len())),
        None => (Zxid::ZERO, 0),
    };
    let log_bytes = log::written_bytes(log::needed_after(&source.logs, start));
    let segment_bytes = config.log.segment_bytes.of(volume_bytes(volumes.log_home()));
    let (data, log) = (path_of(volumes.data, STAGED, number), volumes.log.map(|log| path_of(log, STAGED, number)));
    // A crash during a clean-up may have left this one alone.
    log.iter().try_for_each(|log| remove(log))?;
    // The running server needs a segment and prepares the next one.
    volumes.check_space(snapshot_bytes, log_bytes + 2 * segment_bytes)?;
    let target = Target { data: &data, log: log.as_deref(), segment_bytes };
    let (tree, evidence) = import_with_log(&source, target, &mut |note| tracing::warn!("{note}"))?;
    if source.snapshots.is_empty() && tree.last_applied() == Zxid::ZERO {
        let why = "there is no snapshot, and the log has no transaction; `corral-tool import` can import a copy";
        return Err(refuse(&source.path, why));
    }
    late_writes::record(&data, number, tree.last_applied())?;
    volumes.each().try_for_each(|dir| check_rename(&dir.join(LEVEL), &path_of(dir, STAGED, number)))?;
    // A process in another container cannot be seen, but its writes can.
    if listing(volumes)? != before {
        return Err(refuse(&source.path, "the files changed during the import; stop the ZooKeeper server first"));
    }
    Ok(format!("{}; {evidence}", summary(&tree)))
}

/// Finds ZooKeeper's files, and checks that it has used the directories that are configured here.
fn open(volumes: Volumes<'_>, config: &Config) -> Result<Directory, ConversionError> {
    // ZooKeeper creates both directories at every start.
    for dir in volumes.each() {
        if !is_dir(&dir.join(LEVEL))? {
            let why = format!(
                "the directory {LEVEL} is missing here; check that the disk is mounted, and that dataDir and dataLogDir \
                 are the same as ZooKeeper's"
            );
            return Err(refuse(dir, &why));
        }
        // The target of a symbolic link would stay in use.
        if dir.join(LEVEL).is_symlink() || is_mount_point(&dir.join(LEVEL)) {
            let why = "this is a symbolic link or a mount point, which cannot be fenced; mount or name the directory \
                       above it, or import a copy with `corral-tool import`";
            return Err(refuse(&dir.join(LEVEL), why));
        }
    }
    if volumes.log.is_some() && names(&volumes.data.join(LEVEL))?.iter().any(|name| log_zxid(name).is_some()) {
        let why =
            "there are logs in dataDir although dataLogDir is set; use the same dataDir and dataLogDir as ZooKeeper";
        return Err(refuse(&volumes.data.join(LEVEL), why));
    }
    let source = Directory::open(volumes.data, volumes.log)?;
    if source.epochs.accepted.is_some() {
        config.check_member_data().map_err(|why| refuse(&source.path, why))?;
    }
    let bind = |port| TcpListener::bind((config.client_address.as_deref().unwrap_or("0.0.0.0"), port));
    if let Some(port) = config.client_port
        && bind(port).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    {
        return Err(refuse(
            &source.path,
            &format!("the client port {port} is in use; stop the ZooKeeper server first"),
        ));
    }
    if let Some((newest, _)) = source.snapshots.first().filter(|_| source.logs.is_empty())
        && !snapshot::is_exported(&source)?
    {
        // A server has no log before its first transaction, and after a snapshot from its leader. Or its log is elsewhere.
        let is_plausible = *newest == Zxid::ZERO || source.epochs.accepted.is_some();
        if !is_plausible {
            let why = format!(
                "there are snapshots but no log; set dataLogDir as it was for ZooKeeper. If the log is lost, `corral-tool \
                 import --without-log {} NEW_DIR` imports the newest snapshot, without the writes after {newest}",
                volumes.data.display()
            );
            return Err(refuse(&source.path, &why));
        }
        if !config.is_log_dir_set {
            let why = "there is no log here; set dataLogDir as it was for ZooKeeper. If ZooKeeper had none and has logged \
                       nothing yet, set dataLogDir to the same directory as dataDir";
            return Err(refuse(&source.path, why));
        }
        tracing::warn!(
            "{}: ZooKeeper has no log, so its data ends with the snapshot of {newest}. If it had another dataLogDir, \
             the later writes are there",
            source.path.display()
        );
    }
    Ok(source)
}

/// The size and the modification time of each of ZooKeeper's files.
fn listing(volumes: Volumes<'_>) -> Result<Vec<(PathBuf, u64, Option<SystemTime>)>, StorageError> {
    let mut files = Vec::new();
    for dir in volumes.each().map(|dir| dir.join(LEVEL)) {
        for path in names(&dir)?.into_iter().map(|name| dir.join(name)) {
            files.extend(metadata(&path)?.map(|file| (path, file.len(), file.modified().ok())));
        }
    }
    Ok(files)
}

fn refuse(path: &Path, why: &str) -> ConversionError {
    ConversionError::Usage(format!("{}: {why}", path.display()))
}

/// Adds to the importer's message what failed, and whose options it names.
fn explain(error: ConversionError) -> ConversionError {
    let why = error.to_string();
    let options =
        if why.contains(" --") && !why.contains("corral-tool") { " (options of `corral-tool import`)" } else { "" };
    ConversionError::Failed(format!("cannot import the data of Apache ZooKeeper: {why}{options}"))
}
