//! Runs the real server binary for a test: on a free loopback port, in a temporary directory on a real file
//! system.
//!
//! **Invariant**: no process outlives its test, even if the test panics.

#![allow(dead_code, reason = "each test file uses its own part of this")]
#![expect(clippy::disallowed_methods, reason = "waiting for a process needs a clock")]

pub(crate) mod ensemble;
pub(crate) mod http;
pub(crate) mod identities;
pub(crate) mod image;
pub(crate) mod kdc;
pub(crate) mod keeper;
pub(crate) mod load;
pub(crate) mod local_sessions;
pub(crate) mod membership;
pub(crate) mod network;
pub(crate) mod sasl;
pub(crate) mod sockets;
pub(crate) mod tls;
pub(crate) mod trials;

use corral_net::client::{BlockingClient, ClientError, Session, four_letter_word};
use corral_proto::ErrorCode;
use corral_proto::acl::AclList;
use corral_proto::request::{CreateRequest, PathWatch, Request, SetDataRequest};
use corral_proto::response::Response;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// Upper bound for any single wait in a test. A longer wait counts as a failure.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(30);

/// A directory that is removed at the end of the test. It lies beside the build, because `/tmp` may be in
/// memory.
pub(crate) fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("the build directory is writable")
}

/// The peak resident memory of a process since its start, in MiB.
pub(crate) fn high_water_mib(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("every process has one");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") >> 10
}

/// The CPU time that a process has used, in user and kernel mode.
pub(crate) fn processor_time(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process runs");
    // The process name is in brackets and may contain spaces. `utime` and `stime` are fields 14 and 15 of the
    // whole line.
    let fields = stat.rsplit(')').next().expect("every process has a name").split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).map(|field| field.parse::<u64>().expect("a number")).sum();
    Duration::from_secs(ticks) / rustix::param::clock_ticks_per_second() as u32
}

/// Most tests do not wait until a server has tried the disk of its new log.
pub(crate) const NO_TRIAL: &str = "log.measure=false";

/// The server's binary with settings that suit tests: a free port, small segments, all four-letter words.
pub(crate) fn command(dir: &Path, settings: &[&str]) -> Command {
    command_with_default_segments(dir, &[&["preAllocSize=1024"], settings].concat())
}

/// The same as [`command`], with segments of the default size.
pub(crate) fn command_with_default_segments(dir: &Path, settings: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-server"));
    let dir = format!("dataDir={}", dir.display());
    let fixed = [
        &dir,
        "clientPort=0",
        "clientPortAddress=127.0.0.1",
        "4lw.commands.whitelist=*",
        "admin.enableServer=false",
        NO_TRIAL,
    ];
    for setting in fixed.iter().chain(settings) {
        command.arg("-o").arg(setting);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The same as [`command`], started from a shell that first calls `ulimit` with these arguments.
pub(crate) fn command_with_ulimit(ulimit: &str, dir: &Path, settings: &[&str]) -> Command {
    let (server, mut shell) = (command(dir, settings), Command::new("sh"));
    shell.arg("-c").arg(format!("ulimit {ulimit} && exec \"$0\" \"$@\""));
    shell.arg(server.get_program()).args(server.get_args());
    shell.stdin(Stdio::null()).stdout(Stdio::piped());
    shell
}

/// Returns true if strace is installed, which makes system calls fail.
pub(crate) fn has_strace() -> bool {
    let version = Command::new("strace").arg("-V").stdout(Stdio::null()).status();
    prerequisite("strace", version.is_ok_and(|status| status.success()))
}

/// Returns `is_there`. With `CORRAL_TEST_STRICT`, a missing prerequisite fails the test instead.
pub(crate) fn prerequisite(what: &str, is_there: bool) -> bool {
    if !is_there {
        assert!(std::env::var_os("CORRAL_TEST_STRICT").is_none(), "a prerequisite is missing: {what}");
        eprintln!("not tested: {what} is not installed");
    }
    is_there
}

/// A running server.
pub(crate) struct Server {
    child: Child,
    /// Receives the server's stderr.
    log: tempfile::NamedTempFile,
    pub(crate) address: SocketAddr,
    /// The address for clients with TLS, if there is one.
    pub(crate) secure: Option<SocketAddr>,
    /// The address of the admin server, which is off unless a test turns it on.
    pub(crate) admin: Option<SocketAddr>,
    pub(crate) banner: String,
}

impl Server {
    /// Starts a server in `dir` and waits until it serves.
    pub(crate) fn start(dir: &Path, settings: &[&str]) -> Server {
        Server::run(command(dir, settings))
    }

    /// Starts a server with this command and waits until it serves.
    pub(crate) fn run(mut command: Command) -> Server {
        let log =
            tempfile::NamedTempFile::new_in(env!("CARGO_TARGET_TMPDIR")).expect("the build directory is writable");
        command.stderr(log.reopen().expect("the log file is open"));
        let mut child = command.spawn().expect("the server was built");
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
            let _ = child.kill();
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

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn client(&self) -> BlockingClient {
        BlockingClient::connect(self.address, Session::new(WAIT_MAX), WAIT_MAX).expect("the server takes a new session")
    }

    /// Waits until the server exits by itself.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        wait(&mut self.child)
    }

    /// Returns the server's log so far.
    pub(crate) fn log_text(&self) -> String {
        std::fs::read_to_string(self.log.path()).expect("the log is UTF-8")
    }

    /// Returns the value of one line of `mntr`.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        metric(self.address, name)
    }

    /// Pauses the server while `act` runs. Its files do not change meanwhile.
    pub(crate) fn paused<T>(&self, act: impl FnOnce() -> T) -> T {
        pause(&self.child);
        let done = act();
        signal(self.pid(), libc::SIGCONT);
        done
    }

    /// Kills the server with SIGKILL. To its clients this looks like a power loss; the page cache survives.
    pub(crate) fn kill(mut self) {
        self.child.kill().expect("the test owns this process");
        self.child.wait().expect("the test owns this process");
    }

    /// Sends the signal `with` and waits until the server has exited.
    pub(crate) fn terminate(&mut self, with: i32) -> ExitStatus {
        signal(self.child.id(), with);
        wait(&mut self.child)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the value of one line of a server's `mntr`.
pub(crate) fn metric(address: SocketAddr, name: &str) -> f64 {
    let mntr = four_letter_word(address, "mntr", WAIT_MAX).expect("the server answers");
    let line = mntr.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
    line.unwrap_or_else(|| panic!("{name} is missing: {mntr}")).parse().expect("a number")
}

pub(crate) fn create(client: &mut BlockingClient, path: &str, data: &[u8]) -> Result<(), ClientError> {
    let create = CreateRequest { path, data: Some(data), acl: AclList::OPEN, flags: 0 };
    client.request(&Request::Create(create)).map(drop)
}

/// Creates many nodes, with up to 1000 requests in flight on one connection.
pub(crate) fn create_many(client: &mut BlockingClient, paths: &[String], flags: i32) {
    for some in paths.chunks(1000) {
        let create = |path| CreateRequest { path, data: Some(b"x"), acl: AclList::OPEN, flags };
        let requests: Vec<Request<'_>> = some.iter().map(|path| Request::Create(create(path))).collect();
        client.pipeline(&requests, |_, header, _| assert_eq!(header.error, 0)).expect("the nodes are created");
    }
}

pub(crate) fn set(client: &mut BlockingClient, path: &str, data: &[u8]) -> Result<(), ClientError> {
    client.request(&Request::SetData(SetDataRequest { path, data: Some(data), version: -1 })).map(drop)
}

/// Returns the data of the node at `path`, or `None` if there is no such node.
pub(crate) fn get(client: &mut BlockingClient, path: &str) -> Option<Vec<u8>> {
    match client.request(&Request::GetData(PathWatch { path, watch: false })) {
        Ok(Response::Data(data, _)) => Some(data.unwrap_or_default().to_vec()),
        Ok(other) => panic!("{other:?}"),
        Err(error) => {
            assert_eq!(error.code(), Some(ErrorCode::NoNode), "{error}");
            None
        }
    }
}

/// Waits for a process that is about to exit. Kills it and panics if it does not.
pub(crate) fn wait(child: &mut Child) -> ExitStatus {
    let late = Instant::now() + WAIT_MAX;
    loop {
        match child.try_wait().expect("the test owns this process") {
            Some(status) => return status,
            None if Instant::now() > late => {
                let _ = child.kill();
                panic!("the process did not end");
            }
            None => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Sends a signal to a process that the test started.
#[expect(unsafe_code, reason = "the standard library cannot send a signal")]
pub(crate) fn signal(pid: u32, signal: i32) {
    // SAFETY: kill(2) touches no memory of ours.
    let sent = unsafe { libc::kill(pid as i32, signal) };
    assert_eq!(sent, 0, "cannot send signal {signal} to process {pid}");
}

/// Stops a process with SIGSTOP, and waits until all its threads stand still. Until then one of them may still log
/// and answer.
pub(crate) fn pause(child: &Child) {
    signal(child.id(), libc::SIGSTOP);
    let waited = waitid(WaitId::Pid(Pid::from_child(child)), WaitIdOptions::STOPPED);
    waited.expect("the test owns this process").expect("the call waits for the stop");
}

/// Runs the server until it exits. Returns its exit code and its stderr.
pub(crate) fn run_to_end(dir: &Path, settings: &[&str]) -> (Option<i32>, String) {
    let mut child = command(dir, settings).spawn().expect("the server was built");
    let status = wait(&mut child);
    let mut stderr = String::new();
    child.stderr.take().expect("piped").read_to_string(&mut stderr).expect("the log is UTF-8");
    (status.code(), stderr)
}

/// The segments of a server's log, oldest first.
pub(crate) fn segments(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = std::fs::read_dir(dir.join("corral-log"))
        .expect("the server made it")
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log-")))
        .collect();
    paths.sort();
    paths
}

/// Returns true if a log file of this server, ours or Apache's, contains these bytes.
pub(crate) fn is_logged(dir: &Path, bytes: &[u8]) -> bool {
    let logs = ["corral-log", "version-2"].map(|name| dir.join(name));
    let files = logs.iter().flat_map(|dir| std::fs::read_dir(dir).into_iter().flatten().flatten());
    let mut paths = files.map(|file| file.path()).filter(|path| path.to_string_lossy().contains("/log"));
    paths.any(|path| std::fs::read(path).unwrap_or_default().windows(bytes.len()).any(|window| window == bytes))
}

/// Overwrites a part of a file, to simulate damage on the disk.
pub(crate) fn overwrite(file: &Path, at: u64, with: &[u8]) {
    let file = std::fs::File::options().write(true).open(file).expect("the file exists");
    file.write_all_at(with, at).expect("the disk has room");
}

/// Calls `check` until it returns a value. Panics after [`WAIT_MAX`].
pub(crate) fn eventually<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    eventually_within(WAIT_MAX, what, check)
}

/// Calls `check` until it returns a value. Panics after `timeout`.
pub(crate) fn eventually_within<T>(timeout: Duration, what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let late = Instant::now() + timeout;
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < late, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
