//! Encodes and decodes the history that a learner is sent: a range of the log as packets ([`read_log_range`]),
//! or the tree in Apache's snapshot stream format.
//!
//! To send the tree, a walk starts at the root and visits parents before their children, as the format
//! requires. It visits a few nodes at a time while new transactions are applied. The image is therefore
//! fuzzy, like any other image ([`corral_engine::tree::image`]). The learner is also sent every transaction
//! after the one at which the walk began.
//!
//! Both sides skip nodes that were created after the walk began. The transaction that creates such a node
//! follows anyway. The node's access control list may also be missing in the stream, because the table of
//! lists comes before the nodes. An older node whose list is missing has [`AclList::UNKNOWN`] until the replay sets it.
//!
//! A learner of 0.5.0 is told where the fuzzy range ends, by a last node with that zxid, which it skips for this
//! reason.
//!
//! **Invariant**: a received snapshot is used only when it is complete.
//!
//! **Not here**: the choice of the format ([`crate::tree_transfer`]); threads and sockets (`corral_server::process`);
//! which learner needs this ([`corral_zab::sync`]).

use corral_engine::snapshot::received::ReceivedSnapshot;
use corral_engine::tree::child_walk::TopDownWalk;
use corral_engine::tree::image::{Builder, NodeBatch, NodeImage};
use corral_engine::txnlog::LiveLogReader;
use corral_engine::{StorageError, Tree};
use corral_proto::peer::snapshot::{OPEN_ACL, Parser, SnapshotRecord};
use corral_proto::peer::{Packet, PacketKind, Parsed};
use corral_proto::{AclList, IdList, Jute, SessionId, StatPersisted, Zxid};
use corral_zab::log_range::{LogRange, LogRangeWalk};
use std::collections::BTreeMap;
use std::ops::ControlFlow::Break;
use std::path::Path;

/// The path of the node whose `mzxid` is the end of the fuzzy range. No client can create it.
const FUZZY_END: &str = "fuzzy-end";

/// Received nodes are inserted in batches of this many, so that their cache misses overlap.
const BATCH_NODES: usize = 64;

/// Why a range of the log was not sent completely.
#[derive(Debug)]
pub enum StreamError<E> {
    /// The log does not have the range. The text is one line.
    Lacking(String),
    Unsent(E),
}

/// Reads a range of the log in `dir` and passes the learner's packets to `send` one by one. The log may be in
/// use. After an error, the learner does not accept what was sent as a history.
pub fn read_log_range<E>(
    dir: &Path,
    log_range: LogRange,
    checks_trunc: bool,
    mut send: impl FnMut(Packet<'_>) -> Result<(), E>,
) -> Result<LogRangeWalk, StreamError<E>> {
    let failed = |error: StorageError| StreamError::Lacking(error.to_string());
    let mut excerpt = LiveLogReader::open(dir, log_range.have).map_err(failed)?;
    if checks_trunc && !log_range.continues && excerpt.last() < log_range.have {
        excerpt = reopen_for_trunc(dir, log_range.have, excerpt).map_err(failed)?;
    }
    let mut walk = LogRangeWalk::new(log_range, excerpt.last()).with_checked_trunc(checks_trunc);

    while !walk.is_complete() {
        let mut result = Ok(());
        let more = excerpt.next_batch(|record| {
            if result.is_ok() {
                result = send_record(&mut walk, record.entry.header.zxid, record.bytes, &mut send);
            }
        });
        result?;

        if let Break(stop) = more.map_err(failed)? {
            let upto = log_range.upto;
            return Err(StreamError::Lacking(format!("the log cannot be read up to {upto}: {stop}")));
        }
    }

    if let Some(first) = walk.end().map_err(StreamError::Lacking)? {
        send(Packet::without_data(first.kind, first.zxid)).map_err(StreamError::Unsent)?;
    }
    Ok(walk)
}

/// A checked `TRUNC` needs the last record up to `have`. If the segment of `reader` begins after that, as it does after
/// a restart, this returns a reader of the segment before it.
fn reopen_for_trunc(dir: &Path, have: Zxid, mut reader: LiveLogReader) -> Result<LiveLogReader, StorageError> {
    let previous = reader.last();
    let mut has_record = false;
    let _ = reader.next_batch(|record| has_record |= record.entry.header.zxid <= have)?;

    if !has_record
        && have.counter() > 0
        && let Ok(earlier) = LiveLogReader::open_at(dir, previous)
    {
        return Ok(earlier);
    }
    LiveLogReader::open(dir, have)
}

/// Advances the walk by one record of the log, and sends the packets that the learner needs for it.
fn send_record<E>(
    walk: &mut LogRangeWalk,
    zxid: Zxid,
    record: &[u8],
    send: &mut impl FnMut(Packet<'_>) -> Result<(), E>,
) -> Result<(), StreamError<E>> {
    let step = walk.next(zxid, record).map_err(StreamError::Lacking)?;

    if let Some(first) = step.first {
        let auth = first.auth.as_deref().map(|fields| IdList::from_encoded(fields).expect("the walk has encoded them"));
        send(Packet { auth, ..Packet::without_data(first.kind, first.zxid) }).map_err(StreamError::Unsent)?;
    }
    if step.send {
        send(Packet::with_data(PacketKind::Proposal, zxid, record)).map_err(StreamError::Unsent)?;
        send(Packet::without_data(PacketKind::Commit, zxid)).map_err(StreamError::Unsent)?;
    }
    Ok(())
}

/// A tree that is being sent.
pub struct SnapshotEncoder {
    acls: BTreeMap<Vec<u8>, i64>,
    walk: TopDownWalk,
    names_fuzzy_end: bool,
}

impl SnapshotEncoder {
    /// Starts to send the tree, which must have everything up to `start`. Appends the sessions and the access
    /// control lists to `out`.
    pub fn new(tree: &Tree, start: Zxid, out: &mut Vec<u8>) -> SnapshotEncoder {
        SnapshotRecord::Sessions(tree.sessions().len() as u32).encode(out);
        for (id, timeout_ms) in tree.sessions() {
            SnapshotRecord::Session(*id, *timeout_ms).encode(out);
        }

        let lists = tree.acl_lists().map(|list| &list[..]).filter(|list| *list != AclList::OPEN.encoded());
        let acls: BTreeMap<Vec<u8>, i64> =
            lists.chain([AclList::UNKNOWN.encoded()]).map(<[u8]>::to_vec).zip(1..).collect();
        SnapshotRecord::Acls(acls.len() as u32).encode(out);
        for (list, number) in &acls {
            SnapshotRecord::Acl(*number, AclList::from_encoded(list).expect("the tree's own list")).encode(out);
        }

        SnapshotEncoder { acls, walk: TopDownWalk::new(start), names_fuzzy_end: false }
    }

    /// Sets whether the stream names the end of its fuzzy range. ZooKeeper could not load it then.
    pub fn with_fuzzy_end(self, names_fuzzy_end: bool) -> SnapshotEncoder {
        SnapshotEncoder { names_fuzzy_end, ..self }
    }

    /// Appends up to `limit` nodes, or about `bytes` bytes, to `out`. Returns false after the last node.
    pub fn step(&mut self, tree: &Tree, limit: usize, bytes: usize, out: &mut Vec<u8>) -> bool {
        let full = out.len() + bytes;
        let has_more = self.walk.step(tree, limit, |path, NodeImage { data, acl, stat }| {
            // If the list was set after the table was sent, the transaction that sets it follows.
            let acl = match acl.encoded() {
                list if list == AclList::OPEN.encoded() => OPEN_ACL,
                list => self.acls.get(list).copied().unwrap_or_else(|| self.acls[AclList::UNKNOWN.encoded()]),
            };
            SnapshotRecord::Node { path, data, acl, stat }.encode(out);
            out.len() < full
        });
        if has_more {
            return true;
        }

        if self.names_fuzzy_end {
            let mut stat = StatPersisted::new(tree.last_txn(), 0, SessionId::NONE);
            stat.czxid = Zxid(i64::MAX);
            SnapshotRecord::Node { path: FUZZY_END, data: None, acl: OPEN_ACL, stat }.encode(out);
        }
        SnapshotRecord::NodesEnd.encode(out);
        SnapshotRecord::Signature.encode(out);
        false
    }
}

/// A tree that is being received.
pub struct SnapshotDecoder {
    start: Zxid,
    parser: Parser,
    /// The builder's number for each list of the stream.
    acls: BTreeMap<i64, u32>,
    builder: Builder,
    batch: NodeBatch,
    /// The end of the fuzzy range, if the stream has named it.
    pub(crate) fuzzy_end: Option<Zxid>,
}

impl SnapshotDecoder {
    /// Starts to receive the snapshot of transaction `start`. A piece larger than `piece_max` bytes is an
    /// error. For the seed see [`Tree::new`].
    pub fn new(start: Zxid, piece_max: usize, seed: u64) -> SnapshotDecoder {
        SnapshotDecoder {
            start,
            parser: Parser::new(piece_max),
            acls: BTreeMap::new(),
            builder: Builder::new(seed),
            batch: NodeBatch::new(seed),
            fuzzy_end: None,
        }
    }

    /// Decodes as much of `bytes` as possible and returns the number of bytes used. Pass the rest again, with
    /// more data after it.
    pub fn take(&mut self, bytes: &[u8]) -> Result<usize, String> {
        self.take_until(Parser::is_done, bytes, None)
    }

    /// The same as [`SnapshotDecoder::take`], and appends the records to `file`, which must get all of them.
    pub fn take_into(&mut self, bytes: &[u8], file: &mut ReceivedSnapshot) -> Result<usize, String> {
        self.take_until(Parser::is_done, bytes, Some(file))
    }

    /// The same as [`SnapshotDecoder::take`], but stops after the last node. In Apache's snapshot files other
    /// data follows there.
    pub fn take_nodes(&mut self, bytes: &[u8]) -> Result<usize, String> {
        self.take_until(Parser::has_all_nodes, bytes, None)
    }

    fn take_until(
        &mut self,
        is_end: fn(&Parser) -> bool,
        bytes: &[u8],
        mut file: Option<&mut ReceivedSnapshot>,
    ) -> Result<usize, String> {
        let mut used = 0;
        while !is_end(&self.parser) {
            let parsed = self.parser.next(&bytes[used..]).map_err(|error| error.to_string())?;
            let Parsed::Complete(record, len) = parsed else { break };
            used += len;

            match record {
                SnapshotRecord::Session(id, timeout_ms) => {
                    self.builder.session(id, timeout_ms);
                    if let Some(file) = &mut file {
                        file.session(id, timeout_ms);
                    }
                }
                SnapshotRecord::Acl(number, list) => {
                    self.add_acl(number, list, &mut file);
                }
                SnapshotRecord::Node { path, data, acl, stat } if stat.czxid <= self.start => {
                    let path = if path.is_empty() { "/" } else { path };
                    let acl = match self.acls.get(&acl) {
                        Some(known) => *known,
                        None => self.add_acl(acl, implied_acl(acl), &mut file),
                    };

                    self.batch.push(path, data, acl, stat).map_err(|why| format!("{path:?}: {why}"))?;
                    if let Some(file) = &mut file {
                        file.node(path, data, acl, stat);
                    }
                    if self.batch.len() == BATCH_NODES {
                        self.insert_batch();
                    }
                }
                SnapshotRecord::Node { path: FUZZY_END, stat, .. } => self.fuzzy_end = Some(stat.mzxid),
                _ => {}
            }
        }

        self.insert_batch();
        Ok(used)
    }

    /// Registers the list that has this `number` in the stream, and returns the builder's number for it.
    fn add_acl(&mut self, number: i64, list: AclList<'_>, file: &mut Option<&mut ReceivedSnapshot>) -> u32 {
        if let Some(file) = file {
            file.acl(list);
        }
        let own = self.builder.acl(list);
        self.acls.insert(number, own);
        own
    }

    fn insert_batch(&mut self) {
        self.builder.batch(&self.batch);
        self.batch.clear();
    }

    pub fn is_complete(&self) -> bool {
        self.parser.is_done()
    }

    pub fn has_all_nodes(&self) -> bool {
        self.parser.has_all_nodes()
    }

    /// The tree. Call this only when all nodes were received.
    pub fn finish(self) -> Tree {
        let start = self.start;
        self.finish_at(start)
    }

    /// The same for a snapshot whose last transaction was not known when it began. It must be given now.
    pub fn finish_at(self, last: Zxid) -> Tree {
        assert!(self.has_all_nodes(), "the snapshot must be complete");
        // The leader applied more transactions while it sent the tree.
        self.builder.finish_fuzzy(last)
    }
}

/// Some nodes of a tree, each with the transaction that created it. They identify a history that has no cluster id:
/// that of a standalone server, or of an ensemble with ZooKeeper members.
pub struct TreeSample(Vec<(String, Zxid)>);

impl TreeSample {
    /// The first nodes, which are the oldest or the topmost, and as many again from all over the tree.
    const NODES: usize = 2048;
    const BYTES_MAX: usize = 1 << 20;

    /// Takes a sample of the nodes that a transaction has created.
    pub fn of(tree: &Tree) -> TreeSample {
        let mut nodes = Vec::new();
        let mut bytes = 0;
        let mut next = Some(0);
        while let Some(slot) = next
            && bytes < TreeSample::BYTES_MAX
        {
            let before = nodes.len();
            next = tree.walk(slot, 1, |path, image| {
                if image.stat.czxid > Zxid::ZERO {
                    bytes += path.len();
                    nodes.push((path.to_owned(), image.stat.czxid));
                }
                true
            });

            if nodes.len() > before.max(TreeSample::NODES) {
                let stride = (tree.len() / TreeSample::NODES) as u32;
                next = next.map(|slot| slot.saturating_add(stride));
            }
        }
        TreeSample(nodes)
    }

    /// Returns true if `tree` can be a later state of the sampled one: it has one of these nodes with the same creating
    /// transaction, or there was no node to lose. If all of them were deleted since, the relation is not recognized.
    pub fn is_continued_by(&self, tree: &Tree) -> bool {
        let is_there = |(path, czxid): &(String, Zxid)| tree.find(path).is_some_and(|id| tree.stat(id).czxid == *czxid);
        self.0.is_empty() || self.0.iter().any(is_there)
    }
}

/// The list for a number that the stream's table lacks.
fn implied_acl(number: i64) -> AclList<'static> {
    if number == OPEN_ACL { AclList::OPEN } else { AclList::UNKNOWN }
}

/// Adds a node of the stream to a tree. `acls` are the access control lists that came before the nodes.
pub fn restore_node(
    builder: &mut Builder,
    acls: &BTreeMap<i64, Vec<u8>>,
    path: &str,
    data: Option<&[u8]>,
    acl: i64,
    stat: StatPersisted,
) -> Result<(), String> {
    let acl = match acls.get(&acl) {
        Some(list) => AclList::from_encoded(list).expect("checked when it was received"),
        None => implied_acl(acl),
    };
    let path = if path.is_empty() { "/" } else { path };
    builder.node(path, &NodeImage { data, acl, stat }).map_err(|why| format!("{path:?}: {why}"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use corral_proto::txn::CreateTxn;
    use corral_proto::{Txn, TxnEntry, TxnHeader, Xid};

    pub(crate) fn apply(tree: &mut Tree, zxid: i64, txn: Txn<'_>) {
        let header = TxnHeader { session: SessionId(7), cxid: Xid(0), zxid: Zxid(zxid), time_ms: 1000 + zxid };
        tree.apply(&TxnEntry { header, txn, digest: None }, None);
    }

    pub(crate) fn create<'a>(path: &'a str, acl: AclList<'a>, parent_cversion: i32) -> Txn<'a> {
        Txn::Create(CreateTxn { path, data: Some(b"data"), acl, ephemeral: path.contains("eph"), parent_cversion })
    }

    pub(crate) fn small() -> Tree {
        let mut tree = Tree::new(1);
        apply(&mut tree, 1, Txn::CreateSession { timeout_ms: 9000 });
        apply(&mut tree, 2, create("/a", AclList::READ_ONLY, 1));
        apply(&mut tree, 3, create("/a/eph", AclList::OPEN, 1));
        apply(&mut tree, 4, create("/b", AclList::OPEN, 2));
        tree
    }

    /// Regression: the node had the open ACL in between, and nothing showed that the deletion was in the snapshot.
    #[test]
    fn a_new_acl_and_a_deletion_during_the_transfer_end_its_fuzzy_range() {
        let mut tree = small();
        let mut bytes = Vec::new();
        let mut departure = SnapshotEncoder::new(&tree, Zxid(4), &mut bytes);
        let acl = AclList::from_encoded(b"\0\0\0\x01\0\0\0\x01\0\0\0\x02ip\0\0\0\x03::1").unwrap();
        let later = [(5, Txn::SetAcl { path: "/a", acl, version: 1 }), (6, Txn::Delete { path: "/b" })];
        for (zxid, txn) in later.iter() {
            apply(&mut tree, *zxid, *txn);
        }
        while departure.step(&tree, 1, 1 << 20, &mut bytes) {}
        let mut arrival = SnapshotDecoder::new(Zxid(4), 1 << 20, 2);
        arrival.take(&bytes).unwrap();
        let mut arrived = arrival.finish();
        assert!(arrived.check_whole().unwrap_err().to_string().contains("ACL of the node \"/a\""));
        for (zxid, txn) in later {
            apply(&mut arrived, zxid, txn);
            assert_eq!((arrived.check_whole(), arrived.exact_from()), (Ok(()), Zxid(zxid)));
        }
    }

    #[test]
    fn an_acl_number_that_the_table_lacks_grants_nothing() {
        let mut image = Builder::new(1);
        let stat = StatPersisted::new(Zxid(1), 0, SessionId::NONE);
        restore_node(&mut image, &BTreeMap::new(), "/a", None, 77, stat).unwrap();
        let tree = image.finish_fuzzy(Zxid(1));
        assert_eq!(Vec::from_iter(tree.acl(tree.find("/a").unwrap()).iter().map(|entry| entry.perms)), [0]);
        assert!(tree.is_partial());
    }

    /// Regression: the digest of such a tree was remembered as that after its last whole transaction, if people compare
    /// digests after this one. So a correct member looked as if its tree were wrong.
    #[test]
    fn the_digest_of_a_tree_with_parts_of_later_transactions_is_not_remembered() {
        let tree = small();
        let last = Zxid(128);
        let mut bytes = Vec::new();
        let mut departure = SnapshotEncoder::new(&tree, last, &mut bytes);
        while departure.step(&tree, 1, 1 << 20, &mut bytes) {}
        let mut arrival = SnapshotDecoder::new(last, 1 << 20, 2);
        assert_eq!(arrival.take(&bytes), Ok(bytes.len()));
        let mut arrived = arrival.finish();
        assert_eq!(arrived.past_digests().count(), 0);
        arrived.set_fuzzy(false);
        apply(&mut arrived, 256, Txn::Delete { path: "/b" });
        assert_eq!(arrived.past_digests().map(|(zxid, _)| zxid).collect::<Vec<_>>(), [Zxid(256)]);
    }

    #[test]
    fn a_later_state_of_a_tree_is_recognized_and_another_tree_is_not() {
        let is_later_state = |theirs: &Tree, own: &Tree| TreeSample::of(own).is_continued_by(theirs);
        let empty = Tree::new(1);
        let own = small();
        let mut later = small();
        let mut other = Tree::new(1);
        apply(&mut later, 5, Txn::Delete { path: "/b" });
        apply(&mut other, 1, create("/b", AclList::OPEN, 1));
        apply(&mut other, 2, create("/other", AclList::OPEN, 2));
        assert!(is_later_state(&later, &own));
        assert!(is_later_state(&own, &empty));
        assert!(!is_later_state(&other, &own));
        assert!(!is_later_state(&empty, &own));
    }

    #[test]
    fn invalid_snapshot_data_is_an_error() {
        let mut arrival = SnapshotDecoder::new(Zxid(4), 100, 1);
        assert!(arrival.take(&[0xff; 200]).is_err());
    }
}
