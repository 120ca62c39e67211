//! Child processes: finding a program, signals, and resource usage.
//!
//! **Invariant**: a [`Process`] does not outlive its owner, even if the test panics.

use crate::{WAIT_MAX, poll, workspace};
use corral_engine::proc;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::ffi::OsString;
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

/// A child process that is killed when it is dropped.
pub struct Process(Child);

impl Process {
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Process {
        Process(command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}")))
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `PATH`, followed by the directories of root's tools and of those that `.ci/install` downloads.
pub fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    path.push(":/usr/sbin:/sbin:");
    path.push(workspace().join("target/tools/bin"));
    path
}

/// A command for a program that is not part of this workspace. Panics if it is not in the [`search_path`].
#[track_caller]
pub fn external(program: &str) -> Command {
    let found = std::env::split_paths(&search_path()).map(|dir| dir.join(program)).find(|path| path.is_file());
    let Some(path) = found else { panic!("this test needs {program}; run .ci/install") };
    let mut command = Command::new(path);
    command.env("PATH", search_path());
    command
}

/// Runs a command that must succeed, and returns its stdout.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?} ended with {}:\n{stdout}{stderr}", output.status);
    stdout.into_owned()
}

/// Waits for a process that is about to exit. Kills it and panics if it does not.
#[track_caller]
pub fn wait(child: &mut Child) -> ExitStatus {
    let Some(status) = poll(WAIT_MAX, || child.try_wait().expect("the test owns this process")) else {
        let _ = child.kill();
        panic!("the process did not exit");
    };
    status
}

/// Sends a signal to a process that the test started.
pub fn signal(pid: u32, signal: i32) {
    let process = Pid::from_raw(pid as i32).expect("a process id");
    let sent = kill_process(process, Signal::from_named_raw(signal).expect("a signal number"));
    sent.unwrap_or_else(|error| panic!("cannot send signal {signal} to process {pid}: {error}"));
}

/// Stops a process with SIGSTOP, and waits until all its threads stand still. Until then one of them may still log
/// and answer.
pub fn pause(child: &Child) {
    signal(child.id(), libc::SIGSTOP);
    let waited = waitid(WaitId::Pid(Pid::from_child(child)), WaitIdOptions::STOPPED);
    waited.expect("the test owns this process").expect("the call waits for the stop");
}

/// The peak resident memory of a process since its start, in MiB.
pub fn high_water_mib(pid: u32) -> u64 {
    proc::memory_bytes(pid, "VmHWM").expect("the process runs") >> 20
}

/// The CPU time that a process has used, in user and kernel mode.
pub fn processor_time(pid: u32) -> Duration {
    proc::Stat::of(pid).expect("the process runs").cpu_time
}
