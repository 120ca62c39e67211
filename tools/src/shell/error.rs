//! Why a command failed: the message for the user and the exit code for scripts.
//!
//! The texts of refused requests are those of ZooKeeper's own shell, because scripts search for them.

use crate::failure::Failure;
use corral_proto::ErrorCode;
use std::fmt;
use std::io;

#[derive(Debug)]
pub enum Error {
    UnknownCommand(String),
    /// The server refused the request.
    Refused {
        code: i32,
        /// The path in the request. Empty if it had none.
        path: String,
    },
    /// No server answers, or the connection was lost.
    Unavailable(String),
    Other(Failure),
}

impl Error {
    pub fn usage(why: impl Into<String>) -> Error {
        Error::Other(Failure::Usage(why.into()))
    }

    /// The command was only partly carried out, or not at all.
    pub fn failed(why: impl Into<String>) -> Error {
        Error::Other(Failure::Failed(why.into()))
    }

    /// The exit code of the process if this was its last command.
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::Refused { .. } => 1,
            Error::Unavailable(_) => 3,
            Error::UnknownCommand(_) => 127,
            Error::Other(failure) => failure.code(),
        }
    }

    pub fn is(&self, expected: ErrorCode) -> bool {
        matches!(self, Error::Refused { code, .. } if *code == expected.code())
    }

    /// A short name for scripts: the protocol's name of the code, or the kind of failure.
    pub fn name(&self) -> &'static str {
        match self {
            Error::Refused { code, .. } => corral_net::client::error_name(*code),
            Error::Unavailable(_) => "Unavailable",
            Error::UnknownCommand(_) => "UnknownCommand",
            Error::Other(Failure::Usage(_)) => "Usage",
            Error::Other(_) => "Failed",
        }
    }
}

/// Commands that other shells and earlier releases of ZooKeeper have, and what does the same here.
const REPLACED: [(&str, &str); 3] = [("exit", "quit"), ("ls2", "ls -s"), ("rmr", "deleteall")];

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::UnknownCommand(name) => match REPLACED.iter().find(|(old, _)| old == name) {
                Some((_, new)) => write!(f, "Command not found: {name} (use {new})"),
                None => write!(f, "Command not found: {name} (help lists the commands)"),
            },
            Error::Unavailable(why) => f.write_str(why),
            Error::Other(failure) => failure.fmt(f),
            Error::Refused { code, path } => refusal(f, *code, path),
        }
    }
}

fn refusal(f: &mut fmt::Formatter<'_>, code: i32, path: &str) -> fmt::Result {
    let what = match ErrorCode::from_code(code) {
        Some(ErrorCode::NoNode) => "Node does not exist: ",
        Some(ErrorCode::NodeExists) => "Node already exists: ",
        Some(ErrorCode::NotEmpty) => "Node not empty: ",
        Some(ErrorCode::NoChildrenForEphemerals) => "Ephemerals cannot have children: ",
        Some(ErrorCode::NotReadOnly) => "Not a read-only call: ",
        Some(ErrorCode::InvalidAcl) => "Acl is not valid : ",
        Some(ErrorCode::NoAuth) => "Insufficient permission : ",
        Some(ErrorCode::BadArguments) => "Arguments are not valid : ",
        Some(ErrorCode::BadVersion) => "version No is not valid : ",
        Some(ErrorCode::QuotaExceeded) => "Quota has exceeded : ",
        Some(ErrorCode::NewConfigNoQuorum) => {
            "No quorum of new config is connected and up-to-date with the leader of last commmitted config - try \
             invoking reconfiguration after new servers are connected and synced"
        }
        Some(ErrorCode::ReconfigInProgress) => {
            "Another reconfiguration is in progress -- concurrent reconfigs not supported (yet)"
        }
        _ => return keeper_error(f, code, path),
    };
    write!(f, "{what}{path}")
}

/// The generic message of ZooKeeper's client, for codes that have no message of their own in its shell.
fn keeper_error(f: &mut fmt::Formatter<'_>, code: i32, path: &str) -> fmt::Result {
    let name = match ErrorCode::from_code(code) {
        Some(ErrorCode::NoWatcher) => "No such watcher",
        Some(ErrorCode::ReconfigDisabled) => "Reconfig is disabled",
        Some(ErrorCode::ThrottledOp) => "Op throttled due to high load",
        Some(ErrorCode::EphemeralOnLocalSession) => "Ephemeral node on local session",
        Some(other) => other.name(),
        None => return write!(f, "KeeperErrorCode = {code} for {path}"),
    };

    write!(f, "KeeperErrorCode = {name}")?;
    if !path.is_empty() {
        write!(f, " for {path}")?;
    }
    Ok(())
}

/// For writes to the output only.
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Other(error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_command_names_the_new_one() {
        let message = |name: &str| Error::UnknownCommand(name.to_owned()).to_string();
        assert_eq!(message("rmr"), "Command not found: rmr (use deleteall)");
        assert_eq!(message("rm"), "Command not found: rm (help lists the commands)");
    }
}
