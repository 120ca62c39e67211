//! The targets of log messages, which `--log` selects and the JSON format shows. A target is the path of the module
//! that logs.

use tracing_subscriber::filter::Targets;

/// All targets, one per line. The test `tidy` compares them with the sources.
const TARGETS: &str = include_str!("log-targets.txt");

/// A warning for each filter that matches no target.
pub(super) fn unmatched_filters(levels: &Targets) -> Vec<String> {
    let warning = |prefix: &str| {
        let nearest = TARGETS.lines().min_by_key(|target| strsim::levenshtein(target, prefix)).unwrap_or_default();
        format!("--log: {prefix:?} selects no messages; use a level, or the beginning of a target such as {nearest}")
    };
    let prefixes = levels.iter().map(|(prefix, _)| prefix);
    prefixes.filter(|prefix| !TARGETS.lines().any(|target| target.starts_with(prefix))).map(warning).collect()
}
