//! SASL authentication of clients and other members, with a password or a Kerberos ticket.
//!
//! A [`Jaas`] file has a section for each role of a process, a [`Login`]. At the start it becomes [`Acceptors`] or
//! [`Initiators`]. These have what all connections share. Each connection then has an [`Acceptor`] or an [`Initiator`]
//! of its own, which takes the tokens of the other side and returns those to send:
//!
//! ```text
//! let jaas = Jaas::parse(path, &text, &|_| None)?;
//! let acceptors = Acceptors::new(jaas.section("QuorumServer")?, Names::MEMBERS, None)?; // at the start
//! let mut acceptor = acceptors.begin(fresh_nonce()); // for each connection
//! match acceptor.step(&token)? { Step::Continue(reply) => …, Step::Done { reply, name } => … }
//! ```
//!
//! The module that a section names decides between the two mechanisms, DIGEST-MD5 and GSSAPI (Kerberos). They are not
//! negotiated.
//!
//! **Invariants**: no state is shared between connections, except what the file says; nothing here has a clock or a
//! socket, and random numbers are passed in; no message contains a password or a token.
//!
//! **Not here**: the packets that carry the tokens, and what a name may do.

mod auth_to_local;
mod digest;
mod gssapi;
mod jaas;
mod login;
mod nonce;

pub use auth_to_local::{NameRules, is_principal};
pub use digest::directives;
pub use jaas::Jaas;
pub use login::Login;
pub use nonce::{Nonce, fresh_nonce};

use std::fmt;
use std::path::Path;

/// Why SASL cannot work as configured: one line with the place, the reason and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SaslError(String);

/// Why the other side was refused, or refuses: one line for the log. The other side is not told.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refused(String);

impl Refused {
    fn new(why: impl fmt::Display) -> Refused {
        Refused(why.to_string())
    }
}

/// What both sides of DIGEST-MD5 have to agree on. Kerberos needs none of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Names {
    pub protocol: &'static str,
    pub realm: &'static str,
}

impl Names {
    /// Between clients and servers.
    pub const CLIENTS: Names = Names { protocol: "zookeeper", realm: "zk-sasl-md5" };
    /// Between the members of an ensemble.
    pub const MEMBERS: Names = Names { protocol: "zookeeper-quorum", realm: "zk-quorum-sasl-md5" };
}

/// What the accepting side does after a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// It sends this token and waits for the next one.
    Continue(Vec<u8>),
    /// The other side has proved who it is.
    Done {
        /// The last token for it. With Kerberos there is none.
        reply: Option<Vec<u8>>,
        /// The user, or the whole Kerberos principal.
        name: String,
    },
}

/// The accepting side of a process. It makes an [`Acceptor`] for each connection.
#[derive(Clone, Debug)]
pub struct Acceptors(Mechanism<digest::Users, gssapi::KeyTab>);

/// The dialling side of a process. It makes an [`Initiator`] for each connection.
#[derive(Clone, Debug)]
pub struct Initiators(Mechanism<digest::User, gssapi::Tickets>);

/// The accepting side of one exchange.
#[derive(Debug)]
pub struct Acceptor(Mechanism<digest::Acceptor, gssapi::Acceptor>);

/// The dialling side of one exchange.
#[derive(Debug)]
pub struct Initiator(Mechanism<digest::Initiator, gssapi::Initiator>);

#[derive(Clone, Debug)]
enum Mechanism<D, G> {
    Digest(D),
    Kerberos(G),
}

impl Acceptors {
    /// Prepares to accept those whom the section allows. With Kerberos this loads the library and reads the key tab.
    ///
    /// Kerberos remembers the tickets that it has seen in the file `cache`, which it opens at each login, not now.
    /// `None` leaves the choice to the library.
    pub fn new(login: &Login, names: Names, cache: Option<&Path>) -> Result<Acceptors, SaslError> {
        let mechanism = if login.is_kerberos()? {
            Mechanism::Kerberos(gssapi::KeyTab::new(login, cache)?)
        } else {
            Mechanism::Digest(digest::Users::new(login, names)?)
        };
        Ok(Acceptors(mechanism))
    }

    /// Begins an exchange. The nonce must be new and not to be guessed ([`fresh_nonce`]).
    pub fn begin(&self, nonce: Nonce) -> Acceptor {
        Acceptor(match &self.0 {
            Mechanism::Digest(users) => Mechanism::Digest(users.begin(nonce)),
            Mechanism::Kerberos(key_tab) => Mechanism::Kerberos(key_tab.begin()),
        })
    }

    /// Returns true if the steps read and write files, as with Kerberos. They must not run on a thread that serves.
    pub fn uses_files(&self) -> bool {
        matches!(self.0, Mechanism::Kerberos(_))
    }

    /// The realm of names that have none, as the Kerberos library is configured. Empty without Kerberos.
    pub fn default_realm(&self) -> &str {
        match &self.0 {
            Mechanism::Digest(_) => "",
            Mechanism::Kerberos(key_tab) => key_tab.default_realm(),
        }
    }
}

/// The mechanism and who is accepted, for the operator.
impl fmt::Display for Acceptors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Mechanism::Digest(users) => write!(f, "DIGEST-MD5, {users}"),
            Mechanism::Kerberos(key_tab) => write!(f, "Kerberos, {key_tab}"),
        }
    }
}

impl Acceptor {
    /// Takes the next token of the other side. After [`Step::Done`] and after an error, every further token is refused.
    pub fn step(&mut self, token: &[u8]) -> Result<Step, Refused> {
        match &mut self.0 {
            Mechanism::Digest(acceptor) => acceptor.step(token),
            Mechanism::Kerberos(acceptor) => acceptor.step(token),
        }
    }
}

impl Initiators {
    /// Prepares to log in as the section says. With Kerberos this loads the library.
    pub fn new(login: &Login, names: Names) -> Result<Initiators, SaslError> {
        let mechanism = if login.is_kerberos()? {
            Mechanism::Kerberos(gssapi::Tickets::new(login)?)
        } else {
            Mechanism::Digest(digest::User::new(login, names)?)
        };
        Ok(Initiators(mechanism))
    }

    /// Begins an exchange. The nonce must be new ([`fresh_nonce`]).
    ///
    /// `server` is the Kerberos name of the other side: `service/host`, for which the library finds the realm and, if
    /// it is configured so, the canonical name of the host; or `service/host@REALM`, which stays as it is. An empty
    /// realm is the default one. DIGEST-MD5 needs no name.
    ///
    /// With Kerberos, [`Initiator::first`] may ask the KDC for a ticket, and wait for it.
    pub fn begin(&self, server: &str, nonce: Nonce) -> Initiator {
        Initiator(match &self.0 {
            Mechanism::Digest(user) => Mechanism::Digest(user.begin(nonce)),
            Mechanism::Kerberos(tickets) => Mechanism::Kerberos(tickets.begin(server)),
        })
    }
}

impl Initiator {
    /// The first token to send. With DIGEST-MD5 it is empty. With Kerberos, it fails if there is no ticket.
    pub fn first(&mut self) -> Result<Vec<u8>, Refused> {
        match &mut self.0 {
            Mechanism::Digest(_) => Ok(Vec::new()),
            Mechanism::Kerberos(initiator) => initiator.first(),
        }
    }

    /// Takes a token of the accepting side, and returns the next one to send. `None`: there is nothing more to send.
    /// Fails if the other side speaks another mechanism, or has not proved that it knows the password.
    pub fn step(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, Refused> {
        match &mut self.0 {
            Mechanism::Digest(initiator) => initiator.step(token),
            Mechanism::Kerberos(initiator) => initiator.step(token),
        }
    }

    /// Returns true if the accepting side has proved who it is. Only then its word that this side is accepted counts.
    pub fn is_done(&self) -> bool {
        match &self.0 {
            Mechanism::Digest(initiator) => initiator.is_done(),
            Mechanism::Kerberos(initiator) => initiator.is_done(),
        }
    }
}
