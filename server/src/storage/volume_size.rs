//! How much of a volume is available to a server, and whether that is enough. Other programs may use most of a volume.

use corral_engine::disk::filesystem::{free_bytes, volume_bytes};
use corral_engine::disk::stack::StorageStack;
use corral_engine::history::DataLayout;
use corral_engine::snapshot;
use corral_engine::txnlog::group::BATCH_BYTES;
use corral_machine::budget::Bounds;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Defaults are not scaled to less space than this, because a volume that is full at startup may be freed later.
const SCALED_MIN: u64 = 64 << 20;

fn is_same_volume(one: &Path, other: &Path) -> bool {
    fs::metadata(one).map(|dir| dir.dev()).ok() == fs::metadata(other).map(|dir| dir.dev()).ok()
}

/// The free bytes on the volume of `dir`, and those that the log and the snapshots take there. `None` if that is
/// unknown.
fn available(layout: &DataLayout, dir: &Path) -> Option<u64> {
    let own = [layout.snapshot_dir(), layout.log_dir()].into_iter().filter(|own| is_same_volume(own, dir));
    let files = own.flat_map(fs::read_dir).flatten().filter_map(|entry| entry.ok()?.metadata().ok());
    let bytes = free_bytes(dir).ok()?? + files.map(|file| file.len()).sum::<u64>();

    // With copy-on-write, the preallocated blocks of a segment stay allocated beside those that replace them.
    Some(if StorageStack::of(dir).is_btrfs_raid() { bytes / 2 } else { bytes })
}

/// The size in bytes to which the defaults of `preAllocSize` and `snapSizeLimitInKb` are scaled.
pub(super) fn for_defaults(layout: &DataLayout) -> Option<u64> {
    let dir = layout.log_dir();
    Some(available(layout, &dir)?.max(SCALED_MIN).min(volume_bytes(&dir)?))
}

fn newest_snapshot_bytes(dir: &Path) -> Option<u64> {
    let snapshots = snapshot::list(dir).ok()?;
    let (_, path) = snapshots.first()?;
    Some(path.metadata().ok()?.len())
}

/// Warns if a volume is so small that purging may not keep writes going, with requests of up to `request_bytes`.
pub(crate) fn check(layout: &DataLayout, segment_bytes: u64, request_bytes: u64) {
    let snapshots = layout.snapshot_dir();
    let log = layout.log_dir();
    let newest = newest_snapshot_bytes(&snapshots).unwrap_or(0);
    let batch = request_bytes.max(BATCH_BYTES as u64);
    let needs = if is_same_volume(&snapshots, &log) {
        vec![(&log, Bounds::volume_min(newest.max(batch), segment_bytes))]
    } else {
        vec![(&snapshots, Bounds::volume_min(newest, 0)), (&log, Bounds::volume_min(batch, segment_bytes))]
    };

    for (dir, needed) in needs {
        if let Some(available) = available(layout, dir)
            && available < needed
        {
            tracing::warn!(
                "{}: this server needs {} MiB on this volume, but only {} MiB are free or its own, so writes may block. Enlarge the \
                 volume, or lower preAllocSize or jute.maxbuffer",
                dir.display(),
                needed.div_ceil(1 << 20),
                available >> 20
            );
        }
    }
}
