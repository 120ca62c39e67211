//! Runs the user's commands that set a configuration up and tear it down. The benchmark itself never formats or mounts.
//!
//! A shell can hide the failure of a command, so the kernel's mounts decide whether the commands have worked.
//!
//! **Invariants**: once a setup has begun, its teardown runs, also after an error or an interrupt, unless it could only
//! unmount what somebody else has mounted. After a setup, the directory is a mount point or lies on a new mount. After
//! a teardown, it lies on the same mount as before.

#![expect(clippy::disallowed_methods, reason = "a command is polled, so that an interrupt can end it")]

use crate::results::disks::plan::Configuration;
use corral_measure::messages::print_stderr;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use std::io::{self, Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a teardown may take after an interrupt.
const TEARDOWN_GRACE: Duration = Duration::from_secs(60);
/// The processes of a command are killed if they take longer than this to end after SIGTERM.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(10);
/// Only the end of a command's output is read.
const OUTPUT_BYTES: u64 = 4096;

/// The mount that a directory lies on, or would lie on if it were created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mount {
    id: u64,
    is_mount_point: bool,
}

impl Mount {
    fn of(dir: &Path) -> Result<Mount, String> {
        let absolute = std::path::absolute(dir).unwrap_or_default();
        let stat = |path: &Path| statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).ok();
        let nearest = absolute.ancestors().find_map(stat).filter(|stat| stat.stx_mask & StatxFlags::MNT_ID.bits() != 0);
        let nearest =
            nearest.ok_or_else(|| format!("cannot find the mount of {}, which needs Linux 5.8", dir.display()))?;
        let is_mount_point = stat(dir).is_some_and(|own| own.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
        Ok(Mount { id: nearest.stx_mnt_id, is_mount_point })
    }
}

/// A configuration whose teardown is pending. That runs at the latest when this is dropped.
#[derive(Debug)]
pub(super) struct Setup {
    configuration: Configuration,
    /// `None` after the teardown.
    before: Option<Mount>,
    is_set_up: bool,
    stop: Arc<AtomicBool>,
}

impl Setup {
    /// Runs nothing yet. Fails if the commands would format or unmount what somebody else has mounted.
    pub(super) fn new(configuration: &Configuration, stop: &Arc<AtomicBool>) -> Result<Setup, String> {
        let Configuration { name, dir, setup, teardown } = configuration;
        let before = Mount::of(dir)?;
        let is_destructive = |command: &String| command.contains("umount") || command.contains("mkfs");
        if before.is_mount_point && setup.iter().chain(teardown).any(is_destructive) {
            let dir = dir.display();
            return Err(format!(
                "{dir} is already mounted: the commands of {name:?} would erase or unmount it; if you want that, unmount it first"
            ));
        }
        Ok(Setup { configuration: configuration.clone(), before: Some(before), is_set_up: false, stop: stop.clone() })
    }

    pub(super) fn name(&self) -> &str {
        &self.configuration.name
    }

    pub(super) fn set_up(&mut self) -> Result<(), String> {
        if let Configuration { name, dir, setup: Some(command), .. } = &self.configuration {
            run(command, &self.stop, Duration::ZERO).map_err(|why| format!("the setup of {name:?} failed: {why}"))?;
            let after = Mount::of(dir)?;
            if !after.is_mount_point && self.before.is_some_and(|before| before.id == after.id) {
                return Err(format!(
                    "the setup of {name:?} has mounted nothing at {}: correct it, or set dir to a mount point",
                    dir.display()
                ));
            }
        }
        self.is_set_up = true;
        Ok(())
    }

    pub(super) fn tear_down(&mut self) -> Result<(), String> {
        let Some(before) = self.before.take() else { return Ok(()) };
        let Configuration { name, dir, teardown, .. } = &self.configuration;

        // If mkfs has refused a drive that is in use, the teardown would unmount it, and the next attempt erase it.
        let may_unmount = teardown
            .iter()
            .any(|command| command.contains("umount") || before.is_mount_point && !self.stop.load(Relaxed));
        if !self.is_set_up && may_unmount && Mount::of(dir)?.id == before.id {
            let dir = dir.display();
            print_stderr(&format!("WARNING: skipped the teardown of {name:?}: its setup has mounted nothing at {dir}"));
            return Ok(());
        }
        let ended = teardown.as_ref().map_or(Ok(()), |command| run(command, &self.stop, TEARDOWN_GRACE));
        ended.map_err(|why| format!("the teardown of {name:?} failed: {why}"))?;
        if Mount::of(dir)?.id != before.id {
            return Err(format!(
                "the teardown of {name:?} did not restore the mounts at {}: correct it",
                dir.display()
            ));
        }
        Ok(())
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        if let Err(why) = self.tear_down() {
            print_stderr(&format!("WARNING: {why}"));
        }
    }
}

/// Runs a command in a shell that ends at the first error. It is terminated if it outlasts `stop` by `grace`. An error
/// has the last line that it printed.
fn run(command: &str, stop: &AtomicBool, grace: Duration) -> Result<(), String> {
    let execute = || -> io::Result<Option<String>> {
        let mut output = tempfile::tempfile()?;
        // Without a terminal, Ctrl-C does not reach a teardown, and a prompt fails instead of hanging.
        let mut shell = Command::new("setsid");
        shell.args(["sh", "-ec", command]).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
        let mut shell = shell.spawn()?;
        let group = Pid::from_child(&shell);

        let mut stopped_at = None;
        let mut terminated_at: Option<Instant> = None;
        let status = loop {
            let is_due = stop.load(Relaxed) && stopped_at.get_or_insert_with(Instant::now).elapsed() >= grace;
            match (shell.try_wait()?, terminated_at) {
                (Some(status), None) => break status,
                (Some(_), _) if test_kill_process_group(group) == Err(Errno::SRCH) => {
                    return Ok(Some("interrupted".to_owned()));
                }
                (_, Some(at)) if at.elapsed() > TERMINATE_TIMEOUT => {
                    let _ = kill_process_group(group, Signal::KILL);
                    return Ok(Some("interrupted".to_owned()));
                }
                (None, None) if is_due && kill_process_group(group, Signal::TERM) != Err(Errno::SRCH) => {
                    terminated_at = Some(Instant::now());
                }
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        };

        let mut end = Vec::new();
        output.seek(io::SeekFrom::Start(output.metadata()?.len().saturating_sub(OUTPUT_BYTES)))?;
        output.read_to_end(&mut end)?;
        // Indented lines, as that of `mount`, only add hints.
        let end = String::from_utf8_lossy(&end);
        let line = end.lines().rfind(|line| line.starts_with(|c: char| !c.is_whitespace()));
        Ok((!status.success()).then(|| format!("{} ({status})", line.unwrap_or("it printed nothing"))))
    };
    execute().unwrap_or_else(|error| Some(format!("cannot run it with setsid and sh: {error}"))).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(dir: &Path, setup: &str, teardown: &str, is_stopped: bool) -> Result<Setup, String> {
        let [setup, teardown] = [setup, teardown].map(|command| Some(command.to_owned()));
        Setup::new(&Configuration { name: "a".into(), dir: dir.into(), setup, teardown }, &Arc::new(is_stopped.into()))
    }

    #[test]
    fn a_setup_that_fails_or_is_interrupted_is_torn_down() {
        for (setup, is_stopped, expected) in [
            ("echo no disk >&2; false; true", false, "the setup of \"a\" failed: no disk (exit status: 1)"),
            ("false && true; true", false, "the setup of \"a\" has mounted nothing at "),
            ("exec sleep 600", true, "the setup of \"a\" failed: interrupted"),
        ] {
            let dir = corral_testkit::temp_dir();
            let trace = dir.path().join("torn down");
            let teardown = format!("touch {}", corral_engine::shell::quoted(&trace.to_string_lossy()));

            let why = commands(dir.path(), setup, &teardown, is_stopped).unwrap().set_up().unwrap_err();
            assert!(why.starts_with(expected), "{why}");
            assert!(trace.exists(), "{setup}");
        }
    }

    #[test]
    fn nothing_runs_on_a_mount_that_the_commands_would_destroy() {
        let why = commands("/proc".as_ref(), "true", "echo umount", false).unwrap_err();
        assert!(why.starts_with("/proc is already mounted: "), "{why}");
        assert_eq!(commands("/proc".as_ref(), "true", "true", false).unwrap().set_up(), Ok(()));

        let dir = corral_testkit::temp_dir();
        let mut refused = commands(dir.path(), "false", "echo umount; false", false).unwrap();
        assert!(refused.set_up().is_err());
        assert_eq!(refused.tear_down(), Ok(()), "the teardown has not run");
    }
}
