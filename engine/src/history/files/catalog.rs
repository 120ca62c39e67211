//! The table of all files and directories that `dataDir` and `dataLogDir` can hold, whichever crate writes them. It
//! generates `docs/reference/data-directory.md`, and the tests of startup fail on a file that it lacks.
//!
//! **Not here**: the files of a backup.

use super::epochs;
use super::from_backup;
use super::high_water_mark;
use super::identity;
use super::layout::{LOG_DIR, MEMBERSHIP_DIR, SNAPSHOT_DIR};
use super::{log_location, retired, session_secret};
use crate::disk::trial;
use crate::snapshot::fuzzy_range;
use Location::{DataDir, Log, LogHome, Membership, Snapshots};

/// A directory whose entries are in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    DataDir,
    /// `dataLogDir`, which is `dataDir` by default.
    LogHome,
    Log,
    Snapshots,
    Membership,
}

/// What an entry is to the server, which decides whether it may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A part of the history. These entries are valid only together.
    History,
    /// Other state or configuration that must be kept.
    State,
    /// Data that no server uses any more, and that is kept for the operator.
    Quarantined,
    /// A cache or a temporary file, which may be deleted while the server is stopped.
    Disposable,
}

#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// Its names. Each has at most one `*`, which stands for any text.
    pub names: &'static [&'static str],
    pub locations: &'static [Location],
    pub class: Class,
    /// Its description in the manual, in Markdown.
    pub purpose: &'static str,
}

/// The file that a backup locks to request a commit point from a running member.
pub const BACKUP_REQUEST: &str = "corral-backup-request";
/// The file in which the member replies.
pub const BACKUP_REPLY: &str = "corral-backup-reply";

const HOMES: &[Location] = &[DataDir, LogHome];

/// All entries. The first match counts, so temporary names precede the names that they are derived from.
pub const ENTRIES: &[Entry] = &[
    Entry {
        names: &["*.new"],
        locations: &[DataDir, LogHome, Log, Snapshots, Membership],
        class: Class::Disposable,
        purpose: "A file that is being written, compacted, recycled or deleted, or an unfinished restore or import",
    },
    Entry {
        names: &["*.tmp"],
        locations: &[DataDir, Membership],
        class: Class::Disposable,
        purpose: "A member list, a configuration file or `myid` that is being written",
    },
    Entry {
        names: &[".corral-write-probe", ".corral-direct-io-probe"],
        locations: &[DataDir, LogHome, Log, Snapshots],
        class: Class::Disposable,
        purpose: "A check at startup of whether the directory is writable, and supports direct I/O",
    },
    Entry {
        names: &["spare-log-*"],
        locations: &[Log],
        class: Class::Disposable,
        purpose: "A purged segment that is waiting to be recycled",
    },
    Entry {
        names: &["incompressible"],
        locations: &[Log],
        class: Class::Disposable,
        purpose: "A directory with an empty file for each segment that compaction need not try again",
    },
    Entry {
        names: &[trial::FILE],
        locations: &[LogHome],
        class: Class::Disposable,
        purpose: "The measured latency of each I/O mode. Without it, the server measures the disk again",
    },
    Entry {
        names: &["corral-ends"],
        locations: &[DataDir],
        class: Class::Disposable,
        purpose: "The number of unclean shutdowns, for the metrics",
    },
    Entry {
        names: &[BACKUP_REQUEST, BACKUP_REPLY],
        locations: &[DataDir],
        class: Class::Disposable,
        purpose: "The files through which a [backup](../backup.md#what-a-backup-contains) gets a commit point from a running member",
    },
    Entry {
        names: &["kerberos-replay-cache"],
        locations: &[DataDir],
        class: Class::Disposable,
        purpose: "The Kerberos logins of the last five minutes. Without it, they could be replayed",
    },
    Entry {
        names: &[LOG_DIR],
        locations: &[LogHome],
        class: Class::History,
        purpose: "The directory of the [write-ahead log](../../engine/README.md)",
    },
    Entry {
        names: &["log-*"],
        locations: &[Log],
        class: Class::History,
        purpose: "A segment, named after its number. A closed one also has `-ends-` and the offset of its end",
    },
    Entry {
        names: &[SNAPSHOT_DIR],
        locations: &[DataDir],
        class: Class::History,
        purpose: "The directory of the snapshots",
    },
    Entry {
        names: &["snapshot-*"],
        locations: &[Snapshots],
        class: Class::History,
        purpose: "A snapshot, named after the zxid from which the log is replayed onto it",
    },
    Entry {
        names: &[fuzzy_range::FILE],
        locations: &[Snapshots],
        class: Class::History,
        purpose: "The last transaction that a received or imported snapshot may hold a part of",
    },
    Entry {
        names: &["adopted"],
        locations: &[Snapshots],
        class: Class::History,
        purpose: "The directory in which a leader's snapshot is received. A complete snapshot in it replaces the log \
                  and all other snapshots",
    },
    Entry {
        names: &[identity::FILE],
        locations: &[DataDir, LogHome, Log, Snapshots, Membership],
        class: Class::History,
        purpose: "A random id that is equal in all directories of one server. It reveals an unmounted or swapped \
                  disk",
    },
    Entry {
        names: &[high_water_mark::FILE],
        locations: &[DataDir],
        class: Class::History,
        purpose: "The high-water mark: a transaction that the log has reached, which reveals an older copy of the \
                  log. It is recorded every 30 ticks, at shutdown, and by a restore or an import, with the commit \
                  point, the floors of the members, and the log's identity",
    },
    Entry {
        names: &[epochs::FILE],
        locations: HOMES,
        class: Class::History,
        purpose: "A member's accepted and current epoch, its roster, its cluster id, where its recent epochs began, \
                  the members with which it last started, the survivors of a recovery until their first leader, \
                  the ensemble that they have left, and whether its history is lost or incomplete. The newer copy counts",
    },
    Entry {
        names: &["epochs.spare"],
        locations: HOMES,
        class: Class::History,
        purpose: "Reserved space, so that a member can accept a new epoch when its disk is full",
    },
    Entry {
        names: &[from_backup::FILE],
        locations: &[DataDir],
        class: Class::History,
        purpose: "The last transaction and the cluster id of a restored backup. A member deletes it when it first serves",
    },
    Entry {
        names: &["corral-imported"],
        locations: &[DataDir],
        class: Class::History,
        purpose: "The last transaction that was imported in place. It reveals later writes of a ZooKeeper server \
                  that was still running",
    },
    Entry {
        names: &[session_secret::FILE],
        locations: &[DataDir],
        class: Class::History,
        purpose: "The automatic secret for session passwords. A member that lacks it gets it from its leader",
    },
    Entry {
        names: &[retired::FILE],
        locations: &[DataDir],
        class: Class::State,
        purpose: "A marker that [another ensemble has replaced](../troubleshooting.md#a-server-has-been-replaced) the \
                  server's own, so it does not start",
    },
    Entry { names: &["myid"], locations: &[DataDir], class: Class::State, purpose: "The id of a member" },
    Entry {
        names: &["initialize"],
        locations: HOMES,
        class: Class::State,
        purpose: "Your permission for a new member to [vote without \
                  data](../troubleshooting.md#when-a-quorum-has-lost-its-history). The server deletes it once it has \
                  synchronized",
    },
    Entry {
        names: &[log_location::FILE],
        locations: HOMES,
        class: Class::State,
        purpose: "The lock that keeps a second server out. It also tells the tools where the log is",
    },
    Entry {
        names: &[MEMBERSHIP_DIR],
        locations: &[DataDir],
        class: Class::State,
        purpose: "The directory of the [stored member list](membership.md#the-files)",
    },
    Entry {
        names: &["zoo.cfg.dynamic", "zoo.cfg.dynamic.next"],
        locations: &[Membership],
        class: Class::State,
        purpose: "The committed and the pending configuration",
    },
    Entry {
        names: &["own"],
        locations: &[Membership],
        class: Class::State,
        purpose: "The line with which the server listens, if it is not a member, or its line names another host or \
                  no client port",
    },
    Entry {
        names: &["first"],
        locations: &[Membership],
        class: Class::State,
        purpose: "The line with which the server first started, and up to 32 later ones, by which it recognizes a \
                  `zoo.cfg` that was never rewritten",
    },
    Entry {
        names: &["configured"],
        locations: &[Membership],
        class: Class::State,
        purpose: "The member lines with which a sole voter last started, by which it detects an edit. Without this \
                  file, the lines count as unchanged",
    },
    Entry {
        names: &["replaced"],
        locations: &[Membership],
        class: Class::State,
        purpose: "A marker that the server's line has moved to another host, so it does not start",
    },
    Entry {
        names: &["version-2"],
        locations: HOMES,
        class: Class::State,
        purpose: "As a directory, ZooKeeper's data. As a file, the fence that keeps ZooKeeper from starting without \
                  Corral's data",
    },
    Entry {
        names: &["corral-import-*", "version-2.export", "version-2.export-*"],
        locations: HOMES,
        class: Class::State,
        purpose: "The output of an interrupted import or revert. The next start completes or discards it",
    },
    Entry {
        names: &["corral-first-acl"],
        locations: &[DataDir],
        class: Class::State,
        purpose: "A marker that a container with Bitnami's layout has yet to restrict the first nodes to its SASL \
                  users",
    },
    Entry {
        names: &["corral-logins-required"],
        locations: &[DataDir],
        class: Class::State,
        purpose: "A marker that a container with Bitnami's layout has required logins at its last start",
    },
    Entry {
        names: &["conf", "zoo.cfg*"],
        locations: &[DataDir],
        class: Class::State,
        purpose: "The configuration of a server that Pravega's operator or `corral-tool ensemble` manages",
    },
    Entry {
        names: &["pid", "pid.identity", "server.log"],
        locations: &[DataDir],
        class: Class::State,
        purpose: "The process id, the start time and the log messages of a member that `corral-tool ensemble` has \
                  started",
    },
    Entry {
        names: &["damaged-*"],
        locations: &[Log, Snapshots],
        class: Class::Quarantined,
        purpose: "A corrupt segment or snapshot that the server can do without. Each directory keeps at most three, \
                  and none when its disk is full",
    },
    Entry {
        names: &["corral-log.damaged-*", "corral-snapshots.damaged-*"],
        locations: HOMES,
        class: Class::Quarantined,
        purpose: "A member's whole history, which was [corrupt or incomplete](../troubleshooting.md#corruption) at \
                  startup",
    },
    Entry {
        names: &["corral-log.given-up-*", "corral-snapshots.given-up-*"],
        locations: &[DataDir, LogHome, Log, Snapshots],
        class: Class::Quarantined,
        purpose: "A whole history that had diverged from the leader's, or from its own digests. **It may hold the only \
                  copy of committed writes**, so [inspect it first](../troubleshooting.md#foreign-server)",
    },
    Entry {
        names: &["corral-log.superseded-*", "corral-snapshots.superseded-*"],
        locations: &[DataDir, LogHome, Log, Snapshots],
        class: Class::Quarantined,
        purpose: "A member's whole history before a leader's snapshot or a truncation, [until it is \
                  purged](limits.md#replaced-histories). It is inside the original directory only if that is a mount \
                  point",
    },
    Entry {
        names: &["membership.retired-*"],
        locations: &[DataDir],
        class: Class::Quarantined,
        purpose: "A member list that was stored with other data",
    },
    Entry {
        names: &["before-recovery-*"],
        locations: &[DataDir],
        class: Class::Quarantined,
        purpose: "The configuration, the epochs and the member list from before `corral-tool ensemble recover`",
    },
    Entry {
        names: &["version-2.imported-*"],
        locations: HOMES,
        class: Class::Quarantined,
        purpose: "ZooKeeper's data from before an import. It lacks all later writes, and a revert does not need it",
    },
    Entry {
        names: &["corral.reverted-*"],
        locations: HOMES,
        class: Class::Quarantined,
        purpose: "Corral's history from before a revert. Keep it while `dataDir` has a `version-2.export-*`",
    },
];

impl Location {
    /// The configuration key of the directory, or its name.
    pub fn name(self) -> &'static str {
        match self {
            DataDir => "dataDir",
            LogHome => "dataLogDir",
            Log => LOG_DIR,
            Snapshots => SNAPSHOT_DIR,
            Membership => MEMBERSHIP_DIR,
        }
    }
}

impl Class {
    /// Returns true if a server starts with the same data after such an entry was deleted.
    pub fn is_deletable(self) -> bool {
        matches!(self, Class::Quarantined | Class::Disposable)
    }
}

/// Looks up the file or directory `name` in `location`.
pub fn find(location: Location, name: &str) -> Option<&'static Entry> {
    let matches = |pattern: &&str| match pattern.split_once('*') {
        Some((prefix, suffix)) => name.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix)),
        None => name == *pattern,
    };
    ENTRIES.iter().find(|entry| entry.locations.contains(&location) && entry.names.iter().any(matches))
}

/// The names in `dataDir` and `dataLogDir` that make up the history. None of them has a wildcard.
pub fn history_names() -> impl Iterator<Item = &'static str> {
    ENTRIES
        .iter()
        .filter(|entry| entry.class == Class::History && HOMES.iter().any(|home| entry.locations.contains(home)))
        .flat_map(|entry| entry.names.iter().copied())
}
