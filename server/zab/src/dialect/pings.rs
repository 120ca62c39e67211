//! What Corral adds to heartbeats, and the *notices*: pings that are no heartbeats, and only carry something.
//!
//! **Invariant**: a notice is sent only to a peer that has shown on that link that it understands it, because ZooKeeper
//! would take it for a heartbeat.
//!
//! **Not here**: the notices about server ids ([`super::identity`]).

use super::fields::{
    CONDITIONAL_STAMP, CONFIRMATION, EXCLUDES_ZOOKEEPER, KEEPALIVE, LAST_SEEN, OPERATOR_NOTICE, PASSED_ON,
    PUBLIC_PASSWORD, RECEIVED, REPORT, SERVE_FROM, SESSION_MOVED, SLOW, STAMP, SUCCESSOR, SUCCESSOR_TIMEOUT,
    SUSPICION_TIMEOUT, TAKES_NOTICES, UNHEARD, ZOOKEEPER_OBSERVER, parse_number,
};
use crate::message::Message;
use corral_proto::{ServerId, SessionId, Zxid};
use std::time::Duration;

/// What a heartbeat carries. A learner's `ACK` of an epoch has a stamp, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    /// From a learner: its clock. From a leader: the newest of these.
    pub stamp: Option<Duration>,
    /// From a learner: it understands [`Message::operator_notice`].
    pub takes_notices: bool,
    /// From a leader: a newer stamp, which counts once the learner has applied this proposal.
    pub conditional_stamp: Option<(Zxid, Duration)>,
    /// From a leader: the silence after which the learner suspects it. Zero turns the early election off.
    pub suspicion_timeout: Option<Duration>,
    /// From a leader: for how long it has received nothing on this link, if that is long.
    pub unheard: Option<Duration>,
    /// See [`super::DriverState::excludes_zookeeper`].
    pub excludes_zookeeper: bool,
}

impl Heartbeat {
    pub fn attach(self, ping: Message) -> Message {
        let (proposal, conditional_stamp) = self.conditional_stamp.unzip();
        ping.with_number(STAMP, self.stamp)
            .with_flag(TAKES_NOTICES, self.takes_notices)
            .with_number(CONDITIONAL_STAMP, conditional_stamp)
            .with_number(SERVE_FROM, proposal)
            .with_number(SUSPICION_TIMEOUT, self.suspicion_timeout)
            .with_number(UNHEARD, self.unheard)
            .with_flag(EXCLUDES_ZOOKEEPER, self.excludes_zookeeper)
    }

    pub fn of(ping: &Message) -> Heartbeat {
        let mut heartbeat = Heartbeat::default();
        let mut proposal = None;
        let mut conditional_stamp = None;
        for (name, value) in ping.fields() {
            match name {
                STAMP => heartbeat.stamp = parse_number(value),
                TAKES_NOTICES => heartbeat.takes_notices = true,
                SERVE_FROM => proposal = parse_number(value),
                CONDITIONAL_STAMP => conditional_stamp = parse_number(value),
                SUSPICION_TIMEOUT => heartbeat.suspicion_timeout = parse_number(value),
                UNHEARD => heartbeat.unheard = parse_number(value),
                EXCLUDES_ZOOKEEPER => heartbeat.excludes_zookeeper = true,
                _ => {}
            }
        }
        Heartbeat { conditional_stamp: proposal.zip(conditional_stamp), ..heartbeat }
    }
}

/// Flow control. Each heartbeat carries a receipt, and a notice may carry one in between.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// How many bytes the sender has read from this link, and how many of them it has passed on.
    pub received: u64,
    pub passed_on: u64,
    /// The sender's disk or CPU would slow the link down.
    pub is_slow: bool,
}

impl Receipt {
    pub fn attach(self, ping: Message) -> Message {
        ping.with_number(RECEIVED, Some(self.received))
            .with_number(PASSED_ON, Some(self.passed_on))
            .with_flag(SLOW, self.is_slow)
    }

    pub fn of(ping: &Message) -> Option<Receipt> {
        let (received, passed_on) = (ping.number(RECEIVED)?, ping.number(PASSED_ON)?);
        Some(Receipt { received, passed_on, is_slow: ping.flag(SLOW) })
    }
}

/// The notice that names the next leader. A follower names itself to request or accept the leadership, and its leader
/// to decline it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Designation {
    pub successor: ServerId,
    /// From a leader: for how long the learner waits for that member.
    pub timeout: Option<Duration>,
}

impl Designation {
    pub fn to_message(self) -> Message {
        Message::NOTICE
            .with_number(SUCCESSOR, Some(self.successor.0 as u64))
            .with_number(SUCCESSOR_TIMEOUT, self.timeout)
    }

    pub fn of(message: &Message) -> Option<Designation> {
        if !message.is_notice() {
            return None;
        }
        let successor = ServerId(message.number::<u64>(SUCCESSOR)? as i64);
        Some(Designation { successor, timeout: message.number(SUCCESSOR_TIMEOUT) })
    }
}

/// A notice about sessions, which the drivers exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionNotice {
    /// From a learner: its report of active sessions ends with this packet, and needs a confirmation.
    Report,
    /// From a leader: the oldest report is confirmed, once this zxid is applied.
    Confirmation(Zxid),
    /// From an observer master to an observer: this session has left it.
    Moved(SessionId),
    /// From an observer master to its leader: one of its observers is ZooKeeper.
    ZooKeeperObserver,
}

impl SessionNotice {
    pub fn to_message(self) -> Message {
        self.attach(Message::NOTICE)
    }

    pub fn attach(self, notice: Message) -> Message {
        match self {
            SessionNotice::Report => notice.with_flag(REPORT, true),
            SessionNotice::Confirmation(barrier) => notice.with_number(CONFIRMATION, Some(barrier)),
            SessionNotice::Moved(session) => notice.with_number(SESSION_MOVED, Some(session.0 as u64)),
            SessionNotice::ZooKeeperObserver => notice.with_flag(ZOOKEEPER_OBSERVER, true),
        }
    }

    pub fn of(message: &Message) -> Option<SessionNotice> {
        if !message.is_notice() {
            None
        } else if message.flag(REPORT) {
            Some(SessionNotice::Report)
        } else if message.flag(ZOOKEEPER_OBSERVER) {
            Some(SessionNotice::ZooKeeperObserver)
        } else if let Some(session) = message.number::<u64>(SESSION_MOVED) {
            Some(SessionNotice::Moved(SessionId(session as i64)))
        } else {
            message.number(CONFIRMATION).map(SessionNotice::Confirmation)
        }
    }
}

impl Message {
    /// Marks a notice as a leader's sign of life during a synchronization, or `LEADERINFO` as the promise of those.
    pub(crate) fn with_keepalive(self) -> Message {
        self.with_flag(KEEPALIVE, true)
    }

    pub(crate) fn has_keepalive(&self) -> bool {
        self.flag(KEEPALIVE)
    }

    /// A notice with a text that the drivers exchange for the sake of operators.
    pub fn for_operators(text: &str) -> Message {
        Message::NOTICE.with_field(OPERATOR_NOTICE, text)
    }

    pub fn operator_notice(&self) -> Option<&str> {
        if self.is_notice() { self.field(OPERATOR_NOTICE) } else { None }
    }

    /// A `REVALIDATE` with the newest zxid that the client has seen.
    pub fn with_last_seen(self, seen: Zxid) -> Message {
        self.with_number(LAST_SEEN, Some(seen))
    }

    /// A `REVALIDATE` of a client whose password is valid only if its session has never had a secret one.
    pub fn with_public_password(self, is_public: bool) -> Message {
        self.with_flag(PUBLIC_PASSWORD, is_public)
    }

    pub fn has_public_password(&self) -> bool {
        self.flag(PUBLIC_PASSWORD)
    }

    /// Zero if the learner is ZooKeeper.
    pub fn last_seen(&self) -> Zxid {
        self.number(LAST_SEEN).unwrap_or(Zxid::ZERO)
    }
}
