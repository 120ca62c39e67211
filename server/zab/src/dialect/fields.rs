//! The names of the fields, and the encoding of their values. A number is hexadecimal, and a duration is a number of
//! microseconds.
//!
//! **Invariant**: a field keeps its name and its meaning while the last release reads it.

use crate::message::Message;
use corral_proto::identity::encode_ids;
use corral_proto::{IdList, Zxid};
use std::time::Duration;

// `FOLLOWERINFO`, `OBSERVERINFO`, and the notices about server ids.
pub(super) const CLUSTER_ID: &str = "corral-cluster-id";
pub(super) const CREDENTIALS: &str = "corral-credentials";
pub(super) const FLOORS: &str = "corral-floors";
pub(super) const HISTORY: &str = "corral-history";
pub(super) const LINEAGE: &str = "corral-lineage";
pub(super) const OBSERVER: &str = "corral-observer";
pub(super) const RENEW: &str = "corral-renew";
pub(super) const RESET: &str = "corral-reset";
pub(super) const SEEDED: &str = "corral-seeded";
pub(super) const SESSION_SECRET: &str = "corral-session-secret";
pub(super) const SIGHTING: &str = "corral-sighting";
pub(super) const WAIVES_FLOOR: &str = "corral-waives-floor";

// `ACKEPOCH` and `TRUNC`.
pub(super) const CHECKS_TRUNC: &str = "corral-checks-trunc";
pub(super) const HOLDS_CLIENTS: &str = "corral-holds-clients";
pub(super) const TAKES_BLOCKS: &str = "corral-takes-blocks";
pub(super) const INTACT_LOG: &str = "corral-intact-log";
pub(super) const LOG_END: &str = "corral-log-end";
pub(super) const PREFIX_CRC: &str = "corral-prefix-crc";

// `LEADERINFO`, `ACKEPOCH` and the notice itself.
pub(super) const KEEPALIVE: &str = "corral-keepalive";

// `NEWLEADER`, its `ACK`, and `UPTODATE`.
pub(super) const DIGEST: &str = "corral-digest";
pub(super) const EARLY_COMMIT: &str = "corral-early-commit";
pub(super) const FENCES_SESSIONS: &str = "corral-fences-sessions";
pub(super) const KEEPER_FEATURES: &str = "corral-keeper-features";
pub(super) const SERVE_FROM: &str = "corral-serve-from";
pub(super) const SESSION_LEASES: &str = "corral-session-leases";
pub(super) const STATIC_MEMBERS: &str = "corral-static-members";
pub(super) const SUSPECTS: &str = "corral-suspects";
pub(super) const TAKES_RUNS: &str = "corral-takes-runs";
pub(super) const TAKES_TRANSFERS: &str = "corral-takes-transfers";

// Heartbeats.
pub(super) const CONDITIONAL_STAMP: &str = "corral-held-stamp";
pub(super) const EXCLUDES_ZOOKEEPER: &str = "corral-only-session-leases";
pub(super) const STAMP: &str = "corral-stamp";
pub(super) const SUSPICION_TIMEOUT: &str = "corral-suspicion-timeout";
pub(super) const TAKES_NOTICES: &str = "corral-takes-notices";
pub(super) const UNHEARD: &str = "corral-unheard";

// `LEADERINFO`, `ACKEPOCH` and heartbeats.
pub(super) const TREE_CAPACITY: &str = "corral-tree-capacity";
pub(super) const TREE_MEMORY: &str = "corral-tree-memory";

// Heartbeats and the notice about them.
pub(super) const PASSED_ON: &str = "corral-passed-on";
pub(super) const RECEIVED: &str = "corral-received";
pub(super) const SLOW: &str = "corral-slow-host";

// The other notices.
pub(super) const CONFIRMATION: &str = "corral-confirmation";
pub(super) const OPERATOR_NOTICE: &str = "corral-notice";
pub(super) const REPORT: &str = "corral-report";
pub(super) const SESSION_MOVED: &str = "corral-session-moved";
pub(super) const SUCCESSOR: &str = "corral-successor";
pub(super) const SUCCESSOR_TIMEOUT: &str = "corral-successor-timeout";
pub(super) const ZOOKEEPER_OBSERVER: &str = "corral-older-observer";

// Proposals, `INFORM` and `REVALIDATE`.
pub(super) const LAST_SEEN: &str = "corral-last-seen";
pub(super) const PUBLIC_PASSWORD: &str = "corral-public-password";
pub(super) const RUN: &str = "corral-run";

/// A list with only [`RUN`]. It is a constant, so that sending a run allocates nothing.
pub(super) const RUN_FIELDS: &[u8] = b"\0\0\0\x01\0\0\0\x0acorral-run\0\0\0\x011";

/// A value that travels as a number.
pub(super) trait Number {
    fn encode(self) -> u64;
    fn decode(number: u64) -> Self;
}

impl Number for u64 {
    fn encode(self) -> u64 {
        self
    }

    fn decode(number: u64) -> u64 {
        number
    }
}

impl Number for Zxid {
    fn encode(self) -> u64 {
        self.0 as u64
    }

    fn decode(number: u64) -> Zxid {
        Zxid(number as i64)
    }
}

impl Number for Duration {
    fn encode(self) -> u64 {
        self.as_micros() as u64
    }

    fn decode(number: u64) -> Duration {
        Duration::from_micros(number)
    }
}

pub(super) fn parse_number<N: Number>(value: &str) -> Option<N> {
    u64::from_str_radix(value, 16).ok().map(N::decode)
}

impl Message {
    /// Each call validates the whole list, so a frequent packet with several fields is read in one pass.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.auth
            .as_deref()
            .and_then(|encoded| IdList::from_encoded(encoded).ok())
            .into_iter()
            .flat_map(|ids| ids.iter())
    }

    pub(super) fn with_field(self, name: &str, value: &str) -> Message {
        let fields = Vec::from_iter(self.fields().chain([(name, value)]));
        let encoded = encode_ids(fields.into_iter());
        Message { auth: Some(encoded.into()), ..self }
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        self.fields().find_map(|(found, value)| (found == name).then_some(value))
    }

    pub(super) fn with_flag(self, name: &str, is_set: bool) -> Message {
        if is_set { self.with_field(name, "1") } else { self }
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.field(name).is_some()
    }

    pub(super) fn with_number(self, name: &str, value: Option<impl Number>) -> Message {
        match value {
            Some(value) => self.with_field(name, &format!("{:x}", value.encode())),
            None => self,
        }
    }

    pub(super) fn number<N: Number>(&self, name: &str) -> Option<N> {
        parse_number(self.field(name)?)
    }
}
