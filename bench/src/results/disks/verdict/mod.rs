//! The verdict of a comparison of disks, from which its text, its page, its Markdown row and its picture follow.

mod answer;
pub(crate) mod best;
mod conclusion;
mod devices;
mod fitness;
mod recommendation;

#[cfg(test)]
pub(crate) mod tests;

pub(crate) use conclusion::Conclusion;

use super::{Advice, DisksReport, Row, Table};
use crate::numbers::{counted, listed, short, time};
use corral_measure::load::stalls::ENOUGH;
use corral_measure::statistics::once;
use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct DisksVerdict<'a> {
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
}

impl DisksVerdict<'_> {
    pub(crate) fn new(report: &DisksReport) -> DisksVerdict<'_> {
        let subject = subject(report);
        DisksVerdict {
            report,
            subject,
            conclusion: match report.parameters.objective {
                Some(objective) => answer::conclusion(report, objective),
                None => Conclusion::of(report, subject),
            },
            zoo_cfg: match (&report.advice, subject) {
                (Some(advice), _) if report.parameters.objective.is_some() => advice.zoo_cfg.clone(),
                (Some(advice), Some((table, _))) => zoo_cfg(report, advice, table),
                _ => Vec::new(),
            },
            remarks: subject.map_or(Vec::new(), |(table, row)| remarks(report, table, row)),
            failures: failures(report),
            risks: risks(report),
        }
    }
}

fn subject(report: &DisksReport) -> Option<(&Table, &Row)> {
    if report.why_no_advice.is_some() && report.parameters.objective.is_none() {
        return None;
    }

    let advised = report.advice.as_ref().map(|advice| advice.cell);
    report.deciding_tables().into_iter().find_map(|table| {
        let cell = advised.or(table.winner)?;
        Some((table, table.row(cell)?))
    })
}

fn risks(report: &DisksReport) -> Vec<String> {
    let mut risks = Vec::new();
    for dir_report in &report.dir_reports {
        if let Some(why) = &dir_report.why_volatile {
            risks.push(format!("nothing in {} is durable: {why}", dir_report.place()));
        }
    }
    risks.extend(report.environment.data_risks());

    // Hosts that are set up alike get one line.
    let mut hosts_by_risk = BTreeMap::<String, Vec<&str>>::new();
    for host in &report.hosts {
        for risk in host.environment.data_risks() {
            hosts_by_risk.entry(risk).or_default().push(&host.name);
        }
    }

    // A device's name does not tell which cells are affected, and their settings may add a risk.
    for risk in once(report.cells.iter().flat_map(|cell| &cell.risks)) {
        let affected = Vec::from_iter((0..report.cells.len()).filter(|cell| report.cells[*cell].risks.contains(risk)));
        if !hosts_by_risk.contains_key(risk) {
            risks.retain(|listed| listed != risk);
            risks.push(format!("with {}, {risk}", report.names().few(&affected)));
        }
    }

    risks.extend(hosts_by_risk.iter().map(|(risk, hosts)| format!("on {}, {risk}", hosts.join(", "))));
    risks
}

fn zoo_cfg(report: &DisksReport, advice: &Advice, main: &Table) -> Vec<String> {
    if report.choice_of_dirs(advice.cell).is_undecided() {
        return Vec::new();
    }

    let cell = &report.cells[advice.cell];
    let mut lines = advice.zoo_cfg.clone();
    if let Some(either) = advice.either() {
        lines.push(format!("# either {either}"));
    } else if !cell.is_default && report.choice_of_settings(advice.cell).is_undecided() {
        lines.push("# undecided: other settings may be better".to_owned());
    }

    if advice.zoo_cfg.is_empty() || report.sufficient_default(advice.cell).is_some() {
        let what = if advice.zoo_cfg.is_empty() { "nothing" } else { "no I/O mode" };
        lines.push(format!("# {what} to set: {} is the default", cell.picked.as_ref().unwrap_or(&cell.mode)));
    }

    if !advice.is_best_everywhere {
        lines.push(format!("# the best with {}; other loads have a different winner", main.title()));
    }
    lines
}

fn failures(report: &DisksReport) -> Vec<String> {
    let line = |why: &String| {
        let cells = report.failures.iter().filter(|failure| failure.why == *why);
        format!("could not measure {}: {why}", report.names().few(&once(cells.map(|failure| failure.cell))))
    };
    once(report.failures.iter().map(|failure| &failure.why)).into_iter().map(line).collect()
}

fn remarks(report: &DisksReport, table: &Table, row: &Row) -> Vec<(&'static str, String)> {
    let topics = [
        ("duration", Vec::from_iter(steady_advice(report, table, row))),
        ("stalls", stall_remarks(row)),
        ("floor", floor_remarks(report, row)),
    ];
    topics
        .into_iter()
        .filter(|(_, sentences)| !sentences.is_empty())
        .map(|(topic, sentences)| (topic, sentences.join(" ")))
        .collect()
}

fn stall_remarks(row: &Row) -> Vec<String> {
    let mut sentences = Vec::new();
    let origins: Vec<_> =
        row.metrics.stall_origins.iter().map(|(origin, count)| format!("{count} x {origin}")).collect();
    if !origins.is_empty() {
        sentences.push(format!("The longest stalls of each round, by origin: {}.", listed(&origins)));
    }

    if let Some(stalls) = row.metrics.p99_stalls
        && stalls < ENOUGH
    {
        let stalls = counted(stalls as usize, "separate stall", "separate stalls");
        sentences.push(format!("The p99 is based on only {stalls}, so it may differ in the next run."));
    }
    sentences
}

fn floor_remarks(report: &DisksReport, row: &Row) -> Vec<String> {
    let mut sentences = Vec::new();
    let floors: Vec<_> =
        report.floors.iter().map(|floor| format!("{} in {}", time(floor.p50_us), floor.dir.display())).collect();
    if !floors.is_empty() {
        sentences.push(format!("Without a server, the median durable append takes {}.", listed(&floors)));
    }

    if let Some(ratio) = row.to_floor {
        sentences.push(if ratio < 0.95 {
            "A write took less than the floor plus a TCP echo, so other programs must have disturbed those.".to_owned()
        } else {
            format!("A write takes {} times its lower bound, the floor plus a TCP echo.", short(ratio))
        });
    }
    sentences
}

/// What a run without `--steady` may have missed on the disk of `row`.
fn steady_advice(report: &DisksReport, table: &Table, row: &Row) -> Option<String> {
    let on_disk = table.rows.iter().filter(|other| report.cells[other.cell].shares_dirs(&report.cells[row.cell]));
    let seconds = short(on_disk.map(|row| row.metrics.seconds).sum::<Option<f64>>()?.ceil());
    report
        .time_series
        .is_empty()
        .then(|| format!("This disk was loaded for {seconds} s. To find rarer stalls and throttling, use --steady."))
}
