//! A snapshot that needs no log: all nodes as they were after one transaction, in the format of Apache's files.
//!
//! A walk over a tree in use gives a *fuzzy* image ([`SnapshotEncoder`]): some nodes are older than others. The
//! transactions that were applied during the walk name the nodes that may be wrong. Only these nodes are built into a
//! small tree, and the transactions are replayed there. Then the image is copied, with the nodes of the small tree in
//! place of its own.
//!
//! **Invariants**: memory is bounded by the transactions and the nodes that they name; the result has the digest that
//! the server's tree had after the last transaction.
//!
//! **Not here**: the walk, the log and the files ([`crate::process`]).
//!
//! [`SnapshotEncoder`]: corral_machine::streaming::SnapshotEncoder

use super::authorization::UNREADABLE;
use corral_engine::Tree;
use corral_engine::tree::digest::number;
use corral_engine::tree::image::Builder;
use corral_engine::tree::path;
use corral_machine::streaming::restore_node;
use corral_proto::peer::Parsed;
use corral_proto::peer::snapshot::{OPEN_ACL, Parser, SnapshotRecord};
use corral_proto::snapshot_file::{FileSum, HEADER};
use corral_proto::{AclList, Jute, TreeDigest, Txn, TxnEntry, Zxid};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

/// Bytes that are read or written at once.
const CHUNK: usize = 256 << 10;

/// The state of the tree when a walk over it began and ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walk {
    /// The last transaction before the walk.
    pub start: Zxid,
    /// The last transaction before the end of the walk.
    pub end: Zxid,
    /// The digest of the tree after `end`. Zero if the server does not compute it.
    pub digest: TreeDigest,
}

/// Writes the exact snapshot of `walk.end` to `out`. `image` opens the result of the walk. `txns` are the encoded
/// transactions after `walk.start`, up to `walk.end`. `may_read` judges each encoded ACL of the snapshot. Fails if an
/// ACL forbids the download, or the result is not exact.
pub(crate) fn write_exact<R: Read>(
    image: impl Fn() -> io::Result<R>,
    walk: Walk,
    txns: &[Box<[u8]>],
    may_read: impl Fn(&[u8]) -> bool,
    out: &mut dyn Write,
) -> Result<(), String> {
    let txns: Vec<TxnEntry<'_>> =
        txns.iter().map(|txn| TxnEntry::decode(txn).expect("the log's reader has decoded it")).collect();
    let mut changed = BTreeSet::new();
    for entry in &txns {
        collect_changed(&entry.txn, &mut changed)?;
    }

    let mut acls = BTreeMap::new();
    let mut small = Builder::new(0);
    read_records(image(), |record| {
        match record {
            SnapshotRecord::Session(id, timeout_ms) => small.session(id, timeout_ms),
            SnapshotRecord::Acl(number, list) => _ = acls.insert(number, list.encoded().to_vec()),
            SnapshotRecord::Node { path, data, acl, stat } if changed.contains(full(path)) => {
                restore_node(&mut small, &acls, path, data, acl, stat)?;
            }
            _ => {}
        }
        Ok(())
    })?;

    let mut small = small.finish(walk.start, walk.end, None);
    // It would be compared with that of the whole tree.
    small.stop_digests();
    for entry in &txns {
        let _ = small.apply(entry, None);
    }

    let mut numbers: BTreeMap<&[u8], i64> = acls.iter().map(|(number, list)| (&list[..], *number)).collect();
    for list in small.acl_lists().filter(|list| AclList::OPEN.encoded() != &list[..]) {
        let next = numbers.len() as i64 + 1;
        numbers.entry(&list[..]).or_insert(next);
    }

    // Every image has the placeholder, which the transactions have replaced by now.
    if !numbers.keys().all(|acl| *acl == AclList::UNKNOWN.encoded() || may_read(acl)) {
        return Err(UNREADABLE.to_owned());
    }

    let mut writer =
        SnapshotWriter { out, bytes: HEADER.to_vec(), sum: FileSum::default(), digest: TreeDigest::default() };
    writer.head(&small, &numbers);

    // The nodes of the small tree that are not written yet.
    let mut unwritten = changed.clone();
    read_records(image(), |record| {
        let SnapshotRecord::Node { path, .. } = record else { return Ok(()) };
        if changed.contains(full(path)) {
            unwritten.remove(full(path));
            writer.node_of(&small, full(path), &numbers)
        } else {
            writer.node(record)
        }
    })?;

    // Parents come before their children here, too: their paths are shorter and otherwise equal.
    for path in &unwritten {
        writer.node_of(&small, path, &numbers)?;
    }
    writer.finish(walk)
}

/// Passes the records of an image to `each`, up to the end of the nodes.
fn read_records(
    image: io::Result<impl Read>,
    mut each: impl FnMut(SnapshotRecord<'_>) -> Result<(), String>,
) -> Result<(), String> {
    let unreadable = |error| format!("cannot read the image: {error}");
    let mut image = image.map_err(unreadable)?;
    let mut parser = Parser::new(usize::MAX);
    let mut bytes = Vec::new();
    let mut at = 0;

    while !parser.has_all_nodes() {
        match parser.next(&bytes[at..]).map_err(|error| format!("the image is corrupt: {error}"))? {
            Parsed::Complete(record, used) => {
                each(record)?;
                at += used;
            }
            Parsed::Incomplete => {
                bytes.drain(..at);
                at = 0;
                if image.by_ref().take(CHUNK as u64).read_to_end(&mut bytes).map_err(unreadable)? == 0 {
                    return Err("the image ends before its last node".to_owned());
                }
            }
        }
    }
    Ok(())
}

/// The root's path is empty in an image.
fn full(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

/// Adds the paths of all nodes that the transaction can change.
fn collect_changed<'a>(txn: &Txn<'a>, changed: &mut BTreeSet<&'a str>) -> Result<(), String> {
    // Creating or deleting a node also changes the stat of its parent.
    let with_parent = |path: &'a str, changed: &mut BTreeSet<&'a str>| {
        if let Some((parent, _)) = path::split(path) {
            changed.insert(parent);
        }
        changed.insert(path);
    };

    match txn {
        Txn::Create(create) | Txn::Create2(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _) => {
            with_parent(create.path, changed);
        }
        Txn::Delete { path } | Txn::DeleteContainer { path } => with_parent(path, changed),
        Txn::SetData { path, .. } | Txn::Reconfig { path, .. } | Txn::SetAcl { path, .. } => {
            changed.insert(*path);
        }
        Txn::CloseSession { paths: Some(paths) } => {
            for path in paths.iter() {
                with_parent(path, changed);
            }
        }
        Txn::CloseSession { paths: None } => {
            let why = "a session has ended, and the leader did not log its nodes (closeSessionTxn.enabled=false)";
            return Err(format!("{why}; try again"));
        }
        Txn::Multi(parts) if !parts.failed() => {
            for part in parts.iter() {
                collect_changed(&part, changed)?;
            }
        }
        Txn::Multi(_) | Txn::CreateSession { .. } | Txn::Check(_) | Txn::Error(_) => {}
    }
    Ok(())
}

struct SnapshotWriter<'a> {
    out: &'a mut dyn Write,
    bytes: Vec<u8>,
    sum: FileSum,
    digest: TreeDigest,
}

impl SnapshotWriter<'_> {
    fn head(&mut self, tree: &Tree, numbers: &BTreeMap<&[u8], i64>) {
        SnapshotRecord::Sessions(tree.sessions().len() as u32).encode(&mut self.bytes);
        for (id, timeout_ms) in tree.sessions() {
            SnapshotRecord::Session(*id, *timeout_ms).encode(&mut self.bytes);
        }

        SnapshotRecord::Acls(numbers.len() as u32).encode(&mut self.bytes);
        for (list, number) in numbers {
            let list = AclList::from_encoded(list).expect("it was decoded before");
            SnapshotRecord::Acl(*number, list).encode(&mut self.bytes);
        }
    }

    /// Writes the node at `path` as it is in `tree`, if it exists there.
    fn node_of(&mut self, tree: &Tree, path: &str, numbers: &BTreeMap<&[u8], i64>) -> Result<(), String> {
        let Some(id) = tree.find(path) else { return Ok(()) };
        let image = tree.image(id);
        let acl = numbers.get(image.acl.encoded()).copied().unwrap_or(OPEN_ACL);
        let path = if path == "/" { "" } else { path };
        self.node(SnapshotRecord::Node { path, data: image.data, acl, stat: image.stat })
    }

    fn node(&mut self, record: SnapshotRecord<'_>) -> Result<(), String> {
        if let SnapshotRecord::Node { path, data, stat, .. } = &record {
            self.digest = self.digest.exchange(0, number(full(path), *data, stat));
        }
        record.encode(&mut self.bytes);
        if self.bytes.len() < CHUNK { Ok(()) } else { self.flush() }
    }

    fn flush(&mut self) -> Result<(), String> {
        self.sum.add(&self.bytes);
        self.out.write_all(&self.bytes).map_err(|error| format!("cannot write the snapshot: {error}"))?;
        self.bytes.clear();
        Ok(())
    }

    fn finish(mut self, walk: Walk) -> Result<(), String> {
        if walk.digest != TreeDigest::default() && walk.digest != self.digest {
            let Walk { end, digest: expected, .. } = walk;
            return Err(format!("the snapshot of {end} has the digest {}, but the tree had {expected}", self.digest));
        }

        SnapshotRecord::NodesEnd.encode(&mut self.bytes);
        self.flush()?;
        self.bytes = self.sum.clone().end(walk.end, self.digest);
        self.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_machine::streaming::{SnapshotDecoder, SnapshotEncoder};
    use corral_proto::jute::{StrList, put_string};
    use corral_proto::request::PathVersion;
    use corral_proto::txn::CreateTxn;
    use corral_proto::{SessionId, SubTxns, TxnHeader, Xid};
    use corral_testkit::contents;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    /// A random transaction that fits the tree, encoded.
    fn next_txn(tree: &Tree, random: &mut SmallRng) -> Box<[u8]> {
        let mut paths = Vec::new();
        tree.walk(0, usize::MAX, |path, _| {
            paths.push(path.to_owned());
            true
        });
        paths.retain(|path| !path.starts_with("/zookeeper"));
        let path = paths.swap_remove(random.random_range(0..paths.len()));
        let id = tree.find(&path).unwrap();
        let stat = tree.stat(id);
        let session = SessionId(random.random_range(1..4));
        let acl = if random.random() { AclList::OPEN } else { AclList::READ_ONLY };
        let child = format!("{}/{}", if path == "/" { "" } else { &path }, random.random_range(0..6));
        let ephemerals = tree.ephemerals(session);
        let mut listed = Vec::new();
        for path in ephemerals.iter() {
            put_string(&mut listed, path);
        }
        let mut parts = Vec::new();
        let data = [random.random::<u8>(); 3];
        let set = Txn::SetData { path: &path, data: Some(&data), version: stat.version + 1 };
        SubTxns::push(&mut parts, &Txn::Check(PathVersion { path: &path, version: -1 }));
        SubTxns::push(&mut parts, &set);
        let is_new = tree.find(&child).is_none() && !stat.ephemeral_owner.is_session();
        let txn = match random.random_range(0..12) {
            0..5 if is_new => Txn::Create(CreateTxn {
                path: &child,
                data: Some(&data),
                acl,
                ephemeral: random.random_range(0..3) == 0,
                parent_cversion: tree.persisted(id).created + 1,
            }),
            5..8 if path != "/" && stat.num_children == 0 => Txn::Delete { path: &path },
            8 => Txn::SetAcl { path: &path, acl, version: stat.aversion + 1 },
            9 => Txn::Multi(SubTxns::from_encoded(2, &parts)),
            10 => Txn::CreateSession { timeout_ms: 1000 },
            11 => Txn::CloseSession { paths: Some(StrList::from_encoded(ephemerals.len() as u32, &listed)) },
            _ => set,
        };
        let zxid = Zxid(tree.last_applied().0 + 1);
        let header = TxnHeader { session, cxid: Xid(0), zxid, time_ms: zxid.0 };
        TxnEntry { header, txn, digest: None }.to_vec().into()
    }

    #[test]
    fn a_snapshot_taken_between_changes_is_exact() {
        for seed in 0..400 {
            let mut random = SmallRng::seed_from_u64(seed);
            let mut tree = Tree::new(1);
            let mut txns = Vec::new();
            let mut change = |tree: &mut Tree, random: &mut SmallRng| {
                txns.push(next_txn(tree, random));
                tree.apply(&TxnEntry::decode(txns.last().unwrap()).unwrap(), None);
            };
            for _ in 0..40 {
                change(&mut tree, &mut random);
            }
            let start = tree.last_applied();
            let mut image = Vec::new();
            let mut walk = SnapshotEncoder::new(&tree, start, &mut image);
            while walk.step(&tree, random.random_range(1..4), usize::MAX >> 1, &mut image) {
                for _ in 0..random.random_range(0..4) {
                    change(&mut tree, &mut random);
                }
            }
            let walk = Walk { start, end: tree.last_applied(), digest: tree.digest() };
            let mut file = Vec::new();
            write_exact(|| Ok(&image[..]), walk, &txns[start.0 as usize..], |_| true, &mut file)
                .unwrap_or_else(|why| panic!("seed {seed}: {why}"));
            let mut decoder = SnapshotDecoder::new(walk.end, 1 << 20, 2);
            decoder.take_nodes(&file[HEADER.len()..]).unwrap();
            assert_eq!(contents(&decoder.finish()), contents(&tree), "seed {seed}");
        }
    }

    #[test]
    fn an_image_with_a_wrong_node_or_a_forbidden_acl_is_refused() {
        let tree = Tree::new(1);
        let mut image = Vec::new();
        SnapshotEncoder::new(&tree, Zxid::ZERO, &mut image).step(&tree, 100, 1 << 20, &mut image);
        let walk = Walk { start: Zxid::ZERO, end: Zxid::ZERO, digest: TreeDigest(1) };
        for (may_read, why) in [(true, "has the digest"), (false, UNREADABLE)] {
            let refused = write_exact(|| Ok(&image[..]), walk, &[], |_| may_read, &mut Vec::new()).unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
