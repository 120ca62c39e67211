//! The options of `corral-bench probe`.
//!
//! **Not here**: what the programs of `--for` need ([`super::programs`]).

use super::hosts::PORT;
use crate::cli::arguments::{check_dir, parse_duration, split_port};
use corral_measure::probe::programs::Program;
use std::path::PathBuf;
use std::time::Duration;

/// Measures what a directory's disk can do, or how far away another host is.
#[derive(Clone, Debug, clap::Args)]
#[command(
    override_usage = "corral-bench probe [OPTIONS] DIR...\n       \
                      corral-bench probe --for PROGRAM [OPTIONS] DIR\n       \
                      corral-bench probe --listen [HOST:PORT]\n       \
                      corral-bench probe --to HOST[:PORT] [OPTIONS]",
    after_help = "The probe writes to a new directory inside DIR and removes it at the end. The disk should otherwise \
                  be idle, because other load distorts the results.\n\n\
                  Exit codes: 0 if something was measured, 1 if not, 2 for invalid options. With --for or --p99: 1 if \
                  the disk exceeds the limit or is volatile, 2 if the measurement fails or has too few commits to \
                  check the limit, and otherwise 0, also if there is no limit."
)]
pub(crate) struct ProbeOptions {
    /// A directory on the disk to measure, such as a server's dataLogDir. With several directories, only their floors
    /// (the latency of a durable 4 KiB append) are measured and compared
    #[arg(value_name = "DIR", required_unless_present_any = ["to", "listen"])]
    pub dirs: Vec<PathBuf>,

    /// Measure only the most important configurations: about 5 s per directory on an SSD, and 40 s or more on a slow
    /// disk. With --for or --p99: create the log, then measure for 2 s instead of 10, and for up to 15 s instead of 60
    /// if a limit needs more commits. With --to: measure for one second instead of five
    #[arg(long, conflicts_with = "full")]
    pub quick: bool,

    /// Measure every combination, in about four minutes
    #[arg(long)]
    pub full: bool,

    /// Write like this program's log, and report the commits per second and the class of the disk. Only etcd publishes
    /// a limit for disks; for the others, a pass or a fail needs --p99
    #[arg(long = "for", value_name = "PROGRAM", value_enum, conflicts_with = "full")]
    pub program: Option<Program>,

    /// Pass or fail against this limit for the p99 latency, in which a stall counts by its duration. Without --for,
    /// it applies to Corral's log
    #[arg(long, value_name = "TIME", conflicts_with = "full", value_parser = parse_duration)]
    pub p99: Option<Duration>,

    /// Measure round trips to another host, which runs `corral-bench probe --listen`
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_address, conflicts_with_all = ["dirs", "full", "program", "p99", "listen"])]
    pub to: Option<String>,

    /// Listen for `corral-bench probe --to` from other hosts until interrupted [default: port 2889 on all addresses]
    #[arg(long, value_name = "HOST:PORT", num_args = 0..=1, default_missing_value = "0.0.0.0", value_parser = parse_address,
        conflicts_with_all = ["dirs", "quick", "full", "program", "p99", "seed", "json"])]
    pub listen: Option<String>,

    /// Seed for the order of the measurements. It is shown in the report [default: random]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,

    /// Also write the report to this file as JSON. With - the JSON goes to standard output, and the table to
    /// standard error
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl ProbeOptions {
    pub(super) fn program(&self) -> Option<Program> {
        self.program.or(self.p99.map(|_| Program::Corral))
    }

    /// The directories. They exist, and none is named twice.
    pub(super) fn dirs(&self) -> Result<&[PathBuf], String> {
        if self.dirs.len() > 1 && (self.full || self.program().is_some()) {
            return Err("--for, --p99 and --full take one directory: run the command once for each".to_owned());
        }
        for (at, dir) in self.dirs.iter().enumerate() {
            check_dir(dir)?;
            if self.dirs[..at].contains(dir) {
                return Err(format!("{} is named twice: name a directory on each disk", dir.display()));
            }
        }
        Ok(&self.dirs)
    }
}

fn parse_address(text: &str) -> Result<String, String> {
    split_port(text).map(|(host, port)| format!("{host}:{}", port.unwrap_or(PORT)))
}
