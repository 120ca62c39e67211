//! Kills a server with SIGKILL at random moments, over and over, across segment rotations and snapshots. After
//! each kill, every field of every node must match the model of the client that wrote it, both in the tree
//! restored from the files and in the tree that the server serves.
//!
//! `CORRAL_STORM_ROUNDS` sets the number of rounds, `CORRAL_STORM_SEED` the seed.
//!
//! **Not here**: what a power loss does to unsynced blocks (`disks.rs`, and the engine's simulated disk).

#![expect(clippy::disallowed_methods, reason = "the test kills the server after a random time")]

use crate::model::{Nodes, Op, choose, expected_after, restored, send_write, served, without_zxids};
use corral_engine::history::restore::restore;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_testkit::{Server, WAIT_MAX, create, temp_dir, wait_until};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::net::SocketAddr;
use std::time::Duration;

const WRITERS: usize = 4;
/// Small segments and frequent snapshots put every kill near a rotation or a snapshot.
const SETTINGS: [&str; 4] = ["preAllocSize=64", "snapCount=100", "maxSessionTimeout=600000", "tickTime=2000"];
/// Long enough for sessions to outlive several servers.
const SESSION: Duration = Duration::from_secs(600);

/// One client, and the state that it expects of its part of the tree.
struct Writer {
    root: String,
    nodes: Nodes,
    /// The last request, if no reply came.
    pending: Option<Op>,
    session: Session,
    random: SmallRng,
    written: u64,
}

impl Writer {
    /// Writes without a pause until the server is gone.
    fn write(&mut self, address: SocketAddr) {
        while let Some(mut client) = self.connect(address) {
            loop {
                let op = choose(&self.nodes, &mut self.random);
                let answer = match send_write(&mut client, &op) {
                    Ok(answer) => answer,
                    Err(_) => {
                        self.pending = Some(op);
                        return;
                    }
                };
                let zxid = answer.unwrap_or_default();
                let next = expected_after(&self.nodes, &op, self.session.id, zxid);
                assert_eq!(
                    next.is_some(),
                    answer.is_some(),
                    "the server must accept or refuse {op:?} as the model does"
                );
                self.nodes = next.unwrap_or(std::mem::take(&mut self.nodes));
                self.written += u64::from(answer.is_some());
                if matches!(op, Op::CloseSession) {
                    self.session = Session::new(SESSION);
                    break;
                }
                self.session = client.session();
            }
        }
    }

    /// Returns `None` if the server is gone.
    fn connect(&mut self, address: SocketAddr) -> Option<BlockingClient> {
        let client = match BlockingClient::connect(address, self.session, WAIT_MAX) {
            Err(ClientError::SessionExpired { .. }) => panic!("an open session survives a restart"),
            other => other.ok()?,
        };
        self.session = client.session();
        Some(client)
    }

    /// Compares the nodes after a kill with the model. The request that was in flight may have happened or not.
    fn compare_with_model(&mut self, found: Nodes) {
        if found != self.nodes {
            let op =
                self.pending.take().unwrap_or_else(|| panic!("{}: {found:#?} is not {:#?}", self.root, self.nodes));
            let session = self.session.id;
            let expected = expected_after(&self.nodes, &op, session, Default::default());
            let same = expected.is_some_and(|nodes| without_zxids(&nodes) == without_zxids(&found));
            assert!(same, "{}: {found:#?} is neither {:#?} nor that after {op:?}", self.root, self.nodes);
            if matches!(op, Op::CloseSession) {
                self.session = Session::new(SESSION);
            }
            self.nodes = found;
        }
        // If the session owned no nodes, the tree does not show whether it was closed. Use a new one.
        if matches!(self.pending.take(), Some(Op::CloseSession)) {
            self.session = Session::new(SESSION);
        }
    }
}

fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} is a number")))
}

#[test]
fn after_every_kill_the_tree_matches_the_model() {
    let rounds = from_environment("CORRAL_STORM_ROUNDS", 20);
    let seed = from_environment("CORRAL_STORM_SEED", 1);
    let mut random = SmallRng::seed_from_u64(seed);
    let dir = temp_dir();
    let writer = |n: usize| Writer {
        root: format!("/w{n}"),
        nodes: Nodes::new(),
        pending: None,
        session: Session::new(SESSION),
        random: SmallRng::seed_from_u64(seed * 1000 + n as u64),
        written: 0,
    };
    let mut writers: Vec<Writer> = (0..WRITERS).map(writer).collect();
    for round in 0..=rounds {
        let server = Server::start(dir.path(), &SETTINGS);
        let mut client = server.client();
        for writer in &mut writers {
            if round == 0 {
                create(&mut client, &writer.root, b"").unwrap();
                writer.nodes = served(&mut client, &writer.root);
            }
            assert_eq!(served(&mut client, &writer.root), writer.nodes, "the server must serve what was restored");
        }
        if round == rounds {
            break;
        }
        let lives = Duration::from_micros(random.random_range(1_000..200_000));
        std::thread::scope(|scope| {
            for writer in &mut writers {
                let address = server.address;
                scope.spawn(move || writer.write(address));
            }
            if round % 4 == 0 {
                wait_until("there are a snapshot and a second segment", || {
                    server.metric("zk_cnt_snapshottime") > 0.0 && server.metric("zk_log_segments") > 1.0
                });
            }
            std::thread::sleep(lives);
            server.kill();
        });
        let restored_tree =
            restore(&dir.path().join("corral-snapshots"), &dir.path().join("corral-log"), round, |_| ()).unwrap();
        for writer in &mut writers {
            writer.compare_with_model(restored(&restored_tree.tree, &writer.root));
        }
    }
    let written: u64 = writers.iter().map(|writer| writer.written).sum();
    println!("{rounds} rounds, {written} writes accepted");
    assert!(written > rounds * WRITERS as u64, "too few writes");
}
