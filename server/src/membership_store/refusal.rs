//! The reasons for which the stored membership prevents a start.

use super::layout::COMMITTED;
use super::members::Members;
use crate::settings::ConfigError;
use crate::settings::file::Origin;
use corral_engine::StorageError;
use corral_proto::{ServerId, Zxid};
use std::path::{Path, PathBuf};

/// Why a server with a valid configuration must not run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", StorageError::from(self.clone()))]
pub enum MembershipRefusal {
    /// A list that was stored with other data may be newer than the configured one.
    ForeignList { dir: PathBuf },
    /// A reconfiguration has moved this server's id to another host.
    Replaced {
        /// The file that records this.
        marker: PathBuf,
        id: ServerId,
        version: Zxid,
        /// The host that has the id now.
        host: String,
    },
}

impl MembershipRefusal {
    pub(super) fn replaced(members: &Members, marker: PathBuf) -> MembershipRefusal {
        let line = members.membership.server(members.me).unwrap_or(&members.own);
        let host = line.addresses[0].quorum.host.clone();
        MembershipRefusal::Replaced { marker, id: members.me, version: members.membership.version(), host }
    }
}

impl From<MembershipRefusal> for StorageError {
    fn from(refusal: MembershipRefusal) -> StorageError {
        match refusal {
            MembershipRefusal::ForeignList { dir } => StorageError::Refused {
                path: dir.join(COMMITTED),
                why: format!(
                    "this member list was stored with other data, and differs from the configured one. Make sure that \
                     the configuration has the ensemble's current members, and then delete {}",
                    dir.display()
                ),
            },
            MembershipRefusal::Replaced { marker, id, version, host } => StorageError::Refused {
                path: marker,
                why: format!(
                    "this server was replaced: configuration {:x} has server {id} at {host}, which is not on this \
                     host. Keep it stopped, or join it again with empty directories; if that address does lead here, \
                     delete this file",
                    version.0
                ),
            },
        }
    }
}

/// How the configured members contradict the stored ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    /// A standalone server would acknowledge writes that the ensemble discards later.
    #[error("the data belongs to an ensemble with these members, but the configuration has none")]
    NoMembers,
    #[error(
        "a reconfiguration has left this server as the only voter, but the configuration was edited to list several, \
         which could elect a second leader"
    )]
    SoleVoterEdited,
    /// A copy of the data must not join the ensemble that it was taken from.
    #[error("the data belongs to an ensemble with other members than the configured ones")]
    OtherEnsemble,
}

impl Conflict {
    /// The error with its remedy, for the membership directory `dir`.
    pub(crate) fn at(self, dir: &Path) -> ConfigError {
        let purpose = match self {
            Conflict::NoMembers => "to run standalone",
            Conflict::SoleVoterEdited | Conflict::OtherEnsemble => "to use the configured ones",
        };

        ConfigError::BadValue {
            origin: Origin::File { path: dir.join(COMMITTED), line: 1 },
            key: "server.N".into(),
            wrong: self.to_string(),
            allowed: format!("the members in this file; or delete {} {purpose}", dir.display()),
        }
    }
}
