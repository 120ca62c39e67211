//! The targets of log messages, which `--log` selects and the JSON format shows.
//!
//! A target begins as the path of the module that logs. Once it is pinned in `PINNED` it is a released name, which
//! stays when the code moves.
//!
//! **Invariant**: a filter selects a message by every target that the message has had. For that, whoever moves a module
//! that logs adds a row to `MOVES`. The test of the released names fails until then.

use tracing::{Level, Metadata};
use tracing_subscriber::filter::Targets;

/// All targets, one per line.
const PINNED: &str = include_str!("log-targets.txt");

/// Where code that logs has moved from and to, the oldest move first. A row covers the submodules too, and may name a
/// crate. If only some messages have moved, the old target selects both modules.
const MOVES: &[(&str, &str)] = &[
    ("corral_engine::history::apply", "corral_engine::history::start::apply"),
    ("corral_engine::history::epochs", "corral_engine::history::files::epochs"),
    ("corral_engine::history::high_water_mark", "corral_engine::history::files::high_water_mark"),
    ("corral_engine::history::snapshot_dir", "corral_engine::history::files::snapshot_dir"),
    ("corral_engine::history::purge", "corral_engine::history::maintenance::purge"),
    ("corral_engine::history::quarantine", "corral_engine::history::maintenance::quarantine"),
    ("corral_engine::history::retention", "corral_engine::history::maintenance::retention"),
    ("corral_engine::history::scrub", "corral_engine::history::maintenance::scrub"),
    ("corral_engine::history::superseded", "corral_engine::history::maintenance::superseded"),
    ("corral_server::conversion::in_place::revert", "corral_server::storage::revert"),
    ("corral_server::machine::member", "corral_server::machine::driver"),
    ("corral_server::machine::replacement", "corral_server::machine::truncation"),
    ("corral_server::process::admin::http", "corral_server::process::admin::conn"),
    ("corral_server::clients", "corral_machine::clients"),
    ("corral_server::machine", "corral_machine::machine"),
    ("corral_server::replica", "corral_machine::replica"),
    ("corral_server::requests", "corral_machine::requests"),
    ("corral_machine::machine::actions", "corral_machine::machine::driver::actions"),
    ("corral_machine::machine::alarm", "corral_machine::machine::history::alarm"),
    ("corral_machine::machine::disk_space", "corral_machine::machine::maintenance::disk_space"),
    ("corral_machine::machine::durability", "corral_machine::machine::history"),
    ("corral_machine::machine::links", "corral_machine::machine::peers::links"),
    ("corral_machine::machine::replacement", "corral_machine::machine::resync"),
    ("corral_machine::machine::scrubbing", "corral_machine::machine::maintenance::scrubbing"),
    ("corral_machine::machine::truncation", "corral_machine::machine::resync::truncation"),
    ("corral_machine::machine::votes", "corral_machine::machine::peers::votes"),
    ("corral_server::process::clients", "corral_server::process::client_ports"),
    ("corral_server::process::peers::transfers", "corral_server::process::peers::streams"),
    ("corral_machine::machine", "corral_machine::event_loop"),
    ("corral_machine::replica::hold", "corral_machine::replica::failover"),
    ("corral_machine::replica::hold", "corral_machine::replica::service"),
    ("corral_machine::replica", "corral_machine::replica::stats"),
];

/// The targets of the messages of `module`. The first one is shown, and all of them can be selected.
pub fn targets_of(module: &str) -> Vec<String> {
    resolve(module, MOVES, PINNED)
}

fn resolve(module: &str, moves: &[(&str, &str)], pinned: &str) -> Vec<String> {
    let mut paths = vec![module.to_owned()];
    for (from, to) in moves.iter().rev() {
        let rests = paths.iter().filter_map(|path| path.strip_prefix(to));
        let submodules = rests.filter(|rest| rest.is_empty() || rest.starts_with("::"));
        let earlier: Vec<String> = submodules.map(|submodule| format!("{from}{submodule}")).collect();
        paths.extend(earlier);
    }
    if paths.len() == 1 {
        return paths;
    }

    // A new module among moved ones takes its name from their old location, so that one filter selects them all.
    let oldest = paths[paths.len() - 1].clone();
    paths.retain(|path| pinned.lines().any(|target| target == path));
    if paths.is_empty() { vec![oldest] } else { paths }
}

/// Returns true if `levels` select the messages of this call site.
pub(super) fn is_selected(levels: &Targets, metadata: &Metadata<'_>) -> bool {
    selects(levels, &targets_of(metadata.target()), *metadata.level())
}

/// The longest filter that matches any of the `targets` decides.
fn selects(levels: &Targets, targets: &[String], level: Level) -> bool {
    let longest_match = |target: &&String| {
        levels.iter().filter(|(prefix, _)| target.starts_with(prefix)).map(|(prefix, _)| prefix.len()).max()
    };
    targets.iter().rev().max_by_key(longest_match).is_some_and(|target| levels.would_enable(target, &level))
}

/// A warning for each filter that matches no target.
pub(super) fn unmatched_filters(levels: &Targets) -> Vec<String> {
    let warning = |prefix: &str| {
        let nearest = PINNED.lines().min_by_key(|target| strsim::levenshtein(target, prefix)).unwrap_or_default();
        format!("--log: {prefix:?} selects no messages; use a level, or the beginning of a target such as {nearest}")
    };
    let prefixes = levels.iter().map(|(prefix, _)| prefix);
    prefixes.filter(|prefix| !PINNED.lines().any(|target| target.starts_with(prefix))).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_keeps_its_targets_through_several_moves() {
        let moves = [("a::m::old", "a::m::new"), ("a::m", "b::m"), ("b", "c")];
        let targets = |module| resolve(module, &moves, "a::m::new\na::m::old\na::m::same\n");
        assert_eq!(targets("c::m::new"), ["a::m::new", "a::m::old"]);
        assert_eq!(targets("c::m::same"), ["a::m::same"]);
        assert_eq!(targets("c::m::added"), ["a::m::added"]);
        assert_eq!(targets("cc::m"), ["cc::m"]);
    }

    #[test]
    fn the_longest_filter_decides_whichever_target_it_names() {
        let targets = targets_of("corral_engine::history::maintenance::retention");
        for (filter, expected) in [
            ("warn", false),
            ("warn,corral_engine::history::retention=info", true),
            ("warn,corral_engine::history::maintenance=info", true),
            ("info,corral_engine::history::retention=off", false),
            ("corral_engine=off,corral_engine::history::ret=info", true),
            ("warn,corral_engine::history::purge=info", false),
        ] {
            assert_eq!(selects(&filter.parse().unwrap(), &targets, Level::INFO), expected, "{filter}");
        }
    }
}
