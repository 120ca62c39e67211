//! The shell on a terminal: editing, history and completion of lines. Events appear above the line that is edited.

use super::remote::{Remote, child};
use super::session::Status;
use super::session::event::Event;
use super::{Shell, commands};
use anstyle::AnsiColor;
use crossbeam::channel::Receiver;
use rustyline::completion::{Completer, Pair};
use rustyline::config::{CompletionType, Config};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{Context, Editor, ExternalPrinter, Helper};
use std::path::PathBuf;
use std::sync::Arc;

/// In the home directory.
const HISTORY_FILE: &str = ".corral_cli_history";

/// Reads and executes lines until the user ends the shell. Returns the exit code.
pub(super) fn run(mut shell: Shell, events: Receiver<Event>) -> u8 {
    let config = Config::builder().completion_type(CompletionType::List).build();
    let opened = Editor::<Assistant, FileHistory>::with_config(config).and_then(|mut editor| {
        let printer = editor.create_external_printer()?;
        Ok((editor, printer))
    });
    let (mut editor, mut printer) = match opened {
        Ok(both) => both,
        Err(error) => {
            eprintln!("corral-cli: cannot use this terminal: {error} (commands can also come from a pipe)");
            return 1;
        }
    };

    let file = std::env::home_dir().map(|home| home.join(HISTORY_FILE));
    if let Some(file) = &file {
        // Before the first time there is no file.
        let _ = editor.load_history(file);
    }

    let connected = shell.connect(None);
    if let Some((session, address)) = shell.remote.as_ref().and_then(|remote| remote.session.connection()) {
        println!(
            "Connected to {address}, session {}, timeout {} ms. `help` lists the commands.",
            session.id, session.timeout_ms
        );
    }
    shell.conclude("", connected);

    let out = shell.out;
    let print = move |event: &Event| _ = printer.print(out.event_text(event));
    shell.run_lines(events, print, |shell| next_line(&mut editor, shell, file.as_ref()))
}

/// Reads the next line. `None` if the user ends the input.
fn next_line(editor: &mut Editor<Assistant, FileHistory>, shell: &Shell, file: Option<&PathBuf>) -> Option<String> {
    editor.set_helper(Some(Assistant { remote: shell.remote.clone() }));

    let status = shell.remote.as_ref().map_or(Status::Closed, |remote| remote.session.status());
    let color = if status == Status::Connected { AnsiColor::Green } else { AnsiColor::Yellow }.on_default();
    let prompt = |on: &str, off: &str| format!("[zk: {}({on}{status}{off}) {}] ", shell.options.server, shell.number);
    let raw = prompt("", "");
    let styled = prompt(&color.to_string(), &format!("{color:#}"));

    let line = loop {
        match editor.readline(&(raw.as_str(), styled.as_str())) {
            Err(ReadlineError::Interrupted) => {}
            Err(ReadlineError::Eof) => return None,
            Err(error) => {
                eprintln!("corral-cli: cannot read from the terminal: {error}");
                return None;
            }
            Ok(line) => break line,
        }
    };

    // Passwords do not belong into a file.
    if line.trim_start().starts_with("addauth") {
        return Some(line);
    }
    let is_new = editor.add_history_entry(&line).unwrap_or(false);
    if is_new && let Some(file) = file {
        // The shell is useful without this file.
        let _ = editor.append_history(file);
    }
    Some(line)
}

/// Completes commands, their flags, and paths.
struct Assistant {
    remote: Option<Arc<Remote>>,
}

impl Completer for Assistant {
    type Candidate = Pair;

    fn complete(&self, line: &str, pos: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let before = &line[..pos];
        let start = before.rfind([' ', '"', '\'']).map_or(0, |space| space + 1);
        let word = &before[start..];

        let pair = |text: String| Pair { display: text.clone(), replacement: text };
        let found = if before[..start].trim().is_empty() {
            commands().iter().map(|command| pair(format!("{} ", command.name))).collect()
        } else if word.starts_with('-') {
            let command = commands().into_iter().find(|command| Some(command.name) == before.split_whitespace().next());
            let flags = command.map_or(&[][..], |command| command.flags);
            flags.iter().map(|flag| pair(format!("-{} ", flag.trim_end_matches(':')))).collect()
        } else {
            self.nodes(word)
        };
        Ok((start, found.into_iter().filter(|pair| pair.replacement.starts_with(word)).collect()))
    }
}

impl Assistant {
    /// The nodes next to the path that begins with `word`.
    fn nodes(&self, word: &str) -> Vec<Pair> {
        let Some(remote) = &self.remote else { return Vec::new() };
        if remote.session.status() != Status::Connected {
            return Vec::new();
        }
        let Some(slash) = word.rfind('/') else { return Vec::new() };

        let parent = if slash == 0 { "/" } else { &word[..slash] };
        let names = remote.children(parent, false).map_or(Vec::new(), |(names, _)| names);
        let pair = |name: String| Pair { replacement: child(parent, &name), display: name };
        names.into_iter().map(pair).collect()
    }
}

impl Helper for Assistant {}
impl Highlighter for Assistant {}
impl Validator for Assistant {}
impl Hinter for Assistant {
    type Hint = String;
}
