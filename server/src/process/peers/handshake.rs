//! The handshake on a new connection between members: TLS, then SASL authentication.
//!
//! Each handshake runs on its own thread, so it may block. It takes milliseconds of CPU time and as much wall time as
//! the peer needs, up to a timeout. With Kerberos it may also read files and request a ticket. Afterwards, the
//! connection carries election notifications or leader-learner traffic, like one that needed no handshake.
//!
//! | port | order |
//! |---|---|
//! | election | TLS, the connecting member's id ([`Hello`]), its authentication, votes |
//! | quorum | TLS, the connecting member's authentication, packets |
//!
//! **Not here**: who dials and who accepts ([`super::election`]), the threads for inbound connections
//! ([`super::pending_handshakes`]), certificate verification ([`corral_net::tls`]), limits
//! ([`super::handshake_stream`]).

use super::handshake_stream::{HandshakeStream, invalid};
use super::sasl::PeerSasl;
use super::socket::PeerSocket;
use super::warnings::PeerWarnings;
use crate::auth::certificates::Certificates;
use crate::config::{Config, MemberTls, Members};
use corral_machine::event_loop::{self, PeerPort};
use corral_net::tls::{PeerOptions, ServerName, Stream};
use corral_proto::peer::{Hello, Parsed};
use mio::net::TcpStream;
use parking_lot::Mutex;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct PeerHandshake {
    /// The TLS mode and the certificates. The mode's `dials` enables TLS on outbound connections (`sslQuorum`), and
    /// `takes_plain` also admits plaintext on inbound ones (`portUnification`).
    tls: Option<(MemberTls, Arc<Certificates<PeerOptions>>)>,
    sasl: Option<PeerSasl>,
    /// The first message that this member sends on an election connection.
    hello: Mutex<Vec<u8>>,
    /// The timeout for each phase of a handshake.
    timeout: Duration,
    warnings: Arc<PeerWarnings>,
}

/// What a completed handshake passes on to the protocol layer.
struct Completed {
    /// The bytes that were already read, and that the protocol layer must still see.
    unread: Vec<u8>,
    is_hello_sent: bool,
}

impl PeerHandshake {
    /// Loads the settings. `certificates` are those for the quorum and election ports, or `None` without TLS.
    pub(crate) fn load(
        config: &Config,
        certificates: Option<Arc<Certificates<PeerOptions>>>,
    ) -> Result<PeerHandshake, String> {
        let hello = Mutex::new(
            config.members.as_ref().map_or_else(Vec::new, |members| event_loop::hello(members.me, &members.own)),
        );
        let tls = config.peer_tls.as_ref().and_then(|tls| tls.members).zip(certificates);
        let sasl = PeerSasl::load(config)?;
        let timeout = config.peer_connect_timeout;
        Ok(PeerHandshake { tls, sasl, hello, timeout, warnings: Arc::default() })
    }

    /// Announces this member's current address from now on.
    pub(crate) fn set_members(&self, members: &Members) {
        *self.hello.lock() = event_loop::hello(members.me, &members.own);
    }

    pub(crate) fn uses_kerberos(&self) -> bool {
        self.sasl.as_ref().is_some_and(PeerSasl::uses_kerberos)
    }

    /// Returns true if a connection that this member has opened needs a handshake.
    pub(crate) fn is_required_outbound(&self) -> bool {
        self.tls.as_ref().is_some_and(|(mode, _)| mode.dials) || self.sasl.as_ref().is_some_and(PeerSasl::dials)
    }

    /// Returns true if a connection that another member has opened needs a handshake.
    pub(crate) fn is_required_inbound(&self) -> bool {
        self.tls.is_some() || self.sasl.is_some()
    }

    /// Runs the outbound handshake with a member. The connection was opened to a `port` of it at `remote`, an address
    /// of `host`. A failure has been logged as a warning if the operator can fix its cause.
    pub(crate) fn dialed(
        &self,
        socket: TcpStream,
        remote: SocketAddr,
        host: &str,
        port: PeerPort,
    ) -> io::Result<PeerSocket> {
        let _ = socket.set_nodelay(true);
        let mut stream = HandshakeStream::new(socket, self.timeout, &|| true);
        let result = self.initiate(&mut stream, host, port);
        self.finish(stream, remote, result.map(|is_hello_sent| Completed { unread: Vec::new(), is_hello_sent }))
    }

    /// Runs the client side of TLS and SASL, each only if it is enabled for outbound connections, which `mode.dials`
    /// and `sasl.dials()` report. Returns true if this member's [`Hello`] has been sent.
    fn initiate(&self, stream: &mut HandshakeStream<'_>, host: &str, port: PeerPort) -> io::Result<bool> {
        if let Some((mode, certificates)) = &self.tls
            && mode.dials
        {
            let name = ServerName::try_from(host.to_owned());
            let name = name.map_err(|_| invalid(format!("{host:?} is not a valid TLS server name")))?;
            // This `dials` is not a flag, but the rustls `ClientConfig` for outbound connections.
            stream.upgrade_to_tls(|socket| Stream::client(socket, certificates.config().dials, name, false))?;
        }

        let Some(sasl) = self.sasl.as_ref().filter(|sasl| sasl.dials()) else { return Ok(false) };
        stream.reset_deadline(self.timeout);
        let is_hello_sent = port == PeerPort::Election;
        if is_hello_sent {
            let hello = self.hello.lock().clone();
            stream.send(&hello)?;
        }
        sasl.authenticate_as_client(stream, host)?;
        Ok(is_hello_sent)
    }

    /// Runs the handshake with a member that has connected to this `port`. It is cancelled when `is_wanted` returns
    /// false. Failures are logged as in [`PeerHandshake::dialed`].
    pub(crate) fn accepted(
        &self,
        socket: TcpStream,
        remote: SocketAddr,
        port: PeerPort,
        is_wanted: &dyn Fn() -> bool,
    ) -> io::Result<PeerSocket> {
        let _ = socket.set_nodelay(true);
        let mut stream = HandshakeStream::new(socket, self.timeout, is_wanted);
        let result = self.answer(&mut stream, port);
        self.finish(stream, remote, result.map(|hello| Completed { unread: hello, is_hello_sent: false }))
    }

    /// Runs the server side of TLS and SASL. The `accepts` field of the TLS configuration is its server half. Returns
    /// the [`Hello`] that the member sent before it authenticated, if any.
    fn answer(&self, stream: &mut HandshakeStream<'_>, port: PeerPort) -> io::Result<Vec<u8>> {
        if let Some((mode, certificates)) = &self.tls {
            // The first bytes show whether the peer uses TLS. They must arrive within
            // `handshakeDetectionTimeoutMillis`.
            stream.reset_deadline(mode.detection);
            let is_tls = stream.begins_tls()?;
            stream.reset_deadline(self.timeout);
            if is_tls {
                stream.upgrade_to_tls(|socket| Stream::server(socket, certificates.config().accepts))?;
            } else if !mode.takes_plain {
                let advice = "set sslQuorum=true there, or portUnification=true here until all members use TLS";
                return Err(invalid(format!("it does not use TLS; {advice}")));
            }
        }

        let Some(sasl) = &self.sasl else { return Ok(Vec::new()) };
        let hello = if port == PeerPort::Election { hello(stream)? } else { Vec::new() };
        sasl.authenticate_as_server(stream)?;
        Ok(hello)
    }

    /// Converts the stream into a peer socket, or closes it if the handshake failed.
    fn finish(
        &self,
        stream: HandshakeStream<'_>,
        remote: SocketAddr,
        result: io::Result<Completed>,
    ) -> io::Result<PeerSocket> {
        match result {
            Ok(Completed { mut unread, is_hello_sent }) => {
                let (transport, received) = stream.end();
                unread.extend(received);
                Ok(PeerSocket::after_handshake(transport, unread, is_hello_sent, self.warnings.clone(), remote))
            }
            Err(error) => {
                match error.kind() {
                    ErrorKind::InvalidData => self.warnings.warn(remote, &error),
                    _ => tracing::debug!("the handshake with {remote} was aborted: {error}"),
                }
                stream.close_gracefully();
                Err(error)
            }
        }
    }
}

/// Waits for the peer's [`Hello`] and returns its bytes.
fn hello(stream: &mut HandshakeStream<'_>) -> io::Result<Vec<u8>> {
    loop {
        match Hello::parse(stream.received()) {
            Ok(Parsed::Complete(_, size)) => return Ok(stream.take(size)),
            Ok(Parsed::Incomplete) => stream.receive()?,
            Err(error) => return Err(io::Error::other(error)),
        }
    }
}
