//! A lock recipe: whoever has created the ephemeral node [`LOCK`] holds the lock, until it deletes the node. After a
//! lost reply, the client reads the node to learn whether it has the lock, as Curator and kazoo do.
//!
//! **Invariant** that is checked: a client that has found that it lacks the lock does not get it from an old request.
//!
//! **Not here**: that two clients never hold it at once (`world`).

use corral_proto::request::{CreateRequest, PathVersion, PathWatch};
use corral_proto::response::Response;
use corral_proto::{AclList, Request, SessionId};

const LOCK: &str = "/lock";

/// What a client knows about the lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LockState {
    #[default]
    Free,
    Held,
    /// A request is in flight, or its reply was lost.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum LockStep {
    Acquire,
    Release,
    /// Reads the node. The flag says that the client knows that it lacks the lock.
    Check(bool),
}

impl LockState {
    /// The next step, for a client that has none in flight.
    pub(super) fn next_step(&mut self, acquires: bool) -> LockStep {
        match std::mem::replace(self, LockState::Unknown) {
            LockState::Free if acquires => LockStep::Acquire,
            LockState::Free => LockStep::Check(true),
            LockState::Held => LockStep::Release,
            LockState::Unknown => LockStep::Check(false),
        }
    }
}

impl LockStep {
    pub(super) fn request(self) -> Request<'static> {
        match self {
            LockStep::Acquire => {
                Request::Create(CreateRequest { path: LOCK, data: None, acl: AclList::OPEN, flags: 1 })
            }
            LockStep::Release => Request::Delete(PathVersion { path: LOCK, version: -1 }),
            LockStep::Check(_) => Request::Exists(PathWatch { path: LOCK, watch: false }),
        }
    }

    /// The state after the reply. `response` is `None` for an error.
    pub(super) fn outcome(self, session: SessionId, response: Option<Response<'_>>) -> LockState {
        match (self, response) {
            (LockStep::Acquire, Some(_)) => LockState::Held,
            (LockStep::Check(is_free), Some(Response::Stat(stat))) if stat.ephemeral_owner == session => {
                assert!(!is_free, "resumption: session {session} has the lock, although its client has given that up");
                LockState::Held
            }
            (LockStep::Release, None) => LockState::Unknown,
            _ => LockState::Free,
        }
    }
}
