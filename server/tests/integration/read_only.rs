//! Real ensembles that lose their quorum: the last member serves reads to clients that accept a read-only
//! server, until there is a quorum again.

use corral_net::client::{BlockingClient, ClientError, Session, four_letter_word};
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{ConnectRequest, ErrorCode, Jute, SessionId, Zxid};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::raw::RawClient;
use corral_testkit::{WAIT_MAX, connect, create, eventually, get, set};
use std::io::Read;
use std::time::Duration;

const SESSION: Duration = Duration::from_secs(20);

/// An ensemble with the node `/a`, of which only the first member still runs. It serves read-only clients.
fn without_quorum(settings: &str) -> (Ensemble, Session) {
    let mut ensemble = Ensemble::new(3, 0);
    ensemble.set("readonlymode.enabled=true\n4lw.commands.whitelist=srvr,mntr");
    ensemble.set(settings);
    ensemble.start_all(&CORRAL);
    let mut client = connect(&[ensemble.address(1)]);
    create(&mut client, "/a", b"data").unwrap();
    assert_eq!(word(&ensemble, "isro"), "rw");
    ensemble.kill_members(2..=3);
    ensemble.await_mode(1, "read-only");
    (ensemble, client.session())
}

fn word(ensemble: &Ensemble, word: &str) -> String {
    four_letter_word(ensemble.address(1), word, WAIT_MAX).expect("the server replies")
}

fn reader(ensemble: &Ensemble, session: Session) -> Result<BlockingClient, ClientError> {
    BlockingClient::connect(ensemble.address(1), Session { read_only: true, ..session }, WAIT_MAX)
}

/// The server's reply to this handshake, up to the end of the connection or of the first frame.
fn shake_hands(ensemble: &Ensemble, read_only: Option<bool>, session: &Session) -> Vec<u8> {
    let request = ConnectRequest { read_only, ..session.connect_request() };
    let mut client = RawClient::connect(ensemble.address(1)).unwrap();
    client.send([request.to_vec()]).unwrap();
    let mut reply = Vec::new();
    client.stream.take(4 + 37).read_to_end(&mut reply).unwrap();
    reply
}

fn refused<T: std::fmt::Debug>(result: Result<T, ClientError>) -> Option<ErrorCode> {
    result.expect_err("it is refused").code()
}

/// The second set of settings keeps the clients off the core that runs the replica.
#[test]
fn the_last_member_serves_reads_until_there_is_a_quorum_again() {
    for settings in ["coreThreads=1", "coreThreads=2\nreplica.ownCore=true"] {
        let (mut ensemble, _) = without_quorum(settings);
        let mut client = reader(&ensemble, Session::new(SESSION)).unwrap();
        assert_eq!(get(&mut client, "/a").as_deref(), Some(&b"data"[..]));
        let applied = client.session().last_zxid_seen;
        assert!(applied > Zxid::ZERO);
        assert_eq!(refused(set(&mut client, "/a", b"new")), Some(ErrorCode::NotReadOnly));
        assert_eq!(refused(client.request(&Request::Sync(Some("/")))), Some(ErrorCode::NotReadOnly));

        // Replies come in order, whoever gives them.
        let read = Request::GetData(PathWatch { path: "/a", watch: true });
        let mut replies = Vec::new();
        let requests = [read, Request::Sync(None), read, read, Request::Sync(None), Request::Ping, read];
        client.pipeline(&requests, |index, header, _| replies.push((index, header.zxid, header.error))).unwrap();
        let not_read_only = ErrorCode::NotReadOnly.code();
        let errors = [0, not_read_only, 0, 0, not_read_only, 0, 0];
        let expected: Vec<_> = errors.into_iter().enumerate().map(|(index, error)| (index, applied, error)).collect();
        assert_eq!(replies, expected);

        ensemble.start(2, &CORRAL);
        eventually("the connection is closed", || client.request(&read).err().filter(|error| error.code().is_none()));
        ensemble.await_all();
        assert_eq!(word(&ensemble, "isro"), "rw");
        let local = reader(&ensemble, client.session());
        assert!(
            matches!(local, Err(ClientError::SessionExpired { .. })),
            "its session was only known without a quorum"
        );
        let mut client = connect(&[ensemble.address(1)]);
        set(&mut client, "/a", b"new").unwrap();
        assert_eq!(get(&mut client, "/a").as_deref(), Some(&b"new"[..]));
    }
}

#[test]
fn handshakes_and_words_of_a_read_only_server_are_like_apaches() {
    let (ensemble, real) = without_quorum("");
    let new = Session::new(SESSION);
    for read_only in [None, Some(false)] {
        assert_eq!(shake_hands(&ensemble, read_only, &new), [0; 0], "nothing is sent to a client that wants to write");
    }
    assert_eq!(shake_hands(&ensemble, Some(true), &real), [0; 0], "this session may go on at another server");
    let ahead = Session { last_zxid_seen: Zxid(real.last_zxid_seen.0 + 1000), ..new };
    assert_eq!(shake_hands(&ensemble, Some(true), &ahead), [0; 0], "the client has seen a newer state");
    let reply = shake_hands(&ensemble, Some(true), &new);
    assert_eq!((reply.len(), reply[3], reply[40]), (41, 37, 1), "the last byte says that the server is read-only");
    assert_eq!(reply[8..12], 20_000u32.to_be_bytes());
    let unknown = Session { id: SessionId(0x77), ..new };
    let mut expired = vec![0; 41];
    expired[3] = 37;
    expired[23] = 16;
    expired[40] = 1;
    assert_eq!(shake_hands(&ensemble, Some(true), &unknown), expired);

    assert_eq!(word(&ensemble, "isro"), "ro", "it is allowed without being listed");
    let output = word(&ensemble, "srvr");
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines[1], "READ-ONLY mode; serving only read-only clients");
    assert!(lines.contains(&"Mode: read-only"), "{output}");
    assert!(word(&ensemble, "mntr").contains("\nzk_server_state\tread-only\n"));
}

#[test]
fn a_read_only_session_ends_with_its_timeout_or_when_its_client_closes_it() {
    let (ensemble, _) = without_quorum("");
    let mut client = reader(&ensemble, Session::new(SESSION)).unwrap();
    assert!(matches!(client.request(&Request::CloseSession), Ok(Response::Empty)));
    let again = reader(&ensemble, client.session());
    assert!(matches!(again, Err(ClientError::SessionExpired { .. })));
    let mut silent = reader(&ensemble, Session::new(Duration::from_secs(1))).unwrap();
    let session = silent.session();
    assert!(silent.wait_event().is_err(), "the server closes the connection");
    assert!(matches!(reader(&ensemble, session), Err(ClientError::SessionExpired { .. })));
}

/// Regression: the two held one election after another, and each closed the reader's connection.
#[test]
fn reads_continue_beside_an_empty_replacement() {
    let (mut ensemble, _) = without_quorum("");
    let mut client = reader(&ensemble, Session::new(SESSION)).unwrap();

    ensemble.wipe(2);
    ensemble.start(2, &CORRAL);
    ensemble.await_log(1, "create a file named initialize in the dataDir of server 2");
    assert_eq!(get(&mut client, "/a").unwrap(), b"data");
}
