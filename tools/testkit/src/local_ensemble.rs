//! Ensembles that `corral-tool ensemble` creates and manages, for the tests of that tool. Other tests use
//! [`crate::ensemble`].
//!
//! **Invariants**: the tool puts all members on 127.0.0.1, so each ensemble reserves its own ports there. The members
//! are killed when the test ends.

use crate::load::Writer;
use crate::output::{Run, run};
use crate::ports::Ports;
use crate::shell::shell;
use crate::zookeeper::Release;
use crate::{WAIT_MAX, built, temp_dir};
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::{PathWatch, Request};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Short ticks, with limits that a pause of the host does not reach.
pub(crate) const TIMEOUTS: &str = "tickTime=500\ninitLimit=40\nsyncLimit=40\nmaxSessionTimeout=60000";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Corral,
    Apache,
}

impl Kind {
    /// The value for `--server`. For ZooKeeper it is a script, which is written into `dir`.
    fn program(self, dir: &Path) -> String {
        if self == Kind::Corral {
            return built("corral-server").display().to_string();
        }
        // The tool starts the script as `apache --config FILE`.
        let java = Release::V3_9.server(Path::new("$2"), &["zookeeper.preAllocSize=64".to_owned()]);
        let words = std::iter::once(java.get_program()).chain(java.get_args());
        let line: String = words.map(|word| format!(" \"{}\"", word.display())).collect();
        let program = dir.join("apache");
        fs::write(&program, format!("#!/bin/sh\nexec{line}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        program.display().to_string()
    }
}

/// An ensemble in a temporary directory. Its members are killed when the test ends.
pub struct LocalEnsemble {
    pub dir: PathBuf,
    pub program: String,
    ports: Ports,
    _parent: TempDir,
}

impl LocalEnsemble {
    /// An ensemble that has no files yet.
    pub fn new(kind: Kind) -> LocalEnsemble {
        let parent = temp_dir();
        let ports = Ports::reserve();
        let dir = parent.path().join("ensemble");
        let program = kind.program(parent.path());
        LocalEnsemble { dir, program, ports, _parent: parent }
    }

    /// Starts a new ensemble, with `more` options for `start`.
    pub fn start(kind: Kind, more: &[&str]) -> LocalEnsemble {
        let ensemble = LocalEnsemble::new(kind);
        let port = ensemble.ports.first.to_string();
        let own = match kind {
            Kind::Corral => "log.measure=false preAllocSize=1024 coreThreads=2",
            Kind::Apache => "admin.enableServer=false",
        };
        let settings: Vec<&str> = TIMEOUTS.lines().chain(own.split(' ')).flat_map(|setting| ["-o", setting]).collect();
        ensemble.tool(&[&["start", "--port", &port], &settings[..], more].concat()).unwrap();
        ensemble
    }

    pub fn tool(&self, words: &[&str]) -> Result<String, String> {
        let more: &[&str] = match words[0] {
            "start" => &["--server", &self.program],
            "add" | "replace" => &["--server", &self.program, "--timeout", "30s"],
            "remove" => &["--timeout", "30s"],
            _ => &[],
        };
        tool(&[words, more].concat(), &self.dir)
    }

    pub fn address(&self, id: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.ports.first + id - 1))
    }

    /// The line of a voter with the ports of member `place`, without `server.`.
    pub fn line(&self, id: &str, place: u16) -> String {
        let port = self.address(place).port();
        format!("{id}=127.0.0.1:{}:{}:participant;127.0.0.1:{port}", port + 1000, port + 2000)
    }

    pub fn with_mode(&self, mode: &str) -> Vec<String> {
        let table = self.tool(&["status"]).unwrap();
        let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        rows.filter(|words| words[3] == mode).map(|words| words[0].to_owned()).collect()
    }

    /// `/zookeeper/config` of the server that has the ports of member `place`.
    pub fn config(&self, place: u16) -> String {
        run(&mut shell(&self.address(place).to_string(), &["config"])).expect_success()
    }

    /// `user:password` of its superuser.
    pub fn super_user(&self) -> String {
        fs::read_to_string(self.dir.join("super-user")).unwrap().trim().to_owned()
    }

    /// The client addresses of the first three members.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        (1..=3).map(|id| self.address(id)).collect()
    }

    /// The process id and the role of each member.
    pub fn processes(&self) -> Vec<(String, String)> {
        let table = self.tool(&["status"]).unwrap();
        let rows = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
        rows.map(|words| (words[2].to_owned(), words[3].to_owned())).collect()
    }

    /// Runs `corral-tool ensemble` as if the first three members were on other hosts.
    pub fn remote(&self, words: &[&str], more: &[&str]) -> Run {
        let hosts: Vec<String> = self.addresses().iter().map(SocketAddr::to_string).collect();
        run(Command::new(built("corral-tool"))
            .arg("ensemble")
            .args(words)
            .args(["--hosts", &hosts.join(",")])
            .args(more))
    }

    /// Runs `roll --hosts` with a restart command.
    pub fn roll_hosts(&self, restart: &str, more: &[&str]) -> Run {
        self.remote(&["roll", "--restart", restart, "--admin-port", &self.spare_port().to_string()], more)
    }

    /// A command for `--restart` that stops and starts a member.
    pub fn restart_command(&self) -> String {
        let tool = built("corral-tool");
        let dir = self.dir.display();
        let member = |verb| {
            format!("'{}' ensemble {verb} --dir '{dir}' $(({{port}} - {} + 1))", tool.display(), self.ports.first)
        };
        format!("exec >/dev/null 2>&1; {} && {} --server '{}'", member("stop"), member("start"), self.program)
    }

    /// Gives a stopped member the data that `command` makes of `from`, or else of its present data. It keeps its
    /// configuration.
    pub fn exchange_data(&self, id: &str, command: &str, from: Option<&Path>) -> Run {
        let own = self.dir.join(id);
        let old = own.with_extension(format!("before-{command}"));
        fs::rename(&own, &old).unwrap();
        let done = copy(command, from.unwrap_or(&old), &own);
        let names = fs::read_dir(&old).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        for name in names.filter(|name| name.starts_with("zoo.cfg") || name == "myid") {
            fs::copy(old.join(&name), own.join(&name)).unwrap();
        }
        done
    }

    pub fn create(&self, id: u16, path: &str) {
        Writer::new(vec![self.address(id)]).create(path, 0);
    }

    pub fn exists(&self, id: u16, path: &str) -> bool {
        let mut client = BlockingClient::connect(self.address(id), Session::new(WAIT_MAX), WAIT_MAX).unwrap();
        client.request(&Request::Sync(Some("/"))).unwrap();
        client.request(&Request::Exists(PathWatch { path, watch: false })).is_ok()
    }

    /// A reserved port that no member uses.
    pub fn spare_port(&self) -> u16 {
        self.ports.last
    }
}

impl Drop for LocalEnsemble {
    fn drop(&mut self) {
        drop(KillGuard(&self.dir));
    }
}

/// Kills all members when the test ends, also after a panic.
pub struct KillGuard<'a>(pub &'a Path);

impl Drop for KillGuard<'_> {
    fn drop(&mut self) {
        let _ = tool(&["kill"], self.0);
    }
}

/// Runs `corral-tool ensemble` for the members in `dir`. Returns its stdout, or its stderr if it fails.
pub fn tool(words: &[&str], dir: &Path) -> Result<String, String> {
    let done = run(Command::new(built("corral-tool")).arg("ensemble").args(words).arg("--dir").arg(dir));
    if done.code == Some(0) { Ok(done.out) } else { Err(done.err) }
}

/// Runs a command of `corral-tool` that has a source and a target.
pub fn copy(command: &str, from: &Path, to: &Path) -> Run {
    run(Command::new(built("corral-tool")).args(command.split(' ')).args([from, to])).expect_code(0)
}

/// The lines that the tool printed, without their timestamps.
pub fn steps(output: &str) -> Vec<&str> {
    output.lines().map(|line| line.split_once("  ").map_or(line, |(_, text)| text)).collect()
}
