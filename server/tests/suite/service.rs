//! The server as a service: on hosts that refuse something, under systemd, and with signals of all kinds.
//!
//! **Not here**: invalid settings and directories (`start.rs`), the packages (`packaging.rs`).

use crate::common::ensemble::three_members;
use crate::common::{
    Server, WAIT_MAX, command, command_with_ulimit, create, eventually, has_strace, signal, temp_dir, wait,
};
use corral_net::client::four_letter_word;
use std::fs;
use std::io::Read;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};

/// The command `server`, run so that these system calls fail.
fn with_fault(server: &Command, calls: &str, fault: &str) -> Command {
    let mut command = Command::new("strace");
    // `-D` keeps the server a direct child of this process, so that the test can kill it.
    command.args(["-D", "-f", "-qq", "-o", "/dev/null"]);
    command.arg(format!("--trace={calls}")).arg(format!("--inject={calls}:{fault}"));
    command.arg(server.get_program()).args(server.get_args());
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    command
}

/// Runs the server until it exits. It must name the reason in one line.
#[track_caller]
fn fails_with_one_line(mut server: Command, why: &str) {
    let mut child = server.stderr(Stdio::piped()).spawn().unwrap();
    let status = wait(&mut child);
    let mut stderr = String::new();
    child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    let last = stderr.lines().last().unwrap_or_default();
    assert!(matches!(status.code(), Some(1 | 3)), "{status}: {stderr}");
    assert!(last.starts_with("corral-server: ") && last.contains(why), "{stderr}");
    assert!(!stderr.contains("panicked"), "{stderr}");
}

/// Regression: if only `io_uring_enter` was refused, the server started and then exited.
#[test]
fn without_io_uring_the_log_is_written_with_pwrite() {
    if !has_strace() {
        return;
    }
    for (calls, error) in [
        ("io_uring_setup", "EPERM"),
        ("io_uring_setup", "ENOSYS"),
        ("io_uring_setup", "ENOMEM"),
        ("io_uring_enter", "EPERM"),
        ("io_uring_enter", "ENOSYS"),
    ] {
        let dir = temp_dir();
        let server = Server::run(with_fault(&command(dir.path(), &[]), calls, &format!("error={error}")));
        create(&mut server.client(), "/a", b"").unwrap();
        assert_eq!(server.metric("zk_log_io_uring"), 0.0, "{calls} {error}");
        let warnings = server.log_text().lines().filter(|line| line.contains("pwrite")).count();
        assert_eq!(warnings, 1, "{}", server.log_text());
    }
}

/// Regression: the second thread was made with a function that panics.
#[test]
fn too_few_threads_or_descriptors_are_one_line() {
    if !has_strace() {
        return;
    }
    let dir = temp_dir();
    let server = command(dir.path(), &["coreThreads=2"]);
    for first in 1..=4 {
        let fault = format!("error=EAGAIN:when={first}+");
        fails_with_one_line(with_fault(&server, "clone3,clone", &fault), "Resource temporarily unavailable");
    }
    for limit in [8, 12, 16] {
        let command = command_with_ulimit(&format!("-n {limit}"), dir.path(), &["coreThreads=2"]);
        fails_with_one_line(command, "Too many open files");
    }
}

#[test]
fn sighup_is_reported_and_changes_nothing() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    signal(server.pid(), libc::SIGHUP);
    eventually("it is reported", || server.log_text().find("SIGHUP is ignored"));
    create(&mut server.client(), "/a", b"").unwrap();
}

/// The processes whose parent is `pid`, also those that have ended and were not waited for.
fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    list.split_whitespace().map(|child| child.parse().unwrap()).collect()
}

/// Does nothing without root, who may make process namespaces.
#[test]
fn as_process_1_the_server_obeys_signals_and_waits_for_orphans() {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let dir = temp_dir();
    let server = command(dir.path(), &[]);
    let mut container = Command::new("unshare");
    container.args(["--pid", "--fork", "--kill-child", "--"]).arg(server.get_program()).args(server.get_args());
    container.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut container = Server::run(container);
    let server = children(container.pid())[0];

    let mut probe = Command::new("nsenter");
    probe.args(["--pid", "--target", &server.to_string(), "--", "sh", "-c", "exec 3<&0; (cat <&3 &)"]);
    let mut probe = probe.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let orphans_input = probe.stdin.take();
    assert!(wait(&mut probe).success());
    eventually("the server has the orphan", || (children(server).len() == 1).then_some(()));
    drop(orphans_input);
    eventually("the server has waited for it", || children(server).is_empty().then_some(()));

    signal(server, libc::SIGTERM);
    assert_eq!(container.wait().code(), Some(0));
}

#[test]
fn a_client_over_ipv4_has_an_ipv4_address_on_a_listener_for_both() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["clientPortAddress=::"]);
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], server.address.port()));
    let reply = four_letter_word(address, "cons", WAIT_MAX).unwrap();
    assert!(reply.starts_with(" /127.0.0.1:"), "{reply}");
}

#[test]
fn names_that_cannot_be_resolved_are_waited_for() {
    let dir = temp_dir();
    fs::write(dir.path().join("myid"), "1").unwrap();
    let others = ["server.2=two.invalid:1:2", "server.3=three.invalid:1:2", "initLimit=5", "syncLimit=5"];
    let [own, ..] = three_members();
    let server = Server::start(dir.path(), &[&[own.as_str()], &others[..]].concat());
    eventually("the names are named", || {
        let log_text = server.log_text();
        (log_text.contains("the name of server 2") && log_text.contains("the name of server 3")).then_some(())
    });
    drop(server);
    let mut child = command(dir.path(), &[&["server.1=one.invalid:1:2"], &others[..]].concat()).spawn().unwrap();
    let mut log = std::io::BufRead::lines(std::io::BufReader::new(child.stderr.take().unwrap()));
    assert!(log.any(|line| line.unwrap().contains("one.invalid, the name of this server")));
    signal(child.id(), libc::SIGTERM);
    assert_eq!(wait(&mut child).code(), Some(0));
}

#[test]
fn systemd_learns_that_the_server_is_ready_and_alive() {
    let dir = temp_dir();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let mut command = command(&dir.path().join("data"), &["coreThreads=2"]);
    command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "200000");
    let mut server = Server::run(command);
    let receive_notification = || {
        let mut message = [0; 100];
        let len = socket.recv(&mut message).expect("the server sends it in time");
        String::from_utf8_lossy(&message[..len]).trim().to_owned()
    };
    assert_eq!(
        [receive_notification(), receive_notification(), receive_notification()],
        ["READY=1", "WATCHDOG=1", "WATCHDOG=1"]
    );
    assert_eq!(server.terminate(libc::SIGTERM).code(), Some(0));
    assert!((0..100).any(|_| receive_notification() == "STOPPING=1"));
}

/// Nobody can read the metrics of a server that has just failed. So the next start reports it.
#[test]
fn ends_that_nobody_asked_for_are_counted() {
    let dir = temp_dir();
    let start = || Server::start(dir.path(), &[]);
    let count = |server: &Server| server.metric("zk_unrecoverable_error_count");
    let server = start();
    assert_eq!(count(&server), 0.0);
    server.kill();
    let mut server = start();
    assert_eq!(count(&server), 1.0);
    assert_eq!(server.terminate(libc::SIGTERM).code(), Some(0));
    assert_eq!(count(&start()), 1.0);
}

/// Runs the server in `dir` with this format until its first warning.
fn first_warning(dir: &Path, format: &str) -> String {
    let mut command = command(dir, &["skipACL=yes"]);
    command.args(["--log-format", format, "--log-time", "local"]).env("TZ", "Asia/Tokyo");
    let server = Server::run(command);
    server.log_text().lines().find(|line| line.contains("skipACL")).expect("the setting is reported").to_owned()
}

#[test]
fn log_messages_have_the_format_and_the_time_zone_that_were_asked_for() {
    let dir = temp_dir();
    let text = first_warning(dir.path(), "text");
    assert!(text.contains("+09:00  WARN skipACL is yes"), "{text}");
    let journal = first_warning(dir.path(), "journal");
    assert!(journal.starts_with("<4>skipACL is yes"), "{journal}");
}

#[test]
fn the_configuration_can_be_checked_without_a_start() {
    let dir = temp_dir();
    let path = dir.path().join("zoo.cfg");
    let check = |text: &str| {
        fs::write(&path, text).unwrap();
        let server = Command::new(env!("CARGO_BIN_EXE_corral-server"))
            .arg("--config")
            .arg(&path)
            .arg("--check-config")
            .output()
            .unwrap();
        (server.status.code(), String::from_utf8(server.stdout).unwrap())
    };
    assert_eq!(check("dataDir=/absent\nclientPort=2181\n"), (Some(0), "ok\n".to_owned()));
    let (code, output) = check("dataDir=\nclientPrt=2181\ntickTime=soon\nskipACL=yes\nclientPort=1\n");
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!((code, lines.len()), (Some(2), 3), "{output}");
    for (line, word) in lines.iter().zip([":1: dataDir", ":2: clientPrt", ":3: tickTime"]) {
        assert!(line.starts_with("error: ") && line.contains(word), "{output}");
    }
}
