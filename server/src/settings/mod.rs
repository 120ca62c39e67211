//! The syntax of configuration files, which [`crate::config`] and [`crate::membership_store`] share.
//!
//! **Not here**: the known keys and their meaning ([`crate::config`]).

pub(crate) mod file;
pub(crate) mod parsed;
pub mod text;

use corral_table::printable;
use file::{Origin, Setting};
use std::io;
use std::path::PathBuf;

/// Why the server cannot start with its configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file could not be read.
    #[error("{}: cannot be read: {source}", printable(&path.to_string_lossy()))]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A line or argument that is not a setting.
    #[error("{origin}: {why}")]
    Syntax {
        /// Where it is.
        origin: Origin,
        /// The problem.
        why: String,
    },
    /// A key that neither Apache nor Corral has.
    #[error("{origin}: {}: unknown key; {}", printable(key), match nearest {
        Some(nearest) => format!("did you mean {nearest}?"),
        None => "no known key is similar".to_owned(),
    })]
    UnknownKey {
        /// Where it is set.
        origin: Origin,
        /// The key.
        key: String,
        /// The most similar known key, if one is similar enough.
        nearest: Option<&'static str>,
    },
    /// A value that the key does not allow, or that contradicts other settings.
    #[error("{origin}: {}: {wrong}; allowed: {allowed}", printable(key))]
    BadValue {
        /// Where it is set.
        origin: Origin,
        /// The key.
        key: String,
        /// The problem.
        wrong: String,
        /// The allowed values.
        allowed: String,
    },
    /// A setting that requests a feature which does not exist here and which cannot be ignored safely. The
    /// message does not repeat the value, because it may be a password.
    #[error("{origin}: {}: {reason}; allowed: {}", printable(key), allowed.unwrap_or("none, remove this key"))]
    Refused {
        /// Where it is set.
        origin: Origin,
        /// The key.
        key: String,
        /// The reason.
        reason: &'static str,
        /// The only accepted value. `None` means that the key must not be set.
        allowed: Option<&'static str>,
    },
    /// A key that a configuration file must set.
    #[error("{}: {key}: is not set; allowed: {allowed}", printable(&path.to_string_lossy()))]
    Missing {
        /// The file.
        path: PathBuf,
        /// The key.
        key: &'static str,
        /// The allowed values.
        allowed: String,
    },
}

impl ConfigError {
    /// The key whose setting is wrong.
    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            ConfigError::UnknownKey { key, .. }
            | ConfigError::BadValue { key, .. }
            | ConfigError::Refused { key, .. } => Some(key),
            _ => None,
        }
    }

    /// Returns true if the wrong setting is that of `key`, or of an unknown key that looks like it.
    pub(crate) fn means(&self, key: &str) -> bool {
        self.key() == Some(key)
            || matches!(self, ConfigError::UnknownKey { nearest: Some(nearest), .. } if *nearest == key)
    }
}

/// What people overlook who write a comment behind a value.
pub(crate) const COMMENTS: &str = "a comment needs a line of its own";

/// The marks that people and word processors put around a value.
pub(crate) const QUOTES: [char; 9] =
    ['"', '\'', '`', '\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}', '\u{ab}'];

/// What people overlook whose value is wrong for this reason.
fn hint(value: &str) -> Option<&'static str> {
    if value.starts_with(QUOTES) {
        return Some("quotes are part of the value: remove them");
    }
    has_comment(value).then_some(COMMENTS)
}

pub(crate) fn has_comment(value: &str) -> bool {
    value.contains([' ', '\t']) && value.split([' ', '\t']).any(|word| word.starts_with('#'))
}

pub(crate) fn bad(setting: &Setting, wrong: String, allowed: &str) -> ConfigError {
    let wrong = match hint(&setting.value) {
        Some(hint) => format!("{wrong} ({hint})"),
        None => wrong,
    };
    ConfigError::BadValue { origin: setting.origin.clone(), key: setting.key.clone(), wrong, allowed: allowed.into() }
}
