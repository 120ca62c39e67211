//! The bodies of requests that have more than a path. All of them borrow from the frame.
//!
//! **Not here**: which operation has which body ([`crate::request`]).

use crate::acl::AclList;
use crate::ids::Zxid;
use crate::jute::{Decoder, Jute, JuteError, StrList, buffer_len, put_buffer, put_string, put_ustring, string_len};
use bytes::BufMut;

/// When the server deletes a node by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Never.
    Persistent,
    /// When the session that created it ends.
    Ephemeral,
    /// When its last child has been deleted.
    Container,
    /// When it has no children and has not been changed for its TTL.
    Ttl,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateMode {
    pub lifetime: Lifetime,
    /// Whether the parent's next sequence number is appended to the name.
    pub sequential: bool,
}

impl CreateMode {
    /// A persistent node without a sequence number.
    pub const PERSISTENT: CreateMode = CreateMode { lifetime: Lifetime::Persistent, sequential: false };

    /// The mode for the `flags` of any create operation. `None` for unknown flags.
    pub const fn from_flags(flags: i32) -> Option<CreateMode> {
        let (lifetime, sequential) = match flags {
            0 => (Lifetime::Persistent, false),
            1 => (Lifetime::Ephemeral, false),
            2 => (Lifetime::Persistent, true),
            3 => (Lifetime::Ephemeral, true),
            4 => (Lifetime::Container, false),
            5 => (Lifetime::Ttl, false),
            6 => (Lifetime::Ttl, true),
            _ => return None,
        };
        Some(CreateMode { lifetime, sequential })
    }

    /// The `flags` of a create request. A container cannot be sequential.
    pub const fn flags(self) -> i32 {
        match (self.lifetime, self.sequential) {
            (Lifetime::Persistent, false) => 0,
            (Lifetime::Ephemeral, false) => 1,
            (Lifetime::Persistent, true) => 2,
            (Lifetime::Ephemeral, true) => 3,
            (Lifetime::Container, _) => 4,
            (Lifetime::Ttl, false) => 5,
            (Lifetime::Ttl, true) => 6,
        }
    }
}

/// The body of create, create2 and createContainer. In createTTL the TTL follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateRequest<'a> {
    /// The path of the new node. For a sequential node without the sequence number.
    pub path: &'a str,
    /// The data. Null and empty data are different, and both are kept.
    pub data: Option<&'a [u8]>,
    pub acl: AclList<'a>,
    /// The kind of node, see [`CreateMode::from_flags`].
    pub flags: i32,
}

impl<'a> CreateRequest<'a> {
    pub(crate) fn decode(d: &mut Decoder<'a>) -> Result<CreateRequest<'a>, JuteError> {
        Ok(CreateRequest { path: d.string("the path")?, data: d.buffer()?, acl: AclList::decode(d)?, flags: d.int()? })
    }
}

impl Jute for CreateRequest<'_> {
    fn encoded_len(&self) -> usize {
        string_len(self.path) + buffer_len(self.data) + self.acl.encoded_len() + 4
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        put_string(out, self.path);
        put_buffer(out, self.data);
        self.acl.encode(out);
        out.put_i32(self.flags);
    }
}

/// The body of delete and check: a path and the expected version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathVersion<'a> {
    pub path: &'a str,
    /// The expected data version. -1 means any version.
    pub version: i32,
}

impl<'a> PathVersion<'a> {
    pub(crate) fn decode(d: &mut Decoder<'a>) -> Result<PathVersion<'a>, JuteError> {
        Ok(PathVersion { path: d.string("the path")?, version: d.int()? })
    }
}

impl Jute for PathVersion<'_> {
    fn encoded_len(&self) -> usize {
        string_len(self.path) + 4
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        put_string(out, self.path);
        out.put_i32(self.version);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetDataRequest<'a> {
    /// The path of the node. A null path is decoded as the empty path, and refused with BadArguments, as with
    /// Apache.
    pub path: &'a str,
    pub data: Option<&'a [u8]>,
    /// The expected data version. -1 means any version.
    pub version: i32,
}

impl<'a> SetDataRequest<'a> {
    pub(crate) fn decode(d: &mut Decoder<'a>) -> Result<SetDataRequest<'a>, JuteError> {
        Ok(SetDataRequest { path: d.ustring()?.unwrap_or(""), data: d.buffer()?, version: d.int()? })
    }
}

impl Jute for SetDataRequest<'_> {
    fn encoded_len(&self) -> usize {
        string_len(self.path) + buffer_len(self.data) + 4
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        put_string(out, self.path);
        put_buffer(out, self.data);
        out.put_i32(self.version);
    }
}

/// The body of setACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetAclRequest<'a> {
    /// The path of the node. Null is decoded as the empty path, as in [`SetDataRequest`].
    pub path: &'a str,
    pub acl: AclList<'a>,
    /// The expected version of the access control list. -1 means any version.
    pub version: i32,
}

/// The body of reconfig: either incremental changes, or all members of the new ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReconfigRequest<'a> {
    /// Servers that join, in the format of `server.N` lines.
    pub joining: Option<&'a str>,
    /// The numbers of the servers that leave.
    pub leaving: Option<&'a str>,
    /// All members, instead of `joining` and `leaving`.
    pub members: Option<&'a str>,
    /// The expected version of the configuration. -1 means any version.
    pub version: i64,
}

impl<'a> ReconfigRequest<'a> {
    pub(crate) fn decode(d: &mut Decoder<'a>) -> Result<ReconfigRequest<'a>, JuteError> {
        Ok(ReconfigRequest { joining: d.ustring()?, leaving: d.ustring()?, members: d.ustring()?, version: d.long()? })
    }
}

impl Jute for ReconfigRequest<'_> {
    fn encoded_len(&self) -> usize {
        let lists = [self.joining, self.leaving, self.members];
        lists.iter().map(|list| buffer_len(list.map(str::as_bytes))).sum::<usize>() + 8
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        put_ustring(out, self.joining);
        put_ustring(out, self.leaving);
        put_ustring(out, self.members);
        out.put_i64(self.version);
    }
}

/// The body of exists, getData, getChildren and getChildren2: a path and whether to watch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathWatch<'a> {
    pub path: &'a str,
    /// Whether this connection wants an event at the next change.
    pub watch: bool,
}

impl<'a> PathWatch<'a> {
    pub(crate) fn decode(d: &mut Decoder<'a>) -> Result<PathWatch<'a>, JuteError> {
        Ok(PathWatch { path: d.string("the path")?, watch: d.bool()? })
    }
}

/// The body of setWatches and setWatches2: the watches that a client had before it reconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetWatchesRequest<'a> {
    /// The newest zxid that the client has seen.
    pub relative_zxid: Zxid,
    /// Watches set by getData, and by exists on an existing node.
    pub data: StrList<'a>,
    /// Watches set by exists on a missing node.
    pub exist: StrList<'a>,
    /// Watches set by getChildren.
    pub child: StrList<'a>,
    /// Persistent watches. Only in setWatches2.
    pub persistent: StrList<'a>,
    /// Persistent recursive watches. Only in setWatches2.
    pub recursive: StrList<'a>,
}

/// The scope of a persistent watch. Such a watch stays after it has fired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum AddWatchMode {
    /// The node itself and its children.
    Persistent = 0,
    /// The node and all its descendants.
    Recursive = 1,
}

/// The type of the watches to check or remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i32)]
pub enum WatcherType {
    Children = 1,
    Data = 2,
    Any = 3,
    Persistent = 4,
    Recursive = 5,
}

impl WatcherType {
    const ALL: [WatcherType; 5] =
        [WatcherType::Children, WatcherType::Data, WatcherType::Any, WatcherType::Persistent, WatcherType::Recursive];

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<WatcherType, JuteError> {
        let value = d.int()?;
        let found = WatcherType::ALL.into_iter().find(|known| *known as i32 == value);
        found.ok_or(JuteError::Unknown { what: "watch type", value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_create_mode_is_encoded_as_it_is_decoded() {
        for flags in 0..=6 {
            assert_eq!(CreateMode::from_flags(flags).map(CreateMode::flags), Some(flags));
        }
    }
}
