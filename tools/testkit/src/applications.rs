//! Applications that use the recipes of real client libraries, for tests that judge a recovery by its clients.
//!
//! Each runs in a process of its own, with a queue at `PATH/queue` and a lock at `PATH/lock`. It answers each line of
//! its standard input with one line. If a request fails, that line is the library's exception.

use crate::suites::{python, script};
use crate::zookeeper::{Release, java};
use crate::{Process, installed};
use corral_proto::SessionId;
use std::io::{BufRead, BufReader, Lines, Write};
use std::net::SocketAddr;
use std::process::{ChildStdout, Stdio};
use std::str::FromStr;

#[derive(Clone, Copy, Debug)]
pub enum Library {
    /// Its recipes `Queue` and `Lock`. It tries the servers in their order.
    Kazoo,
    /// Its recipes for a distributed queue and a leader latch.
    Curator,
}

/// One instance of an application. It is killed when it is dropped.
pub struct Application {
    library: Library,
    process: Process,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Application {
    pub fn start(library: Library, servers: &[SocketAddr], path: &str) -> Application {
        let mut command = match library {
            Library::Kazoo => python(),
            Library::Curator => java(&format!("{}:{}", installed("classes").display(), Release::V3_9.class_path())),
        };
        match library {
            Library::Kazoo => command.arg(script("kazoo_application.py")),
            Library::Curator => command.args(["-Dorg.apache.logging.log4j.level=OFF", "CuratorApplication"]),
        };

        let hosts = Vec::from_iter(servers.iter().map(SocketAddr::to_string)).join(",");
        let mut process = Process::spawn(command.args([&hosts, path]).stdin(Stdio::piped()).stdout(Stdio::piped()));
        let answers = BufReader::new(process.stdout.take().expect("piped")).lines();
        Application { library, process, answers }
    }

    /// Adds these items to the queue. They have no spaces.
    #[track_caller]
    pub fn put(&mut self, items: &[String]) {
        for item in items {
            assert_eq!(self.ask::<String>(&format!("put {item}")), "ok", "{:?} puts {item}", self.library);
        }
    }

    /// Consumes all items of the queue, and returns them in the order in which the recipe has delivered them.
    #[track_caller]
    pub fn drain(&mut self) -> Vec<String> {
        self.ask::<String>("drain").split_whitespace().map(str::to_owned).collect()
    }

    /// Takes the lock if it is free.
    #[track_caller]
    pub fn try_acquire(&mut self) -> bool {
        self.ask("acquire")
    }

    /// Returns true if the application believes that it holds the lock. After it has lost its session, Curator competes
    /// for the lock again by itself.
    #[track_caller]
    pub fn holds_lock(&mut self) -> bool {
        self.ask("holds")
    }

    /// Waits for a connection, and returns its session.
    #[track_caller]
    pub fn session(&mut self) -> SessionId {
        SessionId(self.ask("session"))
    }

    /// How often the library has reported that its session is lost.
    #[track_caller]
    pub fn lost_sessions(&mut self) -> u32 {
        self.ask("losses")
    }

    #[track_caller]
    fn ask<T: FromStr>(&mut self, command: &str) -> T {
        writeln!(self.process.stdin.as_mut().expect("piped"), "{command}").expect("the application runs");
        let answer = self.answers.next().expect("the application runs").expect("the answer is UTF-8");
        let Ok(value) = answer.parse() else { panic!("{:?} has answered `{command}` with {answer}", self.library) };
        value
    }
}

pub fn items(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("item-{number}")).collect()
}
