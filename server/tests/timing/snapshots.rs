//! Snapshots yield the CPU, but neither starve nor hold up writes on a saturated host.

#![expect(clippy::disallowed_methods, reason = "the test measures durations")]

use corral_testkit::{Server, create_many, set, temp_dir};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

const SNAPSHOTS: f64 = 4.0;

struct Timings {
    snapshot_ms: f64,
    slowest_write: Duration,
}

/// Writes until the server has finished several snapshots.
fn write_during_snapshots(server: &Server) -> Timings {
    let mut client = server.client();
    let count_before = server.metric("zk_cnt_snapshottime");
    let ms_before = server.metric("zk_sum_snapshottime");
    let began = Instant::now();

    let mut slowest_write = Duration::ZERO;
    while server.metric("zk_cnt_snapshottime") < count_before + SNAPSHOTS {
        assert!(began.elapsed() < Duration::from_secs(60), "the snapshots are starved");
        for _ in 0..50 {
            let sent = Instant::now();
            set(&mut client, "/n0", b"value").unwrap();
            slowest_write = slowest_write.max(sent.elapsed());
        }
    }

    let count = server.metric("zk_cnt_snapshottime") - count_before;
    Timings { snapshot_ms: (server.metric("zk_sum_snapshottime") - ms_before) / count, slowest_write }
}

fn spin_while_alive(owner: &Weak<()>) {
    while owner.strong_count() > 0 {
        std::hint::spin_loop();
    }
}

#[test]
fn a_saturated_host_causes_neither_starvation_nor_priority_inversion() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["snapCount=50", "preAllocSize=16384"]);
    let paths: Vec<String> = (0..300_000).map(|number| format!("/n{number}")).collect();
    create_many(&mut server.client(), &paths, 0);
    let idle = write_during_snapshots(&server);

    let saturation = Arc::new(());
    for _ in 0..2 * thread::available_parallelism().unwrap().get() {
        let owner = Arc::downgrade(&saturation);
        thread::spawn(move || spin_while_alive(&owner));
    }
    let saturated = write_during_snapshots(&server);

    let slowdown = saturated.snapshot_ms / idle.snapshot_ms;
    println!("snapshots take {slowdown:.1} times as long, and the slowest write {:?}", saturated.slowest_write);

    // The fair share of the thread is a third of a CPU, and it may yield half of that.
    assert!(slowdown < 8.0);
    // A thread of the idle class that is descheduled with the tree's lock holds it for about a second.
    assert!(saturated.slowest_write < Duration::from_millis(200));
}
