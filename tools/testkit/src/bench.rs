//! Runs `corral-bench`, and reads its reports.
//!
//! **Invariant**: nothing here depends on the speed of the machine.

use crate::stub::Stub;
use crate::{Process, Server, WAIT_MAX, built, eventually, signal, temp_dir, temp_root, wait};
use corral_net::client::{BlockingClient, Session};
use corral_proto::Request;
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Output, Stdio};
use std::thread;
use std::time::Duration;
use tempfile::TempDir;

/// Exactly 200 requests, due so closely together that they fill the pipelines.
pub const BURST: &str = "--rate 100000 --duration 2ms";

/// The program with its output piped. `arguments` are separated by spaces, so a path among them must be [`relative`].
pub fn bench(arguments: &str) -> Command {
    let mut command = Command::new(built("corral-bench"));
    command.current_dir(temp_root()).args(arguments.split_whitespace()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The path of a temporary file from the working directory of [`bench()`]. Its absolute path may contain spaces.
pub fn relative(path: &Path) -> String {
    path.strip_prefix(temp_root()).unwrap_or(path).display().to_string()
}

/// A load on ten keys without a warm-up, unless the `arguments` say otherwise.
pub fn load(hosts: &[&Stub], arguments: &str) -> Command {
    load_at(&hosts.iter().map(|stub| stub.address).collect::<Vec<_>>(), arguments)
}

pub fn load_at(hosts: &[SocketAddr], arguments: &str) -> Command {
    let hosts: Vec<String> = hosts.iter().map(SocketAddr::to_string).collect();
    let mut command = bench(&format!("load -v --hosts {} {arguments}", hosts.join(",")));
    if !arguments.contains("--warmup") {
        command.args(["--warmup", "0"]);
    }
    if !arguments.contains("--keys") {
        command.args(["--keys", "10"]);
    }
    command
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

pub fn problems(report: &Value) -> Vec<&str> {
    report["problems"].as_array().unwrap().iter().map(|problem| problem["kind"].as_str().unwrap()).collect()
}

/// Runs a load to its end, and returns its [`outcome`].
pub fn measure(hosts: &[&Stub], arguments: &str) -> (Option<i32>, Value, String) {
    outcome(&load(hosts, &format!("{arguments} --json -")).output().unwrap())
}

/// The exit code, the report and the table of a run with `--json -`. The exit code of a load must match the problems in
/// its report.
pub fn outcome(output: &Output) -> (Option<i32>, Value, String) {
    let code = output.status.code();
    let table = text(&output.stderr);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {table}"));

    if report["benchmark"] == "load" {
        let expected = match problems(&report).as_slice() {
            kinds if kinds.contains(&"lost_write") => 4,
            _ if report["interrupted"] == true => 130,
            [] => 0,
            ["quota", ..] => 3,
            kinds if kinds.iter().any(|kind| ["outage", "errors", "server"].contains(kind)) => 4,
            _ => 3,
        };
        assert_eq!(code, Some(expected), "{table}");
    }
    (code, report, table)
}

/// Waits for a process to exit, and returns what is left in its pipes.
pub fn finish(mut process: Process) -> Output {
    fn drain(pipe: Option<impl Read>) -> Vec<u8> {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            pipe.read_to_end(&mut bytes).unwrap();
        }
        bytes
    }

    let stdout = process.stdout.take();
    let stderr = process.stderr.take();
    thread::scope(|scope| {
        let stderr = scope.spawn(|| drain(stderr));
        Output { stdout: drain(stdout), stderr: stderr.join().unwrap(), status: wait(&mut process) }
    })
}

/// Interrupts a load, and waits for its exit.
pub fn interrupt(load: Process) -> Output {
    // A load that has measured for less than a millisecond has no report.
    thread::sleep(Duration::from_millis(1));
    signal(load.id(), libc::SIGINT);
    let output = finish(load);
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    output
}

/// A server that does not wait for the disk, with a directory for the files of the test.
pub fn server(settings: &[&str]) -> (Server, TempDir) {
    let dir = temp_dir();
    let defaults = ["tickTime=100", "maxSessionTimeout=30000", "maxClientCnxns=0", "forceSync=no"];
    (Server::start(dir.path(), &[&defaults, settings].concat()), dir)
}

/// The names of the children of `path`. A missing node has none.
pub fn children(server: &Server, path: &str) -> Vec<String> {
    let mut client = server.client();
    let names = match client.request(&Request::GetChildren(PathWatch { path, watch: false })) {
        Ok(Response::Children(names)) => names.iter().map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    client.close().unwrap();
    names
}

/// One of several load generators that meet on `server`.
pub fn worker(server: &Server, arguments: &str) -> Process {
    let address = server.address;
    Process::spawn(&mut load_at(&[address], &format!("--coordinate {address} --json - {arguments}")))
}

/// Waits until two workers have published `key`, and returns the paths of their nodes.
pub fn ready_workers(server: &Server, key: &str) -> Vec<String> {
    let root = "/corral-bench/workers";
    eventually("both workers are ready", || {
        let mut runs: Vec<String> = children(server, root).iter().map(|run| format!("{root}/{run}")).collect();
        runs.retain(|run| children(server, run).iter().any(|name| name == key));
        (runs.len() == 2).then_some(runs)
    })
}

/// Number of running servers with directories below `dir`, and with `kind` in their command lines.
pub fn servers_below(dir: &Path, kind: &str) -> usize {
    let below = dir.display().to_string();
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let commands = processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
    commands.filter(|command| command.contains(kind) && command.contains(&below)).count()
}

/// A running capture. It is killed if a test fails.
pub struct Capture {
    pub process: Process,
    output: BufReader<ChildStdout>,
    pub address: SocketAddr,
    pub file: PathBuf,
}

impl Capture {
    pub fn start(to: SocketAddr, dir: &Path, options: &str) -> Capture {
        let file = dir.join("captured");
        let arguments = format!("capture --listen 127.0.0.1:0 --to {to} {}{options}", relative(&file));
        let mut process = Process::spawn(&mut bench(&arguments));
        let mut output = BufReader::new(process.stdout.take().unwrap());
        let mut line = String::new();
        output.read_line(&mut line).unwrap();
        let address = line.split(' ').next().unwrap().parse().unwrap_or_else(|_| panic!("{line}"));
        Capture { process, output, address, file }
    }

    pub fn client(&self) -> BlockingClient {
        BlockingClient::connect(self.address, Session::new(WAIT_MAX), WAIT_MAX).unwrap()
    }

    /// Ends the capture. Returns its lines, each without the time and the checksum.
    pub fn end(mut self) -> Vec<String> {
        signal(self.process.id(), libc::SIGINT);
        assert!(wait(&mut self.process).success());
        let summary: Vec<String> = (&mut self.output).lines().map(Result::unwrap).collect();
        let text = fs::read_to_string(&self.file).unwrap();
        let lines =
            text.lines().skip(1).map(|line| line.split_once(' ').unwrap().1.rsplit_once(' ').unwrap().0.to_owned());
        let lines: Vec<String> = lines.collect();
        assert!(summary.len() == 1, "{summary:?}");
        assert!(summary[0].contains(&format!(" has {} records of ", lines.len())), "{summary:?}");
        lines
    }
}

pub fn replay(file: &Path, server: &Server, options: &str) -> (Value, Output) {
    let arguments = format!("replay {} --hosts {} --json -{options}", relative(file), server.address);
    let output = bench(&arguments).output().unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    (report, output)
}
