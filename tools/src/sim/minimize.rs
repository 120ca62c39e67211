//! Minimizes the faults of a failing seed. It removes faults as long as the rest still violates the same
//! guarantee.
//!
//! Each try runs in its own process, because a failure ends the process. It first tries to remove halves,
//! then quarters, down to single faults (delta debugging, Zeller 2002).

use super::{FAILS, Options, Plan};
use crate::failure::Failure;
use std::io::Write;
use std::process::Command;

/// A failure, parsed from the report of a try.
struct Failed {
    step: u64,
    why: String,
}

impl Failed {
    /// The violated guarantee: the words before the first colon.
    fn invariant(&self) -> &str {
        self.why.split(':').next().unwrap_or_default()
    }
}

/// Minimizes the faults, and prints the run that is left.
pub(super) fn run(options: &Options, out: &mut impl Write) -> Result<(), Failure> {
    let Plan { faults, .. } = options.plan(options.seed);
    let kept: Vec<usize> = faults.iter().map(|fault| fault.number).collect();
    let Some(mut failed) = attempt(options, &kept)? else {
        return Err(Failure::Usage(format!("seed {} does not fail", options.seed)));
    };

    let invariant = failed.invariant().to_owned();
    let fails = |faults: &[usize]| -> Result<bool, Failure> {
        match attempt(options, faults)? {
            Some(again) if again.invariant() == invariant => {
                failed = again;
                Ok(true)
            }
            _ => Ok(false),
        }
    };
    let kept = fewer(kept, fails)?;

    let output = command(options, &kept)?.arg("--trace").output();
    let output = output.map_err(|error| Failure::Failed(format!("cannot run a simulation: {error}")))?;
    out.write_all(&output.stdout)?;

    Err(Failure::Failed(format!(
        "{} of {} faults are enough: {} (step {}); reproduce it with: corral-tool sim {} --faults {} --trace",
        kept.len(),
        faults.len(),
        failed.why,
        failed.step,
        options.arguments(options.seed),
        list(&kept)
    )))
}

/// Returns faults with which the run still `fails`. Without any one of them it no longer does.
fn fewer<E>(mut kept: Vec<usize>, mut fails: impl FnMut(&[usize]) -> Result<bool, E>) -> Result<Vec<usize>, E> {
    let mut parts = 2;
    while !kept.is_empty() {
        let size = kept.len().div_ceil(parts);
        let mut shrunk = false;
        for from in (0..kept.len()).step_by(size) {
            let mut rest = kept.clone();
            rest.drain(from..(from + size).min(kept.len()));
            if fails(&rest)? {
                kept = rest;
                shrunk = true;
                break;
            }
        }

        if shrunk {
            parts = (parts - 1).max(2);
        } else if size == 1 {
            break;
        } else {
            parts = (parts * 2).min(kept.len());
        }
    }
    Ok(kept)
}

fn attempt(options: &Options, faults: &[usize]) -> Result<Option<Failed>, Failure> {
    let output = command(options, faults)?.output();
    let output = output.map_err(|error| Failure::Failed(format!("cannot run a simulation: {error}")))?;
    if output.status.success() {
        return Ok(None);
    }

    let stderr = String::from_utf8_lossy(&output.stderr);
    let report = stderr.lines().find_map(|line| {
        let (step, why) = line.split_once(FAILS)?.1.trim().split_once(": ")?;
        Some(Failed { step: step.parse().ok()?, why: why.to_owned() })
    });
    report.map(Some).ok_or_else(|| Failure::Failed(format!("a simulation failed without a report: {stderr}")))
}

fn command(options: &Options, faults: &[usize]) -> Result<Command, Failure> {
    let program = std::env::current_exe();
    let program = program.map_err(|error| Failure::Failed(format!("cannot find the path of this program: {error}")))?;

    let mut command = Command::new(program);
    command.arg("sim").args(options.arguments(options.seed).split(' '));
    command.arg("--faults").arg(list(faults));
    Ok(command)
}

fn list(faults: &[usize]) -> String {
    match faults {
        [] => "none".to_owned(),
        faults => faults.iter().map(usize::to_string).collect::<Vec<_>>().join(","),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_needed_faults_are_left() {
        for needed in [&[3, 17][..], &[0], &[5, 6, 7, 39], &[]] {
            let mut tries = 0;
            let fails = |faults: &[usize]| {
                tries += 1;
                Ok::<_, ()>(needed.iter().all(|fault| faults.contains(fault)))
            };
            assert_eq!(fewer((0..40).collect(), fails), Ok(needed.to_vec()));
            assert!(tries < 120, "{tries} tries for {needed:?}");
        }
    }

    #[test]
    fn a_failure_is_identified_by_the_violated_guarantee() {
        let why = "R1: /own-0-1 is 20 after 22 was acknowledged (client.rs:7)".to_owned();
        assert_eq!(Failed { step: 9, why }.invariant(), "R1");
    }
}
