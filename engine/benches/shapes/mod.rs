//! The two trees that the benchmarks of the tree and of snapshots run on.
//!
//! The flat tree has all leaves below one parent. The deep tree resembles ClickHouse's: its leaves have paths of 115
//! bytes and eight levels, and its directories have 100 leaves each.
//!
//! **Invariant**: the directories of the deep tree grow at the same time, so siblings are not adjacent in memory.

use corral_engine::Tree;
use corral_proto::txn::CreateTxn;
use corral_proto::{AclList, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use std::hint::black_box;

const REPLICAS: usize = 10;
const DIRECTORY: usize = 100;

/// A tree, with the zxid of its last txn.
pub(crate) struct Grown {
    pub tree: Tree,
    zxid: i64,
}

impl Grown {
    pub(crate) fn apply(&mut self, txn: Txn<'_>) {
        self.zxid += 1;
        let header = TxnHeader { session: SessionId(7), cxid: Xid(1), zxid: Zxid(self.zxid), time_ms: self.zxid };
        black_box(self.tree.apply(&TxnEntry { header, txn, digest: None }, None));
    }

    pub(crate) fn create(&mut self, path: &str, data: &[u8]) {
        let acl = AclList::OPEN;
        self.apply(Txn::Create(CreateTxn { path, data: Some(data), acl, ephemeral: false, parent_cversion: -1 }));
    }
}

/// The paths of a tree, in the order of their creation.
pub(crate) struct Shape {
    pub name: &'static str,
    parents: Vec<String>,
    pub leaves: Vec<String>,
    /// The size of a leaf's data.
    pub data_len: usize,
}

impl Shape {
    pub(crate) fn flat(leaves: usize) -> Shape {
        let leaves = (0..leaves).map(|n| format!("/bench/n{n:010}")).collect();
        Shape { name: "flat", parents: vec!["/bench".to_owned()], leaves, data_len: 100 }
    }

    /// The number of leaves is rounded down to whole tables of 1,000.
    pub(crate) fn deep(leaves: usize) -> Shape {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut parents = vec!["/clickhouse".to_owned(), "/clickhouse/tables".to_owned()];
        let mut directories = Vec::new();
        for number in 0..leaves / (REPLICAS * DIRECTORY) {
            let table = format!("/clickhouse/tables/{:032x}{:04x}", rng.random::<u128>(), number % 0x1_0000);
            parents.extend(["", "/shard_01", "/shard_01/replicas"].map(|below| format!("{table}{below}")));
            for replica in 0..REPLICAS {
                let replica = format!("{table}/shard_01/replicas/replica_{replica:02}");
                let directory = format!("{replica}/parts");
                parents.extend([replica, directory.clone()]);
                directories.push((directory, rng.random_range(0..1_000_000_usize)));
            }
        }

        let leaves = (0..DIRECTORY).flat_map(|leaf| {
            directories.iter().map(move |(directory, first_block)| {
                let month = 1 + leaf % 12;
                let block = first_block + leaf;
                format!("{directory}/2026{month:02}_{block:07}_{block:07}_0")
            })
        });
        Shape { name: "deep", parents, leaves: leaves.collect(), data_len: 47 }
    }

    /// Builds the tree. Half of each leaf's data is random and the rest is zero, so that it compresses moderately.
    pub(crate) fn grow(&self) -> Grown {
        let mut grown = Grown { tree: Tree::new(1), zxid: 0 };
        for path in &self.parents {
            grown.create(path, b"");
        }

        let mut rng = SmallRng::seed_from_u64(2);
        let mut data = vec![0; self.data_len];
        for path in &self.leaves {
            rng.fill_bytes(&mut data[..self.data_len / 2]);
            grown.create(path, &data);
        }

        assert!(self.leaves.iter().all(|path| grown.tree.find(path).is_some()), "all leaves were created");
        grown
    }
}
