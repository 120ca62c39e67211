//! Read errors at startup. Each system call with which a starting server reads its files fails once, with an
//! error of the device, the permissions or the descriptors. A read error is not corruption: the server must either
//! serve everything that it had, or exit with one line. The files must be intact for the next start.
//!
//! `strace --inject` makes the system calls fail, so this is the unmodified server.

use corral_engine::disk::files;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::restore::restore;
use corral_proto::Zxid;
use corral_testkit::ensemble::three_members;
use corral_testkit::{Server, assert_nodes, command, create_nodes, eventually, external, temp_dir, wait};
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// System calls that read, and the errors that each of them may return. Real disks return the first one.
const FAULTS: [(&str, &[&str]); 4] = [
    ("openat", &["EIO", "EMFILE", "EACCES"]),
    ("getdents64", &["EIO"]),
    ("statx", &["EIO", "EACCES"]),
    ("read,pread64", &["EIO"]),
];

/// Returns `dir` and all files and directories below it, sorted.
fn paths(dir: &Path) -> Vec<PathBuf> {
    let mut found = vec![dir.to_owned()];
    for entry in fs::read_dir(dir).expect("the directory is readable") {
        let path = entry.expect("the entry is readable").path();
        if path.is_dir() { found.extend(paths(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// The command `server`, run so that the `nth` of these calls on a file in `dir` fails with `error`. strace
/// writes its output to `trace`.
fn with_fault(server: &Command, dir: &Path, trace: &Path, calls: &str, error: &str, nth: usize) -> Command {
    let mut command = external("strace");
    // `-D` keeps the server a direct child of this process, so that the test can kill it.
    command.args(["-D", "-f", "-qq", "-o"]).arg(trace);
    for path in paths(dir) {
        command.arg("-P").arg(path);
    }
    command.arg(format!("--trace={calls}")).arg(format!("--inject={calls}:error={error}:when={nth}"));
    command.arg(server.get_program()).args(server.get_args());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The outcome of a start with a fault. Both variants have the server's stderr.
enum Start {
    Serves(String),
    Refused(Option<i32>, String),
}

/// Starts the server, waits until it serves or exits, and kills it if it serves.
fn start(mut command: Command) -> Start {
    let mut child: Child = command.spawn().expect("strace is installed");
    let mut banner = Vec::new();
    let mut stdout = child.stdout.take().expect("piped");
    let mut piece = [0; 4096];
    let has_begun =
        |banner: &[u8]| String::from_utf8_lossy(banner).lines().any(|line| line.trim_start().starts_with("tree"));
    while !has_begun(&banner) {
        match stdout.read(&mut piece) {
            Ok(0) | Err(_) => break,
            Ok(count) => banner.extend_from_slice(&piece[..count]),
        }
    }
    let serves = has_begun(&banner);
    if serves {
        child.kill().expect("the test owns this process");
    }
    let status = wait(&mut child);
    let mut stderr = String::new();
    child.stderr.take().expect("piped").read_to_string(&mut stderr).expect("the log is UTF-8");

    // A warning about this machine's own storage may mention corruption.
    let is_storage_risk = |line: &str| line.contains(" WARN ") && line.contains("/corral-log: ");
    let stderr = stderr.split_inclusive('\n').filter(|line| !is_storage_risk(line)).collect();
    if serves { Start::Serves(stderr) } else { Start::Refused(status.code(), stderr) }
}

/// Starts the server again and again, with another call failing each time. `is_sound` checks the disk after
/// each start.
fn each_call_fails_once(dir: &Path, server: &Command, is_sound: impl Fn(&str)) {
    let trace = dir.with_extension("trace");
    let mut starts = 0;
    let mut refusals = 0;
    for (calls, errors) in FAULTS {
        for nth in 1.. {
            let error = errors[nth % errors.len()];
            let what = format!("call {nth} of {calls} fails with {error}");
            let started = start(with_fault(server, dir, &trace, calls, error, nth));
            let traced = fs::read_to_string(&trace).expect("strace wrote it");
            if !traced.contains("(INJECTED)") {
                break;
            }
            starts += 1;
            match started {
                Start::Serves(output) => {
                    assert!(!output.contains("damaged") && !output.contains("corrupt"), "{what}: {output}")
                }
                Start::Refused(code, output) => {
                    refusals += 1;
                    let last = output.lines().last().unwrap_or_default();
                    assert!(matches!(code, Some(1..=3)), "{what}: {code:?} {output}");
                    assert!(last.contains("(os error") || last.contains("cannot"), "{what}: {output}");
                    assert!(!output.contains("damaged"), "{what}: {output}");
                    assert!(!output.contains("corrupt"), "{what}: {output}");
                    assert!(!output.contains("panicked"), "{what}: {output}");
                }
            }
            is_sound(&what);
        }
    }

    println!("{starts} starts, {refusals} of them refused");
    assert!(starts > 20, "too few calls to prove anything");
    assert!(refusals > 5, "too few calls to prove anything");
}

/// Settings that give several snapshots and a log behind them.
const SETTINGS: [&str; 2] = ["snapCount=60", "preAllocSize=64"];

/// Makes the directory of a server with 200 nodes. Dropping the first value deletes the directory.
fn filled() -> (tempfile::TempDir, PathBuf) {
    let home = temp_dir();
    let dir = home.path().join("data");
    fs::create_dir(&dir).unwrap();
    let server = Server::start(&dir, &SETTINGS);
    let mut client = server.client();
    create_nodes(&mut client, "/n", 200, b"");
    eventually("snapshots are taken", || (server.metric("zk_cnt_snapshottime") > 1.0).then_some(()));
    server.kill();
    (home, dir)
}

#[test]
fn a_standalone_server_with_read_errors_loses_nothing() {
    let (_home, dir) = filled();
    each_call_fails_once(&dir, &command(&dir, &SETTINGS), |what| {
        let names = paths(&dir);
        assert!(!names.iter().any(|path| path.to_string_lossy().contains("damaged")), "{what}: {names:?}");
    });
    let server = Server::start(&dir, &SETTINGS);
    let mut client = server.client();
    assert_nodes(&mut client, "/n", 200);
}

/// Regression: a member set its history aside because of a read error, and no longer voted.
#[test]
fn a_member_with_read_errors_keeps_its_history() {
    let (_home, dir) = filled();
    fs::write(dir.join("myid"), "1").unwrap();
    // The other members do not run, so this one looks for a leader until it is killed.
    let members = three_members();
    let [one, two, three] = members.each_ref().map(String::as_str);
    let settings = [&SETTINGS[..], &[one, two, three, "initLimit=5", "syncLimit=5"]].concat();
    let server = command(&dir, &settings);
    Server::start(&dir, &settings).kill();
    each_call_fails_once(&dir, &server, |what| {
        let names = paths(&dir);
        let is_kept_aside =
            |path: &PathBuf| ["damaged", "given-up"].iter().any(|why| path.to_string_lossy().contains(why));
        assert!(!names.iter().any(is_kept_aside), "{what}: {names:?}");
        let epochs = Epochs::open(files::real(), &dir, Zxid::ZERO).unwrap();
        assert!(!epochs.is_lost(), "{what}");
    });
    let restored = restore(&dir.join("corral-snapshots"), &dir.join("corral-log"), 1, |_| ()).unwrap();
    for n in 0..200 {
        assert!(restored.tree.find(&format!("/n{n}")).is_some(), "{n}");
    }
}
