//! The runs of one command, one for each directory: each writes as fast as its disk and the witness allow, until the
//! power is cut or the user stops it.
//!
//! **Invariants**: the witness hears of a write only after the disk has acknowledged it. Once a run has begun, its
//! files are removed only if it is cancelled. An error may be the first sign of the power cut, so it leaves them.
//!
//! **Not here**: which writes are allowed ([`super::writer`]).

use super::link::Link;
use super::location::Location;
use super::options::PowercutOptions;
use super::progress::{AHEAD, RunId};
use super::run_dir::{Claim, Run, RunDir};
use super::writer::Writer;
use crate::cli::progress::PeriodicLines;
use crate::host::volume;
use corral_engine::disk::WriteMode;
use corral_engine::disk::device::Device;
use corral_engine::disk::durability::Durability;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::trial::Trial;
use corral_engine::shell::quoted;
use corral_measure::messages::print_stderr;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread;

/// The user is told to pull the plug when this number of writes is recorded for every directory.
const READY: u64 = 500;

struct Runs<'a> {
    options: &'a PowercutOptions,
    dirs: &'a [PathBuf],
    witness: &'a str,
    stop: &'a AtomicBool,
    /// The number of runs that have [`READY`] recorded writes.
    ready: AtomicUsize,
}

/// Writes in all `dirs` until `stop` is set, and removes the files then. Returns false if a run has failed, and has
/// said why. An error means that no run has begun.
pub(super) fn write(
    dirs: &[PathBuf],
    witness: &str,
    options: &PowercutOptions,
    stop: &AtomicBool,
) -> Result<bool, String> {
    // Preparing the files takes a while, so the witness is checked first.
    Link::find(witness, Location::default())?;

    let claims = dirs.iter().map(|dir| RunDir::of(dir).claim(&RealFiles)).collect::<Result<Vec<_>, _>>()?;
    volume::check_free_space(dirs, options.size << 20)?;

    let runs = &Runs { options, dirs, witness, stop, ready: AtomicUsize::new(0) };
    Ok(thread::scope(|scope| {
        let threads: Vec<_> =
            dirs.iter().zip(claims).map(|(dir, claim)| scope.spawn(move || runs.run(dir, claim))).collect();

        let mut all_succeeded = true;
        for thread in threads {
            all_succeeded &= thread.join().unwrap_or(false);
        }
        all_succeeded
    }))
}

impl Runs<'_> {
    /// One run from its start to its end. Returns false if it has failed.
    fn run(&self, dir: &Path, claim: Claim) -> bool {
        let ended = self.write_in(dir, claim);
        let is_ok = ended.is_ok();
        // After the prompt, one failure may be a drive that was pulled, and the other runs go on.
        if !is_ok && self.ready.load(Relaxed) < self.dirs.len() {
            self.stop.store(true, Relaxed);
        }

        let message = match ended {
            Ok(recorded) => {
                let name = dir.display();
                format!("stopped after {recorded} recorded writes without a power cut; the files in {name} are removed")
            }
            Err(error) => error,
        };
        print_stderr(&message);
        is_ok
    }

    /// Returns the number of recorded writes.
    fn write_in(&self, dir: &Path, claim: Claim) -> Result<u64, String> {
        let run_dir = RunDir::of(dir);
        let (writer, link) = self.begin(&run_dir, dir)?;
        let error = match self.write_until_stopped(dir, writer, link) {
            Ok(recorded) => return Ok(recorded),
            Err(error) => error,
        };

        claim.keep(&RealFiles);
        let name = run_dir.path().display();
        let verify = self.verify_command();
        Err(format!("{error}; {name} is kept: if the power was cut, reboot and run `{verify}`, otherwise delete it"))
    }

    /// Makes the files, and announces the run to the witness.
    fn begin(&self, run_dir: &RunDir, dir: &Path) -> Result<(Writer<Device>, Link), String> {
        let (io, sync) = self.options.mode.unzip();
        let trial = |block| Trial::find(dir, run_dir.path(), block);
        let mode = WriteMode::select(run_dir.path(), io, sync, None, trial).map_err(|error| error.to_string())?;
        if let Some(why) = Durability::of(dir).why_lost(mode.sync) {
            print_stderr(&format!("WARNING: {why}, so a power cut may lose writes in {}", dir.display()));
        }

        let location = Location::of(dir);
        // The writes that the witness has not recorded yet must not replace all those that it has.
        let bytes = (self.options.size << 20).max(2 * AHEAD * mode.block.bytes() as u64);
        let run = Run::new(RunId(rand::make_rng::<SmallRng>().random()), &mode, bytes, location);
        let files = run_dir.make(&RealFiles, &run, &mode)?;
        let device = Device::open(&mode).map_err(|error| format!("cannot open the disk: {error}"))?;

        let link = Link::begin(self.witness, run.run, location)?;
        print_stderr(&format!("run {} writes to {} with {}", run.run, run_dir.path().display(), run.mode));
        Ok((Writer::new(device, &run, files, self.options.depth), link))
    }

    /// Writes until the stop, and then cancels the run. Returns the number of recorded writes.
    fn write_until_stopped(&self, dir: &Path, mut writer: Writer<Device>, mut link: Link) -> Result<u64, String> {
        let lines = PeriodicLines::start();
        let mut recorded = 0;
        while !self.stop.load(Relaxed) {
            writer.submit();
            let confirmation = if writer.in_flight > 0 {
                if let Device::Ring(ring) = &mut writer.disk {
                    ring.wait_for_write().map_err(|error| format!("cannot wait for the disk: {error}"))?;
                }
                link.report(writer.collect()?)?;
                link.poll()?
            } else {
                Some(link.wait()?)
            };
            let Some(confirmation) = confirmation else { continue };
            writer.recorded(confirmation.writes)?;

            let was_ready = recorded >= READY;
            recorded = recorded.max(confirmation.writes.count());
            if recorded >= READY && !was_ready {
                self.mark_ready();
            }
            if let Some(lines) = &lines {
                lines.print_if_due(|| format!("the witness has recorded {recorded} writes to {}", dir.display()));
            }
        }

        link.cancel()?;
        Ok(recorded)
    }

    /// Counts a run that has reached [`READY`] writes. After the last one, it prompts the user to cut the power.
    fn mark_ready(&self) {
        let ready = self.ready.fetch_add(1, Relaxed) + 1;
        if ready == self.dirs.len() {
            print_stderr(&format!(
                "the witness has recorded at least {READY} writes to each directory. Pull the plug at any time, \
                 and then run: {}",
                self.verify_command()
            ));
        }
    }

    fn verify_command(&self) -> String {
        let dirs: Vec<String> = self.dirs.iter().map(|dir| quoted(&dir.to_string_lossy())).collect();
        format!("corral-bench powercut {} --verify --witness {}", dirs.join(" "), quoted(self.witness))
    }
}
