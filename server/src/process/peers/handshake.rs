//! The handshake on a new connection between members: TLS, then SASL authentication.
//!
//! Each handshake runs on its own thread, so it may block. It takes milliseconds of CPU time and as much wall time as the peer
//! needs, up to a timeout. With Kerberos it may also read files and request a ticket. Afterwards, votes and links use the
//! connection like any other.
//!
//! | port | order |
//! |---|---|
//! | election | TLS, the connecting member's id ([`Hello`]), its authentication, votes |
//! | quorum | TLS, the connecting member's authentication, packets |
//!
//! **Not here**: who dials and who accepts ([`super::election`]), the threads for inbound connections
//! ([`super::pending_handshakes`]), certificate verification ([`corral_net::tls`]), limits ([`super::handshake_stream`]).

use super::handshake_stream::{HandshakeStream, invalid};
use super::sasl::PeerSasl;
use super::socket::PeerSocket;
use super::warnings::PeerWarnings;
use crate::config::{Config, MemberTls};
use crate::machine::PeerPort;
use crate::process::auth::certificates::Certificates;
use corral_net::tls::{PeerOptions, ServerName, Stream};
use corral_proto::Jute;
use corral_proto::peer::{Hello, Parsed};
use mio::net::TcpStream;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// How this member greets others, and is greeted.
pub(crate) struct PeerHandshake {
    tls: Option<(MemberTls, Arc<Certificates<PeerOptions>>)>,
    sasl: Option<PeerSasl>,
    /// What this member says first when it connects for votes.
    hello: Vec<u8>,
    /// How long each part of a greeting may take.
    patience: Duration,
    troubles: Arc<PeerWarnings>,
}

impl PeerHandshake {
    /// `certificates` are those for other servers. `None` without TLS.
    ///
    /// # Errors
    /// One line for the operator: a file for SASL cannot be used.
    pub(crate) fn load(
        config: &Config,
        certificates: Option<Arc<Certificates<PeerOptions>>>,
    ) -> Result<PeerHandshake, String> {
        let hello = config.members.as_ref().map_or_else(Vec::new, |members| {
            let address = members.all[&members.me].election_address();
            Hello { sid: members.me, addresses: vec![&address] }.to_vec()
        });
        let tls = config.peer_tls.as_ref().and_then(|tls| tls.members).zip(certificates);
        let (sasl, patience) = (PeerSasl::load(config)?, config.peer_connect_timeout);
        Ok(PeerHandshake { tls, sasl, hello, patience, troubles: Arc::default() })
    }

    /// Returns true if other members log in with Kerberos.
    pub(crate) fn uses_kerberos(&self) -> bool {
        self.sasl.as_ref().is_some_and(PeerSasl::uses_kerberos)
    }

    /// Returns true if a connection that this member has opened must be greeted.
    pub(crate) fn greets(&self) -> bool {
        self.tls.as_ref().is_some_and(|(mode, _)| mode.dials) || self.sasl.as_ref().is_some_and(PeerSasl::dials)
    }

    /// Returns true if a connection that another member has opened must be greeted.
    pub(crate) fn is_greeted(&self) -> bool {
        self.tls.is_some() || self.sasl.is_some()
    }

    /// Greets a member. The connection was opened to a `port` of it at `remote`, an address of `host`.
    ///
    /// # Errors
    /// Why the connection cannot be used. The operator was told if there is something to do about it.
    pub(crate) fn dialed(
        &self,
        socket: TcpStream,
        remote: SocketAddr,
        host: &str,
        port: PeerPort,
    ) -> io::Result<PeerSocket> {
        let _ = socket.set_nodelay(true);
        let mut talk = HandshakeStream::new(socket, self.patience, &|| true);
        let greeted = self.greet(&mut talk, host, port);
        self.finish(talk, remote, greeted.map(|is_introduced| (Vec::new(), is_introduced)))
    }

    /// Returns true if the member has heard who this one is.
    fn greet(&self, talk: &mut HandshakeStream<'_>, host: &str, port: PeerPort) -> io::Result<bool> {
        if let Some((_, certificates)) = self.tls.as_ref().filter(|(mode, _)| mode.dials) {
            let name = ServerName::try_from(host.to_owned());
            let name = name.map_err(|_| invalid(format!("{host:?} is not a valid TLS server name")))?;
            talk.secure(|socket| Stream::client(socket, certificates.config().dials, name, false))?;
        }
        let Some(sasl) = self.sasl.as_ref().filter(|sasl| sasl.dials()) else { return Ok(false) };
        talk.go_on(self.patience);
        let is_introduced = port == PeerPort::Election;
        if is_introduced {
            talk.say(&self.hello)?;
        }
        sasl.prove(talk, host)?;
        Ok(is_introduced)
    }

    /// Greets a member that has connected to this `port`. `is_wanted` says whether anybody still waits for it.
    ///
    /// # Errors
    /// As for [`PeerHandshake::dialed`].
    pub(crate) fn accepted(
        &self,
        socket: TcpStream,
        remote: SocketAddr,
        port: PeerPort,
        is_wanted: &dyn Fn() -> bool,
    ) -> io::Result<PeerSocket> {
        let _ = socket.set_nodelay(true);
        let mut talk = HandshakeStream::new(socket, self.patience, is_wanted);
        let greeted = self.answer(&mut talk, port);
        self.finish(talk, remote, greeted.map(|hello| (hello, false)))
    }

    /// Returns what the member has said about itself before its proof.
    fn answer(&self, talk: &mut HandshakeStream<'_>, port: PeerPort) -> io::Result<Vec<u8>> {
        if let Some((mode, certificates)) = &self.tls {
            talk.go_on(mode.detection);
            let is_tls = talk.begins_tls()?;
            talk.go_on(self.patience);
            if is_tls {
                talk.secure(|socket| Stream::server(socket, certificates.config().accepts))?;
            } else if !mode.takes_plain {
                let todo = "set sslQuorum=true there, or portUnification=true here until all members use TLS";
                return Err(invalid(format!("it does not use TLS; {todo}")));
            }
        }
        let Some(sasl) = &self.sasl else { return Ok(Vec::new()) };
        let hello = if port == PeerPort::Election { hello(talk)? } else { Vec::new() };
        sasl.check(talk)?;
        Ok(hello)
    }

    fn finish(
        &self,
        talk: HandshakeStream<'_>,
        remote: SocketAddr,
        greeted: io::Result<(Vec<u8>, bool)>,
    ) -> io::Result<PeerSocket> {
        match greeted {
            Ok((mut early, is_introduced)) => {
                let (stream, received) = talk.end();
                early.extend(received);
                Ok(PeerSocket::prepared(stream, early, is_introduced, (self.troubles.clone(), remote)))
            }
            Err(error) => {
                match error.kind() {
                    ErrorKind::InvalidData => self.troubles.tell(remote, &error.to_string()),
                    _ => tracing::debug!("the handshake with {remote} was aborted: {error}"),
                }
                talk.part();
                Err(error)
            }
        }
    }
}

/// Waits until a member has said who it is.
fn hello(talk: &mut HandshakeStream<'_>) -> io::Result<Vec<u8>> {
    loop {
        match Hello::parse(talk.received()) {
            Ok(Parsed::Complete(_, size)) => return Ok(talk.take(size)),
            Ok(Parsed::Incomplete) => talk.hear()?,
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}
