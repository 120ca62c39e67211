//! Splits a line into words, and words into flags and arguments, as ZooKeeper's own shell does.
//!
//! A word in quotes may contain spaces, and there is no escape character. Flags may stand anywhere, several letters
//! after one dash (`-sw`), and a value directly behind its letter (`-v5`). Everything after `--` is an argument.

use super::error::Error;
use std::str::FromStr;

/// Splits a line at whitespace. A word that starts with a quote ends at the next quote of the same kind.
pub fn split(line: &str) -> Result<Vec<String>, Error> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let (word, after) = match first {
            '"' | '\'' => match rest[1..].split_once(first) {
                Some(parts) => parts,
                None => return Err(Error::usage(format!("missing {first} at the end of {rest}"))),
            },
            _ => rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len())),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    Ok(words)
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    flags: Vec<(&'static str, String)>,
    /// The words that are neither flags nor their values.
    pub words: Vec<String>,
}

impl Arguments {
    /// Finds the `known` flags. A flag whose name ends with a colon has a value.
    pub fn parse(words: &[String], known: &[&'static str]) -> Result<Arguments, Error> {
        let mut found = Arguments::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let name = match word.strip_prefix('-') {
                Some("-") => {
                    found.words.extend(words.by_ref().cloned());
                    break;
                }
                // A negative number is an argument.
                Some(name) if !name.is_empty() && !name.starts_with(|c: char| c.is_ascii_digit()) => name,
                _ => {
                    found.words.push(word.clone());
                    continue;
                }
            };

            let mut rest = name;
            while !rest.is_empty() {
                let Some(flag) = known.iter().find(|flag| matches(flag, rest)) else {
                    let hint = "write -- before data that starts with a dash";
                    return Err(Error::usage(format!("unknown option -{rest} ({hint})")));
                };
                let name = flag.trim_end_matches(':');
                rest = &rest[name.len()..];

                let value = if !flag.ends_with(':') {
                    String::new()
                } else if rest.is_empty() {
                    words.next().cloned().ok_or_else(|| Error::usage(format!("option -{name} needs a value")))?
                } else {
                    std::mem::take(&mut rest).trim_start_matches('=').to_owned()
                };
                found.flags.push((name, value));
            }
        }
        Ok(found)
    }

    pub fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    pub fn value(&self, name: &str) -> Option<&str> {
        self.flags.iter().find(|(flag, _)| *flag == name).map(|(_, value)| value.as_str())
    }

    pub fn number<N: FromStr>(&self, name: &str) -> Result<Option<N>, Error> {
        let parse = |text: &str| text.parse().map_err(|_| Error::usage(format!("-{name} {text}: not a valid number")));
        self.value(name).map(parse).transpose()
    }
}

/// Returns true if `rest`, the letters behind a dash, is this flag or starts with its single letter.
fn matches(flag: &str, rest: &str) -> bool {
    let name = flag.trim_end_matches(':');
    name == rest || (name.len() == 1 && rest.starts_with(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        split(line).unwrap()
    }

    #[test]
    fn quotes_keep_a_word_together() {
        assert_eq!(words("  create /a  'b \"c\"' \"d 'e'\"\t"), ["create", "/a", "b \"c\"", "d 'e'"]);
        assert_eq!(words("set /a \"\""), ["set", "/a", ""]);
        assert_eq!(words("set /a {\"b\":1}"), ["set", "/a", "{\"b\":1}"]);
        assert!(words(" \t").is_empty());
        assert!(split("set /a 'b").is_err());
    }

    #[test]
    fn flags_may_stand_anywhere() {
        let parse = |line: &str| Arguments::parse(&words(line), &["s", "w", "v:", "members:"]);
        let found = parse("-sw /a -v5 -members x -- -s").unwrap();
        assert!(found.has("s"));
        assert!(found.has("w"));
        assert!(!found.has("members:"));
        assert_eq!(found.number::<i32>("v").unwrap(), Some(5));
        assert_eq!(found.value("members"), Some("x"));
        assert_eq!(found.words, ["/a", "-s"]);
        assert_eq!(parse("-v -1 -7 -").unwrap().words, ["-7", "-"]);
        assert_eq!(parse("-v -1").unwrap().number::<i32>("v").unwrap(), Some(-1));
        assert!(parse("-v x").unwrap().number::<i32>("v").is_err());
        assert!(parse("-sq").is_err());
        assert!(parse("/a -v").is_err());
    }
}
