//! Carries out `end_session` and `close_connection`, and waits for the result.
//!
//! **Invariants**: success is reported only when a member has confirmed it, or the tree shows it. Each command is
//! logged.

use crate::admin::http::Response;
use crate::admin::protected::Protected;
use crate::process::state::ServerState;
use corral_machine::replica::Intervention;
use corral_machine::requests::audit;
use corral_machine::requests::identity::Identities;
use corral_proto::SessionId;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// An order is repeated, because it is lost if the leader changes.
const ATTEMPTS: u32 = 3;
const POLLS_PER_ATTEMPT: u32 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const UNKNOWN: &str = "the session is unknown; it has ended, or is a local one of a ZooKeeper server";
const NOT_ENDED: &str = "the leader has not ended the session within 3 s; repeat the command, on the member that the \
                         client is connected to";
const NOT_CLOSED: &str = "no member has confirmed that it had the connection; if some run ZooKeeper or an earlier \
                          release, send the command to the member that the client is connected to";

enum Outcome {
    Done,
    NotServing,
    UnknownSession,
    Unconfirmed,
}

/// An authorized command.
pub(super) struct Order {
    pub(super) what: Intervention,
    pub(super) session: SessionId,
    pub(super) operator: Identities,
    pub(super) remote: IpAddr,
}

impl Order {
    /// This blocks for up to some seconds.
    pub(super) fn execute(&self, shared: &ServerState) -> Response {
        let command = Protected::Intervene(self.what);
        let outcome = self.outcome(shared);
        let is_done = matches!(outcome, Ok(Outcome::Done));
        let result = if is_done { "has succeeded" } else { "was not confirmed" };
        tracing::info!(
            "the admin command {} from {} for session {} {result}",
            command.name(),
            self.remote,
            self.session
        );
        audit(shared, self.what, &self.operator, self.session, is_done);

        match (outcome, self.what) {
            (Ok(Outcome::Done), _) => command.done(self.session),
            (Ok(Outcome::NotServing), _) => Response { status: "503 Service Unavailable", ..command.not_serving() },
            (Ok(Outcome::UnknownSession), _) => command.failed("404 Not Found", UNKNOWN),
            (Ok(Outcome::Unconfirmed), Intervention::EndSession) => command.failed("504 Gateway Timeout", NOT_ENDED),
            (Ok(Outcome::Unconfirmed), Intervention::CloseConnection) => {
                command.failed("504 Gateway Timeout", NOT_CLOSED)
            }
            (Err(error), _) => command.failed("503 Service Unavailable", &error.to_string()),
        }
    }

    fn outcome(&self, shared: &ServerState) -> io::Result<Outcome> {
        let Order { what, session, .. } = *self;
        if shared.wait_for_report()?.replica().mode().is_none() {
            return Ok(Outcome::NotServing);
        }

        let mut was_global = false;
        for poll in 0..ATTEMPTS * POLLS_PER_ATTEMPT {
            let (is_global, is_confirmed) = shared.on_core(0, move |core| {
                if poll == 0 || poll % POLLS_PER_ATTEMPT == 0 && !core.is_intervention_confirmed() {
                    core.intervene(what, session);
                }
                (core.has_global_session(session), core.is_intervention_confirmed())
            })?;

            if is_confirmed || was_global && is_global == Some(false) {
                return Ok(Outcome::Done);
            }
            was_global |= is_global == Some(true);
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(if was_global { Outcome::Unconfirmed } else { Outcome::UnknownSession })
    }
}

/// Writes a command to the audit log, if that is enabled.
pub(super) fn audit(
    shared: &ServerState,
    what: Intervention,
    operator: &Identities,
    session: SessionId,
    is_done: bool,
) {
    let access = &shared.config.access;
    let operation = match what {
        Intervention::EndSession => "endSession",
        Intervention::CloseConnection => "closeConnection",
    };
    if access.audited_by.is_some() {
        audit::log_intervention(access, operator, operation, session, is_done);
    }
}
