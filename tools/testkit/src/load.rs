//! Clients that keep their sessions while the members of an ensemble change. Each write creates a node of its own, so
//! that no later write can hide a lost one. A [`Writer`] writes when the test tells it to. A [`Load`] runs several of
//! them at a fixed rate, and each of its sessions owns an ephemeral node.
//!
//! **Not here**: clients that write as fast as they can, with a new session after each error ([`crate::writers`]).

use crate::ensemble::Ensemble;
use crate::membership::read_at;
use crate::{WAIT_MAX, connect, eventually};
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_proto::request::{CreateRequest, PathWatch, Request};
use corral_proto::{AclList, ErrorCode};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a client waits for a reply before it tries another server: at most half of the session timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client waits after all servers have refused it.
const RETRY_DELAY: Duration = Duration::from_millis(1);
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const EPHEMERAL: i32 = 1;

/// What a client's thread and the test share.
#[derive(Default)]
struct Progress {
    is_stopped: AtomicBool,
    acknowledged: AtomicU64,
}

pub struct Load {
    servers: Vec<SocketAddr>,
    clients: Vec<(Arc<Progress>, JoinHandle<Writer>)>,
}

impl Load {
    /// Starts a client at each of the members `at`. Each client writes 50 times per second.
    pub fn start(ensemble: &Ensemble, at: &[usize]) -> Load {
        let mut load = Load { servers: ensemble.addresses(), clients: Vec::new() };
        for id in at.iter() {
            load.add_client(*id);
        }
        load
    }

    /// Starts one more client. It stays at member `at` until its connection is lost, and then tries the members in
    /// turn.
    pub fn add_client(&mut self, at: usize) {
        let mut servers = self.servers.clone();
        let parent = format!("/load-{}", self.clients.len());
        servers.rotate_left(at - 1);
        let mut writer = Writer { client: connect(&servers[..1]), servers, acknowledged: Vec::new() };
        writer.create(&parent, 0);
        writer.create(&format!("{parent}/session"), EPHEMERAL);

        let progress = Arc::new(Progress::default());
        let shared = progress.clone();
        self.clients.push((progress, std::thread::spawn(move || writer.run(&parent, &shared))));
    }

    /// Waits until every client has got `writes` more acknowledgements.
    pub fn await_more(&self, writes: u64) {
        let count = |progress: &Progress| progress.acknowledged.load(Ordering::Relaxed);
        let targets: Vec<u64> = self.clients.iter().map(|(progress, _)| count(progress) + writes).collect();
        for ((progress, thread), target) in self.clients.iter().zip(targets) {
            eventually("every client writes", || {
                assert!(!thread.is_finished(), "a client has failed");
                (count(progress) >= target).then_some(())
            });
        }
    }

    pub fn acknowledged(&self) -> u64 {
        self.clients.iter().map(|(progress, _)| progress.acknowledged.load(Ordering::Relaxed)).sum()
    }

    /// Stops the clients, and checks that every running member has all acknowledged writes and all sessions.
    pub fn finish(mut self, ensemble: &Ensemble) {
        self.await_more(1);
        self.stop();

        for (_, thread) in std::mem::take(&mut self.clients) {
            let writer = thread.join().expect("a client has failed");
            for id in ensemble.running() {
                writer.assert_stored(ensemble.address(id));
            }
        }

        ensemble.check_digests();
    }

    fn stop(&self) {
        for (progress, _) in &self.clients {
            progress.is_stopped.store(true, Ordering::Relaxed);
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A client with one session, which moves on to the next server when it loses its connection.
pub struct Writer {
    pub client: BlockingClient,
    /// The first one is the client's server.
    servers: Vec<SocketAddr>,
    acknowledged: Vec<String>,
}

impl Writer {
    pub fn new(servers: Vec<SocketAddr>) -> Writer {
        let client = BlockingClient::connect(servers[0], Session::new(WAIT_MAX), WAIT_MAX).unwrap();
        Writer { client, servers, acknowledged: Vec::new() }
    }

    /// Creates a node, and returns when that is acknowledged.
    pub fn create(&mut self, path: &str, flags: i32) {
        let create = Request::Create(CreateRequest { path, data: Some(&[7; 100]), acl: AclList::OPEN, flags });
        let mut is_first = true;
        while let Err(error) = self.client.request(&create).map(drop) {
            match error.code() {
                // The request before this one was carried out, and its reply was lost.
                Some(ErrorCode::NodeExists) if !is_first => break,
                Some(code) => panic!("{path}: {code:?}"),
                None => self.reconnect(),
            }
            is_first = false;
        }
        self.acknowledged.push(path.to_owned());
    }

    /// Creates children of the root for as long as `action` runs.
    pub fn during<T: Send>(&mut self, action: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let action = scope.spawn(action);
            while !action.is_finished() {
                self.create(&format!("/{}", self.acknowledged.len()), 0);
            }
            action.join().expect("the action has failed")
        })
    }

    /// Checks that `server` has every node whose creation was acknowledged.
    pub fn assert_stored(&self, server: SocketAddr) {
        for paths in self.acknowledged.chunks(1000) {
            let requests = Vec::from_iter(paths.iter().map(|path| Request::Exists(PathWatch { path, watch: false })));
            read_at(server, |client| {
                client.pipeline(&requests, |index, header, _| {
                    assert_eq!(header.error, 0, "{server} lacks {}", paths[index])
                })
            });
        }
    }

    fn run(mut self, parent: &str, progress: &Progress) -> Writer {
        let mut due = Instant::now();
        while !progress.is_stopped.load(Ordering::Relaxed) {
            self.create(&format!("{parent}/{}", self.acknowledged.len()), 0);
            progress.acknowledged.fetch_add(1, Ordering::Relaxed);
            // The writes that a pause has prevented are not made up for.
            due = (due + WRITE_INTERVAL).max(Instant::now());
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        self
    }

    fn reconnect(&mut self) {
        let late = Instant::now() + WAIT_MAX;
        loop {
            for _ in 0..self.servers.len() {
                self.servers.rotate_left(1);
                match BlockingClient::connect(self.servers[0], self.client.session(), REQUEST_TIMEOUT) {
                    Ok(client) => {
                        self.client = client;
                        return;
                    }
                    Err(error @ ClientError::SessionExpired { .. }) => panic!("{error}"),
                    Err(error) => assert!(Instant::now() < late, "no server takes the session: {error}"),
                }
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }
}
