//! Real ensembles for tests. Members are server processes, ours or Apache's, on loopback addresses that no
//! other test uses. Clients write all the time and remember what was acknowledged. In the end the trees of all
//! members are compared.
//!
//! **Invariant**: no process outlives its test, even if the test panics.

use super::network::Network;
use super::sasl::{DIGEST, write_jaas};
use super::{
    NO_TRIAL, WAIT_MAX, create, eventually, get, high_water_mib, overwrite, pause, segments, signal, temp_dir,
};
use corral_engine::history::restore::restore;
use corral_engine::snapshot;
use corral_engine::snapshot::format::Compression;
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::tree::image::{Builder, NodeImage};
use corral_engine::txnlog::segment;
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError, Session, four_letter_word};
use corral_proto::acl::AclList;
use corral_proto::request::{CreateRequest, PathWatch, Request, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, Stat};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Several JVMs run at once and not for long, so each gets little memory, a cheap collector and only the quick compiler.
pub(crate) const CHEAP_JVM: [&str; 5] =
    ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Xshare:auto"];

/// Short ticks keep timeouts short.
pub(crate) const TICK: Duration = Duration::from_millis(250);
pub(crate) const SYNC_LIMIT: u32 = 6;
/// How long a client waits for a reply before it tries another server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Which implementation a member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Implementation {
    Corral,
    /// Apache ZooKeeper, with this class path.
    Apache(String),
}

/// Apache ZooKeeper from Debian's packages, if it is installed.
pub(crate) fn debians_zookeeper() -> Option<Implementation> {
    let jars = Path::new("/usr/share/java");
    let java = Command::new("java").arg("-version").output().is_ok_and(|output| output.status.success());
    // The directory has several SLF4J bindings. The first one on the class path is used, and one of them logs
    // nothing.
    let paths = ["slf4j-simple.jar", "zookeeper.jar", "*"].map(|name| jars.join(name).display().to_string());
    let class_path = paths.join(":");
    (java && jars.join("zookeeper.jar").exists()).then_some(Implementation::Apache(class_path))
}

/// Another release of Apache ZooKeeper. `CORRAL_TEST_ZOOKEEPER_JARS` names the directory of its jars.
#[expect(clippy::disallowed_methods, reason = "the environment names the other release")]
pub(crate) fn other_zookeeper() -> Option<Implementation> {
    let jars = std::env::var("CORRAL_TEST_ZOOKEEPER_JARS").ok()?;
    Some(Implementation::Apache(format!("{jars}/*")))
}

/// The number of rounds of a test: `CORRAL_ENSEMBLE_ROUNDS`, or `few` if it is not set.
#[expect(clippy::disallowed_methods, reason = "the environment sets the number of rounds")]
pub(crate) fn rounds(few: usize) -> usize {
    std::env::var("CORRAL_ENSEMBLE_ROUNDS").map_or(few, |text| text.parse().expect("a number"))
}

/// The `server.` lines of three members, on loopback addresses that no other test uses.
pub(crate) fn three_members() -> [String; 3] {
    let net = own_net();
    [1, 2, 3].map(|id| format!("server.{id}={}:2888:3888", address(net, id)))
}

/// A loopback network that no other test uses.
fn own_net() -> [u8; 3] {
    loop {
        let number = std::process::id() as usize * 7 + NEXT.fetch_add(1, Ordering::Relaxed);
        let net = [127, (1 + number / 250 % 250) as u8, (1 + number % 250) as u8];
        // Another test process may have chosen the same network. Then its members listen there.
        if (1..=5).all(|id| [2181, 3888].iter().all(|port| TcpListener::bind((address(net, id), *port)).is_ok())) {
            return net;
        }
    }
}

struct MemberProcess {
    dir: PathBuf,
    child: Option<Child>,
}

/// Number of the next network of this process.
static NEXT: AtomicUsize = AtomicUsize::new(0);

/// An ensemble whose members are numbered from 1.
pub(crate) struct Ensemble {
    net: [u8; 3],
    members: Vec<MemberProcess>,
    observers: usize,
    dir: tempfile::TempDir,
    /// The network between the members, if the test can cut it.
    network: Option<Network>,
    /// Variables of the environment for all members.
    variables: Vec<(&'static str, PathBuf)>,
    /// The program that Corral's members run.
    pub(crate) corral: String,
}

impl Ensemble {
    /// An ensemble of `count` members. None of them runs yet. The last `observers` of them do not vote.
    pub(crate) fn new(count: usize, observers: usize) -> Ensemble {
        Ensemble::in_net(own_net(), None, count, observers)
    }

    /// An ensemble of `count` voters, between which the network can be cut. The process must have [its own
    /// network](super::network::with_own_network).
    pub(crate) fn with_cuttable_network(count: usize) -> Ensemble {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let net = [10, (number / 250) as u8, (number % 250) as u8];
        Ensemble::in_net(net, Some(Network::new(net, count)), count, 0)
    }

    fn in_net(net: [u8; 3], network: Option<Network>, count: usize, observers: usize) -> Ensemble {
        let dir = temp_dir();
        let members =
            (1..=count).map(|id| MemberProcess { dir: dir.path().join(id.to_string()), child: None }).collect();
        let corral = env!("CARGO_BIN_EXE_corral-server").to_owned();
        let ensemble = Ensemble { net, members, observers, dir, network, variables: Vec::new(), corral };
        (1..=count).for_each(|id| ensemble.configure(id));
        ensemble
    }

    fn configure(&self, id: usize) {
        let dir = &self.members[id - 1].dir;
        std::fs::create_dir_all(dir).expect("the build directory is writable");
        std::fs::create_dir_all(self.config(id).with_file_name("")).expect("the build directory is writable");
        std::fs::write(dir.join("myid"), id.to_string()).expect("the directory exists");
        let mut text = format!(
            "tickTime={}\ninitLimit=40\nsyncLimit={SYNC_LIMIT}\ndataDir={}\nclientPort=2181\nclientPortAddress={}\n\
             maxClientCnxns=0\nminSessionTimeout=1000\nmaxSessionTimeout=60000\npreAllocSize=1024\nsnapCount=2000\n\
             4lw.commands.whitelist=*\nadmin.enableServer=false\n",
            TICK.as_millis(),
            dir.display(),
            address(self.net, id),
        );
        for other in 1..=self.members.len() {
            let role = if other > self.members.len() - self.observers { ":observer" } else { "" };
            text += &format!("server.{other}={}:2888:3888{role}\n", address(self.net, other));
        }
        std::fs::write(self.config(id), text).expect("the directory is writable");
    }

    /// Appends settings to the configuration of every member, before any member is started. Of two equal keys,
    /// the later one counts.
    pub(crate) fn set(&self, settings: &str) {
        (1..=self.count()).for_each(|id| self.set_for_member(id, settings));
    }

    /// The same as [`Ensemble::set`], for one member.
    pub(crate) fn set_for_member(&self, id: usize, settings: &str) {
        let text = std::fs::read_to_string(self.config(id)).expect("the configuration exists");
        std::fs::write(self.config(id), text + settings + "\n").expect("the configuration is writable");
    }

    /// Sets a variable of the environment for all members that start from now on.
    pub(crate) fn set_variable(&mut self, name: &'static str, path: PathBuf) {
        self.variables.push((name, path));
    }

    /// The peak resident memory of a member since its start, in MiB.
    pub(crate) fn high_water_mib(&self, id: usize) -> u64 {
        high_water_mib(self.pid(id))
    }

    pub(crate) fn pid(&self, id: usize) -> u32 {
        self.members[id - 1].child.as_ref().expect("the member runs").id()
    }

    /// Lets members log in at each other with a password, as soon as `quorum.auth` says so.
    pub(crate) fn give_password(&self) {
        (1..=self.count()).for_each(|id| self.give_password_to(id));
    }

    /// The same as [`Ensemble::give_password`], for one member.
    pub(crate) fn give_password_to(&self, id: usize) {
        let text = format!(
            "QuorumServer {{ {DIGEST} required user_member=\"secret\"; }};\n\
             QuorumLearner {{ {DIGEST} required username=\"member\" password=\"secret\"; }};\n"
        );
        let jaas = write_jaas(self.dir(id), &text);
        // Since 3.9, Apache's members have no MD5 by default.
        self.set_for_member(id, &format!("sasl.jaasFile={}\nfips-mode=false", jaas.display()));
    }

    /// The configuration file of a member. It has a directory of its own.
    pub(crate) fn config(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("conf-{id}/zoo.cfg"))
    }

    /// The ids of the members that run.
    pub(crate) fn running(&self) -> Vec<usize> {
        (1..=self.count()).filter(|id| self.members[id - 1].child.is_some()).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.members.len()
    }

    /// The network between the members. Panics unless the ensemble was made by [`Ensemble::with_cuttable_network`].
    pub(crate) fn network(&self) -> &Network {
        self.network.as_ref().expect("the ensemble was made with a network")
    }

    pub(crate) fn dir(&self, id: usize) -> &Path {
        &self.members[id - 1].dir
    }

    pub(crate) fn address(&self, id: usize) -> SocketAddr {
        SocketAddr::new(address(self.net, id), 2181)
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        (1..=self.count()).map(|id| self.address(id)).collect()
    }

    /// Returns the log of a member so far.
    pub(crate) fn log_text(&self, id: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("{id}.log"))).unwrap_or_default()
    }

    /// Returns the segment and the offset at which the log of a member ends. The member must run Corral.
    pub(crate) fn end_of_log(&self, id: usize) -> (PathBuf, u64) {
        let (snapshots, log) = (self.dir(id).join("corral-snapshots"), self.dir(id).join("corral-log"));
        let end = restore(&snapshots, &log, 1, |_| ()).expect("the files are intact").recovered.end;
        let segments = segment::list(&log).expect("the log is readable");
        let (_, path) =
            segments.into_iter().find(|(number, _)| *number == end.segment).expect("the last segment exists");
        (path, end.offset.into())
    }

    /// Starts a member; [`Ensemble::await_serving`] waits for it.
    pub(crate) fn start(&mut self, id: usize, kind: &Implementation) {
        let program = |name: &str| match &self.network {
            Some(network) => network.inside(id, Path::new(name)),
            None => Command::new(name),
        };
        let mut command = match kind {
            Implementation::Corral => {
                let mut command = program(&self.corral);
                command.arg("--config").arg(self.config(id)).args(["-o", NO_TRIAL]);
                command
            }
            Implementation::Apache(class_path) => {
                let mut command = program("java");
                command.args(CHEAP_JVM);
                // Newer releases use Log4j, which logs only errors unless it is configured.
                command.arg("-Dorg.apache.logging.log4j.level=INFO");
                // No txns of its own. This is one of the few settings that Apache reads from a system property
                // only.
                command.arg("-Dznode.container.checkIntervalMs=2000000000");
                // Never sync a learner from the txn log on disk. With that, a leader would hardly ever send a
                // snapshot in a test.
                command.args(["-Dzookeeper.snapshotSizeFactor=-1", "-cp", class_path]);
                // A member for which a test has written such a file takes logins.
                let jaas = self.dir(id).join("jaas.conf");
                if jaas.exists() {
                    command.arg(format!("-Djava.security.auth.login.config={}", jaas.display()));
                }
                command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(self.config(id));
                command
            }
        };
        let mut options = std::fs::File::options();
        let log = options
            .append(true)
            .create(true)
            .open(self.dir.path().join(format!("{id}.log")))
            .expect("the build directory is writable");
        command.envs(self.variables.iter().map(|(name, path)| (name, path)));
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("just opened")).stderr(log);
        assert!(self.members[id - 1].child.is_none(), "member {id} runs already");
        self.members[id - 1].child = Some(command.spawn().expect("the server is installed"));
    }

    /// Starts all members so that the voter with the highest id leads. From the first quorum on, each member
    /// must serve before the next one starts.
    pub(crate) fn start_each(&mut self, kinds: &[&Implementation]) {
        let voters = self.count() - self.observers;
        // The first quorum must not wait for the members that start later. A pause of a busy machine must not
        // change the leader; that a member was killed, the others notice without a timeout.
        self.set("db.autocreate=true\nsyncLimit=40");
        for id in (1..=voters).rev().chain(voters + 1..=self.count()) {
            self.start(id, kinds[id - 1]);
            if id > voters || voters - id + 1 > voters / 2 {
                self.await_all();
            }
        }
        assert_eq!(self.leader(), voters);
    }

    pub(crate) fn start_all(&mut self, kind: &Implementation) {
        (1..=self.count()).for_each(|id| self.start(id, kind));
        self.await_all();
    }

    /// Kills a member with SIGKILL. To everybody else this looks like a power loss; the page cache survives.
    pub(crate) fn kill(&mut self, id: usize) {
        let mut child = self.members[id - 1].child.take().expect("the member runs");
        child.kill().expect("the test owns this process");
        child.wait().expect("the test owns this process");
    }

    /// The exit status of a member that has exited by itself.
    pub(crate) fn try_wait(&mut self, id: usize) -> Option<std::process::ExitStatus> {
        let child = &mut self.members[id - 1].child;
        let status = child.as_mut().expect("the member was started").try_wait().expect("the test owns this process");
        status.inspect(|_| *child = None)
    }

    /// Pauses a member until [`Ensemble::resume`].
    pub(crate) fn pause(&self, id: usize) {
        pause(self.members[id - 1].child.as_ref().expect("the member runs"));
    }

    /// Lets a paused member continue.
    pub(crate) fn resume(&self, id: usize) {
        signal(self.pid(id), libc::SIGCONT);
    }

    /// Deletes all data of a member. Its configuration and its id are written again.
    pub(crate) fn wipe(&mut self, id: usize) {
        std::fs::remove_dir_all(self.dir(id)).expect("the directory can be deleted");
        self.configure(id);
    }

    /// Flips a bit near the start of the oldest segment of a member. Returns the name of that file. The member
    /// must run Corral.
    pub(crate) fn corrupt_log(&self, id: usize) -> OsString {
        let oldest = segments(self.dir(id)).remove(0);
        let at = 4096 + 100;
        let byte = std::fs::read(&oldest).expect("the segment is readable")[at];
        overwrite(&oldest, at as u64, &[byte ^ 4]);
        oldest.file_name().expect("a segment has a name").to_owned()
    }

    /// Writes a snapshot whose tree differs from what the log produces: the node at `path` has other data. The
    /// member must run Corral, and be stopped.
    pub(crate) fn alter_tree(&self, id: usize, path: &str) {
        let (dir, log) = (self.dir(id).join("corral-snapshots"), self.dir(id).join("corral-log"));
        let tree = restore(&dir, &log, 1, |_| ()).expect("the files are intact").tree;
        let mut altered = Builder::new(1);
        tree.sessions().iter().for_each(|(session, timeout_ms)| altered.session(*session, *timeout_ms));
        tree.walk(0, usize::MAX, |at, image| {
            let data = if at == path { Some(&b"altered"[..]) } else { image.data };
            altered.node(at, &NodeImage { data, ..image }).is_ok()
        });
        let last = tree.last_applied();
        let altered = RwLock::new(altered.finish(last, last, None));
        let options = SnapshotOptions {
            files: corral_engine::disk::files::real(),
            dir,
            compression: Compression::None,
            rate_limit: 0,
        };
        let taken = snapshot::writer::take(&options, &altered, 0, &AtomicBool::new(false)).expect("the disk has room");
        assert!(taken.is_some());
    }

    /// [Alters the tree](Ensemble::alter_tree) of a member, and checks that the member notices with the next
    /// txn and takes its leader's tree.
    pub(crate) fn check_that_an_altered_tree_is_replaced(&mut self, id: usize, kind: &Implementation) {
        let mut client = connect(&[self.address(self.leader())]);
        create(&mut client, "/altered", b"as it was").expect("the node is created");
        eventually("the member has the node", || get(&mut connect(&[self.address(id)]), "/altered"));
        self.kill(id);
        self.alter_tree(id, "/altered");
        self.start(id, kind);
        self.await_serving(id);
        // Opening a session is a txn.
        connect(&[self.address(self.leader())]);
        eventually("the member has its leader's tree", || {
            let healed = self.log_text(id).contains("tree had diverged from the leader's") && self.mode(id).is_some();
            healed.then_some(())
        });
        let seen = get(&mut connect(&[self.address(id)]), "/altered");
        assert_eq!(seen.as_deref(), Some(&b"as it was"[..]), "{}", self.log_text(id));
    }

    /// Returns `leader`, `follower` or `observer`, or `None` while the member does not serve.
    pub(crate) fn mode(&self, id: usize) -> Option<String> {
        self.members[id - 1].child.as_ref()?;
        let answer = four_letter_word(self.address(id), "srvr", Duration::from_secs(2)).ok()?;
        answer.lines().find_map(|line| line.strip_prefix("Mode: ")).map(str::to_owned)
    }

    pub(crate) fn await_serving(&self, id: usize) -> String {
        eventually(&format!("member {id} serves"), || self.mode(id))
    }

    /// Waits until every member that runs serves.
    pub(crate) fn await_all(&self) {
        self.running().into_iter().for_each(|id| _ = self.await_serving(id));
    }

    /// Checks for this long that no member serves.
    #[expect(clippy::disallowed_methods, reason = "the test waits to see that nothing happens")]
    pub(crate) fn assert_nobody_serves_for(&self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            (1..=self.count()).for_each(|id| assert_eq!(self.mode(id), None, "{id} serves: {}", self.all_log_text()));
        }
    }

    /// Waits for a leader, and returns its id.
    pub(crate) fn leader(&self) -> usize {
        let leads = |id: &usize| self.mode(*id).as_deref() == Some("leader");
        eventually("a member leads", || (1..=self.count()).find(leads))
    }

    fn all_log_text(&self) -> String {
        (1..=self.count()).map(|id| format!("--- {id}\n{}", self.log_text(id))).collect()
    }

    /// Checks that all members had the same tree digest after the newest txn for which every member reports
    /// one, and that no Corral member has logged a difference from its leader. (Apache's members do so briefly
    /// whenever they receive a snapshot during writes.)
    pub(crate) fn check_digests(&self) {
        let running = self.running();
        let all = running.iter().map(|id| {
            self.await_serving(*id);
            assert!(!self.log_text(*id).contains("the tree differs from the leader's"), "{id}: {}", self.log_text(*id));
            let reply = four_letter_word(self.address(*id), "hash", WAIT_MAX).expect("the member replies");
            let lines = reply.lines().map(|line| line.split_once(": ").expect("a zxid and a digest"));
            lines.map(|(zxid, digest)| (i64::from_str_radix(zxid, 16).expect("hex"), digest.to_owned())).collect()
        });
        let all: Vec<BTreeMap<i64, String>> = all.collect();
        if let Some(zxid) = all[0].keys().rev().find(|zxid| all.iter().all(|digests| digests.contains_key(zxid))) {
            let digests: Vec<&String> = all.iter().map(|digests| &digests[zxid]).collect();
            assert!(digests.windows(2).all(|two| two[0] == two[1]), "{running:?} after {zxid:x}: {digests:?}");
        }
    }

    /// Checks that all members have the same tree, and that it contains every acknowledged write.
    pub(crate) fn check(&self, promised: &AcknowledgedWrites) {
        self.check_digests();
        let mut trees = self.running().into_iter().map(|id| {
            self.await_serving(id);
            (id, dump(self.address(id)))
        });
        let (first, tree) = trees.next().expect("a member runs");
        promised.check(&tree);
        for (id, other) in trees {
            for (path, node) in &tree {
                assert_eq!(other.get(path), Some(node), "{path} on {id}, and on {first}");
            }
            assert_eq!(other.len(), tree.len(), "nodes on {id}, and on {first}");
        }
    }
}

impl Drop for Ensemble {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.all_log_text());
            for id in 1..=self.count() {
                let log_text = self.log_text(id);
                let last: Vec<&str> = log_text.lines().rev().take(6).collect();
                // `.ci/run` repeats what follows such a line.
                eprintln!("---- the end of the log of member {id}, the newest line first ----\n{}\n", last.join("\n"));
            }
        }
        for member in &mut self.members {
            if let Some(mut child) = member.child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
    }
}

fn address(net: [u8; 3], id: usize) -> IpAddr {
    Ipv4Addr::new(net[0], net[1], net[2], id as u8).into()
}

/// Opens a new session with the first of these servers that accepts one.
pub(crate) fn connect<E: Clone + Into<Endpoint>>(servers: &[E]) -> BlockingClient {
    let mut turn = servers.iter().cycle();
    eventually("a server takes a new session", || {
        let server = turn.next().expect("there are servers").clone();
        BlockingClient::connect(server, Session::new(Duration::from_secs(20)), REQUEST_TIMEOUT).ok()
    })
}

/// A node as a client sees it.
pub(crate) type Node = (Option<Vec<u8>>, Stat);

/// Reads all nodes of a server, except `/zookeeper`, whose contents differ from server to server.
pub(crate) fn dump(address: SocketAddr) -> BTreeMap<String, Node> {
    let mut client = connect(&[address]);
    with_answer(&mut client, |client| client.request(&Request::Sync(Some("/"))).map(drop));
    let (mut tree, mut todo) = (BTreeMap::new(), vec!["/".to_owned()]);
    while let Some(path) = todo.pop() {
        let (node, children) = with_answer(&mut client, |client| read_node(client, &path));
        let prefix = if path == "/" { "" } else { &path };
        todo.extend(children.iter().filter(|name| *name != "zookeeper").map(|name| format!("{prefix}/{name}")));
        tree.insert(path, node);
    }
    tree
}

/// Repeats requests that an election has cut off, with a new session. Apache 3.8.0 may also forget the request of an only
/// client until another one arrives (ZOOKEEPER-4537). Our server has no such excuse.
fn with_answer<T>(client: &mut BlockingClient, ask: impl Fn(&mut BlockingClient) -> Result<T, ClientError>) -> T {
    eventually("the server answers", || {
        let error = match ask(client) {
            Ok(answer) => return Some(answer),
            Err(error) => error,
        };
        assert_eq!(error.code(), None, "{error}");
        if matches!(error, ClientError::TimedOut { .. }) {
            let reply = four_letter_word(client.address(), "srvr", WAIT_MAX).expect("the server replies");
            assert!(!reply.contains("-corral-"), "{error}: {reply}");
        }
        *client = connect(&[client.address()]);
        None
    })
}

/// A node, and the names of its children.
fn read_node(client: &mut BlockingClient, path: &str) -> Result<(Node, Vec<String>), ClientError> {
    let watched = PathWatch { path, watch: false };
    let children = match client.request(&Request::GetChildren(watched))? {
        Response::Children(names) => names.iter().map(str::to_owned).collect(),
        other => panic!("{path}: {other:?}"),
    };
    match client.request(&Request::GetData(watched))? {
        Response::Data(data, stat) => Ok(((data.map(<[u8]>::to_vec), stat), children)),
        other => panic!("{path}: {other:?}"),
    }
}

/// What the writers know in the end: which writes were acknowledged, and which may or may not have happened.
#[derive(Debug, Default)]
pub(crate) struct AcknowledgedWrites {
    /// For each writer, the newest number that was acknowledged, and the newest that it sent.
    numbers: BTreeMap<String, (u64, u64)>,
    /// Nodes whose creation was acknowledged.
    nodes: Vec<String>,
}

impl AcknowledgedWrites {
    pub(crate) fn check(&self, tree: &BTreeMap<String, Node>) {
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

    /// The number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.numbers.values().map(|(acknowledged, _)| acknowledged).sum()
    }
}

fn number(data: Option<&[u8]>) -> Option<u64> {
    str::from_utf8(data?).ok()?.parse().ok()
}

/// Clients that write all the time. Each one stays with a server until a request fails there.
pub(crate) struct Writers {
    stop: Arc<AtomicBool>,
    /// Number of acknowledged writes so far.
    pub(crate) count: Arc<AtomicU64>,
    threads: Vec<JoinHandle<AcknowledgedWrites>>,
}

impl Writers {
    #[expect(clippy::disallowed_methods, reason = "clients write at the same time")]
    pub(crate) fn start<E: Clone + Into<Endpoint>>(servers: &[E], count: usize) -> Writers {
        let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let writer = |index: usize| {
            let mut servers: Vec<Endpoint> = servers.iter().cloned().map(Into::into).collect();
            let turn = index % servers.len();
            servers.rotate_left(turn);
            let (stop, done) = (stop.clone(), done.clone());
            std::thread::spawn(move || write(index, servers, &stop, &done))
        };
        let threads = (0..count).map(writer).collect();
        Writers { stop, count: done, threads }
    }

    /// Waits until `writes` more writes were acknowledged.
    pub(crate) fn await_more(&self, writes: u64) {
        let before = self.count.load(Ordering::Relaxed);
        eventually("writes are acknowledged", || (self.count.load(Ordering::Relaxed) >= before + writes).then_some(()));
    }

    pub(crate) fn finish(self) -> AcknowledgedWrites {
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
    let (mut acknowledged, mut tried) = (0, 0);
    let mut nodes = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let mut client = connect(&servers);
        // The next connection goes to the next server.
        servers.rotate_left(1);
        let went = (|| -> Result<(), ClientError> {
            create_if_missing(&mut client, &counter)?;
            client.request(&Request::Sync(Some(&counter)))?;
            let found = read(&mut client, &counter)?;
            assert!(
                found >= acknowledged && found <= tried,
                "{counter} is {found} after a sync, but {acknowledged} was acknowledged"
            );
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

/// Returns how long `what` took. Panics at [`WAIT_MAX`] or more.
#[expect(clippy::disallowed_methods, reason = "it is measured")]
pub(crate) fn timed(what: impl FnOnce()) -> Duration {
    let began = Instant::now();
    what();
    let took = began.elapsed();
    assert!(took < WAIT_MAX);
    took
}
