//! Prints results, events and errors: as text in ZooKeeper's formats, or as one JSON value per line.
//!
//! **Invariant**: no data from a server can control the terminal. There, control characters are shown escaped. In a
//! pipe or a file, data arrives unchanged.

use super::error::Error;
use super::session::event::Event;
use crate::time;
use anstyle::{AnsiColor, Style};
use corral_proto::Stat;
use corral_table::{is_terminal_control, printable_json};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal, Write};

#[derive(Clone, Copy, Debug)]
pub struct Output {
    pub json: bool,
    is_terminal: bool,
}

impl Output {
    pub fn new(json: bool) -> Output {
        Output { json, is_terminal: io::stdout().is_terminal() }
    }

    pub fn answer(&self, json: &Value, text: impl fmt::Display) -> Result<(), Error> {
        if self.json {
            writeln!(io::stdout(), "{}", printable_json(json))?;
        } else {
            self.bytes(text.to_string().as_bytes())?;
        }
        Ok(())
    }

    /// Prints the new metadata of a changed node. In text, only if it `is_wanted`.
    pub fn changed(&self, path: &str, stat: &Stat, is_wanted: bool) -> Result<(), Error> {
        if self.json || is_wanted {
            self.answer(&json!({ "path": path, "stat": stat_json(stat) }), StatLines(stat))?;
        }
        Ok(())
    }

    /// Prints bytes and a line break.
    pub fn bytes(&self, bytes: &[u8]) -> Result<(), Error> {
        let mut line = if self.is_terminal { visible(bytes).into_bytes() } else { bytes.to_vec() };
        line.push(b'\n');
        Ok(io::stdout().write_all(&line)?)
    }

    pub fn event(&self, event: &Event) -> Result<(), Error> {
        Ok(io::stdout().write_all(self.event_text(event).as_bytes())?)
    }

    /// The text of an event, with its line breaks.
    pub(crate) fn event_text(&self, event: &Event) -> String {
        if self.json {
            return format!("{}\n", printable_json(event.json()));
        }

        let text = visible(event.to_string().as_bytes());
        let has_colors = anstream::AutoStream::choice(&io::stdout()) != anstream::ColorChoice::Never;
        let style = if has_colors { AnsiColor::Cyan.on_default() } else { Style::new() };
        format!("\nWATCHER::\n\n{style}{text}{style:#}\n")
    }

    pub fn warning(&self, text: &str) {
        if self.json {
            eprintln!("{}", printable_json(json!({ "warning": text })))
        } else {
            eprintln!("[Warning]: {}", visible(text.as_bytes()))
        }
    }

    /// Prints an error on stderr. In text, `prefix` is in front of it.
    pub fn error(&self, prefix: &str, error: &Error) {
        if self.json {
            eprintln!("{}", printable_json(json!({ "error": error.name(), "message": error.to_string() })));
            return;
        }

        let style = AnsiColor::Red.on_default();
        let text = visible(error.to_string().as_bytes());
        anstream::eprintln!("{prefix}{style}{text}{style:#}");
    }
}

/// Text in which characters that a terminal obeys, except tabs and line breaks, and bytes that are not UTF-8 are
/// escaped.
fn visible(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_terminal_control(c) && c != '\n' && c != '\t' {
                text.extend(c.escape_default());
            } else {
                text.push(c);
            }
        }
        for byte in chunk.invalid() {
            write!(text, "\\x{byte:02x}").expect("a string accepts everything");
        }
    }
    text
}

/// The metadata of a node as eleven lines, in the format of ZooKeeper's own shell.
pub(crate) struct StatLines<'a>(pub &'a Stat);

impl fmt::Display for StatLines<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stat = self.0;
        writeln!(f, "cZxid = {}", stat.czxid)?;
        writeln!(f, "ctime = {}", date(stat.ctime))?;
        writeln!(f, "mZxid = {}", stat.mzxid)?;
        writeln!(f, "mtime = {}", date(stat.mtime))?;
        writeln!(f, "pZxid = {}", stat.pzxid)?;
        writeln!(f, "cversion = {}", stat.cversion)?;
        writeln!(f, "dataVersion = {}", stat.version)?;
        writeln!(f, "aclVersion = {}", stat.aversion)?;
        writeln!(f, "ephemeralOwner = {}", stat.ephemeral_owner)?;
        writeln!(f, "dataLength = {}", stat.data_length)?;
        write!(f, "numChildren = {}", stat.num_children)
    }
}

/// The text of a result, with the metadata of its node behind it if that `is_wanted`.
pub(crate) fn with_stat(text: impl fmt::Display, stat: &Stat, is_wanted: bool) -> String {
    if is_wanted { format!("{text}\n{}", StatLines(stat)) } else { text.to_string() }
}

/// The format of Java's `Date`, in the local time zone.
fn date(time_ms: i64) -> String {
    match Timestamp::from_millisecond(time_ms) {
        Ok(time) => time.to_zoned_datetime(TimeZone::system()).strftime("%a %b %d %H:%M:%S %Z %Y").to_string(),
        Err(_) => time::format_ms(time_ms),
    }
}

/// The metadata of a node for scripts. Ids are hexadecimal strings, because many JSON parsers keep only 53 bits of a
/// number.
pub(crate) fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": stat.czxid.to_string(),
        "mzxid": stat.mzxid.to_string(),
        "pzxid": stat.pzxid.to_string(),
        "ctime": time::format_ms(stat.ctime),
        "mtime": time::format_ms(stat.mtime),
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeralOwner": stat.ephemeral_owner.to_string(),
        "dataLength": stat.data_length,
        "numChildren": stat.num_children,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_cannot_control_the_terminal() {
        assert_eq!(visible(b"a\tb\n\x1b[2J\x07\xff\xc3\xa9"), "a\tb\n\\u{1b}[2J\\u{7}\\xff\u{e9}");
    }
}
