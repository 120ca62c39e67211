//! Asynchronous notifications that the shell prints: watch events and changes of the session's state.

use serde_json::{Value, json};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The session has a new state: `SyncConnected`, `Disconnected`, `Expired` or `AuthFailed`.
    Session(&'static str),
    /// A watch has fired or was removed.
    Watch {
        /// ZooKeeper's name of the event.
        kind: String,
        path: String,
        /// The txn that changed the node. -1 if it is not known.
        zxid: i64,
    },
    /// So many events came faster than they could be printed, and are lost.
    Lost(u64),
}

impl Event {
    pub fn json(&self) -> Value {
        match self {
            Event::Session(state) => json!({ "event": "None", "state": state }),
            Event::Watch { kind, path, zxid } => json!({ "event": kind, "path": path, "zxid": format!("{zxid:#x}") }),
            Event::Lost(count) => json!({ "event": "Lost", "count": count }),
        }
    }
}

/// The text of ZooKeeper's own shell.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Session(state) => write!(f, "WatchedEvent state:{state} type:None path:null zxid: -1"),
            Event::Watch { kind, path, zxid } => {
                write!(f, "WatchedEvent state:SyncConnected type:{kind} path:{path} zxid: {zxid}")
            }
            Event::Lost(count) => write!(f, "{count} events were dropped because they arrived too quickly"),
        }
    }
}
