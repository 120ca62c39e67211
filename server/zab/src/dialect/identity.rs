//! How credentials travel over a link.
//!
//! **Invariant**: a [`Notice`] is sent only to a peer that has shown credentials on that link, because others would
//! take it for a heartbeat.

use super::fields::{
    CLUSTER_ID, CREDENTIALS, FLOORS, HISTORY, LINEAGE, OBSERVER, RENEW, RESET, SEEDED, SESSION_SECRET, SIGHTING,
    WAIVES_FLOOR,
};
use crate::floors::Floors;
use crate::lineage::Lineage;
use crate::message::Message;
use crate::roster::{Credentials, Incarnation, Renewal, Roster, hex};
use corral_engine::history::cluster_id::ClusterId;
use corral_engine::history::session_secret::SessionSecret;
use corral_proto::{ServerId, Zxid};
use std::net::SocketAddr;

fn with_credentials(message: Message, credentials: &Credentials) -> Message {
    let message = message
        .with_field(CREDENTIALS, &credentials.to_string())
        .with_field(LINEAGE, &credentials.lineage.to_string())
        .with_flag(SEEDED, credentials.is_seeded);
    match credentials.cluster_id() {
        Some(cluster_id) => message.with_field(CLUSTER_ID, &cluster_id.to_string()),
        None => message,
    }
}

fn credentials_in(message: &Message) -> Option<Credentials> {
    let credentials = Credentials::parse(message.field(CREDENTIALS)?)?;
    let cluster_id = message.field(CLUSTER_ID).and_then(ClusterId::parse);
    let lineage = Lineage::parse(cluster_id, message.field(LINEAGE)?);
    Some(Credentials { lineage, is_seeded: message.flag(SEEDED), ..credentials })
}

/// What a learner adds to its first packet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Claim {
    pub(crate) credentials: Credentials,
    /// Its `currentEpoch`, and the end of its log.
    pub(crate) history: (u32, Zxid),
    /// It is empty or restored, and the operator has declared that it counts all the same
    /// ([`crate::election::BootstrapPolicy::IsNew`], [`crate::ZabPeer::declare_seeded`]).
    pub(crate) is_declared_new: bool,
    /// `None` if it does not take [`Notice::Progress`].
    pub(crate) floors: Option<Floors>,
    /// The operator lets it count without its data, and so also if it has gone back in time.
    pub(crate) waives_floor: bool,
}

impl Claim {
    /// Returns true if this server has everything that was acknowledged under `id`, as far as `roster` shows.
    pub(crate) fn has_history_of(&self, id: ServerId, roster: &Roster) -> bool {
        let is_successor = roster.has_unfenced_predecessor(id, self.credentials.incarnation);
        self.is_declared_new || self.history.0 > 0 && !is_successor && roster.covers_predecessors(id, self.history)
    }

    pub(crate) fn attach(&self, message: Message) -> Message {
        let history = format!("{:x} {:x} {}", self.history.0, self.history.1.0, u8::from(self.is_declared_new));
        let message = with_credentials(message, &self.credentials).with_field(HISTORY, &history);
        match &self.floors {
            Some(floors) => message.with_field(FLOORS, &floors.to_string()).with_flag(WAIVES_FLOOR, self.waives_floor),
            None => message,
        }
    }

    pub(crate) fn of(message: &Message) -> Option<Claim> {
        let mut numbers = message.field(HISTORY)?.split(' ').map(hex);
        Some(Claim {
            credentials: credentials_in(message)?,
            history: (numbers.next()??.try_into().ok()?, Zxid(numbers.next()?? as i64)),
            is_declared_new: numbers.next()?? == 1,
            floors: message.field(FLOORS).map(Floors::parse),
            waives_floor: message.flag(WAIVES_FLOOR),
        })
    }
}

/// A process that has used a server id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sighting {
    pub(crate) id: ServerId,
    /// 0 if it has no credentials.
    pub(crate) process: u64,
    pub(crate) incarnation: Incarnation,
    pub(crate) address: SocketAddr,
}

impl Sighting {
    pub(crate) fn new(id: ServerId, credentials: Option<&Credentials>, address: SocketAddr) -> Sighting {
        match credentials {
            Some(&Credentials { process, incarnation, .. }) => Sighting { id, process, incarnation, address },
            None => Sighting { id, process: 0, incarnation: Incarnation::NONE, address },
        }
    }

    fn parse(text: &str) -> Option<Sighting> {
        let mut words = text.split(' ');
        Some(Sighting {
            id: ServerId(words.next()?.parse().ok()?),
            process: hex(words.next()?)?,
            incarnation: Incarnation::parse(words.next()?)?,
            address: words.next()?.parse().ok()?,
        })
    }
}

/// What a leader and its learners keep telling each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Progress {
    pub(crate) floors: Floors,
    pub(crate) secret: Option<SessionSecret>,
}

/// A packet about server ids. It may be sent in any phase of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// The sender has stored these credentials.
    Credentials(Credentials),
    /// From a leader: a clone of the learner is running, so it must renew its incarnation.
    Renew(Renewal),
    /// From a leader: the learner's roster belongs to another history, so it must connect again without it.
    Reset,
    /// From a learner: this process is looking for a leader.
    Sighting(Sighting),
    /// From an observer master: it has admitted this observer.
    Observer(ServerId, Claim),
    Progress(Progress),
}

impl Notice {
    pub(crate) fn to_message(&self) -> Message {
        let ping = Message::NOTICE;
        match self {
            Notice::Credentials(credentials) => with_credentials(ping, credentials),
            Notice::Observer(id, claim) => claim.attach(ping).with_field(OBSERVER, &id.to_string()),
            Notice::Progress(Progress { floors, secret }) => {
                let secret = secret.as_ref().map(SessionSecret::encode).unwrap_or_default();
                ping.with_field(FLOORS, &floors.to_string()).with_field(SESSION_SECRET, &secret)
            }
            Notice::Renew(Renewal::Incumbent) => ping.with_field(RENEW, "incumbent"),
            Notice::Renew(Renewal::Takeover) => ping.with_field(RENEW, "takeover"),
            Notice::Reset => ping.with_field(RESET, "roster"),
            Notice::Sighting(Sighting { id, process, incarnation, address }) => {
                ping.with_field(SIGHTING, &format!("{id} {process:x} {incarnation} {address}"))
            }
        }
    }

    pub(crate) fn of(message: &Message) -> Option<Notice> {
        if !message.is_notice() {
            return None;
        }

        if message.flag(RESET) {
            return Some(Notice::Reset);
        }
        if let Some(id) = message.field(OBSERVER) {
            return Some(Notice::Observer(ServerId(id.parse().ok()?), Claim::of(message)?));
        }
        if let Some(credentials) = credentials_in(message) {
            return Some(Notice::Credentials(credentials));
        }
        if let Some(floors) = message.field(FLOORS) {
            let secret = message.field(SESSION_SECRET).and_then(SessionSecret::parse);
            return Some(Notice::Progress(Progress { floors: Floors::parse(floors), secret }));
        }
        if let Some(sighting) = message.field(SIGHTING).and_then(Sighting::parse) {
            return Some(Notice::Sighting(sighting));
        }
        match message.field(RENEW)? {
            "takeover" => Some(Notice::Renew(Renewal::Takeover)),
            _ => Some(Notice::Renew(Renewal::Incumbent)),
        }
    }
}
