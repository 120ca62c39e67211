//! The kinds of background disk activity under which a comparison measures its cells.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// What disturbs the disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Noise {
    /// No background activity.
    None,
    /// Another program writes and syncs on the log disk.
    Writer,
    /// Another program repeatedly fills the log disk and frees part of it.
    Filler,
    /// The server takes snapshots continuously.
    Snapshots,
}

/// What readers are told about the noise with this name. `None` without noise, and for one that only a newer version
/// knows.
pub(crate) fn in_words(name: &str) -> Option<&'static str> {
    match name {
        "writer" => Some("with a background writer"),
        "filler" => Some("on a disk that fills up"),
        "snapshots" => Some("during snapshots"),
        _ => None,
    }
}
