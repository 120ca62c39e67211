//! Access control lists, each stored once.
//!
//! A million nodes share a handful of different lists. A node holds a small number. The list itself is stored
//! once with a reference count, and deleted with the last node that uses it.

use corral_proto::{AclList, SharedAcl};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

/// Number of a list in its [`AclTable`]. It has no meaning outside this tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AclId(pub(super) NonZeroU32);

impl AclId {
    fn new(slot: usize) -> AclId {
        AclId(NonZeroU32::new(slot as u32 + 1).expect("fewer than 2^32 - 1 lists"))
    }

    fn slot(self) -> usize {
        self.0.get() as usize - 1
    }
}

#[derive(Debug, Default)]
pub(super) struct AclTable {
    ids: BTreeMap<Arc<[u8]>, AclId>,
    lists: Vec<Option<Shared>>,
    free: Vec<AclId>,
    /// The size of all encodings.
    bytes: usize,
}

#[derive(Debug)]
struct Shared {
    acl: SharedAcl,
    users: u64,
}

impl AclTable {
    /// Returns the number of `acl` and adds one user.
    pub(super) fn intern(&mut self, acl: AclList<'_>) -> AclId {
        if let Some(id) = self.ids.get(acl.encoded()) {
            self.lists[id.slot()].as_mut().expect("has users").users += 1;
            return *id;
        }

        let acl = SharedAcl::from(acl);
        let encoded = acl.encoded().clone();
        let shared = Some(Shared { acl, users: 1 });
        let id = self.free.pop().unwrap_or(AclId::new(self.lists.len()));
        match self.lists.get_mut(id.slot()) {
            Some(slot) => *slot = shared,
            None => self.lists.push(shared),
        }
        self.bytes += encoded.len();
        self.ids.insert(encoded, id);
        id
    }

    /// Adds one user to a list that has one.
    pub(super) fn retain(&mut self, id: AclId) {
        self.lists[id.slot()].as_mut().expect("has users").users += 1;
    }

    /// Removes one user. The list is deleted with its last user.
    pub(super) fn release(&mut self, id: AclId) {
        let slot = &mut self.lists[id.slot()];
        let shared = slot.as_mut().expect("has users");
        shared.users -= 1;
        if shared.users == 0 {
            self.ids.remove(shared.acl.encoded());
            self.bytes -= shared.acl.encoded().len();
            *slot = None;
            self.free.push(id);
        }
    }

    pub(super) fn get(&self, id: AclId) -> AclList<'_> {
        self.shared(id).list()
    }

    /// The list in a form that can be used after the tree's lock is released.
    #[inline]
    pub(super) fn shared(&self, id: AclId) -> &SharedAcl {
        &self.lists[id.slot()].as_ref().expect("has users").acl
    }

    /// The number of `acl`, if a node has it.
    pub(super) fn find(&self, acl: AclList<'_>) -> Option<AclId> {
        self.ids.get(acl.encoded()).copied()
    }

    /// All lists, encoded.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<[u8]>> {
        self.ids.keys()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_deleted_with_its_last_user() {
        let mut table = AclTable::default();
        let open = table.intern(AclList::OPEN);
        assert_eq!(table.intern(AclList::OPEN), open);
        let read = table.intern(AclList::READ_ONLY);
        assert_eq!((table.get(open), table.get(read), table.len()), (AclList::OPEN, AclList::READ_ONLY, 2));
        table.release(open);
        table.release(open);
        assert_eq!(table.len(), 1);
        assert_eq!(table.intern(AclList::OPEN), open, "its number is used again");
    }
}
