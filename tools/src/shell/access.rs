//! Commands for identities and access control lists (ACLs).

use super::command::Command;
use super::error::Error;
use super::output::{Output, stat_json, with_stat};
use super::remote::Remote;
use super::subtree;
use super::words::Arguments;
use crate::notation::{acls, letters};
use corral_proto::AclList;
use corral_proto::acl::{Acl, encode_acls, perms};
use serde_json::json;

pub const COMMANDS: &[Command] = &[
    Command {
        name: "addauth",
        usage: "scheme auth",
        about: "Authenticate the session, for example: addauth digest user:password",
        flags: &[],
        words: 1..=2,
        run: Some(add_auth),
    },
    Command {
        name: "whoami",
        usage: "",
        about: "List the authenticated identities of this session",
        flags: &[],
        words: 0..=0,
        run: Some(who_am_i),
    },
    Command {
        name: "getAcl",
        usage: "[-s] path",
        about: "Print the access control list of a node; -s: also its metadata",
        flags: &["s"],
        words: 1..=1,
        run: Some(get_acl),
    },
    Command {
        name: "setAcl",
        usage: "[-s] [-v version] [-R] path acl",
        about: "Replace the access control list of a node; example: world:anyone:r,auth::cdrwa; -R: recursively",
        flags: &["s", "v:", "R"],
        words: 2..=2,
        run: Some(set_acl),
    },
];

fn add_auth(remote: &Remote, arguments: &Arguments, _: &Output) -> Result<(), Error> {
    let auth = arguments.words.get(1).map_or("", String::as_str);
    remote.session.authenticate(&arguments.words[0], auth.as_bytes())
}

fn who_am_i(remote: &Remote, _: &Arguments, out: &Output) -> Result<(), Error> {
    let identities = remote.identities()?;
    let json: Vec<_> = identities.iter().map(|(scheme, user)| json!({ "scheme": scheme, "user": user })).collect();
    let lines: String = identities.iter().map(|(scheme, user)| format!("\n{scheme}: {user}")).collect();
    out.answer(&json!({ "identities": json }), format_args!("Auth scheme: User{lines}"))
}

fn get_acl(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let (encoded, stat) = remote.acl(path)?;
    let list = AclList::from_encoded(&encoded).expect("the list was decoded before");

    let lines = list.iter().map(|acl| {
        let scheme = acl.scheme.unwrap_or_default();
        let id = acl.id.unwrap_or_default();
        format!("'{scheme},'{id}\n: {}", letters(acl.perms))
    });
    let text = with_stat(lines.collect::<Vec<_>>().join("\n"), &stat, arguments.has("s"));
    out.answer(&json!({ "path": path, "acl": acls(list), "stat": stat_json(&stat) }), text)
}

fn set_acl(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let encoded = parse_acl(&arguments.words[1])?;
    let list = AclList::from_encoded(&encoded).expect("a list just encoded");
    let version = arguments.number("v")?.unwrap_or(-1);

    if !arguments.has("R") {
        let stat = remote.set_acl(path, list, version)?;
        return out.changed(path, &stat, arguments.has("s"));
    }

    let mut first_error = None;
    let mut refused = 0;
    subtree::change(remote, path, |paths| {
        for error in remote.set_acl_of_each(paths, list, version)? {
            let Error::Refused { .. } = error else { return Err(error) };
            refused += 1;
            first_error.get_or_insert(error);
        }
        Ok(())
    })?;

    match first_error {
        None => Ok(()),
        Some(error) => {
            Err(Error::failed(format!("the ACL of {refused} nodes was not changed. The first error: {error}")))
        }
    }
}

/// Splits a list at its commas, except those within the name of a certificate: `x509:CN=bob,O=Example:r`.
fn entries(text: &str) -> Vec<&str> {
    let mut entries = Vec::new();
    let mut start = 0;
    for end in text.match_indices(',').map(|(index, _)| index).chain([text.len()]) {
        let entry = &text[start..end];
        let is_whole = !entry.starts_with("x509:") || entry.matches(':').count() > 1;
        if is_whole || end == text.len() {
            entries.push(entry);
            start = end + 1;
        }
    }
    entries
}

/// Parses `scheme:id:perms`, with commas between entries, and encodes the list. An id may contain colons.
pub(crate) fn parse_acl(text: &str) -> Result<Vec<u8>, Error> {
    let entries = entries(text).into_iter().map(parse_entry).collect::<Result<Vec<_>, _>>()?;
    Ok(encode_acls(entries.into_iter()))
}

fn parse_entry(text: &str) -> Result<Acl<'_>, Error> {
    let malformed = || Error::usage(format!("{text} does not have the form scheme:id:perm"));
    let (scheme, rest) = text.split_once(':').ok_or_else(malformed)?;
    let (id, letters) = rest.rsplit_once(':').ok_or_else(malformed)?;

    let mut perms = 0;
    for letter in letters.chars() {
        perms |= match letter {
            'c' => perms::CREATE,
            'd' => perms::DELETE,
            'r' => perms::READ,
            'w' => perms::WRITE,
            'a' => perms::ADMIN,
            _ => return Err(Error::usage(format!("Unknown perm type: {letter} (c, d, r, w and a are known)"))),
        };
    }
    Ok(Acl { perms, scheme: Some(scheme), id: Some(id) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_may_contain_colons() {
        let encoded = parse_acl("world:anyone:cdrwa,digest:user:hash=:r").unwrap();
        let list: Vec<_> = AclList::from_encoded(&encoded).unwrap().iter().collect();
        assert_eq!(list[0], AclList::OPEN.iter().next().unwrap());
        assert_eq!(list[1], Acl { perms: perms::READ, scheme: Some("digest"), id: Some("user:hash=") });
        let encoded = parse_acl("x509:CN=bob,O=Example,C=DE:cr,world:anyone:r").unwrap();
        let ids: Vec<_> = AclList::from_encoded(&encoded).unwrap().iter().map(|entry| entry.id.unwrap()).collect();
        assert_eq!(ids, ["CN=bob,O=Example,C=DE", "anyone"]);
        for wrong in ["", "x509:CN=a,O=b", "world", "world:anyone", "world:anyone:x", "world:anyone:r,"] {
            assert!(parse_acl(wrong).is_err(), "{wrong}");
        }
    }
}
