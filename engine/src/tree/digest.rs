//! The digest of a tree, as Apache ZooKeeper computes it (`DigestCalculator`, version 2).
//!
//! Each node has a number: the CRC-32 of its path, its data and its stat. The digest is the sum of these
//! numbers. Nodes below `/zookeeper` are left out, because they differ between members (configuration, current
//! quota numbers).
//!
//! The number is stored with the node, so that a change only needs the new number. To store a checksum of path and data
//! instead was slower (703,000 instead of 735,000 writes/s). So is the crate crc-fast for such short inputs: 20 to 45
//! ns instead of 7 to 11.
//!
//! A leader puts its digest into each transaction. `DigestHistory` records where a tree's digest differs from its
//! leader's. After a difference, one of the two trees does not match the transactions. A [`Skew`] is no difference.
//!
//! **Not here**: the sum itself (`super::nodes`), and how a member reacts to a difference (the replica).

use super::skew::Skew;
use corral_proto::{StatPersisted, TreeDigest, Zxid};
use crc32fast::Hasher;
use std::collections::VecDeque;
use std::fmt;

/// Size in bytes of the stack buffer. Path, data and stat of a typical node fit.
const SHORT: usize = 256;

/// The digest number of the node at `path`. Zero if the node is not part of the digest.
pub fn number(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    if !counts(path) {
        return 0;
    }

    let path = path_bytes(path);
    let data = data.unwrap_or_default();
    let content = path.len() + data.len();

    let mut bytes = [0; SHORT];
    if content + StatPersisted::LEN > SHORT {
        let stat = stat_bytes(stat);
        let mut crc = Hasher::new();
        crc.update(path);
        crc.update(data);
        crc.update(&stat);
        return crc.finalize();
    }

    // The cost is mostly per call, not per byte, so one call over a joined buffer is faster than three. The
    // small numbers of the stat are written first: a CPU can read them as larger words only some time after
    // they were written.
    let bytes = &mut bytes[..content + StatPersisted::LEN];
    put_stat(stat, &mut bytes[content..]);
    bytes[..path.len()].copy_from_slice(path);
    bytes[path.len()..content].copy_from_slice(data);
    crc32fast::hash(bytes)
}

/// The part of a digest number that does not depend on the order of writes: the checksum of the path and the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContentChecksum(u32);

impl ContentChecksum {
    /// `None` if the node is not part of the digest.
    pub fn of(path: &str, data: Option<&[u8]>) -> Option<ContentChecksum> {
        counts(path).then(|| {
            let mut crc = Hasher::new();
            crc.update(path_bytes(path));
            crc.update(data.unwrap_or_default());
            ContentChecksum(crc.finalize())
        })
    }

    /// The [`number`] of the node.
    pub fn number(self, stat: &StatPersisted) -> u32 {
        let mut crc = Hasher::new_with_initial(self.0);
        crc.update(&stat_bytes(stat));
        crc.finalize()
    }
}

/// The path of the root counts as empty.
fn path_bytes(path: &str) -> &[u8] {
    if path == "/" { &[] } else { path.as_bytes() }
}

/// The digest number of the node at `path` after its stat has changed from `before` to `after`. `number` is the one
/// before the change.
///
/// It needs neither path nor data: checksums of equally long texts differ by the checksum of their difference, if that
/// starts at zero. What is equal in both, so all before the stat, is zero in the difference and does not count.
pub fn number_after(path: &str, number: u32, before: &StatPersisted, after: &StatPersisted) -> u32 {
    if !counts(path) {
        return 0;
    }

    let mut difference = stat_bytes(before);
    for (byte, other) in difference.iter_mut().zip(&stat_bytes(after)) {
        *byte ^= other;
    }

    // The hasher inverts the checksum at the start and at the end.
    let mut crc = Hasher::new_with_initial(!0);
    crc.update(&difference);
    number ^ !crc.finalize()
}

/// The digest that was stored with an image, if it is one. A tree whose digests are switched off stores zero.
pub(crate) fn of_image(stored: Option<TreeDigest>) -> Option<TreeDigest> {
    stored.filter(|digest| *digest != TreeDigest::default())
}

/// Returns true if the node at `path` is part of the digest.
fn counts(path: &str) -> bool {
    !path.starts_with("/zookeeper/")
}

fn stat_bytes(stat: &StatPersisted) -> [u8; StatPersisted::LEN] {
    let mut bytes = [0; StatPersisted::LEN];
    put_stat(stat, &mut bytes);
    bytes
}

/// Writes the stat in the order that Apache uses.
fn put_stat(stat: &StatPersisted, bytes: &mut [u8]) {
    bytes[0..8].copy_from_slice(&stat.czxid.0.to_be_bytes());
    bytes[8..16].copy_from_slice(&stat.mzxid.0.to_be_bytes());
    bytes[16..24].copy_from_slice(&stat.pzxid.0.to_be_bytes());
    bytes[24..32].copy_from_slice(&stat.ctime.to_be_bytes());
    bytes[32..40].copy_from_slice(&stat.mtime.to_be_bytes());
    bytes[40..44].copy_from_slice(&stat.version.to_be_bytes());
    bytes[44..48].copy_from_slice(&stat.created.to_be_bytes());
    bytes[48..52].copy_from_slice(&stat.aversion.to_be_bytes());
    bytes[52..].copy_from_slice(&stat.owner.0.to_be_bytes());
}

/// The digests of a tree and of its leader's tree differ after the same transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    pub zxid: Zxid,
    pub here: TreeDigest,
    pub leaders: TreeDigest,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Difference { zxid, here, leaders } = self;
        write!(f, "after transaction {zxid} the digest of this tree is {here}, but the leader's digest is {leaders}")
    }
}

/// One transaction in [`EVERY`] is recorded, and the newest [`REMEMBERED`] of these are kept, as in Apache's
/// servers. People compare them between members (four-letter word `hash`).
const EVERY: i64 = 128;
const REMEMBERED: usize = 1024;

/// Past digests of a tree, and the result of comparing them with the leader's.
#[derive(Debug, Default)]
pub(super) struct DigestHistory {
    past: VecDeque<(Zxid, TreeDigest)>,
    /// The first transaction of the current series of differences. `None` if the newest comparison found none.
    difference: Option<Difference>,
    differences: u64,
    /// The error of the leader's newest digest.
    pub(super) skew: Option<Skew>,
    /// The tree may hold parts of transactions that are yet to be applied, up to an unknown one.
    pub(super) is_fuzzy: bool,
    /// The tree is from an image, and has not had the leader's digest since. The file of an image that a leader has
    /// sent does not say how far it is fuzzy, so the differences before the first agreement do not count once that has
    /// come.
    pub(super) is_unconfirmed: bool,
}

impl DigestHistory {
    /// Records that the tree has the digest `here` after transaction `zxid`. Compares it with the leader's
    /// digest, if that is known. The caller has updated the skew.
    pub(super) fn record(&mut self, zxid: Zxid, here: TreeDigest, leaders: Option<TreeDigest>) {
        if zxid.0 % EVERY == 0 {
            self.past.push_back((zxid, here));
            if self.past.len() > REMEMBERED {
                self.past.pop_front();
            }
        }

        let Some(leaders) = leaders else { return };
        if here == leaders || self.skew.is_some_and(|skew| skew.is_proven()) {
            self.difference = None;
        } else if self.skew.is_none() {
            self.differences += 1;
            self.difference.get_or_insert(Difference { zxid, here, leaders });
        }
    }

    /// Records that the tree has the digest that the leader has logged with the last transaction.
    pub(super) fn confirm(&mut self) {
        if std::mem::take(&mut self.is_unconfirmed) {
            self.differences = 0;
        }
    }

    pub(super) fn past(&self) -> impl Iterator<Item = (Zxid, TreeDigest)> {
        self.past.iter().copied()
    }

    pub(super) fn difference(&self) -> Option<Difference> {
        self.difference
    }

    pub(super) fn differences(&self) -> u64 {
        self.differences
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Tree;
    use corral_proto::SessionId;

    /// The expected number comes from Apache ZooKeeper 3.8.0 and 3.9.5.
    #[test]
    fn the_digest_of_a_new_tree_is_that_of_apache() {
        assert_eq!(Tree::new(1).digest().to_string(), "1371985504");
    }

    #[test]
    fn a_number_is_the_checksum_of_path_data_and_stat_however_it_is_computed() {
        let stat = StatPersisted { version: 7, ..StatPersisted::new(Zxid(5), 1000, SessionId(9)) };
        let before = StatPersisted { pzxid: Zxid(-3), created: 12, owner: SessionId::NONE, ..stat };
        for len in [0, 1, SHORT - 64, SHORT - 63, SHORT, 5 * SHORT] {
            let data = vec![1; len];
            let expected = crc32fast::hash(&[&b"/abc"[..], &data, &stat_bytes(&stat)].concat());
            let other = number("/abc", Some(&data), &before);
            let numbers = [number("/abc", Some(&data), &stat), number_after("/abc", other, &before, &stat)];
            assert_eq!(numbers, [expected; 2], "{len}");
        }
        let quota = "/zookeeper/quota";
        assert_eq!([number(quota, None, &stat), number_after(quota, 0, &before, &stat)], [0; 2]);
        assert_eq!(number("/", None, &stat), crc32fast::hash(&stat_bytes(&stat)));
    }

    #[test]
    fn nodes_below_zookeeper_are_not_in_the_digest() {
        assert!(counts("/zookeeper"));
        assert!(counts("/zookeeper2/a"));
        assert!(counts("/a/zookeeper/b"));
        assert!(!counts("/zookeeper/quota"));
        assert!(!counts("/zookeeper/quota/a"));
    }

    #[test]
    fn the_first_difference_is_kept_until_the_digests_agree_again() {
        let mut digests = DigestHistory::default();
        let [here, leaders] = [1, 2].map(TreeDigest);
        digests.record(Zxid(1), here, Some(here));
        digests.record(Zxid(2), here, Some(leaders));
        digests.record(Zxid(3), here, None);
        digests.record(Zxid(4), here, Some(leaders));
        assert_eq!(
            (digests.difference(), digests.differences()),
            (Some(Difference { zxid: Zxid(2), here, leaders }), 2)
        );
        digests.record(Zxid(5), here, Some(here));
        assert_eq!((digests.difference(), digests.differences()), (None, 2));
    }

    #[test]
    fn the_newest_of_every_128_transactions_are_remembered() {
        let mut digests = DigestHistory::default();
        for zxid in 1..=EVERY * 2000 {
            digests.record(Zxid(zxid), TreeDigest(zxid as u64), None);
        }
        let past: Vec<_> = digests.past().collect();
        assert_eq!(
            (past.len(), past[0].0, past.last().unwrap().0),
            (REMEMBERED, Zxid(EVERY * 977), Zxid(EVERY * 2000))
        );
    }
}
