//! The two trees of a load, and the paths of their nodes.
//!
//! ```text
//! flat   ROOT/00000/00042
//! deep   ROOT/<table>/shard_01/replicas/replica_07/parts/202604_0815042_0815042_0
//! ```
//!
//! The deep tree has the shape of ClickHouse's replication metadata. Each table has ten directories of 100 keys.
//! Consecutive keys belong to different directories, so all directories grow at the same time while the tree is filled.
//!
//! **Invariants**: a path is computed from the number of its key, so memory does not grow with the tree. All keys of a
//! tree have paths of the same length. In the deep tree, the table's name pads them to [`PATH_BYTES`], so that the
//! length does not depend on the session id in the root's name.
//!
//! **Not here**: which keys a request uses ([`super::generator`]).

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

pub const KEYS_MAX: usize = 100_000_000;
/// Keys in a directory of the flat tree. A server can list that many children in one reply.
const FLAT_DIRECTORY: usize = 100_000;
const DEEP_DIRECTORY: usize = 100;
const REPLICAS: usize = 10;
pub(super) const TABLE_KEYS: usize = REPLICAS * DEEP_DIRECTORY;
/// The length of a key's path in the deep tree, unless the root is unusually short or long.
pub(super) const PATH_BYTES: usize = 115;
/// The part of that path after the table's name. The zeros are replaced by digits.
const BELOW_TABLE: &str = "/shard_01/replicas/replica_00/parts/202600_0000000_0000000_0";

/// The shape of the tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Layout {
    /// Short paths, with up to 100,000 keys below one parent.
    #[default]
    Flat,
    /// Paths of 115 bytes and eight levels, with 100 keys below each parent.
    Deep,
}

/// The paths of one tree. A *directory* is a parent of keys.
#[derive(Debug)]
pub(super) struct Paths {
    layout: Layout,
    pub root: String,
    pub keys: usize,
    directories: usize,
    table_digits: usize,
}

impl Paths {
    /// A tree of `keys` keys below `root`. The deep tree is rounded up to whole tables.
    pub(super) fn new(layout: Layout, root: &str, keys: usize) -> Paths {
        let (keys, per_directory) = match layout {
            Layout::Flat => (keys, FLAT_DIRECTORY),
            Layout::Deep => (keys.next_multiple_of(TABLE_KEYS), DEEP_DIRECTORY),
        };
        let table_digits = PATH_BYTES.saturating_sub(root.len() + 1 + BELOW_TABLE.len()).clamp(16, 32);
        Paths { layout, root: root.to_owned(), keys, directories: keys.div_ceil(per_directory), table_digits }
    }

    pub(super) fn put_directory(&self, key: usize, path: &mut Vec<u8>) {
        self.put_key(key, path);
        path.truncate(path.iter().rposition(|byte| *byte == b'/').expect("a key has a parent"));
    }

    pub(super) fn put_key(&self, key: usize, path: &mut Vec<u8>) {
        path.clear();
        path.extend_from_slice(self.root.as_bytes());
        if self.layout == Layout::Flat {
            let mut rest = *b"/00000/00000";
            put_decimal(&mut rest[1..6], key / FLAT_DIRECTORY);
            put_decimal(&mut rest[7..], key % FLAT_DIRECTORY);
            path.extend_from_slice(&rest);
            return;
        }

        let leaf = key / self.directories;
        let directory = key % self.directories;

        // The first 16 digits are unique, because the hash is a bijection.
        let first = hash((directory / REPLICAS) as u64);
        let mut table = [0; 32];
        for (digits, bits) in table.chunks_exact_mut(16).zip([first, hash(first)]) {
            for (nth, digit) in digits.iter_mut().enumerate() {
                *digit = b"0123456789abcdef"[(bits >> (4 * nth)) as usize & 15];
            }
        }
        path.push(b'/');
        path.extend_from_slice(&table[..self.table_digits]);

        let start = path.len();
        path.extend_from_slice(BELOW_TABLE.as_bytes());
        // A part of a ClickHouse table is named after its month and its range of block numbers.
        let block = (hash(directory as u64) % 1_000_000) as usize + leaf;
        let rest = &mut path[start..];
        put_decimal(&mut rest[27..29], directory % REPLICAS);
        put_decimal(&mut rest[40..42], 1 + leaf % 12);
        put_decimal(&mut rest[43..50], block);
        rest.copy_within(43..50, 51);
    }

    /// The path of `key`, for callers that may allocate.
    pub(super) fn key(&self, key: usize) -> String {
        let mut path = Vec::with_capacity(PATH_BYTES);
        self.put_key(key, &mut path);
        String::from_utf8(path).expect("digits are UTF-8")
    }

    /// Key number `nth` of the [`TABLE_KEYS`] keys that are in the same table of the deep tree as `key`.
    pub(super) fn in_same_table(&self, key: usize, nth: usize) -> usize {
        let first_directory = key % self.directories / REPLICAS * REPLICAS;
        nth / REPLICAS * self.directories + first_directory + nth % REPLICAS
    }

    /// The nodes between the root and the keys, parents first.
    pub(super) fn inner_nodes(&self) -> impl Iterator<Item = String> {
        (0..self.directories).flat_map(|directory| {
            // The number of its ancestors that no earlier directory has, including itself.
            let (first_key, levels) = match self.layout {
                Layout::Flat => (directory * FLAT_DIRECTORY, 1),
                Layout::Deep => (directory, if directory.is_multiple_of(REPLICAS) { 5 } else { 2 }),
            };
            let path = self.key(first_key);
            let ancestors = path.rmatch_indices('/').take(levels).map(|(end, _)| path[..end].to_owned());
            ancestors.collect::<Vec<_>>().into_iter().rev()
        })
    }
}

/// Fills `digits` with the last decimal digits of `number`.
#[inline]
fn put_decimal(digits: &mut [u8], number: usize) {
    let mut number = number as u32;
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// The output function of SplitMix64.
fn hash(number: u64) -> u64 {
    let bits = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const ROOT: &str = "/corral-bench/run-1002f3a00000001";

    fn parent(path: &str) -> &str {
        path.rsplit_once('/').unwrap().0
    }

    #[test]
    fn the_deep_tree_has_unique_paths_and_parents_come_first() {
        let paths = Paths::new(Layout::Deep, ROOT, 2_001);
        let mut children = BTreeMap::from([(ROOT.to_owned(), 0)]);
        for path in paths.inner_nodes().chain((0..paths.keys).map(|key| paths.key(key))) {
            *children.get_mut(parent(&path)).expect("the parent exists") += 1;
            assert_eq!(children.insert(path, 0), None);
        }
        assert_eq!((paths.keys, children.len()), (3_000, 1 + 3 * 1_023));
        for key in 0..paths.keys {
            let path = paths.key(key);
            assert_eq!((path.len(), path.matches('/').count(), children[parent(&path)]), (115, 8, 100), "{path}");
            assert_ne!(parent(&path), parent(&paths.key((key + 1) % paths.keys)));
        }
    }

    #[test]
    fn the_length_of_a_deep_path_does_not_depend_on_the_session_id_or_the_size() {
        for root in ["/corral-bench/run-1002f3a0001", "/corral-bench/run-ff002f3a00000001"] {
            let path = Paths::new(Layout::Deep, root, 100_000_000).key(99_999_999);
            assert!(path.len() == 115, "{path}");
            assert!(path.contains("/shard_01/replicas/replica_09/parts/202604_"), "{path}");
        }
    }

    #[test]
    fn the_keys_of_a_table_are_found_from_any_of_them() {
        let paths = Paths::new(Layout::Deep, ROOT, 3_000);
        let table = |key: &usize| paths.key(*key).split("/shard").next().unwrap().to_owned();
        let expected: Vec<usize> = (0..3_000).filter(|key| table(key) == table(&1_234)).collect();
        assert_eq!((0..TABLE_KEYS).map(|nth| paths.in_same_table(1_234, nth)).collect::<Vec<_>>(), expected);
    }
}
