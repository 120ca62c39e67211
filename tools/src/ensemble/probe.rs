//! Sessions with single members, to see whether they have caught up and to send a reconfiguration.
//!
//! Only `srvr` and ordinary requests are used, so this works with any whitelist and without the admin server.
//!
//! **Not here**: what follows from the answers ([`super::change`]).

use super::view::View;
use crate::discovery::host::at_any_endpoint;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_net::{ClientSecurity, Endpoint};
use corral_proto::request::{PathWatch, ReconfigRequest, Request};
use corral_proto::response::Response;
use corral_proto::{ServerId, SessionId};
use corral_zab::Configuration;
use std::time::Duration;

/// Timeout of a request. A member that needs longer for a `sync` has not caught up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONFIG: &str = "/zookeeper/config";

/// How the tool connects to members.
pub(super) struct Access {
    pub(super) security: ClientSecurity,
    /// `user:password` for the scheme `digest`.
    pub(super) auth: Option<String>,
}

/// A server that has applied everything that its leader had committed when it was queried.
pub(super) struct Synchronized {
    /// `leader`, `follower` or `observer`.
    pub(super) mode: String,
    pub(super) configuration: Configuration,
    session: SessionId,
}

impl Synchronized {
    /// The lowest byte of its server id, with which the ids of its sessions begin.
    pub(super) fn id_byte(&self) -> u8 {
        self.session.0.to_be_bytes()[0]
    }

    /// Returns true if it may be the server with this id.
    pub(super) fn has_id(&self, id: ServerId) -> bool {
        self.id_byte() == id.0 as u8
    }
}

impl Access {
    /// Queries the server at `address` for its role, and for its configuration after a `sync`. The error says why it is
    /// not synchronized, as a phrase that follows its name.
    pub(super) fn probe(&self, address: &str) -> Result<Synchronized, String> {
        let (mode, mut client) = self.connect(address)?;
        let text = sync_and_read_config(&mut client).map_err(|error| format!("does not complete a sync: {error}"))?;
        let session = client.session().id;
        // Otherwise the session expires.
        let _ = client.close();

        let configuration = Configuration::parse(&text).map_err(|error| format!("has an invalid {CONFIG}: {error}"))?;
        Ok(Synchronized { mode, configuration, session })
    }

    /// Sends a reconfiguration through the server at `address`. The inner error is that of the request. The error says
    /// why nothing was sent, as a phrase that follows the server's name.
    pub(super) fn reconfigure(
        &self,
        address: &str,
        request: ReconfigRequest<'_>,
    ) -> Result<Result<(), ClientError>, String> {
        let (_, mut client) = self.connect(address)?;
        let reply = client.request(&Request::Reconfig(request)).map(drop);
        if matches!(reply, Ok(()) | Err(ClientError::Refused { .. })) {
            let _ = client.close();
        }
        Ok(reply)
    }

    /// Opens a session with a server that serves as a part of an ensemble. Also returns its mode.
    fn connect(&self, address: &str) -> Result<(String, BlockingClient), String> {
        at_any_endpoint(address, &self.security, |endpoint| {
            let view = View::query(endpoint)?;
            let client = self.open_session(endpoint).map_err(|error| format!("does not open a session: {error}"))?;
            Ok((view.mode, client))
        })
    }

    fn open_session(&self, endpoint: &Endpoint) -> Result<BlockingClient, ClientError> {
        let mut client = BlockingClient::connect(endpoint, Session::new(REQUEST_TIMEOUT * 2), REQUEST_TIMEOUT)?;
        if let Some(auth) = &self.auth {
            client.request(&Request::Auth { scheme: Some("digest"), auth: Some(auth.as_bytes()) })?;
        }
        Ok(client)
    }
}

fn sync_and_read_config(client: &mut BlockingClient) -> Result<String, ClientError> {
    client.request(&Request::Sync(Some(CONFIG)))?;
    match client.request(&Request::GetData(PathWatch { path: CONFIG, watch: false }))? {
        Response::Data(Some(text), _) => Ok(String::from_utf8_lossy(text).into_owned()),
        _ => Ok(String::new()),
    }
}
