//! Tests `corral-tool ensemble roll` with Corral servers.
//!
//! **Not here**: its timeouts (`timing`), and rebalancing the clients (`system`).

use corral_testkit::load::Writer;
use corral_testkit::local_ensemble::{Kind, LocalEnsemble, steps};
use corral_testkit::own_certificate::certify;
use corral_testkit::temp_dir;
use std::net::SocketAddr;

#[test]
fn a_client_writes_on_and_keeps_its_session() {
    // The target of the handover has a quarter of a tick, which must be enough on a busy host.
    let ensemble = LocalEnsemble::start(Kind::Corral, &["-o", "tickTime=8000"]);
    let before = ensemble.processes();
    let mut writer = Writer::new(ensemble.addresses());
    writer.create("/alive", 1);
    let session = writer.client.session().id;

    let output = writer.during(|| ensemble.tool(&["roll"])).unwrap();
    let after = ensemble.processes();
    assert!(
        before.iter().zip(&after).all(|(before, after)| before.0 != after.0 && after.0 != "-"),
        "{output}{after:?}"
    );
    let restarts: Vec<&str> = steps(&output).into_iter().filter(|step| step.ends_with(": restart")).collect();
    let leader = 1 + before.iter().position(|(_, role)| role == "leader").unwrap();
    assert!(restarts.len() == 3, "{output}");
    assert!(restarts[2] == format!("member {leader} (follower): restart"), "{output}");
    assert!(output.contains(&format!("member {leader} (leader): handed over to server ")), "{output}");
    assert!(steps(&output).iter().any(|step| step.starts_with("restarted 3 members in ")), "{output}");

    writer.create("/last", 0);
    assert_eq!(writer.client.session().id, session);
    for address in ensemble.addresses() {
        writer.assert_stored(address);
    }
}

/// The members allow only `srvr`, as servers do by default.
#[test]
fn a_roll_stops_before_it_costs_the_quorum() {
    let ensemble = LocalEnsemble::start(Kind::Corral, &["-o", "4lw.commands.whitelist=srvr"]);
    let hosts: Vec<String> = ensemble.addresses().iter().map(SocketAddr::to_string).collect();
    let roll = |command: &str, more: &[&str]| ensemble.roll_hosts(command, more);
    let started = ensemble.processes();
    let mut order: Vec<(&String, &str)> =
        hosts.iter().zip(&started).map(|(host, (_, role))| (host, role.as_str())).collect();
    order.sort_by_key(|(_, role)| *role == "leader");
    let [(first, _), (second, _), (last, _)] = order[..] else { panic!("{order:?}") };
    let dry = roll("false", &["--dry-run"]).expect_success();
    assert_eq!(
        dry,
        format!("1. member {first} (follower)\n2. member {second} (follower)\n3. member {last} (leader)\n")
    );

    let failed = roll("echo {host} {port} >&2; false", &[]);
    let why = format!(
        "{}\ncorral-tool: member {first} did not come back: it serves as follower, and its restart command has failed \
         (exit status: 1); not restarted: {second}, {last}\n",
        first.replace(':', " ")
    );
    assert_eq!((failed.code, failed.err), (Some(1), why));
    assert_eq!(ensemble.processes(), started);

    // The command returns before the old process has ended.
    let restart = format!("({}) &", ensemble.restart_command());
    let output = roll(&restart, &[]).expect_success();
    assert!(steps(&output)[0].contains("does not report which members are synchronized"), "{output}");
    assert!(output.contains("(leader): is left to hand over on SIGTERM"), "{output}");
    let now = ensemble.processes();
    assert!(now.iter().zip(&started).all(|(now, old)| now.0 != old.0 && now.0 != "-"), "{output}{now:?}");

    let config = ensemble.dir.join("2/zoo.cfg");
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, format!("{text}tickTime=soon\n")).unwrap();
    let refused = ensemble.tool(&["roll", "2"]).unwrap_err();
    assert!(refused.starts_with("corral-tool: member 2 was not restarted: it would not start again: "), "{refused}");
    assert!(refused.contains("tickTime: \"soon\" is not a whole number"), "{refused}");
    assert_eq!(ensemble.processes(), now);
    std::fs::write(&config, text).unwrap();

    ensemble.tool(&["stop", "3"]).unwrap();
    let refused = ensemble.tool(&["roll", "1"]).unwrap_err();
    assert!(refused.starts_with("corral-tool: nothing was restarted, because "));
    assert!(refused.lines().count() == 1);
    assert!(refused.contains("member 3 is down"), "{refused}");
    assert_eq!(ensemble.processes()[0].0, now[0].0);
}

/// The members take clients with TLS and without at the same port.
#[test]
fn members_are_asked_over_tls() {
    let [dir, other] = [temp_dir(), temp_dir()];
    let (settings, client) = certify(dir.path());
    let (_, stranger) = certify(other.path());
    let mut options = vec!["-o", "client.portUnification=true"];
    for setting in settings.iter() {
        options.extend(["-o", setting]);
    }
    let ensemble = LocalEnsemble::start(Kind::Corral, &options);
    let started = ensemble.processes();
    let client = ["--client-configuration", client.to_str().unwrap()];
    let command = ensemble.restart_command();
    let follower = started.iter().position(|(_, role)| role == "follower").unwrap();
    let member = ensemble.addresses()[follower].to_string();
    ensemble.roll_hosts(&command, &[&client[..], &[&member]].concat()).expect_success();
    let now = ensemble.processes();
    let restarted: Vec<bool> = now.iter().zip(&started).map(|(now, old)| now.0 != old.0).collect();
    assert_eq!(restarted, [0, 1, 2].map(|member| member == follower));
    let refused = ensemble.roll_hosts("false", &["--client-configuration", stranger.to_str().unwrap()]);
    let output = refused.expect_exit(1);
    assert!(output.contains("nothing was restarted"), "{output}");
    assert!(output.contains("certificate"), "{output}");
    let output =
        ensemble.remote(&["spread", "--admin-port", &ensemble.spare_port().to_string()], &client).expect_success();
    assert!(steps(&output)[0].starts_with("clients of "), "{output}");
    let output = ensemble.remote(&["remove", "3", "--auth", &ensemble.super_user()], &client).expect_success();
    assert!(output.ends_with("the ensemble has voters 1, 2\n"), "{output}");
    let local = ensemble.tool(&["spread", client[0], client[1]]).unwrap_err();
    assert_eq!(local, "corral-tool: --client-configuration requires --hosts\n");
}
