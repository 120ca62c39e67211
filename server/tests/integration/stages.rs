//! The stage timings of writes, as a running server reports them. Every write must count in every stage, whichever
//! core has its connection, and the sum of the stages must not exceed the time that the client waited.

#![expect(clippy::disallowed_methods, reason = "the test compares the stages with its own clock")]

use corral_engine::histogram::Histogram;
use corral_net::client::four_letter_word;
use corral_proto::request::{Request, SetDataRequest};
use corral_testkit::{Server, WAIT_MAX, temp_dir};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

const STAGES: [&str; 7] = ["decode", "queue", "sequence", "log", "quorum", "apply", "reply"];
const WRITES: u64 = 200;

fn histograms(address: SocketAddr) -> BTreeMap<String, Histogram> {
    let reply = four_letter_word(address, "hist", WAIT_MAX).unwrap();
    let line = |line: &str| {
        let (name, pairs) = line.split_once('\t').expect("a name and its pairs");
        (name.to_owned(), Histogram::parse(pairs).expect(pairs))
    };
    reply.lines().map(line).collect()
}

/// The lines of `slow`, each by column.
fn slowest_writes(address: SocketAddr) -> Vec<BTreeMap<String, String>> {
    let reply = four_letter_word(address, "slow", WAIT_MAX).unwrap();
    let mut lines = reply.lines().map(|line| line.split('\t').map(str::to_owned));
    let names: Vec<String> = lines.next().expect("the names of the columns").collect();
    lines.map(|cells| names.iter().cloned().zip(cells).collect()).collect()
}

/// Writes [`WRITES`] times to a server with these settings, and compares its histograms with the time that the client
/// waited.
fn stages_of_writes(settings: &[&str]) {
    let dir = temp_dir();
    let mut all = vec!["4lw.commands.whitelist=*"];
    all.extend(settings);
    let server = Server::start(dir.path(), &all);
    let mut client = server.client();
    let set = Request::SetData(SetDataRequest { path: "/", data: Some(&[7; 100]), version: -1 });
    client.request(&set).unwrap();

    let slow_before = slowest_writes(server.address);
    let before = histograms(server.address);
    let begin = Instant::now();
    for _ in 0..WRITES {
        client.request(&set).unwrap();
    }
    let waited = begin.elapsed().as_nanos() as f64;

    // The server counts a reply after it has written it. The client may receive the reply a moment earlier.
    let between = corral_testkit::eventually("every reply is counted", || {
        let after = histograms(server.address);
        let between: BTreeMap<_, _> =
            after.iter().map(|(name, histogram)| (name.as_str(), histogram.since(&before[name]))).collect();
        (between["zk_stage_reply_ns"].count() == WRITES).then(|| after.clone())
    });
    let between = |name: &str| between[name].since(&before[name]).summary();

    let mut inside = 0.0;
    for stage in STAGES {
        let stage = between(&format!("zk_stage_{stage}_ns"));
        assert_eq!(stage.count, WRITES, "{stage:?}");
        inside += stage.sum;
    }
    assert!(inside <= waited * 1.02, "the stages took {inside} ns, but the client waited only {waited} ns");
    let write = between("zk_log_write_ns");
    assert_eq!(write.count, WRITES);
    assert!(write.sum + between("zk_log_flush_ns").sum <= between("zk_stage_log_ns").sum * 1.02);

    // Each write was a batch of its own, so the slowest 20 are there. None is faster than the longest stage of any
    // write.
    let mut slowest = slowest_writes(server.address);
    slowest.retain(|write| !slow_before.contains(write));
    assert!(slowest.len() >= 20, "{slowest:?}");
    let us =
        |write: &BTreeMap<String, String>, name: &str| write[&format!("{name}_us")].parse::<f64>().expect("a time");
    for stage in STAGES {
        let longest = between(&format!("zk_stage_{stage}_ns")).max as f64 / 1e3;
        assert!(us(&slowest[0], "total") >= longest - 0.1, "{stage} took {longest} us: {slowest:?}");
    }
    for write in &slowest {
        let sum: f64 = STAGES.iter().map(|stage| us(write, stage)).sum();
        assert!((sum - us(write, "total")).abs() < 0.5, "the stages add up to {sum} us: {write:?}");
        let facts = ["op", "bytes", "batch_txns"].map(|name| write[name].as_str());
        assert_eq!(facts, ["SetData", "113", "1"]);
    }

    let mntr = four_letter_word(server.address, "mntr", WAIT_MAX).unwrap();
    for key in ["zk_stage_sequence_us_p50\t", "zk_log_write_us_p99_9\t", "zk_log_batch_records_max\t1.0"] {
        assert!(mntr.contains(key), "{key} is missing:\n{mntr}");
    }
}

#[test]
fn every_write_is_in_every_stage() {
    stages_of_writes(&["coreThreads=1"]);
}

#[test]
fn a_write_from_another_core_is_in_every_stage_too() {
    stages_of_writes(&["coreThreads=2", "replica.ownCore=true"]);
}

#[test]
fn a_separate_fsync_is_counted_apart_from_the_write() {
    stages_of_writes(&["log.io=pwrite", "log.sync=fdatasync"]);
}

/// Regression: `hash` listed all sessions, and any list was made again for the next seven words.
#[test]
fn a_list_is_made_only_for_the_word_that_prints_it_and_writes_that_wait_name_it() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["4lw.commands.whitelist=*", "log.groupCommitDelayUs=100000"]);
    let address = server.address;
    let mut client = server.client();
    let mut is_named_beside = |word| {
        std::thread::scope(|scope| {
            let write = scope.spawn(|| corral_testkit::set(&mut client, "/", b"").unwrap());
            while !write.is_finished() {
                four_letter_word(address, word, WAIT_MAX).unwrap();
            }
        });
        slowest_writes(address).iter().any(|write| write["beside"].contains("long-reply"))
    };
    four_letter_word(address, "dump", WAIT_MAX).unwrap();
    assert!(!is_named_beside("hash"));
    corral_testkit::eventually("a write names the list", || is_named_beside("dump").then_some(()));
}
