//! `corral-bench doctor DIR…`: finds out what makes a server's commits slow or unsafe on this machine.
//!
//! It collects the facts about the machine and the directories, measures the parts of a commit, and orders its
//! findings by what they cost.
//!
//! ```text
//! options ─┬─ host ─────────────────────────┬─ verdict ─ report
//!          └─ probe::checkup, snapshots ────┘
//! ```
//!
//! **Invariants**: nothing is left in the directories, however the run ends. It changes no settings.
//!
//! **Not here**: which facts are suspicious ([`crate::host`]).

mod options;
mod other_writers;
mod snapshots;

pub(crate) use options::DoctorOptions;

use super::probe::FloorRounds;
use crate::cli::interrupt::{self, SecondInterrupt};
use crate::cli::output::{Output, SCHEMA, width};
use crate::host::cpu_usage::Ticks;
use crate::host::hardware::Hardware;
use crate::host::raid::{self, MemberCounters};
use crate::host::storage::Storage;
use crate::host::volume::VolumeGuard;
use crate::host::{Host, Machine, warn_if_debug};
use crate::results::doctor::DoctorReport;
use crate::results::doctor::verdict::{Measured, OtherWriters, weigh};
use crate::results::probe::diagnostics::Diagnostics;
use corral_engine::disk::WriteMode;
use corral_measure::host::origin::watch::DiskMeter;
use corral_measure::host::root::Root;
use corral_measure::host::scratch::ScratchDir;
use corral_measure::messages::print_stderr;
use corral_measure::probe::trial::find_trial;
use corral_server::config::Config;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// Measurements while snapshots are written, a third of a second each.
const ROUNDS: u64 = 3;

/// Examines the machine for `server` and prints the report. Returns the exit code: 1 if a finding needs action.
pub(crate) fn run(options: &DoctorOptions, server: &Config) -> Result<u8, String> {
    let stop = interrupt::listen(SecondInterrupt::HasNoEffect)?;
    let _guard = VolumeGuard::start([&server.log_dir, &server.data_dir], &stop)?;
    warn_if_debug();
    if let Some(notice) = options.notice() {
        print_stderr(&notice);
    }

    let output = Output::open(options.json.as_deref())?;
    let report = match examine(server, &stop) {
        Ok(report) => report,
        Err(_) if stop.load(Relaxed) => return Err("interrupted before everything was measured".into()),
        Err(why) => return Err(why),
    };
    output.write(&report.document().full_text(width()), &report)?;
    Ok(u8::from(report.is_serious()))
}

fn examine(server: &Config, stop: &AtomicBool) -> Result<DoctorReport, String> {
    let log_dir = &server.log_dir;
    let snapshot_dir = &server.data_dir;

    // The load of the machine is read first, because the measurement changes it.
    let mut host = Host::inspect();
    let before = Ticks::of_machine(&Root::real());
    let log = Storage { log_block: server.log.block, ..Storage::inspect(log_dir) };
    let snapshots = (log_dir != snapshot_dir).then(|| Storage::inspect(snapshot_dir));

    // The files of a trial go with this directory.
    let scratch = ScratchDir::make(log_dir, "doctor-")?;
    let settings = &server.log;
    let mut trial = Ok(None);
    let mode = WriteMode::select(scratch.path(), settings.io.only(), settings.sync.only(), settings.block, |block| {
        if settings.measure {
            trial = find_trial(log_dir, scratch.path(), block);
        }
        trial.clone().unwrap_or_default()
    });
    let mode = mode.map_err(|error| error.to_string())?;
    let trial = trial?;
    let is_log_direct = mode.is_direct_in(scratch.path());
    drop(scratch);

    let disk = DiskMeter::start(log_dir);
    let other_writers = OtherWriters::watch(&log.stack);
    let members_before = MemberCounters::read(&Root::real(), &log);
    let diagnostics = Diagnostics::measure(log_dir, mode.block.bytes(), stop)?;
    let raid_members = members_before.writes_since();
    let other_io = disk.finish();

    let snapshots_or_log = snapshots.as_ref().unwrap_or(&log);
    let is_shared = log.shared_disk(snapshots_or_log).is_some();
    let measured = Measured {
        diagnostics,
        beside_snapshots_us: if is_shared { Some(beside_snapshots(server, &mode, stop)?) } else { None },
        log_mode: format!("{}/{}", mode.io, mode.sync),
        is_log_direct,
        other_writers,
    };
    let after = Ticks::of_machine(&Root::real());
    host.cpu.stolen_percent =
        Some(before.zip(after).map_or(0.0, |(before, after)| after.since(before).stolen_percent()));

    // After the measurement, the disk is warm and its link has left any power-saving state.
    let hardware = Hardware::read_all(&Root::real(), &log);
    let mut known = [host.findings(&log, Some(snapshots_or_log)), host.load_findings()].concat();
    known.extend(hardware.iter().flat_map(|disk| disk.findings(&host.cpu)).chain(raid::slow_members(&raid_members)));
    known.extend(other_io.as_ref().map(crate::host::other_io));
    let mut findings = weigh(known, &measured, &mode, &log.durability);
    // If a trial has chosen the page cache, it is the fastest way here.
    if trial.is_some() {
        findings.retain(|finding| finding.id != "buffered-log");
    }

    Ok(DoctorReport {
        benchmark: "doctor".to_owned(),
        schema: SCHEMA,
        findings,
        measured,
        log,
        hardware,
        raid_members,
        snapshots,
        host,
        environment: Machine::inspect(),
    })
}

/// The p50 of a commit while the server's snapshots are written, and the p99 if there were enough commits, in µs.
fn beside_snapshots(server: &Config, mode: &WriteMode, stop: &AtomicBool) -> Result<(f64, Option<f64>), String> {
    let mut rounds = FloorRounds::new(mode.block.bytes());
    snapshots::beside(server, || (0..ROUNDS).try_for_each(|round| rounds.add(&server.log_dir, round, stop)))??;

    let (floor, _) = rounds.floor().ok_or("no commit was measured while snapshots were being written")?;
    Ok((floor.p50_us, floor.p99_us))
}
