//! Runs the crate zookeeper-client (Rust, asynchronous) against a running server. Only this test has an async runtime.
//!
//! What this proves: every operation of that client works as ZooKeeper promises. It covers all kinds of nodes,
//! versions, ACLs, one-time and persistent watches, transactions, reads of several nodes at once, and the
//! client's lock, which excludes others and passes on when its holder is gone.
//!
//! Each case is an asynchronous function with its own path. Cases run one after the other. Every wait has a
//! deadline.
//!
//! A second test cuts the connection of a client that has logged in with SASL.
//!
//! **Not here**: Kerberos and TLS.

#![expect(clippy::disallowed_methods, reason = "threads relay the connection that a test cuts")]

use corral_net::client::BlockingClient;
use corral_proto::acl::{AclList, encode_acls, perms};
use corral_proto::request::{CreateRequest, Request};
use corral_testkit::sasl::{bobs_sections, log_in, write_jaas};
use corral_testkit::{Server, set, temp_dir};
use std::collections::BTreeSet;
use std::error::Error as AnyError;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use zookeeper_client::{
    Acl, Acls, AddWatchMode, AuthId, AuthUser, Client, CreateMode, CreateOptions, Error, EventType, LockOptions,
    LockPrefix, MultiReadResult, MultiWriteError, MultiWriteResult, OneshotWatcher, Permission, SaslOptions,
};

type Outcome = Result<(), Box<dyn AnyError>>;

/// Upper bound for a single wait, long enough for a busy machine.
const WAIT: Duration = Duration::from_secs(20);

fn open(mode: CreateMode) -> CreateOptions<'static> {
    mode.with_acls(Acls::anyone_all())
}

/// Fails the case with both values unless they are equal.
macro_rules! equal {
    ($got:expr, $want:expr) => {
        let got = $got;
        let want = $want;
        if got != want {
            return Err(format!("line {}: got {got:?}, want {want:?}", line!()).into());
        }
    };
}

#[test]
fn every_operation_works() -> Result<(), String> {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["extendedTypesEnabled=true", "znode.container.checkIntervalMs=200"]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(run_all(&server.address.to_string()))
}

async fn run_all(cluster: &str) -> Result<(), String> {
    let mut failed = Vec::new();
    macro_rules! run {
        ($($case:ident),*) => {$(
            match tokio::time::timeout(2 * WAIT, run_case(cluster, stringify!($case), $case)).await {
                Ok(Ok(())) => {}
                Ok(Err(why)) => failed.push(format!("{}: {why}", stringify!($case))),
                Err(_) => failed.push(format!("{}: timed out", stringify!($case))),
            }
        )*};
    }

    run!(
        nodes,
        kinds,
        sequences,
        lists,
        watches_once,
        watches_that_stay,
        transactions,
        reads_at_once,
        ephemerals,
        the_lock
    );
    if failed.is_empty() { Ok(()) } else { Err(failed.join("\n")) }
}

/// Runs a case with two sessions. Both see the case's own path as their root.
async fn run_case<F: Future<Output = Outcome>>(
    cluster: &str,
    name: &str,
    case: impl FnOnce(Client, Client) -> F,
) -> Outcome {
    let one = Client::connect(cluster).await?;
    let other = Client::connect(cluster).await?;
    let root = format!("/{name}");
    one.create(&root, b"", &open(CreateMode::Persistent)).await?;
    other.sync(&root).await?;
    let below = |client: Client| client.chroot(root.clone()).map_err(|_| "the root is a path");
    case(below(one)?, below(other)?).await
}

async fn nodes(one: Client, other: Client) -> Outcome {
    let (stat, _) = one.create("/a", b"data", &open(CreateMode::Persistent)).await?;
    equal!((stat.version, stat.czxid), (0, stat.mzxid));
    equal!(one.create("/a", b"", &open(CreateMode::Persistent)).await.err(), Some(Error::NodeExists));
    equal!(one.set_data("/a", b"more", Some(7)).await.err(), Some(Error::BadVersion));
    equal!(one.set_data("/a", b"more", Some(0)).await?.version, 1);
    other.sync("/a").await?;
    let (data, stat) = other.get_data("/a").await?;
    equal!((data.as_slice(), stat.version, stat.data_length), (&b"more"[..], 1, 4));
    one.mkdir("/a/b/c", &open(CreateMode::Persistent)).await?;
    equal!(one.delete("/a", None).await.err(), Some(Error::NotEmpty));
    equal!(one.count_descendants_number("/a").await?, 2);
    equal!(one.list_children("/a").await?, ["b"]);
    equal!(one.get_children("/a").await?.1.num_children, 1);
    one.delete("/a/b/c", None).await?;
    equal!(one.check_stat("/a/b/c").await?, None);
    equal!(one.get_data("/missing").await.err(), Some(Error::NoNode));
    Ok(())
}

async fn kinds(one: Client, _: Client) -> Outcome {
    one.create("/container", b"", &open(CreateMode::Container)).await?;
    one.create("/ttl", b"", &open(CreateMode::Persistent).with_ttl(Duration::from_secs(1000))).await?;
    one.create("/container/child", b"", &open(CreateMode::Ephemeral)).await?;
    let refused = one.create("/container/child/x", b"", &open(CreateMode::Persistent)).await.err();
    equal!(refused, Some(Error::NoChildrenForEphemerals));
    equal!(
        one.list_children("/").await?.into_iter().collect::<BTreeSet<_>>(),
        BTreeSet::from(["container".to_owned(), "ttl".to_owned()])
    );
    Ok(())
}

async fn sequences(one: Client, _: Client) -> Outcome {
    for (mode, number) in [
        (CreateMode::PersistentSequential, 0),
        (CreateMode::EphemeralSequential, 1),
        (CreateMode::PersistentSequential, 2),
    ] {
        let (_, sequence) = one.create("/n-", b"", &open(mode)).await?;
        equal!(sequence.into_i64(), number);
    }
    equal!(one.list_children("/").await?.len(), 3);
    Ok(())
}

async fn lists(one: Client, other: Client) -> Outcome {
    one.auth("digest", b"user:secret").await?;
    equal!(one.list_auth_users().await?.contains(&AuthUser::new("digest", "user")), true);
    one.create("/mine", b"secret", &CreateMode::Persistent.with_acls(Acls::creator_all())).await?;
    other.sync("/mine").await?;
    equal!(other.get_data("/mine").await.err(), Some(Error::NoAuth));
    equal!(other.set_data("/mine", b"", None).await.err(), Some(Error::NoAuth));
    equal!(one.get_acl("/mine").await?.0[0].scheme().to_owned(), "digest");
    one.set_acl("/mine", &[Acl::new(Permission::ALL, AuthId::anyone())], Some(0)).await?;
    other.sync("/mine").await?;
    equal!(other.get_data("/mine").await?.0, b"secret");
    Ok(())
}

async fn watches_once(one: Client, other: Client) -> Outcome {
    let (_, made) = one.check_and_watch_stat("/a").await?;
    let (_, _, children) = one.get_and_watch_children("/").await?;
    let (stat, _) = other.create("/a", b"", &open(CreateMode::Persistent)).await?;
    let event = made.changed().await;
    equal!((event.event_type, event.path.as_str(), event.zxid), (EventType::NodeCreated, "/a", stat.czxid));
    equal!(children.changed().await.event_type, EventType::NodeChildrenChanged);
    one.sync("/a").await?;
    let (_, _, data) = one.get_and_watch_data("/a").await?;
    let (_, _, unwanted) = one.get_and_watch_children("/a").await?;
    drop(unwanted);
    other.set_data("/a", b"x", None).await?;
    equal!(data.changed().await.event_type, EventType::NodeDataChanged);
    Ok(())
}

async fn watches_that_stay(one: Client, other: Client) -> Outcome {
    let mut all = one.watch("/", AddWatchMode::PersistentRecursive).await?;
    let mut here = one.watch("/a", AddWatchMode::Persistent).await?;

    other.create("/a", b"", &open(CreateMode::Persistent)).await?;
    other.create("/a/b", b"", &open(CreateMode::Persistent)).await?;
    other.set_data("/a/b", b"x", None).await?;
    other.delete("/a/b", None).await?;

    for (kind, path) in [
        (EventType::NodeCreated, "/a"),
        (EventType::NodeCreated, "/a/b"),
        (EventType::NodeDataChanged, "/a/b"),
        (EventType::NodeDeleted, "/a/b"),
    ] {
        let event = all.changed().await;
        equal!((event.event_type, event.path.as_str()), (kind, path));
    }
    for kind in [EventType::NodeCreated, EventType::NodeChildrenChanged, EventType::NodeChildrenChanged] {
        equal!(here.changed().await.event_type, kind);
    }
    Ok(())
}

async fn transactions(one: Client, _: Client) -> Outcome {
    let mut writer = one.new_multi_writer();
    writer.add_create("/a", b"1", &open(CreateMode::Persistent))?;
    writer.add_set_data("/a", b"2", Some(0))?;
    writer.add_check_version("/a", 1)?;
    writer.add_create("/a/b", b"", &open(CreateMode::Persistent))?;
    writer.add_delete("/a/b", None)?;
    let results = writer.commit().await?;
    equal!(results.len(), 5);
    equal!(matches!(&results[1], MultiWriteResult::SetData { stat } if stat.version == 1), true);
    writer.add_create("/c", b"", &open(CreateMode::Persistent))?;
    writer.add_check_version("/a", 9)?;
    let refused = writer.commit().await.err();
    equal!(refused, Some(MultiWriteError::OperationFailed { index: 1, source: Error::BadVersion }));
    equal!(one.check_stat("/c").await?, None);
    Ok(())
}

async fn reads_at_once(one: Client, _: Client) -> Outcome {
    one.create("/a", b"1", &open(CreateMode::Persistent)).await?;
    let mut reader = one.new_multi_reader();
    reader.add_get_data("/a")?;
    reader.add_get_children("/")?;
    reader.add_get_data("/missing")?;
    let results = reader.commit().await?;
    equal!(matches!(&results[0], MultiReadResult::Data { data, .. } if data == b"1"), true);
    equal!(matches!(&results[1], MultiReadResult::Children { children } if *children == ["a"]), true);
    equal!(matches!(&results[2], MultiReadResult::Error { err: Error::NoNode }), true);
    Ok(())
}

async fn ephemerals(one: Client, other: Client) -> Outcome {
    one.create("/mine", b"", &open(CreateMode::Ephemeral)).await?;
    equal!(one.list_ephemerals("/").await?, ["/mine"]);
    other.sync("/").await?;
    let (stat, gone) = other.check_and_watch_stat("/mine").await?;
    equal!(stat.map(|stat| stat.ephemeral_owner), Some(one.session_id().0));
    drop(one);
    equal!(gone.changed().await.event_type, EventType::NodeDeleted);
    Ok(())
}

async fn the_lock(one: Client, other: Client) -> Outcome {
    let options = || LockOptions::new(Acls::anyone_all()).with_ancestor_options(open(CreateMode::Persistent));
    let held = one.lock(LockPrefix::new_curator("/lock", "latch-")?, b"one", options()?).await?;
    held.create("/guarded", b"1", &open(CreateMode::Persistent)).await?;
    let waits = other.lock(LockPrefix::new_curator("/lock", "latch-")?, b"other", options()?);
    tokio::pin!(waits);
    let early = tokio::time::timeout(Duration::from_millis(300), &mut waits).await.is_ok();
    equal!(early, false);
    drop(held);
    let held = tokio::time::timeout(WAIT, waits).await??;
    held.set_data("/guarded", b"2", Some(0)).await?;
    Ok(())
}

/// The client restores its watches in the middle of its SASL exchange, when it may not yet read the nodes.
#[test]
fn watches_survive_a_reconnect_with_sasl() -> Outcome {
    let dir = temp_dir();
    let jaas = format!("sasl.jaasFile={}", write_jaas(dir.path(), &bobs_sections()).display());
    let server = Server::start(&dir.path().join("data"), &[&jaas]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(reconnect_with_sasl(server.address))
}

async fn reconnect_with_sasl(server: SocketAddr) -> Outcome {
    let mut writer = log_in(server, "bob", "bobsecret")?;
    create_private(&mut writer, "/changed");
    create_private(&mut writer, "/unchanged");
    let stranger = Client::connect(&server.to_string()).await?;
    equal!(stranger.get_data("/changed").await.err(), Some(Error::NoAuth));

    let relay = Relay::start(server);
    let login = SaslOptions::digest_md5("bob", "bobsecret");
    let connector = Client::connector().with_sasl(login).with_session_timeout(2 * WAIT);
    let client = connector.connect(&relay.address.to_string()).await?;
    let missed = watch_private(&client, "/changed").await?;
    let restored = watch_private(&client, "/unchanged").await?;

    relay.while_cut(|| change_private(&mut writer, "/changed"));
    expect_events(missed).await?;

    change_private(&mut writer, "/unchanged");
    expect_events(restored).await
}

/// Creates a node that only the user bob may read.
fn create_private(writer: &mut BlockingClient, path: &str) {
    let acl = encode_acls([corral_proto::Acl { perms: perms::ALL, scheme: Some("sasl"), id: Some("bob") }].into_iter());
    let create = CreateRequest { path, data: None, acl: AclList::from_encoded(&acl).unwrap(), flags: 0 };
    writer.request(&Request::Create(create)).unwrap();
}

/// Watches the data and the children of a node, and the existence of a child. Returns the event that each watch awaits.
async fn watch_private(client: &Client, path: &str) -> Result<[(OneshotWatcher, EventType); 3], Error> {
    let (_, _, data) = client.get_and_watch_data(path).await?;
    let (_, children) = client.list_and_watch_children(path).await?;
    let (_, existence) = client.check_and_watch_stat(&format!("{path}/child")).await?;
    Ok([
        (data, EventType::NodeDataChanged),
        (children, EventType::NodeChildrenChanged),
        (existence, EventType::NodeCreated),
    ])
}

/// Triggers all watches of [`watch_private`].
fn change_private(writer: &mut BlockingClient, path: &str) {
    set(writer, path, b"new").unwrap();
    create_private(writer, &format!("{path}/child"));
}

async fn expect_events(watches: [(OneshotWatcher, EventType); 3]) -> Outcome {
    for (watcher, expected) in watches {
        let event = tokio::time::timeout(WAIT, watcher.changed()).await;
        let event = event.map_err(|_| format!("the event {expected:?} did not arrive"))?;
        equal!(event.event_type, expected);
    }
    Ok(())
}

/// Relays a client's connections to a server, because the client itself offers no way to cut one.
struct Relay {
    address: SocketAddr,
    /// The client's latest connection. A new one is not relayed while this is locked.
    connection: Arc<Mutex<Option<TcpStream>>>,
}

impl Relay {
    fn start(server: SocketAddr) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Relay { address: listener.local_addr().unwrap(), connection: Arc::default() };
        let connection = relay.connection.clone();
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let client = client.unwrap();
                *connection.lock().unwrap() = Some(client.try_clone().unwrap());
                let server = TcpStream::connect(server).unwrap();
                forward(client.try_clone().unwrap(), server.try_clone().unwrap());
                forward(server, client);
            }
        });
        relay
    }

    /// Cuts the connection, and keeps the client from reconnecting until `act` returns.
    fn while_cut(&self, act: impl FnOnce()) {
        let connection = self.connection.lock().unwrap();
        connection.as_ref().expect("the client has connected").shutdown(Shutdown::Both).unwrap();
        act();
    }
}

/// Copies bytes in a new thread until either connection ends.
fn forward(mut from: TcpStream, mut to: TcpStream) {
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}
