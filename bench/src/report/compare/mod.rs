//! `corral-bench compare`: says what changed between two reports of `load` or of `disks`, or between two groups of
//! them.
//!
//! ```text
//! files ─ saved ─ fitness ─┬─ differences   of the machines and the settings
//!                          └─ subjects ─ change ─ table, gate
//! ```
//!
//! **Invariants**: differences in the machines or the settings, and runs that are left out, are listed before any
//! result.
//!
//! **Not here**: comparing configurations within one run (`disks` does that).

mod advice;
mod condition;
mod differences;
mod errors;
mod fitness;
mod gate;
mod inputs;
mod subjects;
mod workloads;

use crate::cli::condition::Metric;
use crate::cli::output::{create, overwrite, print};
use crate::report::saved::Saved;
use condition::Condition;
use corral_measure::messages::{cannot_write, print_stderr};
use corral_measure::numbers::grouped;
use corral_measure::statistics::change::Change;
use corral_measure::statistics::median;
use corral_table::Table;
use errors::ErrorRates;
use fitness::Fit;
use gate::{Gate, percent};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use subjects::{Line, Metrics, Side, Subject, subjects};
use workloads::Workload;

/// Says what changed between two reports of `load` or of `disks`
#[derive(Clone, Debug, clap::Args)]
#[command(
    override_usage = "corral-bench compare [OPTIONS] BEFORE.json AFTER.json\n       \
                      corral-bench compare [OPTIONS] BEFORE.json... -- AFTER.json...",
    after_help = "With several files on each side, each file is one repeat. With one file on each side, its \
                  rounds are the repeats. Testing a change for significance requires at least four repeats on \
                  each side. Interrupted runs, invalid runs and duplicate files of the same run are left out.\n\n\
                  A condition compares the change in p50, p90, p99, p99.9 or ops (per second) with a limit: 'p99 \
                  > 10%' or 'ops < -5%'. It holds if the change is beyond the limit and statistically significant. It is \
                  refuted if the change is within the limit, and its confidence interval excludes twice the limit. \
                  Closed loops also have corrected-p99, which counts stalls by their duration; a condition on \
                  the p99 also holds if it holds for that. 'errors > 0.1%' limits the error rate of the new runs \
                  of `load`, and 'set.p99 > 50%' the change in one of their operations.\n\n\
                  Exit codes: 0 if every condition is refuted for every cell, 1 if one holds, 2 for invalid files or \
                  options or too few repeats, and 3 if the gate cannot decide: a run is invalid, a cell or a \
                  percentile is missing, the error rate has risen, or the runs vary too much."
)]
pub(crate) struct CompareOptions {
    /// JSON reports from before the change
    #[arg(value_name = "BEFORE", required = true)]
    pub before: Vec<PathBuf>,

    /// JSON reports from after the change
    #[arg(value_name = "AFTER", last = true)]
    pub after: Vec<PathBuf>,

    /// Exit with 1 if this condition holds, such as 'p99 > 10%'; may be repeated
    #[arg(long, value_name = "CONDITION")]
    pub fail_if: Vec<Condition>,

    /// Compare two servers on several workloads instead: group the reports of `load` by workload, draw their throughput
    /// into this file, and print a Markdown table
    #[arg(long, value_name = "FILE", conflicts_with = "fail_if")]
    pub svg: Option<PathBuf>,

    /// With --svg: the names of the two servers [default: before,after]
    #[arg(long, value_name = "NAME,NAME", requires = "svg")]
    pub names: Option<String>,
}

/// Compares the files, prints the result and returns the exit code. The outer error is bad input, and the inner one a
/// failed write.
pub(crate) fn run(options: &CompareOptions) -> Result<Result<u8, String>, String> {
    let (before, after) = match (options.before.as_slice(), options.after.as_slice()) {
        ([before, after], []) => (std::slice::from_ref(before), std::slice::from_ref(after)),
        (before, after) if !after.is_empty() => (before, after),
        _ => return Err("expected two files, or two groups of files with -- between them".into()),
    };
    if let Some(option) = after.iter().find(|file| file.to_string_lossy().starts_with("--")) {
        return Err(format!(
            "{} comes after --, where only files are allowed: put the options first",
            option.display()
        ));
    }

    let fit = Fit::of(read(before)?, read(after)?)?;
    if let Some(svg) = &options.svg {
        return by_workload(options, svg, &fit).map(|done| done.map(|()| 0));
    }

    let comparison = Comparison::new(fit, &options.fail_if)?;
    let verdict = comparison.gate().check(&options.fail_if);
    if let Err(why) = print(&comparison.text()) {
        return Ok(Err(why));
    }
    Ok(Ok(verdict?.report()))
}

/// Whether the gate passes two reports.
#[cfg(test)]
pub(crate) fn passes(condition: &str, before: Saved, after: Saved) -> bool {
    let conditions = [condition.parse().unwrap()];
    let fit = Fit::of(vec![(Path::new("a"), before)], vec![(Path::new("b"), after)]);
    let verdict = fit.and_then(|fit| Comparison::new(fit, &conditions)?.gate().check(&conditions));
    verdict == Ok(crate::cli::condition::Verdict::Pass)
}

/// Writes the chart to `svg`, and prints the table.
fn by_workload(options: &CompareOptions, svg: &Path, fit: &Fit) -> Result<Result<(), String>, String> {
    let names: Vec<&str> = options.names.as_deref().unwrap_or("before,after").split(',').collect();
    let names = names.try_into().map_err(|_| "--names needs two names, such as ZooKeeper,Corral")?;
    if svg.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case("svg")) {
        return Err(format!("--svg would overwrite {}; name a file that ends in .svg", svg.display()));
    }

    for why in &fit.left_out {
        print_stderr(&format!("skipped: {why}"));
    }

    let workloads = Workload::all([&fit.before, &fit.after])?;
    let chart = workloads::chart(&workloads, names);
    let written = overwrite(&create(svg)?, chart.as_bytes()).map_err(|error| cannot_write(svg, &error));
    Ok(written.and_then(|()| print(&workloads::table(&workloads, names))))
}

fn read(files: &[PathBuf]) -> Result<Vec<(&Path, Saved)>, String> {
    files.iter().map(|file| Ok((file.as_path(), Saved::read(file)?))).collect()
}

/// If nothing has enough repeats, a change of this size is listed.
const NOTABLE: f64 = 0.1;

/// What two sides have in common, and what not.
#[derive(Debug)]
struct Comparison {
    /// Runs that do not count, and what the others say about themselves.
    remarks: Vec<String>,
    differences: Vec<String>,
    /// Names of subjects that only one side has.
    alone: Vec<String>,
    subjects: Vec<Subject>,
    /// The runs and cells that are not compared, with the reason.
    omissions: Vec<String>,
    /// The number of reports on each side.
    files: [usize; 2],
    errors: Option<ErrorRates>,
    /// True if the rounds of one run on each side are the repeats.
    by_round: bool,
}

impl Comparison {
    /// Also compares each operation that one of the `conditions` names.
    fn new(fit: Fit, conditions: &[Condition]) -> Result<Comparison, String> {
        let Fit { before, after, left_out, warnings, mut omissions, errors } = fit;
        let before = before.as_slice();
        let after = after.as_slice();

        let kind = |file: &Saved| file.json["benchmark"].as_str().unwrap_or_default().to_owned();
        let first = kind(&before[0]);
        if let Some(other) = before.iter().chain(after).map(kind).find(|kind| *kind != first) {
            return Err(format!("cannot compare a report of \"{first}\" with one of \"{other}\""));
        }
        let tree = before[0].tree();
        if let Some(other) = before.iter().chain(after).map(Saved::tree).find(|other| *other != tree) {
            return Err(format!("cannot compare a run on {tree} with one on {other}: repeat it on the same tree"));
        }

        let by_round = before.len() == 1 && after.len() == 1;
        let old_subjects = subjects(before, by_round);
        let mut new_subjects: BTreeMap<String, Metrics> = subjects(after, by_round).into_iter().collect();
        let mut alone = Vec::new();
        let mut both = Vec::new();
        for (name, before) in old_subjects {
            match new_subjects.remove(&name) {
                Some(after) => both.push(Subject { name, operation: None, before, after }),
                None => alone.push(format!("only before: {name}")),
            }
        }
        alone.extend(new_subjects.into_keys().map(|name| format!("only after: {name}")));
        if both.is_empty() {
            let why = omissions.last().map_or(String::new(), |why| format!(": {why}"));
            return Err(format!("the reports have no configuration in common{why}"));
        }

        for operation in BTreeSet::from_iter(conditions.iter().filter_map(|condition| condition.operation.as_deref())) {
            both.push(Subject::of_operation(operation, before, after));
        }
        omissions.extend(alone.iter().map(|name| format!("a cell was measured {name}")));
        let left_out = left_out.into_iter().map(|why| format!("LEFT OUT   {why}"));
        let warnings = warnings.into_iter().map(|warning| format!("WARNING    {warning}"));
        let remarks = left_out.chain(warnings).collect();
        let by_round = by_round && first == "disks";
        Ok(Comparison {
            remarks,
            differences: differences::differences(before, after),
            alone,
            subjects: both,
            omissions,
            files: [before.len(), after.len()],
            errors,
            by_round,
        })
    }

    fn gate(&self) -> Gate<'_> {
        Gate { subjects: &self.subjects, omissions: &self.omissions, files: self.files, errors: self.errors }
    }

    /// The comparison for people. With many metrics, only those that changed are listed.
    fn text(&self) -> String {
        let mut out: Vec<String> = self.remarks.iter().chain(&self.differences).chain(&self.alone).cloned().collect();
        if self.differences.is_empty() {
            out.push("same machine and settings on both sides".to_owned());
        }

        let mut lines = self.lines();
        let total = lines.len();
        // The number of metrics that can be tested for significance.
        let testable = lines.iter().filter(|(_, line)| line.change.interval.is_some()).count();
        let is_notable = |change: &Change| match change.interval {
            Some(_) => change.is_certain(),
            None => testable == 0 && (change.ratio - 1.0).abs() > NOTABLE,
        };
        let cells = self.subjects.iter().filter(|subject| subject.operation.is_none()).count();
        if cells != 1 {
            lines.retain(|(_, line)| is_notable(&line.change));
        }
        out.push(format!("\n{}", change_table(&lines)));

        if let Some(errors) = self.errors {
            out.push(format!("\nerrors: {}", errors.describe()));
        }
        if lines.len() < total {
            let others = total - lines.len();
            out.push(format!("\n{others} other metrics show no significant change; {}", significance_caveat(testable)));
        }
        if self.by_round {
            let caveat =
                "the rounds of one run are not independent, so two runs can differ without a real change: repeat both";
            out.push(caveat.to_owned());
        }

        out.iter().flat_map(|text| [text.trim_end(), "\n"]).collect()
    }

    /// Every metric that both sides have, with the name of its subject.
    fn lines(&self) -> Vec<(&str, Line<'_>)> {
        let mut lines = Vec::new();
        for subject in &self.subjects {
            for metric in Metric::COMPARED {
                if let Some(line) = subject.line(metric) {
                    lines.push((subject.name.as_str(), line));
                }
            }
        }
        lines
    }
}

fn change_table(lines: &[(&str, Line<'_>)]) -> Table {
    let mut table = Table::new().align_left(&[0, 1, 6]);
    table.row("", ["", "before", "after", "change", "95% CI"]);

    let mut previous_name = "";
    for (name, line) in lines {
        let (unit, decimals) = if line.metric == Metric::Ops { ("/s", 0) } else { (" us", 1) };
        let metric = format!("{}{unit}", line.metric);
        let median_of = |side: &Side| grouped(median(side.shown.clone()), decimals);
        let change = percent(line.change.ratio);
        let interval = match line.change.interval {
            Some((low, high)) => format!("{} to {}", percent(low), percent(high)),
            None => "-".to_owned(),
        };
        let verdict = match line.change.interval {
            None => "too few repeats",
            Some(_) if line.change.is_certain() => "changed",
            Some(_) => "not significant",
        };

        let label = if *name == previous_name { "" } else { name };
        table.row(label, [&metric, &median_of(line.before), &median_of(line.after), &change, &interval, verdict]);
        previous_name = name;
    }
    table
}

/// How far the significance tests of this number of metrics can be trusted.
fn significance_caveat(testable: usize) -> String {
    if testable == 0 {
        return "there are too few repeats to test for significance".to_owned();
    }
    // At 95 %, one of twenty intervals is wrong.
    format!("about {} of the {testable} with a confidence interval may be false positives", testable.div_ceil(20))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::disks::DisksReport;
    use crate::report::model::tests::{in_dir, measured};

    /// The verdict on two disks, of which the second now has this median and this slowest write.
    fn verdict(latencies: (f64, f64), change: fn(&mut DisksReport)) -> String {
        let run = |b| measured(&[in_dir("/a"), in_dir("/b")], &[("1x1", &[(100.0, 200.0), b])]);
        let before = run((200.0, 300.0));
        let mut after = run(latencies);
        change(&mut after);
        gate(vec![before], vec![after])
    }

    fn gate(before: Vec<DisksReport>, after: Vec<DisksReport>) -> String {
        let side = |name, reports: Vec<DisksReport>| {
            let saved = |(nth, report)| {
                let report = DisksReport { benchmark: "disks".into(), schema: 1, measurements: nth, ..report };
                (Path::new(name), Saved::parse(&serde_json::to_vec(&report).unwrap()).unwrap())
            };
            reports.into_iter().enumerate().map(saved).collect()
        };
        let comparison = Comparison::new(Fit::of(side("old", before), side("new", after)).unwrap(), &[]).unwrap();
        format!("{:?}", comparison.gate().check(&["p99 > 100%".parse().unwrap()]).unwrap())
    }

    #[test]
    fn one_old_run_with_a_stall_does_not_excuse_stalls_in_all_new_ones() {
        let runs = |p50_us, stalled| {
            let mut runs = vec![measured(&[in_dir("/a")], &[("1x1", &[(p50_us, 200.0)])]); 4];
            for report in runs.iter_mut().take(stalled) {
                report.tables[0].rows[0].metrics.corrected_p99_us = Some(5e5);
            }
            runs
        };
        assert_eq!(gate(runs(100.0, 1), runs(101.0, 1)), "Pass");
        let found = gate(runs(100.0, 1), runs(101.0, 4));
        assert!(found.contains("stalls changed the corrected p99"), "{found}");
    }

    #[test]
    fn the_maximum_in_a_report_of_an_earlier_version_does_not_excuse_stalls() {
        let [mut old, new] = [100e3, 250e3].map(|us| measured(&[in_dir("/a")], &[("1x1", &[(100.0, us)])]));
        old.tables[0].rows[0].metrics.corrected_p99_us = None;
        let found = gate(vec![old], vec![new]);
        assert!(found.contains("record the baseline again"), "{found}");
    }

    #[test]
    fn the_gate_passes_only_if_it_has_evaluated_every_cell() {
        let same = (201.0, 300.0);
        let no_p99 = |report: &mut DisksReport| report.tables[0].rows[1].metrics.p99_us = None;
        for (found, start) in [
            (verdict(same, |_| ()), "Pass"),
            (verdict((54_000.0, 60_000.0), no_p99), "Fail(\"p99 > 100% holds: at least +2"),
            (verdict((200.0, 250_000.0), |_| ()), "Fail(\"p99 > 100% holds: +"),
            (
                verdict(same, |report| report.tables[0].rows[1].metrics.corrected_p99_us = Some(5e5)),
                "Undecided(\"p99 > 100% in 1x1: /b: stalls changed",
            ),
            (verdict(same, no_p99), "Undecided(\"p99 > 100% in 1x1: /b: a run has no p99"),
            (
                verdict(same, |report| report.tables[0].rows.truncate(1)),
                "Undecided(\"a cell was measured only before: 1x1: /b",
            ),
            (
                verdict(same, |report| report.tables[0].rows[1].metrics.errors = 999),
                "Undecided(\"new has a failed measurement of /b",
            ),
        ] {
            assert!(found.starts_with(start), "{found}");
        }
    }
}
