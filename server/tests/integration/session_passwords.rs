//! Session secrets: only the owner can resume a session, and rolling restarts change the secret without losing it.

use corral_engine::history::session_secret::SessionSecret;
use corral_machine::clients::session_passwords::SessionPasswords;
use corral_net::client::{BlockingClient, ClientError, Session, four_letter_word};
use corral_proto::{Request, Zxid};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::local_sessions::{WITH_UPGRADE, owner, resume};
use corral_testkit::membership::create_with_flags;
use corral_testkit::operator::{admin, enable_admin};
use corral_testkit::{
    Server, WAIT_MAX, assert_refused, command, connect, eventually, get, http, set, temp_dir, wait_until,
};
use std::net::SocketAddr;

const EPHEMERAL: i32 = 1;
const FIRST: &str = "5e1f0c7a9b3d48e2a6c4f8091b7d3e5a";
const SECOND: &str = "c2a84e6019fd47b3850e9d1a7c6b2f43";

fn secrets(list: &[&str]) -> String {
    format!("sessionPassword.secrets={}", list.join(","))
}

/// The session with the password that anyone can compute from its id.
fn with_public_password(session: Session) -> Session {
    Session { password: SessionPasswords::default().issue(session.id, false), ..session }
}

#[track_caller]
fn assert_rejected(address: SocketAddr, session: Session) {
    let resumed =
        BlockingClient::connect(address, Session { last_zxid_seen: Zxid::ZERO, ..session }, WAIT_MAX).map(drop);
    assert!(matches!(resumed, Err(ClientError::SessionExpired { .. })), "{address}: {resumed:?}");
}

fn await_secret(ensemble: &Ensemble) {
    for address in ensemble.addresses() {
        wait_until("the member issues secret passwords", || {
            let mut client = connect(&[address]);
            let session = client.session();
            client.request(&Request::CloseSession).unwrap();
            session != with_public_password(session)
        });
    }
}

/// Tries wrong passwords on every member. The owner's write would fail if its session had moved.
fn assert_protected(ensemble: &Ensemble, client: &mut BlockingClient) {
    let session = client.session();
    for address in ensemble.addresses() {
        // A learner leaves it to the leader to say that an automatic secret rules this password out.
        assert!(BlockingClient::connect(address, with_public_password(session), WAIT_MAX).is_err());
        assert_rejected(address, Session { password: connect(&[address]).session().password, ..session });
        set(client, "/", b"").unwrap();
    }
}

#[test]
fn a_failed_attempt_on_any_member_does_not_disturb_a_local_or_global_session() {
    let with_masters = "coreThreads=2\nreplica.ownCore=true\nobserverMasterPort=2191";
    for (secrets, settings) in [(secrets(&[FIRST]), "coreThreads=1"), (String::new(), with_masters)] {
        let ensemble = Ensemble::started_in_order(&[&CORRAL; 4], 1, &format!("{secrets}\n{WITH_UPGRADE}\n{settings}"));
        await_secret(&ensemble);

        for at in 1..=4 {
            let local = connect(&[ensemble.address(at)]).session();
            let mut client = resume(&ensemble, at, local).unwrap();
            assert_protected(&ensemble, &mut client);

            let lock = format!("/lock-{at}");
            create_with_flags(&mut client, &lock, EPHEMERAL).unwrap();
            assert_protected(&ensemble, &mut client);

            resume(&ensemble, at % 4 + 1, client.session()).unwrap();
            assert_eq!(owner(&ensemble, at, &lock), Some(local.id));
        }
    }
}

#[test]
fn failed_attempts_do_not_keep_a_session_alive() {
    for settings in [secrets(&[FIRST]), String::new()] {
        expire_despite_attempts(&settings);
    }
}

fn expire_despite_attempts(settings: &str) {
    let ensemble = Ensemble::started(3, 0, settings);
    await_secret(&ensemble);
    let mut client = connect(&[ensemble.address(1)]);
    create_with_flags(&mut client, "/lock", EPHEMERAL).unwrap();
    resume(&ensemble, 1, Session { timeout_ms: 2000, ..client.session() }).unwrap();

    let mut reader = connect(&[ensemble.address(1)]);
    wait_until("the session expires", || {
        for address in ensemble.addresses() {
            assert!(BlockingClient::connect(address, with_public_password(client.session()), WAIT_MAX).is_err());
        }
        get(&mut reader, "/lock").is_none()
    });
}

#[test]
fn a_read_only_session_is_protected() {
    let mut ensemble = Ensemble::started(2, 0, &format!("{}\nreadonlymode.enabled=true", secrets(&[FIRST])));
    ensemble.kill(2);
    wait_until("it has no quorum", || ensemble.mode(1).as_deref() == Some("read-only"));

    let address = ensemble.address(1);
    let session = Session { read_only: true, ..Session::new(WAIT_MAX) };
    let mut client = BlockingClient::connect(address, session, WAIT_MAX).unwrap();
    assert_rejected(address, with_public_password(client.session()));
    assert!(get(&mut client, "/").is_some());
    BlockingClient::connect(address, client.session(), WAIT_MAX).unwrap();
}

/// Resumes a session as soon as the member serves again after a restart or an election.
fn reconnect(address: SocketAddr, session: Session) -> Session {
    eventually("the session is resumed", || match BlockingClient::connect(address, session, WAIT_MAX) {
        Ok(client) => Some(client.session()),
        Err(error @ ClientError::SessionExpired { .. }) => panic!("{error}"),
        Err(_) => None,
    })
}

#[test]
fn rolling_restarts_turn_the_secret_on_rotate_it_and_turn_it_off() {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set(&secrets(&["public"]));
    enable_admin(&ensemble);
    ensemble.start_all(&CORRAL);
    let mut client = connect(&[ensemble.address(1)]);
    create_with_flags(&mut client, "/lock", EPHEMERAL).unwrap();
    let mut session = Session { timeout_ms: 60_000, ..client.session() };

    for id in 1..=3 {
        ensemble.unset(id, &["sessionPassword"]);
        ensemble.restart(id, &CORRAL);
    }
    ensemble.await_all();
    await_secret(&ensemble);
    let count = || http::get(admin(&ensemble, 1), "/metrics").1;
    wait_until("it counts the session", || count().contains("\npublic_password_sessions 1\n"));

    // The reply to the first handshake is lost.
    let public = session;
    reconnect(ensemble.address(3), public);
    let mut client = resume(&ensemble, 2, public).unwrap();
    assert!(get(&mut client, "/lock").is_some());
    wait_until("no session is left", || count().contains("\npublic_password_sessions 0\n"));
    assert_rejected(ensemble.address(ensemble.leader()), public);
    session = client.session();

    for (old, new) in [("public", FIRST), (FIRST, SECOND), (SECOND, "public")] {
        let before = session;
        for list in [&[old, new][..], &[new, old], &[new]] {
            ensemble.set(&secrets(list));
            for id in 1..=3 {
                ensemble.restart(id, &CORRAL);
                // The session moves in both directions between members with the old list and with the new one.
                for address in ensemble.addresses() {
                    session = reconnect(address, session);
                }
            }
        }

        for address in ensemble.addresses() {
            assert_rejected(address, before);
        }
    }

    assert_eq!(session, with_public_password(session));
    assert_eq!(owner(&ensemble, 1, "/lock"), Some(session.id));
}

#[test]
fn a_standalone_server_keeps_its_secret_and_reverts_only_sessions_with_public_passwords() {
    let dir = temp_dir();
    let revert = |settings| command(dir.path(), settings).arg("--revert").output().unwrap();
    let mut server = Server::start(dir.path(), &[]);
    let mut session = server.client().session();
    assert_rejected(server.address, with_public_password(session));
    server.terminate(libc::SIGTERM);
    assert!(String::from_utf8_lossy(&revert(&[]).stderr).contains("--end-sessions"));

    for settings in [&[][..], &["sessionPassword.secrets=public"]] {
        let mut server = Server::start(dir.path(), settings);
        session = reconnect(server.address, session);
        assert_eq!(session == with_public_password(session), !settings.is_empty());
        server.terminate(libc::SIGTERM);
    }
    assert!(!SessionSecret::read(dir.path()).unwrap().unwrap().is_active, "an earlier release may run next");
    assert!(revert(&[]).status.success());
}

#[test]
fn no_output_contains_the_secret() {
    let dir = temp_dir();
    let data = dir.path().join("data");
    let file = dir.path().join("zoo.cfg");
    std::fs::write(&file, secrets(&[SECOND])).unwrap();
    let launch = || {
        let mut command = command(&data, &[&secrets(&[FIRST]), "admin.enableServer=true", "admin.serverPort=0"]);
        command.arg("--config").arg(&file).env("CORRAL_LOG", "debug");
        command
    };

    let checked = String::from_utf8(launch().arg("--check-config").output().unwrap().stdout).unwrap();
    assert!(checked.contains("security: sessionPassword.secrets=(hidden)"), "{checked}");

    let server = Server::run(launch());
    assert!(server.banner.contains("; sessions: only their owners (secrets "), "{}", server.banner);
    assert_rejected(server.address, with_public_password(server.client().session()));
    server.await_log("wrong password for session");

    let mut outputs = vec![checked, server.banner.clone(), server.log_text()];
    for word in ["conf", "envi", "cons", "dump", "mntr"] {
        outputs.push(four_letter_word(server.address, word, WAIT_MAX).unwrap());
    }
    for path in ["/", "/commands/configuration", "/commands/initial_configuration", "/commands/system_properties"] {
        let (status, page) = http::get(server.admin.unwrap(), path);
        assert_eq!(status, 200, "{path}");
        outputs.push(page);
    }

    for output in outputs {
        assert!(!output.contains(FIRST), "{output}");
        assert!(!output.contains(SECOND), "{output}");
    }
}

#[test]
fn an_unusable_list_stops_the_server() {
    let dir = temp_dir();
    assert_refused(dir.path(), &[&secrets(&[])], 1, &["sessionPassword.secrets", "the list is empty"]);
    assert_refused(dir.path(), &[&secrets(&["changeit"])], 1, &["entry 1 has fewer than 32", "openssl rand"]);
}
