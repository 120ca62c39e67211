//! The table of the admin server's commands: their names, and who may use them.
//!
//! The routes, the defaults of the container image, the `access` line and the warnings at startup all read this table.
//! A new protected command needs a variant of [`Protected`] and a row. The compiler then asks for its implementation.
//!
//! **Not here**: whether a request is authorized ([`super::authorization`]), the responses ([`super::commands`],
//! [`super::protected`]).

use Access::{ChangesState, Public, RevealsData, Unsupported};
use corral_machine::replica::Intervention;

/// A command that needs an identity with all permissions on the root node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protected {
    /// Makes a snapshot, and usually sends it.
    Snapshot,
    /// Replaces the tree. This is not supported.
    Restore,
    /// Closes a share of the client connections. The sessions live on.
    ShedConnections,
    /// Ends one session, or closes its connection.
    Intervene(Intervention),
    TransferLeadership,
}

/// What a command can do, which decides who may use it.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    /// It shows or resets statistics, or shows settings. Anyone who reaches the port may use it, as in ZooKeeper.
    Public,
    /// It affects clients or the ensemble.
    ChangesState(Protected),
    /// It returns the data of all nodes. The container image turns such a command off by default.
    RevealsData {
        command: Protected,
        /// What the `access` line calls the data.
        what: &'static str,
        /// The boolean key that turns the command on.
        key: &'static str,
    },
    /// It is authorized like the other protected commands, and then fails.
    Unsupported(Protected),
}

pub(crate) struct Command {
    pub(crate) name: &'static str,
    /// The first one is the four-letter word that says the same, if there is one.
    pub(super) aliases: &'static [&'static str],
    pub(crate) access: Access,
}

const fn row(name: &'static str, aliases: &'static [&'static str], access: Access) -> Command {
    Command { name, aliases, access }
}

/// All commands, sorted by name.
pub(crate) const COMMANDS: &[Command] = &[
    row("close_connection", &[], ChangesState(Protected::Intervene(Intervention::CloseConnection))),
    row("configuration", &["conf", "config"], Public),
    row("connection_stat_reset", &["crst"], Public),
    row("connections", &["cons"], Public),
    row("dirs", &[], Public),
    row("dump", &[], Public),
    row("end_session", &[], ChangesState(Protected::Intervene(Intervention::EndSession))),
    row("environment", &["envi", "env"], Public),
    row("get_trace_mask", &["gtmk"], Public),
    row("hash", &[], Public),
    row("initial_configuration", &["icfg"], Public),
    row("is_read_only", &["isro"], Public),
    row("last_snapshot", &["lsnp"], Public),
    row("leader", &["lead"], Public),
    row("monitor", &["mntr"], Public),
    row("observer_connection_stat_reset", &["orst"], Public),
    row("observers", &["obsr"], Public),
    row("restore", &["rest"], Unsupported(Protected::Restore)),
    row("ruok", &[], Public),
    row("server_stats", &["srvr"], Public),
    row("set_trace_mask", &["stmk"], Public),
    row("shed_connections", &["shed"], ChangesState(Protected::ShedConnections)),
    row("slowest_writes", &["slow"], Public),
    row(
        "snapshot",
        &["snap"],
        RevealsData { command: Protected::Snapshot, what: "snapshots", key: "admin.snapshot.enabled" },
    ),
    row("stat_reset", &["srst"], Public),
    row("stats", &["stat"], Public),
    row("system_properties", &["sysp"], Public),
    row("top", &["tops"], Public),
    row("transfer_leadership", &[], ChangesState(Protected::TransferLeadership)),
    row("voting_view", &[], Public),
    row("watch_summary", &["wchs"], Public),
    row("watches", &["wchc"], Public),
    row("watches_by_path", &["wchp"], Public),
    row("zabstate", &[], Public),
];

impl Command {
    pub(super) fn find(requested: &str) -> Option<&'static Command> {
        COMMANDS.iter().find(|command| command.name == requested || command.aliases.contains(&requested))
    }

    /// `None` for a public command.
    pub(super) fn protected(&self) -> Option<Protected> {
        match self.access {
            Public => None,
            ChangesState(command) | RevealsData { command, .. } | Unsupported(command) => Some(command),
        }
    }

    /// The key that turns the command on, if it reveals data.
    pub(crate) fn key(&self) -> Option<&'static str> {
        if let RevealsData { key, .. } = self.access { Some(key) } else { None }
    }
}

impl Protected {
    pub fn name(self) -> &'static str {
        self.row().name
    }

    pub(super) fn row(self) -> &'static Command {
        COMMANDS.iter().find(|command| command.protected() == Some(self)).expect("each command has a row")
    }
}

/// The keys that turn on the commands which reveal data.
pub(crate) fn data_keys() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().filter_map(Command::key)
}
