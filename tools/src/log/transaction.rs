//! Formats one transaction as text and as JSON. Both come from the same view, so they have the same content.
//!
//! Zxids and session ids are hexadecimal strings in JSON, because many JSON parsers keep only 53 bits of a
//! number.
//!
//! **Invariants**: text has no control characters, whatever a path or an id contains.

use super::walk::Record;
use crate::notation::{Acl, Acls, Data, acls, plain};
use crate::time;
use clap::ValueEnum;
use corral_proto::error::ErrorCode;
use corral_proto::{Txn, txn::CreateTxn};
use serde::Serialize;
use std::fmt;

/// The kinds of transactions, as Apache ZooKeeper names them. `--op` takes all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "camelCase")]
#[value(rename_all = "camelCase")]
pub enum Op {
    Create,
    Create2,
    CreateContainer,
    #[serde(rename = "createTTL")]
    #[value(name = "createTTL")]
    CreateTtl,
    Delete,
    DeleteContainer,
    SetData,
    SetAcl,
    Reconfig,
    CreateSession,
    CloseSession,
    Check,
    Error,
    Multi,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct View<'a> {
    time: String,
    time_ms: i64,
    zxid: String,
    session: String,
    cxid: i32,
    #[serde(flatten)]
    change: Change<'a>,
    segment: u32,
    offset: u32,
}

#[derive(Debug, Serialize)]
struct Change<'a> {
    op: Op,
    #[serde(flatten)]
    details: Details<'a>,
}

#[derive(Debug, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum Details<'a> {
    Create(Create<'a>),
    Delete {
        path: &'a str,
    },
    SetData {
        path: &'a str,
        version: i32,
        #[serde(flatten)]
        data: Data<'a>,
    },
    SetAcl {
        path: &'a str,
        version: i32,
        acl: Vec<Acl<'a>>,
    },
    CreateSession {
        timeout_ms: i32,
    },
    CloseSession {
        /// The deleted ephemerals. Absent if the record does not list them.
        #[serde(skip_serializing_if = "Option::is_none")]
        paths: Option<Vec<&'a str>>,
    },
    Check {
        path: &'a str,
        version: i32,
    },
    Error {
        code: i32,
        error: &'static str,
    },
    Multi {
        failed: bool,
        parts: Vec<Change<'a>>,
    },
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Create<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<i64>,
    path: &'a str,
    #[serde(flatten)]
    data: Data<'a>,
    acl: Vec<Acl<'a>>,
    ephemeral: bool,
    /// The number in the name of a sequential node.
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<i32>,
    parent_cversion: i32,
}

impl<'a> View<'a> {
    pub fn new(record: &Record<'a>, with_data: bool) -> View<'a> {
        let header = &record.entry.header;
        View {
            time: time::format_ms(header.time_ms),
            time_ms: header.time_ms,
            zxid: header.zxid.to_string(),
            session: header.session.to_string(),
            cxid: header.cxid.0,
            change: Change::new(&record.entry.txn, with_data),
            segment: record.at.segment,
            offset: record.at.offset,
        }
    }

    /// True if the transaction, or a part of a multi, is one of `ops`.
    pub(crate) fn is_one_of(&self, ops: &[Op]) -> bool {
        self.change.any(&mut |change| ops.contains(&change.op))
    }

    /// True if the transaction, or a part of a multi, has a path that `matches`.
    pub(super) fn has_path(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.change.any(&mut |change| match &change.details {
            Details::Create(Create { path, .. })
            | Details::Delete { path }
            | Details::SetData { path, .. }
            | Details::SetAcl { path, .. }
            | Details::Check { path, .. } => matches(path),
            Details::CloseSession { paths: Some(paths) } => paths.iter().any(|path| matches(path)),
            _ => false,
        })
    }
}

impl<'a> Change<'a> {
    fn new(txn: &Txn<'a>, with_data: bool) -> Change<'a> {
        let create = |create, ttl_ms| Details::Create(Create::new(create, ttl_ms, with_data));
        let set = |path, data, version| Details::SetData { path, version, data: Data::new(data, with_data) };

        let (op, details) = match txn {
            Txn::Create(txn) => (Op::Create, create(txn, None)),
            Txn::Create2(txn) => (Op::Create2, create(txn, None)),
            Txn::CreateContainer(txn) => (Op::CreateContainer, create(txn, None)),
            Txn::CreateTtl(txn, ttl_ms) => (Op::CreateTtl, create(txn, Some(*ttl_ms))),
            Txn::Delete { path } => (Op::Delete, Details::Delete { path }),
            Txn::DeleteContainer { path } => (Op::DeleteContainer, Details::Delete { path }),
            Txn::SetData { path, data, version } => (Op::SetData, set(*path, *data, *version)),
            Txn::Reconfig { path, data, version } => (Op::Reconfig, set(*path, *data, *version)),
            Txn::SetAcl { path, acl, version } => {
                (Op::SetAcl, Details::SetAcl { path, version: *version, acl: acls(*acl) })
            }
            Txn::CreateSession { timeout_ms } => {
                (Op::CreateSession, Details::CreateSession { timeout_ms: *timeout_ms })
            }
            Txn::CloseSession { paths } => {
                (Op::CloseSession, Details::CloseSession { paths: paths.map(|paths| paths.iter().collect()) })
            }
            Txn::Check(check) => (Op::Check, Details::Check { path: check.path, version: check.version }),
            Txn::Error(code) => (Op::Error, Details::Error { code: *code, error: error_name(*code) }),
            Txn::Multi(parts) => {
                let all = parts.iter().map(|part| Change::new(&part, with_data)).collect();
                (Op::Multi, Details::Multi { failed: parts.failed(), parts: all })
            }
        };
        Change { op, details }
    }

    fn any(&self, predicate: &mut dyn FnMut(&Change<'_>) -> bool) -> bool {
        predicate(self) || matches!(&self.details, Details::Multi { parts, .. } if parts.iter().any(predicate))
    }
}

impl<'a> Create<'a> {
    fn new(txn: &CreateTxn<'a>, ttl_ms: Option<i64>, with_data: bool) -> Create<'a> {
        Create {
            ttl_ms,
            path: txn.path,
            data: Data::new(txn.data, with_data),
            acl: acls(txn.acl),
            ephemeral: txn.ephemeral,
            sequence: sequence(txn.path, txn.parent_cversion),
            parent_cversion: txn.parent_cversion,
        }
    }
}

/// Finds the number of a sequential node. The record does not say whether the client requested a sequential
/// node. But such a name ends with the number of children that the parent had created before, in ten digits.
/// A plain node whose name ends with exactly this number looks the same.
fn sequence(path: &str, parent_cversion: i32) -> Option<i32> {
    let number = parent_cversion.checked_sub(1).filter(|number| *number >= 0)?;
    path.ends_with(&format!("{number:010}")).then_some(number)
}

/// The name of an error code. In a failed multi, the parts before the one that failed have code 0.
fn error_name(code: i32) -> &'static str {
    match ErrorCode::from_code(code) {
        Some(error) => error.name(),
        None if code == 0 => "Ok",
        None => "unknown",
    }
}

impl fmt::Display for View<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:<11} session={} cxid={} ", self.time, self.zxid, self.session, self.cxid)?;
        write!(f, "{} @{}:{}", self.change, self.segment, self.offset)?;
        if let Details::Multi { parts, .. } = &self.change.details {
            for part in parts {
                write!(f, "\n    {part}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Create<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(ttl_ms) = self.ttl_ms {
            write!(f, " ttlMs={ttl_ms}")?;
        }
        write!(f, " {} acl={}", plain(self.path), Acls(&self.acl))?;
        if self.ephemeral {
            f.write_str(" ephemeral")?;
        }
        if let Some(sequence) = self.sequence {
            write!(f, " sequence={sequence}")?;
        }
        write!(f, " parentCversion={} {}", self.parent_cversion, self.data)
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.op.to_possible_value().expect("--op takes all kinds").get_name())?;

        match &self.details {
            Details::Create(create) => create.fmt(f),
            Details::Delete { path } => write!(f, " {}", plain(path)),
            Details::SetData { path, version, data } => write!(f, " {} version={version} {data}", plain(path)),
            Details::SetAcl { path, version, acl } => {
                write!(f, " {} version={version} acl={}", plain(path), Acls(acl))
            }
            Details::CreateSession { timeout_ms } => write!(f, " timeoutMs={timeout_ms}"),
            Details::CloseSession { paths: None } => Ok(()),
            Details::CloseSession { paths: Some(paths) } => {
                write!(f, " ephemerals={}", paths.len())?;
                for path in paths {
                    write!(f, " {}", plain(path))?;
                }
                Ok(())
            }
            Details::Check { path, version } => write!(f, " {} version={version}", plain(path)),
            Details::Error { code, error } => write!(f, " {error} ({code})"),
            Details::Multi { failed, parts } => {
                write!(f, " parts={}{}", parts.len(), if *failed { " failed" } else { "" })
            }
        }
    }
}
