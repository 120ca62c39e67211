//! Finds the values that a shell script such as `java.env` gives to variables, without executing it.
//!
//! It understands assignments, `export`, `unset`, quotes, `$NAME`, `${NAME:-default}`, and scripts that are read with `.` or
//! `source`. It does not know what a command prints, or which branch of an `if` is taken.
//!
//! **Invariants**: nothing is guessed: text that cannot be known is marked as such, and whatever else is not understood is
//! returned as a [`Doubt`]; time and memory are bounded, whatever the script says.
//!
//! **Not here**: which variables matter, and which doubts ([`super::java_flags`]).

use super::Environment;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;

/// Stands for a variable that is not set, or whose value depends on a condition.
pub(super) const UNKNOWN: char = '\u{e000}';
/// Stands for the output of a command.
pub(super) const OUTPUT: char = '\u{e001}';

/// Upper bound for the characters that are read and copied in all. A variable can double with each line.
const WORK_MAX: usize = 4 << 20;
/// Upper bound for scripts that read scripts, and for expansions within expansions.
const DEPTH_MAX: usize = 16;

/// A text in which each character knows where it was written: `FILE:LINE`, or `$NAME` for the environment.
#[derive(Clone, Debug, Default)]
pub(super) struct Value(Vec<(char, Rc<str>)>);

impl Value {
    fn new(text: &str, place: &Rc<str>) -> Value {
        Value(text.chars().map(|c| (c, place.clone())).collect())
    }

    fn text(&self) -> String {
        self.0.iter().map(|(c, _)| c).collect()
    }

    /// The words into which the shell splits it, each with the place where it begins. An unknown variable before a word is left out.
    pub(super) fn words(&self) -> impl Iterator<Item = (String, Rc<str>)> {
        self.0.split(|(c, _)| c.is_ascii_whitespace()).filter_map(|word| {
            let word = &word[word.iter().position(|(c, _)| *c != UNKNOWN)?..];
            Some((word.iter().map(|(c, _)| c).collect(), word[0].1.clone()))
        })
    }
}

/// Something in a script that is not understood.
#[derive(Debug)]
pub(super) enum Doubt {
    /// A command, as it is written.
    Command { place: Rc<str>, text: String },
    /// An assignment that may or may not happen.
    Assignment { place: Rc<str>, name: String, old: Value, new: Value },
    /// Another script is read whose path is not known.
    Source { place: Rc<str> },
}

/// The variables of a shell that reads scripts.
pub(super) struct Shell<'a> {
    read: &'a dyn Fn(&Path) -> io::Result<String>,
    variables: BTreeMap<String, Value>,
    /// Every value that was assigned, with its variable.
    pub(super) assigned: Vec<(String, Value)>,
    pub(super) doubts: Vec<Doubt>,
    work: usize,
    depth: usize,
}

/// Why a script cannot be read: the place, and the reason.
pub(super) type Failure = (Rc<str>, String);

/// Why a word cannot be read.
enum Stop {
    /// A quote or a bracket has no end.
    Unclosed,
    Failed(Failure),
}

/// The rest of a script.
struct Cursor<'a> {
    path: &'a Path,
    rest: &'a str,
    line: usize,
    place: Rc<str>,
}

impl Cursor<'_> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn take(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        if c == '\n' {
            self.line += 1;
            self.place = format!("{}:{}", self.path.display(), self.line).into();
        }
        Some(c)
    }

    fn eat(&mut self, text: &str) -> bool {
        let is_next = self.rest.starts_with(text);
        text.chars().filter(|_| is_next).for_each(|_| _ = self.take());
        is_next
    }

    /// The name of a variable, which may be empty.
    fn name(&mut self) -> String {
        let (name, rest) = self.rest.split_at(name_len(self.rest));
        self.rest = rest;
        name.to_owned()
    }

    /// Goes on behind the next `close` that no `open` has matched.
    fn skip_to(&mut self, open: Option<char>, close: char) -> Result<(), Stop> {
        let mut depth = 1;
        while depth > 0 {
            match self.take().ok_or(Stop::Unclosed)? {
                '\\' => _ = self.take(),
                c if c == close => depth -= 1,
                c => depth += usize::from(Some(c) == open),
            }
        }
        Ok(())
    }
}

fn name_len(text: &str) -> usize {
    text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count()
}

/// Whether the commands at the cursor are executed for certain.
#[derive(Default)]
struct Flow {
    /// Open blocks: `if`, loops, functions.
    blocks: usize,
    subshells: usize,
    /// An `&&`, `||` or `|` has come before in this list of commands.
    is_chained: bool,
    /// The rest of the script may not be executed, or may be no commands at all.
    is_lost: bool,
}

impl Flow {
    fn is_certain(&self) -> bool {
        self.blocks + self.subshells == 0 && !self.is_chained && !self.is_lost
    }
}

impl<'a> Shell<'a> {
    /// A shell with these variables. `read` reads scripts.
    pub(super) fn new(environment: &Environment, read: &'a dyn Fn(&Path) -> io::Result<String>) -> Shell<'a> {
        let variable = |(name, text): (&String, &String)| (name.clone(), Value::new(text, &format!("${name}").into()));
        let variables = environment.iter().map(variable).collect();
        Shell { read, variables, assigned: Vec::new(), doubts: Vec::new(), work: 0, depth: 0 }
    }

    /// The value of a variable. Empty if it is not set.
    pub(super) fn get(&self, name: &str) -> Value {
        self.variables.get(name).cloned().unwrap_or_default()
    }

    /// Sets a variable.
    pub(super) fn set(&mut self, name: &str, text: &str) {
        self.variables.insert(name.to_owned(), Value::new(text, &format!("${name}").into()));
    }

    /// Reads a script, if it exists. Without `is_certain`, the shell may or may not read it.
    pub(super) fn source(&mut self, path: &Path, is_certain: bool) -> Result<(), Failure> {
        let place: Rc<str> = path.display().to_string().into();
        let text = match (self.read)(path) {
            Ok(text) => text,
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
            Err(error) => return Err((place, format!("cannot be read: {error}"))),
        };
        self.descend(text.len(), &place)?;
        let mut cursor = Cursor { path, rest: &text, line: 1, place: format!("{place}:1").into() };
        let mut flow = Flow { is_lost: !is_certain, ..Flow::default() };
        while !cursor.rest.is_empty() {
            let (start, place) = (cursor.rest, cursor.place.clone());
            match self.command(&mut cursor, &mut flow) {
                Ok(true) => {}
                Ok(false) => {
                    self.doubts.push(Doubt::Command { place, text: start[..start.len() - cursor.rest.len()].into() })
                }
                Err(Stop::Unclosed) => self.doubts.push(Doubt::Command { place, text: start.into() }),
                Err(Stop::Failed(failure)) => return Err(failure),
            }
            separator(&mut cursor, &mut flow);
        }
        self.depth -= 1;
        Ok(())
    }

    /// Counts one more level of nesting, and its work.
    fn descend(&mut self, work: usize, place: &Rc<str>) -> Result<(), Failure> {
        (self.depth, self.work) = (self.depth + 1, self.work + work);
        match self.depth <= DEPTH_MAX && self.work <= WORK_MAX {
            true => Ok(()),
            false => Err((place.clone(), "the script is too large, or nests too deeply; shorten it".into())),
        }
    }

    /// Reads one command up to its separator. Returns false if it is not understood.
    fn command(&mut self, cursor: &mut Cursor<'_>, flow: &mut Flow) -> Result<bool, Stop> {
        // The first word that is no assignment and no keyword.
        let mut program: Option<String> = None;
        let mut is_understood = true;
        loop {
            while cursor.eat(" ") || cursor.eat("\t") || cursor.eat("\\\n") {}
            if cursor.peek().is_none_or(|c| c == '#' || ends_word(c)) {
                return Ok(is_understood);
            }
            flow.is_lost |= cursor.rest.starts_with("<<");
            let declares =
                matches!(program.as_deref(), None | Some("export" | "declare" | "readonly" | "typeset" | "local"));
            let after_name = &cursor.rest[name_len(cursor.rest)..];
            if declares && after_name != cursor.rest && (after_name.starts_with('=') || after_name.starts_with("+=")) {
                let (place, name) = (cursor.place.clone(), cursor.name());
                let mut value = if cursor.eat("+") { self.copy(&name, &place)? } else { Value::default() };
                cursor.eat("=");
                value.0.extend(self.word(cursor, None)?.0);
                self.assign(name, value, place, flow);
                continue;
            }
            let (place, word) = (cursor.place.clone(), self.word(cursor, None)?.text());
            match (program.as_deref(), word.as_str()) {
                (None, "then" | "else" | "elif" | "do" | "!") => {}
                (None, "if" | "while" | "until" | "{") | (Some("function"), "{") => {
                    (flow.blocks, program) = (flow.blocks + 1, None);
                }
                (None, "fi" | "done" | "esac" | "}") => flow.blocks = flow.blocks.saturating_sub(1),
                (None, _) => {
                    flow.blocks += usize::from(matches!(&*word, "for" | "case" | "select"));
                    flow.is_lost |= matches!(&*word, "return" | "exit");
                    is_understood &= matches!(&*word, "export" | "declare" | "readonly" | "typeset" | "local");
                    program = Some(word);
                }
                (Some("unset"), name) => self.assign(name.to_owned(), Value::default(), place, flow),
                (Some("." | "source"), path) if path.contains([UNKNOWN, OUTPUT]) || !path.contains('/') => {
                    self.doubts.push(Doubt::Source { place });
                }
                (Some("." | "source"), path) => {
                    self.source(Path::new(path), flow.is_certain()).map_err(Stop::Failed)?
                }
                // `export NAME` and options change no value.
                (Some(_), word) => {
                    is_understood &= name_len(word.trim_start_matches('-')) == word.trim_start_matches('-').len()
                }
            }
        }
    }

    fn assign(&mut self, name: String, new: Value, place: Rc<str>, flow: &Flow) {
        if flow.is_certain() {
            self.assigned.push((name.clone(), new.clone()));
            self.variables.insert(name, new);
            return;
        }
        // Whatever both values begin or end with is there in any case.
        let old = self.get(&name);
        let is_extended = old.words().all(|(word, _)| new.words().any(|(other, _)| other == word));
        let mut known = if is_extended { old.clone() } else { Value::default() };
        if known.text() != new.text() {
            let is_list = !known.0.is_empty();
            known.0.extend(Value::new(&format!("{}{UNKNOWN}", if is_list { " " } else { "" }), &place).0);
        }
        self.variables.insert(name.clone(), known);
        self.doubts.push(Doubt::Assignment { place, name, old, new });
    }

    /// A copy of a variable's value.
    fn copy(&mut self, name: &str, place: &Rc<str>) -> Result<Value, Stop> {
        let value = self.get(name);
        self.descend(value.0.len(), place).map_err(Stop::Failed)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Reads and expands a word, or with `close` the text up to that character.
    fn word(&mut self, cursor: &mut Cursor<'_>, close: Option<char>) -> Result<Value, Stop> {
        let (mut value, mut quote) = (Value::default(), None);
        loop {
            if quote.is_none() && close.is_none() && cursor.peek().is_none_or(ends_word) {
                return Ok(value);
            }
            let (place, start) = (cursor.place.clone(), cursor.rest);
            match (cursor.take().ok_or(Stop::Unclosed)?, quote) {
                (c, None) if Some(c) == close => return Ok(value),
                (c, Some(open)) if c == open => quote = None,
                (c, Some('\'')) => value.0.push((c, place)),
                (c @ ('"' | '\''), None) => quote = Some(c),
                ('\\', _) if cursor.eat("\n") => {}
                ('\\', _) if quote.is_none() || cursor.rest.starts_with(['$', '`', '"', '\\']) => {
                    value.0.extend(cursor.take().map(|c| (c, place)));
                }
                (c @ ('$' | '`'), _) => match self.expansion(cursor, c)? {
                    Some(expanded) => value.0.extend(expanded.0),
                    None => {
                        let text = start[..start.len() - cursor.rest.len()].to_owned();
                        value.0.push((OUTPUT, place.clone()));
                        self.doubts.push(Doubt::Command { place, text });
                    }
                },
                (c, _) => value.0.push((c, place)),
            }
        }
    }

    /// Expands what follows a dollar sign or a backtick. `None`: only a command, or a feature that is missing here, could tell.
    fn expansion(&mut self, cursor: &mut Cursor<'_>, sign: char) -> Result<Option<Value>, Stop> {
        let place = cursor.place.clone();
        if sign == '`' {
            return cursor.skip_to(None, '`').map(|()| None);
        }
        if cursor.eat("(") {
            return cursor.skip_to(Some('('), ')').map(|()| None);
        }
        let has_braces = cursor.eat("{");
        let name = cursor.name();
        if name.is_empty() && !has_braces {
            return Ok(Some(Value::new("$", &place)));
        }
        let (value, is_set) = (self.copy(&name, &place)?, self.variables.contains_key(&name));
        if !has_braces || cursor.eat("}") {
            return Ok(Some(if is_set { value } else { Value(vec![(UNKNOWN, place)]) }));
        }
        let has_value = if cursor.eat(":") { !value.0.is_empty() } else { is_set };
        let is_default = cursor.eat("-");
        if !is_default && !cursor.eat("+") {
            return cursor.skip_to(Some('{'), '}').map(|()| None);
        }
        self.descend(0, &place).map_err(Stop::Failed)?;
        let other = self.word(cursor, Some('}'));
        self.depth -= 1;
        let other = other?;
        if value.text() == UNKNOWN.to_string() {
            // It may be empty or not.
            self.doubts.push(Doubt::Assignment { place, name, old: Value::default(), new: other });
            return Ok(Some(value));
        }
        Ok(Some(if has_value == is_default { value } else { other }))
    }
}

fn ends_word(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')')
}

/// Takes the separators and comments up to the next command.
fn separator(cursor: &mut Cursor<'_>, flow: &mut Flow) {
    // A line that ends with `&&` goes on in the next one.
    let mut has_operator = false;
    while let Some(c) = cursor.peek().filter(|c| *c == '#' || ends_word(*c)) {
        match c {
            '#' => cursor.rest = &cursor.rest[cursor.rest.find('\n').unwrap_or(cursor.rest.len())..],
            _ => _ = cursor.take(),
        }
        match c {
            '&' | '|' => (flow.is_chained, has_operator) = (true, true),
            '\n' | ';' => flow.is_chained = has_operator,
            '(' => flow.subshells += 1,
            ')' => flow.subshells = flow.subshells.saturating_sub(1),
            _ => {}
        }
    }
}
