//! Read-only service: a member without a quorum serves reads from its last tree (`readonlymode.enabled`).
//!
//! The service begins when the member has been without a quorum for some time, and ends when a synchronization
//! begins. An election does not end it, because the winner may never get a quorum. It is for clients that accept a
//! read-only server. They get sessions that only this member knows, and that end with the service. Writes and `sync`
//! are refused, and nothing is logged.
//!
//! **Invariants**: the tree does not change during the service. All connections are closed at the beginning and
//! at the end. The packet that begins a synchronization waits until the workers have been told of the end. So no
//! session sees the tree go back (R2).
//!
//! A tree that is known to be wrong or incomplete is not served. But a restart forgets whether the end of the log was
//! committed.
//!
//! **Not here**: the transitions ([`super::service`]), handshakes and reads ([`crate::clients::worker`]).

use corral_proto::Zxid;
use corral_zab::ZabPeer;
use std::time::Duration;

enum State {
    /// The service does not begin: it is not enabled, clients must not see this tree, or it has begun already.
    Off,
    /// It begins at this time, unless a synchronization begins before.
    From(Duration),
    /// A synchronization has ended it. It begins again if that fails.
    Ended,
    /// A synchronization has begun first. If that fails, it begins at this time.
    Postponed(Duration),
}

pub(super) struct ReadOnlyTimer {
    /// How long the member must be without a quorum. `None` if the service is not enabled.
    delay: Option<Duration>,
    state: State,
}

impl ReadOnlyTimer {
    /// The timer of a member that has just started. A standalone server never lacks a quorum.
    pub(super) fn new(delay: Option<Duration>, zab: &ZabPeer, now: Duration) -> ReadOnlyTimer {
        let mut timer = ReadOnlyTimer { delay, state: State::Off };
        if !zab.options().is_standalone {
            timer.schedule(zab, now);
        }
        timer
    }

    /// This member has no quorum from now on. Its tree is the one that it has served or restored.
    pub(super) fn schedule(&mut self, zab: &ZabPeer, now: Duration) {
        let has_history = zab.epochs().current > 0 || zab.epochs().last > Zxid::ZERO;
        let may_serve = has_history && !zab.is_lost() && !zab.has_diverged();
        self.state = match self.delay {
            Some(delay) if may_serve => State::From(now + delay),
            _ => State::Off,
        };
    }

    /// Keeps the service off until it is scheduled again.
    pub(super) fn disable(&mut self) {
        self.state = State::Off;
    }

    /// The time at which the service begins. `None` if this member is synchronizing or serves, or if it does not begin.
    pub(super) fn deadline(&self, zab: &ZabPeer) -> Option<Duration> {
        match self.state {
            State::From(at) if !zab.serves() => Some(at),
            _ => None,
        }
    }

    /// Returns true once, when the deadline has passed and the service must begin.
    #[must_use]
    pub(super) fn fires(&mut self, zab: &ZabPeer, now: Duration) -> bool {
        let is_due = self.deadline(zab).is_some_and(|at| at <= now);
        if is_due {
            tracing::warn!("there is no quorum: only clients that accept a read-only server are served");
            self.state = State::Off;
        }
        is_due
    }

    /// A synchronization begins. It ends the service if that `has_begun`, and postpones it otherwise.
    pub(super) fn suspend(&mut self, has_begun: bool) {
        if has_begun {
            self.state = State::Ended;
        } else if let State::From(at) = self.state {
            self.state = State::Postponed(at);
        }
    }

    /// This member has left its role before it has served.
    pub(super) fn resume(&mut self, now: Duration) {
        match self.state {
            State::Ended => self.state = State::From(now),
            State::Postponed(at) => self.state = State::From(at),
            State::Off | State::From(_) => {}
        }
    }
}
