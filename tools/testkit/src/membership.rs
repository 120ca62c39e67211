//! Ensembles whose members change: `reconfig` requests, servers that join as an operator would start them, and the
//! files in which a member keeps its configuration. All of it works with Apache's servers, too.
//!
//! **Not here**: the processes ([`crate::ensemble`]), and the clients that write meanwhile ([`crate::load`]).

use crate::ensemble::{Ensemble, Implementation};
use crate::{connect, eventually};
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::request::{CreateRequest, PathWatch, ReconfigRequest, Request};
use corral_proto::response::Response;
use corral_proto::{AclList, Stat};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

pub const CONFIG_NODE: &str = "/zookeeper/config";
pub const PARTICIPANT: &str = "participant";
pub const OBSERVER: &str = "observer";
/// What a member logs when a reconfiguration removes it.
pub const WAS_REMOVED: &str = "was removed from the ensemble";

const SETTINGS: &str = "reconfigEnabled=true\nstandaloneEnabled=false\nskipACL=yes";

/// A request that changes no member, and still makes a new version.
pub const NO_CHANGE: ReconfigRequest<'_> = ReconfigRequest { joining: None, leaving: None, members: None, version: -1 };

pub fn add(lines: &str) -> ReconfigRequest<'_> {
    ReconfigRequest { joining: Some(lines), ..NO_CHANGE }
}

pub fn remove(ids: &str) -> ReconfigRequest<'_> {
    ReconfigRequest { leaving: Some(ids), ..NO_CHANGE }
}

pub fn bulk(lines: &str) -> ReconfigRequest<'_> {
    ReconfigRequest { members: Some(lines), ..NO_CHANGE }
}

/// The contents of `/zookeeper/config`, or the reply to a `reconfig`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    pub text: String,
    pub stat: Stat,
}

impl Configuration {
    fn from_response(response: Response<'_>) -> Configuration {
        let Response::Data(Some(data), stat) = response else { panic!("{response:?}") };
        Configuration { text: str::from_utf8(data).expect("a configuration is UTF-8").to_owned(), stat }
    }

    /// The lines without the version, as a dynamic file has them.
    pub fn members(&self) -> &str {
        self.text.rsplit_once("\nversion=").expect("the last line has the version").0
    }

    pub fn version(&self) -> i64 {
        let (_, version) = self.text.rsplit_once("\nversion=").expect("the last line has the version");
        i64::from_str_radix(version, 16).expect("the version is hexadecimal")
    }
}

pub fn reconfig(client: &mut BlockingClient, request: ReconfigRequest<'_>) -> Result<Configuration, ClientError> {
    client.request(&Request::Reconfig(request)).map(Configuration::from_response)
}

pub fn read_configuration(client: &mut BlockingClient) -> Result<Configuration, ClientError> {
    client.request(&Request::GetData(PathWatch { path: CONFIG_NODE, watch: false })).map(Configuration::from_response)
}

pub fn create_with_flags(client: &mut BlockingClient, path: &str, flags: i32) -> Result<(), ClientError> {
    client.request(&Request::Create(CreateRequest { path, data: None, acl: AclList::OPEN, flags })).map(drop)
}

/// The error code of a reply as it is on the wire, or 0. Panics if there was no reply.
pub fn code_of<T>(result: Result<T, ClientError>) -> i32 {
    match result {
        Ok(_) => 0,
        Err(ClientError::Refused { code, .. }) => code,
        Err(error) => panic!("{error}"),
    }
}

/// Reads from a server after a `sync`. It tries again if the server drops its clients, as it does when its role
/// changes.
pub fn read_at<T>(server: SocketAddr, read: impl Fn(&mut BlockingClient) -> Result<T, ClientError>) -> T {
    eventually(&format!("{server} answers"), || {
        let mut client = connect(&[server]);
        let result = client.request(&Request::Sync(Some("/"))).map(drop).and_then(|()| read(&mut client));
        let value = result.inspect_err(|error| assert_eq!(error.code(), None, "{error}")).ok()?;
        client.close().ok().map(|()| value)
    })
}

impl Ensemble {
    /// `count` servers that every client may reconfigure. None of them runs, and their files list no members yet.
    pub fn reconfigurable(count: usize) -> Ensemble {
        let ensemble = Ensemble::new(count, 0);
        for id in 1..=count {
            ensemble.unset(id, &["server.", "clientPort"]);
        }
        ensemble.set(SETTINGS);
        ensemble
    }

    /// Removes the settings of a member whose keys begin with one of `prefixes`.
    pub fn unset(&self, id: usize, prefixes: &[&str]) {
        let text = self.config_text(id);
        let kept = text.split_inclusive('\n').filter(|line| !prefixes.iter().any(|prefix| line.starts_with(prefix)));
        fs::write(self.config(id), kept.collect::<String>()).expect("the configuration is writable");
    }

    pub fn port(&self, id: usize, port: u16) -> SocketAddr {
        SocketAddr::new(self.address(id).ip(), port)
    }

    /// The line of a member with the usual ports, as servers print it.
    pub fn line(&self, id: usize, role: &str) -> String {
        self.line_with_ports(id, role, [2888, 3888, 2181])
    }

    pub fn line_with_ports(&self, id: usize, role: &str, [quorum, election, client]: [u16; 3]) -> String {
        let host = self.address(id).ip();
        format!("server.{id}={host}:{quorum}:{election}:{role};{host}:{client}")
    }

    /// The line of a participant that has the ports 2889 and 3889 beside the usual ones.
    pub fn line_with_two_addresses(&self, id: usize) -> String {
        let host = self.address(id).ip();
        format!("server.{id}={host}:2888:3888|{host}:2889:3889:{PARTICIPANT};{host}:2181")
    }

    /// The lines of these participants, separated by commas as in a request.
    pub fn participants(&self, ids: &[usize]) -> String {
        ids.iter().map(|id| self.line(*id, PARTICIPANT)).collect::<Vec<_>>().join(",")
    }

    /// Starts member `id` as an ensemble of one.
    pub fn start_alone(&mut self, id: usize, kind: &Implementation) {
        self.set_for_member(id, &self.line(id, PARTICIPANT));
        self.start(id, kind);
        self.await_mode(id, "leader");
    }

    /// Starts servers whose files have the configuration of member `at`, and themselves as observers. Waits until they
    /// follow without a vote.
    pub fn start_joiners(&mut self, at: usize, joiners: &[(usize, &Implementation)]) {
        self.spawn_joiners(at, joiners);
        for (id, _) in joiners.iter() {
            self.await_mode(*id, "follower");
        }
    }

    /// The same as [`Ensemble::start_joiners`], without waiting.
    pub fn spawn_joiners(&mut self, at: usize, joiners: &[(usize, &Implementation)]) {
        let current = self.configuration(at);
        for (id, kind) in joiners {
            self.set_for_member(*id, &format!("{}\n{}", current.members(), self.line(*id, OBSERVER)));
            self.start(*id, kind);
        }
    }

    /// Starts an ensemble in which member `n` is of the kind `kinds[n - 1]`. The first `voters` of them vote, and
    /// member 1 leads.
    pub fn grow(&mut self, kinds: &[&Implementation], voters: usize) -> Configuration {
        self.start_alone(1, kinds[0]);
        self.start_joiners(1, &(1..).zip(kinds.iter().copied()).skip(1).collect::<Vec<_>>());
        self.reconfigure(1, bulk(&self.participants(&(1..=voters).collect::<Vec<_>>())))
    }

    /// Sends a request through member `at`, which must succeed. Checks that all running members then have its
    /// configuration.
    pub fn reconfigure(&self, at: usize, request: ReconfigRequest<'_>) -> Configuration {
        let reply = reconfig(&mut connect(&[self.address(at)]), request);
        let reply = reply.unwrap_or_else(|error| panic!("{request:?}: {error}"));
        assert_eq!(reply.version(), reply.stat.mzxid.0, "{reply:?}");
        self.assert_configuration(&reply);
        reply
    }

    /// The configuration that a client of member `at` reads.
    pub fn configuration(&self, at: usize) -> Configuration {
        read_at(self.address(at), read_configuration)
    }

    /// Checks that `/zookeeper/config` has this text on all running members.
    pub fn assert_configuration(&self, expected: &Configuration) {
        for id in self.running() {
            assert_eq!(self.configuration(id).text, expected.text, "member {id}");
        }
    }

    pub fn await_mode(&self, id: usize, mode: &str) {
        eventually(&format!("member {id} is {mode}"), || self.mode(id).filter(|found| found == mode));
    }

    pub fn await_log(&self, id: usize, words: &str) {
        eventually(&format!("member {id} logs {words:?}"), || self.log_text(id).contains(words).then_some(()));
    }

    pub fn config_text(&self, id: usize) -> String {
        fs::read_to_string(self.config(id)).expect("the configuration exists")
    }

    /// The file whose name is that of a member's configuration file, a dot and `suffix`.
    pub fn beside_config(&self, id: usize, suffix: &str) -> PathBuf {
        self.config(id).with_added_extension(suffix)
    }

    /// The file that `dynamicConfigFile` names in the configuration of a member.
    pub fn dynamic_file(&self, id: usize) -> Option<PathBuf> {
        self.config_text(id).lines().find_map(|line| line.strip_prefix("dynamicConfigFile=")).map(PathBuf::from)
    }

    /// Waits until the files of a member are those that Apache's server has after it has activated `expected`.
    pub fn await_files(&self, id: usize, expected: &Configuration) {
        let dynamic = self.beside_config(id, &format!("dynamic.{:x}", expected.version()));
        eventually(&format!("member {id} has activated {}", dynamic.display()), || {
            let is_done = self.dynamic_file(id)? == dynamic && !self.beside_config(id, "dynamic.next").exists();
            is_done.then_some(())
        });
        let mut lines: Vec<&str> = expected.members().lines().collect();
        lines.sort_unstable();
        assert_eq!(fs::read_to_string(&dynamic).expect("the file exists"), lines.join("\n"), "member {id}");
        assert!(!self.config_text(id).lines().any(|line| line.starts_with("server.")), "{}", self.config_text(id));
    }

    /// Kills a member and starts it again. Waits until it serves.
    pub fn restart(&mut self, id: usize, kind: &Implementation) -> String {
        self.kill(id);
        self.start(id, kind);
        self.await_serving(id)
    }
}
