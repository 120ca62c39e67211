//! Logs the progress and the remaining time of a restore: at startup, after a truncation, and after an incomplete
//! snapshot from the leader.
//!
//! **Not here**: the restore itself ([`corral_engine::history::restore`]).

use crate::progress::ProgressTimer;
use corral_engine::history::restore::Progress;
use corral_engine::snapshot;
use corral_engine::snapshot::reader::ReadProgress;
use corral_engine::txnlog::recovery::estimate_records_after;
use corral_proto::Zxid;
use std::path::PathBuf;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Returns the progress callback for a restore from the log in `log_dir`.
pub(crate) fn logger(log_dir: PathBuf) -> impl FnMut(Progress<'_>) + Send {
    let mut timer = ProgressTimer::start(INTERVAL);
    let mut from = Zxid::ZERO;
    let mut is_replaying = false;
    let mut estimate = None;

    move |progress| match progress {
        Progress::Snapshot(path, ReadProgress { bytes: 0, .. }) => {
            timer = ProgressTimer::start(INTERVAL);
            from = snapshot::start(path).unwrap_or(Zxid::ZERO);
            tracing::info!("Reading snapshot {}", path.display());
        }
        Progress::Replayed(_) if !is_replaying => {
            timer = ProgressTimer::start(INTERVAL);
            is_replaying = true;
        }
        _ if !timer.is_due() => {}
        Progress::Snapshot(_, ReadProgress { bytes, of, nodes }) => {
            tracing::info!("read {nodes} nodes of the snapshot so far: {}", timer.describe(bytes, of));
        }
        Progress::Replayed(records) => {
            // The replay reads the same files, and reports an error in them.
            let total = *estimate.get_or_insert_with(|| estimate_records_after(&log_dir, from).unwrap_or(0));
            let left = timer.seconds_left(records, total);
            let total = total.max(records);
            tracing::info!("replayed {records} transactions of the log so far, of about {total}: about {left} s left");
        }
    }
}
