//! The released option types that `corral-server` takes from the internal crates. cargo-semver-checks does not follow a
//! re-export, so they are written out here as a user's program may do. This stops compiling if a field is added,
//! renamed or removed.

use corral_server::options::{
    AccessOptions, DigestOptions, Hash, LocalSessions, MultiReadLimits, RandomRefusals, ReaperOptions, SaslOptions,
    Scheme, SequencerOptions, ThrottleOptions,
};
use corral_zab::election::ElectionTimeouts;
use corral_zab::leadership::SyncLimits;
use corral_zab::reconfig::ReconfigRules;
use std::time::Duration;

#[test]
fn the_defaults_of_released_options_are_unchanged() {
    let ms = Duration::from_millis;
    let access = AccessOptions {
        skip: false,
        digest: Some(DigestOptions { hash: Hash::Sha1, super_digest: None }),
        super_subject: None,
        sasl: None,
        enforced: Vec::new(),
        checks_early: false,
        audited_by: None,
    };
    let rules = SequencerOptions {
        ttl_nodes: false,
        digests: true,
        enforces_quotas: false,
        keeper_extensions: false,
        removal_bytes_max: 0xf_ffff,
    };
    let election = ElectionTimeouts { finish: ms(200), repeat_min: ms(200), repeat_max: ms(60_000) };

    assert_eq!(access, AccessOptions::default());
    assert_eq!(rules, SequencerOptions::default());
    assert_eq!(election, ElectionTimeouts::default());
    assert_eq!(SaslOptions { super_users: Vec::new(), any_user: None }, SaslOptions::default());
    assert_eq!(ReaperOptions { every: ms(60_000), min_pause: ms(6), unused_ms: None }, ReaperOptions::default());
    assert_eq!(SyncLimits { snapshots: 10, transactions: 100 }, SyncLimits::default());
}

/// The types without a default, and the enums.
const _: () = {
    let random = Some(RandomRefusals { every: Duration::ZERO, increase: 0.0, decrease: 0.0, missing_max: 0 });
    let _ = ThrottleOptions { tokens: 1, refill: 1, refill_every_ms: 1, new_session: 1, resumed_session: 1, random };
    let _ = MultiReadLimits { ops: 1, bytes: 1, keeper_bytes: 1 };
    let _ = ReconfigRules { voters_min: 1, allows_multiple_addresses: false };

    let (Scheme::Ip | Scheme::Digest | Scheme::X509 | Scheme::Sasl) = Scheme::Ip;
    let (Hash::Sha1 | Hash::Sha256 | Hash::Sha512 | Hash::Sha3) = Hash::Sha1;
    let (LocalSessions::Off | LocalSessions::WithoutUpgrade | LocalSessions::WithUpgrade) = LocalSessions::Off;
};
