//! What an operator does with the admin servers of an ensemble.

use crate::ensemble::Ensemble;
use crate::http::{exchange, get};
use crate::{WAIT_MAX, connect, create_many, eventually};
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::{Request, SessionId};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// The admin server of a member, after [`enable_admin`].
pub fn admin(ensemble: &Ensemble, id: usize) -> SocketAddr {
    SocketAddr::new(ensemble.address(id).ip(), 8080)
}

pub fn enable_admin(ensemble: &Ensemble) {
    for id in 1..=ensemble.count() {
        ensemble
            .set_for_member(id, &format!("admin.enableServer=true\nadmin.serverAddress={}", admin(ensemble, id).ip()));
    }
}

/// The response to a command that needs no identity.
pub fn query(admin: SocketAddr, command: &str) -> Value {
    let (_, body) = get(admin, &format!("/commands/{command}"));
    serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body:.500}"))
}

/// Sends a command about a session, and returns the HTTP status.
pub fn order(admin: SocketAddr, command: &str, authorization: &str, session: SessionId) -> u16 {
    let body = json!({ "session": session.to_string() }).to_string();
    let head = format!("POST /commands/{command} HTTP/1.1\r\nAuthorization: {authorization}\r\n");
    exchange(admin, &format!("{head}Content-Length: {}\r\n\r\n{body}", body.len())).status
}

pub fn await_disconnection(client: &mut BlockingClient) {
    eventually("the client is disconnected", || client.request(&Request::Ping).err());
}

pub fn assert_expired(mut client: BlockingClient) {
    await_disconnection(&mut client);
    let resumed = BlockingClient::connect(client.address(), client.session(), WAIT_MAX).map(drop);
    assert!(matches!(resumed, Err(ClientError::SessionExpired { .. })), "{resumed:?}");
}

/// Checks that member `through` can end the session of a client of each member, and that this releases its lock.
pub fn check_that_sessions_end(ensemble: &Ensemble, through: usize) {
    for owner in ensemble.running() {
        let mut client = connect(&[ensemble.address(owner)]);
        create_many(&mut client, &["/lock".to_owned()], 1);
        assert_eq!(
            order(admin(ensemble, through), "end_session", "ip", client.session().id),
            200,
            "{owner} through {through}"
        );
        assert_expired(client);
    }
}
