//! The cryptography that TLS uses: that of AWS-LC, with the key exchange groups and cipher suites that Java's peers
//! need.
//!
//! **Invariant**: there is one provider, and it is always passed on explicitly.
//!
//! **Not here**: which versions and suites an operator has enabled (`offer`).

use aws_lc_rs::agreement::{ECDH_P521, EphemeralPrivateKey, PublicKey, UnparsedPublicKey, agree_ephemeral};
use aws_lc_rs::rand::SystemRandom;
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use rustls::crypto::{ActiveKeyExchange, CipherSuiteCommon, CryptoProvider, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, SupportedCipherSuite, Tls12CipherSuite};
use std::sync::LazyLock;

/// The most plaintext that one side of a TLS 1.2 connection encrypts, in bytes. That version cannot change keys. With
/// this volume, an attacker's advantage against AES-GCM stays below 2⁻³², and a link at 1 GB/s lasts for 26 days.
pub(super) const TLS12_BYTES_MAX: u64 = 1 << 51;
/// The most records for the same key. The library's own limit of 2²⁴ assumes records of 16 KiB, and a reply has one of
/// its own.
const TLS12_RECORDS_MAX: u64 = 1 << 46;

/// The groups that nearly every peer has. The others take most of the time of a handshake.
pub(super) static FAST_GROUPS: [&dyn SupportedKxGroup; 2] = [kx_group::X25519, kx_group::SECP256R1];

/// All suites. Those with AES-128-GCM come first: the others are no safer in practice, and are slower.
static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let mut suites: Vec<_> = default_provider().cipher_suites.into_iter().map(with_more_records).collect();
    suites.sort_by_key(|suite| !suite.suite().as_str().is_some_and(|name| name.contains("AES_128_GCM")));
    suites
});

/// The provider with all groups and suites. In TLS 1.2, a client's groups also say which curves a server's certificate
/// may have.
pub(super) fn provider() -> CryptoProvider {
    let kx_groups = FAST_GROUPS.into_iter().chain([kx_group::SECP384R1, &Secp521r1]).collect();
    CryptoProvider { kx_groups, cipher_suites: SUITES.clone(), ..default_provider() }
}

fn with_more_records(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let SupportedCipherSuite::Tls12(suite) = suite else { return suite };
    let confidentiality_limit = suite.common.confidentiality_limit.max(TLS12_RECORDS_MAX);
    let common = CipherSuiteCommon { confidentiality_limit, ..suite.common };
    SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*suite })))
}

/// ECDH on P-521, which AWS-LC has and the TLS library does not list.
#[derive(Debug)]
struct Secp521r1;

struct Secp521r1Exchange {
    private: EphemeralPrivateKey,
    public: PublicKey,
}

impl SupportedKxGroup for Secp521r1 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let failed = |_| Error::FailedToGetRandomBytes;
        let private = EphemeralPrivateKey::generate(&ECDH_P521, &SystemRandom::new()).map_err(failed)?;
        let public = private.compute_public_key().map_err(failed)?;
        Ok(Box::new(Secp521r1Exchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for Secp521r1Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = || Error::from(PeerMisbehaved::InvalidKeyShare);
        // TLS allows only uncompressed points (RFC 8446, 4.2.8.2).
        if peer.first() != Some(&4) {
            return Err(invalid());
        }
        agree_ephemeral(self.private, UnparsedPublicKey::new(&ECDH_P521, peer), invalid(), |secret| Ok(secret.into()))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
