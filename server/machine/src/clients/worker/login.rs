//! Authentication of clients with SASL and `auth`, and the handling of clients that do not authenticate.
//!
//! A login takes several requests. DIGEST-MD5 steps run inline. Kerberos steps read and write files, so they run on
//! another thread ([`LoginStep`]).
//!
//! **Invariants**: each connection has its own login state; requests that follow a step wait for it to finish, so
//! replies stay in order; a connection has at most one step in progress.
//!
//! **Not here**: tokens ([`corral_net::sasl`]), credentials and what an identity may do ([`crate::requests::acl`]).

use super::WorkerOptions;
use super::conn::{Login, Phase};
use super::connections::Connections;
use super::incoming::Incoming;
use crate::options::Scheme;
use crate::requests::identity::Identities;
use crate::requests::refusal::Refusal;
use crate::requests::session::ConnId;
use corral_net::sasl::{Acceptor, Acceptors, NameRules, Nonce, Refused, Step};
use corral_proto::response::Response;
use corral_proto::{ErrorCode, OpCode, ReplyHeader, Request, Xid, Zxid};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;

/// How clients log in with SASL.
#[derive(Clone, Debug)]
pub struct LoginOptions {
    pub acceptors: Acceptors,
    /// How Kerberos principals become names.
    pub rules: Arc<NameRules>,
    /// A client whose login fails goes on without the identity (`allowSaslFailedClients`).
    pub tolerates_failures: bool,
    /// The steps read and write files, so another thread does them.
    pub may_block: bool,
    /// Nobody outside can guess it. The nonces of all logins follow from it.
    pub nonce_key: Nonce,
}

impl LoginOptions {
    /// The nonce of login number `number` at a core.
    fn nonce(&self, core: u16, number: u64) -> Nonce {
        let mut hash = Sha256::new();
        hash.update(self.nonce_key);
        hash.update(core.to_be_bytes());
        hash.update(number.to_be_bytes());
        *hash.finalize().first_chunk().expect("the hash is longer")
    }
}

#[derive(Default)]
pub(super) struct Logins {
    count: u64,
    /// The steps that another thread has to do.
    steps: Vec<LoginStep>,
}

impl Logins {
    /// Begins a login with a new nonce.
    fn begin(&mut self, options: &LoginOptions, core: u16) -> Box<Acceptor> {
        self.count += 1;
        let nonce = options.nonce(core, self.count);
        Box::new(options.acceptors.begin(nonce))
    }

    pub(super) fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    pub(super) fn take_steps(&mut self) -> Vec<LoginStep> {
        std::mem::take(&mut self.steps)
    }
}

/// A step of a login that reads files.
#[derive(Debug)]
pub struct LoginStep {
    conn: ConnId,
    acceptor: Box<Acceptor>,
    token: Vec<u8>,
}

#[derive(Debug)]
pub struct LoginStepDone {
    conn: ConnId,
    acceptor: Box<Acceptor>,
    outcome: Result<Step, Refused>,
}

impl LoginStepDone {
    pub(super) fn conn(&self) -> ConnId {
        self.conn
    }
}

impl LoginStep {
    pub fn core(&self) -> usize {
        self.conn.core.into()
    }

    pub fn run(self) -> LoginStepDone {
        let LoginStep { conn, mut acceptor, token } = self;
        let outcome = acceptor.step(&token);
        LoginStepDone { conn, acceptor, outcome }
    }
}

/// One request that authenticates its client or is refused for lack of authentication, and the state that it affects.
pub(super) struct AuthExchange<'a> {
    pub(super) options: &'a WorkerOptions,
    pub(super) conns: &'a mut Connections,
    pub(super) logins: &'a mut Logins,
    pub(super) slot: u32,
    pub(super) xid: Xid,
    pub(super) since: Duration,
    pub(super) now: Duration,
}

impl AuthExchange<'_> {
    pub(super) fn authenticate(&mut self, request: Incoming<'_>) {
        let Ok(Request::Auth { scheme, auth }) = Request::decode(OpCode::Auth, request.body()) else {
            return self.conns.hang_up(self.slot);
        };
        let scheme = scheme.unwrap_or_default();

        let conn = &mut self.conns[self.slot];
        let Some(identities) = self.options.access.authenticate(&conn.identities, scheme, auth) else {
            // Any password gives a digest identity.
            if scheme == Scheme::Digest.name() && auth.is_some() && self.options.access.digest.is_some() {
                self.conns.record_refusal(self.slot, Refusal::TooManyIdentities);
            } else {
                let client = &conn.identities;
                tracing::warn!(
                    "a client at {client} is refused: it cannot authenticate with the scheme \"{scheme:.40}\""
                );
            }
            return self.reject(OpCode::Auth, ErrorCode::AuthFailed);
        };
        self.grant(identities);

        let header = ReplyHeader { xid: self.xid, zxid: Zxid::ZERO, error: 0 };
        self.conns.answer(self.now, self.since, self.slot, OpCode::Auth, header, &Response::Empty);
    }

    /// Handles a request with a token.
    pub(super) fn log_in(&mut self, request: Incoming<'_>) {
        let Ok(Request::Sasl(token)) = Request::decode(OpCode::Sasl, request.body()) else {
            return self.conns.hang_up(self.slot);
        };
        let Some(options) = &self.options.login else {
            // Without a token there is no next step. Apache's servers without SASL reply the same, and clients go on
            // without SASL.
            return self.answer_login(None);
        };
        let Some(token) = token else { return self.conns.hang_up(self.slot) };

        let conn = &mut self.conns[self.slot];
        let mut acceptor = match std::mem::take(&mut conn.login) {
            Login::None => self.logins.begin(options, self.options.core),
            Login::Begun(Some(acceptor)) => acceptor,
            Login::Begun(None) | Login::Over => {
                return self.refuse_login("it has already logged in");
            }
        };

        if !options.may_block {
            let outcome = acceptor.step(token);
            return self.end_step(acceptor, outcome);
        }

        let id = conn.id(self.options.core, self.slot);
        self.logins.steps.push(LoginStep { conn: id, acceptor, token: token.to_vec() });
        conn.login = Login::Begun(None);
        self.conns.defer(self.slot, request, self.since);
    }

    /// Answers the request whose step another thread has executed.
    pub(super) fn resume_login(&mut self, done: LoginStepDone) {
        self.end_step(done.acceptor, done.outcome);
    }

    fn end_step(&mut self, acceptor: Box<Acceptor>, outcome: Result<Step, Refused>) {
        let conn = &mut self.conns[self.slot];
        match outcome {
            Ok(Step::Continue(token)) => {
                conn.login = Login::Begun(Some(acceptor));
                self.answer_login(Some(&token));
            }
            Ok(Step::Done { reply, name }) => {
                let options = self.options.login.as_ref().expect("there are logins only with options");
                let user = options.rules.name(&name, options.acceptors.default_realm());
                let Some(who) = self.options.access.log_in(&conn.identities, &user) else {
                    self.conns.record_refusal(self.slot, Refusal::TooManyIdentities);
                    return self.refuse_login("it has too many identities");
                };

                conn.login = Login::Over;
                self.grant(who);
                self.answer_login(reply.as_deref());
            }
            Err(why) => self.refuse_login(&why.to_string()),
        }
    }

    fn grant(&mut self, identities: Identities) {
        let conn = &mut self.conns[self.slot];
        if conn.identities != identities {
            conn.withheld.on_new_identity();
            conn.identities = identities;
        }
    }

    fn answer_login(&mut self, token: Option<&[u8]>) {
        let header = ReplyHeader { xid: self.xid, zxid: Zxid::ZERO, error: 0 };
        self.conns.answer(self.now, self.since, self.slot, OpCode::Sasl, header, &Response::Sasl(token));
    }

    fn refuse_login(&mut self, why: &str) {
        let conn = &mut self.conns[self.slot];
        tracing::warn!("a client at {} cannot log in: {why:.300}", conn.identities);
        conn.login = Login::None;

        let is_enforced = self.options.access.enforced.contains(&Scheme::Sasl);
        if self.options.login.as_ref().is_some_and(|options| options.tolerates_failures) && !is_enforced {
            self.conns.counters_mut().auth_failures += 1;
            return self.answer_login(None);
        }

        let error = if is_enforced { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
        self.reject(OpCode::Sasl, error);
    }

    /// Refuses a request because of missing or failed authentication. The connection is closed after the
    /// reply; the session lives on.
    pub(super) fn reject(&mut self, op: OpCode, error: ErrorCode) {
        self.conns.counters_mut().auth_failures += 1;
        let header = ReplyHeader { xid: self.xid, zxid: Zxid::ZERO, error: error.code() };
        // The Java client reads the token before it looks at the error.
        let body = if op == OpCode::Sasl { Response::Sasl(None) } else { Response::Empty };
        self.conns.answer(self.now, self.since, self.slot, op, header, &body);

        let conn = &mut self.conns[self.slot];
        conn.phase = Phase::Closing;
        conn.has_final_reply = true;
    }
}
