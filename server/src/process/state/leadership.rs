//! Carries out `transfer_leadership`, `ydld` and `rqld`. These functions block, so they run in a lane.
//!
//! **Invariant**: each command is logged and audited, whatever its result.
//!
//! **Not here**: the replies, and what counts as success ([`crate::admin::leadership`]).

use super::ServerState;
use super::core_calls::CalledCore;
use crate::admin::leadership::{LeaderView, Moved, NotMoved, word_reply};
use crate::config::FourLetterWords;
use corral_machine::requests::audit;
use corral_machine::requests::identity::Identities;
use corral_proto::{ServerId, SessionId};
use std::net::IpAddr;
use std::time::Duration;

/// How long the admin command waits for its result. A transfer that fails usually says so within a tick.
const RESULT_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Moves the leadership to `target`, or else to the best other voter, and waits for the result.
pub(crate) fn transfer(
    shared: &ServerState,
    target: Option<ServerId>,
    operator: &Identities,
    remote: IpAddr,
) -> Result<Moved, NotMoved> {
    let result = transfer_and_wait(shared, target);

    let command = format!("the admin command transfer_leadership from {remote}");
    match result {
        Ok(Moved { from, to }) if from == to => tracing::info!("{command} has no effect: server {to} leads already"),
        Ok(Moved { to, .. }) => tracing::info!("{command} has succeeded: server {to} leads"),
        Err(why) => tracing::info!("{command} has failed: {why}"),
    }
    audit(shared, operator, result.is_ok());
    result
}

fn transfer_and_wait(shared: &ServerState, wanted: Option<ServerId>) -> Result<Moved, NotMoved> {
    let planned = on_serving_member(shared, move |core, _, leader| {
        if wanted == Some(leader) {
            return Ok(Moved { from: leader, to: leader });
        }
        let target = core.transfer_leadership(wanted).map_err(|error| NotMoved::Refused { error, leader })?;
        Ok(Moved { from: leader, to: target })
    })?;
    if planned.from == planned.to {
        return Ok(planned);
    }

    let deadline = shared.uptime() + RESULT_WITHIN;
    while shared.uptime() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        let Ok(Some(view)) = shared.on_core(0, |core| core.leader_view()) else { break };
        if let Some(result) = view.result(planned.to) {
            return result;
        }
    }
    Err(NotMoved::Unconfirmed(planned.to))
}

/// Begins what `ydld` or `rqld` asks for, and returns the reply. As in Keeper, the reply does not wait for the result,
/// and a member that has the requested role already replies as if it had sent the request.
pub(super) fn answer_word(shared: &ServerState, word: &str, remote: IpAddr) -> String {
    let (request, result) = if word == FourLetterWords::YIELD_LEADERSHIP {
        ("yield leadership request", on_serving_member(shared, yield_leadership))
    } else {
        ("leadership request", on_serving_member(shared, request_leadership))
    };

    match result {
        Ok(()) => tracing::info!("the four-letter word {word} from {remote} is accepted"),
        Err(why) => tracing::info!("the four-letter word {word} from {remote} has failed: {why}"),
    }
    audit(shared, &Identities::from_address(remote), result.is_ok());
    word_reply(request, result)
}

fn yield_leadership(core: &mut dyn CalledCore, me: ServerId, leader: ServerId) -> Result<(), NotMoved> {
    if me == leader {
        core.transfer_leadership(None).map_err(|error| NotMoved::Refused { error, leader })?;
    }
    Ok(())
}

fn request_leadership(core: &mut dyn CalledCore, me: ServerId, leader: ServerId) -> Result<(), NotMoved> {
    if me == leader || core.request_leadership() { Ok(()) } else { Err(NotMoved::CannotRequest) }
}

/// Runs `call` on `core-0`, with the ids of this member and of its leader.
fn on_serving_member<R: Send + 'static>(
    shared: &ServerState,
    call: impl FnOnce(&mut dyn CalledCore, ServerId, ServerId) -> Result<R, NotMoved> + Send + 'static,
) -> Result<R, NotMoved> {
    let result = shared.on_core(0, |core| {
        let LeaderView { me, leader, .. } = core.leader_view().ok_or(NotMoved::Standalone)?;
        call(core, me, leader.ok_or(NotMoved::NotServing)?)
    });
    result.unwrap_or(Err(NotMoved::Unresponsive))
}

/// Writes a command to the audit log, if that is enabled. The command belongs to no session.
pub(crate) fn audit(shared: &ServerState, operator: &Identities, is_done: bool) {
    let access = &shared.config.access;
    if access.audited_by.is_some() {
        audit::log_intervention(access, operator, "transferLeadership", SessionId(0), is_done);
    }
}
