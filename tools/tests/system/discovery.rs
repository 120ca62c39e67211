//! Tests how the tools find members and admin servers without options. Each member has a network of its own, and its
//! admin server listens only on loopback there, as it does by default.

use corral_net::srvr::Srvr;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::local_ensemble::{Kind, LocalEnsemble};
use corral_testkit::namespaces::isolate_network;
use corral_testkit::output::{Run, run};
use corral_testkit::{Server, WAIT_MAX, built, eventually, temp_dir, wait_until};
use std::process::Command;

fn start(settings: &str) -> Ensemble {
    let mut ensemble = Ensemble::with_cuttable_network(3);
    // The target of a transfer has a quarter of a tick, which must be enough on a busy host.
    ensemble.set(&format!("clientPortAddress=0.0.0.0\nadmin.enableServer=true\ntickTime=8000\n{settings}"));
    ensemble.start_all(&CORRAL);
    ensemble
}

/// Runs `corral-tool ensemble` on the host of a member, in an empty directory.
fn on_host(ensemble: &Ensemble, id: usize, words: &[&str]) -> Run {
    let dir = temp_dir();
    run(ensemble.network().inside(id, &built("corral-tool")).arg("ensemble").args(words).current_dir(dir.path()))
}

/// Regression: only `top` tried loopback, or looked for a member without `--hosts`.
#[test]
fn the_leader_is_moved_from_its_own_host() {
    for settings in ["4lw.commands.whitelist=srvr", "admin.serverPort=8099"] {
        let ensemble = start(settings);
        let hosts = [1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",");

        for words in [&["move-leader"][..], &["move-leader", "--hosts", &hosts]] {
            let leader = ensemble.leader();
            let refused = on_host(&ensemble, leader % 3 + 1, words).expect_exit(1).to_owned();
            assert!(refused.contains(&format!("the leader, member {}, ", ensemble.address(leader))), "{refused}");
            assert!(refused.contains("run this on its host"), "{refused}");

            let moved = on_host(&ensemble, leader, words).expect_success();
            assert!(moved.starts_with(&format!("moved the leadership from server {leader} to ")), "{moved}");
            ensemble.await_all();
            assert_ne!(ensemble.leader(), leader);
        }
    }
}

#[test]
fn an_admin_server_on_all_addresses_takes_commands_only_from_its_own_host() {
    let ensemble = start("admin.serverAddress=0.0.0.0");
    let leader = ensemble.leader();
    let words = ["move-leader", "--hosts", &[1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",")];

    on_host(&ensemble, leader % 3 + 1, &words).expect_message(1, "from another host");
    on_host(&ensemble, leader, &words).expect_success();
}

#[test]
fn the_status_lists_the_members_with_and_without_hosts() {
    let mut ensemble = start("");
    let hosts = [1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",");
    let leader = ensemble.leader();
    let [first, second] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let mode_of = |table: &str, member: &str| {
        let row = table.lines().find_map(|line| line.strip_prefix(member)).unwrap_or_else(|| panic!("{table}"));
        row.trim().split("  ").next().unwrap().to_owned()
    };
    let [leader_name, first_name] = [leader, first].map(|id| ensemble.address(id).to_string());

    ensemble.kill(first);
    let table = on_host(&ensemble, second, &["status"]).expect_success();
    let modes = [&*leader_name, &*first_name, "localhost:2181"].map(|member| mode_of(&table, member));
    assert_eq!(modes, ["leader", "down", "follower"]);

    let nobody = on_host(&ensemble, first, &["status"]).expect_exit(2).to_owned();
    assert!(nobody.contains("there is no ensemble in corral-ensemble, and localhost:2181 does not answer"), "{nobody}");

    ensemble.kill(second);
    eventually("the leader has no quorum", || {
        let table = on_host(&ensemble, first, &["status", "--hosts", &hosts]).expect_success();
        (mode_of(&table, &leader_name) == "no quorum").then_some(())
    });

    ensemble.kill(leader);
    on_host(&ensemble, first, &["status", "--hosts", &hosts]).expect_message(1, "check --hosts");
}

#[test]
fn the_ports_of_members_that_share_a_host_are_not_guessed() {
    isolate_network();
    let dirs = [temp_dir(), temp_dir()];
    let servers = [1, 2].map(|id| {
        let dir = dirs[id - 1].path();
        std::fs::write(dir.join("myid"), id.to_string()).unwrap();
        let lines = "server.1=127.0.0.1:2888:3888 server.2=127.0.0.1:2889:3889 initLimit=40 syncLimit=40";
        let settings = format!("{lines} clientPort={}", 2180 + id);
        Server::start(dir, &Vec::from_iter(settings.split(' ')))
    });
    wait_until("the first member serves", || {
        Srvr::query(servers[0].address, WAIT_MAX).is_ok_and(|srvr| srvr.mode().is_some())
    });

    let status = run(Command::new(built("corral-tool")).args(["ensemble", "status"]).current_dir(dirs[0].path()));
    status.expect_message(2, "does not say where server 2 serves clients");
}

#[test]
fn a_command_never_goes_to_the_admin_server_of_another_ensemble() {
    isolate_network();
    let wanted = LocalEnsemble::start(Kind::Corral, &["-o", "4lw.commands.whitelist=srvr"]);
    let _other = LocalEnsemble::start(Kind::Corral, &["--servers", "1", "-o", "admin.serverPort=8080"]);

    let hosts = Vec::from_iter(wanted.addresses().iter().map(ToString::to_string)).join(",");
    let refused = run(Command::new(built("corral-tool")).args(["ensemble", "move-leader", "--hosts", &hosts]));
    refused.expect_message(1, "127.0.0.1:8080: this is the admin server of another server");
}
