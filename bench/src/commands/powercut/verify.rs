//! `powercut --verify`: finds the run of a directory, and compares its files with the notes of the witness.
//!
//! The disk may have lost the description of the run, or may have fallen back to an earlier run. So the witness decides
//! which run belongs in the directory.
//!
//! **Invariants**: there is no KEPT without a reboot, because the blocks may come from the page cache until then. A
//! loss needs no reboot to count. A run without a verdict stays protected from the next one.
//!
//! **Not here**: which writes must be in the blocks ([`super::verdict`]).

use super::ack_log::{Record, RunRecord, Runs};
use super::link::Link;
use super::location::Location;
use super::options::Source;
use super::run_dir::{Contents, Run, RunDir};
use super::verdict::Check;
use crate::results::powercut::Verdict;
use std::path::Path;

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) is_kept: bool,
    pub(super) text: String,
}

pub(super) fn verify(dir: &Path, source: &Source<'_>) -> Result<Outcome, String> {
    let run_dir = RunDir::of(dir);
    let location = Location::of(dir);
    let name = run_dir.path().display().to_string();
    run_dir.check_idle()?;

    let run = run_dir.run()?;
    let id = run.as_ref().map(|run| run.run);
    let (latest, recorded) = match source {
        Source::Witness(witness) => {
            (Link::find(witness, location)?, id.map(|id| Link::query(witness, id)).transpose()?)
        }
        Source::File(file) => {
            let runs = Runs::read(file)?;
            (runs.find(location), id.map(|id| runs.of(id)))
        }
    };

    let outcome = match subject(&name, location, run_dir.contents(), run.zip(recorded), latest)? {
        Subject::Missing(RunRecord { run, writes }) => Outcome {
            is_kept: false,
            text: format!(
                "LOST    all {} acknowledged writes, if this is the right disk and nobody has deleted {name}\n        \
                 The description of run {run} was synced before its first write, and is missing or corrupt. A server \
                 on this disk can lose data\n",
                writes.count()
            ),
        },
        Subject::Present(run, recorded) => {
            let verdict = check_blocks(&run_dir, &run, recorded)?;
            if verdict.is_good() && !run.has_rebooted() {
                return Err(format!(
                    "no verdict for {name}: all {} checked writes are readable, but this machine has not been \
                     rebooted since the run, so they may come from a cache; verify after a power cut, or delete the \
                     directory to start again",
                    verdict.checked
                ));
            }
            if verdict.is_good() && run_dir.has_stopped() {
                return Err(format!(
                    "no verdict for {name}: all {} checked writes are readable, but the run had stopped before the \
                     power was cut, so the disk had time to store them; delete the directory and start again",
                    verdict.checked
                ));
            }
            Outcome { is_kept: verdict.is_good(), text: verdict.text(&run.mode) }
        }
    };

    // Without this mark, a new run refuses to begin, and says why.
    let _ = run_dir.mark_checked();
    Ok(outcome)
}

#[derive(Debug, PartialEq, Eq)]
enum Subject {
    /// The directory has its description.
    Present(Run, RunRecord),
    /// Only the witness knows it.
    Missing(RunRecord),
}

/// Decides between the run that the directory `name` has, with the witness's answer about it, and the `latest` run that
/// the witness has for its `location`.
fn subject(
    name: &str,
    location: Location,
    contents: Contents,
    on_disk: Option<(Run, RunRecord)>,
    latest: Option<Record>,
) -> Result<Subject, String> {
    if let Some((run, recorded)) = on_disk {
        if recorded.run != run.run {
            return Err(format!(
                "the witness has notes of run {}, but {name} contains run {}; specify the directory and the witness \
                 of the same run",
                recorded.run, run.run
            ));
        }

        // A disk that was mounted elsewhere during its run has nothing to do with the other runs of this location.
        let has_moved = run.dir_hash.is_some_and(|hash| hash != location.dir);
        let supersedes = |latest: &Record| {
            let is_this_run = latest.recorded.run == run.run;
            // A later run that was cancelled has not met a power cut, so it says nothing about this one.
            let ends_this_run = if latest.is_cancelled { is_this_run } else { !is_this_run };
            latest.location.is_known() && !has_moved && ends_this_run
        };
        let Some(later) = latest.filter(supersedes) else { return Ok(Subject::Present(run, recorded)) };
        // A run begins only after the verdict for the one before it on the same disk.
        if contents == Contents::Unchecked && !later.is_cancelled {
            return Err(format!(
                "{name} contains run {}, but the latest run at this path is {}. If that run used this disk, the disk \
                 has lost it; if it used another one, mount this disk at another path to verify it",
                run.run, later.recorded.run
            ));
        }
    }

    // A run without a location may belong to any directory, so only its files can show that it was here.
    let may_be_here = |latest: &Record| latest.location.is_known() || contents != Contents::Nothing;
    let Some(Record { recorded, location: then, is_cancelled }) = latest.filter(may_be_here) else {
        return Err(format!(
            "neither {name} nor the witness has a run for this host and path: specify the directory of the run, and \
             mount its disk where it was"
        ));
    };

    if is_cancelled {
        Err(format!("run {} in {name} was stopped without a power cut; start a new one", recorded.run))
    } else if then.is_known() && then.mount != location.mount {
        Err(format!("{name} is not below the same mount point as during run {}; mount its disk", recorded.run))
    } else if recorded.writes.count() == 0 {
        Err(no_writes(recorded))
    } else {
        Ok(Subject::Missing(recorded))
    }
}

pub(super) fn check_blocks(run_dir: &RunDir, run: &Run, recorded: RunRecord) -> Result<Verdict, String> {
    let mut check = Check::new(recorded.writes, run.blocks);
    run_dir.read_blocks(run, |block, found| check.add(block, found))?;

    let verdict = check.verdict();
    if verdict.checked == 0 {
        return Err(no_writes(recorded));
    }
    Ok(verdict)
}

fn no_writes(recorded: RunRecord) -> String {
    format!("the witness has recorded no write of run {}; start again, and cut the power later", recorded.run)
}

#[cfg(test)]
mod tests {
    use super::super::progress::{Acknowledged, RunId};
    use super::super::run_dir::tests::run;
    use super::*;

    const HERE: Location = Location { dir: 1, mount: 2 };

    fn recorded(run: u64) -> RunRecord {
        RunRecord { run: RunId(run), writes: Acknowledged { low: 900, above: 0 } }
    }

    fn record(run: u64) -> Record {
        Record { recorded: recorded(run), location: HERE, is_cancelled: false }
    }

    #[test]
    fn a_disk_that_has_no_run_or_an_earlier_one_has_lost_the_latest() {
        let of = |on_disk: Option<Run>, latest| {
            subject("d", HERE, Contents::Checked, on_disk.map(|run| (run, recorded(1))), Some(latest))
        };
        assert_eq!(of(Some(run(1, HERE)), record(1)), Ok(Subject::Present(run(1, HERE), recorded(1))));
        assert_eq!(of(None, record(2)), Ok(Subject::Missing(recorded(2))));
        assert_eq!(of(None, Record { location: Location::default(), ..record(2) }), Ok(Subject::Missing(recorded(2))));
        assert_eq!(of(Some(run(1, HERE)), record(2)), Ok(Subject::Missing(recorded(2))));
        let cancelled = Record { is_cancelled: true, ..record(2) };
        assert_eq!(of(Some(run(1, HERE)), cancelled), Ok(Subject::Present(run(1, HERE), recorded(1))));
        let moved = run(1, Location { dir: 5, mount: 6 });
        assert_eq!(of(Some(moved.clone()), record(2)), Ok(Subject::Present(moved, recorded(1))));
    }

    #[test]
    fn a_mistake_of_the_user_is_no_loss() {
        for (on_disk, latest, words) in [
            (None, None, "specify the directory of the run"),
            (None, Some(Record { location: Location::default(), ..record(1) }), "specify the directory of the run"),
            (Some((run(1, HERE), recorded(1))), Some(record(2)), "mount this disk at another path"),
            (None, Some(Record { is_cancelled: true, ..record(1) }), "was stopped without a power cut"),
            (None, Some(Record { location: Location { mount: 9, ..HERE }, ..record(1) }), "mount its disk"),
            (None, Some(Record { recorded: RunRecord::default(), ..record(1) }), "has recorded no write"),
            (Some((run(1, HERE), recorded(2))), Some(record(2)), "has notes of run 0000000000000002"),
        ] {
            let contents = if on_disk.is_some() { Contents::Unchecked } else { Contents::Nothing };
            let error = subject("d", HERE, contents, on_disk, latest).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
