//! The connection to one host: runs the user's ssh, copies this program, and exchanges requests with the copy.
//!
//! **Invariants**: the remote command is a constant; everything that the user typed travels over standard input. No
//! option that concerns authentication or host keys is passed to ssh. Every wait is bounded, except for a request that
//! the host is working on.
//!
//! **Not here**: what the requests mean ([`super::agent`]).

#![expect(clippy::disallowed_methods, reason = "the waits for ssh have time limits")]

use super::agent::{GREETING, Request};
use super::channel::{Channel, Loss, POLL_INTERVAL, read_lines, spawn};
use crate::commands::disks::ensemble::EnsembleOptions;
use crate::commands::disks::run::process::own_program;
use corral_measure::messages::print_stderr;
use corral_table::printable;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::fs;
use std::io::Write;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The remote command. It stores the program in a private directory that allows execution, runs it, and removes it. The
/// first line of its input has the program's size, and the timeouts in seconds for the copy and for heartbeats.
///
/// The login shell sees one single-quoted word without a backslash, exclamation mark or line break, which sh, csh and
/// fish all read literally.
const BOOTSTRAP: &str = concat!(
    r#"exec sh -c 'd=; clean() { rm -rf "$d"; }; trap clean EXIT; trap exit HUP INT TERM PIPE; "#,
    r#"echo; echo "corral-bench on $(uname -sm)"; read size copy silence || exit; "#,
    r#"for parent in "${TMPDIR:-/tmp}" "$HOME"; do d=$(mktemp -d "$parent/corral-bench-XXXXXX") || continue; "#,
    r#"p=$d/corral-bench; touch "$p" && chmod 700 "$p" && test -x "$p" && break; clean; d=; done; "#,
    r#"test -n "$d" || { echo "neither the temporary nor the home directory allows it" >&2; exit 1; }; "#,
    r#"timeout "$copy" head -c "$size" > "$p" && test $(wc -c < "$p") -eq "$size" && "$p" serve --agent "$silence"s'"#,
);
/// The start of the line that [`BOOTSTRAP`] prints first. Anything before it comes from the shell's startup files.
const PLATFORM: &str = "corral-bench on ";
/// The login, which may prompt the user, and the copy may each take this many times the heartbeat timeout.
const SETUP_TIMEOUTS: u32 = 10;
/// Time limit for a host to stop its servers and remove its files.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long ssh's last message may lag behind the end of its output.
const MESSAGE_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Ssh {
    child: Child,
    /// The last line on its standard error.
    message: Arc<Mutex<String>>,
    /// Disconnects at the end of its standard error.
    messages_end: Receiver<()>,
}

impl Ssh {
    fn start(host: &str, options: &EnsembleOptions) -> Result<Ssh, String> {
        // ssh stays in the foreground process group, where it can prompt on the terminal. It ignores the terminal's
        // signals, so that the hosts can still confirm their cleanup after Ctrl-C.
        let mut command = Command::new("sh");
        command.args(["-c", &format!("trap '' INT HUP; exec env {} \"$@\"", options.ssh), "sh", "-T"]);
        let seconds = options.ssh_timeout.as_secs();
        for option in [format!("ConnectTimeout={seconds}"), format!("ServerAliveInterval={seconds}")] {
            command.args(["-o", &option]);
        }
        command.args(["-o", "RemoteCommand=none", "--", host, BOOTSTRAP]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().map_err(|error| format!("cannot start ssh: {error}"))?;

        let (is_reading, messages_end) = mpsc::channel();
        let mut ssh = Ssh { child, message: Arc::default(), messages_end };
        let lines = read_lines(ssh.child.stderr.take().expect("piped"))?;
        let host = host.to_owned();
        let message = ssh.message.clone();
        spawn(move || {
            for line in lines.iter().filter(|line| !line.is_empty()) {
                let line = printable(&String::from_utf8_lossy(&line));
                match line.strip_prefix("corral-bench: WARNING: ") {
                    Some(warning) => print_stderr(&format!("WARNING: {host}: {warning}")),
                    None => *message.lock() = line.trim_start_matches("corral-bench: ").to_owned(),
                }
            }
            drop(is_reading);
        })?;
        Ok(ssh)
    }

    fn why_ended(&self) -> String {
        let _ = self.messages_end.recv_timeout(MESSAGE_DELAY);
        let message = self.message.lock();
        if message.is_empty() { "the remote command ended without a message".to_owned() } else { message.clone() }
    }

    /// Skips lines until one has this prefix, and returns its rest.
    fn wait_for(
        &self,
        prefix: &str,
        lines: &Receiver<Vec<u8>>,
        timeout: Duration,
        stop: &AtomicBool,
    ) -> Result<String, String> {
        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline {
            let received = lines.recv_timeout(POLL_INTERVAL);
            if stop.load(Relaxed) {
                return Err("interrupted".to_owned());
            }

            match received {
                Ok(line) if line.starts_with(prefix.as_bytes()) => {
                    return Ok(printable(&String::from_utf8_lossy(&line[prefix.len()..])));
                }
                Ok(_) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err(self.why_ended()),
            }
        }
        Err(format!("no answer within {} s", timeout.as_secs()))
    }
}

impl Drop for Ssh {
    fn drop(&mut self) {
        if self.child.kill().is_ok() {
            let _ = self.child.wait();
        }
    }
}

/// The connection to the agent on a host. Dropping it waits until the host has cleaned up.
#[derive(Debug)]
pub(super) struct Link {
    /// The host as the user named it.
    pub name: String,
    ssh: Ssh,
    /// `None` only while the link is dropped.
    channel: Option<Channel>,
    loss: Arc<OnceLock<Loss>>,
    /// True after a reply was not awaited. Later replies would belong to the wrong requests.
    is_abandoned: Cell<bool>,
    timeout: Duration,
    stop: Arc<AtomicBool>,
}

impl Link {
    /// Logs in, copies this program and starts it. A later loss of the connection sets `stop`.
    pub(super) fn open(name: &str, options: &EnsembleOptions, stop: &Arc<AtomicBool>) -> Result<Link, String> {
        let program = fs::read(own_program()).map_err(|error| format!("cannot read this program: {error}"))?;
        let timeout = options.ssh_timeout;
        let setup_timeout = timeout * SETUP_TIMEOUTS;

        let mut ssh = Ssh::start(name, options)?;
        let lines = read_lines(ssh.child.stdout.take().expect("piped"))?;
        let platform = ssh.wait_for(PLATFORM, &lines, setup_timeout, stop);
        let platform = platform.map_err(|why| format!("cannot log in to {name}: {why}"))?;

        let cannot_run = |why: String| format!("cannot run a copy of this program on {name}: {why}");
        let uname = rustix::system::uname();
        let own = format!("{} {}", uname.sysname().to_string_lossy(), uname.machine().to_string_lossy());
        if platform != own {
            return Err(cannot_run(format!("it is {platform}, so run the benchmark from such a machine, not {own}")));
        }

        let header = format!("{} {} {}\n", program.len(), setup_timeout.as_secs(), timeout.as_secs_f64());
        let mut input = ssh.child.stdin.take().expect("piped");
        let (copied, copy) = mpsc::channel();
        spawn(move || {
            // After an error, ssh's own message says more.
            let _ = input.write_all(header.as_bytes()).and_then(|()| input.write_all(&program));
            let _ = copied.send(input);
        })?;

        // Nothing follows the program before the greeting, because `head` may read ahead.
        ssh.wait_for(GREETING, &lines, setup_timeout, stop).map_err(cannot_run)?;
        let input = copy.recv_timeout(timeout).map_err(|_| cannot_run("the copy is incomplete".to_owned()))?;
        ssh.message.lock().clear();

        let channel = Channel::open(lines, input, timeout, stop.clone())?;
        let loss = channel.loss();
        Ok(Link {
            name: name.to_owned(),
            ssh,
            channel: Some(channel),
            loss,
            is_abandoned: Cell::new(false),
            timeout,
            stop: stop.clone(),
        })
    }

    /// Sends a request. Its reply must be fetched with [`Link::reply`].
    pub(super) fn send(&self, request: &Request) {
        if let Some(channel) = &self.channel {
            channel.send(request);
        }
    }

    /// Waits for the reply to the oldest request. An error is one line that names the host.
    pub(super) fn reply<T: DeserializeOwned>(&self) -> Result<T, String> {
        let name = &self.name;
        // A host whose disk hangs still sends heartbeats, and must not keep the user from ending the run.
        let mut stopped_at = None;
        let gives_up =
            || self.stop.load(Relaxed) && stopped_at.get_or_insert_with(Instant::now).elapsed() > self.timeout;
        let received = match &self.channel {
            Some(channel) if !self.is_abandoned.get() => channel.receive::<Result<T, String>>(gives_up),
            _ => None,
        };

        match received {
            Some(Ok(reply)) => reply.map_err(|why| format!("{name}: {}", printable(&why))),
            Some(Err(error)) => Err(format!("{name}: invalid reply: {error}")),
            None => {
                self.is_abandoned.set(true);
                Err(self.why_lost().unwrap_or_else(|| format!("{name} does not reply")))
            }
        }
    }

    pub(super) fn why_lost(&self) -> Option<String> {
        let why = match self.loss.get()? {
            Loss::Closed => self.ssh.why_ended(),
            Loss::Silent => format!("no heartbeat for {} s", self.timeout.as_secs_f64()),
        };
        Some(format!("lost the connection to {}: {why}", self.name))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.channel = None;
        // The remote shell holds the stream open until it has removed the program.
        let deadline = Instant::now() + CLEANUP_TIMEOUT;
        while self.loss.get().is_none() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL / 10);
        }
        if self.loss.get() != Some(&Loss::Closed) {
            let name = &self.name;
            print_stderr(&format!("WARNING: {name} has not confirmed its cleanup, which it does by itself"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_login_shell_reads_the_remote_command_literally() {
        let script = BOOTSTRAP.strip_prefix("exec sh -c '").and_then(|rest| rest.strip_suffix('\'')).unwrap();
        assert!(!script.contains(['\'', '\\', '!', '\n']), "{script}");
        assert!(script.contains(PLATFORM), "{script}");
    }

    #[test]
    fn a_truncated_copy_is_removed_and_not_run() {
        let dir = corral_testkit::temp_dir();
        let mut shell = Command::new("sh");
        shell.args(["-c", BOOTSTRAP]).env("TMPDIR", dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = shell.spawn().unwrap();
        shell.stdin.take().unwrap().write_all(b"1000 60 60\n#!/bin/sh\necho it ran\n").unwrap();
        let output = shell.wait_with_output().unwrap();
        assert!(!output.status.success(), "{output:?}");
        assert!(!String::from_utf8_lossy(&output.stdout).contains("it ran"), "{output:?}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
