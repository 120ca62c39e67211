//! The position in a shell script, and whether the commands there are executed for certain.
//!
//! **Not here**: what the commands do ([`super`]).

use super::value::Location;
use std::path::Path;

/// The rest of a script.
pub(super) struct Cursor<'a> {
    pub(super) path: &'a Path,
    pub(super) rest: &'a str,
    line: usize,
    pub(super) location: Location,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(path: &'a Path, text: &'a str) -> Cursor<'a> {
        Cursor { path, rest: text, line: 1, location: format!("{}:1", path.display()).into() }
    }

    /// What was taken since the rest was `start`.
    pub(super) fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.rest.len()]
    }

    /// Takes the rest of the line, without its end.
    pub(super) fn line(&mut self) -> &'a str {
        let (line, rest) = self.rest.split_at(self.rest.find('\n').unwrap_or(self.rest.len()));
        self.rest = rest;
        line
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub(super) fn take(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        if c == '\n' {
            self.line += 1;
            self.location = format!("{}:{}", self.path.display(), self.line).into();
        }
        Some(c)
    }

    pub(super) fn eat(&mut self, text: &str) -> bool {
        if !self.rest.starts_with(text) {
            return false;
        }

        for _ in text.chars() {
            self.take();
        }
        true
    }

    /// Skips spaces, tabs and line continuations.
    pub(super) fn skip_blanks(&mut self) {
        while self.eat(" ") || self.eat("\t") || self.eat("\\\n") {}
    }

    pub(super) fn is_at_assignment(&self) -> bool {
        let (name, after) = self.rest.split_at(name_len(self.rest));
        !name.is_empty() && (after.starts_with('=') || after.starts_with("+="))
    }

    /// Returns true at a single `|` or `&`, which runs the preceding command in a subshell.
    pub(super) fn is_at_subshell_operator(&self) -> bool {
        self.rest.starts_with(['|', '&']) && !self.rest.starts_with("||") && !self.rest.starts_with("&&")
    }

    /// The name of a variable, which may be empty.
    pub(super) fn name(&mut self) -> String {
        let (name, rest) = self.rest.split_at(name_len(self.rest));
        self.rest = rest;
        name.to_owned()
    }

    /// Goes on behind the next `close` that no `open` has matched. `None` if there is none.
    pub(super) fn skip_to(&mut self, open: Option<char>, close: char) -> Option<()> {
        let mut depth = 1;
        while depth > 0 {
            match self.take()? {
                '\\' => _ = self.take(),
                c if c == close => depth -= 1,
                c if Some(c) == open => depth += 1,
                _ => {}
            }
        }
        Some(())
    }
}

/// The length of the variable name with which a text begins.
pub(super) fn name_len(text: &str) -> usize {
    text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count()
}

pub(super) fn ends_word(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | ';' | '&' | '|' | '(' | ')')
}

/// A compound command.
#[derive(PartialEq, Eq)]
pub(super) enum Block {
    /// Braces, which enclose functions.
    Braces,
    /// A conditional or a loop.
    Control,
}

/// The conditions around the commands at the cursor.
#[derive(Default)]
pub(super) struct Flow {
    pub(super) blocks: Vec<Block>,
    subshells: usize,
    /// An `&&`, `||` or `|` has come before in this list of commands.
    is_chained: bool,
    /// The rest of the script may not be executed.
    pub(super) is_lost: bool,
    /// The last command was `[ -f PATH ]` with this path, under no other condition.
    pub(super) tested: Option<String>,
    /// The line that ends the here-document after this line.
    document_end: Option<String>,
}

impl Flow {
    /// The number of conditions. Without any, a command is executed for certain.
    pub(super) fn conditions(&self) -> usize {
        self.blocks.len() + self.subshells + usize::from(self.is_chained) + usize::from(self.is_lost)
    }

    /// Records the delimiter if a command with these `words` has a here-document.
    pub(super) fn detect_here_document(&mut self, words: &[&str]) {
        let Some(at) = words.iter().position(|word| word.starts_with("<<") && !word.starts_with("<<<")) else { return };

        let attached = words[at].trim_start_matches(['<', '-']);
        let delimiter = if attached.is_empty() { words.get(at + 1).copied() } else { Some(attached) };
        self.document_end = delimiter.map(str::to_owned);
    }

    /// Takes the separators, comments and here-documents up to the next command.
    pub(super) fn separate(&mut self, cursor: &mut Cursor<'_>) {
        // A line that ends with `&&` goes on in the next one.
        let mut has_operator = false;
        while let Some(c) = cursor.peek().filter(|c| *c == '#' || ends_word(*c)) {
            cursor.take();
            match c {
                '#' => _ = cursor.line(),
                '&' | '|' => {
                    self.is_chained = true;
                    has_operator = true;
                    if c == '|' {
                        self.tested = None;
                    }
                }
                '\n' | ';' => self.is_chained = has_operator,
                '(' => self.subshells += 1,
                ')' => self.subshells = self.subshells.saturating_sub(1),
                _ => {}
            }

            if c == '\n'
                && let Some(end) = self.document_end.take()
            {
                while cursor.line().trim() != end && cursor.take().is_some() {}
            }
        }
    }
}
