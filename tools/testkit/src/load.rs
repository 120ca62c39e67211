//! Clients that write at a fixed rate and keep their sessions while the members of an ensemble change. Each write
//! creates a node of its own, so that no later write can hide a lost one. Each session owns an ephemeral node.
//!
//! **Not here**: clients that write as fast as they can, with a new session after each error ([`crate::writers`]).

use crate::ensemble::Ensemble;
use crate::membership::{create_with_flags, read_at};
use crate::{WAIT_MAX, connect, create, eventually};
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How long a client waits for a reply before it tries another server. It is half of the session timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client waits after all servers have refused it.
const RETRY_DELAY: Duration = Duration::from_millis(1);

/// What a client's thread and the test share.
#[derive(Default)]
struct Progress {
    is_stopped: AtomicBool,
    acknowledged: AtomicU64,
    longest_pause_us: AtomicU64,
}

pub struct Load {
    servers: Vec<SocketAddr>,
    interval: Duration,
    /// Each thread returns the names of the nodes whose creation was acknowledged.
    clients: Vec<(Arc<Progress>, JoinHandle<Vec<String>>)>,
}

impl Load {
    /// Starts a client at each of the members `at`. Each client writes 50 times per second.
    pub fn start(ensemble: &Ensemble, at: &[usize]) -> Load {
        Load::with_interval(ensemble, at, Duration::from_millis(20))
    }

    /// The same as [`Load::start`], with this time between two writes of a client.
    pub fn with_interval(ensemble: &Ensemble, at: &[usize], interval: Duration) -> Load {
        let mut load = Load { servers: ensemble.addresses(), interval, clients: Vec::new() };
        for id in at.iter() {
            load.add_client(*id);
        }
        load
    }

    /// Starts one more client. It stays at member `at` until its connection is lost, and then tries the members in
    /// turn.
    pub fn add_client(&mut self, at: usize) {
        let mut servers = self.servers.clone();
        let parent = parent(self.clients.len());
        servers.rotate_left(at - 1);
        let mut client = connect(&servers[..1]);
        create(&mut client, &parent, b"").expect("the member serves");
        create_with_flags(&mut client, &format!("{parent}/{EPHEMERAL}"), 1).expect("the member serves");
        let progress = Arc::new(Progress::default());
        let interval = self.interval;
        let writer = Writer { client, servers, parent, progress: progress.clone() };
        self.clients.push((progress, std::thread::spawn(move || writer.run(interval))));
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

    /// The longest time from sending a write until the client's next acknowledgement, since the last call.
    pub fn take_longest_pause(&self) -> Duration {
        let pauses = self.clients.iter().map(|(progress, _)| progress.longest_pause_us.swap(0, Ordering::Relaxed));
        Duration::from_micros(pauses.max().expect("there are clients"))
    }

    /// Stops the clients, and checks that every running member has all acknowledged writes and all sessions.
    pub fn finish(mut self, ensemble: &Ensemble) {
        self.await_more(1);
        self.stop();

        for (index, (_, thread)) in std::mem::take(&mut self.clients).into_iter().enumerate() {
            let path = parent(index);
            let acknowledged = thread.join().expect("a client has failed");
            for id in ensemble.running() {
                let found: BTreeSet<String> = read_at(ensemble.address(id), |client| {
                    match client.request(&Request::GetChildren(PathWatch { path: &path, watch: false }))? {
                        Response::Children(names) => Ok(names.iter().map(str::to_owned).collect()),
                        other => panic!("{other:?}"),
                    }
                });
                let lost: Vec<&String> = acknowledged.iter().filter(|name| !found.contains(*name)).collect();
                assert!(lost.is_empty(), "member {id} lacks these acknowledged children of {path}: {lost:?}");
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

const EPHEMERAL: &str = "session";

fn parent(index: usize) -> String {
    format!("/load-{index}")
}

struct Writer {
    client: BlockingClient,
    /// The first one is the client's server.
    servers: Vec<SocketAddr>,
    parent: String,
    progress: Arc<Progress>,
}

impl Writer {
    fn run(mut self, interval: Duration) -> Vec<String> {
        let mut acknowledged = vec![EPHEMERAL.to_owned()];
        let mut names = (0_u64..).map(|number| number.to_string());
        let mut due = Instant::now();

        while !self.progress.is_stopped.load(Ordering::Relaxed) {
            let began = Instant::now();
            acknowledged.extend(names.find(|name| self.write(name)));
            self.progress.longest_pause_us.fetch_max(began.elapsed().as_micros() as u64, Ordering::Relaxed);
            self.progress.acknowledged.fetch_add(1, Ordering::Relaxed);
            // The writes that a pause has prevented are not made up for.
            due = (due + interval).max(Instant::now());
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        acknowledged
    }

    /// Returns true if the write was acknowledged. Otherwise the session has a new connection.
    fn write(&mut self, name: &str) -> bool {
        let Err(error) = create(&mut self.client, &format!("{}/{name}", self.parent), &[7; 100]) else { return true };
        assert_eq!(error.code(), None, "{error}");

        let late = Instant::now() + WAIT_MAX;
        loop {
            for _ in 0..self.servers.len() {
                self.servers.rotate_left(1);
                match BlockingClient::connect(self.servers[0], self.client.session(), REQUEST_TIMEOUT) {
                    Ok(client) => {
                        self.client = client;
                        return false;
                    }
                    Err(error @ ClientError::SessionExpired { .. }) => panic!("{}: {error}", self.parent),
                    Err(error) => assert!(Instant::now() < late, "no server takes the session: {error}"),
                }
            }
            // The test has failed, and other tests may get the addresses of its servers.
            assert!(!self.progress.is_stopped.load(Ordering::Relaxed), "the client was stopped without a connection");
            std::thread::sleep(RETRY_DELAY);
        }
    }
}
