//! Dedicated hosts: processors, polling and locked memory, as the kernel shows them, and hosts that refuse them.

use corral_engine::proc::{field, memory_bytes};
use corral_net::client::four_letter_word;
use corral_testkit::{Server, WAIT_MAX, command, create, create_nodes, eventually, external, temp_dir};
use rustix::thread::{CpuSet, sched_getaffinity};
use std::fs;
use std::process::Stdio;

/// The processors that this test may use.
fn processors() -> Vec<usize> {
    let allowed = sched_getaffinity(None).unwrap();
    (0..CpuSet::MAX_CPU).filter(|processor| allowed.is_set(*processor)).collect()
}

fn conf(server: &Server) -> Vec<String> {
    let reply = four_letter_word(server.address, "conf", WAIT_MAX).unwrap();
    let keys = ["cpu.pin=", "cpu.busyPollUs=", "memory.lock="];
    keys.map(|key| reply.lines().find_map(|line| line.strip_prefix(key)).expect("conf has it").to_owned()).to_vec()
}

#[test]
fn by_default_the_host_decides_the_number_of_core_threads() {
    let dir = temp_dir();
    let mut plain = external(command(dir.path(), &[]).get_program().to_str().unwrap());
    plain.arg("-o").arg(format!("dataDir={}", dir.path().display()));
    plain.args(["-o", "clientPort=0", "-o", "admin.enableServer=false", "-o", "log.measure=false"]);
    plain.stdin(Stdio::null()).stdout(Stdio::piped());
    let server = Server::run(plain);

    eventually("all core threads run", || {
        let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
        let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
        let cores = names.filter(|name| name.starts_with("core-")).count();
        (cores == corral_server::os::host_defaults().cores).then_some(())
    });
}

#[test]
fn a_core_has_a_processor_of_its_own() {
    let [.., _, own] = processors()[..] else { panic!("this test needs two processors") };
    let dir = temp_dir();
    let pin = format!("cpu.pin={own}");
    let server =
        Server::start(dir.path(), &[&pin, "coreThreads=1", "cpu.busyPollUs=100", "memory.lock=true", "snapCount=10"]);
    let mut client = server.client();
    create_nodes(&mut client, "/", 100, b"");
    let mut cores = 0;
    for task in fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap() {
        let Ok(status) = fs::read_to_string(task.unwrap().path().join("status")) else { continue };
        let name = field(&status, "Name").unwrap();
        let allowed = field(&status, "Cpus_allowed_list").unwrap();
        match name {
            "core-0" => {
                cores += 1;
                assert_eq!(allowed, own.to_string());
            }
            // They start before the configuration is known, and sleep.
            "corral-server" | "signals" => {}
            _ => assert!(!allowed.ends_with(&own.to_string()), "{name} runs on {allowed}"),
        }
    }
    assert_eq!(cores, 1);
    // A host may forbid this one. Then the server must say so.
    let is_locked = memory_bytes(server.pid(), "VmLck").unwrap() != 0;
    assert_eq!(is_locked, !server.log_text().contains("memory.lock has no effect"), "{}", server.log_text());
    assert_eq!(conf(&server), [own.to_string(), "100".to_owned(), is_locked.to_string()]);
    assert_eq!((server.metric("zk_pinned_threads"), server.metric("zk_busy_poll_us")), (1.0, 100.0));
}

#[test]
fn a_host_that_refuses_is_one_warning_each() {
    let dir = temp_dir();
    let server = command(dir.path(), &["cpu.pin=1023", "coreThreads=1", "cpu.busyPollUs=100", "memory.lock=true"]);
    let mut limited = external("prlimit");
    limited.args(["--memlock=65536", "taskset", "-c", &processors()[0].to_string()]);
    if rustix::process::geteuid().is_root() {
        // No limit applies to a process with this capability.
        limited.args(["setpriv", "--bounding-set=-ipc_lock"]);
    }
    limited.arg(server.get_program()).args(server.get_args()).stdin(Stdio::null()).stdout(Stdio::piped());
    let server = Server::run(limited);
    create(&mut server.client(), "/a", b"").unwrap();
    for key in ["cpu.pin", "cpu.busyPollUs", "memory.lock"] {
        let warning = format!("WARN {key} has no effect: ");
        assert_eq!(server.log_text().matches(&warning).count(), 1, "{}", server.log_text());
    }
    assert_eq!(conf(&server), ["off", "0", "false"]);
}
