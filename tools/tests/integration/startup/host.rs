//! Runs the server and the tools on one server's directories, and observes them from outside.

use super::image::{Image, delete};
use corral_net::client::four_letter_word;
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_testkit::output::{Run, run};
use corral_testkit::{Process, WAIT_MAX, built, command, connect, eventually, signal, wait};
use rustix::process::Signal;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directories and the configuration of one server.
pub(super) struct Host {
    /// Holds the volumes, and beside them the output of the programs.
    pub(super) dir: PathBuf,
    pub(super) has_log_volume: bool,
    /// `None` for a standalone server.
    pub(super) id: Option<usize>,
    pub(super) settings: Vec<String>,
}

/// A server that has started.
pub(super) struct Running {
    process: Process,
    pub(super) address: SocketAddr,
    pub(super) state: State,
    /// What it has printed during the start.
    pub(super) output: String,
}

/// What a server has started with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) last_zxid: i64,
    pub(super) nodes: usize,
    /// This member tells the others that it has no history, so it cannot help to elect a leader that lacks writes.
    pub(super) abstains: bool,
}

impl Host {
    pub(super) fn volumes(&self) -> PathBuf {
        self.dir.join("volumes")
    }

    /// The path of `dataLogDir` in an image.
    pub(super) fn log_volume(&self) -> &'static Path {
        Path::new(if self.has_log_volume { "log" } else { "data" })
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.volumes().join("data")
    }

    pub(super) fn log_home(&self) -> PathBuf {
        self.volumes().join(self.log_volume())
    }

    /// A path for the output of a tool, at which nothing exists.
    pub(super) fn scratch(&self) -> PathBuf {
        let path = self.dir.join("scratch");
        delete(&path);
        path
    }

    pub(super) fn image(&self) -> Image {
        Image::read(&self.volumes())
    }

    pub(super) fn install(&self, image: &Image) {
        image.write(&self.volumes());
        self.provision();
    }

    /// Creates the mount points and `myid`, as configuration management does.
    pub(super) fn provision(&self) {
        fs::create_dir_all(self.data_dir()).unwrap();
        fs::create_dir_all(self.log_home()).unwrap();
        if let Some(id) = self.id {
            fs::write(self.data_dir().join("myid"), id.to_string()).unwrap();
        }
    }

    /// Runs `corral-tool` with the words of `line`, in which `DATA`, `LOG` and `OTHER` stand for directories.
    pub(super) fn tool(&self, line: &str, other: &Path) -> Run {
        let arguments = line.split(' ').map(|word| match word {
            "DATA" => self.data_dir(),
            "LOG" => self.log_home(),
            "OTHER" => other.to_owned(),
            word => word.into(),
        });
        run(program("corral-tool").args(arguments))
    }

    /// Starts the server, or returns the message with which it refuses.
    pub(super) fn start(&self, extra: &[&str]) -> Result<Running, String> {
        let log_home = format!("dataLogDir={}", self.log_home().display());
        let mut settings = vec![&log_home, "preAllocSize=64", "coreThreads=1", "log.io=pwrite"];
        settings.extend(self.settings.iter().map(String::as_str));
        settings.extend(extra);

        let stdout = self.dir.join("stdout");
        let stderr = self.dir.join("stderr");
        let mut server = program("corral-server");
        server.args(command(&self.data_dir(), &settings).get_args());
        server.stdout(File::create(&stdout).unwrap()).stderr(File::create(&stderr).unwrap());
        let mut process = Process::spawn(&mut server);

        let (address, state, output) = eventually("the server starts or exits", || {
            let status = process.try_wait().unwrap();
            let output = fs::read_to_string(&stdout).unwrap() + &fs::read_to_string(&stderr).unwrap();
            if let Some(status) = status {
                assert_eq!(status.code(), Some(3), "the server ended with {status}: {output}");
                return Some(Err(output.split_once("corral-server: ").expect(&output).1.to_owned()));
            }

            let address: SocketAddr = between(&output, "  serving ", ",")?.trim().parse().unwrap();
            Some(Ok((address, self.parse_state(&output)?, output)))
        })?;
        Ok(Running { process, address, state, output })
    }

    /// `None` until the server has printed its banner and, if it is a member, its first vote.
    fn parse_state(&self, output: &str) -> Option<State> {
        let vote = if self.id.is_some() { between(output, "LOOKING: ", "\n")? } else { "" };

        Some(State {
            last_zxid: hex(between(output, "last zxid 0x", " ")?),
            nodes: between(output, "  tree ", " nodes")?.trim().parse().unwrap(),
            abstains: vote.contains("does not vote") || vote.ends_with("epoch 0, 0x0"),
        })
    }
}

impl Running {
    /// The names of the root's children.
    pub(super) fn children(&self) -> Vec<String> {
        let mut client = connect(&[self.address]);
        match client.request(&Request::GetChildren(PathWatch { path: "/", watch: false })).unwrap() {
            Response::Children(names) => names.iter().map(str::to_owned).collect(),
            other => panic!("{other:?}"),
        }
    }

    /// The last applied transaction. `None` while a member has no leader.
    pub(super) fn zxid(&self) -> Option<i64> {
        between(&four_letter_word(self.address, "srvr", WAIT_MAX).unwrap(), "Zxid: 0x", "\n").map(hex)
    }
}

/// Shuts servers down gracefully, all at once.
pub(super) fn stop(servers: Vec<Running>) {
    for server in &servers {
        signal(server.process.id(), Signal::TERM.as_raw());
    }
    for mut server in servers {
        assert!(wait(&mut server.process).success());
    }
}

fn program(name: &str) -> Command {
    match std::env::var_os("CORRAL_STARTUP_PROGRAMS") {
        Some(dir) => Command::new(Path::new(&dir).join(name)),
        None => Command::new(built(name)),
    }
}

pub(super) fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

pub(super) fn hex(digits: &str) -> i64 {
    i64::from_str_radix(digits, 16).unwrap()
}
