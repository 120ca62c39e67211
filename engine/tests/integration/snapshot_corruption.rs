//! A corrupt snapshot is refused without the memory that its numbers claim.
//!
//! **Not here**: the choice of an older snapshot (`restore`).

#[path = "../../../fuzz/snapshot_files.rs"]
mod snapshot_files;

use crate::common::tempdir;
use corral_engine::StorageError;
use corral_engine::disk::metered::{Account, Metered};
use corral_engine::snapshot::format::{BlockHeader, Compression, Footer, Header};
use corral_engine::snapshot::reader;
use parking_lot::RwLock;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use snapshot_files::{Originals, repair_checksums, snapshot, tree};
use std::fs;
use std::path::Path;

#[global_allocator]
static ALLOCATOR: Metered = Metered;

/// The buffers that the reader may allocate for a block whatever it holds, and a small tree.
const MEMORY_CAP: usize = 10 << 20;

/// The most bytes that this thread holds during `work`.
fn peak(work: impl FnOnce()) -> usize {
    let account = Account::open();
    account.run(work);
    account.peak()
}

/// Returns the most memory that it takes to refuse a file.
fn peak_of_refusal(dir: &Path, bytes: &[u8]) -> usize {
    let path = dir.join("corrupt");
    fs::write(&path, bytes).unwrap();
    peak(|| {
        assert!(matches!(reader::check(&path, bytes.len() as u64, bytes), Err(StorageError::Corrupt { .. })));
        assert!(matches!(reader::load(&path, 1, |_| ()), Err(StorageError::Corrupt { .. })));
    })
}

fn change_first_block(file: &mut [u8], change: impl FnOnce(&mut BlockHeader)) {
    let encoded = file[Header::LEN..].first_chunk_mut().unwrap();
    let mut header = BlockHeader::parse(encoded).unwrap();
    change(&mut header);
    *encoded = header.encode();
}

#[test]
fn seeded_changes_are_read_under_a_memory_cap() {
    let dir = tempdir();
    let originals = Originals::write(dir.path());
    let mut random = SmallRng::seed_from_u64(1);

    for _ in 0..2000 {
        let input: Vec<u8> = (0..2 + 3 * random.random_range(0..4)).map(|_| random.random()).collect();
        let bytes = peak(|| originals.read_changed(&input));
        assert!(bytes < MEMORY_CAP, "{input:?} takes {bytes} bytes");
    }
}

/// Regression: zstd reported a corrupt stream as a buffer that is too small, and the buffer grew to the claimed size.
#[test]
fn a_buffer_grows_only_after_the_data_has_filled_it() {
    let dir = tempdir();
    let originals = Originals::write(dir.path());
    let found_by_the_fuzzer = [0x2b, 0x2f, 0x45, 0x36, 0x45, 0x3b, 0xb3, 0x40];
    assert!(peak(|| originals.read_changed(&found_by_the_fuzzer)) < MEMORY_CAP);
}

/// Regression: the index was sized by counts whose checksum was not verified, and every start ran out of memory.
#[test]
fn the_counts_of_a_corrupt_footer_reserve_nothing() {
    let dir = tempdir();
    let mut bytes = snapshot(dir.path(), &RwLock::new(tree(4, &vec![1; 1 << 20])), Compression::None);

    let at = bytes.len() - 40;
    let footer = Footer::parse(&bytes.split_off(at)).unwrap();
    Footer { nodes: 1 << 30, raw_bytes: 1 << 40, ..footer }.encode(&mut bytes);
    assert!(peak_of_refusal(dir.path(), &bytes) < MEMORY_CAP);
}

#[test]
fn a_corrupt_length_of_a_block_is_not_allocated() {
    let dir = tempdir();
    let mut bytes = snapshot(dir.path(), &RwLock::new(tree(17, &vec![1; 1 << 20])), Compression::None);

    change_first_block(&mut bytes, |header| header.stored_len ^= 1 << 24);
    assert!(peak_of_refusal(dir.path(), &bytes) < MEMORY_CAP);
}

#[test]
fn an_uncompressed_size_is_not_allocated_until_the_data_confirms_it() {
    let dir = tempdir();
    for compression in Compression::ALL {
        let mut bytes = snapshot(dir.path(), &RwLock::new(tree(1, b"")), compression);
        change_first_block(&mut bytes, |header| header.raw_len = 2 << 30);
        repair_checksums(&mut bytes);
        assert!(peak_of_refusal(dir.path(), &bytes) < MEMORY_CAP, "{compression:?}");
    }
}

#[test]
fn an_intact_block_of_any_size_is_loaded() {
    let dir = tempdir();
    let path = dir.path().join("intact");
    let value = vec![1; 5 << 20];
    let original = RwLock::new(tree(1, &value));

    for compression in Compression::ALL {
        let bytes = snapshot(dir.path(), &original, compression);
        fs::write(&path, &bytes).unwrap();
        reader::check(&path, bytes.len() as u64, &bytes[..]).unwrap();

        let (loaded, _) = reader::load(&path, 1, |_| ()).unwrap();
        assert!(loaded.data(loaded.find("/n1").unwrap()) == Some(&value[..]), "{compression:?}");
    }
}
