//! `corral-bench powercut`: tests whether a disk keeps acknowledged writes through a power loss. Latency measurements cannot
//! show that.
//!
//! A writer fills blocks in a directory. A witness on another machine records, in its *notes*, each write that the disk has
//! acknowledged. The user cuts the power. After the reboot, the blocks are compared with the notes.
//!
//! ```text
//! run ─┬─ writer ─ blocks, place         witness ─ notes
//!      └─ link ──────── wire ───────────────┘
//! verdict ── place, notes                                  after the power cut
//! ```
//!
//! **Invariants**: a write is promised from the moment that the witness has it in a synced file. Exit code 1 means that something
//! is lost, and nothing else does.
//!
//! **Not here**: cutting the power.

mod blocks;
mod link;
mod notes;
mod options;
mod progress;
mod run;
mod run_dir;
mod verdict;
mod wire;
mod witness;
mod writer;

pub(crate) use options::PowercutOptions;

use crate::terminal::interrupt::{self, SecondInterrupt};
use crate::terminal::output::{print, print_stderr};
use link::Link;
use notes::Noted;
use options::{Part, Source};
use run::Load;
use run_dir::{Run, RunDir};
use verdict::{Check, Verdict};

/// Does one part of the test. Returns the exit code. An error is one line, and says nothing about the disk.
pub(crate) fn run(options: &PowercutOptions) -> Result<u8, String> {
    match options.part()? {
        Part::Witness { listen, notes } => witness::serve(listen, notes).map(|()| 0),
        Part::Write { dir, witness } => {
            let stop = interrupt::listen(SecondInterrupt::EndsTheProcess)?;
            let load = Load { mode: options.mode, depth: options.depth, bytes: options.size << 20 };
            let noted = run::write(dir, witness, load, &stop)?;
            print_stderr(&format!(
                "stopped after {noted} recorded writes without a power cut; the files have been removed"
            ));
            Ok(0)
        }
        Part::Verify { dir, notes } => {
            let run_dir = RunDir::of(dir);
            let run = run_dir.run()?;
            let noted = match notes {
                Source::Witness(witness) => Link::ask(witness, run.run)?,
                Source::File(file) => notes::read(file)?,
            };
            let verdict = verify(&run_dir, &run, noted)?;
            if run.is_of_this_boot() {
                print_stderr(
                    "WARNING: this machine has not been rebooted since the run, so the result says nothing about \
                     the disk",
                );
            }
            print(&verdict.text(&run.mode))?;
            // Without this mark, a new run refuses to begin, and says why.
            let _ = run_dir.mark_checked();
            Ok(u8::from(!verdict.is_good()))
        }
    }
}

/// Compares the blocks of a run with the notes of the witness.
fn verify(run_dir: &RunDir, run: &Run, noted: Noted) -> Result<Verdict, String> {
    let name = run_dir.path().display();
    if noted.run != run.run {
        return Err(format!(
            "the witness has notes of run {}, but {name} contains run {}; specify the directory and the witness of \
             the same run",
            noted.run, run.run
        ));
    }
    let mut check = Check::new(noted.writes, run.blocks);
    run_dir.read_blocks(run, |block, found| check.add(block, found))?;
    let verdict = check.verdict();
    if verdict.checked == 0 {
        return Err(format!(
            "the witness has recorded no write of run {}; start again, and cut the power later",
            run.run
        ));
    }
    Ok(verdict)
}

#[cfg(test)]
mod tests;
