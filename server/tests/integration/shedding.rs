//! `shed_connections` of the admin server sends a share of the clients to other members, with their sessions.

use corral_net::client::{BlockingClient, Session, four_letter_word};
use corral_proto::request::{CreateRequest, Request};
use corral_proto::{AclList, ErrorCode};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::http::{Answer, exchange};
use corral_testkit::operator::{self, enable_admin};
use corral_testkit::{Server, WAIT_MAX, create, eventually, temp_dir};
use serde_json::{Value, json};
use std::net::SocketAddr;

fn shed(admin: SocketAddr, header: &str, body: &str) -> Answer {
    let head = format!("POST /commands/shed_connections HTTP/1.1\r\nHost: {admin}\r\n{header}");
    exchange(admin, &format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()))
}

const ANYBODY: &str = "Authorization: ip\r\n";

fn half(admin: SocketAddr) -> (u16, Value) {
    let answer = shed(admin, ANYBODY, r#"{"percentage": 50}"#);
    (answer.status, serde_json::from_slice(&answer.body).expect("the response is JSON"))
}

#[test]
fn clients_go_to_other_members_with_their_sessions() {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    let admins = [1, 2, 3].map(|id| operator::admin(&ensemble, id));
    ensemble.start_all(&CORRAL);
    let crowded = ensemble.address(1);
    let other = ensemble.address(2);
    let connect = |address, session| BlockingClient::connect(address, session, WAIT_MAX).expect("the session lives");
    let mut clients: Vec<BlockingClient> = (0..20).map(|_| connect(crowded, Session::new(WAIT_MAX))).collect();
    for (n, client) in clients.iter_mut().enumerate() {
        let create = CreateRequest { path: &format!("/e{n}"), data: None, acl: AclList::OPEN, flags: 1 };
        client.request(&Request::Create(create)).unwrap();
    }

    let expected =
        json!({"connections_shed": 10, "percentage_requested": 50, "command": "shed_connections", "error": null});
    assert_eq!(half(admins[0]), (200, expected));
    let mut moved = 0;
    for (n, mut client) in clients.into_iter().enumerate() {
        let session = client.session();
        if create(&mut client, &format!("/n{n}"), b"").is_err() {
            moved += 1;
            client = connect(other, session);
        }
        assert_eq!(client.session().id, session.id);
        // Its ephemeral node is still there.
        let again = create(&mut client, &format!("/e{n}"), b"").unwrap_err();
        assert_eq!(again.code(), Some(ErrorCode::NodeExists), "{n}");
    }
    assert_eq!(moved, 10);
    let mntr = four_letter_word(crowded, "mntr", WAIT_MAX).unwrap();
    assert!(mntr.contains("zk_connection_shed_count\t10\n"), "{mntr}");
    assert!(ensemble.log_text(1).contains("closed 10 client connections"), "{}", ensemble.log_text(1));
}

#[test]
fn a_server_alone_keeps_its_clients() {
    let dir = temp_dir();
    let (server, admin) = Server::start_with_admin(dir.path(), &[]);
    let mut client = server.client();
    let (status, reply) = half(admin);
    assert!(status == 409, "{status} {reply}");
    assert!(reply["error"] == "there is no other member for the clients to move to", "{status} {reply}");
    for (header, body, status) in [
        ("", r#"{"percentage": 50}"#, 401),
        ("Authorization: foo bar\r\n", r#"{"percentage": 50}"#, 401),
        (ANYBODY, r#"{"percentage": 200}"#, 400),
        (ANYBODY, "", 400),
        (ANYBODY, r#"{"percentage": 0}"#, 200),
    ] {
        assert_eq!(shed(admin, header, body).status, status, "{header}{body}");
    }
    create(&mut client, "/a", b"").unwrap();
    eventually("nobody was sent away", || (server.metric("zk_connection_shed_count") == 0.0).then_some(()));
}
