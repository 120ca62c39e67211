//! Clients that write as fast as they can, open a new session after each error, and remember what was acknowledged.
//!
//! **Not here**: clients that keep their sessions and write at a fixed rate ([`crate::load`]).

use crate::{Node, connect, wait_until};
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::ErrorCode;
use corral_proto::acl::AclList;
use corral_proto::request::{CreateRequest, PathWatch, Request, SetDataRequest};
use corral_proto::response::Response;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

/// What the writers know in the end: which writes were acknowledged, and which may or may not have happened.
#[derive(Debug, Default)]
pub struct AcknowledgedWrites {
    /// For each writer, the newest number that was acknowledged, and the newest that it sent.
    numbers: BTreeMap<String, (u64, u64)>,
    /// Nodes whose creation was acknowledged.
    nodes: Vec<String>,
}

impl AcknowledgedWrites {
    pub fn check(&self, tree: &BTreeMap<String, Node>) {
        for (path, (acknowledged, tried)) in &self.numbers {
            let found = tree.get(path).and_then(|(data, _)| number(data.as_deref()));
            let fine = found.is_some_and(|found| (*acknowledged..=*tried).contains(&found));
            assert!(
                fine,
                "{path} is {found:?}, but {acknowledged} was acknowledged, and {tried} was the last one sent"
            );
        }
        for path in &self.nodes {
            assert!(tree.contains_key(path), "{path} was acknowledged, but is missing");
        }
        assert!(!self.nodes.is_empty(), "nothing was written");
    }

    pub fn acknowledged(&self) -> u64 {
        self.numbers.values().map(|(acknowledged, _)| acknowledged).sum()
    }
}

fn number(data: Option<&[u8]>) -> Option<u64> {
    str::from_utf8(data?).ok()?.parse().ok()
}

/// Clients that write all the time. Each one stays with a server until a request fails there.
pub struct Writers {
    stop: Arc<AtomicBool>,
    /// Number of acknowledged writes so far.
    pub count: Arc<AtomicU64>,
    threads: Vec<JoinHandle<AcknowledgedWrites>>,
}

impl Writers {
    pub fn start<E: Clone + Into<Endpoint>>(servers: &[E], count: usize) -> Writers {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new(AtomicU64::new(0));
        let writer = |index: usize| {
            let mut servers: Vec<Endpoint> = servers.iter().cloned().map(Into::into).collect();
            let turn = index % servers.len();
            servers.rotate_left(turn);
            let stop = stop.clone();
            let done = done.clone();
            std::thread::spawn(move || write(index, servers, &stop, &done))
        };
        let threads = (0..count).map(writer).collect();
        Writers { stop, count: done, threads }
    }

    /// Waits until `writes` more writes were acknowledged. The timeout applies to each write, so no rate is required.
    pub fn await_more(&self, writes: u64) {
        let before = self.count.load(Ordering::Relaxed);
        for total in before..=before + writes {
            wait_until("the next write is acknowledged", || self.count.load(Ordering::Relaxed) >= total);
        }
    }

    pub fn finish(self) -> AcknowledgedWrites {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = AcknowledgedWrites::default();
        for thread in self.threads {
            let one = thread.join().expect("a writer has found a lost write");
            all.numbers.extend(one.numbers);
            all.nodes.extend(one.nodes);
        }
        all
    }
}

fn write(index: usize, mut servers: Vec<Endpoint>, stop: &AtomicBool, done: &AtomicU64) -> AcknowledgedWrites {
    let counter = format!("/counter-{index}");
    let mut acknowledged = 0;
    let mut tried = 0;
    let mut nodes = Vec::new();

    while !stop.load(Ordering::Relaxed) {
        let mut client = connect(&servers);
        // The next connection goes to the next server.
        servers.rotate_left(1);

        let went = (|| -> Result<(), ClientError> {
            create_if_missing(&mut client, &counter)?;
            client.request(&Request::Sync(Some(&counter)))?;
            let found = read(&mut client, &counter)?;
            assert!(found >= acknowledged, "{counter} is {found} after a sync, but {acknowledged} was acknowledged");
            assert!(found <= tried, "{counter} is {found} after a sync, but {acknowledged} was acknowledged");
            while !stop.load(Ordering::Relaxed) {
                tried += 1;
                let text = tried.to_string();
                let data = Some(text.as_bytes());
                client.request(&Request::SetData(SetDataRequest { path: &counter, data, version: -1 }))?;
                acknowledged = tried;
                done.fetch_add(1, Ordering::Relaxed);
                match tried % 16 {
                    0 => {
                        let path = format!("/node-{index}-{tried}");
                        let create = CreateRequest { path: &path, data, acl: AclList::OPEN, flags: 0 };
                        client.request(&Request::Create(create))?;
                        nodes.push(path);
                    }
                    8 => assert_eq!(read(&mut client, &counter)?, acknowledged, "a session reads its own writes"),
                    _ => {}
                }
            }
            Ok(())
        })();
        if let Err(error) = went {
            assert!(error.code().is_none(), "{}: {error}", client.address());
        }
    }

    AcknowledgedWrites { numbers: BTreeMap::from([(counter, (acknowledged, tried))]), nodes }
}

fn create_if_missing(client: &mut BlockingClient, path: &str) -> Result<(), ClientError> {
    let create = CreateRequest { path, data: Some(b"0"), acl: AclList::OPEN, flags: 0 };
    match client.request(&Request::Create(create)) {
        Err(error) if error.code() != Some(ErrorCode::NodeExists) => Err(error),
        _ => Ok(()),
    }
}

fn read(client: &mut BlockingClient, path: &str) -> Result<u64, ClientError> {
    match client.request(&Request::GetData(PathWatch { path, watch: false }))? {
        Response::Data(data, _) => Ok(number(data).expect("only numbers are written")),
        other => panic!("{other:?}"),
    }
}
