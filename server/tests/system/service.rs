//! The server as a service: on hosts that refuse system calls, as process 1, and in a unit of systemd.

use corral_testkit::output::run;
use corral_testkit::{
    Server, command, command_with_ulimit, create, eventually, external, signal, temp_dir, wait, workspace,
};
use std::fs;
use std::io::Read;
use std::process::{Command, Stdio};

/// The command `server`, run so that these system calls fail.
fn with_fault(server: &Command, calls: &str, fault: &str) -> Command {
    let mut command = external("strace");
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
    assert!(last.starts_with("corral-server: "), "{stderr}");
    assert!(last.contains(why), "{stderr}");
    assert!(!stderr.contains("panicked"), "{stderr}");
}

/// Regression: if only `io_uring_enter` was refused, the server started and then exited.
#[test]
fn without_io_uring_the_log_is_written_with_pwrite() {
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
        assert!(server.banner.contains("pwrite / dsync"), "{}", server.banner);
        let warnings = server.log_text().lines().filter(|line| line.contains("pwrite")).count();
        assert_eq!(warnings, 1, "{}", server.log_text());
    }
}

/// Every other `io_uring_setup` fails, namely each attempt with the flags of Linux 6.1.
#[test]
fn io_uring_works_without_the_newer_flags() {
    let dir = temp_dir();
    let server = Server::run(with_fault(&command(dir.path(), &[]), "io_uring_setup", "error=EINVAL:when=1+2"));

    for number in 0..20 {
        create(&mut server.client(), &format!("/n{number}"), b"").unwrap();
    }
    assert_eq!(server.metric("zk_log_io_uring"), 1.0);
}

#[test]
fn without_io_uring_the_trial_runs_once_and_the_cause_is_named() {
    let dir = temp_dir();
    for is_first in [true, false] {
        let server = command(dir.path(), &["log.measure=true"]);
        let log = Server::run(with_fault(&server, "io_uring_setup", "error=EINVAL")).log_text();

        assert!(log.contains("the kernel is too old; to enable it: "), "{log}");
        assert_eq!(log.contains("measured the log's disk"), is_first, "{log}");
    }
}

/// Regression: the message was "cannot create the directory: Permission denied", which invites a `chown`.
#[test]
fn an_unmounted_log_disk_is_named_although_its_mount_point_is_not_writable() {
    let dir = temp_dir();
    let volume = temp_dir();
    let log = volume.path().join("corral");
    let setting = format!("dataLogDir={}", log.display());
    create(&mut Server::start(dir.path(), &[&setting]).client(), "/a", b"").unwrap();

    fs::remove_dir_all(log).unwrap();
    let server = with_fault(&command(dir.path(), &[&setting]), "/^mkdir", "error=EACCES");
    fails_with_one_line(server, "the log is missing");
}

/// Regression: the second thread was made with a function that panics.
#[test]
fn too_few_threads_or_descriptors_are_one_line() {
    let dir = temp_dir();
    let server = command(dir.path(), &["coreThreads=2"]);
    for first in 1..=4 {
        let fault = format!("error=EAGAIN:when={first}+");
        fails_with_one_line(with_fault(&server, "clone3,clone", &fault), "Resource temporarily unavailable");
    }
    for limit in [8, 12, 16] {
        let command = command_with_ulimit(&format!("-n {limit}"), dir.path(), &["coreThreads=2"]);
        fails_with_one_line(command, "raise the open-file limit (ulimit -n, LimitNOFILE), or lower coreThreads");
    }
}

/// The processes whose parent is `pid`, also those that have ended and were not waited for.
fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
    list.split_whitespace().map(|child| child.parse().unwrap()).collect()
}

#[test]
fn as_process_1_the_server_obeys_signals_and_waits_for_orphans() {
    let dir = temp_dir();
    let server = command(dir.path(), &[]);
    let mut container = external("unshare");
    container.args(["--pid", "--fork", "--kill-child", "--"]).arg(server.get_program()).args(server.get_args());
    container.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut container = Server::run(container);
    let server = children(container.pid())[0];

    let mut probe = external("nsenter");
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
fn systemd_accepts_the_unit() {
    let unit = workspace().join("server/packaging/debian/corral-server.corral.service");
    let stderr = run(external("systemd-analyze").arg("verify").arg(unit)).err;
    let is_expected = |line: &str| line.contains("/usr/bin/corral-server is not executable");
    assert!(stderr.lines().all(is_expected), "{stderr}");
}

/// Regression: a seccomp filter killed the server for probing features that were off.
#[test]
fn a_feature_that_is_off_makes_none_of_its_system_calls() {
    let dir = temp_dir();
    let server = command(dir.path(), &["log.io=pwrite", "scrub.intervalSeconds=0", "snapCount=2"]);
    let server =
        Server::run(with_fault(&server, "sched_setaffinity,setpriority,mlockall,io_uring_setup", "signal=KILL"));
    for n in 0..10 {
        create(&mut server.client(), &format!("/n{n}"), b"").unwrap();
    }
}
