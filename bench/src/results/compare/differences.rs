//! Differences between the machines and the settings of two sides. They explain a change better than any metric.
//!
//! **Invariants**: values that differ in every run are ignored: times, random names and ports. What a server did not
//! report is called unknown, never equal or different.
//!
//! **Not here**: which facts there are ([`facts`]).

use crate::results::load::server::Server;
use crate::results::saved::{Saved, facts};
use std::collections::{BTreeMap, BTreeSet};

/// Facts that are different in every run, or that a comparison is about. Reports on different trees are refused before
/// this.
const ALWAYS: [&str; 9] = [
    "tree",
    "unix seconds",
    "seed",
    "root",
    "hosts",
    "servers 1 address",
    "storage dir",
    "client version",
    "client commit",
];
/// The ends of such names: facts that change from minute to minute, and what a server of the benchmark gets anew.
const ALWAYS_IN: [&str; 11] = [
    "clientPort",
    "dataDir",
    "dataLogDir",
    "stolen percent",
    "throttled percent",
    "waited percent cpu",
    "waited percent disk",
    "waited percent memory",
    "swap used mib",
    "free bytes",
    "free files",
];
/// More differences than this are not worth reading one by one.
const SHOWN: usize = 20;

/// One line for each difference, and for what is unknown. Empty only if both sides are known to be the same.
pub(crate) fn differences(before: &[Saved], after: &[Saved]) -> Vec<(&'static str, String)> {
    let before = Environment::of(before);
    let after = Environment::of(after);
    let owners_before = owners(&before.values);
    let owners_after = owners(&after.values);
    let mut lines = Vec::new();

    // All facts of a directory that only one side has would hide the others. If each side has its own, they are what
    // differs. And a server may only have kept its settings to itself.
    let is_one_sided = owners_before.is_subset(&owners_after) || owners_after.is_subset(&owners_before);
    let mut unmatched = Vec::new();
    for &owner in owners_before.symmetric_difference(&owners_after) {
        if is_one_sided && !owner.starts_with("server ") {
            let side = if owners_before.contains(owner) { "before" } else { "after" };
            lines.push(("DIFFERENT", format!("{owner}: only {side}")));
            unmatched.push(owner);
        }
    }

    let names: BTreeSet<&String> = before.values.keys().chain(after.values.keys()).collect();
    let mut different: Vec<&String> = names
        .into_iter()
        .filter(|name| owner(name).is_none_or(|owner| !unmatched.contains(&owner)))
        .filter(|name| before.values.get(*name) != after.values.get(*name))
        .filter(|name| !before.is_unknown(name) && !after.is_unknown(name))
        .collect();
    // Another host or disk explains the most, so it must not be among the lines that are cut off.
    different.sort_by_key(|name| !matches!(part_of_server(name), Some(Part::Host | Part::Disk)));

    for name in different.iter().take(SHOWN) {
        lines.push(("DIFFERENT", format!("{name}: {} before, {} after", before.describe(name), after.describe(name))));
    }
    if different.len() > SHOWN {
        lines.push(("DIFFERENT", format!("and {} more", different.len() - SHOWN)));
    }
    lines.extend(unknown(&before.servers, &after.servers).into_iter().map(|text| ("UNKNOWN", text)));
    lines
}

/// The machines and settings of one side.
struct Environment {
    values: BTreeMap<String, BTreeSet<String>>,
    servers: Vec<Server>,
}

impl Environment {
    fn of(files: &[Saved]) -> Environment {
        Environment { values: values(files), servers: files.iter().flat_map(Saved::servers).collect() }
    }

    /// True if the fact is missing because a server did not report it.
    fn is_unknown(&self, name: &str) -> bool {
        let Some(part) = part_of_server(name) else { return false };
        !self.values.contains_key(name) && self.servers.iter().any(|server| !part.is_known(server))
    }

    fn describe(&self, name: &str) -> String {
        match self.values.get(name) {
            Some(values) => values.iter().cloned().collect::<Vec<_>>().join(" or "),
            None => "-".to_owned(),
        }
    }
}

/// What a server reports either as a whole or not at all.
#[derive(Clone, Copy, Debug)]
enum Part {
    Host,
    Disk,
    Settings,
}

impl Part {
    fn is_known(self, server: &Server) -> bool {
        match self {
            Part::Host => server.knows_host(),
            Part::Disk => server.knows_disk(),
            Part::Settings => !server.settings.is_empty(),
        }
    }
}

/// The part that a fact belongs to; `None` if it is not about a server.
fn part_of_server(name: &str) -> Option<Part> {
    Some(match name.strip_prefix("server ")?.split_once(": ")?.1 {
        "host name" | "os version" => Part::Host,
        fact if fact.starts_with("log ") => Part::Disk,
        _ => Part::Settings,
    })
}

/// One line for each gap in what the servers before and after have reported.
fn unknown(before: &[Server], after: &[Server]) -> Vec<String> {
    let before: BTreeSet<_> = before.iter().filter_map(Server::unknown).collect();
    let after: BTreeSet<_> = after.iter().filter_map(Server::unknown).collect();

    let line = |gap: &String| match (before.contains(gap), after.contains(gap)) {
        (true, true) => format!("on both sides: {gap}"),
        (true, false) => format!("before: {gap}"),
        _ => format!("after: {gap}"),
    };
    before.union(&after).map(line).collect()
}

/// The directory or the server that a fact belongs to; `None` if it belongs to the machine or to the run.
fn owner(name: &str) -> Option<&str> {
    name.split_once(": ").map(|(owner, _)| owner)
}

fn owners(values: &BTreeMap<String, BTreeSet<String>>) -> BTreeSet<&str> {
    values.keys().filter_map(|name| owner(name)).collect()
}

/// All values that each fact has in the files of one side.
fn values(files: &[Saved]) -> BTreeMap<String, BTreeSet<String>> {
    let mut values: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, value) in files.iter().flat_map(|file| facts(&file.json)) {
        if !ALWAYS.contains(&name.as_str()) && !ALWAYS_IN.iter().any(|end| name.ends_with(end)) {
            values.entry(name).or_default().insert(value);
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_directory_that_only_one_side_has_is_one_line() {
        let example = serde_json::to_value(crate::results::disks::example()).unwrap();
        let report = |dirs: &[&str]| {
            let storage = |dir: &str| json!({ "dir": dir, "file_system": "ext4", "device": "/dev/sda" });
            let mut json = example.clone();
            json["places"] = dirs.iter().map(|dir| json!({ "dir": dir, "storage": storage(dir) })).collect();
            Saved::parse(json.to_string().as_bytes()).unwrap()
        };
        assert_eq!(
            differences(&[report(&["/a", "/b"])], &[report(&["/a"])]),
            [("DIFFERENT", "/b: only before".to_owned())]
        );
        assert!(differences(&[report(&["/a"])], &[report(&["/a"])]).is_empty());
    }
}
