//! Commands for quotas. A quota is a pair of nodes under `/zookeeper/quota` plus the path: one has the limits, the
//! other the current usage. The server tracks the usage and, with `enforceQuota`, rejects writes that exceed a hard
//! limit.

use super::command::Command;
use super::error::Error;
use super::output::Output;
use super::remote::{Remote, child};
use super::subtree;
use super::words::Arguments;
use corral_engine::tree::quota::{LIMITS, QuotaNumbers, ROOT, STATS};
use corral_proto::{AclList, ErrorCode};
use serde_json::json;

const FLAGS: [&str; 4] = ["n", "b", "N", "B"];

pub const COMMANDS: &[Command] = &[
    Command {
        name: "setquota",
        usage: "-n|-b|-N|-B val path",
        about: "Limit the nodes (-n) or bytes (-b) of a subtree; -N, -B: hard limits, which need enforceQuota=true",
        flags: &["n:", "b:", "N:", "B:"],
        words: 1..=1,
        run: Some(set_quota),
    },
    Command {
        name: "listquota",
        usage: "path",
        about: "Print the quota of a node and its current usage",
        flags: &[],
        words: 1..=1,
        run: Some(list_quota),
    },
    Command {
        name: "delquota",
        usage: "[-n|-b|-N|-B] path",
        about: "Remove one limit of a quota, or the whole quota",
        flags: &FLAGS,
        words: 1..=1,
        run: Some(delete_quota),
    },
];

fn limit<'a>(quota: &'a mut QuotaNumbers, flag: &str) -> &'a mut i64 {
    match flag {
        "n" => &mut quota.count,
        "b" => &mut quota.bytes,
        "N" => &mut quota.count_hard,
        _ => &mut quota.bytes_hard,
    }
}

/// The node with the quota of `path`.
fn quota_node(remote: &Remote, path: &str) -> Result<String, Error> {
    if remote.has_root() {
        return Err(Error::usage("quotas cannot be managed under a chroot; connect without a path in -server"));
    }
    if path == "/" { Err(Error::usage("/ cannot have a quota")) } else { Ok(format!("{ROOT}{path}")) }
}

fn numbers(remote: &Remote, node: &str, name: &str) -> Result<QuotaNumbers, Error> {
    let path = child(node, name);
    let (data, _) = remote.data(&path, false)?;
    QuotaNumbers::parse(&data.unwrap_or_default()).ok_or_else(|| Error::failed(format!("{path} is not a valid quota")))
}

fn set_quota(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let given: Vec<&str> = FLAGS.into_iter().filter(|flag| arguments.has(flag)).collect();
    let [flag] = given[..] else { return Err(Error::usage("setquota takes exactly one of -n, -b, -N and -B")) };
    let value: i64 = arguments.number(flag)?.unwrap_or_default();
    if value < 0 || (value == 0 && flag.eq_ignore_ascii_case("n")) {
        return Err(Error::usage(format!("-{flag} {value}: the limit is too small")));
    }

    if path.starts_with(ROOT) {
        return Err(Error::usage(format!("cannot set a quota under the path: {ROOT}")));
    }
    if remote.stat(path, false)?.is_none() {
        return Err(Error::failed(format!("{path} does not exist.")));
    }
    refuse_nested(remote, path)?;

    let node = quota_node(remote, path)?;
    let quota = store_limit(remote, &node, flag, value)?;
    if matches!(flag, "N" | "B") {
        warn_unless_enforced(remote, out);
    }

    let usage = numbers(remote, &node, STATS)?;
    warn_if_exceeded("count", usage.count, &[quota.count, quota.count_hard], out)?;
    warn_if_exceeded("bytes", usage.bytes, &[quota.bytes, quota.bytes_hard], out)
}

/// Sets one limit of the quota in `node`, which is created if necessary. Returns all its limits.
fn store_limit(remote: &Remote, node: &str, flag: &str, value: i64) -> Result<QuotaNumbers, Error> {
    let limits = child(node, LIMITS);
    let exists = remote.stat(&limits, false)?.is_some();
    let mut quota = if exists { numbers(remote, node, LIMITS)? } else { QuotaNumbers::ANY };
    *limit(&mut quota, flag) = value;

    if exists {
        remote.set(&limits, quota.to_string().as_bytes(), -1)?;
    } else {
        for (end, _) in node.match_indices('/').skip(1) {
            ensure(remote, &node[..end], None)?;
        }
        ensure(remote, node, None)?;
        ensure(remote, &limits, Some(&quota.to_string()))?;
        ensure(remote, &child(node, STATS), Some("count=0,bytes=0"))?;
    }
    Ok(quota)
}

/// The protocol does not say whether a server enforces quotas. Corral's `mntr` does, where that is enabled.
fn warn_unless_enforced(remote: &Remote, out: &Output) {
    let metrics = remote.session.four_letter_word("mntr").unwrap_or_default();
    match metrics.lines().find_map(|line| line.strip_prefix("zk_quota_enforced\t")) {
        Some("1") => {}
        Some(_) => out.warning("this server does not enforce hard quotas; set enforceQuota=true on all servers"),
        None => out
            .warning("a hard quota has no effect unless the servers have enforceQuota=true, which is not the default"),
    }
}

fn warn_if_exceeded(what: &str, current: i64, limits: &[i64], out: &Output) -> Result<(), Error> {
    if limits.iter().any(|limit| *limit > -1 && *limit < current) {
        let warning = format!("[Warning]: the {what} quota you create is less than the existing {what}:{current}");
        out.answer(&json!({ "warning": warning }), &warning)?;
    }
    Ok(())
}

/// Creates a node if it does not exist.
fn ensure(remote: &Remote, path: &str, data: Option<&str>) -> Result<(), Error> {
    if remote.stat(path, false)?.is_some() {
        return Ok(());
    }
    match remote.create(path, data.map(str::as_bytes), AclList::OPEN, 0, None) {
        Err(error) if error.is(ErrorCode::NodeExists) => Ok(()),
        other => other.map(drop),
    }
}

/// Refuses a quota above or below another one: only one of them would count.
fn refuse_nested(remote: &Remote, path: &str) -> Result<(), Error> {
    let has_quota = |of: &str| Ok::<_, Error>(remote.stat(&child(&quota_node(remote, of)?, LIMITS), false)?.is_some());
    for (end, _) in path.match_indices('/').skip(1) {
        if has_quota(&path[..end])? {
            return Err(Error::failed(format!("{path} has a parent {} which has a quota", &path[..end])));
        }
    }

    let node = quota_node(remote, path)?;
    let below = subtree::walk(remote, &node, false, |found| {
        match found.strip_suffix(LIMITS).map(|parent| parent.trim_end_matches('/')) {
            Some(parent) if parent != node => {
                let other = &parent[ROOT.len()..];
                Err(Error::failed(format!("{path} has a child {other} which has a quota")))
            }
            _ => Ok(()),
        }
    });
    match below {
        Err(error) if error.is(ErrorCode::NoNode) => Ok(()),
        other => other,
    }
}

fn list_quota(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let node = quota_node(remote, path)?;
    let read = |name| match numbers(remote, &node, name) {
        Err(error) if error.is(ErrorCode::NoNode) => Err(Error::failed(format!("quota for {path} does not exist."))),
        other => other,
    };
    let limits = read(LIMITS)?;
    let QuotaNumbers { count, bytes, .. } = read(STATS)?;

    let json = json!({
        "path": path,
        "limits": {
            "count": limits.count, "bytes": limits.bytes,
            "countHardLimit": limits.count_hard, "byteHardLimit": limits.bytes_hard,
        },
        "stats": { "count": count, "bytes": bytes },
    });
    let text = format!("Output quota for {path} {limits}\nOutput stat for {path} count={count},bytes={bytes}");
    out.answer(&json, text)
}

fn delete_quota(remote: &Remote, arguments: &Arguments, _: &Output) -> Result<(), Error> {
    let path = &arguments.words[0];
    let mut node = quota_node(remote, path)?;
    let mut quota = match numbers(remote, &node, LIMITS) {
        Err(error) if error.is(ErrorCode::NoNode) => {
            return Err(Error::failed(format!("Quota does not exist for {path}")));
        }
        other => other?,
    };

    let given: Vec<&str> = FLAGS.into_iter().filter(|flag| arguments.has(flag)).collect();
    if !given.is_empty() {
        for flag in given {
            *limit(&mut quota, flag) = -1;
        }
        return remote.set(&child(&node, LIMITS), quota.to_string().as_bytes(), -1).map(drop);
    }

    remote.delete(&child(&node, LIMITS), -1)?;
    remote.delete(&child(&node, STATS), -1)?;

    // Other quotas may need the nodes above.
    while node != ROOT && remote.children(&node, false)?.0.is_empty() {
        remote.delete(&node, -1)?;
        node.truncate(node.rfind('/').unwrap_or_default());
    }
    Ok(())
}
