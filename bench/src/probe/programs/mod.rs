//! `corral-bench probe DIR --for PROGRAM`: says whether a disk is fast enough for the log of another program, before that is
//! installed.
//!
//! ```text
//! table ─ log ─ report
//! ```
//!
//! **Invariant**: nothing is left in the directory.
//!
//! **Not here**: Corral's own log ([`crate::probe`]).

mod log;
mod report;
mod table;

pub(crate) use table::Program;

use super::files::Files;
use crate::host::Machine;
use crate::terminal::interrupt::{self, SecondInterrupt};
use crate::terminal::output::Output;
use crate::terminal::volume::VolumeGuard;
use corral_engine::disk::durability::Durability;
use report::{Measured, Report};
use std::path::Path;
use std::time::Duration;

/// Measures for about five times `round`, and prints the report. `limit` replaces the limit of the program. Returns the exit
/// code: 1 if the disk is not good enough.
///
/// # Errors
/// One line: why nothing could be measured.
pub(super) fn run(
    program: Program,
    dir: &Path,
    limit: Option<Duration>,
    round: Duration,
    json: Option<&Path>,
) -> Result<u8, String> {
    let stop = interrupt::listen(SecondInterrupt::HasNoEffect)?;
    let _guard = VolumeGuard::start([dir], &stop)?;
    let output = Output::open(json)?;
    let needs = program.needs();
    let files = Files::make(dir, 1, &stop)?;
    let latencies = log::measure(&needs.way, &files, round, &stop)?;
    drop(files);
    let measured = Measured {
        dir: &dir.display().to_string(),
        latencies: &latencies,
        why_volatile: Durability::of(dir).volatile.map(|why| why.to_string()),
        limit,
    };
    let report = Report::new(&needs, measured, Machine::inspect().with_logs_in([dir]));
    output.write(&report.table(), &report)?;
    Ok(u8::from(!report.fits))
}
