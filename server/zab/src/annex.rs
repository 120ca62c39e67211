//! What Corral members append to a vote, as lines of `name=value`. ZooKeeper and earlier releases ignore the bytes after the
//! configuration, so this needs no negotiation.
//!
//! **Invariant**: a reader ignores the lines that it does not understand.

use crate::membership::Membership;
use crate::roster::Credentials;
use corral_proto::ServerId;
use std::fmt;

/// The annex of a vote. It is empty if the sender has appended nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct VoteAnnex {
    /// The sender's credentials.
    pub credentials: Option<Credentials>,
    /// The observers that the sender's pending configuration makes voters. Nothing else tells them, because they get no proposals.
    pub promoted: Vec<ServerId>,
}

impl VoteAnnex {
    /// Parses the bytes after the configuration in a vote.
    pub fn parse(bytes: &[u8]) -> VoteAnnex {
        let text = str::from_utf8(bytes).unwrap_or_default();
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        let ids = value("promoted").unwrap_or_default().split(' ').filter_map(|id| id.parse().ok().map(ServerId));
        VoteAnnex { credentials: value("credentials").and_then(Credentials::parse), promoted: ids.collect() }
    }

    /// Takes what votes must say about the sender's membership.
    pub fn set_membership(&mut self, membership: &Membership) {
        self.promoted = membership.voters().filter(|voter| membership.is_observer(*voter)).collect();
    }
}

impl fmt::Display for VoteAnnex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.promoted.is_empty() {
            writeln!(f, "promoted={}", self.promoted.iter().map(ServerId::to_string).collect::<Vec<_>>().join(" "))?;
        }
        self.credentials.iter().try_for_each(|credentials| writeln!(f, "credentials={credentials}"))
    }
}
