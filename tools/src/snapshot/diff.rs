//! `corral-tool snapshot diff`: prints the differences between two snapshots.
//!
//! Two fuzzy snapshots of the same state can differ. With `--log`, the tool first replays the log onto both,
//! up to the same transaction, even if a server is writing to the log. Without it, a difference may come from the
//! time at which each node was copied. The tool prints a note about this.
//!
//! **Invariants**: the exit code is 0 if and only if nothing differs, and 2 if the comparison is not
//! possible.

use super::node::View;
use super::replay::replay;
use super::source;
use crate::failure::Failure;
use crate::log::source::log_dir;
use crate::notation::plain;
use corral_engine::Tree;
use corral_engine::snapshot::reader::load;
use corral_engine::tree::usage::UsageWalk;
use corral_proto::SessionId;
use corral_server::admin::usage::{Growth, ROWS, most_specific};
use corral_table::printable_json;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Options of `corral-tool snapshot diff`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The first snapshot file
    #[arg(value_name = "A")]
    a: PathBuf,
    /// The second snapshot file
    #[arg(value_name = "B")]
    b: PathBuf,
    /// The log that belongs to both: replay it to its end onto each before the comparison
    #[arg(long, value_name = "DIR")]
    log: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// A longer list is followed by a summary. That goes to stderr, because scripts parse the list.
const SUMMARY_ABOVE: u64 = 50;

/// The exit code is 1 if the snapshots differ, and 2 if they cannot be compared.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let map_failure = |failure: Failure| match failure {
        Failure::Failed(why) | Failure::Missing(why) => Failure::Usage(why),
        other => other,
    };
    let log = options.log.as_deref().map(log_dir).transpose().map_err(map_failure)?;
    let trees = trees(options, log.as_deref(), warn).map_err(map_failure)?;

    let mut only_a = 0_u64;
    let mut only_b = 0_u64;
    let mut changed = 0_u64;
    for name in &different_names(&trees) {
        let [a, b] = trees.each_ref().map(|tree| fields_of(tree, name));
        let (count, kind, fields) = match (&a, &b) {
            (Some(_), None) => (&mut only_a, "onlyA", Map::new()),
            (None, Some(_)) => (&mut only_b, "onlyB", Map::new()),
            (Some(a), Some(b)) if a != b => (&mut changed, "changed", changed_fields(a, b)),
            _ => continue,
        };
        *count += 1;
        print(out, options.json, kind, name.as_str(), &fields)?;
    }
    out.flush()?;

    if only_a + only_b + changed > SUMMARY_ABOVE && !options.json {
        print_summary(&trees, &mut std::io::stderr().lock())?;
    }
    if only_a + only_b + changed == 0 {
        return Ok(());
    }
    Err(Failure::Failed(format!("they differ: {only_a} only in A, {only_b} only in B, {changed} changed")))
}

/// Prints the subtrees whose size has changed most.
fn print_summary(trees: &[Tree; 2], out: &mut dyn Write) -> Result<(), Failure> {
    let mut changes: BTreeMap<String, Growth> = BTreeMap::new();
    for (tree, sign) in trees.iter().zip([-1, 1]) {
        UsageWalk::new(tree, 0).step(tree, usize::MAX, |path, usage| {
            let change = changes.entry(path.to_owned()).or_default();
            change.nodes += sign * usage.total.nodes as i64;
            change.bytes += sign * usage.total.bytes as i64;
        });
    }

    let root = changes["/"];
    let changes = Vec::from_iter(changes);
    let nodes: fn(&Growth) -> i64 = |change| change.nodes.abs();
    writeln!(out, "\n{:>+12} {:>+14}  nodes and bytes in the whole tree", root.nodes, root.bytes)?;
    for (title, value) in [("NODES", nodes), ("BYTES", |change| change.bytes.abs())] {
        writeln!(out, "\n{:>12} {:>14}  LARGEST CHANGES BY {title}", "NODES", "BYTES")?;
        let largest = most_specific(&changes, ROWS, |(path, _)| path, |(_, change)| value(change));
        let notable = largest.first().map_or(0, |(_, change)| value(change) / 100);
        for (path, change) in largest.iter().filter(|(_, change)| value(change) > notable) {
            writeln!(out, "{:>+12} {:>+14}  {}", change.nodes, change.bytes, plain(path))?;
        }
    }
    Ok(())
}

/// The fields that differ, each with both values.
fn changed_fields(a: &Map<String, Value>, b: &Map<String, Value>) -> Map<String, Value> {
    let keys = a.keys().chain(b.keys().filter(|key| !a.contains_key(*key)));
    keys.filter(|key| a.get(*key) != b.get(*key))
        .map(|key| (key.clone(), json!({"a": a.get(key), "b": b.get(key)})))
        .collect()
}

fn print(out: &mut dyn Write, json: bool, kind: &str, name: &str, fields: &Map<String, Value>) -> Result<(), Failure> {
    if json {
        writeln!(out, "{}", printable_json(json!({"difference": kind, "name": name, "fields": fields})))?;
        return Ok(());
    }

    let mark = match kind {
        "onlyA" => '-',
        "onlyB" => '+',
        _ => '~',
    };
    write!(out, "{mark} {}", plain(name))?;
    for (key, both) in fields {
        write!(out, " {key}: {} -> {}", both["a"], both["b"])?;
    }
    writeln!(out)?;
    Ok(())
}

/// Loads both snapshots and replays the log onto both, if there is one.
fn trees(options: &Options, log: Option<&Path>, warn: &mut dyn FnMut(&str)) -> Result<[Tree; 2], Failure> {
    let mut read = |path: &Path| -> Result<Tree, Failure> {
        let (tree, summary) = load(&source::file(path)?, 0, |_| ())?;
        if log.is_none()
            && let Some(warning) = source::fuzzy(&summary)
        {
            warn(&format!("{}: {warning} (see --log)", path.display()));
        }
        Ok(tree)
    };
    let mut a = read(&options.a)?;
    let mut b = read(&options.b)?;

    if let Some(log) = log {
        replay(&mut a, log, None)?;
        replay(&mut b, log, Some(a.last_applied()))?;
        for (path, tree) in [(&options.a, &a), (&options.b, &b)] {
            tree.check_whole().map_err(|why| Failure::Usage(format!("{}: {why}", path.display())))?;
        }
    }
    Ok([a, b])
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    Node(String),
    /// As it is printed, which decides the order.
    Session(String, SessionId),
}

impl Name {
    fn as_str(&self) -> &str {
        let (Name::Node(text) | Name::Session(text, _)) = self;
        text
    }
}

/// The nodes and sessions that are not the same in both trees.
fn different_names([a, b]: &[Tree; 2]) -> BTreeSet<Name> {
    let mut names = BTreeSet::new();
    for (tree, other) in [(a, b), (b, a)] {
        let sessions = tree.sessions().iter().filter(|(id, timeout_ms)| other.sessions().get(id) != Some(timeout_ms));
        names.extend(sessions.map(|(id, _)| Name::Session(format!("session {id}"), *id)));

        tree.walk(0, usize::MAX, |path, image| {
            if other.find(path).is_none_or(|id| other.image(id) != image) {
                names.insert(Name::Node(path.to_owned()));
            }
            true
        });
    }
    names
}

fn fields_of(tree: &Tree, name: &Name) -> Option<Map<String, Value>> {
    let view = match name {
        Name::Node(path) => json!(View::new(path, &tree.image(tree.find(path)?), true)),
        Name::Session(_, id) => json!({"timeoutMs": tree.sessions().get(id)?}),
    };
    let Value::Object(fields) = view else { unreachable!("both are objects") };
    Some(fields)
}
