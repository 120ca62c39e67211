//! Commands that read and change nodes.

use super::access::parse_acl;
use super::command::Command;
use super::error::Error;
use super::output::{Output, StatLines, stat_json, with_stat};
use super::remote::Remote;
use super::subtree;
use super::words::Arguments;
use crate::notation::Data;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use corral_proto::request::{CreateMode, Lifetime};
use corral_proto::{AclList, ErrorCode, SessionId};
use serde_json::{Value, json};

/// How many nodes `deleteall` deletes in one transaction.
const BATCH: usize = 1000;

pub const COMMANDS: &[Command] = &[
    Command {
        name: "ls",
        usage: "[-s] [-w] [-R] path",
        about: "List the children of a node; -R: all nodes below it; -s: its metadata; -w: watch it",
        flags: &["s", "w", "R"],
        words: 1..=1,
        run: Some(ls),
    },
    Command {
        name: "get",
        usage: "[-s] [-w] [-b] [-x] path",
        about: "Print the data of a node; -s: also its metadata; -w: watch it; -b: as base64; -x: as hexadecimal dump",
        flags: &["s", "w", "b", "x"],
        words: 1..=1,
        run: Some(get),
    },
    Command {
        name: "stat",
        usage: "[-w] path",
        about: "Print the metadata of a node; -w: watch it",
        flags: &["w"],
        words: 1..=1,
        run: Some(stat),
    },
    Command {
        name: "create",
        usage: "[-s] [-e] [-c] [-t ttl] path [data] [acl]",
        about: "Create a node; -s: sequential; -e: ephemeral; -c: container; -t: with a time to live in ms",
        flags: &["s", "e", "c", "t:"],
        words: 1..=3,
        run: Some(create),
    },
    Command {
        name: "set",
        usage: "path data [-s] [-v version] [-b]",
        about: "Replace the data of a node; -v: only if it has this version; -s: print its metadata; -b: from base64",
        flags: &["s", "v:", "b"],
        words: 2..=2,
        run: Some(set),
    },
    Command {
        name: "delete",
        usage: "[-v version] path",
        about: "Delete a node without children; -v: only if it has this version",
        flags: &["v:"],
        words: 1..=1,
        run: Some(delete),
    },
    Command {
        name: "deleteall",
        usage: "path [-b batch size]",
        about: "Delete a node and all nodes below it, not atomically; -b: number of nodes per transaction",
        flags: &["b:"],
        words: 1..=1,
        run: Some(delete_all),
    },
    Command {
        name: "getAllChildrenNumber",
        usage: "path",
        about: "Count all nodes below a node",
        flags: &[],
        words: 1..=1,
        run: Some(count),
    },
    Command {
        name: "getEphemerals",
        usage: "[path]",
        about: "List the ephemeral nodes of this session whose paths have this prefix",
        flags: &[],
        words: 0..=1,
        run: Some(ephemerals),
    },
    Command {
        name: "sync",
        usage: "path",
        about: "Wait until the server has everything that the leader has committed",
        flags: &[],
        words: 1..=1,
        run: Some(sync),
    },
];

fn ls(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let watch = arguments.has("w");
    if arguments.has("R") {
        return subtree::walk(remote, path, watch, |path| out.answer(&json!({ "path": path }), path));
    }

    let (names, stat) = remote.children(path, watch)?;
    let text = with_stat(format_args!("[{}]", names.join(", ")), &stat, arguments.has("s"));
    out.answer(&json!({ "path": path, "children": names, "stat": stat_json(&stat) }), text)
}

fn get(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let (data, stat) = remote.data(path, arguments.has("w"))?;

    if out.json {
        let mut answer = json!({ "path": path, "stat": stat_json(&stat) });
        let data = serde_json::to_value(Data::new(data.as_deref(), true)).expect("lengths and strings are JSON");
        if let (Value::Object(answer), Value::Object(data)) = (&mut answer, data) {
            answer.extend(data);
        }
        return out.answer(&answer, "");
    }

    match data {
        None => out.bytes(b"null")?,
        Some(data) if arguments.has("b") => out.bytes(STANDARD.encode(data).as_bytes())?,
        Some(data) if arguments.has("x") => out.bytes(dump(&data).as_bytes())?,
        Some(data) => out.bytes(&data)?,
    }
    if arguments.has("s") {
        out.answer(&Value::Null, StatLines(&stat))?;
    }
    Ok(())
}

/// Sixteen bytes in a line: offset, bytes, and the characters of ASCII.
fn dump(data: &[u8]) -> String {
    let lines = data.chunks(16).enumerate().map(|(number, bytes)| {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x} ")).collect();
        let is_shown = |byte: &u8| byte.is_ascii_graphic() || *byte == b' ';
        let text: String = bytes.iter().map(|byte| if is_shown(byte) { *byte as char } else { '.' }).collect();
        format!("{:08x}  {hex:48} |{text}|", number * 16)
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn stat(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let missing = || Error::Refused { code: ErrorCode::NoNode.code(), path: path.clone() };
    let stat = remote.stat(path, arguments.has("w"))?.ok_or_else(missing)?;
    out.answer(&json!({ "path": path, "stat": stat_json(&stat) }), StatLines(&stat))
}

fn create(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let is_sequential = arguments.has("s");
    let is_ephemeral = arguments.has("e");
    let is_container = arguments.has("c");
    let ttl_ms = arguments.number::<i64>("t")?;

    if u8::from(is_ephemeral) + u8::from(is_container) + u8::from(ttl_ms.is_some()) > 1 {
        return Err(Error::usage("-e, -c and -t are mutually exclusive"));
    }
    if is_container && is_sequential {
        return Err(Error::usage("a container cannot be sequential"));
    }
    if ttl_ms.is_some_and(|ttl_ms| SessionId::ttl(ttl_ms).is_none()) {
        return Err(Error::usage("-t: the time to live must be between 1 and 1099511627775 ms"));
    }

    let lifetime = match ttl_ms {
        Some(_) => Lifetime::Ttl,
        None if is_container => Lifetime::Container,
        None if is_ephemeral => Lifetime::Ephemeral,
        None => Lifetime::Persistent,
    };
    let flags = CreateMode { lifetime, sequential: is_sequential }.flags();
    let data = arguments.words.get(1).map(String::as_bytes);
    let encoded = arguments.words.get(2).map(|text| parse_acl(text)).transpose()?;
    let acl = encoded.as_deref().map_or(AclList::OPEN, |acl| AclList::from_encoded(acl).expect("a list just encoded"));

    let path = remote.create(&arguments.words[0], data, acl, flags, ttl_ms)?;
    out.answer(&json!({ "path": path }), format_args!("Created {path}"))
}

fn set(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let text = &arguments.words[1];
    let data = if arguments.has("b") {
        STANDARD.decode(text).map_err(|error| Error::usage(format!("the data is not base64: {error}")))?
    } else {
        text.as_bytes().to_vec()
    };

    let stat = remote.set(path, &data, arguments.number("v")?.unwrap_or(-1))?;
    out.changed(path, &stat, arguments.has("s"))
}

fn delete(remote: &Remote, arguments: &Arguments, _: &Output) -> Result<(), Error> {
    remote.delete(&arguments.words[0], arguments.number("v")?.unwrap_or(-1))
}

fn delete_all(remote: &Remote, arguments: &Arguments, _: &Output) -> Result<(), Error> {
    let batch = arguments.number("b")?.unwrap_or(BATCH).max(1);
    subtree::delete(remote, &arguments.words[0], batch)
}

fn count(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let count = remote.count(path)?;
    out.answer(&json!({ "path": path, "count": count }), count)
}

fn ephemerals(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let paths = remote.ephemerals(arguments.words.first().map_or("/", String::as_str))?;
    out.answer(&json!({ "ephemerals": paths }), format_args!("[{}]", paths.join(", ")))
}

fn sync(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    remote.sync(path)?;
    out.answer(&json!({ "path": path }), "Sync is OK")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_shows_offsets_bytes_and_characters() {
        let text = dump(b"0123456789abcdef\0\xff z");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "00000000  30 31 32 33 34 35 36 37 38 39 61 62 63 64 65 66  |0123456789abcdef|");
        assert_eq!(lines[1], format!("00000010  {:48} |.. z|", "00 ff 20 7a "));
        assert_eq!((dump(b"").as_str(), lines.len()), ("", 2));
    }
}
