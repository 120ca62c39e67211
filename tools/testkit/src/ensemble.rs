//! Ensembles of real processes, Corral's or ZooKeeper's, on addresses that no other test uses, and the check that all
//! members have the same tree.
//!
//! **Invariant**: no process outlives its test, even if the test panics.

use crate::network::Network;
use crate::sasl::{DIGEST, write_jaas};
use crate::writers::AcknowledgedWrites;
use crate::zookeeper::Release;
use crate::{
    NO_TRIAL, Process, TWO_THREADS, WAIT_MAX, built, connect, create, dump, eventually, get, high_water_mib, overwrite,
    own_net, pause, segments, signal, temp_dir, write_snapshot,
};
use corral_engine::history::restore::restore;
use corral_engine::tree::image::{Builder, NodeImage};
use corral_engine::txnlog::segment;
use corral_net::client::four_letter_word;
use corral_net::srvr::Srvr;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Short ticks keep timeouts short.
pub const TICK: Duration = Duration::from_millis(250);
/// The `syncLimit` after [`Ensemble::use_short_sync_limit`].
pub const SHORT_SYNC_LIMIT: u32 = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Implementation {
    Corral,
    Apache(Release),
}

pub const CORRAL: Implementation = Implementation::Corral;
/// The release of ZooKeeper whose behaviour Corral has.
pub const ZOOKEEPER: Implementation = Implementation::Apache(Release::V3_9);
pub const ZOOKEEPER_3_8: Implementation = Implementation::Apache(Release::V3_8);

/// The setting that the manual asks for before ZooKeeper or 0.5.0 replaces a member.
pub const PUBLIC_PASSWORDS: &str = "sessionPassword.secrets=public";

/// The number of rounds of a test: `CORRAL_ENSEMBLE_ROUNDS`, or `few` if it is not set.
pub fn rounds(few: usize) -> usize {
    std::env::var("CORRAL_ENSEMBLE_ROUNDS").map_or(few, |text| text.parse().expect("a number"))
}

/// The `server.` lines of three members, on loopback addresses that no other test uses.
pub fn three_members() -> [String; 3] {
    let net = own_net();
    [1, 2, 3].map(|id| format!("server.{id}={}:2888:3888", address(net, id)))
}

struct MemberProcess {
    dir: PathBuf,
    child: Option<Process>,
}

/// An ensemble whose members are numbered from 1.
pub struct Ensemble {
    net: [u8; 3],
    members: Vec<MemberProcess>,
    observers: usize,
    dir: tempfile::TempDir,
    /// The network between the members, if the test can cut it.
    network: Option<Network>,
    variables: Vec<(&'static str, PathBuf)>,
    /// The program that Corral's members run.
    pub corral: PathBuf,
}

impl Ensemble {
    /// An ensemble of `count` members. None of them runs yet. The last `observers` of them do not vote.
    pub fn new(count: usize, observers: usize) -> Ensemble {
        Ensemble::in_net(own_net(), None, count, observers)
    }

    /// Starts an ensemble of Corral servers with these further settings, and waits until all of them serve.
    pub fn started(count: usize, observers: usize, settings: &str) -> Ensemble {
        let mut ensemble = Ensemble::new(count, observers);
        ensemble.set(settings);
        ensemble.start_all(&CORRAL);
        ensemble
    }

    /// The same with one member of each of these kinds, started so that the last voter leads.
    pub fn started_in_order(kinds: &[&Implementation], observers: usize, settings: &str) -> Ensemble {
        let mut ensemble = Ensemble::new(kinds.len(), observers);
        ensemble.set(settings);
        ensemble.start_each(kinds);
        ensemble
    }

    /// An ensemble of `count` voters, between which the network can be cut. It needs root.
    pub fn with_cuttable_network(count: usize) -> Ensemble {
        Ensemble::with_cuttable_network_and_observers(count, 0)
    }

    /// The same, but the last `observers` of the members do not vote.
    pub fn with_cuttable_network_and_observers(count: usize, observers: usize) -> Ensemble {
        let [_, b, c] = own_net();
        Ensemble::in_net([10, b, c], Some(Network::new([10, b, c], count)), count, observers)
    }

    fn in_net(net: [u8; 3], network: Option<Network>, count: usize, observers: usize) -> Ensemble {
        let dir = temp_dir();
        let members =
            (1..=count).map(|id| MemberProcess { dir: dir.path().join(id.to_string()), child: None }).collect();
        let corral = built("corral-server");
        let ensemble = Ensemble { net, members, observers, dir, network, variables: Vec::new(), corral };
        for id in 1..=count {
            ensemble.configure(id);
        }
        ensemble
    }

    fn configure(&self, id: usize) {
        let dir = &self.members[id - 1].dir;
        std::fs::create_dir_all(dir).expect("the build directory is writable");
        std::fs::create_dir_all(self.config(id).with_file_name("")).expect("the build directory is writable");
        std::fs::write(dir.join("myid"), id.to_string()).expect("the directory exists");

        let mut text = format!(
            "tickTime={}\ninitLimit=40\nsyncLimit=40\ndataDir={}\nclientPort=2181\nclientPortAddress={}\n\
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
    pub fn set(&self, settings: &str) {
        for id in 1..=self.count() {
            self.set_for_member(id, settings);
        }
    }

    /// Makes members time out after 1.5 s, for a test of that timeout. The default is 10 s, so that a pause of a busy
    /// machine causes no election. Members notice a killed peer without a timeout.
    pub fn use_short_sync_limit(&self) {
        self.set(&format!("syncLimit={SHORT_SYNC_LIMIT}"));
    }

    /// The same as [`Ensemble::set`], for one member.
    pub fn set_for_member(&self, id: usize, settings: &str) {
        let text = std::fs::read_to_string(self.config(id)).expect("the configuration exists");
        std::fs::write(self.config(id), text + settings + "\n").expect("the configuration is writable");
    }

    /// Sets a variable of the environment for all members that start from now on.
    pub fn set_variable(&mut self, name: &'static str, path: PathBuf) {
        self.variables.push((name, path));
    }

    pub fn high_water_mib(&self, id: usize) -> u64 {
        high_water_mib(self.pid(id))
    }

    pub fn pid(&self, id: usize) -> u32 {
        self.members[id - 1].child.as_ref().expect("the member runs").id()
    }

    /// Lets members log in at each other with a password, as soon as `quorum.auth` says so.
    pub fn give_password(&self) {
        for id in 1..=self.count() {
            self.give_password_to(id);
        }
    }

    /// The same as [`Ensemble::give_password`], for one member.
    pub fn give_password_to(&self, id: usize) {
        let text = format!(
            "QuorumServer {{ {DIGEST} required user_member=\"secret\"; }};\n\
             QuorumLearner {{ {DIGEST} required username=\"member\" password=\"secret\"; }};\n"
        );
        let jaas = write_jaas(self.dir(id), &text);
        // Since 3.9, Apache's members have no MD5 by default.
        self.set_for_member(id, &format!("sasl.jaasFile={}\nfips-mode=false", jaas.display()));
    }

    /// The configuration file of a member. It has a directory of its own.
    pub fn config(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("conf-{id}/zoo.cfg"))
    }

    pub fn running(&self) -> Vec<usize> {
        (1..=self.count()).filter(|id| self.members[id - 1].child.is_some()).collect()
    }

    pub fn count(&self) -> usize {
        self.members.len()
    }

    /// The network between the members. Panics unless the ensemble was made by [`Ensemble::with_cuttable_network`].
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("the ensemble was made with a network")
    }

    pub fn dir(&self, id: usize) -> &Path {
        &self.members[id - 1].dir
    }

    pub fn address(&self, id: usize) -> SocketAddr {
        SocketAddr::new(address(self.net, id), 2181)
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        (1..=self.count()).map(|id| self.address(id)).collect()
    }

    pub fn log_text(&self, id: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("{id}.log"))).unwrap_or_default()
    }

    /// Returns the segment and the offset at which the log of a member ends. The member must run Corral.
    pub fn end_of_log(&self, id: usize) -> (PathBuf, u64) {
        let snapshots = self.dir(id).join("corral-snapshots");
        let log = self.dir(id).join("corral-log");
        let end = restore(&snapshots, &log, 1, |_| ()).expect("the files are intact").recovered.end;
        let segments = segment::list(&log).expect("the log is readable");
        let (_, path) =
            segments.into_iter().find(|(number, _)| *number == end.segment).expect("the last segment exists");
        (path, end.offset.into())
    }

    /// Starts a member; [`Ensemble::await_serving`] waits for it.
    pub fn start(&mut self, id: usize, kind: &Implementation) {
        let mut command = match kind {
            Implementation::Corral => {
                let mut command = Command::new(&self.corral);
                command.arg("--config").arg(self.config(id)).args(["-o", NO_TRIAL]);
                if !self.config_text(id).contains("coreThreads=") {
                    command.args(["-o", TWO_THREADS]);
                }
                command
            }
            Implementation::Apache(release) => {
                // If a leader may sync learners from its log on disk, it hardly ever sends a snapshot in a test.
                let mut properties = vec!["zookeeper.snapshotSizeFactor=-1".to_owned()];
                let jaas = self.dir(id).join("jaas.conf");
                if jaas.exists() {
                    properties.push(format!("java.security.auth.login.config={}", jaas.display()));
                }
                // ZooKeeper reads this setting only from a system property.
                let read_only_mode = "readonlymode.enabled=true";
                if self.config_text(id).lines().any(|line| line == read_only_mode) {
                    properties.push(read_only_mode.to_owned());
                }
                release.server(&self.config(id), &properties)
            }
        };
        if let Some(network) = &self.network {
            command = network.wrap(id, &command);
        }

        let mut options = std::fs::File::options();
        let log = options
            .append(true)
            .create(true)
            .open(self.dir.path().join(format!("{id}.log")))
            .expect("the build directory is writable");
        command.envs(self.variables.iter().map(|(name, path)| (name, path)));
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("just opened")).stderr(log);

        assert!(self.members[id - 1].child.is_none(), "member {id} runs already");
        self.members[id - 1].child = Some(Process::spawn(&mut command));
    }

    /// Starts all members so that the voter with the highest id leads. From the first quorum on, each member
    /// must serve before the next one starts.
    pub fn start_each(&mut self, kinds: &[&Implementation]) {
        let voters = self.count() - self.observers;
        // The first quorum must not wait for the members that start later.
        self.set("db.autocreate=true");
        for id in (1..=voters).rev().chain(voters + 1..=self.count()) {
            self.start(id, kinds[id - 1]);
            if id > voters || voters - id + 1 > voters / 2 {
                self.await_all();
            }
        }
        assert_eq!(self.leader(), voters);
    }

    /// Starts these members in the given order, and does not wait until they serve.
    pub fn start_members(&mut self, ids: impl IntoIterator<Item = usize>, kind: &Implementation) {
        for id in ids {
            self.start(id, kind);
        }
    }

    pub fn start_all(&mut self, kind: &Implementation) {
        self.start_members(1..=self.count(), kind);
        self.await_all();
    }

    /// Kills a member with SIGKILL. To everybody else this looks like a power loss; the page cache survives.
    pub fn kill(&mut self, id: usize) {
        let mut child = self.members[id - 1].child.take().expect("the member runs");
        child.kill().expect("the test owns this process");
        child.wait().expect("the test owns this process");
    }

    /// Kills these members in the given order.
    pub fn kill_members(&mut self, ids: impl IntoIterator<Item = usize>) {
        for id in ids {
            self.kill(id);
        }
    }

    pub fn kill_all(&mut self) {
        self.kill_members(self.running());
    }

    /// The exit status of a member that has exited by itself.
    pub fn try_wait(&mut self, id: usize) -> Option<std::process::ExitStatus> {
        let child = &mut self.members[id - 1].child;
        let status = child.as_mut().expect("the member was started").try_wait().expect("the test owns this process");
        status.inspect(|_| *child = None)
    }

    /// Pauses a member until [`Ensemble::resume`].
    pub fn pause(&self, id: usize) {
        pause(self.members[id - 1].child.as_ref().expect("the member runs"));
    }

    pub fn resume(&self, id: usize) {
        signal(self.pid(id), libc::SIGCONT);
    }

    /// Deletes all data of a member. Its configuration and its id are written again.
    pub fn wipe(&mut self, id: usize) {
        std::fs::remove_dir_all(self.dir(id)).expect("the directory can be deleted");
        self.configure(id);
    }

    /// Flips a bit near the start of the oldest segment of a member. Returns the name of that file. The member
    /// must run Corral.
    pub fn corrupt_log(&self, id: usize) -> OsString {
        let oldest = segments(self.dir(id)).remove(0);
        let at = 4096 + 100;
        let byte = std::fs::read(&oldest).expect("the segment is readable")[at];
        overwrite(&oldest, at as u64, &[byte ^ 4]);
        oldest.file_name().expect("a segment has a name").to_owned()
    }

    /// Writes a snapshot whose tree differs from what the log produces: the node at `path` has other data. The
    /// member must run Corral, and be stopped.
    pub fn alter_tree(&self, id: usize, path: &str) {
        let dir = self.dir(id).join("corral-snapshots");
        let log = self.dir(id).join("corral-log");
        let tree = restore(&dir, &log, 1, |_| ()).expect("the files are intact").tree;

        let mut altered = Builder::new(1);
        for (session, timeout_ms) in tree.sessions().iter() {
            altered.session(*session, *timeout_ms);
        }
        tree.walk(0, usize::MAX, |at, image| {
            let data = if at == path { Some(&b"altered"[..]) } else { image.data };
            altered.node(at, &NodeImage { data, ..image }).is_ok()
        });
        let last = tree.last_applied();
        write_snapshot(self.dir(id), altered.finish(last, last, None));
    }

    /// [Alters the tree](Ensemble::alter_tree) of a member, and checks that the member notices with the next
    /// txn and takes its leader's tree.
    pub fn check_that_an_altered_tree_is_replaced(&mut self, id: usize, kind: &Implementation) {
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
    pub fn mode(&self, id: usize) -> Option<String> {
        self.members[id - 1].child.as_ref()?;
        Srvr::query(self.address(id), Duration::from_secs(2)).ok()?.mode().map(str::to_owned)
    }

    pub fn await_serving(&self, id: usize) -> String {
        eventually(&format!("member {id} serves"), || self.mode(id))
    }

    /// Waits until every member that runs serves.
    pub fn await_all(&self) {
        for id in self.running() {
            self.await_serving(id);
        }
    }

    /// Checks for this long that no member serves.
    pub fn assert_nobody_serves_for(&self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            for id in 1..=self.count() {
                assert_eq!(self.mode(id), None, "{id} serves: {}", self.all_log_text());
            }
        }
    }

    /// Waits for a leader, and returns its id.
    pub fn leader(&self) -> usize {
        let leads = |id: &usize| self.mode(*id).as_deref() == Some("leader");
        eventually("a member leads", || (1..=self.count()).find(leads))
    }

    pub fn all_log_text(&self) -> String {
        (1..=self.count()).map(|id| format!("--- {id}\n{}", self.log_text(id))).collect()
    }

    /// Checks that all members had the same tree digest after the newest txn for which every member reports
    /// one, and that no Corral member has logged a difference from its leader. (Apache's members do so briefly
    /// whenever they receive a snapshot during writes.)
    pub fn check_digests(&self) {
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
    pub fn check(&self, promised: &AcknowledgedWrites) {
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
        }
    }
}

fn address(net: [u8; 3], id: usize) -> IpAddr {
    Ipv4Addr::new(net[0], net[1], net[2], id as u8).into()
}
