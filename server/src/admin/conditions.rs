//! The one list of what can be wrong with a running ensemble. The status page, `corral-tool top` and the metric
//! `health_condition` all show these conditions, and each alert rule belongs to at least one.
//!
//! **Invariant**: members exchange a condition as its position in the list, so new ones are appended.
//!
//! **Not here**: when a condition holds (`super::checks` for a server's own, [`super::health`] for those that compare
//! members).

use serde::{Deserialize, Serialize};

/// Something that needs an operator's attention.
#[derive(Debug, PartialEq, Eq)]
pub struct Condition {
    bit: u8,
    /// Its name in the metric and in JSON.
    pub name: &'static str,
    /// The rule in `docs/monitoring/alerts.yml` that covers it.
    pub alert: Option<&'static str>,
    /// The title of its entry in Troubleshooting.
    pub entry: &'static str,
    /// A phrase that follows the name of the member.
    pub summary: &'static str,
}

macro_rules! conditions {
    ($($bit:literal $constant:ident: $name:literal, $alert:expr, $entry:literal, $summary:literal;)*) => {
        $(
            #[doc = concat!("A member ", $summary, ".")]
            pub const $constant: &Condition =
                &Condition { bit: $bit, name: $name, alert: $alert, entry: $entry, summary: $summary };
        )*

        pub const ALL: &[&Condition] = &[$($constant),*];
    };
}

conditions! {
    0 SEVERAL_LEADERS: "several_leaders", None, "Member list mismatch", "leads beside another leader";
    1 NO_LEADER: "no_leader", Some("CorralDoesNotServe"), "No leader", "has no leader";
    2 DOWN: "down", Some("CorralDown"), "The server is down", "cannot be reached";
    3 MISSING: "missing", Some("CorralMemberMissing"), "A member is missing", "is not connected to the leader";
    4 SILENT: "silent", None, "A member is missing", "has missed heartbeats";
    5 LOG_FULL: "log_disk_full", Some("CorralLogDiskFull"), "Disk full", "cannot write, because its log disk is full";
    6 LOG_STUCK: "log_disk_stuck", Some("CorralLogDiskStuck"), "Slow writes", "has a log disk that completes no write";
    7 LOG_SLOW: "log_disk_slow", Some("CorralLogDiskSlow"), "Slow writes", "has a slow log disk";
    8 SLOW: "slow", None, "Slow writes", "is slow to acknowledge writes";
    9 DIVERGED: "diverged", Some("CorralTreesDiffer"), "Diverged trees", "has data that differs from the leader's";
    10 REFUSALS: "connections_refused", Some("CorralConnectionsRefused"), "Connections are refused",
        "refuses connections";
    11 ELECTIONS: "frequent_elections", Some("CorralElections"), "No leader", "has frequent leader elections";
    12 DUPLICATE_ID: "duplicate_server_id", Some("CorralDuplicateServerId"), "Duplicate server id",
        "sees two servers with one id";
    13 FOREIGN: "foreign_server", Some("CorralForeignServer"), "Foreign server", "refuses a server with foreign data";
    14 MEMORY: "memory_limit_near", Some("CorralMemoryLimitNear"), "Memory limit", "is close to its memory limit";
    15 SNAPSHOTS: "snapshots_fail", Some("CorralSnapshotsFail"), "Disk full", "cannot write snapshots";
    16 LOG_LOW: "log_disk_low", Some("CorralLogDiskFull"), "Disk full", "has little space left for its log";
    17 DIRECTORY: "directory_hangs", Some("CorralDirectoryHangs"), "Slow writes", "has an unresponsive directory";
    18 CORRUPTION: "corruption", Some("CorralDiskDamaged"), "Corruption", "has found corrupt or missing files";
    19 DESCRIPTORS: "few_descriptors", Some("CorralFewDescriptorsLeft"), "Connections are refused",
        "has almost no file descriptors left";
    20 LARGE_REPLIES: "large_replies", Some("CorralLargeReplies"), "Large replies",
        "has sent replies near the Java client's limit in the last minute";
    21 CERTIFICATE: "certificate_expires", Some("CorralCertificateExpires"), "TLS and logins",
        "has a certificate for clients that expires soon";
    22 PEER_CERTIFICATE: "peer_certificate_expires", Some("CorralMemberCertificateExpires"), "TLS and logins",
        "has a certificate for other servers that expires soon";
    23 RELOAD: "certificate_rejected", Some("CorralCertificateRejected"), "TLS and logins",
        "has rejected its changed certificate files";
    24 MEMBER_LIST: "member_list_mismatch", Some("CorralMemberListMismatch"), "Member list mismatch",
        "has a configuration that lists other members than those in force";
    25 CRASHED: "crashed", Some("CorralCrashed"), "The server is down", "has restarted after an unclean shutdown";
    26 REJECTIONS: "requests_rejected", Some("CorralRequestsRejected"), "Requests fail", "keeps rejecting requests";
    27 ROLLBACK: "rolled_back_member", Some("CorralMemberRolledBack"), "A member has gone back in time",
        "has found that a member has gone back in time";
    28 LOST_WRITES: "committed_writes_lost", Some("CorralCommittedWritesLost"), "Committed writes were given up",
        "has given up committed writes that the other members lack";
    29 TREE_FULL: "tree_nearly_full", Some("CorralTreeNearlyFull"), "Memory limit", "has almost no memory left for nodes";
}

/// A condition that holds for a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The [`Condition::name`]. A later release may report one that this one does not know.
    pub condition: String,
    /// The member. `None` for a standalone server, and for the ensemble as a whole.
    pub server_id: Option<i64>,
    /// A clause, such as `server 2 cannot be reached`.
    pub text: String,
}

impl Finding {
    /// `phrase` follows the name of the member.
    pub fn new(condition: &Condition, server_id: Option<i64>, phrase: &str) -> Finding {
        let name = server_id.map_or("the server".to_owned(), |id| format!("server {id}"));
        Finding { condition: condition.name.to_owned(), server_id, text: format!("{name} {phrase}") }
    }

    pub fn is(&self, condition: &Condition) -> bool {
        self.condition == condition.name
    }

    /// Its condition, if this release knows it.
    pub fn known(&self) -> Option<&'static Condition> {
        ALL.iter().copied().find(|condition| self.is(condition))
    }

    /// The most urgent conditions sort first.
    pub(super) fn rank(&self) -> u8 {
        self.known().map_or(u8::MAX, |condition| condition.bit)
    }
}

/// The conditions of these findings, as members exchange them.
pub fn to_bits(findings: &[Finding]) -> u64 {
    findings.iter().filter_map(Finding::known).fold(0, |bits, condition| bits | 1 << condition.bit)
}

/// The findings that another member has reported, without their details.
pub(super) fn from_bits(bits: u64, server_id: Option<i64>) -> impl Iterator<Item = Finding> {
    let reported = ALL.iter().filter(move |condition| bits & 1 << condition.bit != 0);
    reported.map(move |condition| Finding::new(condition, server_id, condition.summary))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_condition_survives_the_exchange_between_members() {
        for (position, condition) in ALL.iter().enumerate() {
            assert_eq!(usize::from(condition.bit), position);
            let finding = [Finding::new(condition, Some(2), condition.summary)];
            assert_eq!(Vec::from_iter(from_bits(to_bits(&finding) | 1 << 63, Some(2))), finding);
        }
    }
}
