//! `corral-tool top` with real servers. `tests/interop/incidents.rs` uses it during incidents.

use corral_proto::Request;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::operator::{assert_expired, enable_admin};
use corral_testkit::output::{Run, run};
use corral_testkit::{Server, connect, create, eventually, get, temp_dir};
use serde_json::Value;
use std::process::Command;

fn top(arguments: &[&str]) -> Run {
    run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).arg("top").args(arguments))
}

#[test]
fn the_members_are_merged_and_their_clients_text_stays_text() {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    ensemble.set_for_member(2, "4lw.commands.whitelist=srvr");
    ensemble.start_all(&CORRAL);
    ensemble.kill(1);
    ensemble.await_all();
    let hosts = [1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",");

    let path = "/\u{1b}[2J\u{202e}\n\u{9b}";
    let [client, _other] = [2, 3].map(|id| {
        let mut client = connect(&[ensemble.address(id)]);
        client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"\x1b]0;bob:secret") }).unwrap();
        get(&mut client, path);
        client
    });

    let report = top(&["--hosts", &hosts]).expect_success();
    assert!(report.starts_with("Clients are served, but server 1 cannot be reached"), "{report}");
    assert!(report.contains("The clients of 2 of 3 members"), "{report}");
    assert!(report.contains(r"/\u{1b}[2J\u{202e}\n"), "{report}");
    assert!(!report.contains(['\u{1b}', '\u{202e}']), "{report:?}");
    let json = top(&["--hosts", &hosts, "--json"]).expect_success();
    assert!(!json.contains(['\u{1b}', '\u{202e}', '\u{9b}']), "{json:?}");
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["load"]["paths"][0]["name"], path);
    assert_eq!(json["load"]["sessions"].as_array().unwrap().len(), 2);

    top(&["--hosts", &hosts, "--fail-if-unhealthy"]).expect_message(1, "server 1 cannot be reached");
    top(&["--hosts", &hosts, "--end-session", &client.session().id.to_string()]).expect_success();
    assert_expired(client);
    top(&["--end-session", "bob"]).expect_message(2, "expected a session id");
    top(&["--hosts", &ensemble.address(1).to_string()]).expect_message(1, "check --hosts");

    ensemble.kill(3);
    let outage = eventually("no member serves", || Some(top(&["--hosts", &hosts])).filter(|run| run.code == Some(1)));
    assert!(outage.out.starts_with("Clients are not served: there is no leader; server 1 cannot be"), "{outage:?}");
}

#[test]
fn the_last_change_of_leader_is_shown_with_its_cause_and_its_pause() {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    ensemble.start_all(&CORRAL);
    let hosts = [1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",");
    ensemble.kill(ensemble.leader());

    let shown = eventually("it is shown", || Some(top(&["--hosts", &hosts]).out).filter(|it| it.contains("changed")));
    assert!(shown.contains("s ago, because the link to the leader was closed. Clients waited for up to "), "{shown}");
}

/// Regression: failed creates were listed as ordinary writes.
#[test]
fn a_row_shows_its_share_of_errors_and_its_main_error() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.client();
    let created = [(); 4].map(|()| create(&mut client, "/lock", b"").is_ok());
    assert_eq!(created, [true, false, false, false]);

    let report = top(&["--hosts", &server.address.to_string(), "--fail-if-unhealthy"]).expect_success();
    let mut from_row = report.lines().skip_while(|line| !line.starts_with("/lock "));
    assert!(from_row.next().unwrap().ends_with(" 75 %"), "{report}");
    assert_eq!(from_row.next(), Some("  main error: NodeExists"), "{report}");
}
