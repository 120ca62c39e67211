//! Parses `zoo.cfg` (Java properties syntax) into a list of settings with their line numbers.
//!
//! A line is `key=value`, `key: value` or `key value`. `#` and `!` begin a comment line. White space around
//! key and value is removed (Apache's `QuorumPeerConfig` trims what `java.util.Properties` leaves). A
//! backslash at the end of a line joins the next line to it. Before any other character it is an escape
//! (`\n`, `\u0041`, …).
//!
//! Unlike in Java, the file is UTF-8 and not ISO 8859-1, although comments may contain any bytes, and a lone carriage
//! return ends no line.
//!
//! **Invariants**: every setting is returned, in order and with its line number, and none is checked; no I/O,
//! the path is used only for error messages.
//!
//! **Not here**: encodings and line ends (`text`); the known keys and their values (`keys`); the choice between two
//! settings of the same key (`effective`).

use super::ConfigError;
use corral_table::printable;
use std::fmt;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    File {
        /// The path, as given on the command line.
        path: PathBuf,
        /// The first line of the setting, counted from 1. It is 0 if a container has generated the setting, and `path`
        /// is then the variable that it comes from.
        line: usize,
    },
    /// An argument `-o key=value`.
    CommandLine,
    /// A system property of Java, at this place: a line of a script, or a variable.
    Java(String),
}

impl Origin {
    /// Returns true if a setting from here overrides a contradicting one from `other`.
    pub(crate) fn outranks(&self, other: &Origin) -> bool {
        matches!(
            (self, other),
            (Origin::CommandLine, Origin::File { .. } | Origin::Java(_)) | (Origin::File { .. }, Origin::Java(_))
        )
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File { path, line: 0 } => f.write_str(&printable(&path.to_string_lossy())),
            Origin::File { path, line } => write!(f, "{}:{line}", printable(&path.to_string_lossy())),
            Origin::CommandLine => f.write_str("-o"),
            Origin::Java(location) => f.write_str(&printable(location)),
        }
    }
}

/// One `key=value`, unescaped and trimmed, but not checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub key: String,
    pub value: String,
    pub origin: Origin,
}

impl Setting {
    pub fn is_from_file(&self) -> bool {
        matches!(self.origin, Origin::File { .. })
    }

    /// Its first line in its file.
    pub(crate) fn line(&self) -> Option<usize> {
        if let Origin::File { line, .. } = self.origin { Some(line) } else { None }
    }

    /// The value as operators may read it: without secrets, passwords and their hashes.
    pub fn shown(&self) -> &str {
        let key = self.key.to_ascii_lowercase();
        if ["password", "digest", "secrets"].iter().any(|secret| key.ends_with(secret)) {
            "(hidden)"
        } else {
            &self.value
        }
    }
}

/// White space within a line, as Java's properties files define it.
const BLANK: [char; 3] = [' ', '\t', '\x0c'];

/// Returns all settings in `text`, which [`super::text::decode`] has made, in order. A key may occur several times.
pub fn parse(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let mut settings = Vec::new();
    // The current logical line, and the number of its first line.
    let mut open: Option<(usize, String)> = None;

    for (index, line) in text.lines().enumerate() {
        let line = line.trim_start_matches(BLANK);
        // If lines are joined, only the first one can be a comment or blank.
        if open.is_none() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }

        let (first, mut whole) = open.take().unwrap_or((index + 1, String::new()));
        // An even number of backslashes at the end are escaped backslashes, and do not join the next line.
        let joins = line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
        whole.push_str(if joins { &line[..line.len() - 1] } else { line });
        if joins {
            open = Some((first, whole));
        } else {
            settings.push(setting(path, first, &whole)?);
        }
    }

    // As in Java, a backslash at the end of the file is ignored.
    if let Some((first, whole)) = open
        && !whole.is_empty()
    {
        settings.push(setting(path, first, &whole)?);
    }
    Ok(settings)
}

/// Parses an argument of `-o`. There are no escapes, because the shell has its own.
pub(crate) fn parse_override(argument: &str) -> Result<Setting, ConfigError> {
    let origin = Origin::CommandLine;
    match argument.split_once('=').map(|(key, value)| (key.trim(), value.trim())) {
        Some((key, value)) if !key.is_empty() => Ok(Setting { key: key.into(), value: value.into(), origin }),
        _ => {
            // The rest may be a password.
            let key = argument.split([':', ' ', '=']).next().unwrap_or_default();
            Err(ConfigError::Syntax { origin, why: format!("{key:?} is not of the form key=value") })
        }
    }
}

fn setting(path: &Path, line: usize, whole: &str) -> Result<Setting, ConfigError> {
    let origin = Origin::File { path: path.to_owned(), line };
    // Bytes that are not UTF-8 were replaced with this character.
    if whole.contains(char::REPLACEMENT_CHARACTER) {
        return Err(ConfigError::Syntax { origin, why: "this setting is not UTF-8".into() });
    }

    let (key, rest) = whole.split_at(key_len(whole));
    let rest = rest.trim_start_matches(BLANK);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANK);
    match (unescape(key), unescape(value)) {
        (Ok(key), Ok(_)) if key.trim().is_empty() => {
            Err(ConfigError::Syntax { origin, why: "a line without a key; allowed: key=value".into() })
        }
        (Ok(key), Ok(value)) => Ok(Setting { key: key.trim().into(), value: value.trim().into(), origin }),
        (Err(why), _) | (_, Err(why)) => Err(ConfigError::Syntax { origin, why: why.into() }),
    }
}

/// Returns the length of the key in bytes: up to the first separator that is not escaped.
fn key_len(line: &str) -> usize {
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        if escaped {
            escaped = false;
        } else if c == '\\' {
            escaped = true;
        } else if c == '=' || c == ':' || BLANK.contains(&c) {
            return at;
        }
    }
    line.len()
}

fn unescape(text: &str) -> Result<String, &'static str> {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }

        match chars.next() {
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('t') => out.push('\t'),
            Some('f') => out.push('\x0c'),
            Some('u') => {
                let (digits, rest) = chars.as_str().split_at_checked(4).unwrap_or(("", ""));
                let escaped = parse_code_point(digits);
                out.push(escaped.ok_or("\\u must be followed by four hexadecimal digits that name a character")?);
                chars = rest.chars();
            }
            // Java removes the backslash before any other character.
            Some(other) => out.push(other),
            None => {}
        }
    }
    Ok(out)
}

fn parse_code_point(digits: &str) -> Option<char> {
    if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }

    // Half of a surrogate pair is not a character. Such characters must be written directly, not
    // as `\u` escapes.
    char::from_u32(u32::from_str_radix(digits, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(usize, String, String)> {
        let line = |origin| match origin {
            Origin::File { line, .. } => line,
            Origin::CommandLine | Origin::Java(_) => unreachable!("this came from a file"),
        };
        let settings = parse(Path::new("zoo.cfg"), text).unwrap();
        settings.into_iter().map(|s| (line(s.origin), s.key, s.value)).collect()
    }

    /// Checks that `text` is one setting on line 1.
    #[track_caller]
    fn check(text: &str, key: &str, value: &str) {
        assert_eq!(read(text), [(1, key.to_owned(), value.to_owned())]);
    }

    #[test]
    fn separators_and_white_space() {
        for text in ["a=b c", "a:b c", "a b c", "  a = b c  ", "\ta\t:\tb c\t", "a=b c\r\n", "a   b c"] {
            check(text, "a", "b c");
        }
        check("a==b", "a", "=b");
        check("server.1=h:2888:3888;2181", "server.1", "h:2888:3888;2181");
        check("a", "a", "");
        check("a=", "a", "");
        check("a=1 # no comment", "a", "1 # no comment");
    }

    #[test]
    fn only_comments_may_contain_bytes_that_are_not_utf_8() {
        let text = String::from_utf8_lossy(b"# f\xfcr alle\na=b\n");
        assert_eq!(read(&text), [(2, "a".to_owned(), "b".to_owned())]);
        let text = String::from_utf8_lossy(b"a=b\nc=f\xfcr\n");
        let error = parse(Path::new("zoo.cfg"), &text).unwrap_err().to_string();
        assert_eq!(error, "zoo.cfg:2: this setting is not UTF-8");
    }

    #[test]
    fn comments_and_blank_lines_count_as_lines() {
        let text = "# one\n! two\n\n   \n  # five\nkey=value\n";
        assert_eq!(read(text), [(6, "key".into(), "value".into())]);
        assert_eq!(read(""), []);
    }

    #[test]
    fn escapes() {
        check(r"a\=b\ c=d", "a=b c", "d");
        check(r"a=\u0041\t\n\\n\q", "a", "A\t\n\\nq");
        check(r"a=C:\\data", "a", r"C:\data");
        for bad in [r"a=\u12", r"a=\u+123", r"a=\ud800", r"\u00g0=a", "a=\\u12\u{e9}4"] {
            let error = parse(Path::new("zoo.cfg"), &format!("x=y\n{bad}")).unwrap_err().to_string();
            assert!(error.starts_with("zoo.cfg:2: \\u must be followed by"), "{error}");
        }
    }

    #[test]
    fn continued_lines() {
        check("a=b,\\\n   c,\\\r\n\td", "a", "b,c,d");
        check("a=b\\\n# still the value", "a", "b# still the value");
        check("a=b\\", "a", "b");
        assert_eq!(read("a=b\\\\\nc=d"), [(1, "a".into(), "b\\".into()), (2, "c".into(), "d".into())]);
        assert_eq!(read("a\\\n=b\nc=d"), [(1, "a".into(), "b".into()), (3, "c".into(), "d".into())]);
        // A backslash at the end of a comment does not join the next line.
        assert_eq!(read("# a \\\nc=d"), [(2, "c".into(), "d".into())]);
    }

    #[test]
    fn a_line_needs_a_key() {
        let error = parse(Path::new("conf/zoo.cfg"), "a=b\n = c").unwrap_err();
        assert_eq!(error.to_string(), "conf/zoo.cfg:2: a line without a key; allowed: key=value");
    }

    #[test]
    fn overrides_are_literal() {
        let setting = parse_override(" dataDir = C:\\x=y ").unwrap();
        assert_eq!((setting.key.as_str(), setting.value.as_str()), ("dataDir", "C:\\x=y"));
        assert_eq!(parse_override("a=").unwrap().value, "");
        for (bad, shown) in [("a", "a"), ("a:secret", "a"), ("=a", ""), ("", "")] {
            let error = parse_override(bad).unwrap_err().to_string();
            assert_eq!(error, format!("-o: {shown:?} is not of the form key=value"));
        }
    }

    #[test]
    fn an_origin_is_displayed_on_one_line() {
        let origin = Origin::File { path: PathBuf::from("a\nb"), line: 3 };
        assert_eq!(origin.to_string(), "a\\nb:3");
    }
}
