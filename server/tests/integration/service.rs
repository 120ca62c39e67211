//! The server as a service: under systemd, and with signals of all kinds.
//!
//! **Not here**: invalid settings and directories (`smoke/start.rs`), the packages (`packaging.rs`), hosts that refuse
//! system calls (`system/service.rs`).

use corral_net::client::four_letter_word;
use corral_testkit::ensemble::three_members;
use corral_testkit::output::{run, without_data_report};
use corral_testkit::{Server, WAIT_MAX, command, create, eventually, plain_temp_dir, signal, temp_dir, wait};
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;

#[test]
fn sighup_is_reported_and_changes_nothing() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    signal(server.pid(), libc::SIGHUP);
    server.await_log("SIGHUP is ignored");
    create(&mut server.client(), "/a", b"").unwrap();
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
    let socket_dir = plain_temp_dir();
    let path = socket_dir.path().join("notify");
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
        let mut server = Command::new(env!("CARGO_BIN_EXE_corral-server"));
        let checked = run(server.arg("--check-config").arg("--config").arg(&path));
        (checked.code, without_data_report(checked.out.as_bytes()))
    };
    assert_eq!(check("dataDir=/absent\nclientPort=2181\n"), (Some(0), "ok\n".to_owned()));
    let (code, output) = check("dataDir=\nclientPrt=2181\ntickTime=soon\nskipACL=yes\nclientPort=1\n");
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!((code, lines.len()), (Some(2), 3), "{output}");
    for (line, word) in lines.iter().zip([":1: dataDir", ":2: clientPrt", ":3: tickTime"]) {
        assert!(line.starts_with("error: "), "{output}");
        assert!(line.contains(word), "{output}");
    }
}

/// Regression: the unit gave Kafka's sample `dataDir` a new, empty `/tmp` at each start, and nothing warned.
#[test]
fn a_data_directory_that_may_not_survive_a_restart_is_reported() {
    let unit = include_str!("../../packaging/debian/corral-server.corral.service");
    assert!(!unit.contains("\nPrivateTmp="));
    assert!(!unit.contains("\nProtectHome=yes"));
    for (dir, why) in [("/tmp/zookeeper", "is temporary"), ("./data", "is relative"), ("/dev/shm/zk", "is in memory")] {
        let stdout = run(command(dir.as_ref(), &[]).arg("--check-config")).expect_code(0).out;
        assert!(stdout.contains(why), "{stdout}");
    }
}
