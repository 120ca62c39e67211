//! A run: writes as fast as the disk and the witness allow, until the power is cut or somebody ends it.
//!
//! **Invariant**: the witness hears of a write only after the disk has acknowledged it.
//!
//! **Not here**: which writes are allowed ([`super::writer`]).

use super::link::Link;
use super::progress::RunId;
use super::run_dir::{Run, RunDir};
use super::writer::Writer;
use crate::terminal::output::print_stderr;
use crate::terminal::volume;
use corral_engine::disk::device::Device;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::trial::{Mode, Trial};
use corral_engine::disk::{BlockSize, WriteMode};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The user is told to pull the plug when this number of writes is noted.
const READY: u64 = 500;

/// How a run writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// `None`: as a server would.
    pub(super) mode: Option<Mode>,
    /// Writes in flight.
    pub(super) depth: usize,
    /// Size of all files together.
    pub(super) bytes: u64,
}

/// Writes in `dir` until `stop` is set, and removes the files then. Returns the number of noted writes.
///
/// # Errors
/// One line: the disk, the witness, or the directory.
pub(super) fn write(dir: &Path, witness: &str, load: Load, stop: &AtomicBool) -> Result<u64, String> {
    let run_dir = RunDir::of(dir);
    run_dir.clear(&RealFiles)?;
    let ended = write_in(&run_dir, dir, witness, load, stop);
    run_dir.remove();
    ended
}

fn write_in(run_dir: &RunDir, dir: &Path, witness: &str, load: Load, stop: &AtomicBool) -> Result<u64, String> {
    volume::check_room(dir, load.bytes)?;
    let (io, sync) = load.mode.unzip();
    let trial = || Trial::find(dir, run_dir.path());
    let mode = WriteMode::choose_fastest(run_dir.path(), io, sync, Some(BlockSize::MAX), trial)?;
    if let Some(why) = Durability::of(dir).why_lost(mode.sync) {
        print_stderr(&format!("WARNING: {why}, so a power cut may lose writes"));
    }
    let run = Run::new(RunId(SmallRng::from_os_rng().random()), &mode, load.bytes);
    let files = run_dir.make(&RealFiles, &run, &mode)?;
    let device = Device::open(&mode).map_err(|error| format!("cannot open the disk: {error}"))?;
    let mut writer = Writer::new(device, &run, files, load.depth);
    let mut link = Link::begin(witness, run.run)?;
    print_stderr(&format!("run {} writes to {} with {}", run.run, run_dir.path().display(), run.mode));
    let (mut noted, mut is_ready) = (0, false);
    while !stop.load(Relaxed) {
        writer.submit();
        let news = if writer.in_flight() > 0 {
            if let Device::Ring(ring) = &mut writer.disk {
                ring.wait_for_write().map_err(|error| format!("cannot wait for the disk: {error}"))?;
            }
            link.report(writer.collect()?)?;
            link.poll()?
        } else {
            Some(link.wait()?)
        };
        if let Some(news) = news {
            writer.noted(news.writes)?;
            noted = news.writes.count();
        }
        if noted >= READY && !is_ready {
            is_ready = true;
            print_stderr(&format!(
                "the witness has recorded {noted} writes. Pull the plug at any time, and then run: corral-bench \
                 powercut {} --verify --witness {witness}",
                dir.display()
            ));
        }
    }
    Ok(noted)
}
