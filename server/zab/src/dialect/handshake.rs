//! What the two ends of a link say while they synchronize.
//!
//! ```text
//! learner                        leader
//!    │ ── ACKEPOCH: Promise ────────> │
//!    │ <───── NEWLEADER: Greeting ─── │   the learner knows the dialect
//!    │ ── ACK: Acceptance ──────────> │   the leader knows it
//! ```
//!
//! A link is [`Dialect::Corral`] if both packets announce runs and session leases. An observer master whose own leader
//! is ZooKeeper can confirm no report, so it greets its observers as ZooKeeper does.
//!
//! **Invariant**: a learner accepts only what it was offered, so both ends come to the same dialect. The exception
//! is a release that has runs but no leases. Its acknowledgements are cumulative, which a leader allows on any link.

use super::fields::{
    CHECKS_TRUNC, DIGEST, EARLY_COMMIT, FENCES_SESSIONS, HOLDS_CLIENTS, INTACT_LOG, KEEPALIVE, KEEPER_FEATURES,
    LOG_END, PREFIX_CRC, SERVE_FROM, SESSION_LEASES, STATIC_MEMBERS, SUSPECTS, TAKES_BLOCKS, TAKES_RUNS,
    TAKES_TRANSFERS,
};
use super::{Dialect, DriverState};
use crate::message::Message;
use corral_proto::keeper::Features;
use corral_proto::{TreeDigest, Zxid};
use std::time::Duration;

fn dialect_of(message: &Message) -> Dialect {
    if message.flag(SESSION_LEASES) && message.flag(TAKES_RUNS) { Dialect::Corral } else { Dialect::ZooKeeper }
}

/// What a learner adds to `ACKEPOCH`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Promise {
    /// The real end of its log, if it reports an empty one to get a snapshot.
    pub(crate) log_end: Option<Zxid>,
    /// It commits early, and its log has all that it has acknowledged in this epoch.
    pub(crate) has_intact_log: bool,
    /// It verifies the checksum in a `TRUNC` across epochs.
    pub(crate) checks_trunc: bool,
    /// It holds clients, so it is sent the log instead of a snapshot even if that is longer.
    pub(crate) holds_clients: bool,
    /// It understands keepalives.
    pub(crate) takes_keepalives: bool,
    /// It takes a snapshot as the blocks of a file of format 2.
    pub(crate) takes_blocks: bool,
}

impl Promise {
    pub(crate) fn attach(self, ack_epoch: Message) -> Message {
        ack_epoch
            .with_number(LOG_END, self.log_end)
            .with_flag(INTACT_LOG, self.has_intact_log)
            .with_flag(CHECKS_TRUNC, self.checks_trunc)
            .with_flag(HOLDS_CLIENTS, self.holds_clients)
            .with_flag(KEEPALIVE, self.takes_keepalives)
            .with_flag(TAKES_BLOCKS, self.takes_blocks)
    }

    pub(crate) fn of(ack_epoch: &Message) -> Promise {
        Promise {
            log_end: ack_epoch.number(LOG_END),
            has_intact_log: ack_epoch.flag(INTACT_LOG),
            checks_trunc: ack_epoch.flag(CHECKS_TRUNC),
            holds_clients: ack_epoch.flag(HOLDS_CLIENTS),
            takes_keepalives: ack_epoch.flag(KEEPALIVE),
            takes_blocks: ack_epoch.flag(TAKES_BLOCKS),
        }
    }
}

/// What a leader or an observer master adds to `NEWLEADER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Greeting {
    ZooKeeper,
    Corral {
        tick: Duration,
        /// The digest of its tree after the last transaction that was committed before this packet.
        digest: Option<TreeDigest>,
        /// The feature flags of ClickHouse Keeper whose writes the learner may forward.
        keeper_features: Features,
    },
}

impl Greeting {
    /// The greeting of a Corral member, before its driver has completed it.
    pub fn corral(tick: Duration) -> Greeting {
        Greeting::Corral { tick, digest: None, keeper_features: Features::NONE }
    }

    pub fn dialect(self) -> Dialect {
        match self {
            Greeting::ZooKeeper => Dialect::ZooKeeper,
            Greeting::Corral { .. } => Dialect::Corral,
        }
    }

    pub fn digest(self) -> Option<TreeDigest> {
        if let Greeting::Corral { digest, .. } = self { digest } else { None }
    }

    pub fn attach(self, new_leader: Message) -> Message {
        let Greeting::Corral { tick, digest, keeper_features } = self else { return new_leader };
        new_leader
            .with_flag(TAKES_RUNS, true)
            .with_flag(FENCES_SESSIONS, true)
            .with_number(SESSION_LEASES, Some(tick.as_millis() as u64))
            .with_number(DIGEST, digest.map(|digest| digest.0))
            .with_number(KEEPER_FEATURES, Some(keeper_features.0))
    }

    pub(crate) fn of(new_leader: &Message) -> Greeting {
        match dialect_of(new_leader) {
            Dialect::ZooKeeper => Greeting::ZooKeeper,
            Dialect::Corral => Greeting::Corral {
                tick: Duration::from_millis(new_leader.number(SESSION_LEASES).unwrap_or(0)),
                digest: new_leader.number(DIGEST).map(TreeDigest),
                keeper_features: new_leader.number(KEEPER_FEATURES).map_or(Features::NONE, Features),
            },
        }
    }

    pub(super) fn complete(new_leader: Message, driver: &impl DriverState) -> Message {
        let Greeting::Corral { tick, .. } = Greeting::of(&new_leader) else { return new_leader };
        let digest = driver.committed_digest(new_leader.zxid.epoch());
        let greeting = Greeting::Corral { tick, digest, keeper_features: driver.keeper_features() };
        greeting.attach(Message { auth: None, ..new_leader })
    }
}

/// What a learner adds to both of its acknowledgements of the epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Acceptance {
    pub(crate) dialect: Dialect,
    /// It asks for the leader's acknowledgements ([`crate::ZabPeer::enable_early_commit`]).
    pub(crate) commits_early: bool,
    /// It takes part in early elections.
    pub(crate) suspects: bool,
    /// It has ignored the leader's configuration, because it has `reconfigEnabled=false`. That makes a reconfiguration
    /// unsafe, so it counts in either dialect.
    pub(crate) has_static_members: bool,
}

impl Acceptance {
    pub(crate) fn attach(self, ack: Message) -> Message {
        let ack = ack.with_flag(STATIC_MEMBERS, self.has_static_members);
        if self.dialect == Dialect::ZooKeeper {
            return ack;
        }

        ack.with_flag(TAKES_RUNS, true)
            .with_flag(TAKES_TRANSFERS, true)
            .with_flag(SESSION_LEASES, true)
            .with_flag(EARLY_COMMIT, self.commits_early)
            .with_flag(SUSPECTS, self.suspects)
    }

    pub(crate) fn of(ack: &Message) -> Acceptance {
        let dialect = dialect_of(ack);
        let offers = |name| dialect == Dialect::Corral && ack.flag(name);
        Acceptance {
            dialect,
            commits_early: offers(EARLY_COMMIT),
            suspects: offers(SUSPECTS),
            has_static_members: ack.flag(STATIC_MEMBERS),
        }
    }
}

impl Message {
    /// A `TRUNC` across epochs, with the CRC-32C of the last record to keep.
    pub(crate) fn with_prefix_crc(self, crc: u32) -> Message {
        self.with_number(PREFIX_CRC, Some(u64::from(crc)))
    }

    pub(crate) fn prefix_crc(&self) -> Option<u64> {
        self.number(PREFIX_CRC)
    }

    /// An `UPTODATE` with a proposal that a follower may have committed early. The learner serves only once it has
    /// applied that.
    pub(crate) fn with_serve_from(self, proposal: Option<Zxid>) -> Message {
        self.with_number(SERVE_FROM, proposal)
    }

    pub(crate) fn serve_from(&self) -> Option<Zxid> {
        self.number(SERVE_FROM)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::peer::PacketKind;

    fn packet(fields: &[(&str, &str)]) -> Message {
        let empty = Message::about(PacketKind::NewLeader, Zxid::new(2, 0));
        fields.iter().fold(empty, |packet, (name, value)| packet.with_field(name, value))
    }

    #[test]
    fn the_last_release_is_corral() {
        let new_leader = [("corral-takes-runs", "1"), ("corral-session-leases", "7d0"), ("corral-digest", "a")];
        let digest = Some(TreeDigest(10));
        let greeting = Greeting::Corral { tick: Duration::from_secs(2), digest, keeper_features: Features::NONE };
        assert_eq!(Greeting::of(&packet(&new_leader)), greeting);
        assert_eq!(Greeting::of(&greeting.attach(packet(&[]))), greeting);

        let ack = packet(&[("corral-takes-runs", "1"), ("corral-suspects", "1"), ("corral-session-leases", "7d0")]);
        let acceptance = Acceptance { dialect: Dialect::Corral, suspects: true, ..Acceptance::default() };
        assert_eq!(Acceptance::of(&ack), acceptance);
    }

    #[test]
    fn a_peer_without_session_leases_offers_nothing() {
        let new_leader = packet(&[("corral-takes-runs", "1"), ("corral-digest", "a")]);
        assert_eq!(Greeting::of(&new_leader), Greeting::ZooKeeper);

        let ack = [("corral-takes-transfers", "1"), ("corral-early-commit", "1"), ("corral-static-members", "1")];
        assert_eq!(Acceptance::of(&packet(&ack)), Acceptance { has_static_members: true, ..Acceptance::default() });
    }
}
