//! The protocol laboratory: two-phase commit, three-phase commit, Paxos, Raft and ZAB side by side.
//!
//! It shows what each protocol guarantees, how it fails, and what it costs on a given disk.
//!
//! - [`member`] is the interface that all protocols implement. [`safety`] has the safety properties that they
//!   guarantee.
//! - [`two_phase`] (with its [`registers`]), [`three_phase`], [`paxos`] and [`raft`] are written for readability.
//!   [`zab`] runs the code of Corral's server.
//! - [`simulation`] runs any of them on a simulated network and disk, and [`real`] on a real disk.
//! - [`scenario`] defines the fault scenarios, which [`mod@run`] executes and [`diagram`] and [`page`] draw.
//! - [`count`] counts the messages and flushes of a decision. [`compare`] adds measurements on a real disk.
//!
//! **Not here**: production implementations of these protocols. Logs and histories are never compacted.
//!
//! # Example
//!
//! Three Raft members elect a leader and commit a write, in simulated time:
//!
//! ```
//! use corral_lab::member::{Answer, Write};
//! use corral_lab::raft::Raft;
//! use corral_lab::simulation::{Settings, Simulation};
//!
//! let mut run = Simulation::<Raft>::new(Settings::default());
//! assert!(run.run_until(10_000, |run| !run.leaders().is_empty()));
//!
//! let write = Write { key: 0, value: 1 };
//! run.request(run.leaders()[0], write);
//! run.run_until_answered(write);
//!
//! assert_eq!(run.history.answer_for(write), Some(Answer::Committed));
//! assert!(run.history.is_sound());
//! ```

pub mod member;
pub mod mutation;
pub mod safety;

pub mod paxos;
pub mod raft;
pub mod registers;
pub mod three_phase;
pub mod two_phase;
pub mod zab;

pub mod simulation;

pub mod diagram;
pub mod page;
pub mod scenario;

pub mod run;

pub mod count;
pub mod real;

pub mod compare;

#[cfg(test)]
mod exhaustive;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;

/// The command of `corral-tool lab`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum Command {
    /// Simulate a scenario, draw it, and report which safety properties held
    Run(run::RunOptions),
    /// Count the messages and flushes per decision, and measure latency and throughput on a disk
    Compare(compare::CompareOptions),
}

pub fn run(command: &Command, out: &mut dyn io::Write) -> Result<(), Failure> {
    match command {
        Command::Run(options) => run::run(options, out),
        Command::Compare(options) => compare::run(options, out),
    }
}

#[derive(Debug)]
pub enum Failure {
    /// The arguments are wrong.
    Usage(String),
    /// Something did not work.
    Failed(String),
    Output(io::Error),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Usage(why) | Failure::Failed(why) => f.write_str(why),
            Failure::Output(error) => write!(f, "cannot write the output: {error}"),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Output(error)
    }
}
