//! The one model of a comparison's result, from which its text, its HTML page, its Markdown row and its picture are rendered.
//!
//! **Invariants**: no I/O. A renderer only lays out this model and the numbers of the report, so no two of them can disagree.

pub(crate) mod best;
mod conclusion;
mod recommendation;
pub(crate) mod snapshots;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use conclusion::Conclusion;

use crate::commands::disks::plan::once;
use crate::commands::disks::{Advice, DirReport, DisksReport, Row, Table};
use corral_measure::load::stalls::ENOUGH;
use corral_measure::numbers::{counted, listed, short};
use std::collections::BTreeMap;

/// What a report of `disks` says.
#[derive(Debug)]
pub(crate) struct DisksModel<'a> {
    pub report: &'a DisksReport,
    /// The row that the conclusion is about, in the table that decides first.
    pub subject: Option<(&'a Table, &'a Row)>,
    pub conclusion: Conclusion,
    /// The recommended lines for `zoo.cfg`, with comments.
    pub zoo_cfg: Vec<String>,
    /// Further sentences about the subject, by topic.
    pub remarks: Vec<(&'static str, String)>,
    /// One line for each reason why cells failed.
    pub failures: Vec<String>,
    /// The warnings about data loss. No presentation omits or shortens them.
    pub risks: Vec<String>,
    pub warnings: Vec<String>,
}

impl DisksModel<'_> {
    /// `time` formats a latency in µs.
    pub(crate) fn new(report: &DisksReport, time: fn(f64) -> String) -> DisksModel<'_> {
        let advised = report.advice.as_ref().map(|advice| advice.cell);
        let mut tables = report.deciding_tables().into_iter().filter(|_| report.why_no_advice.is_none());
        let subject = tables.find_map(|table| Some((table, table.row(advised.or(table.winner)?)?)));
        DisksModel {
            report,
            subject,
            conclusion: Conclusion::of(report, subject, time),
            zoo_cfg: report
                .advice
                .as_ref()
                .zip(subject)
                .map_or(Vec::new(), |(advice, (table, _))| zoo_cfg(report, advice, table)),
            remarks: subject.map_or(Vec::new(), |(table, row)| remarks(report, table, row, time)),
            failures: failures(report),
            risks: risks(report),
            warnings: report.warnings.clone(),
        }
    }
}

fn risks(report: &DisksReport) -> Vec<String> {
    let volatile =
        |it: &DirReport| Some(format!("nothing in {} is durable: {}", it.dir.display(), it.why_volatile.as_ref()?));
    let mut risks: Vec<String> = report.dir_reports.iter().filter_map(volatile).collect();
    risks.extend(report.environment.data_risks());

    // Hosts that are set up alike get one line.
    let mut hosts_by_risk = BTreeMap::<String, Vec<&str>>::new();
    for host in &report.hosts {
        for risk in host.environment.data_risks() {
            hosts_by_risk.entry(risk).or_default().push(&host.name);
        }
    }

    // A device's name does not tell whether the recommendation is affected, and its settings may add a risk.
    for risk in report.advice.iter().flat_map(|advice| &report.cells[advice.cell].risks) {
        if !hosts_by_risk.contains_key(risk) {
            risks.retain(|listed| listed != risk);
            risks.push(format!("in the recommended configuration, {risk}"));
        }
    }

    risks.extend(hosts_by_risk.iter().map(|(risk, hosts)| format!("on {}, {risk}", hosts.join(", "))));
    risks
}

fn zoo_cfg(report: &DisksReport, advice: &Advice, main: &Table) -> Vec<String> {
    let cell = &report.cells[advice.cell];
    let is_default = advice.zoo_cfg.is_empty() || report.sufficient_default(advice.cell).is_some();
    let what = if advice.zoo_cfg.is_empty() { "nothing" } else { "no I/O mode" };
    let comments = [
        advice.either().map(|either| format!("either {either}")),
        is_default.then(|| format!("{what} to set: {} is the default", cell.picked.as_ref().unwrap_or(&cell.mode))),
        (!advice.is_best_everywhere)
            .then(|| format!("the best at {}; other loads have a different winner", main.title())),
    ];
    advice.zoo_cfg.iter().cloned().chain(comments.into_iter().flatten().map(|text| format!("# {text}"))).collect()
}

fn failures(report: &DisksReport) -> Vec<String> {
    let line = |why: &String| {
        let cells = report.failures.iter().filter(|failure| failure.why == *why);
        let cells = once(cells.map(|failure| report.full_name(failure.cell)));
        let cells = if cells.len() > 2 { format!("{} cells", cells.len()) } else { cells.join("; ") };
        format!("{cells}: {why}")
    };
    once(report.failures.iter().map(|failure| &failure.why)).into_iter().map(line).collect()
}

fn remarks(report: &DisksReport, table: &Table, row: &Row, time: fn(f64) -> String) -> Vec<(&'static str, String)> {
    let list = |items: Vec<String>| Some(listed(&items)).filter(|text| !text.is_empty());
    let steadiest = table.best_tail.and_then(|cell| Some((cell, table.row(cell)?.figures.corrected_p99_us?)));
    let steadiest =
        steadiest.map(|(cell, us)| format!("{} has the lowest corrected p99, {}.", report.full_name(cell), time(us)));
    let as_steady = Some(table.tail_as_good.len()).filter(|count| *count > 0 && steadiest.is_some());
    let as_steady =
        as_steady.map(|count| format!("It is not clearly better than {}.", counted(count, "other", "others")));
    let origins = list(row.figures.stall_origins.iter().map(|(origin, count)| format!("{count} x {origin}")).collect());
    let origins = origins.map(|origins| format!("The longest stalls of each round, by origin: {origins}."));
    let few = row.figures.p99_stalls.filter(|stalls| *stalls < ENOUGH).map(|stalls| {
        let stalls = counted(stalls as usize, "separate stall", "separate stalls");
        format!("The p99 is based on only {stalls}, so it may differ in the next run.")
    });
    let floors = list(report.floors.iter().map(|it| format!("{} in {}", time(it.p50_us), it.dir.display())).collect());
    let floors = floors.map(|floors| format!("Without a server, the median durable append takes {floors}."));
    let bound = row.to_floor.map(|ratio| match ratio {
        ..0.95 => {
            "A write took less than the floor plus a TCP echo, so other programs must have disturbed those.".to_owned()
        }
        _ => format!("A write takes {} times its lower bound, the floor plus a TCP echo.", short(ratio)),
    });
    let topics = [("Best tail", [steadiest, as_steady]), ("Stalls", [origins, few]), ("Floor", [floors, bound])];
    let joined =
        topics.map(|(topic, sentences)| (topic, sentences.into_iter().flatten().collect::<Vec<_>>().join(" ")));
    joined.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}
