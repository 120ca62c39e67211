//! The report of a comparison of disks.
//!
//! **Invariant**: the first screen has every risk of data loss, and the rows that the verdict is about.

use super::document::{Document, Facts, Section, fact};
use super::modes;
use super::sections::ranking::Ranking;
use super::sections::{environment, hosts, slow_writes, stalls, time_series};
use super::table::{Table, duration, number};
use crate::numbers::{counted, factor, short};
use crate::results::disks::headroom::{Headroom, Objective};
use crate::results::disks::metrics::NO_ROLLOVER;
use crate::results::disks::names::Names;
use crate::results::disks::plan::block_size;
use crate::results::disks::ranking::{CellReport, Standing};
use crate::results::disks::report::DisksReport;
use crate::results::disks::steady::{TimeSeries, clock};
use crate::results::disks::verdict::{Conclusion, DisksVerdict};
use crate::results::disks::{self, Phase, Row};
use crate::results::factors::Columns;
use crate::results::load::events::Event;
use corral_measure::statistics::once;

/// The limits of the first screen. Its first load has more rows than the others.
const LOADS_MAX: usize = 4;
const FIRST_ROWS: usize = 6;
const OBJECTIVE_ROWS: usize = 24;
const OTHER_ROWS: usize = 2;
const WARNINGS_MAX: usize = 4;

impl DisksReport {
    pub(crate) fn document<'a>(&'a self) -> Document {
        let DisksVerdict { subject, conclusion, zoo_cfg, remarks, failures, risks, .. } = DisksVerdict::new(self);
        let Conclusion { recommendation, headline, caveats, details } = conclusion;
        let reason = Vec::from_iter(recommendation.is_some().then(|| format!("{headline}.")));

        let rankings: Vec<_> = self.deciding_tables().into_iter().map(|table| Ranking { disks: self, table }).collect();
        let main = rankings.first().copied();
        let objective = self.parameters.objective;
        let rows = |(nth, ranking): (usize, &Ranking<'a>)| {
            let count = match nth {
                _ if ranking.table.rows.iter().any(|row| row.objective.is_some()) => OBJECTIVE_ROWS,
                0 => FIRST_ROWS,
                _ => OTHER_ROWS,
            };
            (ranking.table, ranking.main_rows(count))
        };
        let table = ranking_table(
            self.names(),
            objective,
            &Vec::from_iter(rankings.iter().take(LOADS_MAX).enumerate().map(rows)),
        );
        let chart =
            if objective.is_some() { main.and_then(Ranking::headroom) } else { main.and_then(Ranking::distribution) };

        let (warnings, mut notes) = self.warnings.split(|concern| self.is_minor(concern));
        let mut warnings = [failures, warnings].concat();
        if warnings.len() > WARNINGS_MAX + 1 {
            let more = warnings.len() - WARNINGS_MAX;
            notes
                .extend(warnings.splice(WARNINGS_MAX.., [format!("and {more} more, in the notes of the full report")]));
        }
        let notes =
            notes.iter().map(|note| fact("WARNING", note)).chain(remarks.iter().map(|(topic, text)| fact(topic, text)));

        let mut sections: Vec<_> = self.time_series.iter().flat_map(|series| over_time(self, series)).collect();
        sections.extend(rankings.iter().map(|ranking| ranking.section()));
        sections.extend([
            main.and_then(Ranking::budget),
            subject.and_then(|(_, row)| {
                slow_writes::section(
                    &format!("The slowest writes of {}", self.full_name(row.cell)),
                    &row.metrics.slowest_writes,
                )
            }),
            main.and_then(Ranking::rates),
            hosts::section(self),
            Section::of_facts("Notes", notes.collect()),
            Section::of_facts("Method and terms", self.method()),
        ]);
        let directories = self.dir_reports.iter().map(|report| fact("directory", report.line())).collect();
        sections.extend(environment::sections(&self.environment, directories, self));

        let facts = zoo_cfg.iter().map(|line| fact("zoo.cfg", line)).collect();
        Document {
            origin: environment::origin("disks", &self.environment),
            headline: recommendation.unwrap_or(headline),
            lead: [reason, details, caveats].concat().join(" "),
            summary: Section { chart: chart.unwrap_or_default(), table, facts, ..Section::default() },
            warnings: [risks, warnings].concat(),
            sections: sections.into_iter().flatten().collect(),
            command: self.command.clone(),
        }
    }

    fn method(&self) -> Facts {
        let parameters = &self.parameters;
        let rounds = format!("{} of {}", counted(parameters.rounds, "round", "rounds"), parameters.duration_in_words());
        let mut facts = vec![
            fact("workload", format!("{}; {rounds}; seed {}", parameters.writes_in_words(), parameters.seed)),
            fact("load", "16 clients × 64 means that each of 16 connections keeps 64 writes in flight"),
            fact("tail", "the tail latency is the corrected p99, in which a stall counts by its duration"),
            fact("ratio", "the paired ratio to the best is taken within rounds; ranges are 95 % confidence intervals"),
        ];

        let modes = self.cells.iter().flat_map(|cell| [Some(&cell.mode), cell.picked.as_ref()]).flatten();
        facts.extend(
            modes::explained(modes.map(String::as_str))
                .into_iter()
                .chain(self.corral_modes())
                .map(|text| fact("modes", text)),
        );
        if self.time_series.is_empty()
            && let Some(options) = self.options_for_p99_9().or(self.longer_run())
        {
            facts.push(fact("precision", format!("some percentiles are missing or rest on few stalls: try {options}")));
        }
        if self.tables.iter().flat_map(|table| &table.rows).any(|row| row.metrics.missed_rollover()) {
            facts.push(fact("rollover", NO_ROLLOVER));
        }
        facts.extend(self.new_servers().map(|text| fact("writes/s", text)));
        facts
    }
}

/// The main table, with some rows of each of these loads.
pub(crate) fn ranking_table(
    names: Names<'_>,
    objective: Option<Objective>,
    loads: &[(&disks::Table, Vec<&Row>)],
) -> Table {
    let Columns { head, rows: factors } = names.columns();
    let block_sizes = once(names.cells.iter().filter(|cell| cell.is_corral).map(|cell| block_size(&cell.settings)));

    let mut out = Table::default();
    let tail = if objective.is_some() { "p99" } else { "tail latency" };
    let results = ["median", tail, "throughput", "result", "highest rate", "headroom", "log per write"];
    out.row("load", head.iter().map(String::as_str).chain(results));
    for (load, rows) in loads {
        for (nth, row @ Row { cell, metrics, .. }) in rows.iter().enumerate() {
            let [median, tail] = [Some(metrics.p50_us), metrics.corrected_p99_us.or(metrics.p99_us)].map(duration);
            let rate = format!("{}/s", short(metrics.ops_per_s));
            let words = |(result, objective): (&Headroom, _)| {
                result.in_words(objective).unwrap_or(["none".to_owned(), String::new()])
            };
            let [highest, headroom] = row.objective.as_ref().zip(objective).map(words).unwrap_or_default();
            let log_bytes = match metrics.log_bytes_per_op {
                Some(bytes) if block_sizes.len() > 1 => format!("{} B", short(bytes)),
                _ => String::new(),
            };
            let values = [median, tail, rate, result(load, row, names.cells), highest, headroom, log_bytes];
            out.row(&if nth == 0 { load.title() } else { String::new() }, factors[*cell].iter().chain(&values));
        }
    }
    out
}

/// What the main table says of a row.
pub(crate) fn result(load: &disks::Table, row: &Row, cells: &[CellReport]) -> String {
    let fits = row.objective.as_ref().map(|result| result.fits);
    match (load.mark(row.cell, cells), fits, load.winner.and_then(|winner| load.row(winner))) {
        (mark @ Standing::NotDurable, ..) => mark.in_words().to_owned(),
        (_, Some(Some(false)), _) => "fails".to_owned(),
        (_, Some(fits), _) => {
            let is_pass = fits.is_some() && load.limit.is_none();
            let cell = &cells[row.cell];
            let caveat = match cell.why_excluded {
                _ if !cell.risks.is_empty() => "; can lose writes",
                Some(_) => "; ruled out",
                None => "",
            };
            format!("{}{caveat}", if is_pass { "passes" } else { "undecided" })
        }
        (Standing::Other, _, Some(best)) => match load.slowdown(row, best) {
            ratio if ratio < 1.005 => "slower in most rounds".to_owned(),
            ratio if load.compares_throughput() => format!("{} % of the throughput", short(100.0 / ratio)),
            ratio => format!("{} times as slow", factor(ratio)),
        },
        (mark, ..) => mark.in_words().to_owned(),
    }
}

/// How a configuration did over time, with its stalls.
fn over_time(disks: &DisksReport, series: &TimeSeries) -> [Option<Section>; 3] {
    let name = disks.full_name(series.cell);
    let change = |pair: &[Phase]| {
        let ratio = pair[0].ops_per_s / pair[1].ops_per_s.max(0.1);
        let (times, how) = if ratio >= 1.0 { (ratio, "slower") } else { (1.0 / ratio.max(1e-9), "faster") };
        Event { at_s: pair[1].from_s, server: String::new(), what: format!("{} × {how}", short(times)) }
    };
    let changes: Vec<Event> = series.phases.windows(2).map(change).collect();

    let mut table = Table::new(&["from", "until", "median", "p99", "max", "writes/s", "GiB before", "origin"]);
    for phase in &series.phases {
        let [p50, p99, max] = [phase.p50_us, phase.p99_us, phase.max_us].map(duration);
        let origin = phase.origin.map_or(String::new(), |origin| origin.to_string());
        table.row(
            &clock(phase.from_s),
            [clock(phase.until_s), p50, p99, max, number(phase.ops_per_s, 0), number(phase.written_gib, 1), origin],
        );
    }
    [
        time_series::section(&format!("{name} over time"), series.summary.clone(), &series.intervals, &changes),
        Section::of_table(&format!("The phases of {name} at {}", series.load), table),
        stalls::section(&format!("The longest stalls of {name}"), &series.longest_stalls),
    ]
}
