//! `corral-bench probe --to HOST` and `probe --listen`: measure round trips between two hosts, and name the settings of
//! both that make them longer.
//!
//! ```text
//!        ┌─ listen
//! wire ──┴─ round_trips ─ link ─ report
//! ```
//!
//! **Not here**: disks; what the network means for servers ([`crate::commands::predict`]).

mod listen;

pub(super) use listen::listen;

use crate::cli::output::{Output, width};
use crate::host::{Machine, NetworkInfo};
use crate::results::probe::network::NetworkReport;
use corral_measure::probe::round_trips;
use std::path::Path;
use std::time::Duration;

/// Where the listening side is by default: beside the ports of the servers.
pub(super) const PORT: u16 = 2889;

/// Measures round trips to the listening side at `host` in five rounds of this length, and prints the report.
pub(super) fn measure(host: &str, round: Duration, seed: u64, json: Option<&Path>) -> Result<(), String> {
    let output = Output::open(json)?;
    let (facts, latencies) = round_trips::measure(host, round, seed)?;
    let report = NetworkReport::new(host, &latencies, [NetworkInfo::inspect(), facts], Machine::inspect());
    output.write(&report.document().full_text(width()), &report)
}
