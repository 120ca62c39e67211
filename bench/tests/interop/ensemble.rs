//! Runs `corral-bench disks --ensemble` on three hosts, each with a real sshd.

use corral_testkit::bench::finish;
use corral_testkit::ssh_hosts::{HOSTS, Lab};
use corral_testkit::zookeeper::Release;
use corral_testkit::{Process, succeed};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::process::Output;

/// The lines on standard error, without the warning about the debug build.
fn messages(output: &Output) -> Vec<String> {
    let text = String::from_utf8_lossy(&output.stderr);
    text.lines().filter(|line| !line.contains("debug build")).map(str::to_owned).collect()
}

#[test]
fn the_hosts_clean_up_however_the_run_ends() {
    let lab = Lab::new(None);
    let start = |timeout: &str| {
        let mut bench = lab.bench(HOSTS);
        bench.arg(lab.awkward()).args(["--load", "20/s", "--duration", "10m", "--ssh-timeout", timeout]);
        let mut driver = Process::spawn(&mut bench);
        let has_servers = || lab.leftovers().iter().filter(|leftover| leftover.contains("serve\0--dir")).count() == 3;
        lab.wait_until("the servers run", || {
            driver.try_wait().unwrap().is_some() || has_servers() && lab.listens(3, 22181)
        });
        assert!(driver.try_wait().unwrap().is_none(), "{:?}", finish(driver));
        driver
    };

    // The terminal sends Ctrl-C to the whole process group. The driver exits only after the cleanup.
    let driver = start("10m");
    assert!(lab.network.enter(3, || TcpStream::connect("127.0.0.1:22181").is_err()), "it listens on all addresses");
    kill_process_group(Pid::from_child(&driver), Signal::INT).unwrap();
    let output = finish(driver);
    assert!(messages(&output).last().unwrap().contains("interrupted before"), "{output:?}");
    assert_eq!(lab.leftovers(), [""; 0]);

    let mut driver = start("10m");
    driver.kill().and_then(|()| driver.wait()).unwrap();
    lab.wait_until("the hosts have cleaned up after a kill", || lab.leftovers().is_empty());

    let driver = start("6s");
    lab.cut_off(2);
    let output = finish(driver);
    let is_reported = messages(&output).iter().any(|line| line.contains("lost the connection to bench@zk2"));
    assert!(is_reported, "{output:?}");
    assert!(output.status.code() == Some(1), "{output:?}");
    lab.wait_until("the silent host has cleaned up", || lab.leftovers().is_empty());
}

#[test]
fn what_cannot_work_is_refused_in_one_line() {
    let lab = Lab::new(None);
    let refused = |hosts: &str, more: &[&str], expected: &[&str]| {
        let output = lab.bench(hosts).arg(lab.path("disks/plain")).args(more).output().unwrap();
        let lines = messages(&output);
        assert!(lines.len() == 1, "{lines:?}");
        assert!(expected.iter().all(|part| lines[0].contains(part)), "{lines:?}");
        assert!(output.status.code() == Some(1), "{output:?}");
        assert!(output.stdout.is_empty(), "{output:?}");
        lab.wait_until("the hosts have cleaned up", || lab.leftovers().is_empty());
    };
    refused("stranger,zk2,zk3", &[], &["cannot log in to stranger: Host key verification failed"]);
    refused("locked@zk1,zk2,zk3", &[], &["cannot run a copy of this program on locked@zk1: neither"]);
    refused(HOSTS, &["/no/such\ndirectory"], &["zk1: cannot use /no/such\\ndirectory: No such file"]);
    // A server that already runs on a host keeps its port, and gets no connection.
    let taken = lab.network.enter(3, || TcpListener::bind((lab.address(3), 22182)).unwrap());
    refused(HOSTS, &[], &["zk3: cannot listen on", ":22182", "--port"]);
    assert!(taken.set_nonblocking(true).is_ok());
    assert!(taken.accept().is_err());
    lab.network.drop_packets(&[1], &[3]);
    refused(HOSTS, &["--port", "23000"], &["zk1: cannot reach zk3 at", ":23001"]);
    lab.cut_off(1);
    refused(HOSTS, &["--ssh-timeout", "1s"], &["cannot log in to zk1", "timed out"]);
}

#[test]
fn zookeeper_runs_on_the_same_hosts() {
    let lab = Lab::new(None);
    let mut bench = lab.bench(HOSTS);
    bench.arg(lab.awkward()).arg(format!("--peer=apache={}", Release::V3_9.jars().display()));
    let text = succeed(bench.args("--load 1x1 --rounds 2 --duration 300ms".split(' ')));
    let report = lab.report();
    assert!(text.contains("With 1 client, Corral is "), "{text}");
    let leaders = [0, 1, 2].map(|host| report["hosts"][host]["members"][1]["leader_share"].as_f64());
    assert_eq!(leaders, [1.0, 0.0, 0.0].map(Some));
    assert_eq!(lab.leftovers(), [""; 0]);
}

#[test]
fn an_objective_is_judged_with_a_setup_on_each_host() {
    let lab = Lab::new(None);
    let dir = lab.awkward().display().to_string();
    // The hosts share the directory.
    let trace = corral_engine::shell::quoted(&dir) + "/\"$SSH_CONNECTION\"";
    let [setup, teardown] = ["mkdir", "rmdir"].map(|command| json!(format!("{command} {trace}")));
    let matrix = format!("[[configuration]]\nname = 'a'\ndir = {}\nsetup = {setup}\nteardown = {teardown}", json!(dir));

    let mut bench = lab.bench(HOSTS);
    fs::write(bench.get_current_dir().unwrap().join("a.toml"), matrix).unwrap();
    bench.args("--matrix a.toml --load 500/s --p99 1us --rounds 1 --duration 400ms".split(' '));
    let output = bench.arg(format!("--peer=apache={}", Release::V3_9.jars().display())).output().unwrap();

    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let fits = [0, 1].map(|row| lab.report()["tables"][0]["rows"][row]["objective"]["fits"].as_bool());
    assert_eq!(fits, [Some(false); 2], "{output:?}");
    assert_eq!(lab.leftovers(), [""; 0]);
}
