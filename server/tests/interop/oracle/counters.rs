//! Nodes whose versions and numbers of created children are close to the limits of their types. It would take a
//! billion writes to get there, so both servers start with a snapshot that has these nodes.
//!
//! **Not here**: what happens after the last number. Ours refuses sequential nodes then, and Apache's server
//! gives one number out several times (`docs/reference/compatibility.md`).

use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_engine::tree::image::{Builder, NodeImage};
use corral_engine::{Tree, disk};
use corral_machine::streaming::SnapshotEncoder;
use corral_proto::peer::snapshot::SIGNATURE;
use corral_proto::{AclList, SessionId, StatPersisted, Zxid};
use corral_testkit::connect;
use corral_testkit::ensemble::{Ensemble, Implementation};
use parking_lot::RwLock;
use std::path::Path;
use std::sync::atomic::AtomicBool;

/// The version of this node passes the largest number with 32 bits, and so does its `cversion`: clients see twice
/// the number of created children, less the number of children.
pub(crate) const WORN: &str = "/worn";
/// This node has three sequence numbers left.
pub(crate) const ALMOST_FULL: &str = "/almost-full";

/// Puts these nodes into the data directory of a server that is alone.
pub(crate) fn prepare(ensemble: &mut Ensemble, kind: &Implementation) {
    ensemble.start_all(kind);
    // The snapshot must be newer than the one of an empty tree. Two txns open and close a session.
    connect(&ensemble.addresses()).close().expect("the server is up");
    ensemble.kill(1);
    let tree = tree(Zxid(2));
    match kind {
        Implementation::Corral => write(&ensemble.dir(1).join("corral-snapshots"), tree),
        Implementation::Apache(_) => write_like_apache(&ensemble.dir(1).join("version-2"), &tree),
    }
}

fn tree(last: Zxid) -> Tree {
    let mut tree = Builder::new(0);
    let high = i32::MAX - 5;
    let stat = StatPersisted { version: high, aversion: high, ..StatPersisted::new(Zxid(1), 0, SessionId::NONE) };
    for (path, created) in [(WORN, (1 << 30) - 20), (ALMOST_FULL, i32::MAX - 3)] {
        let image = |created| NodeImage { data: None, acl: AclList::OPEN, stat: StatPersisted { created, ..stat } };
        tree.node(path, &image(created)).expect("a valid path");
        // Because of this child, the node cannot be deleted.
        tree.node(&format!("{path}/stays"), &image(0)).expect("a valid path");
    }
    tree.finish(last, last, None)
}

fn write(dir: &Path, tree: Tree) {
    let files = disk::files::real();
    let compression = Compression::None;
    let options = SnapshotOptions { files, dir: dir.to_owned(), compression, rate_limit: 0 };
    let taken = take(&options, &RwLock::new(tree), 0, &AtomicBool::new(false)).expect("the disk has room");
    assert!(taken.is_some());
}

/// Writes a snapshot file of Apache's: a header, the nodes as a leader sends them, and a seal.
fn write_like_apache(dir: &Path, tree: &Tree) {
    let mut file = b"ZKSN\0\0\0\x02".to_vec();
    file.extend((-1i64).to_be_bytes());
    let mut encoder = SnapshotEncoder::new(tree, tree.last_applied(), &mut file);
    while encoder.step(tree, usize::MAX, usize::MAX >> 1, &mut file) {}
    file.truncate(file.len() - 4 - SIGNATURE.len());
    file.extend(adler_32(&file).to_be_bytes());
    file.extend(b"\0\0\0\x01/");
    std::fs::write(dir.join(format!("snapshot.{:x}", tree.last_applied().0)), file).expect("the disk has room");
}

fn adler_32(bytes: &[u8]) -> u64 {
    let (a, b) = bytes.iter().fold((1, 0), |(a, b), byte| {
        let a = (a + u64::from(*byte)) % 65_521;
        (a, (a + b) % 65_521)
    });
    b << 16 | a
}
