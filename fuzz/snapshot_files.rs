//! Reads small snapshot files that an input has changed. No input may make the reader panic, and a changed file is
//! accepted only if the input has also repaired its checksums.
//!
//! **Not here**: the memory cap. The fuzzer (`snapshot.rs`) has a limited address space, and
//! `engine/tests/integration/snapshot_corruption.rs` measures the allocations of seeded inputs.

use corral_engine::Tree;
use corral_engine::disk::files::real;
use corral_engine::snapshot::format::{BlockHeader, Compression, Header};
use corral_engine::snapshot::reader;
use corral_engine::snapshot::writer::{SnapshotOptions, take};
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use parking_lot::RwLock;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

/// The snapshot of one small tree, in every compression.
pub(crate) struct Originals {
    files: [Vec<u8>; Compression::ALL.len()],
    path: PathBuf,
}

impl Originals {
    /// Writes the snapshots. The changed files will be in `dir`, too.
    pub(crate) fn write(dir: &Path) -> Originals {
        let tree = RwLock::new(tree(5, b"value"));
        let files = Compression::ALL.map(|compression| snapshot(dir, &tree, compression));
        Originals { files, path: dir.join("changed") }
    }

    /// The first byte of `input` chooses the compression, and the second one whether the checksums are repaired. Each
    /// further three bytes are an offset and the bits to flip there.
    pub(crate) fn read_changed(&self, input: &[u8]) {
        let [compression, flags, flips @ ..] = input else { return };
        let original = &self.files[usize::from(*compression) % self.files.len()];
        let repairs = flags & 1 == 1;

        let mut bytes = original.clone();
        for &[high, low, bits] in flips.as_chunks::<3>().0 {
            bytes[usize::from(u16::from_be_bytes([high, low])) % original.len()] ^= bits;
        }
        if repairs {
            repair_checksums(&mut bytes);
        }

        fs::write(&self.path, &bytes).expect("the directory is writable");
        let is_checked = reader::check(&self.path, bytes.len() as u64, &bytes[..]).is_ok();
        let is_loaded = reader::load(&self.path, 1, |_| ()).is_ok();
        assert!(is_checked || !is_loaded, "a file with an invalid block was loaded");
        assert!(repairs || is_loaded == (bytes == *original), "exactly the unchanged file must be loaded");
    }
}

/// A tree with one session, and this many nodes beside the built-in ones.
pub(crate) fn tree(nodes: i32, data: &[u8]) -> Tree {
    let mut tree = Tree::new(1);
    let mut apply = |txn: Txn<'_>| {
        let zxid = Zxid(tree.last_applied().0 + 1);
        let header = TxnHeader { session: SessionId(7), cxid: Xid(1), zxid, time_ms: 1000 };
        tree.apply(&TxnEntry { header, txn, digest: None }, None);
    };

    apply(Txn::CreateSession { timeout_ms: 4000 });
    for number in 1..=nodes {
        let path = format!("/n{number}");
        let ephemeral = number % 2 == 0;
        let acl = if ephemeral { AclList::READ_ONLY } else { AclList::OPEN };
        apply(Txn::Create(CreateTxn { path: &path, data: Some(data), acl, ephemeral, parent_cversion: number }));
    }
    tree
}

/// The bytes of a snapshot of `tree`, which is written in `dir`.
pub(crate) fn snapshot(dir: &Path, tree: &RwLock<Tree>, compression: Compression) -> Vec<u8> {
    let options = SnapshotOptions { files: real(), dir: dir.to_owned(), compression, rate_limit: 0 };
    let taken = take(&options, tree, 0, &AtomicBool::new(false)).expect("the directory is writable");
    fs::read(taken.expect("it is not cancelled").path).expect("the snapshot is readable")
}

/// Makes the checksums of the blocks valid, as far as their headers can be followed.
pub(crate) fn repair_checksums(file: &mut [u8]) {
    let Ok((_, mut crc)) = Header::decode(file) else { return };
    let mut rest = &mut file[Header::LEN..];

    while let Some((encoded, after)) = rest.split_first_chunk_mut() {
        let Ok(header) = BlockHeader::parse(encoded) else { return };
        let Some((stored, after)) = after.split_at_mut_checked(header.stored_len as usize) else { return };
        crc = header.checksum(stored, crc);
        *encoded = BlockHeader { crc, ..header }.encode();
        rest = after;
    }
}
