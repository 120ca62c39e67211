//! GSSAPI (RFC 4752): a client authenticates with a Kerberos ticket. SASL encryption is not offered; use TLS instead.
//!
//! | who | token |
//! |---|---|
//! | client | its ticket |
//! | server | only if the client requests it: proof that it has read the ticket. The client answers with an empty token |
//! | server | signed: what it offers, which is no encryption |
//! | client | signed: that it agrees |
//!
//! The signature of the server proves that it has the key to the ticket, so our own clients do not request the other
//! proof.
//!
//! **Invariant**: the peer's messages are accepted only with a valid signature.
//!
//! **Not here**: tickets, keys and clocks, which are the library's ([`library`]).

mod library;

use super::login::Login;
use super::{Refused, SaslError, Step};
use library::{Context, Credentials, Library, Name};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// No encryption, and messages of up to 64 KiB, which nobody uses.
const OFFER: [u8; 4] = [1, 1, 0, 0];
/// No encryption.
const CHOICE: [u8; 4] = [1, 0, 0, 0];
/// Upper bound for a token, in bytes. A ticket that lists all groups of a user in Active Directory has up to 48,000.
const TOKEN_MAX: usize = 64 << 10;

/// The keys of an accepting side.
#[derive(Clone)]
pub(super) struct KeyTab {
    library: Library,
    keys: Arc<Credentials>,
    principal: Arc<str>,
    default_realm: Arc<str>,
}

impl fmt::Debug for KeyTab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyTab").field(&self.principal).finish()
    }
}

impl fmt::Display for KeyTab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.principal)
    }
}

/// The path of a key tab or a ticket cache. Java takes it with and without `FILE:`.
fn path<'a>(login: &'a Login, option: &str) -> Option<&'a str> {
    let path = login.option(option)?;
    Some(path.strip_prefix("file:").unwrap_or(path))
}

impl KeyTab {
    pub(super) fn new(login: &Login, replay_cache: Option<&Path>) -> Result<KeyTab, SaslError> {
        let library = Library::load().map_err(|why| login.error(why))?;
        let principal = login.option("principal").ok_or_else(|| {
            login.error("there is no principal; add principal=\"zookeeper/HOST@REALM\" with the name of this host")
        })?;
        let failed = |why: String| login.error(format!("{principal}: {why}"));
        let name = library.name(principal, false).map_err(failed)?;

        let mut store = Vec::new();
        if let Some(key_tab) = path(login, "keyTab") {
            store.push(("keytab", key_tab));
        }
        let cache = replay_cache.map(|path| format!("file2:{}", path.display()));
        let mut with_cache = store.clone();
        if let Some(cache) = &cache {
            with_cache.push(("rcache", cache));
        }

        // Releases before 1.18 do not have this kind of cache.
        let keys = library
            .credentials(Some(&name), true, &with_cache)
            .or_else(|_| library.credentials(Some(&name), true, &store));
        let keys = keys.map_err(failed)?;

        let principal = name.text().map_err(failed)?;
        let realm = |name: &str| name.rsplit_once('@').map(|(_, realm)| realm.to_owned());
        // A name without a realm gets the default one. Without any, that of this server will do.
        let default_realm =
            library.name("nobody", false).and_then(|name| name.text()).ok().and_then(|name| realm(&name));
        let default_realm = default_realm.or_else(|| realm(&principal)).unwrap_or_default().into();
        Ok(KeyTab { library, keys: Arc::new(keys), principal: principal.into(), default_realm })
    }

    pub(super) fn default_realm(&self) -> &str {
        &self.default_realm
    }

    pub(super) fn begin(&self) -> Acceptor {
        Acceptor { keys: self.keys.clone(), context: self.library.context(), phase: Phase::Tickets, client: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Tokens of Kerberos itself.
    Tickets,
    /// The client has the proof that it has requested.
    Proved,
    /// Both sides know each other, and agree that they need no encryption.
    Agreeing,
    Done,
    Failed,
}

/// The accepting side of one connection.
#[derive(Debug)]
pub(super) struct Acceptor {
    keys: Arc<Credentials>,
    context: Context,
    phase: Phase,
    client: Option<String>,
}

fn check_length(token: &[u8]) -> Result<(), Refused> {
    match token.len() {
        0..=TOKEN_MAX => Ok(()),
        len => Err(Refused::new(format!("a token of {len} bytes is too long for Kerberos"))),
    }
}

impl Acceptor {
    pub(super) fn step(&mut self, token: &[u8]) -> Result<Step, Refused> {
        check_length(token)?;

        let phase = std::mem::replace(&mut self.phase, Phase::Failed);
        let (next, step) = match phase {
            Phase::Tickets if token.is_empty() => {
                return Err(Refused::new("it sent no Kerberos ticket; password authentication is not enabled here"));
            }
            Phase::Tickets => self.take_ticket(token)?,
            Phase::Proved => self.offer()?,
            Phase::Agreeing => {
                let choice = self.context.verify(token).map_err(Refused::new)?;
                if choice.len() < CHOICE.len() || choice[0] != CHOICE[0] {
                    return Err(Refused::new("it requires SASL encryption, which is not supported; use TLS"));
                }
                let name = self.client.take().ok_or_else(|| Refused::new("its ticket has no principal name"))?;
                (Phase::Done, Step::Done { reply: None, name })
            }
            Phase::Done | Phase::Failed => {
                return Err(Refused::new("it sent a token after authentication had finished"));
            }
        };
        self.phase = next;
        Ok(step)
    }

    fn take_ticket(&mut self, token: &[u8]) -> Result<(Phase, Step), Refused> {
        let (progress, client) = self.context.accept(&self.keys, token).map_err(Refused::new)?;
        if !progress.is_complete {
            return Ok((Phase::Tickets, Step::Continue(progress.token)));
        }

        self.client = client.map(|client| client.text()).transpose().map_err(Refused::new)?;
        if progress.token.is_empty() {
            return self.offer();
        }
        Ok((Phase::Proved, Step::Continue(progress.token)))
    }

    fn offer(&mut self) -> Result<(Phase, Step), Refused> {
        let offer = self.context.sign(&OFFER).map_err(Refused::new)?;
        Ok((Phase::Agreeing, Step::Continue(offer)))
    }
}

/// Where a dialling side has its tickets from.
#[derive(Clone, Debug)]
pub(super) struct Tickets {
    library: Library,
    principal: Option<String>,
    /// Files, by the library's words for them.
    store: Vec<(&'static str, String)>,
}

impl Tickets {
    pub(super) fn new(login: &Login) -> Result<Tickets, SaslError> {
        let library = Library::load().map_err(|why| login.error(why))?;
        let principal = login.option("principal").map(str::to_owned);

        let mut store = Vec::new();
        if login.flag("useKeyTab") {
            let owner = principal
                .as_deref()
                .ok_or_else(|| login.error("useKeyTab needs a principal; add principal=\"NAME@REALM\""))?;
            if let Some(key_tab) = path(login, "keyTab") {
                store.push(("client_keytab", key_tab.to_owned()));
            }
            if !login.flag("useTicketCache") {
                // A missing key shows now, and not at the first connection. The KDC is not contacted.
                if let Some(key_tab) = path(login, "keyTab") {
                    let keys = library
                        .name(owner, false)
                        .and_then(|name| library.credentials(Some(&name), true, &[("keytab", key_tab)]));
                    keys.map_err(|why| login.error(format!("{owner}: {why}")))?;
                }
                // The library renews what it has there. Nobody else's tickets are touched.
                store.push(("ccache", format!("MEMORY:corral-{owner}")));
            }
        }
        if login.flag("useTicketCache")
            && let Some(cache) = path(login, "ticketCache")
        {
            store.push(("ccache", cache.to_owned()));
        }

        Ok(Tickets { library, principal, store })
    }

    pub(super) fn begin(&self, server: &str) -> Initiator {
        let context = self.library.context();
        Initiator { tickets: self.clone(), server: server.to_owned(), found: None, context, phase: Phase::Tickets }
    }

    /// The tickets, and the name of the server.
    fn find(&self, server: &str) -> Result<(Credentials, Name), String> {
        let owner = self.principal.as_deref().map(|owner| self.library.name(owner, false)).transpose()?;
        let store: Vec<(&str, &str)> = self.store.iter().map(|(key, value)| (*key, value.as_str())).collect();
        let tickets = self.library.credentials(owner.as_ref(), false, &store)?;

        let name = match server.split_once('/') {
            Some((service, host)) if !server.contains('@') => self.library.name(&format!("{service}@{host}"), true)?,
            _ => self.library.name(server.trim_end_matches('@'), false)?,
        };
        Ok((tickets, name))
    }
}

/// The dialling side of one connection.
pub(super) struct Initiator {
    tickets: Tickets,
    server: String,
    found: Option<(Credentials, Name)>,
    context: Context,
    phase: Phase,
}

impl fmt::Debug for Initiator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Initiator").field(&self.server).field(&self.phase).finish()
    }
}

impl Initiator {
    pub(super) fn first(&mut self) -> Result<Vec<u8>, Refused> {
        let failed = |why: String| Refused::new(format!("Kerberos: {why}"));
        self.found = Some(self.tickets.find(&self.server).map_err(failed)?);
        self.initiate(&[])
    }

    fn initiate(&mut self, token: &[u8]) -> Result<Vec<u8>, Refused> {
        let (tickets, server) = self.found.as_ref().ok_or_else(|| Refused::new("the login has not begun"))?;
        let progress = self.context.initiate(tickets, server, token);
        let progress = progress.map_err(|why| Refused::new(format!("Kerberos: {}: {why}", self.server)))?;
        self.phase = if progress.is_complete { Phase::Agreeing } else { Phase::Tickets };
        Ok(progress.token)
    }

    pub(super) fn step(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, Refused> {
        check_length(token)?;
        match std::mem::replace(&mut self.phase, Phase::Failed) {
            Phase::Tickets => self.initiate(token).map(Some),
            Phase::Agreeing => {
                let failed = |why: String| Refused::new(format!("cannot verify the server's identity: {why}"));
                let offer = self.context.verify(token).map_err(failed)?;
                if offer.len() != OFFER.len() || offer[0] & CHOICE[0] == 0 {
                    return Err(Refused::new("the server requires SASL encryption, which is not supported; use TLS"));
                }
                let choice = self.context.sign(&CHOICE).map_err(failed)?;
                self.phase = Phase::Done;
                Ok(Some(choice))
            }
            Phase::Proved | Phase::Done | Phase::Failed => {
                Err(Refused::new("the server sent a token after authentication had finished"))
            }
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }
}
