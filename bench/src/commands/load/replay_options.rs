//! `corral-bench replay`: a load whose requests come from a captured file.
//!
//! **Not here**: the load itself ([`crate::commands::load`]).

use super::options::{LoadOptions, RunOptions, check_auth};
use crate::cli::arguments::parse_rate;
use crate::numbers::counted;
use clap::Args;
use corral_measure::load::replay::Recording;
use corral_measure::load::workload::values::ValueSizes;
use corral_measure::messages::print_stderr;
use corral_proto::OpCode;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A server takes at most about this number from one connection at a time.
const OUTSTANDING: usize = 1_000;
const LAST_REPLY: Duration = Duration::from_millis(1);
const LENGTH_MAX: Duration = Duration::from_secs(30 * 86_400);

#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Requests are sent at their recorded times, regardless of how fast the servers reply, with the same number of \
connections and in the same order on each. All paths are placed below a node of this run. Nodes that existed before \
the capture are created first, with the value sizes and child counts that the captured reads returned. \
Latency is measured from the time a request was due. The exit codes are those of `load`.

A write that failed in the capture fails in the replay, and all other version checks succeed. Sequential nodes are created with their recorded names. Authentication, ensemble \
reconfiguration, writes to /, invalid paths and watch re-registration are not replayed; the report counts them.")]
pub(crate) struct ReplayOptions {
    /// A file written by `corral-bench capture`
    pub file: PathBuf,

    /// Speed factor: 2 replays the file twice as fast
    #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = parse_rate)]
    pub speed: f64,

    /// Authenticate every session with the digest scheme
    #[arg(long, value_name = "USER:PASSWORD")]
    pub auth: Option<String>,

    #[command(flatten)]
    pub run: RunOptions,
}

impl ReplayOptions {
    /// Reads the file. Returns the load that plays it.
    pub(crate) fn load(&self) -> Result<LoadOptions, String> {
        check_auth("--auth", self.auth.as_deref())?;
        self.run.check()?;

        let recording = Recording::read(&self.file, self.speed)?;
        let file = self.file.display();
        let facts = &recording.facts;
        if let Some(cut) = recording.cut {
            print_stderr(&format!(
                "{file} is truncated at byte {}: replaying its {} complete records",
                cut.offset, cut.lines
            ));
        }
        if facts.missing > 0 {
            print_stderr(&format!(
                "{file} is missing {} records, because the disk was too slow during the capture",
                facts.missing
            ));
        }

        // The last request is due before the end, and so is its reply.
        let duration = Duration::from_nanos(recording.length_ns) + LAST_REPLY;
        if duration > LENGTH_MAX {
            return Err(format!("{file} would take longer than 30 days (--speed)"));
        }

        let connections = recording.connections.len();
        let threads = self.run.threads.map(|threads| threads.min(connections));
        Ok(LoadOptions {
            connections,
            outstanding: Some(OUTSTANDING),
            rate: Some(facts.requests as f64 / duration.as_secs_f64()),
            duration,
            warmup: Duration::ZERO,
            value_size: ValueSizes::between(*recording.sizes.start(), *recording.sizes.end()),
            keys: 0,
            auth: self.auth.clone(),
            recording: Some(Arc::new(recording)),
            run: RunOptions { threads, ..self.run.clone() },
            ..LoadOptions::plain()
        })
    }
}

/// Warnings for the report about what is not reproduced.
pub(super) fn warnings(recording: &Recording) -> Vec<String> {
    let mut warnings = Vec::new();
    if recording.unknown_outcomes > 0 {
        warnings.push(format!(
            "this file does not record which writes failed, so the version checks of {} succeed, and more may be \
             committed than in the capture. Capture the clients again with this release",
            counted(recording.unknown_outcomes, "write", "writes")
        ));
    }
    if recording.inexact_nodes > 0 {
        warnings.push(format!(
            "the reply sizes of {} are not reproduced, so reads may be cheaper than the captured ones: the file \
                 lacks their reply lines, or clients outside the capture changed them. Capture all clients with this \
                 release",
            counted(recording.inexact_nodes, "node", "nodes")
        ));
    }

    for (code, name) in [(OpCode::GetAcl, "getACL"), (OpCode::GetEphemerals, "getEphemerals")] {
        let count = recording.connections.iter().flatten().filter(|step| step.op.code == code).count();
        if count > 0 {
            warnings.push(format!(
                "the reply sizes of {name} ({}) are not reproduced, because a capture does not record them",
                counted(count, "request", "requests")
            ));
        }
    }
    warnings
}
