//! Formats data, access control lists (ACLs) and paths, as text and as JSON. All commands use these formats.
//!
//! Data is bytes: base64 in JSON, escaped in text, and shown only on request.
//!
//! **Invariants**: text has no control characters and no line breaks, whatever a path or an id contains.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use corral_proto::acl::{AclList, perms};
use corral_table::is_terminal_control;
use serde::Serialize;
use std::borrow::Cow;
use std::fmt;

/// The data of a node: its length and, on request, its bytes.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Data<'a> {
    /// `null` if the node has no data, which differs from data of length 0.
    data_length: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
    #[serde(skip)]
    shown: Option<&'a [u8]>,
}

#[derive(Debug, Serialize)]
pub struct Acl<'a> {
    perms: i32,
    scheme: Option<&'a str>,
    id: Option<&'a str>,
}

impl<'a> Data<'a> {
    /// Keeps the length of `data`, and the bytes only if `with_data` is set.
    pub fn new(data: Option<&'a [u8]>, with_data: bool) -> Data<'a> {
        let shown = if with_data { data } else { None };
        Data { data_length: data.map(<[u8]>::len), data_base64: shown.map(|data| STANDARD.encode(data)), shown }
    }
}

/// A number of nodes, and the first of them.
#[derive(Debug, Default)]
pub struct Tally {
    pub count: usize,
    pub example: String,
}

impl Tally {
    pub fn add(&mut self, path: &str) {
        if self.count == 0 {
            path.clone_into(&mut self.example);
        }
        self.count += 1;
    }
}

pub fn acls(list: AclList<'_>) -> Vec<Acl<'_>> {
    list.iter().map(|acl| Acl { perms: acl.perms, scheme: acl.scheme, id: acl.id }).collect()
}

impl fmt::Display for Data<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.data_length {
            None => f.write_str("dataLength=null")?,
            Some(len) => write!(f, "dataLength={len}")?,
        }
        match self.shown {
            None => Ok(()),
            Some(data) => write!(f, " data=\"{}\"", data.escape_ascii()),
        }
    }
}

/// Formats an ACL as `scheme:id:cdrwa`, with commas between entries. Unknown permission bits follow as
/// `+0x…`.
pub struct Acls<'a>(pub &'a [Acl<'a>]);

impl fmt::Display for Acls<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }

        for (index, acl) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            let scheme = acl.scheme.unwrap_or_default();
            let id = acl.id.unwrap_or_default();
            write!(f, "{}:{}:{}", plain(scheme), plain(id), letters(acl.perms))?;
        }
        Ok(())
    }
}

/// The letters of permission bits, in ZooKeeper's order.
pub fn letters(bits: i32) -> String {
    let known =
        [(perms::CREATE, 'c'), (perms::DELETE, 'd'), (perms::READ, 'r'), (perms::WRITE, 'w'), (perms::ADMIN, 'a')];
    let mut letters: String = known.iter().filter(|(bit, _)| bits & bit != 0).map(|(_, letter)| letter).collect();
    if bits & !perms::ALL != 0 {
        letters.push_str(&format!("+{:#x}", bits & !perms::ALL));
    }
    if letters.is_empty() { "-".to_owned() } else { letters }
}

/// Returns the text unchanged, or quoted and escaped if it is empty or contains whitespace, characters that a terminal
/// obeys, quotes or backslashes.
pub fn plain(text: &str) -> Cow<'_, str> {
    let breaks = |c: char| c.is_whitespace() || is_terminal_control(c) || c == '"' || c == '\\';
    if text.is_empty() || text.contains(breaks) { Cow::Owned(format!("{text:?}")) } else { Cow::Borrowed(text) }
}

/// Returns true if `path` is `root` or below it.
pub(crate) fn is_within(path: &str, root: &str) -> bool {
    let rest = path.strip_prefix(root.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
