//! How the write extensions of ClickHouse Keeper map to ZooKeeper's transactions, and which feature flags a member
//! offers.
//!
//! Every extended write is sequenced as a multi, and its transaction has only parts that ZooKeeper knows:
//!
//! | Operation | Parts |
//! |---|---|
//! | [`Write::CheckNotExists`], [`Write::CheckStat`] | [`NO_CHANGE`] |
//! | [`Write::TryRemove`] | a delete, or [`NO_CHANGE`] |
//! | [`Write::CreateIfNotExists`] | a create, or [`NO_CHANGE`] if the node exists |
//! | [`Write::RemoveRecursive`] | a delete for each node, children first, and then [`NO_CHANGE`] |
//!
//! The replica answers it like any multi. The client's worker then matches those results with the operations
//! ([`outcomes`]).
//!
//! **Not here**: validating the operations ([`super::sequencer`]), and the read extensions
//! ([`crate::clients::worker`]).

use corral_proto::keeper::{Batch, Features, OpResult, Operation, Write};
use corral_proto::request::PathVersion;
use corral_proto::response::Response;
use corral_proto::{MultiResult, Txn};

/// The flags that a member implements by itself, with any leader or without one.
pub const READ_FEATURES: Features = Features::FILTERED_LIST
    .union(Features::MULTI_READ)
    .union(Features::MULTI_WATCHES)
    .union(Features::LIST_WITH_STAT_AND_DATA)
    .union(Features::MAX_REQUEST_SIZE);

/// The flags that need the leader's support. ZooKeeper 3.8 omits the stat of a create2 in a multi.
pub const WRITE_FEATURES: Features = Features::CHECK_NOT_EXISTS
    .union(Features::CREATE_IF_NOT_EXISTS)
    .union(Features::REMOVE_RECURSIVE)
    .union(Features::CHECK_STAT)
    .union(Features::CREATE_WITH_STATS)
    .union(Features::TRY_REMOVE);

/// A part that changes nothing. Its condition always holds, in case a program that replays the log evaluates it.
pub const NO_CHANGE: Txn<'static> = Txn::Check(PathVersion { path: "/", version: -1 });

/// What one operation of a successful multi has done.
#[derive(Clone, Debug)]
pub struct Outcome<'a> {
    pub write: Write<'a>,
    /// Its result for the client.
    pub result: OpResult<'a>,
    /// The number of nodes that it has created, changed or deleted.
    pub nodes: usize,
}

/// Matches the operations of a multi with the `results` of its transaction's parts. `None` if the multi has failed, or
/// if they do not match, which a correct leader never causes.
pub fn outcomes<'a>(writes: &Batch<'a, Write<'a>>, results: &[MultiResult<'a>]) -> Option<Vec<Outcome<'a>>> {
    let mut results = results.iter().peekable();
    let mut outcomes = Vec::new();
    for write in writes.iter() {
        let mut nodes = 0;
        if matches!(write, Write::RemoveRecursive { .. }) {
            while results.next_if_eq(&&MultiResult::Delete).is_some() {
                nodes += 1;
            }
        }

        let last = results.next()?;
        let result = match (write, last) {
            (_, MultiResult::Error(_)) => return None,
            (Write::Standard(_), _) => OpResult::from(last),
            (Write::CreateIfNotExists(create), MultiResult::Create { .. } | MultiResult::Check) => {
                OpResult::success(write.number(), Response::Path(create.path))
            }
            (Write::TryRemove(_), MultiResult::Delete) | (_, MultiResult::Check) => {
                OpResult::success(write.number(), Response::Empty)
            }
            _ => return None,
        };
        if *last != MultiResult::Check {
            nodes += 1;
        }
        outcomes.push(Outcome { write, result, nodes });
    }

    if results.next().is_some() {
        return None;
    }
    Some(outcomes)
}
