//! The file of a capture: a line of text for each record, after a first line with the version.
//!
//! ```text
//! corral-capture 3
//! 1203 7 connect 30000 5f0c3a11
//! 1790 7 create /lock/x- 12 flags=3 8e1d0b27
//! 2104 7 named /lock/x-0000000004 0b94cc5e
//! 2377 7 multi ; check /a version ; setData /a 100 version 77a01f3c
//! 2498 7 failed 2377 0 0 -103 c19b20d4
//! 2514 7 getChildren /jobs 41c7e0d2
//! 2790 7 reply /jobs children 2000 28000 9b03a6e1
//! 9120 7 disconnect 3d5510f8
//! ```
//!
//! A line has the time in µs since the start, the number of the session, what happened, and the CRC-32C of the
//! text before it. A request has its kind, then what applies of: path, size of the value, `flags=` of a create,
//! `version` if it expects one, `watch` if it sets one. The parts of a multi follow after `;`. A `reply` line
//! has a path and an [`Observation`]; version 1 has no such lines. A `failed` line has the fields of a [`Failure`].
//! From version 3 on, a write without one has succeeded, or was never answered.
//!
//! **Invariants**: a part of a line is never taken for a whole one. There are no values, identities or
//! passwords.
//!
//! **Not here**: what a client's bytes mean ([`crate::capture::tap`]), writing without delay ([`crate::capture::log`]).

use corral_proto::OpCode;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::LazyLock;

/// Version of the format. It grows when older readers would misunderstand a file.
const VERSION: u32 = 3;
const NAME: &str = "corral-capture ";
/// Longer frames are not recorded.
pub(crate) const FRAME_MAX: usize = 64 << 20;
/// No line is longer: each byte of a frame may be escaped as three.
const LINE_MAX: u64 = 3 * FRAME_MAX as u64 + 1024;

/// Characters of a path that would end its word or its line.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The operations by their names in the file.
static OPERATIONS: LazyLock<BTreeMap<String, i32>> =
    LazyLock::new(|| OpCode::ALL.iter().map(|op| (name(op.code()), op.code())).collect());

/// One line.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Record<'a> {
    /// Time since the start of the capture.
    pub at_us: u64,
    /// The number of the session: 1, 2, … in the order in which the capture saw them.
    pub session: u32,
    pub what: What<'a>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum What<'a> {
    /// A client connected, to begin or to continue the session.
    Connect {
        timeout_ms: i32,
    },
    Disconnect,
    /// A request, with the parts of a multi or multiRead.
    Request(Op<'a>, Vec<Op<'a>>),
    /// The names of all nodes that the session's next request with a sequential create has created. Empty if it
    /// was refused.
    Named(Vec<Cow<'a, str>>),
    /// This number of records is not in the file, because the disk was too slow.
    Missing(u64),
    /// What a reply revealed about the node with this path.
    Reply(Cow<'a, str>, Observation),
    /// An earlier write of the session has failed.
    Failed(Failure),
}

/// Identifies a write of a session, also if other lines are missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteId {
    pub at_us: u64,
    /// The number of the session's writes before it that have the same time.
    pub nth: u32,
}

impl WriteId {
    /// The id of a write at `at_us`, which follows the write `last`.
    pub(crate) fn after(last: Option<WriteId>, at_us: u64) -> WriteId {
        let nth = last.filter(|last| last.at_us == at_us).map_or(0, |last| last.nth.saturating_add(1));
        WriteId { at_us, nth }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub write: WriteId,
    /// The index of the part of a multi that has failed, or 0.
    pub part: usize,
    pub code: i32,
}

/// True if a request with this number on the wire changes nodes.
pub(crate) fn is_write(code: i32) -> bool {
    use OpCode::{Create, Create2, CreateContainer, CreateTtl, Delete, Multi, SetAcl, SetData};
    [Create, Create2, CreateContainer, CreateTtl, Delete, SetData, SetAcl, Multi].iter().any(|op| op.code() == code)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Observation {
    /// Its value has this number of bytes.
    Data(u32),
    /// It has `count` children, whose names have `bytes` bytes in total.
    Children { count: u32, bytes: u32 },
    /// A request failed with NoNode.
    Absent,
    /// A create failed with NodeExists. Only version 2 has this.
    Duplicate,
}

impl Observation {
    fn parse(words: &[&str]) -> Option<Observation> {
        match words {
            ["data", size] => Some(Observation::Data(size.parse().ok()?)),
            ["children", count, bytes] => {
                Some(Observation::Children { count: count.parse().ok()?, bytes: bytes.parse().ok()? })
            }
            ["absent"] => Some(Observation::Absent),
            ["duplicate"] => Some(Observation::Duplicate),
            _ => None,
        }
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Observation::Data(size) => write!(f, "data {size}"),
            Observation::Children { count, bytes } => write!(f, "children {count} {bytes}"),
            Observation::Absent => f.write_str("absent"),
            Observation::Duplicate => f.write_str("duplicate"),
        }
    }
}

/// A request or a part of one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Op<'a> {
    /// The operation's number on the wire. It may be unknown.
    pub code: i32,
    /// Its path, if it has one that a server can accept.
    pub path: Option<Cow<'a, str>>,
    /// Bytes of the value.
    pub size: Option<usize>,
    /// The flags of a create, or the mode of an addWatch.
    pub flags: i32,
    /// It expects a certain version.
    pub version: bool,
    pub watch: bool,
}

/// The name of an operation in the file; its number if it is unknown.
pub fn name(code: i32) -> String {
    let Some(op) = OpCode::from_code(code) else { return code.to_string() };
    let mut name = format!("{op:?}");
    name[..1].make_ascii_lowercase();
    name
}

pub fn head() -> String {
    format!("{NAME}{VERSION}\n")
}

impl<'a> Record<'a> {
    /// Appends the line.
    pub(crate) fn put(&self, out: &mut String) {
        let start = out.len();
        self.write_fields(out).expect("a string grows");
        let checksum = crc32c::crc32c(&out.as_bytes()[start..]);
        writeln!(out, " {checksum:08x}").expect("a string grows");
    }

    /// Appends the part of the line that the checksum covers.
    fn write_fields(&self, out: &mut String) -> fmt::Result {
        write!(out, "{} {}", self.at_us, self.session)?;
        match &self.what {
            What::Connect { timeout_ms } => write!(out, " connect {timeout_ms}")?,
            What::Disconnect => out.push_str(" disconnect"),
            What::Missing(count) => write!(out, " missing {count}")?,
            What::Reply(path, observation) => {
                write!(out, " reply {} {observation}", utf8_percent_encode(path, ESCAPED))?;
            }
            What::Failed(Failure { write, part, code }) => {
                write!(out, " failed {} {} {part} {code}", write.at_us, write.nth)?;
            }
            What::Named(paths) => {
                out.push_str(" named");
                for path in paths {
                    write!(out, " {}", utf8_percent_encode(path, ESCAPED))?;
                }
            }
            What::Request(op, parts) => {
                op.put(out);
                for part in parts {
                    out.push_str(" ;");
                    part.put(out);
                }
            }
        }
        Ok(())
    }

    /// Reads a line with its end. `None` if it is corrupted or incomplete.
    pub(crate) fn parse(line: &'a [u8]) -> Option<Record<'a>> {
        let line = str::from_utf8(line).ok()?.strip_suffix('\n')?;
        // Some programs save every line with a carriage return or trailing spaces.
        let (text, checksum) = line.trim_ascii_end().rsplit_once(' ')?;
        if checksum.len() != 8 || u32::from_str_radix(checksum, 16) != Ok(crc32c::crc32c(text.as_bytes())) {
            return None;
        }

        let mut words = text.split(' ');
        let at_us = words.next()?.parse().ok()?;
        let session = words.next()?.parse().ok()?;
        let first = words.next()?;
        let what = match first {
            "connect" => What::Connect { timeout_ms: words.next()?.parse().ok()? },
            "disconnect" => What::Disconnect,
            "missing" => What::Missing(words.next()?.parse().ok()?),
            "reply" => What::Reply(path(words.next()?)?, Observation::parse(&words.collect::<Vec<_>>())?),
            "failed" => What::Failed(Failure {
                write: WriteId { at_us: words.next()?.parse().ok()?, nth: words.next()?.parse().ok()? },
                part: words.next()?.parse().ok()?,
                code: words.next()?.parse().ok()?,
            }),
            "named" => What::Named(words.map(path).collect::<Option<_>>()?),
            _ => {
                let op = Op::parse(first, &mut words)?;
                let mut parts = Vec::new();
                while let Some(first) = words.next() {
                    parts.push(Op::parse(first, &mut words)?);
                }
                What::Request(op, parts)
            }
        };
        Some(Record { at_us, session, what })
    }
}

impl<'a> Op<'a> {
    fn put(&self, out: &mut String) {
        out.push(' ');
        out.push_str(&name(self.code));

        if let Some(path) = &self.path {
            out.push(' ');
            out.extend(utf8_percent_encode(path, ESCAPED));
        }
        if let Some(size) = self.size {
            write!(out, " {size}").expect("a string grows");
        }
        if self.flags != 0 {
            write!(out, " flags={}", self.flags).expect("a string grows");
        }
        if self.version {
            out.push_str(" version");
        }
        if self.watch {
            out.push_str(" watch");
        }
    }

    /// Reads an operation up to the next `;`.
    fn parse(first: &'a str, words: &mut std::str::Split<'a, char>) -> Option<Op<'a>> {
        let code = OPERATIONS.get(first).copied().or_else(|| first.parse().ok())?;
        let mut op = Op { code, ..Op::default() };
        for word in words.take_while(|word| *word != ";") {
            match word {
                "version" => op.version = true,
                "watch" => op.watch = true,
                _ if word.starts_with('/') => op.path = Some(path(word)?),
                _ => match word.strip_prefix("flags=") {
                    Some(flags) => op.flags = flags.parse().ok()?,
                    None => op.size = Some(word.parse().ok()?),
                },
            }
        }
        Some(op)
    }
}

fn path(word: &str) -> Option<Cow<'_, str>> {
    percent_decode_str(word).decode_utf8().ok().filter(|path| path.starts_with('/'))
}

/// Where a file stops to be readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The number of lines before it.
    pub lines: u64,
    pub offset: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Contents {
    /// False for a version that does not record which writes have failed.
    pub has_outcomes: bool,
    pub cut: Option<Cut>,
}

/// Passes the records of a file to `each`, up to the first one that is corrupted or incomplete.
pub(crate) fn read(file: &Path, mut each: impl FnMut(Record<'_>)) -> Result<Contents, String> {
    let failed = |error| format!("cannot read {}: {error}", file.display());
    let mut input = BufReader::new(File::open(file).map_err(failed)?);
    let mut line = Vec::new();
    let mut read_line = |line: &mut Vec<u8>, max: u64| {
        line.clear();
        (&mut input).take(max).read_until(b'\n', line).map_err(failed)
    };

    let mut offset = read_line(&mut line, 64)? as u64;
    let has_outcomes = parse_header(file, &line)? >= 3;

    let mut end = Cut { lines: 0, offset };
    while read_line(&mut line, LINE_MAX)? > 0 {
        offset += line.len() as u64;
        if !line.trim_ascii().is_empty() {
            let Some(record) = Record::parse(&line) else { return Ok(Contents { has_outcomes, cut: Some(end) }) };
            each(record);
            end = Cut { lines: end.lines + 1, offset };
        }
    }
    Ok(Contents { has_outcomes, cut: None })
}

/// The format version in the first line of `file`, which may begin with UTF-8's byte order mark.
fn parse_header(file: &Path, line: &[u8]) -> Result<u32, String> {
    let file = file.display();
    let header = str::from_utf8(line).unwrap_or_default().trim_start_matches('\u{feff}');
    let Some(version) = header.strip_prefix(NAME).and_then(|rest| rest.strip_suffix('\n')) else {
        return Err(format!("{file} was not written by corral-bench capture"));
    };
    version.trim().parse().ok().filter(|version| (1..=VERSION).contains(version)).ok_or_else(|| {
        format!("{file} has version {version} of the capture format; this corral-bench reads versions 1 to {VERSION}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::fs;

    fn op() -> impl Strategy<Value = Op<'static>> {
        let path = prop::option::of("(/[a-z %;\\n\u{e9}=-]{0,9}){1,3}".prop_map(Cow::Owned));
        let code = prop_oneof![prop::sample::select(&OpCode::ALL[..]).prop_map(OpCode::code), 200..999i32];
        (code, path, any::<Option<usize>>(), any::<i32>(), any::<bool>(), any::<bool>())
            .prop_map(|(code, path, size, flags, version, watch)| Op { code, path, size, flags, version, watch })
    }

    fn records() -> impl Strategy<Value = Vec<Record<'static>>> {
        let what = prop_oneof![
            any::<i32>().prop_map(|timeout_ms| What::Connect { timeout_ms }),
            Just(What::Disconnect),
            any::<(u32, u32)>()
                .prop_map(|(count, bytes)| What::Reply("/a b".into(), Observation::Children { count, bytes })),
            any::<u64>().prop_map(What::Missing),
            any::<(u64, u32, usize, i32)>().prop_map(|(at_us, nth, part, code)| What::Failed(Failure {
                write: WriteId { at_us, nth },
                part,
                code
            })),
            prop::collection::vec("/[a-z ]{0,9}".prop_map(Cow::Owned), 0..3).prop_map(What::Named),
            (op(), prop::collection::vec(op(), 0..3)).prop_map(|(op, parts)| What::Request(op, parts)),
        ];
        let record = (any::<u64>(), any::<u32>(), what);
        prop::collection::vec(record.prop_map(|(at_us, session, what)| Record { at_us, session, what }), 0..5)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]

        #[test]
        fn a_file_is_read_up_to_the_last_whole_record_wherever_it_is_cut(records in records(), bit_flips in 1..=255u8) {
            let mut text = head();
            let mut ends = vec![text.len()];
            for record in &records {
                record.put(&mut text);
                ends.push(text.len());
            }
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("capture");
            let read = |bytes: &[u8]| {
                fs::write(&file, bytes).unwrap();
                let mut found = 0;
                let cut = read(&file, |record| {
                    assert_eq!(record, records[found]);
                    found += 1;
                });
                cut.map(|contents| (found, contents.cut))
            };
            for size in ends[0]..=text.len() {
                let whole = ends.iter().filter(|end| **end <= size).count() - 1;
                let cut = (ends[whole] < size).then_some(Cut { lines: whole as u64, offset: ends[whole] as u64 });
                prop_assert_eq!(read(&text.as_bytes()[..size]), Ok((whole, cut)));
            }
            for size in 0..ends[0] {
                prop_assert!(read(&text.as_bytes()[..size]).is_err());
            }
            if let Some(last) = records.len().checked_sub(1) {
                let mut bytes = text.into_bytes();
                bytes[ends[last]] ^= bit_flips;
                let cut = Cut { lines: last as u64, offset: ends[last] as u64 };
                prop_assert_eq!(read(&bytes), Ok((last, Some(cut))));
            }
        }
    }

    #[test]
    fn a_capture_that_an_editor_has_saved_is_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("capture");
        let mut text = head();
        Record { at_us: 5, session: 1, what: What::Disconnect }.put(&mut text);

        for saved in [text.replace('\n', " \n"), format!("\u{feff}{text}\n").replace('\n', "\r\n")] {
            fs::write(&path, &saved).unwrap();
            let mut count = 0;
            let contents = read(&path, |_| count += 1).unwrap();
            assert_eq!((count, contents.cut), (1, None), "{saved:?}");
        }
    }
}
