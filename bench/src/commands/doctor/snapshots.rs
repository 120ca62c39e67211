//! Writes snapshots as a server does, one after the other, while something else is measured.
//!
//! **Invariants**: the snapshots lie in a directory of their own that is removed at the end. At most two exist at a
//! time.

#![expect(clippy::disallowed_methods, reason = "snapshots are written by a thread of their own")]

use corral_engine::Tree;
use corral_engine::disk::{files, removal};
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_measure::host::scratch::ScratchDir;
use corral_measure::random;
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use corral_server::config::Config;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

/// Size of a snapshot: nodes with random data, because compression would make other data small.
const NODES: i64 = 512;
const NODE_BYTES: usize = 64 << 10;

/// Calls `measure` while a thread writes snapshots to the server's `dataDir`, with its compression and its rate. Fails
/// if one could not be written.
pub(super) fn beside<T>(config: &Config, measure: impl FnOnce() -> T) -> Result<T, String> {
    let dir = ScratchDir::make(&config.data_dir, "doctor-")?;
    let options = SnapshotOptions {
        files: files::real(),
        dir: dir.path().to_owned(),
        compression: config.snapshots.compression,
        rate_limit: config.snapshots.rate_limit,
    };

    let stop = Arc::new(AtomicBool::new(false));
    let is_over = stop.clone();
    let thread = thread::Builder::new().name("snapshots".into()).spawn(move || write_snapshots(&options, &is_over));
    let thread = thread.map_err(|error| format!("cannot write snapshots to {}: {error}", config.data_dir.display()))?;

    let measured = measure();
    stop.store(true, Relaxed);
    thread.join().expect("the snapshot thread does not panic")?;
    Ok(measured)
}

fn write_snapshots(options: &SnapshotOptions, stop: &AtomicBool) -> Result<(), String> {
    let tree = RwLock::new(Tree::new(1));
    let mut last = None;

    // Each snapshot has one more node than the last one. So it has another name, and both exist for a moment,
    // as in a server.
    for zxid in 1.. {
        put_node(&mut tree.write(), zxid);
        if zxid < NODES {
            continue;
        }

        let taken = take(options, &tree, 0, stop).map_err(|error| error.to_string())?;
        let Some(taken) = taken else { break };
        if let Some(before) = last.replace(taken.path) {
            removal::remove(&*options.files, &before).map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

fn put_node(tree: &mut Tree, zxid: i64) {
    let mut data = vec![0; NODE_BYTES];
    random::fill(&mut data, zxid as u64);
    let path = format!("/{zxid}");
    let create = CreateTxn {
        path: &path,
        data: Some(&data),
        acl: AclList::OPEN,
        ephemeral: false,
        parent_cversion: zxid as i32,
    };
    let header = TxnHeader { session: SessionId(1), cxid: Xid(1), zxid: Zxid(zxid), time_ms: 0 };
    tree.apply(&TxnEntry { header, txn: Txn::Create(create), digest: None }, None);
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_server::config::{self, Defaults};
    use corral_testkit::wait_until;
    use std::fs;

    #[test]
    fn snapshots_are_written_until_the_end_and_removed() {
        let dir = corral_testkit::temp_dir();
        let setting = format!("dataDir={}", dir.path().display());
        let (config, _) = config::load(None, &[setting], &Defaults { cores: 1 }).unwrap();
        let snapshots = || {
            let folders = fs::read_dir(dir.path()).unwrap().flatten();
            folders.flat_map(|folder| fs::read_dir(folder.path()).into_iter().flatten().flatten()).count()
        };
        beside(&config, || wait_until("a snapshot is begun", || snapshots() > 0)).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
