//! What a command is: its name, its arguments, and what it does.

use super::error::Error;
use super::output::Output;
use super::remote::Remote;
use super::words::Arguments;
use std::ops::RangeInclusive;

pub struct Command {
    /// The first word of the line.
    pub name: &'static str,
    /// The other words.
    pub usage: &'static str,
    /// One line for `help`.
    pub about: &'static str,
    /// The names of the flags, with a colon behind those that have a value.
    pub flags: &'static [&'static str],
    /// How many arguments it takes.
    pub words: RangeInclusive<usize>,
    /// What it does. `None` for the commands of the shell itself.
    pub run: Option<Run>,
}

/// Carries out a command on a server.
pub type Run = fn(&Remote, &Arguments, &Output) -> Result<(), Error>;

impl Command {
    /// Parses the words behind the name.
    pub fn arguments(&self, words: &[String]) -> Result<Arguments, Error> {
        let usage_error = |why: &str| Error::usage(format!("{why}; usage: {} {}", self.name, self.usage));
        let found = Arguments::parse(words, self.flags).map_err(|error| usage_error(&error.to_string()))?;
        match found.words.len() {
            count if count < *self.words.start() => Err(usage_error("an argument is missing")),
            count if count > *self.words.end() => Err(usage_error("too many arguments (quote data with spaces)")),
            _ => Ok(found),
        }
    }
}
