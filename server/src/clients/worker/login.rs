//! Authentication of clients with SASL and `auth`, and the handling of clients that do not authenticate.
//!
//! A login takes several requests. DIGEST-MD5 steps run inline. Kerberos steps read and write files, so they run on
//! another thread ([`LoginStep`]).
//!
//! **Invariants**: each connection has its own login state; requests that follow a step wait for it to finish, so
//! replies stay in order; a connection has at most one step in progress.
//!
//! **Not here**: tokens ([`corral_net::sasl`]), credentials and what an identity may do ([`crate::requests::acl`]).

use super::Worker;
use super::conn::{Login, Phase};
use super::incoming::Incoming;
use crate::options::Scheme;
use crate::requests::identity::Identities;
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
    /// Who is accepted.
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

/// The logins of one worker. No two of them have the same nonce.
#[derive(Default)]
pub(super) struct Logins {
    /// How many logins have begun.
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
}

/// A step of a login that reads files.
#[derive(Debug)]
pub struct LoginStep {
    conn: ConnId,
    acceptor: Box<Acceptor>,
    token: Vec<u8>,
}

/// The result of a step.
#[derive(Debug)]
pub struct LoginStepDone {
    conn: ConnId,
    acceptor: Box<Acceptor>,
    outcome: Result<Step, Refused>,
}

impl LoginStep {
    /// The core whose worker waits for the result.
    pub fn core(&self) -> usize {
        self.conn.core.into()
    }

    /// Does the step.
    pub fn run(self) -> LoginStepDone {
        let LoginStep { conn, mut acceptor, token } = self;
        let outcome = acceptor.step(&token);
        LoginStepDone { conn, acceptor, outcome }
    }
}

/// A client's address, and the subject of its certificate, for the log.
pub(super) fn describe(who: &Identities) -> String {
    let id = |scheme: Scheme| who.list().iter().find(|(name, _)| *name == scheme.name()).map(|(_, id)| id);
    let address = id(Scheme::Ip).unwrap_or_default();
    match id(Scheme::X509) {
        Some(subject) => format!("{address} ({subject:.200})"),
        None => address.to_owned(),
    }
}

impl Worker {
    /// Handles an `auth` request.
    pub(super) fn authenticate(&mut self, now: Duration, since: Duration, slot: u32, request: Incoming<'_>) {
        let Ok(Request::Auth { scheme, auth }) = Request::decode(OpCode::Auth, request.body()) else {
            return self.hang_up(slot);
        };
        let scheme = scheme.unwrap_or_default();

        let conn = &mut self.conns[slot as usize];
        let Some(identities) = self.options.access.authenticate(&conn.identities, scheme, auth) else {
            let client = describe(&conn.identities);
            tracing::warn!("a client at {client} is refused: it cannot authenticate with the scheme \"{scheme:.40}\"");
            return self.reject_unauthenticated(now, since, slot, OpCode::Auth, request.xid, ErrorCode::AuthFailed);
        };
        conn.identities = identities;

        let header = ReplyHeader { xid: request.xid, zxid: Zxid::ZERO, error: 0 };
        self.answer(now, since, slot, OpCode::Auth, header, &Response::Empty);
    }

    /// Handles a request with a token.
    pub(super) fn log_in(&mut self, now: Duration, since: Duration, slot: u32, request: Incoming<'_>) {
        let Ok(Request::Sasl(token)) = Request::decode(OpCode::Sasl, request.body()) else { return self.hang_up(slot) };
        let xid = request.xid;
        let Some(options) = &self.options.login else {
            // Without a token there is no next step. Apache's servers without SASL reply the same, and clients go on
            // without SASL.
            return self.answer_login(now, since, slot, xid, None);
        };
        let Some(token) = token else { return self.hang_up(slot) };

        let conn = &mut self.conns[slot as usize];
        let mut acceptor = match std::mem::take(&mut conn.login) {
            Login::None => self.logins.begin(options, self.options.core),
            Login::Begun(Some(acceptor)) => acceptor,
            Login::Begun(None) | Login::Over => {
                return self.refuse_login(now, since, slot, xid, "it has already logged in");
            }
        };

        if !options.may_block {
            let outcome = acceptor.step(token);
            return self.end_step(now, since, slot, xid, acceptor, outcome);
        }

        let id = ConnId { core: self.options.core, slot, generation: conn.generation };
        self.logins.steps.push(LoginStep { conn: id, acceptor, token: token.to_vec() });
        conn.login = Login::Begun(None);
        self.defer(slot, request, since);
    }

    /// The steps that another thread has to do.
    pub fn take_login_steps(&mut self) -> Vec<LoginStep> {
        std::mem::take(&mut self.logins.steps)
    }

    /// Returns true if there are such steps.
    pub fn has_login_steps(&self) -> bool {
        !self.logins.steps.is_empty()
    }

    /// Another thread has done a step. Requests that waited for it continue with the next [`Worker::retry`].
    pub fn login_step_done(&mut self, now: Duration, done: LoginStepDone) {
        let Some(slot) = self.slot(done.conn) else { return };
        if let Some((xid, since)) = self.end_deferral(slot) {
            self.end_step(now, since, slot, xid, done.acceptor, done.outcome);
        }
    }

    fn end_step(
        &mut self,
        now: Duration,
        since: Duration,
        slot: u32,
        xid: Xid,
        acceptor: Box<Acceptor>,
        outcome: Result<Step, Refused>,
    ) {
        let conn = &mut self.conns[slot as usize];
        match outcome {
            Ok(Step::Continue(token)) => {
                conn.login = Login::Begun(Some(acceptor));
                self.answer_login(now, since, slot, xid, Some(&token));
            }
            Ok(Step::Done { reply, name }) => {
                let options = self.options.login.as_ref().expect("there are logins only with options");
                let user = options.rules.name(&name, options.acceptors.default_realm());
                let Some(who) = self.options.access.log_in(&conn.identities, &user) else {
                    return self.refuse_login(now, since, slot, xid, "it has too many identities");
                };

                conn.identities = who;
                conn.login = Login::Over;
                self.answer_login(now, since, slot, xid, reply.as_deref());
            }
            Err(why) => self.refuse_login(now, since, slot, xid, &why.to_string()),
        }
    }

    fn answer_login(&mut self, now: Duration, since: Duration, slot: u32, xid: Xid, token: Option<&[u8]>) {
        let header = ReplyHeader { xid, zxid: Zxid::ZERO, error: 0 };
        self.answer(now, since, slot, OpCode::Sasl, header, &Response::Sasl(token));
    }

    fn refuse_login(&mut self, now: Duration, since: Duration, slot: u32, xid: Xid, why: &str) {
        let conn = &mut self.conns[slot as usize];
        tracing::warn!("a client at {} cannot log in: {why:.300}", describe(&conn.identities));
        conn.login = Login::None;

        let is_enforced = self.options.access.enforced.contains(&Scheme::Sasl);
        if self.options.login.as_ref().is_some_and(|options| options.tolerates_failures) && !is_enforced {
            self.counters.auth_failures += 1;
            return self.answer_login(now, since, slot, xid, None);
        }

        let error = if is_enforced { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
        self.reject_unauthenticated(now, since, slot, OpCode::Sasl, xid, error);
    }

    /// Refuses a request because of missing or failed authentication. The connection is closed after the
    /// reply; the session lives on.
    pub(super) fn reject_unauthenticated(
        &mut self,
        now: Duration,
        since: Duration,
        slot: u32,
        op: OpCode,
        xid: Xid,
        error: ErrorCode,
    ) {
        self.counters.auth_failures += 1;
        let header = ReplyHeader { xid, zxid: Zxid::ZERO, error: error.code() };
        // The Java client reads the token before it looks at the error.
        let body = if op == OpCode::Sasl { Response::Sasl(None) } else { Response::Empty };
        self.answer(now, since, slot, op, header, &body);
        self.conns[slot as usize].phase = Phase::Closing;
    }
}
