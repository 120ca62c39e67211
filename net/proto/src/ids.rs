//! Types for numbers that must not be mixed up: ids of txns, sessions, servers and requests, and the digest
//! of a tree.
//!
//! **Not here**: how ids are assigned (the replica's sequencer and session table).

use crate::jute::JuteError;
use std::fmt;

/// The id of a txn. The high 32 bits are the epoch of the leader that proposed it, the low 32 bits are a
/// counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zxid(pub i64);

impl Zxid {
    /// Smaller than the zxid of every txn.
    pub const ZERO: Zxid = Zxid(0);

    pub const fn new(epoch: u32, counter: u32) -> Zxid {
        Zxid(((epoch as i64) << 32) | counter as i64)
    }

    /// The epoch of the leader that proposed it.
    pub const fn epoch(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// The position within the epoch. A txn never has counter 0.
    pub const fn counter(self) -> u32 {
        self.0 as u32
    }

    /// The next zxid of the same epoch. `None` if the counter is used up and a new epoch is needed: the
    /// counter must not overflow into the epoch (ZOOKEEPER-1277).
    pub const fn next(self) -> Option<Zxid> {
        if self.counter() == u32::MAX { None } else { Some(Zxid(self.0 + 1)) }
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// A sum of hashes over all nodes of a tree, as Apache ZooKeeper computes it (version 2 of its digest). Trees
/// with different digests differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct TreeDigest(pub u64);

impl TreeDigest {
    /// Replaces the hash of one node in the sum. 0 as `before` or `after` means that the node did not exist
    /// or no longer exists.
    #[must_use]
    pub const fn exchange(self, before: u32, after: u32) -> TreeDigest {
        TreeDigest(self.0.wrapping_sub(before as u64).wrapping_add(after as u64))
    }
}

/// A signed number, as Apache prints it.
impl fmt::Display for TreeDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0 as i64)
    }
}

/// The id of a session. It stays the same across connections and servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub i64);

impl SessionId {
    /// No session. New clients send this id, and a refused handshake is answered with it.
    pub const NONE: SessionId = SessionId(0);
    /// The value in a node's owner field that marks a container.
    pub const CONTAINER: SessionId = SessionId(i64::MIN);
    /// The highest byte of the owner field of a TTL node. The lowest five bytes are the TTL in ms.
    const TTL: i64 = 0xff << 56;
    /// The largest TTL in ms.
    const TTL_MAX: i64 = 0xff_ffff_ffff;

    /// The owner field of a node with a TTL of `ms` milliseconds. `None` if `ms` is not between 1 and 2^40 -
    /// 1.
    pub const fn ttl(ms: i64) -> Option<SessionId> {
        if ms >= 1 && ms <= SessionId::TTL_MAX { Some(SessionId(SessionId::TTL | ms)) } else { None }
    }

    /// The TTL in ms, if this owner field marks a TTL node.
    pub const fn ttl_ms(self) -> Option<i64> {
        if self.0 & !SessionId::TTL_MAX == SessionId::TTL { Some(self.0 & SessionId::TTL_MAX) } else { None }
    }

    /// Returns true if this is a session, and not [`SessionId::NONE`] or the mark of a container or TTL node.
    pub const fn is_session(self) -> bool {
        !(self.0 == SessionId::NONE.0 || self.0 == SessionId::CONTAINER.0 || self.ttl_ms().is_some())
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:x}", self.0)
    }
}

/// The number of a server in the ensemble, from its `myid` file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerId(pub i64);

impl ServerId {
    /// The id with which another server introduces itself. A negative number is an error: Apache's servers give such
    /// numbers to peers that did not say their own.
    pub(crate) fn introduced(number: i64) -> Result<ServerId, JuteError> {
        if number < 0 {
            return Err(JuteError::Unknown { what: "server id", value: number as i32 });
        }
        Ok(ServerId(number))
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The number that a client gives to a request. Negative numbers have fixed meanings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xid(pub i32);

impl Xid {
    /// A watch event. The server sends it without a request.
    pub const NOTIFICATION: Xid = Xid(-1);
    /// A ping. The reply always has this xid, whatever xid the request had.
    pub const PING: Xid = Xid(-2);
    /// The xid that most clients use for `auth`.
    pub const AUTH: Xid = Xid(-4);
    /// The xid that the C client uses for `setWatches`.
    pub const SET_WATCHES: Xid = Xid(-8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_of_containers_and_ttl_nodes_are_not_sessions() {
        for mark in
            [SessionId::NONE, SessionId::CONTAINER, SessionId::ttl(1).unwrap(), SessionId::ttl(1 << 39).unwrap()]
        {
            assert!(!mark.is_session(), "{mark}");
        }
        assert_eq!([SessionId::ttl(0), SessionId::ttl(1 << 40)], [None, None]);
        assert_eq!(SessionId::ttl(77).and_then(SessionId::ttl_ms), Some(77));
        assert!(SessionId(1).is_session());
        assert!(SessionId(0xfe << 56).is_session());
    }

    #[test]
    fn the_counter_of_a_zxid_never_overflows_into_the_epoch() {
        assert_eq!(Zxid::new(7, 1).next(), Some(Zxid::new(7, 2)));
        assert_eq!(Zxid::new(7, u32::MAX).next(), None);
        assert_eq!((Zxid::new(7, 9).epoch(), Zxid::new(7, 9).counter()), (7, 9));
    }
}
