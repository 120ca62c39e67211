//! Captures the requests of kazoo in front of a real server, and replays them.

use corral_testkit::bench::{Capture, replay, server};
use corral_testkit::suites::python;

/// Three clients take the same lock in turn.
const LOCKS: &str = "
import sys, threading
from kazoo.client import KazooClient
together = threading.Barrier(3)
def work():
    client = KazooClient(hosts=sys.argv[1])
    client.start()
    together.wait()
    for _ in range(5):
        with client.Lock('/locks/one', 'me'):
            client.retry(client.ensure_path, '/held')
    client.stop()
    client.close()
threads = [threading.Thread(target=work) for _ in range(3)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
";

#[test]
fn locks_of_kazoo_can_be_played() {
    let (server, dir) = server(&[]);
    let capture = Capture::start(server.address, dir.path(), "");
    let ran = python().args(["-c", LOCKS, &capture.address.to_string()]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    let file = capture.file.clone();
    let lines = capture.end();
    let count = |words: &str| lines.iter().filter(|line| line.contains(words)).count();
    assert_eq!([count(" connect "), count(" named "), count(" closeSession")], [3, 15, 3], "{lines:#?}");
    let (report, output) = replay(&file, &server, "");
    let played = &report["latency_by_operation_us"];
    for (operation, captured) in
        [("create", " create"), ("delete", " delete "), ("list", " getChildren"), ("close", " closeSession")]
    {
        assert_eq!(played[operation]["count"], count(captured), "{operation}: {output:?}");
    }
    assert_eq!((&report["errors"]["total"], &report["reconnects"]), (&0.into(), &0.into()), "{report:#}");
    assert_eq!(report["environment"]["parameters"]["connections"], 3);
}
