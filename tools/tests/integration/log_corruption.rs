//! Tests `verify`, `repair`, `ls` and `dump` of `corral-tool log` on logs with a torn tail or corruption.
//!
//! **Not here**: what exactly counts as corruption (`log_judgement.rs`).

use crate::common::*;
use corral_engine::disk::BlockSize;
use corral_engine::disk::device::Device;
use corral_engine::disk::files::real;
use corral_engine::history::cluster_id::Origin;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::truncation::truncate;
use corral_engine::snapshot;
use corral_engine::txnlog::{Released, recover, recover_after, segment};
use corral_proto::Zxid;
use corral_testkit::{Server, create, overwrite, temp_dir};
use corral_tools::log::analysis::Analysis;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

const BLOCK: usize = BlockSize::DEFAULT.bytes();

/// Writes 24 batches of five transactions. Each batch fills one block. Batch 15 (from 0) is the first of the
/// second segment.
fn sample() -> (TempDir, Vec<Vec<u8>>) {
    let dir = temp_dir();
    let batches: Vec<Vec<_>> = (0..24).map(|batch| (1..=5).map(|one| set(batch * 5 + one, 600)).collect()).collect();
    write_log(dir.path(), &batches);
    (dir, batches.concat())
}

/// The offset in its segment of the sample's batch with this number (from 0).
fn batch_at(number: u64) -> u64 {
    BLOCK as u64 * (1 + number % 15)
}

/// The offset in its batch of the record with this number (from 0): after the batch header and earlier
/// records of the same size.
fn record_at(number: u64) -> u64 {
    let header = corral_engine::txnlog::format::BatchHeader::LEN as u64;
    header + number * (8 + set(1, 600).len() as u64)
}

#[test]
fn a_sound_log_verifies_and_repairs_to_a_copy() {
    let (dir, records) = sample();
    let before = contents(dir.path());
    let out = run_on_dir("verify", dir.path(), &[]).expect_success();
    assert!(out.contains("3 segments, 120 transactions can be read, 0x1..0x78, up to segment 2 offset 40960"), "{out}");
    assert!(out.ends_with("ok: a server recovers 120 transactions up to 0x78\n"), "{out}");
    assert_eq!(out.lines().count(), 3, "{out}");
    assert!(out.contains("only the log was read"), "{out}");
    let (new, out) = repair(dir.path(), &[]);
    assert!(
        out.contains("no corruption was found; the new log is a copy\nwrote 120 transactions 0x1..0x78 to "),
        "{out}"
    );
    assert_eq!(read_back(new.path(), 0), records);
    assert!(contents(dir.path()) == before);
}

#[test]
fn a_torn_tail_is_reported_and_is_not_damage() {
    for (at, len, expected) in [
        // The header of the last batch, its records, all of it.
        (0, 40, "torn tail: "),
        (1000, 100, "left over: segment 2 offset 36864: 5 transactions 0x74..0x78 (the checksum of a record is wrong)"),
        (0, 4096, "torn tail: "),
    ] {
        let (dir, records) = sample();
        overwrite(&file(dir.path(), 2), batch_at(23) + at, &vec![0x5a; len]);
        let out = run_on_dir("verify", dir.path(), &[]).expect_success();
        assert!(out.contains(expected), "{out}");
        assert!(out.contains("ok: a server recovers 115 transactions up to 0x73"), "{out}");
        assert!(out.contains("torn tail: "), "{out}");
        assert!(out.contains("offset 36864: after transaction 0x73"), "{out}");
        assert_eq!((state(dir.path(), 1), state(dir.path(), 2)), ("intact".into(), "torn tail".into()));
        let run = run_on_dir("dump", dir.path(), &[]);
        assert_eq!(run.out.lines().count(), 115);
        run.expect_message(0, "torn tail: log-0000000002 offset 36864");
        let (new, _) = repair(dir.path(), &[]);
        assert_eq!(read_back(new.path(), 0), records[..115]);
    }
}

#[test]
fn a_damaged_record_ends_a_repaired_log_or_is_skipped_by_salvage() {
    let (dir, records) = sample();
    let file = file(dir.path(), 1);
    // The third transaction of the fifth batch.
    let at = batch_at(4) + record_at(2);
    flip(&file, at + 100);
    let before = contents(dir.path());

    let run = run_on_dir("verify", dir.path(), &[]);
    run.expect_message(1, &format!("log-0000000001 offset {at}: the checksum of a record is wrong"));
    let corruption = format!(
        "corruption: {} offset {at}, after transaction 0x14: the checksum of a record is wrong; 1 of 5 \
         transactions lost in 0x15..0x19",
        file.display()
    );
    assert!(run.out.lines().any(|line| line == corruption), "{run:?}");
    assert_eq!((state(dir.path(), 1), state(dir.path(), 2)), ("corrupt".into(), "intact".into()));
    let run = run_on_dir("dump", dir.path(), &[]);
    assert_eq!(run.out.lines().count(), 20, "the same as recovery would replay");
    run.expect_message(1, "the last transaction before it is 0x14");

    let (new, out) = repair(dir.path(), &[]);
    assert_eq!(read_back(new.path(), 0), records[..22], "exactly the transactions before the damage");
    assert!(out.contains(&corruption), "{out}");
    assert!(out.contains("dropped: 0x17..0x19 of the batch at segment 1"), "{out}");
    assert!(out.contains("not copied: 97 transactions after the corruption, although readable (0x18..0x78)"), "{out}");
    assert!(out.contains("snapshots that hold transactions after 0x16 do not match the new log"), "{out}");
    assert!(out.contains("wrote 22 transactions 0x1..0x16 to "), "{out}");
    run_on_dir("verify", new.path(), &[]).expect_success();

    let (new, out) = repair(dir.path(), &["--salvage"]);
    assert_eq!(
        read_back(new.path(), 0),
        [&records[..22], &records[23..]].concat(),
        "all transactions but the damaged one"
    );
    assert!(out.contains("dropped: 0x17 of the batch at segment 1 offset 20480"), "{out}");
    assert!(contents(dir.path()) == before, "the original was changed");
}

#[test]
fn a_destroyed_batch_is_reported_as_lost_transactions() {
    // One case in the middle of a segment, one at its beginning.
    for (number, segment, count) in [(4_u64, 1, 2), (15, 2, 3)] {
        let (dir, records) = sample();
        overwrite(&file(dir.path(), segment), batch_at(number), &vec![0; BLOCK * count]);
        let lost = number as usize * 5;
        let next = (number as usize + count) * 5;
        let run = run_on_dir("verify", dir.path(), &[]);
        let expected = format!(
            "corruption: {} offset {}, after transaction {:#x}: no batch begins here; {} transactions lost: {:#x}..{next:#x}",
            file(dir.path(), segment).display(),
            batch_at(number),
            lost,
            next - lost,
            lost + 1,
        );
        run.expect_exit(1);
        assert!(run.out.lines().any(|line| line == expected), "{expected}\n{run:?}");
        let (new, out) = repair(dir.path(), &[]);
        assert_eq!(read_back(new.path(), 0), records[..lost]);
        assert!(out.contains(&expected), "{out}");
        let (new, _) = repair(dir.path(), &["--salvage"]);
        assert_eq!(read_back(new.path(), 0), [&records[..lost], &records[next..]].concat());
    }
}

#[test]
fn a_repair_does_not_revive_what_a_lost_truncation_had_discarded() {
    let write = |epoch, counter| set(Zxid::new(epoch, counter).0, 10);
    let old = Vec::from_iter((1..=8).map(|counter| vec![write(1, counter)]));
    let new = Vec::from_iter((1..=3).map(|counter| vec![write(2, counter)]));

    // If the first batch of the new epoch is lost as well, only the member's epochs show where the old one has ended.
    let ended = "- 2:a:100000005";
    // The member has joined a history without epoch 2, whose only copy is the quarantined log.
    let rejoined = "- 2:a:100000005 3:b:100000005";
    for (lost_batches, lineage, afterwards) in
        [(0, "-", ""), (1, ended, ""), (1, ended, "standalone"), (1, rejoined, "quarantine")]
    {
        let dir = temp_dir();
        let [log, snapshots] = ["corral-log", "corral-snapshots"].map(|name| dir.path().join(name));
        fs::create_dir(&log).unwrap();
        fs::create_dir(&snapshots).unwrap();
        write_log(&log, &old);
        truncate(&snapshots, &log_options(&log), Zxid::new(1, 5)).unwrap();
        write_log(&log, &new);
        let origin = Origin { cluster_id: None, lineage: lineage.to_owned() };
        let mut epochs = Epochs::open(real(), dir.path(), Zxid::new(2, 3)).unwrap();
        epochs.set_identity("", origin).unwrap();

        let mut written = segment::list(&log).unwrap().into_iter().filter(|(_, path)| has_batches(path)).skip(1);
        for (_, path) in written.by_ref().take(1 + lost_batches) {
            overwrite(&path, batch_at(0), &[0; BLOCK]);
        }

        let mut source = dir.path().to_owned();
        if afterwards == "standalone" {
            epochs.mark_standalone(Zxid::new(2, 3)).unwrap();
        } else if afterwards == "quarantine" {
            source = log.with_extension("damaged-1");
            fs::rename(&log, &source).unwrap();
        }

        for (options, salvaged) in [(&[][..], &[][..]), (&["--salvage"], &new[lost_batches..])] {
            let (repaired, out) = repair(&source, options);
            assert!(read_back(repaired.path(), 0) == [&old[..5], salvaged].concat().concat(), "{out}");
            assert!(out.contains("dropped: 0x100000006..0x100000008, which a truncation had discarded"), "{out}");
        }
    }
}

#[test]
fn a_missing_segment_is_reported() {
    let dir = temp_dir();
    let batches: Vec<Vec<_>> = (1..=40).map(|zxid| vec![set(zxid, 3000)]).collect();
    write_log(dir.path(), &batches);
    fs::remove_file(file(dir.path(), 2)).unwrap();
    let run = run_on_dir("verify", dir.path(), &[]);
    run.expect_exit(1);
    let expected = "log-0000000002 offset 0, after transaction 0xf: this segment is missing, and the batch at segment 3 offset \
                4096 continues from it; 15 transactions lost: 0x10..0x1e";
    assert!(run.out.contains(expected), "{run:?}");
    let (new, _) = repair(dir.path(), &["--salvage"]);
    assert_eq!(read_back(new.path(), 0), [&batches[..15], &batches[30..]].concat().concat());
}

#[test]
fn a_damaged_segment_header_loses_nothing_if_its_salt_is_intact() {
    for (at, kept) in [(9, 120), (20, 75)] {
        let (dir, records) = sample();
        flip(&file(dir.path(), 2), at);
        run_on_dir("verify", dir.path(), &[]).expect_message(1, "log-0000000002 offset 0");
        assert_eq!(state(dir.path(), 2), "corrupt");
        assert_eq!(run_on_dir("dump", dir.path(), &[]).out.lines().count(), kept);
        let (new, _) = repair(dir.path(), &[]);
        assert_eq!(read_back(new.path(), 0), records[..kept]);
    }
}

/// Regression: the segment was read with the smallest blocks, so the repair failed, or stopped after one batch.
#[test]
fn a_repair_loses_nothing_if_a_header_has_lost_its_block_size() {
    for (block_bytes, segment_kib) in [(512, 64), (2048, 64), (4096, 64), (8192, 132), (65_536, 1100)] {
        let dir = temp_dir();
        let server = Server::start(
            dir.path(),
            &[&format!("log.blockBytes={block_bytes}"), &format!("preAllocSize={segment_kib}"), "log.io=pwrite"],
        );
        let mut client = server.client();
        for nth in 0..40 {
            create(&mut client, &format!("/{nth}"), &vec![7; nth * 100]).unwrap();
        }
        server.kill();

        let log = dir.path().join("corral-log");
        let records = read_back(&log, 0);
        assert!(records.len() > 40);
        for number in [2, 1] {
            overwrite(&file(&log, number), 32, &[0; 8]);
            let (new, out) = repair(&log, &[]);
            assert!(read_back(new.path(), 0) == records, "blocks of {block_bytes} B, segment {number}: {out}");
        }
    }
}

/// Regression: a block size that was inferred too large let the only batch cover the place of a lost one. The salvage
/// then took all later segments for those of another log, and did not mention them.
#[test]
fn a_salvage_keeps_the_later_segments_if_a_segment_has_lost_its_block_size_and_most_batches() {
    for survivor in 0..15 {
        let (dir, records) = sample();
        overwrite(&file(dir.path(), 1), 32, &[0; 8]);
        for batch in (0..15).filter(|batch| *batch != survivor) {
            overwrite(&file(dir.path(), 1), batch_at(batch), &[0; BLOCK]);
        }

        let (new, out) = repair(dir.path(), &["--salvage"]);
        let kept = [&records[5 * survivor as usize..][..5], &records[75..]].concat();
        assert!(read_back(new.path(), 0) == kept, "batch {survivor}: {out}");
    }
}

/// Regression: the field was trusted, so the repair skipped every second batch.
#[test]
fn a_repair_loses_nothing_if_a_header_names_another_block_size() {
    for (block_bytes, is_checksum_lost) in [(8192_u32, false), (8192, true), (512, false), (512, true)] {
        let (dir, records) = sample();
        overwrite(&file(dir.path(), 1), 32, &block_bytes.to_be_bytes());
        if is_checksum_lost {
            overwrite(&file(dir.path(), 1), 36, &[0; 4]);
        }

        let (new, out) = repair(dir.path(), &[]);
        assert!(read_back(new.path(), 0) == records, "{block_bytes} B: {out}");
    }
}

#[test]
fn repair_writes_only_into_an_empty_directory_outside_the_log() {
    let (dir, _) = sample();
    let into = temp_dir();
    fs::write(into.path().join("mine"), "").unwrap();
    let before = contents(dir.path());
    let inside = dir.path().join("a/new");
    for (to, expected) in [
        (into.path().to_owned(), "is not empty"),
        (into.path().join("mine"), "is a file"),
        (dir.path().to_owned(), "must not be modified"),
        (inside.clone(), "must not be modified"),
        (dir.path().join("../").join(dir.path().file_name().unwrap()).join("new"), "must not be modified"),
    ] {
        run_on_dir("repair", dir.path(), &["--to", to.to_str().unwrap()]).expect_message(2, expected);
    }
    assert!(contents(dir.path()) == before);
    assert!(!inside.exists());
    fs::create_dir(into.path().join("empty")).unwrap();
    run_on_dir("repair", dir.path(), &["--to", into.path().join("empty").to_str().unwrap()]).expect_success();
}

/// A log whose oldest segments were deleted or recycled because a snapshot covers them.
#[test]
fn a_log_may_begin_after_a_snapshot() {
    let dir = temp_dir();
    let batches: Vec<Vec<_>> = (1..=100).map(|zxid| vec![set(zxid, 3000)]).collect();
    let mut life = life(dir.path());
    for (batch, zxid) in batches.iter().zip(1..) {
        life.commit(batch);
        life.log.release(Zxid(zxid - 20), Released::Reused);
    }
    drop(life);
    assert!(!file(dir.path(), 4).exists());
    assert!(file(dir.path(), 6).exists());
    let (_, analysis) = Analysis::of(dir.path(), None).unwrap();
    let after = analysis.begin.after.0;
    assert!(after >= 60);
    assert!(after % 15 == 0);
    let records = batches[after as usize..].concat();

    let out = run_on_dir("verify", dir.path(), &[]).expect_success();
    assert!(out.contains(&format!("begins after transaction {after:#x}: a server needs a snapshot")), "{out}");
    assert!(!out.contains("torn"), "old bytes in a recycled file are not a torn tail: {out}");
    assert!((1..=2).all(|row| state(dir.path(), row) == "intact"));
    let out = run_on_dir("ls", dir.path(), &[]).expect_success();
    assert!(
        out.lines().nth_back(1).unwrap().ends_with("empty"),
        "the prepared segment, recycled from an old file: {out}"
    );
    assert_eq!(run_on_dir("dump", dir.path(), &[]).expect_success().lines().count(), records.len());
    let (new, _) = repair(dir.path(), &[]);
    assert_eq!(read_back(new.path(), after), records);
    assert!(recover(new.path(), |_| ()).is_err(), "recovery must refuse this log without a snapshot");

    // The corruption is in a part that a newer snapshot covers. A server with that snapshot starts.
    let first = recover_after(dir.path(), Zxid(after), |_| ()).unwrap().used[0].0.clone();
    flip(&first, 8192 + 100);
    run_on_dir("verify", dir.path(), &[]).expect_exit(1);
    run_on_dir("verify", dir.path(), &["--after", "99"]).expect_success();
    run_on_dir("verify", dir.path(), &["--after", "1"]).expect_message(1, "the log begins after transaction");
    let (new, _) = repair(dir.path(), &["--after", "99"]);
    assert_eq!(read_back(new.path(), 99), records[records.len() - 1..]);

    // Only the header of the first batch says where the log begins.
    flip(&first, 4096 + 8);
    let out = run_on_dir("verify", dir.path(), &[]).out;
    assert!(out.contains(&format!("all transactions from there up to {:#x} lost", after + 1)), "{out}");
}

/// Regression: `verify` blamed a running server, and `repair` wrote a log that claimed to need no snapshot.
#[test]
fn a_log_may_begin_or_continue_after_a_snapshot() {
    let dir = temp_dir();
    let write_after = |snapshot| {
        Life::start(dir.path(), Device::open(&mode()).unwrap(), 1, snapshot).commit(&[set(snapshot + 1, 10)])
    };
    write_after(5);
    for log in [dir.path(), repair(dir.path(), &[]).0.path()] {
        let out = run_on_dir("verify", log, &[]).expect_success();
        assert!(out.contains("begins after transaction 0x5"), "{out}");
        assert!(out.ends_with("up to 0x6\n"), "{out}");
    }
    write_after(9);
    let error = run_on_dir("verify", dir.path(), &[]).err;
    assert!(error.contains("follows transaction 0x9"), "{error}");
    assert!(error.contains("--after"), "{error}");
    run_on_dir("verify", dir.path(), &["--after", "9"]).expect_success();
}

/// Regression: `verify` printed 0x0 for a server that had only a snapshot, and passed a log whose snapshot was gone.
#[test]
fn the_verdict_on_a_data_directory_includes_its_snapshot() {
    let dir = temp_dir();
    let [first, exported, data] = ["first", "exported", "data"].map(|name| dir.path().join(name));
    let write = |dir: &Path, path| {
        let server = Server::start(dir, &[]);
        create(&mut server.client(), path, b"").unwrap();
        server.kill();
    };
    write(&first, "/a");
    corral_tool(&["export", "--end-sessions"], &[&first, &exported]).expect_code(0);
    corral_tool(&["import"], &[&exported.join("version-2/snapshot.2"), &data]).expect_code(0);
    assert!(run_on_dir("verify", &data, &[]).expect_success().ends_with(" up to 0x2\n"));
    write(&data, "/b");
    for (_, file) in snapshot::list(&data.join("corral-snapshots")).unwrap().iter() {
        flip(file, 40);
    }
    let error = run_on_dir("verify", &data, &[]).err;
    assert!(error.contains("the server refuses"), "{error}");
    assert!(error.contains("the log alone is not enough"), "{error}");
}
