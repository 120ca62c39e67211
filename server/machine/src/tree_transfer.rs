//! The two ends of a snapshot on a link, in whichever format the learner takes.
//!
//! **Invariant**: the formats differ in their first bytes. ZooKeeper's begins with the number of sessions, and no tree
//! has as many as the magic of a snapshot file would mean.
//!
//! **Not here**: the formats ([`crate::streaming`], [`corral_engine::snapshot::transfer`]), threads and sockets.

use crate::streaming::{SnapshotDecoder, SnapshotEncoder};
use corral_engine::snapshot::format::{Header, MAGIC};
use corral_engine::snapshot::fuzzy_range::{FuzzyEnd, FuzzyRange};
use corral_engine::snapshot::received::ReceivedSnapshot;
use corral_engine::snapshot::transfer::{SnapshotLoader, SnapshotSender};
use corral_engine::{StorageError, Tree};
use corral_proto::Zxid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TreeFormat {
    /// ZooKeeper's stream. See [`SnapshotEncoder::with_fuzzy_end`].
    Stream { names_fuzzy_end: bool },
    /// The blocks of a snapshot file.
    Blocks,
}

pub enum TreeSender {
    Stream(SnapshotEncoder),
    Blocks(Box<SnapshotSender>),
}

impl TreeSender {
    /// Starts to send `tree`. See [`SnapshotSender::new`].
    pub fn new(format: TreeFormat, tree: &Tree, header: Header, block_bytes: usize, out: &mut Vec<u8>) -> TreeSender {
        match format {
            TreeFormat::Stream { names_fuzzy_end } => {
                TreeSender::Stream(SnapshotEncoder::new(tree, header.start, out).with_fuzzy_end(names_fuzzy_end))
            }
            TreeFormat::Blocks => TreeSender::Blocks(Box::new(SnapshotSender::new(tree, header, block_bytes))),
        }
    }

    /// Reads up to `limit` nodes, or about `bytes` bytes, and appends what is ready to `out`. It drops `tree`, which
    /// may be a lock's guard, before it compresses. Returns false after the last node.
    pub fn step(
        &mut self,
        tree: impl std::ops::Deref<Target = Tree>,
        limit: usize,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, StorageError> {
        match self {
            TreeSender::Stream(encoder) => Ok(encoder.step(&tree, limit, bytes, out)),
            TreeSender::Blocks(sender) => {
                let has_more = sender.step(&tree, limit, bytes);
                drop(tree);
                sender.flush(out).map(|()| has_more)
            }
        }
    }

    /// How much of the uncompressed tree has been read, after `sent` bytes of output.
    pub fn progress(&self, sent: u64) -> u64 {
        match self {
            TreeSender::Stream(_) => sent,
            TreeSender::Blocks(sender) => sender.raw_bytes(),
        }
    }
}

pub struct TreeReceiver {
    start: Zxid,
    /// Known once the first bytes have arrived.
    has_blocks: Option<bool>,
    stream: SnapshotDecoder,
    pub blocks: SnapshotLoader,
    pub file: ReceivedSnapshot,
}

impl TreeReceiver {
    /// Expects the snapshot of `start`, with the limit and the seed of [`SnapshotLoader::new`].
    pub fn new(start: Zxid, piece_max: usize, seed: u64, file: ReceivedSnapshot) -> TreeReceiver {
        let stream = SnapshotDecoder::new(start, piece_max, seed);
        TreeReceiver { start, has_blocks: None, stream, blocks: SnapshotLoader::new(start, piece_max, seed), file }
    }

    /// Takes as much of `bytes` as possible, and returns how much that is. Pass the rest again, with more data after
    /// it.
    pub fn take(&mut self, bytes: &[u8]) -> Result<usize, String> {
        self.has_blocks = self.has_blocks.or(bytes.first_chunk().map(|first| first == MAGIC));
        match self.has_blocks {
            None => Ok(0),
            Some(true) => self.blocks.take(bytes, &mut self.file),
            Some(false) => self.stream.take_into(bytes, &mut self.file),
        }
    }

    pub fn is_complete(&self) -> bool {
        self.stream.is_complete() || self.blocks.footer().is_some()
    }

    /// The fuzzy range of this snapshot from the leader of `epoch`. `None` if it is known to be empty.
    pub fn fuzzy_range(&self, epoch: u32) -> Option<FuzzyRange> {
        let end = match self.blocks.footer().map(|footer| footer.end).or(self.stream.fuzzy_end) {
            Some(end) if end <= self.start => return None,
            Some(end) => FuzzyEnd::At(end),
            None => FuzzyEnd::InEpoch(epoch),
        };
        Some(FuzzyRange { start: self.start, end })
    }

    /// The tree of a complete snapshot, and its file, which lacks only the footer.
    pub fn finish(self) -> (Tree, ReceivedSnapshot) {
        (if self.has_blocks == Some(true) { self.blocks.finish() } else { self.stream.finish() }, self.file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::streaming::tests::{apply, create, small};
    use corral_engine::snapshot::format::Compression;
    use corral_engine::snapshot::reader;
    use corral_engine::snapshot::writer::SnapshotOptions;
    use corral_proto::{AclList, Txn};
    use corral_testkit::contents;

    const ZOOKEEPER: TreeFormat = TreeFormat::Stream { names_fuzzy_end: false };
    const NAMED: TreeFormat = TreeFormat::Stream { names_fuzzy_end: true };

    fn options(dir: &tempfile::TempDir) -> SnapshotOptions {
        let files = corral_engine::disk::files::real();
        SnapshotOptions { files, dir: dir.path().to_owned(), compression: Compression::Zstd, rate_limit: 0 }
    }

    /// Sends `tree`, and calls `change` after the first two nodes.
    fn send(format: TreeFormat, tree: &mut Tree, change: impl FnOnce(&mut Tree)) -> Vec<u8> {
        let mut bytes = Vec::new();
        let header = Header { start: tree.last_applied(), wall_ms: 7, compression: Compression::Zstd };
        let mut sender = TreeSender::new(format, tree, header, 64 << 10, &mut bytes);
        sender.step(&*tree, 2, 1 << 20, &mut bytes).unwrap();
        change(tree);
        while sender.step(&*tree, 1, 1, &mut bytes).unwrap() {}
        bytes
    }

    fn receiver(start: Zxid, options: &SnapshotOptions) -> TreeReceiver {
        TreeReceiver::new(start, 1 << 20, 2, ReceivedSnapshot::new(options, start, 0))
    }

    #[test]
    fn the_received_tree_and_its_file_equal_the_sent_tree_for_any_chunk_size() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(&dir);
        let mut tree = small();
        for zxid in 5..5000 {
            apply(&mut tree, zxid, create(&format!("/b/{zxid:0200}"), AclList::OPEN, zxid as i32));
        }

        let start = tree.last_applied();
        for (format, end) in [(ZOOKEEPER, Some(FuzzyEnd::InEpoch(3))), (NAMED, None), (TreeFormat::Blocks, None)] {
            let bytes = [send(format, &mut tree, |_| ()), b"next packet".to_vec()].concat();
            for chunk in [7, bytes.len()] {
                let mut receiver = receiver(start, &options);
                if chunk == 7 {
                    receiver.blocks.start_threads();
                }
                let mut have = 0;
                let mut used = 0;
                while !receiver.is_complete() {
                    have = (have + chunk).min(bytes.len());
                    used += receiver.take(&bytes[used..have]).unwrap();
                }
                assert_eq!(&bytes[used..], b"next packet");
                assert_eq!(receiver.fuzzy_range(3).map(|range| range.end), end);

                let (arrived, mut file) = receiver.finish();
                file.finish(arrived.digest());
                let (stored, _) = reader::load(&dir.path().join("received.new"), 3, |_| ()).unwrap();
                for got in [arrived, stored] {
                    assert_eq!(contents(&got), contents(&tree));
                    assert_eq!(
                        (got.sessions(), got.last_applied(), got.ephemeral_count()),
                        (tree.sessions(), start, 1)
                    );
                }
            }
        }
    }

    #[test]
    fn changes_during_the_transfer_follow_as_transactions() {
        let dir = tempfile::tempdir().unwrap();
        let later = [
            (5, Txn::Delete { path: "/b" }),
            (6, create("/b", AclList::READ_ONLY, 3)),
            (7, create("/b/c", AclList::OPEN, 1)),
            (8, Txn::SetAcl { path: "/a", acl: AclList::OPEN, version: 1 }),
            (9, Txn::SetData { path: "/a", data: None, version: 1 }),
        ];
        let change = |tree: &mut Tree| {
            for (zxid, txn) in later {
                apply(tree, zxid, txn);
            }
        };

        for format in [NAMED, TreeFormat::Blocks] {
            let mut tree = small();
            let bytes = send(format, &mut tree, change);
            let mut receiver = receiver(Zxid(4), &options(&dir));
            assert_eq!(receiver.take(&bytes), Ok(bytes.len()));
            assert_eq!(receiver.fuzzy_range(1), Some(FuzzyRange { start: Zxid(4), end: FuzzyEnd::At(Zxid(9)) }));

            let (mut arrived, _) = receiver.finish();
            change(&mut arrived);
            assert_eq!(contents(&arrived), contents(&tree));
        }
    }

    #[test]
    fn blocks_with_a_corrupt_byte_or_of_another_transaction_never_complete() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(&dir);
        let bytes = send(TreeFormat::Blocks, &mut small(), |_| ());
        assert!(receiver(Zxid(5), &options).take(&bytes).unwrap_err().contains("a snapshot of 0x5"));

        for at in 0..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 0x10;
            let mut receiver = receiver(Zxid(4), &options);
            assert!(receiver.take(&corrupt).is_err() || !receiver.is_complete(), "{at}");
        }
    }
}
