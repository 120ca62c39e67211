//! Lists that a running server makes in steps, and sends in pieces: a client's children, and an operator's watches and
//! nodes.

use corral_net::client::{BlockingClient, four_letter_word};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{AclList, EventType};
use corral_testkit::tls::{self, Ca};
use corral_testkit::{Server, StopGuard, WAIT_MAX, create, create_many, temp_dir};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// With a tick, a step that waits for a timer fails the test.
const LONG_TICK: &str = "tickTime=60000";
/// Their names take 3 MB.
const COUNT: usize = 30_000;

fn path(number: usize) -> String {
    format!("/queue/{number:0100}")
}

/// Until `stop`, puts an item behind the queue and then takes the first one.
fn turn_over(client: &mut BlockingClient, stop: &AtomicBool) {
    for first in (0..).take_while(|_| !stop.load(Relaxed)) {
        let old = path(first);
        let new = path(first + COUNT);
        let put = CreateRequest { path: &new, data: None, acl: AclList::OPEN, flags: 0 };
        let both = [Request::Create(put), Request::Delete(PathVersion { path: &old, version: -1 })];
        client.pipeline(&both, |_, header, _| assert_eq!(header.error, 0)).unwrap();
    }
}

#[test]
fn a_queue_that_changes_is_listed_as_it_was_at_one_moment() {
    for own_core in ["replica.ownCore=false", "replica.ownCore=true"] {
        let dir = temp_dir();
        let server = Server::start(dir.path(), &[LONG_TICK, "coreThreads=2", own_core]);
        let mut writer = server.client();
        let mut reader = server.client();
        let stop = AtomicBool::new(false);
        create(&mut writer, "/queue", b"").unwrap();
        create_many(&mut writer, &(0..COUNT).map(path).collect::<Vec<_>>(), 0);
        std::thread::scope(|scope| {
            let _stop = StopGuard(&stop);
            scope.spawn(|| turn_over(&mut writer, &stop));
            for round in 0..10 {
                let read = PathWatch { path: "/queue", watch: round % 2 == 1 };
                let Response::ChildrenStat(names, stat) = reader.request(&Request::GetChildren2(read)).unwrap() else {
                    panic!("another reply");
                };
                let mut listed: Vec<String> = names.iter().map(|name| format!("/queue/{name}")).collect();
                listed.sort();
                // `cversion` counts creations and deletions.
                let first = (stat.cversion - stat.num_children) as usize / 2;
                assert!(listed.into_iter().eq((first..first + stat.num_children as usize).map(path)), "{stat:?}");
                if read.watch {
                    assert_eq!(reader.wait_event().unwrap(), Some((EventType::NodeChildrenChanged, "/queue".into())));
                }
            }
        });
    }
}

#[test]
fn each_of_many_watches_and_ephemeral_nodes_is_listed_once() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[LONG_TICK, "coreThreads=2"]);
    let mut clients = [(); 3].map(|()| server.client());
    create(&mut clients[0], "/queue", b"").unwrap();
    let paths: Vec<String> = (0..4500).map(path).collect();
    for (client, own) in clients.iter_mut().zip(paths.chunks(1500)) {
        create_many(client, own, 1);
    }
    let watches: Vec<_> = paths.iter().map(|path| Request::Exists(PathWatch { path, watch: true })).collect();
    for client in &mut clients[..2] {
        for some in watches.chunks(500) {
            client.pipeline(some, |_, _, _| {}).unwrap();
        }
    }
    let word = |word| four_letter_word(server.address, word, WAIT_MAX).unwrap();
    assert_eq!(word("wchs"), "2 connections watching 4500 paths\nTotal watches:9000\n");
    let listed = |reply: String| -> Vec<String> {
        // As in ZooKeeper, the paths of one session have no order.
        let mut lines: Vec<&str> = reply.lines().collect();
        for of_session in lines.split_mut(|line| !line.starts_with("\t/")) {
            of_session.sort_unstable();
        }
        lines.iter().filter(|line| line.starts_with("\t/")).map(|line| line[1..].to_owned()).collect()
    };
    assert!(listed(word("wchc")) == [&paths[..], &paths].concat());
    let dump = word("dump");
    assert!(dump.contains("Sessions with Ephemerals (3):"));
    assert!(listed(dump) == paths);
}

#[test]
fn long_replies_arrive_whole_with_tls() {
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let own = tls::settings(&ca.issue("server"), &ca.path);
    let settings: Vec<&str> = own.iter().map(String::as_str).chain([LONG_TICK]).collect();
    let server = Server::start(&dir.path().join("data"), &settings);
    let config = tls::config(&tls::options(Some(&ca.issue("bob")), &ca.path));
    let mut secure = tls::connect(server.secure.unwrap(), &config).unwrap();
    create(&mut secure, "/queue", &[7; 300_000]).unwrap();
    create_many(&mut secure, &(0..COUNT).map(path).collect::<Vec<_>>(), 0);
    let read = PathWatch { path: "/queue", watch: false };
    let requests = [Request::GetChildren(read), Request::Exists(read), Request::GetData(read)].repeat(8);
    let [plain, secure] = [server.client(), secure].map(|mut client| {
        let mut bodies = Vec::new();
        client.pipeline(&requests, |_, _, body| bodies.push(body.to_vec())).unwrap();
        bodies
    });
    assert!(plain == secure);
    assert!(plain[0].len() == 4 + COUNT * (4 + path(0).len() - "/queue/".len()));
}
