//! Snapshots that operators request from the admin server.
//!
//! **Not here**: how a fuzzy image becomes exact (`admin/exact_snapshot.rs` has its own tests), and Apache's servers,
//! which start from such a snapshot (`tools/tests/interop/apache.rs`).

use corral_engine::snapshot;
use corral_machine::streaming::SnapshotDecoder;
use corral_proto::Zxid;
use corral_proto::multi::{MultiOp, MultiRequest};
use corral_proto::request::{PathVersion, Request, SetDataRequest};
use corral_proto::snapshot_file::HEADER;
use corral_testkit::http::{Answer, exchange};
use corral_testkit::{Server, StopGuard, create, create_many, get, temp_dir};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

const NO_LIMIT: &str = "admin.rateLimiterIntervalInMS=0";

/// Requests a command as a user who may do everything.
fn authorized_request(admin: SocketAddr, request: &str) -> Answer {
    exchange(admin, &format!("{request} HTTP/1.1\r\nHost: {admin}\r\nAuthorization: digest u:p\r\n\r\n"))
}

#[test]
fn a_snapshot_of_a_busy_server_is_from_one_moment() {
    let dir = temp_dir();
    let (server, admin) = Server::start_with_admin(dir.path(), &[NO_LIMIT, "coreThreads=2"]);
    let mut client = server.client();
    let pair = ["/first", "/last"];
    for path in pair.iter() {
        create(&mut client, path, b"0").unwrap();
    }
    create_many(&mut client, &Vec::from_iter((0..2000).map(|nth| format!("/first/{nth:0100}"))), 0);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut nth = 0;
            while !stop.load(Ordering::Relaxed) {
                nth += 1;
                let data = nth.to_string();
                let both = pair
                    .map(|path| MultiOp::SetData(SetDataRequest { path, data: Some(data.as_bytes()), version: -1 }));
                client.request(&Request::Multi(MultiRequest::of(&both, &mut Vec::new()))).unwrap();
                create(&mut client, &format!("/first/{:0100}", 1999 + nth), b"").unwrap();
                // The tree keeps its size. Otherwise each download would make the next one longer.
                let oldest = format!("/first/{:0100}", nth - 1);
                client.request(&Request::Delete(PathVersion { path: &oldest, version: -1 })).unwrap();
            }
        });
        let _stop = StopGuard(&stop);
        let mut last = Zxid::ZERO;
        for _ in 0..20 {
            // A new session is a transaction, so the zxid grows even if the writer is slow.
            server.client();
            let answer = authorized_request(admin, "GET /commands/snapshot");
            assert_eq!(answer.status, 200, "{}", answer.text());
            assert_eq!(answer.header("snapshot_size"), answer.body.len().to_string());
            let zxid = Zxid(i64::from_str_radix(&answer.header("last_zxid")[2..], 16).unwrap());
            assert!(zxid > last);
            assert!(answer.body.starts_with(&HEADER));
            last = zxid;
            let mut decoder = SnapshotDecoder::new(zxid, 1 << 20, 1);
            decoder.take_nodes(&answer.body[HEADER.len()..]).unwrap();
            let tree = decoder.finish();
            let [first, second] = pair.map(|path| tree.data(tree.find(path).unwrap()).unwrap());
            assert_eq!(first, second, "both are set in one transaction");
        }
    });
    let left: Vec<_> = std::fs::read_dir(dir.path().join("corral-snapshots"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(left, ["corral-identity"]);
}

#[test]
fn a_snapshot_can_stay_on_the_server() {
    let dir = temp_dir();
    let (server, admin) = Server::start_with_admin(dir.path(), &[NO_LIMIT]);
    create(&mut server.client(), "/a", b"data").unwrap();
    // The second request finds that the first snapshot has everything.
    for _ in 0..2 {
        let answer = authorized_request(admin, "GET /commands/snap?streaming=false");
        assert_eq!(answer.text(), "{\n  \"command\" : \"snapshot\",\n  \"error\" : null\n}\n");
        let all = snapshot::list(&dir.path().join("corral-snapshots")).unwrap();
        assert_eq!((all.len(), all[0].0.to_string()), (1, answer.header("last_zxid").to_owned()));
    }
    drop(server);
    let server = Server::start(dir.path(), &[]);
    assert_eq!(get(&mut server.client(), "/a").unwrap(), b"data");
}

#[test]
fn a_refusal_has_apaches_status_and_says_why() {
    let dir = temp_dir();
    let (_server, admin) = Server::start_with_admin(dir.path(), &["admin.rateLimiterIntervalInMS=600000"]);
    let nobody = exchange(admin, "GET /commands/snapshot HTTP/1.1\r\n\r\n");
    assert_eq!((nobody.status, nobody.text().contains("Auth info is missing for the command")), (401, true));
    let restore = authorized_request(admin, "POST /commands/restore");
    assert_eq!((restore.status, restore.text().contains("corral-tool import")), (501, true), "{}", restore.text());
    assert_eq!(authorized_request(admin, "HEAD /commands/snapshot").status, 200);
    assert_eq!(authorized_request(admin, "GET /commands/snapshot").status, 429);
    let dir = temp_dir();
    let (_server, admin) = Server::start_with_admin(dir.path(), &["admin.snapshot.enabled=false"]);
    assert_eq!(authorized_request(admin, "GET /commands/snapshot").status, 503);
}
