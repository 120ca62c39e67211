//! The option types that `corral_server::config` fills in, and that the request processing reads.
//!
//! **Not here**: their keys and validation (`config`), and the decisions that depend on them (`requests`, `replica`).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest, Sha1};
use sha2::{Sha256, Sha512};
use sha3::Sha3_256;
use std::sync::Arc;
use std::time::Duration;

/// How a member holds its clients through a change of leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldOptions {
    /// The longest hold (`failover.holdTimeoutMs`). With zero, all connections are closed at once.
    pub timeout: Duration,
    /// Upper bound for the bytes of the changes that are withheld for watches.
    pub changes_bytes_max: usize,
}

impl HoldOptions {
    pub fn new(timeout: Duration) -> HoldOptions {
        HoldOptions { timeout, changes_bytes_max: 64 << 20 }
    }

    /// How soon a quorum must answer the votes of a member that holds its clients.
    pub(crate) fn quorum_timeout(&self) -> Duration {
        (self.timeout / 4).min(Duration::from_secs(1))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// The address of the client.
    Ip,
    /// A user name and the hash of a password.
    Digest,
    /// The subject of a certificate.
    X509,
    /// The user of a login with SASL.
    Sasl,
}

impl Scheme {
    pub fn from_name(name: &str) -> Option<Scheme> {
        [Scheme::Ip, Scheme::Digest, Scheme::X509, Scheme::Sasl].into_iter().find(|scheme| scheme.name() == name)
    }

    /// The name of the scheme in identities and ACLs.
    pub const fn name(self) -> &'static str {
        match self {
            Scheme::Ip => "ip",
            Scheme::Digest => "digest",
            Scheme::X509 => "x509",
            Scheme::Sasl => "sasl",
        }
    }
}

/// The hash function of `digest` (`DigestAuthenticationProvider.digestAlg`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hash {
    #[default]
    Sha1,
    Sha256,
    Sha512,
    Sha3,
}

impl Hash {
    pub const ALL: [Hash; 4] = [Hash::Sha1, Hash::Sha256, Hash::Sha512, Hash::Sha3];

    /// The name of the hash function in Java.
    pub const fn name(self) -> &'static str {
        match self {
            Hash::Sha1 => "SHA1",
            Hash::Sha256 => "SHA-256",
            Hash::Sha512 => "SHA-512",
            Hash::Sha3 => "SHA3-256",
        }
    }

    /// Returns true if `id` ends in a hash of the right length, so that some password could produce it.
    pub fn is_valid_id(self, id: &str) -> bool {
        let (_, hash) = id.split_once(':').unwrap_or_default();
        STANDARD.decode(hash).is_ok() && hash.len() == self.base64("").len()
    }

    pub(crate) fn base64(self, text: &str) -> String {
        match self {
            Hash::Sha1 => STANDARD.encode(Sha1::digest(text)),
            Hash::Sha256 => STANDARD.encode(Sha256::digest(text)),
            Hash::Sha512 => STANDARD.encode(Sha512::digest(text)),
            Hash::Sha3 => STANDARD.encode(Sha3_256::digest(text)),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DigestOptions {
    pub hash: Hash,
    /// The identity `user:hash` of the superuser. A client with this identity may do everything.
    pub super_digest: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaslOptions {
    /// Users who may do everything (`superUser`).
    pub super_users: Vec<String>,
    /// An id in ACLs that stands for every user (`letAnySaslUserDoX`).
    pub any_user: Option<String>,
}

/// The settings for access control. The defaults are Apache's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessOptions {
    /// No ACL is checked: every client may do everything (`skipACL`).
    pub skip: bool,
    /// The settings of the scheme `digest`. None if the scheme is switched off.
    pub digest: Option<DigestOptions>,
    /// The subject of the certificate with which a client may do everything
    /// (`X509AuthenticationProvider.superUser`).
    pub super_subject: Option<Arc<str>>,
    /// The settings of the scheme `sasl`. None if no client can have such an identity.
    pub sasl: Option<SaslOptions>,
    /// A connection needs an identity of one of these schemes before it may send requests other than `auth` and
    /// `sasl`. Empty: no identity is needed.
    pub enforced: Vec<Scheme>,
    /// This server checks access before a write goes to the leader (`enableEagerACLCheck`).
    pub checks_early: bool,
    /// Changes are written to the audit log (`audit.enable`). The text is the user of the server's process.
    pub audited_by: Option<Arc<str>>,
}

impl Default for AccessOptions {
    fn default() -> AccessOptions {
        let digest = Some(DigestOptions::default());
        AccessOptions {
            skip: false,
            digest,
            super_subject: None,
            sasl: None,
            enforced: Vec::new(),
            checks_early: false,
            audited_by: None,
        }
    }
}

/// Settings that decide which requests succeed and what txns contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequencerOptions {
    /// Clients may create nodes with a TTL (`extendedTypesEnabled`).
    pub ttl_nodes: bool,
    /// Txns carry the digest of the leader's tree, and learners compare it with their own (`digest.enabled`).
    pub digests: bool,
    /// Writes that exceed a hard quota fail (`enforceQuota`).
    pub enforces_quotas: bool,
    /// Clients may use the extensions of ClickHouse Keeper (`keeper.extensions`).
    pub keeper_extensions: bool,
    /// Upper bound on the bytes of a txn with a recursive removal (`jute.maxbuffer`), so that Apache's learners accept
    /// it.
    pub removal_bytes_max: usize,
}

impl Default for SequencerOptions {
    fn default() -> SequencerOptions {
        SequencerOptions {
            ttl_nodes: false,
            digests: true,
            enforces_quotas: false,
            keeper_extensions: false,
            removal_bytes_max: 0xf_ffff,
        }
    }
}

/// The limits above which a multiRead fails with BADARGUMENTS (`multiRead.*`).
#[derive(Clone, Copy, Debug)]
pub struct MultiReadLimits {
    /// The number of reads.
    pub ops: usize,
    /// The bytes of data and names in the reply. A small request can name the same large node thousands of times.
    pub bytes: usize,
    /// The same for a client of Keeper. ClickHouse batches by rows what it would otherwise read one by one.
    pub keeper_bytes: usize,
}

impl MultiReadLimits {
    pub const DEFAULT: MultiReadLimits = MultiReadLimits { ops: usize::MAX, bytes: 64 << 20, keeper_bytes: usize::MAX };
}

/// The settings for deleting empty containers and expired TTL nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReaperOptions {
    /// The interval between two checks of all nodes (`znode.container.checkIntervalMs`).
    pub every: Duration,
    /// The shortest time between two deletions (from `znode.container.maxPerMinute`).
    pub min_pause: Duration,
    /// How long a container is kept that never had a child, in ms. None: for ever
    /// (`znode.container.maxNeverUsedIntervalMs`).
    pub unused_ms: Option<i64>,
}

impl Default for ReaperOptions {
    fn default() -> ReaperOptions {
        ReaperOptions { every: Duration::from_secs(60), min_pause: Duration::from_millis(6), unused_ms: None }
    }
}

/// The settings of a throttle (`connection_throttle_*`).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ThrottleOptions {
    /// The number of tokens in a full bucket. At least 1.
    pub tokens: u32,
    /// The number of tokens in a refill.
    pub refill: u32,
    /// The interval between two refills, in ms. At least 1.
    pub refill_every_ms: u32,
    /// The tokens that a new session takes.
    pub new_session: u32,
    /// The tokens that a client takes when it resumes its session.
    pub resumed_session: u32,
    /// How handshakes are refused at random. `None` if they are not.
    pub random: Option<RandomRefusals>,
}

/// How the share of handshakes that are refused at random changes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RandomRefusals {
    /// The minimum time between two changes of the share.
    pub every: Duration,
    /// The share grows by this much when the bucket is empty.
    pub increase: f64,
    /// The share shrinks by this much when the bucket is nearly full.
    pub decrease: f64,
    /// The bucket is nearly full when at most this many tokens are missing.
    pub missing_max: u32,
}

/// Whether new sessions are local.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LocalSessions {
    /// All sessions are global.
    #[default]
    Off,
    /// New sessions are local, and cannot create ephemeral nodes.
    WithoutUpgrade,
    /// New sessions are local until they create an ephemeral node.
    WithUpgrade,
}
