//! What Corral members append to a vote, as lines of `name=value`. ZooKeeper and earlier releases ignore the bytes after the
//! configuration, so this needs no negotiation.
//!
//! **Invariant**: a reader ignores the lines that it does not understand.

use crate::roster::Credentials;
use std::fmt;

/// The annex of a vote. It is empty if the sender has appended nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct VoteAnnex {
    /// The sender's credentials.
    pub credentials: Option<Credentials>,
}

impl VoteAnnex {
    /// Parses the bytes after the configuration in a vote.
    pub fn parse(bytes: &[u8]) -> VoteAnnex {
        let text = str::from_utf8(bytes).unwrap_or_default();
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        VoteAnnex { credentials: value("credentials").and_then(Credentials::parse) }
    }
}

impl fmt::Display for VoteAnnex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.credentials.iter().try_for_each(|credentials| writeln!(f, "credentials={credentials}"))
    }
}
