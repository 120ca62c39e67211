//! Warns if the compared runs did not send the same load, or if the name of an I/O mode has changed its meaning.
//!
//! **Not here**: the list of all settings that differ ([`super::differences`]).

use crate::numbers::listed;
use serde_json::Value;

/// The parameters that define the load, and the warning for runs that differ in one.
const WARNINGS: [(&str, &str); 2] = [
    ("operations", "the runs have different workloads: repeat them with the same --workload file"),
    (
        "incompressible_values",
        "only some runs wrote incompressible values, which make snapshots much larger: repeat the older runs with this \
     version of corral-bench",
    ),
];

/// The parameters that say how a load is sent and measured, with their options.
const METHOD: [(&str, &str); 13] = [
    ("extent", "--quick or --full"),
    ("workload", "--workload"),
    ("rate", "--rate"),
    ("arrivals", "--arrivals"),
    ("connections", "--connections"),
    ("outstanding", "--outstanding"),
    ("value_size", "--value-size"),
    ("keys", "--keys"),
    ("read_ratio", "--read-ratio"),
    ("distribution", "--distribution"),
    ("multi_size", "--multi-size"),
    ("warmup_s", "--warmup"),
    ("duration_s", "--duration"),
];

const BUFFERED_PWRITE: &str = "pwrite/dsync was buffered in the older runs, and now uses direct I/O where that works: \
    repeat the older runs with this version of corral-bench";

pub(crate) fn warnings(reports: &[&Value]) -> Vec<String> {
    let mut warnings: Vec<String> = WARNINGS
        .into_iter()
        .filter(|(name, _)| differs(reports, name))
        .map(|(_, warning)| warning.to_owned())
        .collect();

    let direct: Vec<bool> = reports.iter().filter_map(|report| has_direct_pwrite(report)).collect();
    if direct.contains(&true) && direct.contains(&false) {
        warnings.push(BUFFERED_PWRITE.to_owned());
    }
    warnings
}

/// A warning if these reports, from both sides, were not measured in the same way.
pub(crate) fn method_warning(reports: &[&Value]) -> Option<String> {
    let options: Vec<String> =
        METHOD.into_iter().filter(|(name, _)| differs(reports, name)).map(|(_, option)| option.to_owned()).collect();
    (!options.is_empty()).then(|| {
        format!("the runs differ in {}, which alone can explain a change: repeat them alike", listed(&options))
    })
}

/// Whether the version that wrote a report of `disks` uses direct I/O for `pwrite/dsync`. `None` if no cell has that
/// mode.
fn has_direct_pwrite(report: &Value) -> Option<bool> {
    let mut modes =
        report["cells"].as_array()?.iter().filter_map(|cell| cell["picked"].as_str().or(cell["mode"].as_str()));
    // The field `skipped` was added by the same release.
    modes.any(|mode| mode.contains("pwrite/dsync")).then(|| report.get("skipped").is_some())
}

fn differs(reports: &[&Value], name: &str) -> bool {
    reports.windows(2).any(|pair| parameter(pair[0], name) != parameter(pair[1], name))
}

fn parameter<'a>(report: &'a Value, name: &str) -> &'a Value {
    &report.get("parameters").unwrap_or(&report["environment"]["parameters"])[name]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn runs_of_different_workload_files_get_a_warning() {
        let report = |operations: &str| json!({"environment": {"parameters": {"operations": operations}}});
        assert_eq!(warnings(&[&report("100 % get"), &report("100 % set")]).len(), 1);
    }

    #[test]
    fn runs_with_and_without_incompressible_values_get_a_warning() {
        let old = json!({"parameters": {}});
        let new = json!({"parameters": {"incompressible_values": true}});
        assert_eq!(warnings(&[&old, &new]).len(), 1);
        assert_eq!(warnings(&[&json!({"environment": old}), &json!({"environment": new})]).len(), 1);
        assert!(warnings(&[&old, &old]).is_empty());
        assert!(warnings(&[&new, &new]).is_empty());
    }

    #[test]
    fn buffered_and_direct_pwrite_get_a_warning() {
        let old = |mode: &str| json!({"cells": [{"mode": mode}]});
        let new = |mode: &str| json!({"cells": [{"mode": mode}], "skipped": []});
        assert_eq!(warnings(&[&old("pwrite/dsync"), &new("pwrite/dsync")]), [BUFFERED_PWRITE]);
        assert!(warnings(&[&new("pwrite/dsync"), &new("pwrite/dsync")]).is_empty());
        assert!(warnings(&[&old("pwrite/fdatasync"), &new("pwrite/fdatasync")]).is_empty());
    }
}
