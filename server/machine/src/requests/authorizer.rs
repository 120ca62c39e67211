//! Checks permissions and normalizes ACLs for one thread, and remembers the last result of each.
//!
//! A client usually accesses many nodes with the same ACL, and creates its nodes with the same one. Comparing bytes is
//! much faster than parsing the entries, so a long ACL then costs little more than the open one.
//!
//! **Invariant**: a result is reused only if all its inputs are equal, byte for byte. So nothing has to be invalidated
//! when an ACL or a client's identities change.
//!
//! **Not here**: the rules ([`super::acl`]).

use super::acl::AclError;
use super::identity::Identities;
use crate::options::AccessOptions;
use corral_proto::acl::perms;
use corral_proto::{AclList, ErrorCode, SharedAcl};
use std::cell::RefCell;

/// The access rules of a server, with the last results.
pub struct Authorizer {
    options: AccessOptions,
    open: SharedAcl,
    last_permissions: RefCell<Memo<i32>>,
    last_normalized: RefCell<Memo<SharedAcl>>,
}

/// One result for a client and an ACL. It has copies of both, because counting references to the tree's ACLs would
/// make all cores write to the same cache lines.
struct Memo<T> {
    identities: Vec<u8>,
    acl: Vec<u8>,
    result: Option<T>,
}

impl<T: Clone> Memo<T> {
    const EMPTY: Memo<T> = Memo { identities: Vec::new(), acl: Vec::new(), result: None };

    fn get(&self, who: &Identities, acl: AclList<'_>) -> Option<T> {
        if self.acl == acl.encoded() && self.identities == *who.encoded() { self.result.clone() } else { None }
    }

    fn set(&mut self, who: &Identities, acl: AclList<'_>, result: T) {
        who.encoded()[..].clone_into(&mut self.identities);
        acl.encoded().clone_into(&mut self.acl);
        self.result = Some(result);
    }
}

impl Authorizer {
    pub fn new(options: AccessOptions) -> Authorizer {
        Authorizer {
            options,
            open: AclList::OPEN.into(),
            last_permissions: RefCell::new(Memo::EMPTY),
            last_normalized: RefCell::new(Memo::EMPTY),
        }
    }

    pub fn options(&self) -> &AccessOptions {
        &self.options
    }

    #[inline]
    pub fn allows(&self, who: &Identities, acl: AclList<'_>, wanted: i32) -> bool {
        let granted = if acl == AclList::OPEN { perms::ALL } else { self.permissions(who, acl) };
        granted & wanted != 0
    }

    /// Like [`Authorizer::allows`], but fails with [`ErrorCode::NoAuth`].
    #[inline]
    pub fn check(&self, who: &Identities, acl: AclList<'_>, wanted: i32) -> Result<(), ErrorCode> {
        if self.allows(who, acl, wanted) { Ok(()) } else { Err(ErrorCode::NoAuth) }
    }

    fn permissions(&self, who: &Identities, acl: AclList<'_>) -> i32 {
        let mut last = self.last_permissions.borrow_mut();
        if let Some(granted) = last.get(who, acl) {
            return granted;
        }

        let granted = self.options.permissions(who, acl);
        last.set(who, acl, granted);
        granted
    }

    pub(super) fn normalize(
        &self,
        who: &Identities,
        acl: AclList<'_>,
        growth_max: usize,
    ) -> Result<SharedAcl, AclError> {
        if acl == AclList::OPEN {
            return Ok(self.open.clone());
        }

        // The entries that replace `auth` are a part of the result, so they fit if all of it does.
        let mut last = self.last_normalized.borrow_mut();
        if let Some(normalized) = last.get(who, acl).filter(|normalized| normalized.encoded().len() <= growth_max) {
            return Ok(normalized);
        }

        let encoded = self.options.normalized(who, acl, growth_max)?;
        let normalized = SharedAcl::from(AclList::from_encoded(&encoded).expect("it was just encoded"));
        last.set(who, acl, normalized.clone());
        Ok(normalized)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::Acl;
    use corral_proto::acl::encode_acls;
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    /// The model knows only `world`, `digest` and whole addresses, and remembers nothing.
    #[test]
    fn a_result_never_outlives_a_change_of_the_acl_or_of_the_identities() {
        let ids = [("world", "anyone"), ("digest", "a:1"), ("digest", "b:1"), ("ip", "10.0.0.1"), ("auth", "")];
        let random = &mut SmallRng::seed_from_u64(1);
        let authorizer = Authorizer::new(AccessOptions::default());
        let mut entries = Vec::new();
        let mut own = Vec::new();
        let mut outcomes = [0; 2];

        for step in 0..20_000 {
            if step % 2 == 0 && random.random_bool(0.5) {
                let chosen: Vec<_> = ids.sample(random, 1 + step % 3).collect();
                let entry =
                    |&(scheme, id)| Acl { perms: random.random_range(0..8), scheme: Some(scheme), id: Some(id) };
                entries = chosen.into_iter().map(entry).collect();
            } else if random.random_bool(0.3) {
                own = ids[1..4].sample(random, step % 3).copied().collect();
            }
            let who = Identities::NOBODY.with(&own).unwrap();
            let encoded = encode_acls(entries.iter().copied());
            let acl = AclList::from_encoded(&encoded).unwrap();

            let wanted = 1 << random.random_range(0..3);
            let covers = |id| id == ids[0] || own.contains(&id);
            let grants =
                |entry: &Acl<'static>| entry.perms & wanted != 0 && covers((entry.scheme.unwrap(), entry.id.unwrap()));
            let is_allowed = entries.is_empty() || entries.iter().any(grants);
            assert_eq!(authorizer.allows(&who, acl, wanted), is_allowed, "step {step}");
            outcomes[usize::from(is_allowed)] += 1;

            let growth_max = *[0, 30, 1000].choose(random).unwrap();
            let normalized = authorizer.normalize(&who, acl, growth_max).map(|acl| acl.encoded().to_vec());
            let expected = authorizer.options().normalized(&who, acl, growth_max).map(|acl| acl.to_vec());
            assert_eq!(normalized, expected, "step {step}");
        }
        assert!(outcomes.iter().all(|count| *count > 4000), "{outcomes:?}");
    }
}
