//! `corral-tool log`: inspects and verifies a transaction log, and salvages the readable part of a corrupt one.
//!
//! - [`source`] finds the directory and the files of a log.
//! - [`walk`] reads batches: along the chain, as recovery does, or every readable batch of one segment.
//! - [`analysis`] classifies a whole log into valid batches, crash leftovers and corruption. It divides the log into
//!   [`extent`]s.
//! - [`fault`] describes corruption and the transactions lost to it.
//! - [`transaction`] formats one transaction as text and as JSON.
//! - [`ls`], [`dump`], [`verify`] and [`repair`] are the commands.
//!
//! **Invariants**: an existing log is only opened for reading, so its server may be running (`repair` writes
//! elsewhere). A write in progress may look torn, but is not reported as corruption: corruption must look the same in
//! two analyses.
//!
//! **Not here**: snapshots; the files of Apache ZooKeeper.

pub mod analysis;
pub mod dump;
pub mod extent;
pub mod fault;
pub mod ls;
pub mod repair;
mod repair_plan;
mod server;
pub mod source;
pub mod transaction;
pub mod verify;
pub mod walk;

use crate::failure::Failure;
use clap::Subcommand;
use corral_proto::{SessionId, Zxid};
use std::io::Write;
use std::path::PathBuf;

/// The command of `corral-tool log`, with its options.
#[derive(Debug, clap::Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the segments of a log, with the contents and the state of each
    Ls {
        /// The directory with the segments, or the server's dataDir or dataLogDir
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print transactions, one per line
    Dump(Box<dump::Options>),
    /// Verify a whole log as a server does at startup, and list every problem; exits with 1 if the log is
    /// corrupt
    Verify(verify::Options),
    /// Write the readable transactions into a new log; the original stays unchanged
    Repair(repair::Options),
}

/// Parses a hexadecimal number with 0x in front, which may use all 64 bits, or a signed decimal number.
fn number(text: &str) -> Option<i64> {
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(hex) if !hex.starts_with('+') => u64::from_str_radix(hex, 16).ok().map(|number| number as i64),
        Some(_) => None,
        None => text.parse().ok(),
    }
}

pub(crate) fn zxid(text: &str) -> Result<Zxid, String> {
    number(text).map(Zxid).ok_or_else(|| "not a zxid; write it as 0x1f or 31".to_owned())
}

fn session(text: &str) -> Result<SessionId, String> {
    number(text).map(SessionId).ok_or_else(|| "not a session id; write it as 0x1f or 31".to_owned())
}

/// The count with its noun: `1 segment`, `2 segments`.
pub(crate) fn counted(count: u64, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}

/// A range of zxids: `0x1..0x5`, or one zxid alone.
fn range(first: Zxid, last: Zxid) -> String {
    if first == last { first.to_string() } else { format!("{first}..{last}") }
}

/// Runs one command. Its output goes to `out`, warnings about the output to `warn`.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    match &options.command {
        Command::Ls { dir } => ls::run(dir, out),
        Command::Dump(options) => dump::run(options, out, warn),
        Command::Verify(options) => verify::run(options, out),
        Command::Repair(options) => repair::run(options, out),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_may_be_hexadecimal_and_use_all_bits() {
        assert_eq!(number("0x1f"), Some(31));
        assert_eq!(number("31"), Some(31));
        assert_eq!(number("0xffffffffffffffff"), Some(-1));
        for not in ["", "0x", "0x+1", "1f", "0x1ffffffffffffffff", "one"] {
            assert_eq!(number(not), None, "{not}");
        }
    }
}
