//! The metadata of a node: as clients see it in replies ([`Stat`]), and as it is stored ([`StatPersisted`]).

use crate::ids::{SessionId, Zxid};
use crate::jute::{Decoder, Jute, JuteError};
use bytes::BufMut;

/// The metadata of a node in replies (Apache's `Stat`, 68 bytes).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// The txn that created the node.
    pub czxid: Zxid,
    /// The txn that last changed its data.
    pub mzxid: Zxid,
    /// Time of creation, in ms since the epoch.
    pub ctime: i64,
    /// Time of the last change of its data, in ms since the epoch.
    pub mtime: i64,
    /// Number of changes of its data.
    pub version: i32,
    /// Number of creations and deletions of direct children.
    pub cversion: i32,
    /// Number of changes of its access control list.
    pub aversion: i32,
    /// The session that owns an ephemeral node. 0 for all other nodes.
    pub ephemeral_owner: SessionId,
    pub data_length: i32,
    pub num_children: i32,
    /// The txn that last created or deleted a direct child.
    pub pzxid: Zxid,
}

impl Stat {
    pub const LEN: usize = 68;

    pub fn decode(d: &mut Decoder<'_>) -> Result<Stat, JuteError> {
        Ok(Stat {
            czxid: Zxid(d.long()?),
            mzxid: Zxid(d.long()?),
            ctime: d.long()?,
            mtime: d.long()?,
            version: d.int()?,
            cversion: d.int()?,
            aversion: d.int()?,
            ephemeral_owner: SessionId(d.long()?),
            data_length: d.int()?,
            num_children: d.int()?,
            pzxid: Zxid(d.long()?),
        })
    }

    /// Returns true if each field equals that of `pattern`, or is -1 there.
    pub fn matches(&self, pattern: &Stat) -> bool {
        self.fields().into_iter().zip(pattern.fields()).all(|(actual, wanted)| wanted == -1 || wanted == actual)
    }

    fn fields(&self) -> impl IntoIterator<Item = i64> {
        let longs = [self.czxid.0, self.mzxid.0, self.pzxid.0, self.ctime, self.mtime, self.ephemeral_owner.0];
        let ints = [self.version, self.cversion, self.aversion, self.data_length, self.num_children];
        longs.into_iter().chain(ints.map(i64::from))
    }
}

impl Jute for Stat {
    fn encoded_len(&self) -> usize {
        Stat::LEN
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i64(self.czxid.0);
        out.put_i64(self.mzxid.0);
        out.put_i64(self.ctime);
        out.put_i64(self.mtime);
        out.put_i32(self.version);
        out.put_i32(self.cversion);
        out.put_i32(self.aversion);
        out.put_i64(self.ephemeral_owner.0);
        out.put_i32(self.data_length);
        out.put_i32(self.num_children);
        out.put_i64(self.pzxid.0);
    }
}

/// The stored metadata of a node. [`Stat`] is derived from it, from the node's data and from its children.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatPersisted {
    /// The txn that created the node.
    pub czxid: Zxid,
    /// The txn that last changed its data.
    pub mzxid: Zxid,
    /// Time of creation, in ms since the epoch.
    pub ctime: i64,
    /// Time of the last change of its data, in ms since the epoch.
    pub mtime: i64,
    /// Number of changes of its data.
    pub version: i32,
    /// Number of children ever created. This is not the `cversion` that clients see.
    pub created: i32,
    /// Number of changes of its access control list.
    pub aversion: i32,
    /// The session that owns an ephemeral node, or the mark of a container or TTL node, or
    /// [`SessionId::NONE`].
    pub owner: SessionId,
    /// The txn that last created or deleted a direct child.
    pub pzxid: Zxid,
}

impl StatPersisted {
    pub const LEN: usize = 60;

    /// The stat in replies, for a node with this much data and this many children.
    #[inline]
    pub fn visible(&self, data_len: usize, num_children: i32) -> Stat {
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // Clients see creations and deletions together, and deletions are creations minus children.
            cversion: self.created.wrapping_mul(2).wrapping_sub(num_children),
            aversion: self.aversion,
            // Clients do not see the owner of a container or TTL node.
            ephemeral_owner: if self.owner.is_session() { self.owner } else { SessionId::NONE },
            data_length: data_len as i32,
            num_children,
            pzxid: self.pzxid,
        }
    }

    /// The metadata of a node just created by txn `zxid`.
    pub const fn new(zxid: Zxid, time_ms: i64, owner: SessionId) -> StatPersisted {
        StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            version: 0,
            created: 0,
            aversion: 0,
            owner,
            pzxid: zxid,
        }
    }

    /// Decodes the 60 bytes, as they are in a peer's snapshot.
    pub fn decode(d: &mut Decoder<'_>) -> Result<StatPersisted, JuteError> {
        Ok(StatPersisted {
            czxid: Zxid(d.long()?),
            mzxid: Zxid(d.long()?),
            ctime: d.long()?,
            mtime: d.long()?,
            version: d.int()?,
            created: d.int()?,
            aversion: d.int()?,
            owner: SessionId(d.long()?),
            pzxid: Zxid(d.long()?),
        })
    }
}

impl Jute for StatPersisted {
    fn encoded_len(&self) -> usize {
        StatPersisted::LEN
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i64(self.czxid.0);
        out.put_i64(self.mzxid.0);
        out.put_i64(self.ctime);
        out.put_i64(self.mtime);
        out.put_i32(self.version);
        out.put_i32(self.created);
        out.put_i32(self.aversion);
        out.put_i64(self.owner.0);
        out.put_i64(self.pzxid.0);
    }
}
