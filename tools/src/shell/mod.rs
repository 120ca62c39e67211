//! `corral-cli`: a shell for any server that speaks the ZooKeeper protocol, with the commands of ZooKeeper's own
//! shell. `docs/reference/shell.md` describes it for users.
//!
//! A line is split into words ([`words`]) and looked up in the tables of commands. A [`command`] calls the server
//! through [`remote`], over a [`session`] that survives lost connections, and prints its result ([`output`]). Most
//! commands are in [`nodes`], [`access`], [`watching`], [`quota`] and [`members`]. Those about the shell are here.

pub mod access;
pub mod command;
pub mod error;
pub mod manual;
pub mod members;
pub mod nodes;
pub mod options;
pub mod output;
pub mod quota;
pub mod remote;
pub mod session;
mod subtree;
mod terminal;
pub mod watching;
pub mod words;

use crate::failure::Failure;
use command::Command;
use corral_server::cli::client_options::ABOUT;
use crossbeam::channel::{Receiver, Sender, bounded};
use error::Error;
use options::Options;
use output::Output;
use remote::Remote;
use serde_json::json;
use session::LiveSession;
use session::event::Event;
use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// How many events may wait to be printed. More are counted and lost.
const EVENTS_MAX: usize = 10_000;
/// How many lines `history` and `redo` know.
const HISTORY_MAX: usize = 1000;
/// How many of them `history` prints.
const HISTORY_SHOWN: usize = 11;

/// The commands about the shell itself.
const OWN: &[Command] = &[
    own("connect", "[host:port,...]", "Start a new session, on this server or another", 0..=1),
    own("close", "", "End the session", 0..=0),
    own("history", "", "Print the last commands with their numbers", 0..=0),
    own("redo", "cmdno", "Repeat the command with this number", 1..=1),
    own("printwatches", "[on|off]", "Turn the printing of watch events on or off", 0..=1),
    own("version", "", "Print the version of this program", 0..=0),
    own("help", "[command]", "List all commands, or explain one", 0..=1),
    own("quit", "", "End the session and the shell", 0..=0),
];

const fn own(
    name: &'static str,
    usage: &'static str,
    about: &'static str,
    words: std::ops::RangeInclusive<usize>,
) -> Command {
    Command { name, usage, about, flags: &[], words, run: None }
}

/// All commands, sorted by name.
fn commands() -> Vec<&'static Command> {
    let tables = [nodes::COMMANDS, access::COMMANDS, watching::COMMANDS, quota::COMMANDS, members::COMMANDS, OWN];
    let mut all: Vec<&Command> = tables.into_iter().flatten().collect();
    all.sort_by_key(|command| command.name.to_lowercase());
    all
}

struct Shell {
    options: Options,
    out: Output,
    /// `None` before the first command that needs a server.
    remote: Option<Arc<Remote>>,
    events: Sender<Event>,
    prints_watches: Arc<AtomicBool>,
    /// The last lines. The newest one has the number `number`.
    history: VecDeque<String>,
    number: usize,
    /// The exit code of the last command.
    code: u8,
}

/// Runs the program with the words behind its name. Returns the exit code, which `docs/reference/shell.md` explains.
pub fn run(words: impl Iterator<Item = String>) -> u8 {
    let options = match Options::parse(words) {
        Ok(options) => options,
        Err(error) => {
            Output::new(false).error("corral-cli: ", &error);
            return error.exit_code();
        }
    };

    let (events, received) = bounded(EVENTS_MAX);
    let mut shell = Shell {
        out: Output::new(options.json),
        options,
        remote: None,
        events,
        prints_watches: Arc::new(AtomicBool::new(true)),
        history: VecDeque::new(),
        number: 0,
        code: 0,
    };

    if !shell.options.command.is_empty() {
        let command = shell.options.command.clone();
        let result = shell.execute(&command);
        shell.conclude("corral-cli: ", result);
        shell.close();
        return shell.code;
    }
    if io::stdin().is_terminal() && io::stdout().is_terminal() {
        return terminal::run(shell, received);
    }

    let out = shell.out;
    let mut lines = io::stdin().lines();
    // An error of the output ends the shell at its next command.
    shell.run_lines(
        received,
        move |event| _ = out.event(event),
        |shell| match lines.next()? {
            Ok(line) => Some(line),
            Err(error) => {
                shell.conclude("", Err(Error::failed(format!("cannot read the input: {error}"))));
                None
            }
        },
    )
}

impl Shell {
    /// Executes lines until there are no more. Prints events at the same time.
    fn run_lines(
        mut self,
        events: Receiver<Event>,
        mut print: impl FnMut(&Event) + Send,
        mut next: impl FnMut(&mut Shell) -> Option<String>,
    ) -> u8 {
        let is_on = Arc::clone(&self.prints_watches);
        std::thread::scope(|scope| {
            scope.spawn(move || {
                for event in events {
                    if is_on.load(Ordering::Relaxed) {
                        print(&event);
                    }
                }
            });

            while let Some(line) = next(&mut self) {
                if !self.execute_line(&line) {
                    break;
                }
            }

            self.close();
            let code = self.code;
            // Without a sender, the other thread ends after the last event.
            drop(self);
            code
        })
    }

    /// Executes a line and prints its error. Returns false if it was the last one.
    fn execute_line(&mut self, line: &str) -> bool {
        let words = words::split(line);
        if matches!(&words, Ok(words) if words.is_empty()) {
            return true;
        }

        if self.history.len() == HISTORY_MAX {
            self.history.pop_front();
        }
        self.history.push_back(line.to_owned());
        if matches!(&words, Ok(words) if words[0] == "quit") {
            return false;
        }

        let result = words.and_then(|words| self.execute(&words));
        self.number += 1;
        let is_output_lost = matches!(result, Err(Error::Other(Failure::Output(_))));
        self.conclude("", result);
        !is_output_lost
    }

    /// Prints an error and remembers the exit code.
    fn conclude(&mut self, prefix: &str, result: Result<(), Error>) {
        self.code = result.as_ref().map_or_else(Error::exit_code, |()| 0);
        if let Err(error) = result
            && !matches!(&error, Error::Other(failure) if failure.is_quiet())
        {
            self.out.error(prefix, &error);
        }
    }

    fn execute(&mut self, words: &[String]) -> Result<(), Error> {
        let command = find(&words[0])?;
        let arguments = command.arguments(&words[1..])?;
        if let Some(run) = command.run {
            let remote = self.remote()?;
            return run(&remote, &arguments, &self.out);
        }

        let word = arguments.words.first().map(String::as_str);
        match command.name {
            "close" => {
                // The closed session stays, so that other commands do not start a new one.
                if let Some(remote) = &self.remote {
                    remote.session.close();
                }
                Ok(())
            }
            "connect" => self.connect(word.map(str::to_owned)),
            "history" => self.print_history(),
            "redo" => self.redo(word.unwrap_or_default()),
            "printwatches" => self.print_watches(word),
            "version" => {
                let version = env!("CARGO_PKG_VERSION");
                let long_version = corral_server::cli::version::long_version();
                self.out.answer(&json!({ "version": version }), format_args!("corral-cli {long_version}"))
            }
            "help" => self.help(word),
            _ => Ok(()),
        }
    }

    fn remote(&mut self) -> Result<Arc<Remote>, Error> {
        if self.remote.is_none() {
            self.connect(None)?;
        }
        Ok(Arc::clone(self.remote.as_ref().expect("connect has set it")))
    }

    /// Starts a session, and waits until a server has answered or all were tried. The session keeps trying.
    fn connect(&mut self, server: Option<String>) -> Result<(), Error> {
        let server = server.unwrap_or_else(|| self.options.server.clone());
        let target = self.options.target(&server)?;
        let root = target.root.clone();

        self.close();
        let session = LiveSession::start(target, self.events.clone())
            .map_err(|error| Error::failed(format!("cannot start a session: {error}")))?;
        let remote = self.remote.insert(Arc::new(Remote::new(session, root)));
        self.options.server = server;
        remote.session.wait_connected(self.options.waits.then_some(self.options.timeout))
    }

    fn close(&mut self) {
        if let Some(remote) = self.remote.take() {
            remote.session.close();
        }
    }

    fn oldest(&self) -> usize {
        self.number + 1 - self.history.len()
    }

    fn print_history(&self) -> Result<(), Error> {
        let lines = self.history.iter().zip(self.oldest()..);
        for (line, number) in lines.skip(self.history.len().saturating_sub(HISTORY_SHOWN)) {
            self.out.answer(&json!({ "number": number, "command": line }), format_args!("{number} - {line}"))?;
        }
        Ok(())
    }

    fn redo(&mut self, number: &str) -> Result<(), Error> {
        let number: usize = number.parse().map_err(|_| Error::usage(format!("redo {number}: not a number")))?;
        if !(self.oldest()..self.number).contains(&number) {
            return Err(Error::usage("Command index out of range"));
        }

        let line = self.history[number - self.oldest()].clone();
        let words = words::split(&line)?;

        // Only a `redo` that has failed stays in the history, and it may refer to itself.
        if words.first().is_some_and(|command| command == "redo") {
            return Err(Error::usage(format!("redo {number}: that command is a redo itself; see history")));
        }

        if let Some(newest) = self.history.back_mut() {
            *newest = line;
        }
        self.execute(&words)
    }

    fn print_watches(&self, switch: Option<&str>) -> Result<(), Error> {
        match switch {
            None => {
                let is_on = self.prints_watches.load(Ordering::Relaxed);
                let text = if is_on { "on" } else { "off" };
                return self.out.answer(&json!({ "printwatches": is_on }), format_args!("printwatches is {text}"));
            }
            Some("on") => self.prints_watches.store(true, Ordering::Relaxed),
            Some("off") => self.prints_watches.store(false, Ordering::Relaxed),
            Some(other) => return Err(Error::usage(format!("printwatches {other}: expected on or off"))),
        }
        Ok(())
    }

    fn help(&self, name: Option<&str>) -> Result<(), Error> {
        let commands = match name {
            Some(name) => vec![find(name)?],
            None => commands(),
        };

        let json = |command: &Command| json!({ "name": command.name, "usage": command.usage, "about": command.about });
        let text = match commands[..] {
            [command] => format!("{} {}\n{}", command.name, command.usage, command.about),
            _ => {
                // The flags are behind the first semicolon.
                let first = |about: &'static str| about.split(';').next().unwrap_or_default();
                let lines = commands.iter().map(|command| format!("{:22}{}", command.name, first(command.about)));
                format!("{USAGE}\n\n  -client-configuration  {ABOUT}\n\n{}", lines.collect::<Vec<_>>().join("\n"))
            }
        };
        self.out.answer(&commands.into_iter().map(json).collect(), text)
    }
}

const USAGE: &str = "\
corral-cli [[-server] HOST:PORT,...[/PATH]] [-client-configuration FILE] [-timeout MS] [-r] [-waitforconnection]
           [--json] [COMMAND...]
Without a command it reads commands from the terminal or from stdin. `help COMMAND` explains one.";

fn find(name: &str) -> Result<&'static Command, Error> {
    let found = commands().into_iter().find(|command| command.name == name);
    found.ok_or_else(|| Error::UnknownCommand(name.to_owned()))
}
