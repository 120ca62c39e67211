//! Group commit: collects transactions in an open batch, and decides when the batch is sealed.
//!
//! While a write is in flight, new transactions join the open batch. When the disk may take another write, the batch is
//! sealed and handed over. Usually there is no timer: in measurements, a group commit delay added its full duration to
//! the commit latency and gained nothing. An optional delay exists only so that the benchmark can show this.
//!
//! A transaction is encoded once, here, in its final form and place. Runs of records are then shared as zero-copy
//! slices, for replication and for applying them. That can happen before their batch is written, even before it is
//! sealed ([`GroupCommit::share_runs`]).
//!
//! A record's *head* is its header. A *mark* is an empty batch that starts a new segment ([`GroupCommit::mark`]).
//!
//! **Invariants**: zxids of appended records grow; a sealed batch has at least one record (only a mark has none),
//! fits into one write, and never changes except for its header, which is filled in when its position in a segment is
//! known ([`SealedBatch::place`]); each record is shared once, in order.
//!
//! **Not here**: the choice of segment and offset, the disk, and what is durable ([`super::log`]).

use super::format::{BatchHeader, Position, RECORD_HEAD, record_head};
use super::run::RecordRun;
use crate::disk::BlockSize;
use crate::disk::aligned::{Pool, Region};
use crate::mutation::{self, Mutation};
use bytes::Bytes;
use corral_proto::{Jute, TxnEntry, Zxid};
use std::collections::VecDeque;
use std::time::Duration;

/// Size in bytes of a memory chunk for batches. Batches lie in a chunk one after the other. A batch is sealed
/// when the chunk is full. A larger record gets memory of its own.
pub const BATCH_BYTES: usize = 1 << 20;

/// The group-commit buffer, which holds the batches that have not been submitted to the disk yet.
pub struct GroupCommit {
    pool: Pool,
    /// The minimum free space for starting a batch in the current buffer (*chunk*). With less, the batch starts in a
    /// new chunk, because it would otherwise fill up early and cost a disk write for little data.
    min_free_bytes: usize,
    /// The unused rest of the chunk that holds the newest sealed batch.
    rest: Option<Region>,
    block: BlockSize,
    delay: Duration,
    open: Option<OpenBatch>,
    sealed: VecDeque<SealedBatch>,
    /// The padded size of all sealed batches.
    sealed_bytes: usize,
    last: Zxid,
    /// [`RecordRun::held`] of the newest record.
    last_held: usize,
    /// Padding since the newest record, which is charged to the next one.
    uncharged: usize,
}

struct OpenBatch {
    batch: Batch,
    since: Duration,
}

/// The records of a batch, in the memory that will be written.
struct Batch {
    buf: Region,
    len: usize,
    /// The running CRC-32C over the headers of the records.
    heads_crc: u32,
    records: Records,
    first: Zxid,
    prev_last: Zxid,
}

/// Where the records lie in the batch.
struct Records {
    all: Vec<Record>,
    /// How many of them have been handed out as slices.
    shared: usize,
}

struct Record {
    zxid: Zxid,
    start: usize,
    end: usize,
    held: usize,
}

impl Records {
    const NONE: Records = Records { all: Vec::new(), shared: 0 };

    fn are_shared(&self) -> bool {
        self.shared == self.all.len()
    }

    /// The records that were not shared yet, as slices of `bytes`, which begin at `offset` in the batch.
    fn unshared(&self, bytes: Bytes, offset: usize) -> impl Iterator<Item = RecordRun> + '_ {
        let mut rest = &self.all[self.shared..];
        std::iter::from_fn(move || {
            let first = rest.first()?;
            let begin = first.start - RECORD_HEAD;
            let continues = |pair: &&[Record]| {
                pair[0].zxid.next() == Some(pair[1].zxid) && pair[1].end - begin <= RecordRun::BYTES_MAX
            };

            let count = 1 + rest.windows(2).take_while(continues).count();
            let records = rest.split_off(..count)?;
            let last = records.last()?;
            let held = records.iter().map(|record| record.held).sum();
            Some(RecordRun::with_heads(first.zxid..=last.zxid, bytes.slice(begin - offset..last.end - offset), held))
        })
    }
}

impl Batch {
    fn new(buf: Region, first: Zxid, prev_last: Zxid) -> Batch {
        Batch { buf, len: BatchHeader::LEN, heads_crc: 0, records: Records::NONE, first, prev_last }
    }

    fn share_runs(&mut self, each: impl FnMut(RecordRun)) {
        let begin = self.records.all[self.records.shared].start - RECORD_HEAD;
        let bytes = self.buf.share(begin..self.len);
        self.records.unshared(bytes, begin).for_each(each);
        self.records.shared = self.records.all.len();
    }
}

impl GroupCommit {
    /// Creates an empty buffer for a log that ends with record `last` and has the block size `block`. `delay` is
    /// `log.groupCommitDelayUs`.
    pub fn new(last: Zxid, block: BlockSize, delay: Duration) -> GroupCommit {
        GroupCommit {
            pool: Pool::new(BATCH_BYTES),
            min_free_bytes: BATCH_BYTES / 4,
            rest: None,
            block,
            delay,
            open: None,
            sealed: VecDeque::new(),
            sealed_bytes: 0,
            last,
            last_held: 0,
            uncharged: 0,
        }
    }

    /// Uses chunks of another size than [`BATCH_BYTES`], which is then the limit for a batch of several records.
    pub fn set_chunk_bytes(&mut self, bytes: usize) {
        self.pool = Pool::new(self.block.round_up(bytes));
        self.min_free_bytes = bytes / 4;
    }

    /// Encodes a transaction into the open batch.
    pub fn append(&mut self, entry: &TxnEntry<'_>, now: Duration) {
        self.place(entry.header.zxid, entry.encoded_len(), now, |mut slot| {
            entry.encode(&mut slot);
            assert!(slot.is_empty(), "a record's length is known before it is written");
        });
    }

    /// Copies an already encoded transaction into the open batch.
    pub fn append_encoded(&mut self, zxid: Zxid, bytes: &[u8], now: Duration) {
        self.place(zxid, bytes.len(), now, |slot| slot.copy_from_slice(bytes));
    }

    fn place(&mut self, zxid: Zxid, len: usize, now: Duration, write: impl FnOnce(&mut [u8])) {
        assert!(zxid > self.last, "{zxid} is logged after {}", self.last);
        let prev_last = std::mem::replace(&mut self.last, zxid);

        if self.open.as_ref().is_some_and(|open| open.batch.len + RECORD_HEAD + len > open.batch.buf.len()) {
            self.seal();
        }
        let needed = (BatchHeader::LEN + RECORD_HEAD + len).max(self.min_free_bytes);
        let open = self.open.get_or_insert_with(|| {
            let reusable = self.rest.take().filter(|rest| rest.len() >= needed);
            let buf = reusable.unwrap_or_else(|| self.pool.take(self.block.round_up(needed)));
            OpenBatch { batch: Batch::new(buf, zxid, prev_last), since: now }
        });

        let batch = &mut open.batch;
        let start = batch.len + RECORD_HEAD;
        let end = start + len;
        let (head_slot, record) = batch.buf.slice_mut(batch.len..end).split_at_mut(RECORD_HEAD);
        write(record);
        let head = record_head(record);
        head_slot.copy_from_slice(&head);
        batch.heads_crc = crc32c::crc32c_append(batch.heads_crc, &head);
        batch.len = end;

        let previous_end = batch.records.all.last().map_or(0, |record| record.end);
        self.last_held = end - previous_end + std::mem::take(&mut self.uncharged);
        batch.records.all.push(Record { zxid, start, end, held: self.last_held });
    }

    pub fn last(&self) -> Zxid {
        self.last
    }

    /// The bytes of memory that count for the newest record ([`RecordRun::held`]).
    pub fn last_held(&self) -> usize {
        self.last_held
    }

    /// Returns true if nothing waits to be written.
    pub fn is_empty(&self) -> bool {
        self.open.is_none() && self.sealed.is_empty()
    }

    /// Bytes in memory that wait to be written.
    pub fn bytes(&self) -> usize {
        self.sealed_bytes + self.open.as_ref().map_or(0, |open| open.batch.len)
    }

    /// Bytes of the batches that wait to be written and begin with a transaction up to `upto`.
    pub fn bytes_upto(&self, upto: Zxid) -> usize {
        let sealed = self.sealed.iter().take_while(|sealed| sealed.batch.first <= upto).map(|sealed| sealed.padded);
        let open = self.open.iter().filter(|open| open.batch.first <= upto).map(|open| open.batch.len);
        sealed.chain(open).sum()
    }

    /// Hands out each unwritten record once, in a zero-copy run. [`PlacedBatch::unshared_runs`] returns those that
    /// were not handed out before their batch was submitted to the disk.
    pub fn share_runs(&mut self, mut each: impl FnMut(RecordRun)) {
        let shared = self.sealed.partition_point(|sealed| sealed.batch.records.are_shared());
        let sealed = self.sealed.range_mut(shared..).map(|sealed| &mut sealed.batch);
        let open = self.open.iter_mut().map(|open| &mut open.batch);
        for batch in sealed.chain(open) {
            if !batch.records.are_shared() {
                batch.share_runs(&mut each);
            }
        }
    }

    /// When the next batch may be taken: `None` if there is nothing to write, a time in the past if now.
    pub fn due(&self) -> Option<Duration> {
        if !self.sealed.is_empty() {
            return Some(Duration::ZERO);
        }

        debug_assert_eq!(self.sealed_bytes, 0, "only sealed batches count as sealed bytes");
        self.open.as_ref().map(|open| open.since + self.delay)
    }

    /// Takes the oldest batch, if one is due. Seals the open batch if no other is waiting.
    pub fn take(&mut self, now: Duration) -> Option<SealedBatch> {
        if self.due()? > now {
            return None;
        }
        if self.sealed.is_empty() {
            self.seal();
        }

        let batch = self.sealed.pop_front()?;
        self.sealed_bytes -= batch.padded;
        Some(batch)
    }

    /// The group commit delay: how long a batch that is not full waits for more transactions.
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// Creates a mark: a batch without records that follows record `last`. It lets a forced segment rollover
    /// ([`super::Log::renew`]) start the new segment without waiting for the next transaction.
    pub fn mark(&mut self, last: Zxid) -> SealedBatch {
        assert!(last <= self.last, "a mark follows a transaction that was appended");
        let buf = self.rest.take().unwrap_or_else(|| self.pool.take(self.min_free_bytes));
        self.finish(Batch::new(buf, last, last))
    }

    /// Returns a batch that could not be written yet. It stays the oldest.
    pub fn put_back(&mut self, batch: SealedBatch) {
        if let Some(next) = self.sealed.front() {
            assert!(batch.batch.first < next.batch.first, "a batch that is put back is the oldest");
        }

        self.sealed_bytes += batch.padded;
        self.sealed.push_front(batch);
    }

    /// Seals the open batch, if there is one. A sealed batch is due at once, regardless of the delay.
    pub(super) fn seal(&mut self) {
        if let Some(open) = self.open.take() {
            assert!(!open.batch.records.all.is_empty(), "only a mark has no records");
            let sealed = self.finish(open.batch);
            self.sealed_bytes += sealed.padded;
            self.sealed.push_back(sealed);
        }
    }

    /// Fills the last block with zeros, and keeps the rest of the memory for the next batch.
    fn finish(&mut self, mut batch: Batch) -> SealedBatch {
        let padded = self.block.round_up(batch.len);
        assert!(padded <= batch.buf.len(), "a padded batch fits into its buffer");
        batch.buf.slice_mut(batch.len..padded).fill(0);
        if !mutation::is_on(Mutation::PaddingIsNotCharged) {
            self.uncharged += padded - batch.len;
        }

        let rest = batch.buf.split_off(padded);
        self.rest = (rest.len() >= self.min_free_bytes).then_some(rest);
        SealedBatch { batch, padded }
    }
}

/// A batch that takes no more records and has no position in the log yet.
pub struct SealedBatch {
    batch: Batch,
    padded: usize,
}

impl SealedBatch {
    /// Size of the batch on disk in bytes, a multiple of the block.
    pub fn padded_len(&self) -> usize {
        self.padded
    }

    /// Fills in the header for position `at` and freezes the bytes. The batch before this one ended at `prev`
    /// and has the checksum `prev_crc`. Everything before `durable` is durable now. `salt` is the segment's random
    /// checksum seed. It changes when the file is recycled, so that stale batches fail their checksums.
    pub fn place(self, salt: u64, at: Position, prev: Position, prev_crc: u32, durable: Position) -> PlacedBatch {
        let mut batch = self.batch;
        let header = BatchHeader {
            len: batch.len as u32,
            count: batch.records.all.len() as u32,
            first: batch.first,
            last: batch.records.all.last().map_or(batch.prev_last, |record| record.zxid),
            prev,
            prev_last: batch.prev_last,
            prev_crc,
            durable,
            heads_crc: batch.heads_crc,
        };
        header.encode(salt, at.offset, batch.buf.slice_mut(0..BatchHeader::LEN));
        PlacedBatch { bytes: batch.buf.freeze(), header, records: batch.records }
    }
}

/// A batch with its final position and bytes.
pub struct PlacedBatch {
    /// The bytes to write, whole blocks.
    pub bytes: Bytes,
    pub header: BatchHeader,
    records: Records,
}

impl PlacedBatch {
    /// The transactions in the batch, as slices of the memory that is written to disk.
    pub fn entries(&self) -> impl Iterator<Item = (Zxid, Bytes)> + '_ {
        self.records.all.iter().map(|record| (record.zxid, self.bytes.slice(record.start..record.end)))
    }

    /// Bytes of all transactions, without their record headers.
    pub fn record_bytes(&self) -> u64 {
        self.records.all.iter().map(|record| (record.end - record.start) as u64).sum()
    }

    /// The transactions that [`GroupCommit::share_runs`] has not passed on.
    pub fn unshared_runs(&self) -> impl Iterator<Item = RecordRun> + '_ {
        self.records.unshared(self.bytes.clone(), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::Batch;
    use super::*;
    use corral_proto::{SessionId, Txn, TxnHeader, Xid};

    fn set(zxid: i64, data: &[u8]) -> TxnEntry<'_> {
        let header = TxnHeader { session: SessionId(1), cxid: Xid(2), zxid: Zxid(zxid), time_ms: 3 };
        TxnEntry { header, txn: Txn::SetData { path: "/a", data: Some(data), version: 1 }, digest: None }
    }

    #[test]
    fn transactions_that_arrive_during_a_write_form_one_batch() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::ZERO);
        assert!(group.take(Duration::ZERO).is_none());
        for zxid in 1..=10 {
            group.append(&set(zxid, b"x"), Duration::ZERO);
        }
        let at = Position { segment: 1, offset: 4096 };
        let batch = group.take(Duration::ZERO).unwrap().place(9, at, Position::START, 0, Position::START);
        assert!(group.is_empty());
        assert_eq!(batch.bytes.len(), 4096);
        let parsed = Batch::parse(&batch.bytes, 9, 4096).unwrap();
        assert_eq!((parsed.header.count, parsed.header.first, parsed.header.last), (10, Zxid(1), Zxid(10)));
    }

    /// After encoding, a record is never copied: followers and the tree get slices of the memory that is
    /// written to disk.
    #[test]
    fn records_are_sliced_and_never_copied() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::ZERO);
        group.append(&set(1, b"payload"), Duration::ZERO);
        let sealed = group.take(Duration::ZERO).unwrap();
        let before = sealed.batch.buf.as_slice().as_ptr_range();
        let at = Position { segment: 1, offset: 4096 };
        let placed = sealed.place(9, at, Position::START, 0, Position::START);
        let (_, record) = placed.entries().next().unwrap();
        assert!(before.contains(&record.as_ptr()));
        assert!(before.contains(&placed.bytes.as_ptr()));
        assert_eq!(TxnEntry::decode(&record).unwrap(), set(1, b"payload"));
    }

    /// A batch with one small record keeps its block in memory, not the whole chunk.
    #[test]
    fn small_batches_share_a_chunk_and_their_memory_adds_up() {
        for &block in BlockSize::SIZES {
            let mut group = GroupCommit::new(Zxid(0), block, Duration::ZERO);
            let at = Position { segment: 1, offset: 4096 };
            let block = block.bytes();
            let mut placed = Vec::new();
            for zxid in [1, 10, 20] {
                for zxid in zxid..zxid + 3 {
                    group.append(&set(zxid, b"small"), Duration::ZERO);
                }
                assert!(group.bytes() > 0);
                placed.push(group.take(Duration::ZERO).unwrap().place(9, at, Position::START, 0, Position::START));
                assert_eq!(group.bytes(), 0);
            }
            let begins: Vec<usize> = placed.iter().map(|batch| batch.bytes.as_ptr() as usize).collect();
            assert_eq!([begins[1] - begins[0], begins[2] - begins[1]], [block, block]);
            let held = |batch: &PlacedBatch| batch.unshared_runs().map(|run| run.held()).sum::<usize>();
            assert!(placed[1..].iter().all(|batch| batch.unshared_runs().count() == 1 && held(batch) == block));
        }
    }

    #[test]
    fn a_full_batch_is_sealed_and_a_huge_record_gets_a_buffer_of_its_own() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::ZERO);
        let half = vec![1; BATCH_BYTES / 2];
        let huge = vec![2; 3 * BATCH_BYTES];
        for (zxid, data) in [(1, &half), (2, &half), (3, &huge), (4, &half)] {
            group.append(&set(zxid, data), Duration::ZERO);
        }
        let sizes: Vec<_> =
            std::iter::from_fn(|| group.take(Duration::ZERO)).map(|b| (b.batch.records.all.len(), b.padded)).collect();
        assert_eq!(sizes.iter().map(|(n, _)| *n).collect::<Vec<_>>(), [1, 1, 1, 1]);
        assert!(sizes[2].1 > 3 * BATCH_BYTES);
    }

    #[test]
    fn the_delay_holds_a_batch_back_only_until_it_is_due() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::from_micros(200));
        let now = Duration::from_secs(1);
        group.append(&set(1, b""), now);
        assert_eq!(group.due(), Some(now + Duration::from_micros(200)));
        assert!(group.take(now).is_none());
        assert!(group.take(now + Duration::from_micros(200)).is_some());
    }

    /// A leader's followers need not wait until the leader's disk takes a batch.
    #[test]
    fn records_can_be_shared_before_their_batch_is_sealed_and_each_once() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::ZERO);
        let mut shared = Vec::new();
        let huge = vec![1; BATCH_BYTES];
        for (zxid, data, is_shared) in [
            (1, &b"one"[..], false),
            (2, b"two", true),
            (3, b"three", true),
            (4, &huge, false),
            (5, b"five", true),
            (6, b"six", false),
        ] {
            group.append(&set(zxid, data), Duration::ZERO);
            if is_shared {
                group.share_runs(|run| shared.extend(run.into_singles()));
            }
        }
        assert_eq!(shared.iter().map(|record| record.first().0).collect::<Vec<_>>(), [1, 2, 3, 4, 5]);
        let mut placed = Vec::new();
        let mut offset = 4096;
        while let Some(sealed) = group.take(Duration::ZERO) {
            let at = Position { segment: 1, offset };
            offset += sealed.padded_len() as u32;
            let batch = sealed.place(9, at, Position::START, 0, Position::START);
            assert_eq!(Batch::parse(&batch.bytes, 9, at.offset).unwrap().header, batch.header);
            shared.extend(batch.unshared_runs().flat_map(RecordRun::into_singles));
            placed.push(batch);
        }
        let written: Vec<_> = placed.iter().flat_map(PlacedBatch::entries).collect();
        assert_eq!(written.len(), 6);
        let bytes: usize = written.iter().map(|(_, bytes)| bytes.len()).sum();
        assert_eq!(placed.iter().map(PlacedBatch::record_bytes).sum::<u64>(), bytes as u64);
        for (record, (zxid, bytes)) in shared.iter().zip(&written) {
            assert_eq!(
                (record.first(), record.bytes().as_ptr_range()),
                (*zxid, bytes.as_ptr_range()),
                "the same memory"
            );
        }
        let held: usize = shared.iter().map(RecordRun::held).sum();
        let all: usize = placed.iter().map(|batch| batch.bytes.len()).sum();
        assert!(held <= all, "only the last padding may be missing: {held} of {all}");
        assert!(held + 4096 > all, "only the last padding may be missing: {held} of {all}");
    }

    #[test]
    fn a_run_ends_at_a_gap_in_the_zxids_and_at_its_size_limit() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::ZERO);
        let third = RecordRun::BYTES_MAX / 3;
        for (zxid, len) in [(1, 1), (2, 1), (7, third), (8, third), (9, third), (10, 4 * third), (11, 1), (12, 1)] {
            group.append(&set(zxid, &vec![0; len]), Duration::ZERO);
        }

        let mut runs = Vec::new();
        group.share_runs(|run| runs.push(run.first().0..=run.last().0));
        assert_eq!(runs, [1..=2, 7..=8, 9..=9, 10..=10, 11..=12]);
    }

    /// Regression: with `pwrite` every record is shared early, and a leader counted 5 MiB while it held 207.
    #[test]
    fn records_that_are_shared_before_their_batch_is_sealed_count_its_padding() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::ZERO);
        let mut held = Vec::new();
        for zxid in 1..=4 {
            group.append(&set(zxid, b"small"), Duration::ZERO);
            group.share_runs(|run| held.push(run.held()));
            assert!(group.take(Duration::ZERO).is_some());
        }
        assert_eq!(held[1..], [BlockSize::DEFAULT.bytes(); 3]);
    }

    #[test]
    fn the_bytes_that_wait_are_known_up_to_a_transaction() {
        let mut group = GroupCommit::new(Zxid(0), BlockSize::DEFAULT, Duration::ZERO);
        for zxid in 1..=3 {
            group.append(&set(zxid, &vec![1; BATCH_BYTES]), Duration::ZERO);
        }
        let upto = [0, 1, 2, 3].map(|zxid| group.bytes_upto(Zxid(zxid)) / BATCH_BYTES);
        assert_eq!((upto, group.bytes()), ([0, 1, 2, 3], group.bytes_upto(Zxid(3))));
    }
}
