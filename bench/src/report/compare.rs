//! The text of a comparison of saved reports. Differences and omitted runs come before any result.

use super::table::Table;
use crate::numbers::grouped;
use crate::results::compare::Comparison;
use crate::results::compare::condition::Condition;
use crate::results::compare::gate::percent;
use crate::results::compare::subjects::{Line, Side};
use crate::results::condition::Metric;
use corral_measure::statistics::change::Change;
use corral_measure::statistics::median;

/// If nothing has enough repeats, a change of this size is listed.
const NOTABLE: f64 = 0.1;

impl Comparison {
    /// The comparison for people. With many metrics, only those that changed are listed.
    pub(crate) fn text(&self) -> String {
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
}

/// A line for each condition of a gate that has passed.
pub(crate) fn passed(conditions: &[Condition]) -> String {
    conditions.iter().map(|condition| format!("passed     {condition} does not hold\n")).collect()
}

fn change_table(lines: &[(&str, Line<'_>)]) -> Table {
    let mut table = Table::default();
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
