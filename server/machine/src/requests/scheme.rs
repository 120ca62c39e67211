//! The schemes for the authentication of clients. They behave like Apache's providers in 3.9. A new scheme is a
//! new variant of [`Scheme`].
//!
//! `ip` is the address of the connection and needs no proof. `digest` is a user name with a hash of
//! `user:password`. It accepts a wrong password, but the client then gets an identity that no ACL names. `x509` is
//! the subject of the certificate that a client has shown when it connected with TLS. `sasl` is the name with which it
//! has logged in.
//!
//! **Not here**: the identities of a connection ([`super::identity`]), what an identity may do
//! ([`super::acl`]).

use super::identity::{Identities, decode_as_java};
use crate::options::{DigestOptions, Scheme};
use corral_net::sasl::is_principal;
use corral_net::tls::distinguished_name;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The scheme of an identity that may do everything. It cannot be in an ACL, and a client cannot authenticate
/// with it by name.
pub const SUPER: &str = "super";

impl Scheme {
    /// Returns true if a client has to prove identities of this scheme. Only such identities replace `auth` in
    /// an ACL.
    pub const fn needs_proof(self) -> bool {
        match self {
            Scheme::Ip => false,
            Scheme::Digest | Scheme::X509 | Scheme::Sasl => true,
        }
    }

    /// Returns true if `id` is valid in an ACL.
    pub fn is_valid(self, id: &str) -> bool {
        match self {
            Scheme::Ip => Network::parse(id).is_some(),
            // Java's `split` drops empty parts at the end.
            Scheme::Digest => id.trim_end_matches(':').split(':').count() == 2,
            Scheme::X509 => distinguished_name::is_valid(id),
            Scheme::Sasl => is_principal(id),
        }
    }

    /// Returns true if the id `listed` in an ACL covers a client with the identity `own`.
    pub fn matches(self, own: &str, listed: &str) -> bool {
        match self {
            Scheme::Ip => Network::parse(listed).zip(parse_address(own)).is_some_and(|(net, own)| net.contains(own)),
            Scheme::Digest | Scheme::X509 => own == listed,
            // As with Apache, this user needs no other setting.
            Scheme::Sasl => own == listed || own == SUPER,
        }
    }

    /// The part of an identity that may be shown: the user, without the hash.
    pub fn user(self, id: &str) -> &str {
        match self {
            Scheme::Ip | Scheme::X509 | Scheme::Sasl => id,
            Scheme::Digest => id.split_once(':').map_or(id, |(user, _)| user),
        }
    }
}

/// A range of IP addresses, `address[/bits]`.
struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    fn parse(text: &str) -> Option<Network> {
        let (address, prefix_len) = match text.split_once('/') {
            Some((address, prefix_len)) => (address, Some(prefix_len)),
            None => (text, None),
        };
        let address = parse_address(address)?;

        let width = if address.is_ipv4() { 32 } else { 128 };
        let bits = match prefix_len {
            Some(prefix_len) => prefix_len.parse().ok()?,
            None => width,
        };
        (bits <= width).then_some(Network { address, bits })
    }

    fn contains(&self, other: IpAddr) -> bool {
        let same = |differing: u128, all: u32| self.bits == 0 || differing >> (all - self.bits) == 0;
        match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => same((own.to_bits() ^ other.to_bits()).into(), 32),
            (IpAddr::V6(own), IpAddr::V6(other)) => same(own.to_bits() ^ other.to_bits(), 128),
            _ => false,
        }
    }
}

/// Parses an address as Apache does: IPv4 may have leading zeros, and IPv6 must not end in an IPv4 address.
fn parse_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        if text.contains('.') {
            return None;
        }
        return text.parse::<Ipv6Addr>().ok().map(IpAddr::V6);
    }

    let mut bytes = text.split('.').map(|part| part.parse::<u8>().ok());
    let mut next = || bytes.next().flatten();
    let address = Ipv4Addr::new(next()?, next()?, next()?, next()?);
    bytes.next().is_none().then_some(IpAddr::V4(address))
}

impl DigestOptions {
    /// The identity `user:hash` for these credentials. The hash covers the whole text, user name included.
    pub fn identity(&self, user_and_password: &str) -> String {
        let user = user_and_password.split(':').next().unwrap_or_default();
        format!("{user}:{}", self.hash.base64(user_and_password))
    }

    /// The identities of a client after it has sent these credentials. None if there are too many.
    pub(super) fn add(&self, who: &Identities, sent: &[u8]) -> Option<Identities> {
        let id = self.identity(&decode_as_java(sent));
        let own = (Scheme::Digest.name(), &*id);
        let is_super = self.super_digest.as_ref() == Some(&id);
        if is_super { who.with(&[(SUPER, ""), own]) } else { who.with(&[own]) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Hash;

    /// The expected values come from the protocol reference and from a JDK.
    #[test]
    fn a_digest_id_is_the_user_and_the_hash_of_user_and_password() {
        let of = |hash, text: &str| DigestOptions { hash, super_digest: None }.identity(text);
        assert_eq!(of(Hash::Sha1, "u:p"), "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=");
        assert_eq!(of(Hash::Sha1, "a:b:c").split(':').next(), Some("a"));
        assert_eq!(of(Hash::Sha1, "nocolon"), "nocolon:Ra+cHr2ZoHvBjtNArFGNGlVie4g=");
        assert_eq!(of(Hash::Sha1, ""), ":2jmj7l5rSw0yVb/vlWAYkK/YBwk=");
        assert_eq!(of(Hash::Sha256, "u:p"), "u:/Y8xRBngpX5duYn15uUqIRaIaCviy5TEwSk419hCwuA=");
        let long = "u:JuOwXdmk4f1omXNJj7k4ILDOHOlc+8PMyEaxl9nrWl6OmV83jKYivSqJWsp5PsMTda6BtnipueoU1r5DtBd7CA==";
        assert_eq!(of(Hash::Sha512, "u:p"), long);
        assert_eq!(of(Hash::Sha3, "u:p"), "u:3+U94Pf1dSrKR/q5qu/huTFf1Fha6TtpdtpSdhWvIS0=");
    }

    #[test]
    fn ids_in_acls_are_validated() {
        for (scheme, valid, invalid) in [
            (Scheme::Digest, &["a:b", ":b", "a:b:"][..], &["", ":", "a", "a:", "a:b:c", "::b"][..]),
            (
                Scheme::Ip,
                &["1.2.3.4", "010.0.0.1", "1.2.3.4/0", "1.2.3.4/32", "::", "::1/128", "1:2:3:4:5:6:7:8", "FE80::1/10"],
                &["", "1.2.3", "1.2.3.4.5", "1.2.3.256", "1.2.3.4/33", "1.2.3.4/", "1.2.3.4/8/8", "1.2.3.4/-1", "host"],
            ),
            (Scheme::X509, &["CN=bob,O=Example,C=DE", "cn=bob, o=Example"], &["bob", "CN=bob,"]),
            (Scheme::Sasl, &["bob", "bob@LAB.EXAMPLE", "svc/host@LAB.EXAMPLE"], &["a@b@c", "a/b/c@d"]),
            (Scheme::Ip, &[], &["::1/129", "1::2::3", "1:2:3", "1:2:3:4:5:6:7:8:9", "::ffff:1.2.3.4", "fe80::1%eth0"]),
        ] {
            assert_eq!(valid.iter().filter(|id| !scheme.is_valid(id)).collect::<Vec<_>>(), [&""; 0]);
            assert_eq!(invalid.iter().filter(|id| scheme.is_valid(id)).collect::<Vec<_>>(), [&""; 0]);
        }
    }

    #[test]
    fn addresses_match_if_the_bits_of_the_range_are_equal() {
        for (own, listed, matches) in [
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "10.1.2.4", false),
            ("10.1.2.3", "10.1.255.255/16", true),
            ("10.1.2.3", "10.2.0.0/15", false),
            ("10.1.2.3", "99.0.0.0/0", true),
            ("10.1.2.3", "::/0", false),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("2001:db8:0:0:0:0:0:1", "2001:db8::/32", true),
            ("2001:db9:0:0:0:0:0:1", "2001:db8::/32", false),
            ("2001:db9:0:0:0:0:0:1", "::/0", true),
            ("0:0:0:0:0:0:0:1", "1.2.3.4/0", false),
            ("10.1.2.3", "10.0.0.0/99", false),
        ] {
            assert_eq!(Scheme::Ip.matches(own, listed), matches, "{own} {listed}");
        }
    }
}
