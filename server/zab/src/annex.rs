//! What Corral members append to a vote, as lines of `name=value`. ZooKeeper ignores the bytes after
//! the configuration, so this needs no negotiation.
//!
//! **Invariant**: a reader ignores the lines that it does not understand.

use crate::ensemble::list;
use crate::lineage::Lineage;
use crate::membership::Membership;
use crate::roster::Credentials;
use corral_engine::history::cluster_id::ClusterId;
use corral_proto::{ServerId, Zxid};
use std::fmt;
use std::net::IpAddr;

/// The annex of a vote. It is empty if the sender has appended nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct VoteAnnex {
    /// The sender's credentials.
    pub credentials: Option<Credentials>,
    /// The observers that the sender's pending configuration makes voters. Nothing else tells them, because they get no
    /// proposals.
    pub promoted: Vec<ServerId>,
    /// The sender's id. Nothing else tells the side that has opened a connection whom it has reached.
    pub sender: Option<ServerId>,
    /// The remote addresses of the sender's election connections to members that are listed by name.
    pub peers: Vec<(ServerId, IpAddr)>,
    /// Present if the sender's configuration is an edit.
    pub(crate) edit: Option<Edit>,
    /// What the sender thinks of the leader.
    pub suspicion: Option<Suspicion>,
}

/// A mark on a vote, which leads to an early election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Suspicion {
    /// The sender suspects the leader and the epoch in its vote. If it is looking, it could help to elect another.
    Suspects,
    /// The sender has left this epoch, because a quorum has suspected its leader.
    Deposed(u32),
}

/// What a vote says about an edited configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Edit {
    /// The version that the edit replaces.
    pub(crate) replaces: Zxid,
    /// Its first leader needs all voters.
    pub(crate) needs_all: bool,
}

impl VoteAnnex {
    /// Parses the bytes after the configuration in a vote.
    pub fn parse(bytes: &[u8]) -> VoteAnnex {
        let text = str::from_utf8(bytes).unwrap_or_default();
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        let ids = |name| value(name).unwrap_or_default().split(' ').filter_map(|id| id.parse().ok().map(ServerId));
        let edit = value("edit").and_then(|edit| {
            let (version, needs_all) = edit.split_once(' ')?;
            let replaces = Zxid(i64::from_str_radix(version, 16).ok()?);
            Some(Edit { replaces, needs_all: needs_all == "1" })
        });

        let mut credentials = value("credentials").and_then(Credentials::parse);
        if let Some(credentials) = &mut credentials {
            let cluster_id = value("cluster").and_then(ClusterId::parse);
            credentials.lineage = Lineage::parse(cluster_id, value("lineage").unwrap_or_default());
            credentials.is_seeded = value("seeded").is_some();
            credentials.survivors = ids("survivors").collect();
        }

        let sender = value("sender").and_then(|id| id.parse().ok().map(ServerId));
        let peers = value("peers").unwrap_or_default().split(' ').filter_map(|peer| {
            let (id, address) = peer.split_once('@')?;
            Some((ServerId(id.parse().ok()?), address.parse().ok()?))
        });
        let deposed = value("deposed").and_then(|epoch| epoch.parse().ok().map(Suspicion::Deposed));
        let suspicion = deposed.or(value("suspects").map(|_| Suspicion::Suspects));
        VoteAnnex { credentials, promoted: ids("promoted").collect(), sender, peers: peers.collect(), edit, suspicion }
    }

    /// Takes what votes must say about the sender's membership.
    pub fn set_membership(&mut self, membership: &Membership) {
        self.promoted = membership.voters().filter(|voter| membership.is_observer(*voter)).collect();

        let edit = Edit { replaces: membership.version_floor(), needs_all: membership.is_edited() };
        self.edit = (edit.replaces > membership.version()).then_some(edit);
    }
}

impl fmt::Display for VoteAnnex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.promoted.is_empty() {
            writeln!(f, "promoted={}", list(self.promoted.iter().copied(), " "))?;
        }
        if let Some(sender) = self.sender {
            writeln!(f, "sender={sender}")?;
        }
        if !self.peers.is_empty() {
            let peers: Vec<_> = self.peers.iter().map(|(id, address)| format!("{id}@{address}")).collect();
            writeln!(f, "peers={}", peers.join(" "))?;
        }
        if let Some(Edit { replaces, needs_all }) = self.edit {
            writeln!(f, "edit={:x} {}", replaces.0, u8::from(needs_all))?;
        }
        match self.suspicion {
            Some(Suspicion::Suspects) => writeln!(f, "suspects=1")?,
            Some(Suspicion::Deposed(epoch)) => writeln!(f, "deposed={epoch}")?,
            None => {}
        }
        if let Some(cluster_id) = self.credentials.as_ref().and_then(Credentials::cluster_id) {
            writeln!(f, "cluster={cluster_id}")?;
        }
        if let Some(credentials) = &self.credentials {
            if !credentials.survivors.is_empty() {
                writeln!(f, "survivors={}", list(credentials.survivors.iter().copied(), " "))?;
            }
            if credentials.is_seeded {
                writeln!(f, "seeded=1")?;
            }
            writeln!(f, "lineage={}", credentials.lineage)?;
            writeln!(f, "credentials={credentials}")?;
        }
        Ok(())
    }
}
