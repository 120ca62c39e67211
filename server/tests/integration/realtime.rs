//! Real-time order. Clients on all cores read and write the same nodes, and record when they sent a request and what
//! they were told.
//!
//! All reads of a server come from one tree, and a write is acknowledged when it is in that tree. So a later
//! request never sees an older state than one that was acknowledged or read before it was sent (R1, R2). Two
//! nodes that are only changed together are never seen with different versions (R4).
//!
//! `CORRAL_REALTIME_OPS` sets the number of operations per client.
//!
//! **Not here**: crashes (`durability.rs`, `smoke/storm.rs`), and ensembles (`ensemble.rs`, and the simulator, which
//! knows the exact times).

#![expect(clippy::disallowed_methods, reason = "the test compares the times of replies")]

use corral_net::client::BlockingClient;
use corral_proto::multi::{MultiReadRequest, ReadOp};
use corral_proto::request::{PathWatch, Request, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{MultiOp, MultiRequest, MultiResult};
use corral_testkit::{Server, create, temp_dir};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::time::{Duration, Instant};

const KEYS: [&str; 3] = ["/a", "/b", "/c"];
/// Nodes that are always changed in one multi.
const PAIR: [&str; 2] = ["/left", "/right"];
const WRITERS: usize = 4;
const READERS: usize = 6;

/// A reply that reported a version of a node, with the times of request and reply.
#[derive(Clone, Copy, Debug)]
struct Seen {
    sent: Duration,
    replied: Duration,
    key: usize,
    version: i32,
}

fn ops() -> usize {
    std::env::var("CORRAL_REALTIME_OPS").ok().and_then(|ops| ops.parse().ok()).unwrap_or(2000)
}

struct Client {
    client: BlockingClient,
    random: SmallRng,
    begun: Instant,
    seen: Vec<Seen>,
}

impl Client {
    /// Sends a request about one node, and records the version in the reply.
    fn request(&mut self, key: usize, request: &Request<'_>) {
        let sent = self.begun.elapsed();
        let version = match self.client.request(request).expect("the server replies") {
            Response::Data(_, stat) | Response::Stat(stat) => stat.version,
            other => panic!("{other:?}"),
        };
        self.seen.push(Seen { sent, replied: self.begun.elapsed(), key, version });
    }

    fn write(&mut self) {
        let key = self.random.random_range(0..KEYS.len());
        if self.random.random_ratio(1, 4) {
            let both = PAIR.map(|path| MultiOp::SetData(SetDataRequest { path, data: None, version: -1 }));
            self.client.request(&Request::Multi(MultiRequest::of(&both, &mut Vec::new()))).expect("the server replies");
        } else {
            self.request(key, &Request::SetData(SetDataRequest { path: KEYS[key], data: Some(b"x"), version: -1 }));
        }
    }

    fn read(&mut self) {
        let key = self.random.random_range(0..KEYS.len());
        let path = KEYS[key];
        let watch = self.random.random();
        match self.random.random_range(0..4) {
            0 => self.request(key, &Request::Exists(PathWatch { path, watch })),
            1 => {
                let mut raw = Vec::new();
                let request = Request::MultiRead(MultiReadRequest::of(&PAIR.map(ReadOp::GetData), &mut raw));
                let Response::Multi(results) = self.client.request(&request).expect("the server replies") else {
                    panic!("a multiRead has another kind of reply");
                };
                let versions: Vec<i32> = results
                    .iter()
                    .map(|result| match result {
                        MultiResult::Data { stat, .. } => stat.version,
                        other => panic!("{other:?}"),
                    })
                    .collect();
                assert_eq!(versions[0], versions[1], "the pair was read with different versions");
            }
            _ => self.request(key, &Request::GetData(PathWatch { path, watch })),
        }
    }
}

/// Checks that no request saw an older version than a reply that had arrived before the request was sent.
fn check(mut seen: Vec<Seen>) {
    let mut by_reply_time = seen.clone();
    by_reply_time.sort_by_key(|seen| seen.replied);
    seen.sort_by_key(|seen| seen.sent);
    let mut newest: [Option<Seen>; KEYS.len()] = [None; KEYS.len()];
    let mut by_reply_time = by_reply_time.into_iter().peekable();
    for one in seen {
        while let Some(before) = by_reply_time.next_if(|before| before.replied < one.sent) {
            let newest = &mut newest[before.key];
            *newest = newest.filter(|newest| newest.version >= before.version).or(Some(before));
        }
        if let Some(before) = newest[one.key] {
            assert!(one.version >= before.version, "{one:?} after {before:?}");
        }
    }
}

#[test]
fn a_later_request_never_sees_an_older_version() {
    for settings in
        [&["coreThreads=64"][..], &["coreThreads=3"], &["coreThreads=2", "replica.ownCore=true"], &["coreThreads=1"]]
    {
        let dir = temp_dir();
        let server = Server::start(dir.path(), settings);
        let mut maker = server.client();
        for path in KEYS.iter().chain(&PAIR) {
            create(&mut maker, path, b"").expect("the node is created");
        }
        let begun = Instant::now();
        let clients = (0..WRITERS + READERS).map(|number| Client {
            client: server.client(),
            random: SmallRng::seed_from_u64(number as u64),
            begun,
            seen: Vec::new(),
        });
        let clients: Vec<Client> = clients.collect();
        let seen = std::thread::scope(|scope| {
            let threads = clients.into_iter().enumerate().map(|(number, mut client)| {
                scope.spawn(move || {
                    for _ in 0..ops() {
                        if number < WRITERS {
                            client.write()
                        } else {
                            client.read()
                        };
                    }
                    client.seen
                })
            });
            let threads: Vec<_> = threads.collect();
            threads
                .into_iter()
                .flat_map(|thread| thread.join().expect("no client has seen a violation"))
                .collect::<Vec<_>>()
        });
        assert!(seen.len() > ops());
        check(seen);
    }
}

#[test]
fn the_check_notices_a_read_of_an_older_version() {
    let ms = Duration::from_millis;
    check(vec![
        Seen { sent: ms(0), replied: ms(10), key: 0, version: 1 },
        Seen { sent: ms(5), replied: ms(6), key: 0, version: 0 },
        Seen { sent: ms(11), replied: ms(12), key: 0, version: 1 },
    ]);
    let goes_back = std::panic::catch_unwind(|| {
        check(vec![
            Seen { sent: ms(0), replied: ms(10), key: 0, version: 1 },
            Seen { sent: ms(11), replied: ms(12), key: 0, version: 0 },
        ])
    });
    assert!(goes_back.is_err());
}
