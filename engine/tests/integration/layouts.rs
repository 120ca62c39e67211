//! The bytes of everything that the engine stores. Data of released versions must open in every later one, so **a
//! layout never changes under the same version**. Whoever changes one
//!
//! 1. raises its version, and still reads the old one;
//! 2. writes the row in "Versions" of `engine/README.md`;
//! 3. adds directories that the new version has stored to `engine/tests/released`.
//!
//! **Not here**: whether old directories open (`server/tests/integration/released.rs`); the records of transactions,
//! whose bytes are Apache's (`net/proto/tests/golden.rs`).

use crate::common::{snapshots_in, tempdir};
use corral_engine::disk::BlockSize;
use corral_engine::disk::files::real;
use corral_engine::history::cluster_id::Origin;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::from_backup;
use corral_engine::history::high_water_mark::{self, HighWaterMark};
use corral_engine::history::identity::{self, Identity};
use corral_engine::snapshot::writer::take;
use corral_engine::tree::image::{Builder, NodeImage};
use corral_engine::txnlog::Position;
use corral_engine::txnlog::format::{BatchHeader, SegmentHeader, record_head};
use corral_proto::{AclList, ServerId, SessionId, StatPersisted, Zxid};
use parking_lot::RwLock;
use std::fs;
use std::sync::atomic::AtomicBool;

/// A snapshot of a session and of the node `/a`, beside those that every tree has.
const SNAPSHOT: &str = "
434f5252414c534e0000000200000000
00000021000000003132333400000000
4144bc39436f5362010000000000000c
0000000c0000000139b18ed001020304
0506070800001234436f536202000000
000001df000001df0000000784a82690
000000001b000000010000001f000000
05776f726c6400000006616e796f6e65
01000000012fffffffff000000000000
00000000001100000000000000120000
00000000001800000000000000130000
00000000001400000000000000000000
00150000001600000017010000000a2f
7a6f6f6b656570657200000000000000
00000000000000000000000000000000
00000000000000000000000000000000
00000000000000000000000000000000
00000000000000000000000000000000
001b000000010000000100000005776f
726c6400000006616e796f6e65010000
00022f61000000046461746100000001
00000000000000110000000000000012
00000000000000180000000000000013
00000000000000140000000000000000
00000015000000160000001701000000
102f7a6f6f6b65657065722f71756f74
61000000000000000000000000000000
00000000000000000000000000000000
00000000000000000000000000000000
00000000000000000000000000000000
000000000001000000112f7a6f6f6b65
657065722f636f6e6669670000000000
00000100000000000000000000000000
00000000000000000000000000000000
00000000000000000000000000000000
0000000000000000000000ffffffff43
6f536203000000000000280000002800
0000012cafd656000000000000002100
00000000000021000000000000000500
000000000001eb0000000193e9e4bb
";

/// Sixteen bytes in each line.
fn hex(bytes: &[u8]) -> String {
    let line = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    bytes.chunks(16).map(line).collect::<Vec<_>>().join("\n")
}

#[track_caller]
fn assert_layout(what: &str, bytes: &[u8], expected: &str) {
    let found = hex(bytes);
    assert!(
        found == expected.trim(),
        "the layout of {what} has changed. The head of this test says what a new layout needs. It is\n{found}"
    );
}

#[test]
fn the_log_has_the_layout_of_its_version() {
    let header =
        SegmentHeader { number: 0x0102_0304, salt: 0x1112_1314_1516_1718, size: 0x10_0000, block: BlockSize::MIN };
    let block = header.encode();
    assert_layout(
        "a segment header",
        &block[..48],
        "
434f5252414c544c0000000101020304
11121314151617180000000000100000
0000020066e4f06f0000000000000000
",
    );
    assert!(block[48..].iter().all(|byte| *byte == 0));
    assert!(block.len() == 4096);

    let large = SegmentHeader { block: BlockSize::LARGEST, ..header };
    assert_layout(
        "the header of a segment with large blocks",
        &large.encode()[..48],
        "
434f5252414c544c0000000301020304
11121314151617180000000000100000
00010000b889c5c50000000000000000
",
    );
    assert_eq!(large.first_batch(), 65_536);

    let record = b"a transaction";
    let header = BatchHeader {
        len: 0x2122_2324,
        count: 0x2526_2728,
        first: Zxid(0x3132_3334_3536_3738),
        last: Zxid(0x4142_4344_4546_4748),
        prev: Position { segment: 0x5152_5354, offset: 0x5556_5758 },
        prev_last: Zxid(0x6162_6364_6566_6768),
        prev_crc: 0x7172_7374,
        durable: Position { segment: 0x0102_0304, offset: 0x0506_0708 },
        heads_crc: 0x0a0b_0c0d,
    };
    let mut batch = [0; BatchHeader::LEN];
    header.encode(0x1112_1314_1516_1718, 4096, &mut batch);
    assert_layout(
        "a batch",
        &batch,
        "
436f42749a9d7a542122232425262728
31323334353637384142434445464748
51525354555657580102030405060708
0a0b0c0d616263646566676871727374
",
    );
    assert_layout("a record", &record_head(record), "0000000dff776bd1");
}

#[test]
fn snapshots_have_the_layout_of_their_version() {
    let dir = tempdir();
    let stat = StatPersisted {
        czxid: Zxid(0x11),
        mzxid: Zxid(0x12),
        ctime: 0x13,
        mtime: 0x14,
        version: 0x15,
        created: 0x16,
        aversion: 0x17,
        owner: SessionId::NONE,
        pzxid: Zxid(0x18),
    };
    let mut tree = Builder::new(1);
    tree.session(SessionId(0x0102_0304_0506_0708), 0x1234);
    tree.node("/", &NodeImage { data: None, acl: AclList::OPEN, stat }).unwrap();
    tree.node("/a", &NodeImage { data: Some(b"data"), acl: AclList::READ_ONLY, stat }).unwrap();
    let tree = RwLock::new(tree.finish(Zxid(0x21), Zxid(0x21), None));
    let options = snapshots_in(dir.path());
    let taken = take(&options, &tree, 0x3132_3334, &AtomicBool::new(false)).unwrap().unwrap();
    assert_eq!(taken.path, dir.path().join("snapshot-0000000000000021"));
    assert_layout("a snapshot", &fs::read(taken.path).unwrap(), SNAPSHOT);
}

/// These files have no version: a reader ignores lines that it does not know.
#[test]
fn metadata_files_have_the_lines_that_they_always_had() {
    let dir = tempdir();
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
    let history = Identity(0x0102_0304_0506_0708);
    history.write(&*real(), dir.path()).unwrap();
    assert_eq!(read(identity::FILE), "history=0102030405060708\ncrc32c=b4c4f4a2\n");
    HighWaterMark { history, logged: Zxid::new(2, 5) }.write(&*real(), dir.path()).unwrap();
    assert_eq!(
        read(high_water_mark::FILE),
        "history=0102030405060708\nlogged=0000000200000005\nsegments=0102030405060708\ncrc32c=d91d579e\n"
    );
    from_backup::write(&*real(), dir.path(), Zxid::new(2, 5), &Origin::default()).unwrap();
    assert_eq!(read(from_backup::FILE), "last=0000000200000005\ncrc32c=1ffa02af\n");
    let mut epochs = Epochs::open(real(), dir.path(), Zxid::new(3, 1)).unwrap();
    epochs.claim(ServerId(7));
    epochs.promise(4).unwrap();
    epochs.mark_history_lost().unwrap();
    assert_eq!(read("epochs"), "accepted=4\ncurrent=3\nhistory=lost\nmember=7\nchange=3\ncrc32c=991af62e\n");
}
