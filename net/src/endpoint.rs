//! Where a server listens, whether clients speak TLS with it, and as whom they log in.
//!
//! **Invariant**: with TLS, the certificate is checked against the name that the user gave, not against the address
//! that it has now. Kerberos gets this name, too.
//!
//! **Not here**: what is sent ([`crate::client`]).

use crate::sasl::{Initiator, Initiators, fresh_nonce};
use crate::tls::{ClientConfig, ServerName, Stream};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// What the settings of a client say about its connections.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    /// The certificates for TLS. `None`: it is not used.
    pub tls: Option<Arc<ClientConfig>>,
    /// As whom the client logs in with SASL. `None`: it does not.
    pub login: Option<Arc<ClientLogin>>,
}

/// As whom a client logs in, and where.
#[derive(Clone, Debug)]
pub struct ClientLogin {
    /// The user, or where the tickets are.
    pub initiators: Initiators,
    /// The Kerberos name of the servers, as for [`Initiators::begin`]. `_HOST` stands for the name that was dialled.
    pub server: String,
}

impl ClientSecurity {
    /// How this client connects to a server. `host` is a name or an address, with or without a port. Fails if no
    /// certificate can be for such a name.
    pub fn endpoint(&self, address: SocketAddr, host: &str) -> Result<Endpoint, String> {
        let mut endpoint = match &self.tls {
            Some(config) => Endpoint::with_tls(address, host, config)?,
            None => address.into(),
        };
        if let Some(login) = &self.login {
            let server = login.server.replace("_HOST", name_of(host, address.port()));
            endpoint.login = Some((login.clone(), server));
        }
        Ok(endpoint)
    }
}

/// The name in `host:port` or `[host]:port`.
fn name_of(host: &str, port: u16) -> &str {
    let name = host.strip_suffix(&format!(":{port}")).unwrap_or(host);
    name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name)
}

/// A server's address, and what TLS and SASL need.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub address: SocketAddr,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    login: Option<(Arc<ClientLogin>, String)>,
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Endpoint {
        Endpoint { address, tls: None, login: None }
    }
}

impl From<&Endpoint> for Endpoint {
    fn from(endpoint: &Endpoint) -> Endpoint {
        endpoint.clone()
    }
}

impl Endpoint {
    /// An endpoint with TLS. `host` is a name or an address, with or without a port. Fails if no certificate can be for
    /// such a name.
    pub fn with_tls(address: SocketAddr, host: &str, config: &Arc<ClientConfig>) -> Result<Endpoint, String> {
        let name = ServerName::try_from(name_of(host, address.port()).to_owned());
        let name = name.map_err(|_| "not a valid host name for a TLS certificate".to_owned())?;
        Ok(Endpoint { address, tls: Some((config.clone(), name)), login: None })
    }

    /// Begins a login. `None` if there is nobody to log in as.
    pub(crate) fn login(&self) -> Option<Initiator> {
        self.login.as_ref().map(|(login, server)| login.initiators.begin(server, fresh_nonce()))
    }

    /// Starts to connect without blocking. A failure may be reported only by a later read or write.
    pub fn start(&self) -> io::Result<Stream<mio::net::TcpStream>> {
        let stream = mio::net::TcpStream::connect(self.address)?;
        stream.set_nodelay(true)?;
        match &self.tls {
            Some((config, name)) => Stream::client(stream, config.clone(), name.clone(), false),
            None => Ok(Stream::Plain(stream)),
        }
    }

    /// Connects. `timeout` bounds the time to connect, and that of each later read and write.
    pub(crate) fn open(&self, timeout: Duration) -> io::Result<Stream<TcpStream>> {
        let stream = TcpStream::connect_timeout(&self.address, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        match &self.tls {
            Some((config, name)) => Stream::client(stream, config.clone(), name.clone(), true),
            None => Ok(Stream::Plain(stream)),
        }
    }
}
