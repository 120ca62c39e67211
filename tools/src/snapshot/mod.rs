//! `corral-tool snapshot`: shows what a snapshot holds, checks it, and compares it with another one.
//!
//! - [`source`] finds the snapshot files.
//! - [`node`] formats one node as text and as JSON.
//! - [`replay`] replays a log onto the tree of a snapshot.
//! - [`ls`], [`dump`], [`verify`], [`stat`] and [`diff`] are the commands.
//!
//! A snapshot is fuzzy: it is taken while writes go on, so it matches the tree of no single moment until the
//! log is replayed onto it. Commands whose output this could distort say so.
//!
//! **Invariants**: files are only read, so the server may be running. `dump` and `ls` keep one block in
//! memory, `stat` an entry for each subtree down to its depth, `verify` one tree, `diff` two.
//!
//! **Not here**: logs; the files of Apache ZooKeeper.

pub mod diff;
pub mod dump;
pub mod ls;
pub mod node;
pub mod replay;
pub mod source;
pub mod stat;
pub mod verify;

use crate::failure::Failure;
use clap::Subcommand;
use std::io::Write;

/// The command of `corral-tool snapshot`, with its options.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List snapshots, newest first, which is the order in which a server tries them
    Ls(ls::Options),
    /// Print the sessions and nodes of a snapshot, one per line
    Dump(dump::Options),
    /// Verify the entire contents of snapshots; exits with 1 if one is corrupt
    Verify(verify::Options),
    /// Print the number of nodes and bytes of each subtree, and the largest nodes
    Stat(stat::Options),
    /// Compare two snapshots; exits with 0 if they are equal, 1 if they differ, 2 if they cannot be compared
    Diff(diff::Options),
}

/// Runs one command. Its output goes to `out`, warnings about the output to `warn`.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    match &options.command {
        Command::Ls(options) => ls::run(options, out),
        Command::Dump(options) => dump::run(options, out, warn),
        Command::Verify(options) => verify::run(options, out),
        Command::Stat(options) => stat::run(options, out, warn),
        Command::Diff(options) => diff::run(options, out, warn),
    }
}
