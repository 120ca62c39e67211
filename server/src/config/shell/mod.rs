//! Finds the values that a shell script such as `java.env` gives to variables, without executing it.
//!
//! It understands assignments, `export`, `unset`, quotes, `~`, `$NAME`, `${NAME:-default}`, and scripts that are read
//! with `.` or `source`. It does not know what a command prints, or which branch of an `if` is taken.
//!
//! **Invariants**: nothing is guessed: text that cannot be known is marked as such (`value`), and whatever else is not
//! understood is returned as a [`Unsupported`]; time and memory are bounded, whatever the script says.
//!
//! **Not here**: which variables matter, and which doubts ([`super::java_flags`]).

mod syntax;
mod value;

pub(super) use value::{Location, OUTPUT, UNKNOWN, Value, Word};

use super::Environment;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use syntax::{Block, Cursor, Flow, ends_word, name_len};

/// Upper bound for the characters that are read and copied in all. A variable can double with each line.
const WORK_MAX: usize = 4 << 20;
/// Upper bound for scripts that read scripts, and for expansions within expansions.
const DEPTH_MAX: usize = 16;
/// Variables that Bash or ZooKeeper's scripts set by themselves.
const PRESET: &str = "HOSTNAME HOSTTYPE OSTYPE UID EUID PPID RANDOM PWD BASH BASH_VERSION ZOOBINDIR ZOOKEEPER_PREFIX";
/// Commands whose arguments may be assignments.
const DECLARATIONS: [&str; 5] = ["export", "declare", "typeset", "readonly", "local"];

/// Something in a script that is not understood.
#[derive(Debug)]
pub(super) enum Unsupported {
    /// A command, as it is written.
    Command(Location, String),
    /// A command that may set any variable, such as `eval`, or `source` with a path that is not known.
    Opaque(Location),
    /// An unconditional `source` of a script that does not exist.
    MissingScript(Location),
}

pub(super) struct Shell<'a> {
    read: &'a dyn Fn(&Path) -> io::Result<String>,
    variables: BTreeMap<String, Value>,
    exported: BTreeSet<String>,
    /// `set -a` was there.
    exports_all: bool,
    /// Every value that was assigned, with its variable.
    pub(super) assigned: Vec<(String, Value)>,
    pub(super) unsupported: Vec<Unsupported>,
    work: usize,
    depth: usize,
}

/// Why a script cannot be read: the place, and the reason.
pub(super) type Failure = (Location, String);

/// Why a word cannot be read.
enum Stop {
    /// A quote or a bracket has no end.
    Unclosed,
    Failed(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

/// A command whose words have been expanded, and whose assignments have been made.
#[derive(Default)]
struct SimpleCommand {
    /// The words that are no assignments and no keywords.
    words: Vec<String>,
    /// The values that the assignments have replaced, each with its variable.
    replaced: Vec<(String, Option<Value>)>,
    /// The command follows `else`, `elif` or `!`.
    is_negated: bool,
}

impl SimpleCommand {
    /// Returns true if it consists of assignments, or is one of the [`DECLARATIONS`].
    fn is_declaration(&self) -> bool {
        self.words.first().is_none_or(|program| DECLARATIONS.contains(&program.as_str()))
    }
}

impl<'a> Shell<'a> {
    pub(super) fn new(environment: &Environment, read: &'a dyn Fn(&Path) -> io::Result<String>) -> Shell<'a> {
        let mut shell = Shell {
            read,
            variables: BTreeMap::new(),
            exported: environment.keys().cloned().collect(),
            exports_all: false,
            assigned: Vec::new(),
            unsupported: Vec::new(),
            work: 0,
            depth: 0,
        };

        for name in PRESET.split(' ') {
            shell.set(name, &UNKNOWN.to_string());
        }
        for (name, text) in environment {
            shell.set(name, text);
        }
        shell
    }

    /// The value of a variable. Empty if it is not set.
    pub(super) fn get(&self, name: &str) -> Value {
        self.variables.get(name).cloned().unwrap_or_default()
    }

    /// Returns true if programs get this variable.
    pub(super) fn is_exported(&self, name: &str) -> bool {
        self.exported.contains(name)
    }

    pub(super) fn set(&mut self, name: &str, text: &str) {
        self.variables.insert(name.to_owned(), Value::new(text, &format!("${name}").into()));
    }

    /// Reads a script, if it exists. Without `is_certain`, the shell may or may not read it.
    pub(super) fn source(&mut self, path: &Path, is_certain: bool) -> Result<(), Failure> {
        let location: Location = path.display().to_string().into();
        let text = match (self.read)(path) {
            Ok(text) => text,
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
            Err(error) => return Err((location, format!("cannot be read: {error}"))),
        };

        self.depth += 1;
        self.charge(text.len(), &location)?;

        let mut cursor = Cursor::new(path, &text);
        let mut flow = Flow::default();
        flow.is_lost = !is_certain;
        while !cursor.rest.is_empty() {
            let start = cursor.rest;
            let location = cursor.location.clone();
            match self.command(&mut cursor, &mut flow) {
                Ok(true) => {}
                Ok(false) | Err(Stop::Unclosed) => {
                    self.unsupported.push(Unsupported::Command(location, cursor.since(start).into()))
                }
                Err(Stop::Failed(failure)) => return Err(failure),
            }
            flow.separate(&mut cursor);
        }

        self.depth -= 1;
        Ok(())
    }

    fn is_missing(&self, path: &Path) -> bool {
        (self.read)(path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }

    /// Counts work, and checks the bounds.
    fn charge(&mut self, work: usize, location: &Location) -> Result<(), Failure> {
        self.work += work;
        if self.depth > DEPTH_MAX || self.work > WORK_MAX {
            return Err((location.clone(), "the script is too large, or nests too deeply; shorten it".into()));
        }
        Ok(())
    }

    /// Reads one command up to its separator. Returns false if it is not understood.
    fn command(&mut self, cursor: &mut Cursor<'_>, flow: &mut Flow) -> Result<bool, Stop> {
        let location = cursor.location.clone();
        let is_certain = flow.conditions() == 0;
        let assigned_before = self.assigned.len();
        let mut tested = flow.tested.take();

        let command = self.read_command(cursor, flow)?;
        if command.is_negated {
            tested = None;
        }

        let keeps_assignments = command.is_declaration() && !cursor.is_at_subshell_operator();
        if !keeps_assignments {
            // Such assignments hold only for this command.
            self.assigned.truncate(assigned_before);
            self.restore(command.replaced);
        }

        let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
        flow.detect_here_document(&words);
        match words[..] {
            [] => flow.tested = tested,
            ["[" | "[[", "-f" | "-e" | "-r" | "-s", path, _] | ["test", "-f" | "-e" | "-r" | "-s", path] => {
                flow.tested = (is_certain && !command.is_negated).then(|| path.to_owned());
            }
            ["." | "source", path, ..] => {
                if !is_known_path(path, cursor.path) {
                    self.unsupported.push(Unsupported::Opaque(location));
                } else if flow.conditions() == 0 && self.is_missing(Path::new(path)) {
                    self.unsupported.push(Unsupported::MissingScript(location));
                } else {
                    // A script that is missing changes nothing, so a test for it is no condition.
                    let existence_tests = usize::from(tested.as_deref() == Some(path));
                    self.source(Path::new(path), flow.conditions() <= existence_tests)?;
                }
            }
            _ => self.run(&words, &location, flow)?,
        }

        Ok(keeps_assignments && words.iter().all(|word| is_name_or_option(word)))
    }

    /// Reads the words of a command. Its assignments and keywords take effect as they are read.
    fn read_command(&mut self, cursor: &mut Cursor<'_>, flow: &mut Flow) -> Result<SimpleCommand, Stop> {
        let mut command = SimpleCommand::default();
        loop {
            cursor.skip_blanks();
            if cursor.peek().is_none_or(|c| c == '#' || ends_word(c)) {
                return Ok(command);
            }

            if cursor.is_at_assignment() && command.is_declaration() {
                self.read_assignment(cursor, flow, &mut command)?;
                continue;
            }

            let word = self.word(cursor, None)?.text();
            match (command.words.first().map(String::as_str), word.as_str()) {
                (None, "then" | "do") => {}
                (None, "else" | "elif" | "!") => command.is_negated = true,
                (None, "if" | "while" | "until") => flow.blocks.push(Block::Control),
                (None | Some("function"), "{") => {
                    flow.blocks.push(Block::Braces);
                    command.words.clear();
                }
                (None, "fi" | "done" | "esac" | "}") => _ = flow.blocks.pop(),
                _ => command.words.push(word),
            }
        }
    }

    fn read_assignment(
        &mut self,
        cursor: &mut Cursor<'_>,
        flow: &Flow,
        command: &mut SimpleCommand,
    ) -> Result<(), Stop> {
        let location = cursor.location.clone();
        let name = cursor.name();
        let mut value = if cursor.eat("+") { self.copy(&name, &location)? } else { Value::default() };
        cursor.eat("=");
        value.0.extend(self.word(cursor, None)?.0);

        // A declaration such as `export` also takes the name as an argument.
        if !command.words.is_empty() {
            command.words.push(name.clone());
        }

        let old = self.assign(&name, value, &location, flow)?;
        command.replaced.push((name, old));
        Ok(())
    }

    /// Undoes assignments, the last one first.
    fn restore(&mut self, replaced: Vec<(String, Option<Value>)>) {
        for (name, old) in replaced.into_iter().rev() {
            match old {
                Some(old) => self.variables.insert(name, old),
                None => self.variables.remove(&name),
            };
        }
    }

    /// Does what a command other than `source` does to the variables and to the flow.
    fn run(&mut self, words: &[&str], location: &Location, flow: &mut Flow) -> Result<(), Failure> {
        let Some((program, arguments)) = words.split_first() else { return Ok(()) };
        let names = || arguments.iter().filter(|word| !word.is_empty() && name_len(word) == word.len());

        match *program {
            "case" => flow.blocks.push(Block::Control),
            "for" | "select" | "read" | "mapfile" => {
                let is_loop = matches!(*program, "for" | "select");
                for name in names().take(if is_loop { 1 } else { usize::MAX }) {
                    self.assign(name, Value(vec![(OUTPUT, location.clone())]), location, flow)?;
                }
                if is_loop {
                    flow.blocks.push(Block::Control);
                }
            }
            "unset" => {
                for name in names() {
                    self.assign(name, Value::default(), location, flow)?;
                    if flow.conditions() == 0 {
                        self.variables.remove(*name);
                    }
                }
            }
            "return" => flow.is_lost |= !flow.blocks.contains(&Block::Braces),
            "set" => self.exports_all |= arguments.contains(&"-a") || arguments == ["-o", "allexport"],
            "eval" => self.unsupported.push(Unsupported::Opaque(location.clone())),
            _ if !DECLARATIONS.contains(program) => {}
            _ if arguments.iter().any(|word| word.contains(['=', UNKNOWN, OUTPUT])) => {
                self.unsupported.push(Unsupported::Opaque(location.clone()))
            }
            _ if *program == "export" || arguments.contains(&"-x") => {
                self.exported.extend(names().map(|name| (*name).to_owned()))
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the value that it replaces.
    fn assign(
        &mut self,
        name: &str,
        mut new: Value,
        location: &Location,
        flow: &Flow,
    ) -> Result<Option<Value>, Failure> {
        if flow.conditions() > 0 {
            new = self.copy(name, location)?.or(&new, location);
        }
        if self.exports_all {
            self.exported.insert(name.to_owned());
        }
        self.assigned.push((name.to_owned(), new.clone()));
        Ok(self.variables.insert(name.to_owned(), new))
    }

    /// A copy of a variable's value.
    fn copy(&mut self, name: &str, location: &Location) -> Result<Value, Failure> {
        let value = self.get(name);
        self.charge(value.0.len(), location)?;
        Ok(value)
    }

    /// Reads and expands a word, or with `close` the text up to that character.
    fn word(&mut self, cursor: &mut Cursor<'_>, close: Option<char>) -> Result<Value, Stop> {
        let mut value = Value::default();
        if cursor.rest.starts_with("~/") {
            cursor.eat("~");
            value =
                self.variables.get("HOME").cloned().unwrap_or_else(|| Value(vec![(UNKNOWN, cursor.location.clone())]));
            self.charge(value.0.len(), &cursor.location)?;
        }

        let mut quote = None;
        loop {
            if quote.is_none() && close.is_none() && cursor.peek().is_none_or(ends_word) {
                return Ok(value);
            }

            let location = cursor.location.clone();
            let start = cursor.rest;
            match (cursor.take().ok_or(Stop::Unclosed)?, quote) {
                (c, None) if Some(c) == close => return Ok(value),
                (c, Some(open)) if c == open => quote = None,
                (c, Some('\'')) => value.0.push((c, location)),
                (c @ ('"' | '\''), None) => quote = Some(c),
                ('\\', _) if cursor.eat("\n") => {}
                ('\\', _) if quote.is_none() || cursor.rest.starts_with(['$', '`', '"', '\\']) => {
                    if let Some(escaped) = cursor.take() {
                        value.0.push((escaped, location));
                    }
                }
                (c @ ('$' | '`'), _) => match self.expansion(cursor, c)? {
                    Some(expanded) => value.0.extend(expanded.0),
                    None => {
                        value.0.push((OUTPUT, location.clone()));
                        self.unsupported.push(Unsupported::Command(location, cursor.since(start).to_owned()));
                    }
                },
                (c, _) => value.0.push((c, location)),
            }
        }
    }

    /// Expands what follows a dollar sign or a backtick. `None`: only a command, or a feature that is missing here,
    /// could tell.
    fn expansion(&mut self, cursor: &mut Cursor<'_>, sign: char) -> Result<Option<Value>, Stop> {
        let location = cursor.location.clone();
        let start = cursor.rest;
        if sign == '`' || cursor.eat("(") {
            let skipped = if sign == '`' { cursor.skip_to(None, '`') } else { cursor.skip_to(Some('('), ')') };
            skipped.ok_or(Stop::Unclosed)?;

            // This is how a script finds its own directory.
            let command = cursor.since(start).replace(['"', '{', '}', '(', ')', '`'], "").replace("[0]", "");
            if command != "dirname $BASH_SOURCE" {
                return Ok(None);
            }
            return Ok(cursor.path.parent().map(|dir| Value::new(&dir.to_string_lossy(), &location)));
        }

        let has_braces = cursor.eat("{");
        let name = cursor.name();
        if name.is_empty() && !has_braces {
            return Ok(Some(Value::new("$", &location)));
        }

        let value = self.copy(&name, &location)?;
        let is_set = self.variables.contains_key(&name);
        if !has_braces || cursor.eat("}") {
            return Ok(Some(if is_set { value } else { Value(vec![(UNKNOWN, location)]) }));
        }

        let has_value = if cursor.eat(":") { !value.0.is_empty() } else { is_set };
        let is_default = cursor.eat("-");
        if !is_default && !cursor.eat("+") {
            cursor.skip_to(Some('{'), '}').ok_or(Stop::Unclosed)?;
            return Ok(None);
        }

        self.depth += 1;
        let other = self.word(cursor, Some('}'));
        self.depth -= 1;
        let other = other?;

        if value.is_uncertain() {
            let otherwise = if is_default { value } else { Value::default() };
            return Ok(Some(otherwise.or(&other, &location)));
        }
        let uses_other = if is_default { !has_value } else { has_value };
        Ok(Some(if uses_other { other } else { value }))
    }
}

/// Returns true if it is certain which file `script` means by `path`.
fn is_known_path(path: &str, script: &Path) -> bool {
    let is_literal = !path.contains([UNKNOWN, OUTPUT, '*', '?', '[']);
    let is_beside = script.parent().is_some_and(|dir| Path::new(path).starts_with(dir));
    is_literal && (path.starts_with('/') || is_beside)
}

fn is_name_or_option(word: &str) -> bool {
    let name = word.trim_start_matches('-');
    name_len(name) == name.len()
}
