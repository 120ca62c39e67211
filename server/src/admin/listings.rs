//! The reports that grow with the clients and their data. They are written while they are read from the cores.
//!
//! **Invariants**: no path is kept longer than its page. An item that exists from the beginning of a listing to its end
//! is listed exactly once.
//!
//! **Not here**: their text ([`super::words`]), their JSON (`super::commands`), and threads ([`crate::process`]).

use super::report::{ConnReport, SessionLists};
use corral_proto::SessionId;
use std::io;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    /// `cons`.
    Connections,
    /// `stat`.
    Stats,
    /// `dump`.
    Dump,
    /// `wchs`.
    WatchSummary,
    /// `wchc`.
    WatchesBySession,
    /// `wchp`.
    WatchesByPath,
}

impl Listing {
    pub(crate) fn of_word(word: &str) -> Option<Listing> {
        Some(match word {
            "cons" => Listing::Connections,
            "stat" => Listing::Stats,
            "dump" => Listing::Dump,
            "wchs" => Listing::WatchSummary,
            "wchc" => Listing::WatchesBySession,
            "wchp" => Listing::WatchesByPath,
            _ => return None,
        })
    }
}

/// How much data is watched. Child watches are not included in any listing, as in Apache.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatchSummary {
    pub connections: usize,
    pub paths: usize,
    pub watches: usize,
}

/// Gets a session with the path of a watch or a node.
pub(crate) type EachPath<'a> = &'a mut dyn FnMut(SessionId, &str) -> io::Result<()>;

/// Where the items come from. A method fails if a core does not answer, or if `each` fails.
pub(crate) trait ListingSource {
    fn connections(&self, each: &mut dyn FnMut(&ConnReport) -> io::Result<()>) -> io::Result<()>;
    fn sessions(&self) -> io::Result<SessionLists>;
    /// The sessions that have ephemeral nodes, and how many.
    fn ephemeral_counts(&self) -> Vec<(SessionId, u64)>;
    /// The ephemeral nodes, those of one session together.
    fn ephemerals(&self, each: EachPath<'_>) -> io::Result<()>;
    /// The watches, those of one connection together.
    fn watches_by_session(&self, each: EachPath<'_>) -> io::Result<()>;
    /// The watches, those of one path together.
    fn watches_by_path(&self, each: EachPath<'_>) -> io::Result<()>;
    fn watch_summary(&self) -> io::Result<WatchSummary>;
}

/// Returns true if `key` differs from the `last` one, which it replaces.
pub(super) fn begins_group<K: PartialEq>(last: &mut Option<K>, key: K) -> bool {
    let is_new = last.as_ref() != Some(&key);
    *last = Some(key);
    is_new
}
