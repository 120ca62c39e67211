//! Checks the ACLs of nodes against the identities of clients, with the settings of this server.
//!
//! The rules are those of Apache's `ZooKeeperServer.checkACL`, `PrepRequestProcessor.fixupACL` and
//! `AuthenticationHelper`.
//!
//! **Invariant**: a result depends only on the settings, the identities and the ACL.
//!
//! **Not here**: how each scheme compares ids ([`super::scheme`]), and the reuse of results ([`super::authorizer`]).

use super::identity::{Identities, decode_as_java};
use super::scheme::SUPER;
use crate::options::{AccessOptions, Scheme};
use corral_proto::acl::{encode_acls, perms};
use corral_proto::identity::encode_ids;
use corral_proto::jute::{Decoder, put_buffer};
use corral_proto::{Acl, AclList, Jute};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AclError {
    Invalid,
    /// It would grow by more than is allowed.
    TooLong,
}

impl AccessOptions {
    /// Returns true if the ACL gives the client at least one of the permissions in `wanted` (bits of
    /// [`corral_proto::acl::perms`]).
    pub fn allows(&self, who: &Identities, acl: AclList<'_>, wanted: i32) -> bool {
        self.permissions(who, acl) & wanted != 0
    }

    /// All permissions that the client has on a node with this ACL.
    pub(super) fn permissions(&self, who: &Identities, acl: AclList<'_>) -> i32 {
        if self.skip || acl.is_empty() { perms::ALL } else { self.granted(who, acl, is_world) }
    }

    /// Returns true if the client is `super`, or an entry of the ACL gives the permission to one of its
    /// identities.
    pub fn grants_to(&self, who: &Identities, acl: AclList<'_>, wanted: i32) -> bool {
        self.granted(who, acl, |_| false) & wanted != 0
    }

    /// The permissions of the entries that name one of the client's identities, or that `cover_everybody`.
    fn granted(&self, who: &Identities, acl: AclList<'_>, cover_everybody: fn(&Acl<'_>) -> bool) -> i32 {
        let identities: SmallVec<[(&str, &str); 4]> = who.list().iter().collect();
        if identities.iter().any(|(scheme, _)| *scheme == SUPER) {
            return perms::ALL;
        }

        let entries = acl.iter().filter(|entry| cover_everybody(entry) || self.matches_any(*entry, &identities));
        entries.fold(0, |granted, entry| granted | entry.perms)
    }

    /// Returns true if an ACL entry covers one of these identities, each given as its scheme and its id.
    fn matches_any(&self, entry: Acl<'_>, identities: &[(&str, &str)]) -> bool {
        let Some(scheme) = entry.scheme.and_then(|name| self.scheme(name)) else { return false };
        let Some(listed) = entry.id else { return false };

        let is_any_user = scheme == Scheme::Sasl && self.any_sasl_user() == Some(listed);
        identities.iter().any(|(name, own)| *name == scheme.name() && (is_any_user || scheme.matches(own, listed)))
    }

    /// Normalizes an ACL from a client and returns it encoded. Duplicates are removed, and each `auth` entry is
    /// replaced by the identities that the client has proved. An id that is not UTF-8 gets replacement characters.
    /// These changes may add up to `growth_max` bytes. Fails if they add more, or if the ACL is empty, has an unknown
    /// scheme or an invalid id, or has an `auth` entry although the client has proved no identity.
    pub(super) fn normalized<'a>(
        &self,
        who: &Identities,
        acl: AclList<'a>,
        growth_max: usize,
    ) -> Result<Cow<'a, [u8]>, AclError> {
        let Some(readable) = with_readable_ids(acl) else { return self.expanded(who, acl, growth_max) };

        let growth = readable.len().saturating_sub(acl.encoded().len());
        let growth_left = growth_max.checked_sub(growth).ok_or(AclError::TooLong)?;
        let readable = AclList::from_encoded(&readable).expect("encoded here");
        Ok(Cow::Owned(self.expanded(who, readable, growth_left)?.into_owned()))
    }

    /// Validates the entries, removes duplicates and replaces `auth`.
    fn expanded<'a>(&self, who: &Identities, acl: AclList<'a>, growth_max: usize) -> Result<Cow<'a, [u8]>, AclError> {
        let who = who.list();
        let mut seen = BTreeSet::new();
        let mut entries: Vec<Acl<'_>> = Vec::new();
        let mut is_same = true;
        let mut growth = 0;
        for entry in acl.iter() {
            if !seen.insert((entry.perms, entry.scheme, entry.id)) {
                is_same = false;
                continue;
            }

            match (entry.scheme, entry.id) {
                (Some("world"), Some("anyone")) => entries.push(entry),
                (Some("auth"), _) => {
                    let before = entries.len();
                    for (scheme, id) in who.iter() {
                        if self.scheme(scheme).is_some_and(Scheme::needs_proof) {
                            entries.push(Acl { perms: entry.perms, scheme: Some(scheme), id: Some(id) });
                        }
                    }

                    growth += entries[before..].iter().map(Jute::encoded_len).sum::<usize>();
                    if entries.len() == before {
                        return Err(AclError::Invalid);
                    }
                    if growth > growth_max {
                        return Err(AclError::TooLong);
                    }
                    is_same = false;
                }
                (Some(name), Some(id)) if self.scheme(name).is_some_and(|scheme| scheme.is_valid(id)) => {
                    entries.push(entry);
                }
                _ => return Err(AclError::Invalid),
            }
        }

        if entries.is_empty() {
            return Err(AclError::Invalid);
        }
        if is_same {
            return Ok(Cow::Borrowed(acl.encoded()));
        }
        Ok(Cow::Owned(encode_acls(entries.into_iter())))
    }

    /// The identities of a client after an `auth` request. None if the request fails.
    pub fn authenticate(&self, who: &Identities, scheme: &str, sent: Option<&[u8]>) -> Option<Identities> {
        match Scheme::from_name(scheme)? {
            // The client has this identity since it connected.
            Scheme::Ip => Some(who.clone()),
            Scheme::Digest => self.digest.as_ref()?.add(who, sent?),
            // The connection has it since the handshake, or never gets one.
            Scheme::X509 => who.list().iter().any(|(name, _)| name == Scheme::X509.name()).then(|| who.clone()),
            // That has requests of its own.
            Scheme::Sasl => None,
        }
    }

    /// The identities of a client that has shown a certificate with this subject. None if it is too long.
    pub fn certify(&self, who: &Identities, subject: &str) -> Option<Identities> {
        let own = (Scheme::X509.name(), subject);
        let is_super = self.super_subject.as_deref() == Some(subject);
        if is_super { who.with(&[(SUPER, subject), own]) } else { who.with(&[own]) }
    }

    /// The identities of a client that has logged in with SASL as this user. None if there are too many.
    pub fn log_in(&self, who: &Identities, user: &str) -> Option<Identities> {
        let own = (Scheme::Sasl.name(), user);
        let is_super = self.sasl.as_ref().is_some_and(|sasl| sasl.super_users.iter().any(|name| name == user));
        if is_super { who.with(&[own, (SUPER, "")]) } else { who.with(&[own]) }
    }

    fn any_sasl_user(&self) -> Option<&str> {
        self.sasl.as_ref()?.any_user.as_deref()
    }

    /// Returns true if the client may send requests other than `auth` and `sasl`.
    pub fn is_authenticated(&self, who: &Identities) -> bool {
        let is_enforced = |(name, _): (&str, &str)| self.enforced.iter().any(|scheme| scheme.name() == name);
        self.enforced.is_empty() || who.list().iter().any(is_enforced)
    }

    /// The identities of a client as `whoAmI` shows them, without password hashes: an encoded
    /// [`corral_proto::IdList`].
    pub fn client_infos(&self, who: &Identities) -> Vec<u8> {
        let user = |(name, id)| (name, Scheme::from_name(name).map_or(id, |scheme| scheme.user(id)));
        encode_ids(who.list().iter().map(user))
    }

    fn scheme(&self, name: &str) -> Option<Scheme> {
        Scheme::from_name(name).filter(|scheme| match scheme {
            Scheme::Ip | Scheme::X509 => true,
            Scheme::Digest => self.digest.is_some(),
            Scheme::Sasl => self.sasl.is_some(),
        })
    }
}

/// The encoded ACL with replacement characters in the ids that are not UTF-8. `None` if no id is null or needs them.
fn with_readable_ids(acl: AclList<'_>) -> Option<Vec<u8>> {
    if acl.iter().all(|entry| entry.id.is_some()) {
        return None;
    }

    const CHECKED: &str = "the list was checked when it was decoded";
    let mut decoder = Decoder::new(acl.encoded());
    let mut encoded = decoder.int().expect(CHECKED).to_be_bytes().to_vec();
    while !decoder.is_empty() {
        encoded.extend(decoder.int().expect(CHECKED).to_be_bytes());
        put_buffer(&mut encoded, decoder.buffer().expect(CHECKED));
        let id = decoder.buffer().expect(CHECKED).map(decode_as_java);
        put_buffer(&mut encoded, id.as_deref().map(str::as_bytes));
    }
    Some(encoded)
}

/// The encoded ACL for a client that may read the node but has no ADMIN permission: `x` replaces the password
/// hashes of `digest`.
pub fn mask_hashes(acl: AclList<'_>) -> Vec<u8> {
    let ids: Vec<Option<Cow<'_, str>>> = acl
        .iter()
        .map(|entry| match (entry.scheme, entry.id.and_then(|id| id.split_once(':'))) {
            (Some("digest"), Some((user, _))) => Some(Cow::Owned(format!("{user}:x"))),
            _ => entry.id.map(Cow::Borrowed),
        })
        .collect();
    let entries: Vec<Acl<'_>> = acl.iter().zip(&ids).map(|(entry, id)| Acl { id: id.as_deref(), ..entry }).collect();
    encode_acls(entries.into_iter())
}

fn is_world(entry: &Acl<'_>) -> bool {
    entry.scheme == Some("world") && entry.id == Some("anyone")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{DigestOptions, SaslOptions};

    const ANYONE: Acl<'static> = Acl { perms: perms::READ, scheme: Some("world"), id: Some("anyone") };

    fn acl<'a>(perms: i32, scheme: &'a str, id: &'a str) -> Acl<'a> {
        Acl { perms, scheme: Some(scheme), id: Some(id) }
    }

    fn list(entries: &[Acl<'_>]) -> Vec<u8> {
        encode_acls(entries.iter().copied())
    }

    /// A client at the address 10.1.2.3 that has proved these identities.
    fn client(ids: &[(&str, &str)]) -> Identities {
        Identities::from_address([10, 1, 2, 3].into()).with(ids).unwrap()
    }

    #[test]
    fn acls_are_normalized_as_in_the_protocol_reference() {
        let known = client(&[("super", ""), ("digest", "a:1"), ("digest", "b:2"), ("x509", "CN=c"), ("sasl", "d")]);
        let fixed = |who: &Identities, entries: &[Acl<'_>]| {
            let bytes = list(entries);
            let fixed = AccessOptions::default().normalized(who, AclList::from_encoded(&bytes).unwrap(), 1000);
            fixed.map(Cow::into_owned)
        };
        for entries in [
            &[][..],
            &[Acl { id: None, ..ANYONE }],
            &[Acl { scheme: None, ..ANYONE }],
            &[Acl { id: Some("nobody"), ..ANYONE }],
            &[acl(1, "nope", "anyone")],
            &[acl(1, "super", "")],
            &[acl(1, "digest", "a")],
            &[acl(1, "x509", "bob")],
            &[acl(1, "ip", "10.1.2.3/33")],
        ] {
            assert_eq!(fixed(&known, entries), Err(AclError::Invalid), "{entries:?}");
        }
        let null = AccessOptions::default().normalized(&known, AclList::from_encoded(&[0xff; 4]).unwrap(), 1000);
        assert_eq!(null, Err(AclError::Invalid));
        let others = [acl(perms::WRITE, "world", "anyone"), acl(31, "ip", "10.0.0.0/8"), acl(31, "digest", "x:y")];
        assert_eq!(fixed(&known, &others), Ok(list(&others)));
        assert_eq!(fixed(&known, &[ANYONE, others[0], ANYONE]), Ok(list(&[ANYONE, others[0]])));
        // An identity that was not proved, or has a scheme that this server does not know, does not replace
        // `auth`.
        let auth = [acl(7, "auth", "whatever"), ANYONE];
        let proved = [acl(7, "digest", "a:1"), acl(7, "digest", "b:2"), acl(7, "x509", "CN=c"), ANYONE];
        assert_eq!(fixed(&known, &auth), Ok(list(&proved)));
        assert_eq!(fixed(&client(&[]), &auth), Err(AclError::Invalid));
    }

    #[test]
    fn an_id_that_is_not_utf8_gets_replacement_characters_up_to_the_limit() {
        let mut sent = list(&[ANYONE, acl(31, "digest", "u:?")]);
        *sent.last_mut().unwrap() = 0xff;
        let sent = AclList::from_encoded(&sent).unwrap();
        let fixed = |growth_max| AccessOptions::default().normalized(&client(&[]), sent, growth_max);
        assert_eq!(fixed(2).as_deref(), Ok(&*list(&[ANYONE, acl(31, "digest", "u:\u{fffd}")])));
        assert_eq!(fixed(1), Err(AclError::TooLong));
    }

    #[test]
    fn auth_entries_may_grow_an_acl_up_to_the_limit() {
        let known = client(&[("digest", "a:1"), ("digest", "b:2")]);
        let bytes = list(&[acl(1, "auth", ""), acl(2, "auth", "")]);
        let grows = |growth_max| {
            AccessOptions::default().normalized(&known, AclList::from_encoded(&bytes).unwrap(), growth_max).is_ok()
        };
        let entry = acl(1, "digest", "a:1").encoded_len();
        assert!(grows(4 * entry));
        assert!(!grows(4 * entry - 1));
    }

    #[test]
    fn permissions_are_bits_of_any_matching_entry() {
        let nobody = &Identities::NOBODY;
        let access = AccessOptions::default();
        assert!(access.allows(nobody, AclList::READ_ONLY, perms::READ | perms::ADMIN));
        assert!(!access.allows(nobody, AclList::READ_ONLY, perms::WRITE));
        assert!(AccessOptions { skip: true, ..access }.allows(nobody, AclList::READ_ONLY, perms::WRITE));
    }

    #[test]
    fn permissions_go_to_the_identities_that_an_acl_names() {
        let bytes = list(&[acl(1, "digest", "a:1"), acl(2, "ip", "10.0.0.0/8"), acl(4, "x509", "CN=c"), ANYONE]);
        let acl = AclList::from_encoded(&bytes).unwrap();
        let other = Identities::from_address([11, 1, 2, 3].into());
        let [a, b, root] =
            [("digest", "a:1"), ("digest", "b:1"), ("super", "")].map(|id| other.with(&[id]).expect("few"));
        let cert = other.with(&[("x509", "CN=c")]).unwrap();
        let access = AccessOptions::default();
        let may = |who: &Identities| [1, 2, 4, 8].map(|wanted| access.allows(who, acl, wanted));
        assert_eq!(may(&client(&[])), [true, true, false, false]);
        assert_eq!((may(&a), may(&b)), ([true, false, false, false], [true, false, false, false]));
        assert_eq!((may(&cert), may(&root)), ([true, false, true, false], [true; 4]));
        let secret = list(&[super::tests::acl(31, "digest", "a:1")]);
        let secret = AclList::from_encoded(&secret).unwrap();
        assert!(access.allows(&a, secret, 1));
        assert!(!access.allows(&b, secret, 1));
        assert!(access.allows(&root, secret, 1));
        let without_digest = AccessOptions { digest: None, ..access };
        assert!(!without_digest.allows(&a, secret, 1));
        assert!(without_digest.allows(&root, secret, 1));
    }

    #[test]
    fn auth_adds_an_identity_or_fails() {
        let super_digest = Some("super:lK75jTNcA+U9vtVEw5vB51mj/w4=".to_owned());
        let access = AccessOptions {
            digest: Some(DigestOptions { super_digest, ..DigestOptions::default() }),
            ..AccessOptions::default()
        };
        let begins = client(&[]);
        let after = |scheme: &str, sent: &[u8]| access.authenticate(&begins, scheme, Some(sent));
        assert_eq!(after("ip", b"99.9.9.9"), Some(begins.clone()), "the address of the client does not change");
        assert_eq!(after("digest", b"u:p"), Some(client(&[("digest", "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=")])));
        let root = client(&[("super", ""), ("digest", "super:lK75jTNcA+U9vtVEw5vB51mj/w4=")]);
        assert_eq!(after("digest", b"super:secret"), Some(root.clone()));
        assert_eq!(["world", "auth", "super", "x509", ""].map(|scheme| after(scheme, b"u:p")), [const { None }; 5]);
        assert_eq!(access.authenticate(&begins, "digest", None), None);
        assert_eq!(
            AccessOptions { digest: None, ..access.clone() }.authenticate(&begins, "digest", Some(b"u:p")),
            None
        );
        let users = [("ip", "10.1.2.3"), ("super", ""), ("digest", "super")];
        assert_eq!(access.client_infos(&root), encode_ids(users.into_iter()));
        let enforced = AccessOptions { enforced: vec![Scheme::Digest], ..access };
        assert!(!enforced.is_authenticated(&begins));
        assert!(enforced.is_authenticated(&root));
    }

    #[test]
    fn a_certificate_gives_its_subject_as_identity() {
        let access = AccessOptions { super_subject: Some("CN=root".into()), ..AccessOptions::default() };
        let bob = access.certify(&client(&[]), "CN=bob").unwrap();
        assert_eq!(bob, client(&[("x509", "CN=bob")]));
        assert_eq!(access.authenticate(&bob, "x509", None), Some(bob.clone()));
        let root = access.certify(&client(&[]), "CN=root");
        assert_eq!(root, Some(client(&[("super", "CN=root"), ("x509", "CN=root")])));
        assert_eq!(access.certify(&client(&[]), &"x".repeat(crate::requests::identity::BYTES_MAX)), None);
    }

    #[test]
    fn a_login_gives_its_user_as_identity() {
        let sasl = SaslOptions { super_users: vec!["boss".into()], any_user: Some("anybody".into()) };
        let access = AccessOptions { sasl: Some(sasl), ..AccessOptions::default() };
        let [bob, boss] = ["bob", "boss"].map(|user| access.log_in(&client(&[]), user).unwrap());
        assert_eq!((&bob, &boss), (&client(&[("sasl", "bob")]), &client(&[("sasl", "boss"), ("super", "")])));
        assert_eq!(access.authenticate(&bob, "sasl", Some(b"bob")), None);
        let may = |access: &AccessOptions, who: &Identities, id: &str| {
            access.allows(who, AclList::from_encoded(&list(&[acl(1, "sasl", id)])).unwrap(), 1)
        };
        let own_super = client(&[("sasl", "super")]);
        assert!(may(&access, &bob, "bob"));
        assert!(may(&access, &boss, "bob"));
        assert!(may(&access, &own_super, "bob"));
        assert!(may(&access, &bob, "anybody"));
        assert!(!may(&access, &bob, "ann"));
        assert!(!may(&access, &client(&[]), "anybody"));
        let auth = list(&[acl(1, "auth", "")]);
        let fixed = access.normalized(&bob, AclList::from_encoded(&auth).unwrap(), 1000).unwrap().into_owned();
        assert_eq!(fixed, list(&[acl(1, "sasl", "bob")]));
        let without = AccessOptions::default();
        let own = list(&[acl(1, "sasl", "bob")]);
        assert!(!may(&without, &bob, "bob"));
        assert_eq!(without.normalized(&bob, AclList::from_encoded(&own).unwrap(), 0), Err(AclError::Invalid));
    }

    #[test]
    fn password_hashes_are_hidden_without_admin_permission() {
        let bytes =
            list(&[acl(1, "digest", "u:secret:more"), acl(1, "digest", "plain"), acl(1, "sasl", "u:x:y"), ANYONE]);
        let shown = [acl(1, "digest", "u:x"), acl(1, "digest", "plain"), acl(1, "sasl", "u:x:y"), ANYONE];
        assert_eq!(mask_hashes(AclList::from_encoded(&bytes).unwrap()), list(&shown));
    }
}
