//! Purges old snapshots according to the free space, and says how much of the log may go with them.
//!
//! The volumes should always have space for the next snapshot and the next segments. If they have less, fewer snapshots
//! are retained than configured, as far as that helps, down to one. Purging writes nothing, so it works on a full
//! volume.
//!
//! **Invariant**: no part of the current history is deleted before the newest snapshot has been read back intact.
//!
//! **Not here**: when this runs, early snapshots, and the release of the log (the server).

use super::adoption;
use super::retention::retain;
use super::superseded;
use crate::disk::removal;
use crate::error::StorageError;
use crate::history::start::restore::restore;
use crate::snapshot::writer::SnapshotOptions;
use crate::snapshot::{self, reader};
use crate::txnlog::segment;
use corral_proto::Zxid;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What a purge must know about its server.
#[derive(Clone, Debug, Default)]
pub struct PurgeOrder {
    /// `autopurge.snapRetainCount`.
    pub keep: usize,
    /// The newest snapshot that the server has written or read. Later ones replace nothing.
    pub newest: Zxid,
    /// Snapshots that are known to be corrupt.
    pub damaged: Vec<PathBuf>,
    /// The expected size of the next snapshot in bytes.
    pub snapshot_bytes: u64,
    /// The last snapshot has failed for lack of space, so it needs more than is free.
    pub lacked_space: bool,
    pub log_dir: PathBuf,
    /// The last transaction and the size of each full segment.
    pub segments: Vec<(Zxid, u64)>,
    /// Segments with lower numbers have been released.
    pub first_segment: u32,
    /// The free bytes that the log should have.
    pub log_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    /// The retained snapshots do not need the log up to this zxid.
    pub release_log_upto: Option<Zxid>,
    /// The bytes that the purge and that release free.
    pub freed: u64,
    /// How far the log can grow afterwards before space is short.
    pub headroom: u64,
    /// The log must delete its unused files instead of keeping them for reuse.
    pub needs_spares: bool,
    /// The log and the snapshots are on one volume.
    pub is_shared: bool,
    /// There is space for a snapshot of the expected size.
    pub fits_snapshot: bool,
}

/// Bytes on the volume of the snapshots, and on that of the log.
#[derive(Clone, Copy, Debug)]
struct Space {
    snapshots: u64,
    log: u64,
}

/// The free space after a purge, less what is needed. A shared volume counts as that of the log.
#[derive(Clone, Copy, Debug)]
struct Balance {
    snapshots: i128,
    log: i128,
}

impl Balance {
    /// The bytes that are missing on both volumes together.
    fn deficit(self) -> i128 {
        -(self.snapshots.min(0) + self.log.min(0))
    }
}

fn balance(free: Space, freed: Space, needed: Space, is_shared: bool) -> Balance {
    let snapshots = i128::from(freed.snapshots) - i128::from(needed.snapshots);
    let log = i128::from(free.log) + i128::from(freed.log) - i128::from(needed.log);
    if is_shared {
        Balance { snapshots: 0, log: log + snapshots }
    } else {
        Balance { snapshots: i128::from(free.snapshots) + snapshots, log }
    }
}

/// The largest number of snapshots, up to `most`, with which the least space is missing.
fn affordable(most: usize, balance: impl Fn(usize) -> Balance) -> usize {
    (1..=most).rev().min_by_key(|keep| balance(*keep).deficit()).unwrap_or(most)
}

/// Deletes the snapshots in `options.dir` that are not retained, and the [`superseded`] histories that have expired. If
/// the newest snapshot is corrupt, it deletes nothing and fails.
pub fn purge(options: &SnapshotOptions, order: &PurgeOrder) -> Result<Purged, StorageError> {
    let device = |dir: &Path| fs::metadata(dir).map(|dir| dir.dev()).ok();
    let is_shared = device(&options.dir) == device(&order.log_dir);

    let free_space = |dir: &Path| options.files.room(dir).map_err(StorageError::io("read the free space of", dir));
    let spare = spare_bytes(order);
    let free = Space { snapshots: free_space(&options.dir)?, log: free_space(&order.log_dir)?.saturating_add(spare) };

    let failed_with = if order.lacked_space { free.snapshots.saturating_add(1) } else { 0 };
    let needed = Space { snapshots: order.snapshot_bytes.max(failed_with), log: order.log_bytes };
    let is_short = balance(free, Space { snapshots: 0, log: 0 }, needed, is_shared).deficit() > 0;

    // The spare and superseded histories go first. They may share files, so the free space is measured again.
    let copies_kept = if is_short { 0 } else { order.keep };
    let deleted_spare = if is_short { snapshot::spare::delete(&*options.files, &options.dir) } else { false };
    if deleted_spare || superseded::expire(&*options.files, &options.dir, &order.log_dir, copies_kept) {
        return purge(options, &PurgeOrder { snapshot_bytes: needed.snapshots, lacked_space: false, ..order.clone() });
    }

    let mut snapshots = snapshot::list(&options.dir)?;
    snapshots.retain(|(start, path)| *start <= order.newest && !order.damaged.contains(path));
    let sizes: Vec<u64> = snapshots.iter().map(|(_, path)| fs::metadata(path).map_or(0, |file| file.len())).collect();

    let most = order.keep.min(snapshots.len() + 1);
    let keep = affordable(most, |keep| balance(free, freed_space(order, &snapshots, &sizes, keep), needed, is_shared));
    let (old, release_log_upto) = retain(&snapshots, &[], keep);
    let freed = freed_space(order, &snapshots, &sizes, keep);

    if keep < most || !old.is_empty() {
        let (_, newest) = &snapshots[0];
        let file = File::open(newest).map_err(StorageError::io("open the snapshot", newest))?;
        reader::check(newest, sizes[0], file)?;
    }

    if keep < most {
        let (dir, free_bytes) =
            if free.log < needed.log { (&order.log_dir, free.log) } else { (&options.dir, free.snapshots) };
        tracing::warn!(
            "disk space is short, so only {keep} of {} snapshots and the log after them are retained; {} has {} MiB \
             free. Enlarge the volume",
            order.keep,
            dir.display(),
            free_bytes >> 20
        );
    }

    for (_, path) in old.iter().rev() {
        // An unlink needs no space, while the rename of an incremental deletion may.
        let deleted = if is_short { options.files.remove(path) } else { removal::remove(&*options.files, path) };
        deleted.map_err(StorageError::io("delete the snapshot", path))?;
    }

    let headroom = balance(free, freed, needed, is_shared).log.clamp(0, u64::MAX.into()) as u64;
    let headroom = headroom.saturating_add(if is_shared { snapshot::spare::bytes(&options.dir) } else { 0 });
    let fits_snapshot = free.snapshots.saturating_add(freed.snapshots) >= order.snapshot_bytes;
    let needs_spares = is_shared && headroom < spare + freed.log;
    Ok(Purged {
        release_log_upto,
        freed: freed.snapshots + freed.log,
        headroom,
        needs_spares,
        is_shared,
        fits_snapshot,
    })
}

/// The space that is freed if only the newest `keep` of `snapshots`, which have these `sizes`, are retained.
fn freed_space(order: &PurgeOrder, snapshots: &[(Zxid, PathBuf)], sizes: &[u64], keep: usize) -> Space {
    let mut freed = Space { snapshots: sizes.iter().skip(keep).sum(), log: 0 };
    if let Some((oldest_kept, _)) = snapshots.get(keep - 1)
        && order.damaged.is_empty()
    {
        let covered = order.segments.iter().filter(|(last, _)| last <= oldest_kept);
        freed.log = covered.map(|(_, bytes)| bytes).sum();
    }
    freed
}

/// Shrinks a closed history to one snapshot of its last state, to make space for a leader's snapshot. That needs the
/// memory for a second tree. The caller must have recorded that the newest snapshot may hold uncommitted transactions.
/// The history has all its transactions even after an error.
pub fn collapse(options: &SnapshotOptions, log: &Path, wall_ms: i64) -> Result<(), StorageError> {
    for spare in fs::read_dir(log).into_iter().flatten().flatten().filter(is_spare) {
        options.files.remove(&spare.path()).map_err(StorageError::io("delete", &spare.path()))?;
    }
    if adoption::is_unfinished(&options.dir) || segment::list(log)?.len() <= 1 {
        return Ok(());
    }

    tracing::warn!("disk space is short, so the log in {} is replaced by a snapshot", log.display());
    let restored = restore(&options.dir, log, 0, |_| ())?;
    adoption::adopt(options, log, &restored.tree.into(), wall_ms)
}

fn is_spare(entry: &fs::DirEntry) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(b"spare-")
}

/// The bytes of the log's files that wait for their reuse or deletion.
fn spare_bytes(order: &PurgeOrder) -> u64 {
    let is_unused = |entry: &fs::DirEntry| match segment::parse_name(&entry.path()) {
        Some((number, _)) => number < order.first_segment,
        None => is_spare(entry),
    };
    let entries = fs::read_dir(&order.log_dir).into_iter().flatten().flatten();
    entries.filter(is_unused).filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of three snapshots stay. Each has 100 bytes and `log` bytes of log, and the log needs 20 bytes.
    fn kept(free: Space, log: u64, is_shared: bool) -> usize {
        let needed = Space { snapshots: 100, log: 20 };
        let freed = |keep| Space { snapshots: (3 - keep as u64) * 100, log: (3 - keep as u64) * log };
        affordable(3, |keep| balance(free, freed(keep), needed, is_shared))
    }

    #[test]
    fn no_more_snapshots_are_purged_than_the_space_requires() {
        let shared = |free| kept(Space { snapshots: free, log: free }, 10, true);
        assert_eq!([u64::MAX, 120, 119, 10, 9].map(shared), [3, 3, 2, 2, 1]);

        let separate = |snapshots, log| kept(Space { snapshots, log }, 10, false);
        assert_eq!([separate(100, 20), separate(99, 20), separate(100, 10), separate(100, 0)], [3, 2, 2, 1]);
        assert_eq!(kept(Space { snapshots: 100, log: 0 }, 0, false), 3, "deleting snapshots would not help the log");
    }
}
