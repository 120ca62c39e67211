//! `corral-bench compare`: says what changed between two reports of `load` or of `disks`, or between two groups of
//! them.
//!
//! ```text
//! files ─ saved ─ fitness ─┬─ differences   of the machines and the settings
//!                          └─ subjects ─ change ─ table, conditions
//! ```
//!
//! **Invariants**: differences in the machines or the settings, and runs that are left out, are listed before any
//! result. A condition holds only for a statistically significant change.
//!
//! **Not here**: comparing configurations within one run (`disks` does that).

mod condition;
mod differences;
mod fitness;
mod subjects;
mod workloads;

use crate::cli::numbers::grouped;
use crate::cli::output::{cannot_write, create, overwrite, print, print_stderr};
use crate::cli::table::Table;
use crate::report::saved::Saved;
use crate::statistics::change::Change;
use crate::statistics::median;
use condition::{Condition, Metric};
use fitness::Fit;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use subjects::{Metrics, Side, subjects};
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
                  > 10%' or 'ops < -5%'. It holds only if the change is also statistically significant. With too \
                  few repeats, it cannot be evaluated.\n\n\
                  Exit codes: 0 if no condition holds, 1 if one holds, 2 for invalid files or options."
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

    /// Compare two servers on several workloads instead: group the reports of `load` by workload, draw their throughput into
    /// this file, and print a Markdown table
    #[arg(long, value_name = "FILE", conflicts_with = "fail_if")]
    pub svg: Option<PathBuf>,

    /// With --svg: the names of the two servers [default: before,after]
    #[arg(long, value_name = "NAME,NAME", requires = "svg")]
    pub names: Option<String>,
}

/// Compares the files and prints the result. The outer error is bad input, and the inner one a condition that holds.
pub(crate) fn run(options: &CompareOptions) -> Result<Result<(), String>, String> {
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
        return by_workload(options, svg, &fit);
    }
    let comparison = Comparison::new(fit)?;
    if let Some(unknown) = options.fail_if.iter().find(|it| comparison.changes(it.metric).next().is_none()) {
        return Err(format!("\"{unknown}\" cannot be checked: the reports do not have {} in common", unknown.metric));
    }
    if let Err(why) = print(&comparison.text()) {
        return Ok(Err(why));
    }
    let met = options.fail_if.iter().filter_map(|condition| {
        let met = comparison.changes(condition.metric).filter(|(_, change)| condition.holds(change));
        let met: Vec<String> = met.map(|(name, change)| format!("{}{name}", percent(change.ratio))).collect();
        (!met.is_empty()).then(|| format!("{condition} holds: {}", met.join(", ")))
    });
    let met: Vec<String> = met.collect();
    if !met.is_empty() {
        return Ok(Err(met.join("; ")));
    }
    let is_decided = |condition: &&Condition| comparison.changes(condition.metric).any(|(_, it)| it.interval.is_some());
    if let Some(undecided) = options.fail_if.iter().find(|condition| !is_decided(condition)) {
        return Err(format!("\"{undecided}\" cannot be decided: it needs at least four repeats on each side"));
    }
    Ok(Ok(()))
}

/// Writes the chart to `svg`, and prints the table.
fn by_workload(options: &CompareOptions, svg: &Path, fit: &Fit) -> Result<Result<(), String>, String> {
    let names: Vec<&str> = options.names.as_deref().unwrap_or("before,after").split(',').collect();
    let names = names.try_into().map_err(|_| "--names needs two names, such as ZooKeeper,Corral")?;
    if svg.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case("svg")) {
        return Err(format!("--svg would overwrite {}; name a file that ends in .svg", svg.display()));
    }
    fit.left_out.iter().for_each(|why| print_stderr(&format!("skipped: {why}")));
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

/// A metric of a subject on both sides.
#[derive(Debug)]
struct Line {
    metric: Metric,
    before: Side,
    after: Side,
    change: Change,
}

/// The metrics that both sides have.
fn lines(before: Metrics, mut after: Metrics) -> Vec<Line> {
    let line = |(metric, before): (Metric, Side)| {
        let after = after.remove(&metric)?;
        Some(Line { metric, change: Change::between(&before.repeats, &after.repeats)?, before, after })
    };
    before.into_iter().filter_map(line).collect()
}

/// A change such as `+8.6 %`.
fn percent(ratio: f64) -> String {
    format!("{:+.1} %", (ratio - 1.0) * 100.0)
}

/// What two sides have in common, and what not.
#[derive(Debug)]
struct Comparison {
    /// Runs that do not count, and what the others say about themselves.
    remarks: Vec<String>,
    differences: Vec<String>,
    /// Names of subjects that only one side has.
    alone: Vec<String>,
    subjects: Vec<(String, Vec<Line>)>,
    /// True if the rounds of one run on each side are the repeats.
    by_round: bool,
}

impl Comparison {
    fn new(fit: Fit) -> Result<Comparison, String> {
        let Fit { before, after, left_out, warnings } = fit;
        let (before, after) = (before.as_slice(), after.as_slice());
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
        let was = subjects(before, by_round);
        let mut is: BTreeMap<String, Metrics> = subjects(after, by_round).into_iter().collect();
        let (mut alone, mut both) = (Vec::new(), Vec::new());
        for (name, before) in was {
            match is.remove(&name) {
                Some(after) => both.push((name, lines(before, after))),
                None => alone.push(format!("only before: {name}")),
            }
        }
        alone.extend(is.into_keys().map(|name| format!("only after: {name}")));
        if both.is_empty() {
            return Err("the reports have no configuration in common".into());
        }
        let left_out = left_out.into_iter().map(|why| format!("LEFT OUT   {why}"));
        let warnings = warnings.into_iter().map(|warning| format!("WARNING    {warning}"));
        let remarks = left_out.chain(warnings).collect();
        let by_round = by_round && first == "disks";
        Ok(Comparison {
            remarks,
            differences: differences::differences(before, after),
            alone,
            subjects: both,
            by_round,
        })
    }

    /// The changes of one metric, with the names of their subjects for a sentence.
    fn changes(&self, metric: Metric) -> impl Iterator<Item = (String, Change)> {
        let of = |name: &str| if name.is_empty() { String::new() } else { format!(" in {name}") };
        self.subjects.iter().flat_map(move |(name, lines)| {
            lines.iter().filter(move |line| line.metric == metric).map(move |line| (of(name), line.change))
        })
    }

    /// The comparison for people. With many figures, only those that changed are listed.
    fn text(&self) -> String {
        let mut out = String::new();
        let mut line = |text: &str| writeln!(out, "{}", text.trim_end()).expect("a string grows");
        self.remarks.iter().chain(&self.differences).chain(&self.alone).for_each(|text| line(text));
        if self.differences.is_empty() {
            line("same machine and settings on both sides");
        }
        let all = || self.subjects.iter().flat_map(|(name, lines)| lines.iter().map(move |it| (name.as_str(), it)));
        // The number of figures that can be told from chance.
        let known = all().filter(|(_, it)| it.change.interval.is_some()).count();
        let is_notable = |change: &Change| match change.interval {
            Some(_) => change.is_certain(),
            None => known == 0 && (change.ratio - 1.0).abs() > NOTABLE,
        };
        let is_listed = |it: &Line| self.subjects.len() == 1 || is_notable(&it.change);
        let listed: Vec<(&str, &Line)> = all().filter(|(_, it)| is_listed(it)).collect();
        let mut table = Table::new().align_left(&[0, 1, 6]);
        table.row("", ["", "before", "after", "change", "95% CI"]);
        let mut above = "";
        for (name, it) in &listed {
            let (unit, decimals) = if it.metric == Metric::Ops { ("/s", 0) } else { (" us", 1) };
            let middle = |side: &Side| grouped(median(side.shown.clone()), decimals);
            let interval = it.change.interval.map(|(low, high)| format!("{} to {}", percent(low), percent(high)));
            let word = match it.change.interval {
                None => "too few repeats",
                Some(_) if it.change.is_certain() => "changed",
                Some(_) => "not significant",
            };
            let (metric, change) = (format!("{}{unit}", it.metric), percent(it.change.ratio));
            let cells =
                [&metric, &middle(&it.before), &middle(&it.after), &change, interval.as_deref().unwrap_or("-"), word];
            table.row(if *name == above { "" } else { name }, cells);
            above = name;
        }
        line(&format!("\n{table}"));
        let count = all().count();
        if listed.len() < count {
            let others = count - listed.len();
            // At 95 %, one of twenty intervals is wrong.
            let chance = match known {
                0 => "there are too few repeats to test for significance".to_owned(),
                known => {
                    format!(
                        "about {} of the {known} with a confidence interval may be false positives",
                        known.div_ceil(20)
                    )
                }
            };
            line(&format!("\n{others} other metrics show no significant change; {chance}"));
        }
        if self.by_round {
            line(
                "the rounds of one run are not independent, so two runs can differ without a real change: repeat both",
            );
        }
        out
    }
}

/// Whether the gate passes.
#[cfg(test)]
pub(crate) fn passes(condition: &str, before: Saved, after: Saved) -> bool {
    let (condition, name): (Condition, _) = (condition.parse().unwrap(), Path::new(""));
    Fit::of(vec![(name, before)], vec![(name, after)]).and_then(Comparison::new).is_ok_and(|it| {
        let changes = || it.changes(condition.metric).map(|(_, change)| change);
        changes().all(|it| !condition.holds(&it)) && changes().any(|it| it.interval.is_some())
    })
}
