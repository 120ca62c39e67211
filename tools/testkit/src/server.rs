//! A standalone `corral-server` process, on a free loopback port.

use crate::{Process, WAIT_MAX, built, eventually, metric, pause, signal, temp_root, wait};
use corral_net::client::{BlockingClient, Session};
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

/// Most tests do not wait until a server has tried the disk of its new log.
pub const NO_TRIAL: &str = "log.measure=false";

/// The default number of threads depends on the host, and a server's memory and descriptors grow with it.
pub const TWO_THREADS: &str = "coreThreads=2";

/// The server's binary with settings that suit tests: a free port, small segments, two threads, all four-letter words.
pub fn command(dir: &Path, settings: &[&str]) -> Command {
    command_with_default_segments(dir, &[&["preAllocSize=1024"], settings].concat())
}

/// The same as [`command`], with segments of the default size.
pub fn command_with_default_segments(dir: &Path, settings: &[&str]) -> Command {
    let mut command = Command::new(built("corral-server"));
    let dir = format!("dataDir={}", dir.display());
    let fixed = [
        &dir,
        "clientPort=0",
        "clientPortAddress=127.0.0.1",
        "4lw.commands.whitelist=*",
        "admin.enableServer=false",
        NO_TRIAL,
        TWO_THREADS,
    ];

    for setting in fixed.iter().chain(settings) {
        command.arg("-o").arg(setting);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The same as [`command`], started from a shell that first calls `ulimit` with these arguments.
pub fn command_with_ulimit(ulimit: &str, dir: &Path, settings: &[&str]) -> Command {
    let server = command(dir, settings);
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!("ulimit {ulimit} && exec \"$0\" \"$@\""));
    shell.arg(server.get_program()).args(server.get_args());
    shell.stdin(Stdio::null()).stdout(Stdio::piped());
    shell
}

pub struct Server {
    child: Process,
    /// Receives the server's stderr.
    log: tempfile::NamedTempFile,
    pub address: SocketAddr,
    /// The address for clients with TLS, if there is one.
    pub secure: Option<SocketAddr>,
    /// The address of the admin server, which is off unless a test turns it on.
    pub admin: Option<SocketAddr>,
    pub banner: String,
}

impl Server {
    /// Starts a server in `dir` and waits until it serves.
    pub fn start(dir: &Path, settings: &[&str]) -> Server {
        Server::run(command(dir, settings))
    }

    /// The same with an admin server, whose address is returned too.
    pub fn start_with_admin(dir: &Path, settings: &[&str]) -> (Server, SocketAddr) {
        let server = Server::start(dir, &[&["admin.enableServer=true", "admin.serverPort=0"], settings].concat());
        let admin = server.admin.expect("the banner has the address");
        (server, admin)
    }

    /// Starts a server with this command and waits until it serves.
    pub fn run(mut command: Command) -> Server {
        let log = tempfile::NamedTempFile::new_in(temp_root()).expect("the build directory is writable");
        command.stderr(log.reopen().expect("the log file is open"));
        let mut child = Process::spawn(&mut command);

        let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let mut banner = String::new();
        while let Some(Ok(line)) = lines.next() {
            banner += &line;
            banner.push('\n');
            if line.trim_start().starts_with("tree") {
                break;
            }
        }

        let serving = banner.lines().find_map(|line| line.trim().strip_prefix("serving"));
        let Some(address) = serving.and_then(|rest| rest.trim().split(',').next()?.parse().ok()) else {
            let error = std::fs::read_to_string(log.path()).expect("the log is UTF-8");
            panic!("the server did not start: {banner}{error}");
        };
        let secure = banner.lines().find_map(|line| line.trim().strip_prefix("tls"));
        let secure = secure.and_then(|rest| rest.trim().split(',').next()?.parse().ok());
        let admin = banner.lines().find_map(|line| line.trim().strip_prefix("admin"));
        let admin = admin
            .map(|url| url.trim().trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/'));
        let admin = admin.map(|address| address.parse().expect("an address"));

        // This closes the pipe behind the server's stdout. The server goes on without it.
        Server { child, log, address, secure, admin, banner }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn client(&self) -> BlockingClient {
        BlockingClient::connect(self.address, Session::new(WAIT_MAX), WAIT_MAX).expect("the server takes a new session")
    }

    /// Waits until the server exits by itself.
    pub fn wait(&mut self) -> ExitStatus {
        wait(&mut self.child)
    }

    pub fn log_text(&self) -> String {
        std::fs::read_to_string(self.log.path()).expect("the log is UTF-8")
    }

    /// Waits until the log contains `words`, and returns the whole log.
    #[track_caller]
    pub fn await_log(&self, words: &str) -> String {
        eventually(&format!("the server logs {words:?}"), || Some(self.log_text()).filter(|log| log.contains(words)))
    }

    pub fn metric(&self, name: &str) -> f64 {
        metric(self.address, name)
    }

    /// Pauses the server while `act` runs. Its files do not change meanwhile.
    pub fn paused<T>(&self, act: impl FnOnce() -> T) -> T {
        pause(&self.child);
        let done = act();
        signal(self.pid(), libc::SIGCONT);
        done
    }

    /// Kills the server with SIGKILL. To its clients this looks like a power loss; the page cache survives.
    pub fn kill(mut self) {
        self.child.kill().expect("the test owns this process");
        self.child.wait().expect("the test owns this process");
    }

    /// Sends the signal `with` and waits until the server has exited.
    pub fn terminate(&mut self, with: i32) -> ExitStatus {
        signal(self.child.id(), with);
        wait(&mut self.child)
    }
}

/// Runs the server until it exits. Returns its exit code and its stderr.
pub fn run_to_end(dir: &Path, settings: &[&str]) -> (Option<i32>, String) {
    let mut child = command(dir, settings).spawn().expect("the server was built");
    let status = wait(&mut child);
    let mut stderr = String::new();
    child.stderr.take().expect("piped").read_to_string(&mut stderr).expect("the log is UTF-8");
    (status.code(), stderr)
}

/// Checks that the server does not start, exits with `code`, and has all these words in the last line of its stderr.
pub fn assert_refused(dir: &Path, settings: &[&str], code: i32, words: &[&str]) {
    let (status, stderr) = run_to_end(dir, settings);
    assert_eq!(status, Some(code), "{stderr}");
    let last = stderr.lines().last().unwrap_or_default();
    assert!(last.starts_with("corral-server: "), "{stderr}");
    for word in words {
        assert!(last.contains(word), "{word:?} is missing: {stderr}");
    }
}
