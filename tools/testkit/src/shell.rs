//! An interactive `corral-cli` or `zkCli.sh`. Whatever it prints on stdout and stderr comes as one stream of lines.

use crate::{Process, built};
use std::io::{BufRead, BufReader, Write, pipe};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// The longest time that a command may take.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Printed after each command, to see that it is done.
const MARK: &str = "printwatches is on";

/// It is killed when the test ends.
pub struct Shell {
    _process: Process,
    input: ChildStdin,
    /// What it prints on stdout and stderr.
    lines: Receiver<String>,
}

impl Shell {
    pub fn start(mut command: Command) -> Shell {
        let (reader, writer) = pipe().unwrap();
        command.stdin(Stdio::piped()).stdout(writer.try_clone().unwrap()).stderr(writer);
        let mut child = Process::spawn(&mut command);
        // The command has copies of the pipe's end. Without them, the reader sees the end of the program.
        drop(command);
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            BufReader::new(reader).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Shell { input: child.stdin.take().unwrap(), _process: child, lines }
    }

    /// Runs a command. Returns its output and then its events, sorted.
    pub fn run(&mut self, command: &str, events_expected: usize) -> Vec<String> {
        writeln!(self.input, "{command}\nprintwatches").unwrap();

        let mut lines = Vec::new();
        let mut events = Vec::new();
        let mut is_done = false;
        while !is_done || events.len() < events_expected {
            let line = match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) => line,
                Err(error) => panic!("{command}: {error}; so far: {lines:#?} {events:#?}"),
            };
            match line.as_str() {
                MARK => is_done = true,
                _ if line.starts_with("WatchedEvent ") => events.push(line),
                _ => lines.push(line),
            }
        }

        if events_expected > 0 {
            lines.retain(|line| !line.is_empty() && line != "WATCHER::");
        }
        events.sort();
        lines.extend(events);
        lines
    }
}

/// `corral-cli` with these arguments, without the login settings of the user who runs the test.
pub fn shell(server: &str, words: &[&str]) -> Command {
    let mut command = Command::new(built("corral-cli"));
    command.args(["-server", server]).args(words).env_remove("JVMFLAGS").env_remove("CLIENT_JVMFLAGS");
    command
}
