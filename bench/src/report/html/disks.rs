//! The page of a comparison of disk configurations.
//!
//! The first comparison is the main one: it gives the verdict, the curves and the budget.
//!
//! **Invariant**: the page has at most [`CHARTED`] rows in a chart and about [`LISTED`] rows in all tables together,
//! so that it stays small. The fastest come first.
//!
//! **Not here**: drawing; what the result means ([`crate::report::model`]).

use super::axis::{Annotation, Axis};
use super::numbers::{SPACE, per_second, percentile, sentence, short, time};
use super::page::{KeyMetric, Lead, Page, Section};
use super::rows::{self, Rank, Row, Spread};
use super::table::{NONE, Table, number};
use super::{budget, curves, environment, matrix, rates, slow_writes, stalls, time_series};
use crate::commands::disks::analysis::modes;
use crate::commands::disks::plan::{Criterion, noise};
use crate::commands::disks::{self, CellMetrics, DirReport, DisksReport, NO_ROLLOVER, Phase, TimeSeries};
use crate::commands::load::events::Event;
use crate::report::model::{Conclusion, DisksModel, snapshots};
use corral_measure::numbers::{counted, grouped};
use corral_measure::statistics::percentiles::points;
use maud::{Markup, html};
use serde_json::Value;

const CHARTED: usize = 24;
const LISTED: usize = 1000;
/// Longer tables are closed at first.
const OPEN: usize = 12;
/// Most configurations with a picture of their own. The others are behind them in grey.
const PICTURES: usize = 6;

/// The page of a report.
pub(crate) fn page(disks: &DisksReport, json: &Value) -> Page {
    let model = DisksModel::new(disks, time);
    let comparisons: Vec<Comparison<'_>> =
        disks.deciding_tables().into_iter().map(|table| Comparison { disks, table }).collect();
    let main = comparisons.first();

    let mut sections: Vec<Option<Section>> =
        disks.time_series.iter().flat_map(|series| over_time(disks, series)).collect();
    sections.extend(comparisons.iter().map(Comparison::section).map(Some));
    let single = comparisons.iter().find(|other| other.table.closed() == Some((1, 1)));
    sections.extend([
        settings(&model),
        main.and_then(Comparison::budget),
        single.or(main).and_then(Comparison::matrix),
        main.and_then(Comparison::curves),
        main.and_then(Comparison::slowest_writes),
        throughput(&comparisons),
        super::hosts::section(disks),
        failures(disks),
        environment::findings(&disks.environment),
        Some(environment::section(&disks.environment, dir_reports(disks), json)),
    ]);

    let mut lead = lead(&model);
    lead.remarks.push(("Workload", format!("The results are for {}.", disks.parameters.writes_in_words())));
    lead.remarks.push(("Legend", legend(&model)));

    Page {
        origin: environment::origin("disks", &disks.environment),
        verdict: model.conclusion.recommendation.unwrap_or(model.conclusion.headline),
        lead,
        summary: Vec::new(),
        warnings: model.risks.iter().chain(&model.warnings).map(|warning| sentence(warning)).collect(),
        sections: sections.into_iter().flatten().collect(),
        command: disks.command.clone(),
    }
}

/// Explains the terms that the page uses.
fn legend(model: &DisksModel<'_>) -> String {
    let disks = model.report;
    let mut sentences = Vec::new();
    if disks.tables.iter().any(|table| table.closed().is_some()) {
        sentences.push("NxM is a load of N connections with M writes in flight on each".to_owned());
    }

    let modes = disks.cells.iter().flat_map(|cell| [Some(&cell.mode), cell.picked.as_ref()]).flatten();
    sentences.extend(disks.corral_modes());
    sentences.extend(modes::explained(modes.map(String::as_str)));

    sentences.push("The corrected p99 counts stalls by their duration".to_owned());
    if model.subject.is_some() {
        sentences.push(format!(
            "Ranges are {} confidence intervals. Those of ratios to the best are \
             family-wise: the level applies to all configurations together",
            percentile(20.0)
        ));
    }
    format!("{}.", sentences.join(". "))
}

/// The configurations under one load.
struct Comparison<'a> {
    disks: &'a DisksReport,
    table: &'a disks::Table,
}

impl Comparison<'_> {
    fn is_winner(&self, row: &disks::Row) -> bool {
        Some(row.cell) == self.table.winner
    }

    fn rank(&self, row: &disks::Row) -> Rank {
        Rank::Cell(self.table.standing(row.cell, &self.disks.cells))
    }

    /// The load in words.
    fn load(&self) -> String {
        let mut load = match self.table.closed() {
            Some((1, 1)) => "One write at a time".to_owned(),
            Some((connections, 1)) => format!("{connections} clients with one write at a time"),
            Some((connections, outstanding)) => format!("{connections} × {outstanding} writes at once"),
            None => format!("{} writes per second", self.table.rate().map_or(self.table.load.clone(), short)),
        };

        if self.table.nodes > 0 {
            load += &format!(", with {} nodes", grouped(self.table.nodes as f64, 0));
        }
        if let Some(noise) = noise::in_words(&self.table.noise) {
            load += &format!(", {noise}");
        }
        load
    }

    /// The tail metric by which the winner beat its fastest rival. `None` if speed decided.
    fn deciding_tail(&self) -> Option<Criterion> {
        let winner = self.table.row(self.table.winner?)?;
        let rival = self.disks.eligible(self.table).into_iter().find(|row| row.cell != winner.cell)?;
        if !self.table.longer_tail.contains(&rival.cell) {
            return None;
        }

        let rule = self.disks.rule(self.table);
        rule.gap(rival, winner).map(|gap| gap.criterion.max(rule.criterion))
    }

    fn section(&self) -> Section {
        let deciding = self.deciding_tail().unwrap_or(Criterion::Median);
        let mut charted: Vec<&disks::Row> = self.table.rows.iter().collect();
        if deciding != Criterion::Median {
            charted.sort_by_key(|row| (!self.is_winner(row), latency(row, deciding).map(|(_, us, _)| us as u64)));
        }
        charted.truncate(CHARTED);

        let (about, chart) = if self.table.compares_throughput() && deciding == Criterion::Median {
            self.throughput_chart(&charted)
        } else {
            self.latency_chart(&charted, deciding)
        };
        Section {
            heading: self.load(),
            about: html! { (about) @for text in snapshots::coverage(self.disks, self.table) { " " (text) } },
            chart,
            numbers: Some(self.metrics_table()),
            is_open: self.table.rows.len() <= OPEN,
        }
    }

    /// The explanation and the chart of the rows' throughput.
    fn throughput_chart(&self, charted: &[&disks::Row]) -> (Markup, Markup) {
        let mut rows = Vec::new();
        for row in charted {
            let mark = spread(row.metrics.ops_per_s, &row.rounds.ops_per_s);
            let text = format!("{} writes/s ({} to {})", short(mark.middle), short(mark.low), short(mark.high));
            rows.push(Row { name: self.disks.full_name(row.cell), rank: self.rank(row), text, marks: vec![mark] });
        }

        let about = html! {
            "Writes per second: median of " (self.rounds()) ", with a band from the lowest to the highest. "
            (self.pace())
            @if let Some(text) = self.disks.new_servers() { " Note that " (text) "." }
        };
        (about, rows::dots(&rows, &[], &Axis::linear(extremes(&rows)), per_second, None))
    }

    /// The explanation and the chart of the rows' latencies, with the `deciding` metric first.
    fn latency_chart(&self, charted: &[&disks::Row], deciding: Criterion) -> (Markup, Markup) {
        let secondary = if deciding == Criterion::Median { Criterion::P99 } else { Criterion::Median };
        let metrics = [deciding, secondary];
        let rows: Vec<_> = charted.iter().map(|row| self.latency_row(row, metrics)).collect();
        let latencies = metrics.into_iter().filter_map(|metric| latency(charted.first()?, metric));
        let names: Vec<&str> = latencies.map(|(name, ..)| name).collect();

        let floor = self.floor_line();
        let axis = Axis::log(extremes(&rows).chain(floor.as_ref().map(|floor| floor.value)));

        let about = html! {
            "Write latency over " (self.rounds()) ". The number is the " (names.first().unwrap_or(&"p50"))
            ", and the band spans its lowest to its highest value in a round. " (self.pace())
        };
        (about, rows::dots(&rows, &names, &axis, time, floor))
    }

    /// A row of the latency chart. Only its first mark shows the spread over the rounds.
    fn latency_row(&self, row: &disks::Row, metrics: [Criterion; 2]) -> Row<Vec<Spread>> {
        let mut marks = Vec::new();
        let mut texts = Vec::new();
        for (name, us, rounds) in metrics.into_iter().filter_map(|metric| latency(row, metric)) {
            if marks.is_empty() {
                let mark = spread(us, rounds);
                texts.push(format!("{name} {} ({} to {})", time(us), time(mark.low), time(mark.high)));
                marks.push(mark);
            } else {
                texts.push(format!("{name} {}", time(us)));
                marks.push(spread(us, &[]));
            }
        }
        Row { name: self.disks.full_name(row.cell), rank: self.rank(row), text: texts.join(", "), marks }
    }

    /// The lower bound for one write at a time in µs, with its label. `None` for other loads.
    fn floor_line(&self) -> Option<Annotation> {
        if self.table.closed() != Some((1, 1)) {
            return None;
        }

        // What is not durable needs no disk.
        let durable = self.disks.dir_reports.iter().filter(|dir_report| dir_report.why_volatile.is_none());
        let floors: Vec<f64> = durable.filter_map(floor).map(|(append, echo)| append + echo).collect();
        let name = if floors.len() > 1 { "lowest floor + echo" } else { "floor + echo" };
        let us = floors.into_iter().reduce(f64::min)?;
        Some(Annotation { value: us, label: format!("{name} {}", time(us)) })
    }

    /// The number and the length of the rounds in words.
    fn rounds(&self) -> String {
        let parameters = &self.disks.parameters;
        format!("{} of {}", counted(parameters.rounds, "round", "rounds"), parameters.duration_in_words())
    }

    fn pace(&self) -> &'static str {
        match self.table.closed() {
            Some(_) => "Closed loop: a client sends its next write when an earlier one is answered.",
            None => "Open loop: latency is measured from a write's scheduled time, even if it was sent late.",
        }
    }

    fn metrics_table(&self) -> Table {
        let with_interval = |us: Option<f64>, interval: Option<(f64, f64)>| {
            let ends = interval.map(|(low, high)| format!(" ({}–{})", grouped(low, 0), grouped(high, 0)));
            number(us, 0) + &ends.unwrap_or_default()
        };

        let row = |row: &disks::Row| {
            let stalls = |stalls: Option<u64>| number(stalls.map(|stalls| stalls as f64), 0);
            let metrics = &row.metrics;
            let cells = vec![
                self.disks.full_name(row.cell),
                number(Some(metrics.p50_us), 1),
                number(metrics.corrected_p99_us, 0),
                number(Some(metrics.ops_per_s), 0),
                self.table.versus_best(row, '–').unwrap_or_else(|| NONE.to_owned()),
                number(row.to_floor, 2),
                with_interval(metrics.p99_us, metrics.p99_interval_us),
                stalls(metrics.p99_stalls),
                with_interval(metrics.p99_9_us, metrics.p99_9_interval_us),
                stalls(metrics.p99_9_stalls),
                number(Some(metrics.max_us), 0),
            ];
            (self.is_winner(row), cells)
        };

        let with_unit = |name: &str, interval: fn(&CellMetrics) -> Option<(f64, f64)>| {
            let has_interval = self.table.rows.iter().any(|row| interval(&row.metrics).is_some());
            format!("{name} µs{}", if has_interval { " (95% CI)" } else { "" })
        };
        // What decides comes first, because the end of a wide table is out of sight.
        let head = [
            "configuration",
            "p50 µs",
            "corrected p99 µs",
            "writes/s",
            "vs best (95% CI)",
            "× floor",
            &with_unit("p99", |metrics| metrics.p99_interval_us),
            "stalls",
            &with_unit("p99.9", |metrics| metrics.p99_9_interval_us),
            "stalls",
            "max µs",
        ];

        let listed = LISTED / self.disks.tables.len();
        let left_out = match self.table.rows.len().saturating_sub(listed) {
            0 => String::new(),
            count => format!(" ({count} slowest omitted)"),
        };
        let is_short = self.table.rows.iter().any(|row| row.metrics.missed_rollover());
        let too_short = if is_short { format!(". {}", sentence(NO_ROLLOVER)) } else { String::new() };
        Table {
            caption: format!("{}{left_out}{too_short}", self.load()),
            head: head.map(str::to_owned).to_vec(),
            rows: self.table.rows.iter().take(listed).map(row).collect(),
        }
    }

    fn matrix(&self) -> Option<Section> {
        let item = |row: &disks::Row| {
            let cell = &self.disks.cells[row.cell];
            let logs = cell.log_dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(", ");
            let dirs = [("log in", logs), ("snapshots in", cell.data_dir.display().to_string())];
            let dirs = dirs.into_iter().map(|(name, dir)| (name.to_owned(), dir));
            let settings = cell.settings.iter().filter_map(|setting| setting.split_once('='));
            let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned()));
            matrix::Item {
                settings: dirs.chain(settings).collect(),
                latency_us: row.metrics.p50_us,
                is_best: self.is_winner(row),
            }
        };
        matrix::section(&self.load(), &self.table.rows.iter().take(LISTED).map(item).collect::<Vec<_>>())
    }

    /// The rows in the order of their pictures: the durable ones first, with the fastest peer among the first
    /// [`PICTURES`].
    fn pictured(&self) -> Vec<&disks::Row> {
        let is_volatile = |row: &&disks::Row| self.disks.cells[row.cell].why_not_durable.is_some();
        let (volatile, mut rows): (Vec<&disks::Row>, Vec<_>) = self.table.rows.iter().partition(is_volatile);
        if let Some(peer) =
            rows.iter().position(|row| !self.disks.cells[row.cell].is_corral).filter(|at| *at >= PICTURES)
        {
            let peer = rows.remove(peer);
            rows.insert(PICTURES - 1, peer);
        }

        rows.extend(volatile);
        rows.truncate(CHARTED);
        rows
    }

    fn curves(&self) -> Option<Section> {
        let others = if self.table.rows.len() > 1 { " The other configurations are grey." } else { "" };
        let about = html! {
            "The fraction of writes that took at most this time." (others) " A curve ends where fewer than \
                ten writes were slower."
        };

        let curve = |row: &disks::Row| curves::Curve {
            name: self.disks.full_name(row.cell),
            is_main: self.is_winner(row),
            points: points(&row.metrics.percentiles_us),
        };
        curves::section("Tail latency", about, self.pictured().into_iter().map(curve).collect(), PICTURES)
    }

    fn budget(&self) -> Option<Section> {
        let rows = self.table.rows.iter().take(CHARTED).filter(|row| !row.metrics.budget.is_empty());
        let bar = |row: &disks::Row| budget::Bar {
            name: self.disks.full_name(row.cell),
            rank: self.rank(row),
            parts: row.metrics.budget.clone(),
        };
        let bars: Vec<_> = rows.map(bar).collect();

        let several = self.disks.dir_reports.len() > 1;
        let floor = |dir_report: &DirReport| {
            let name = if several { format!("floor of {}", dir_report.dir.display()) } else { "floor".to_owned() };
            // The bars are means.
            let mean_us = dir_report.floor.as_ref().and_then(|floor| floor.mean_us);
            let (append_us, echo_us) = floor(dir_report)?;
            Some(budget::Floor { name, append_us: mean_us.unwrap_or(append_us), echo_us })
        };
        budget::section(&bars, &self.disks.dir_reports.iter().filter_map(floor).collect::<Vec<_>>())
    }

    fn slowest_writes(&self) -> Option<Section> {
        let best = self.table.rows.iter().find(|row| self.is_winner(row))?;
        let whose = format!("{}, with {}. ", self.load(), self.disks.full_name(best.cell));
        slow_writes::section(&whose, &best.metrics.slowest_writes)
    }
}

fn spread(middle: f64, rounds: &[f64]) -> Spread {
    Spread {
        middle,
        low: rounds.iter().copied().fold(middle, f64::min),
        high: rounds.iter().copied().fold(middle, f64::max),
    }
}

/// The values that the axis of these rows must cover.
fn extremes(rows: &[Row<Vec<Spread>>]) -> impl Iterator<Item = f64> {
    rows.iter().flat_map(|row| &row.marks).flat_map(|mark| [mark.low, mark.high])
}

/// A metric of a row: its name, its value in µs, and its value in each round.
fn latency(row: &disks::Row, metric: Criterion) -> Option<(&'static str, f64, &[f64])> {
    let disks::Row { metrics, rounds, .. } = row;
    Some(match (metric, metrics.corrected_p99_us) {
        (Criterion::Median, _) => ("p50", metrics.p50_us, &rounds.p50_us),
        (Criterion::Mean, _) => ("corrected mean", metrics.corrected_mean_us?, &rounds.corrected_mean_us),
        (Criterion::P99, Some(us)) => ("corrected p99", us, &rounds.corrected_p99_us),
        // Reports of earlier versions have no corrected latencies.
        (Criterion::P99, None) => ("p99", metrics.p99_us?, &[]),
    })
}

/// How a configuration did over time, with its stalls.
fn over_time(disks: &DisksReport, series: &TimeSeries) -> [Option<Section>; 2] {
    let name = disks.full_name(series.cell);
    let change = |pair: &[Phase]| {
        let ratio = pair[0].ops_per_s / pair[1].ops_per_s.max(0.1);
        let (times, how) = if ratio >= 1.0 { (ratio, "slower") } else { (1.0 / ratio.max(1e-9), "faster") };
        Event { at_s: pair[1].from_s, server: String::new(), what: format!("{} × {how}", short(times)) }
    };
    let changes: Vec<Event> = series.phases.windows(2).map(change).collect();

    let about = format!("{} Load: {}.", sentence(&series.summary), series.load);
    let chart = time_series::section(&format!("{name} over time"), about, &series.intervals, &changes);
    [chart, stalls::section(&format!("{name}. "), &series.longest_stalls)]
}

/// The metrics and the sentences below the headline.
fn lead(model: &DisksModel<'_>) -> Lead {
    let Conclusion { recommendation, headline, caveats, details } = &model.conclusion;
    let summary = if recommendation.is_some() { format!("{headline}.") } else { String::new() };
    let remarks = [("Summary", summary), ("Caveat", caveats.join(" ")), ("Result", details.join(" "))];
    let remarks = remarks.into_iter().filter(|(_, text)| !text.is_empty()).chain(model.remarks.clone()).collect();
    let Some((_, disks::Row { cell, metrics, .. })) = model.subject else {
        return Lead { metrics: Vec::new(), remarks };
    };

    let mut times = vec![
        ("Median write".to_owned(), Some(metrics.p50_us), metrics.p50_interval_us),
        (format!("{} within", percentile(100.0)), metrics.p99_us, metrics.p99_interval_us),
        (format!("{} within", percentile(1e3)), metrics.p99_9_us, metrics.p99_9_interval_us),
    ];
    if metrics.p99_9_us.is_none() {
        times.push(("Slowest write".to_owned(), Some(metrics.max_us), None));
    }
    let times = times.into_iter().filter_map(|(name, us, interval)| {
        let caption = interval.map(|(low, high)| format!("{} to {}", time(low), time(high)));
        Some(KeyMetric { name, value: time(us?), caption: caption.unwrap_or_default() })
    });

    let dir_report =
        model.report.dir_reports.iter().find(|report| model.report.cells[*cell].log_dirs == [report.dir.as_path()]);
    let floor = dir_report.and_then(floor).map(|(append, _)| KeyMetric {
        name: "The disk alone".to_owned(),
        value: time(append),
        caption: format!("4{SPACE}KiB, durable"),
    });
    Lead { metrics: times.chain(floor).collect(), remarks }
}

/// The floor of a directory: the durable append and the TCP echo, in µs.
fn floor(dir_report: &DirReport) -> Option<(f64, f64)> {
    Some((dir_report.floor.as_ref()?.p50_us, dir_report.echo_p50_us?))
}

/// What goes into `zoo.cfg`.
fn settings(model: &DisksModel<'_>) -> Option<Section> {
    if model.zoo_cfg.is_empty() {
        return None;
    }

    Some(Section {
        heading: if model.report.has_choice() { "Recommended settings" } else { "Settings" }.into(),
        about: html! { "These lines are for zoo.cfg." },
        chart: html! { pre tabindex="0" { code { (model.zoo_cfg.join("\n")) } } },
        numbers: None,
        is_open: false,
    })
}

/// Latency over throughput, if the same configurations were measured under several loads. Open and closed loops have
/// different latencies, so only one of the two is there: that of the first load.
fn throughput(comparisons: &[Comparison<'_>]) -> Option<Section> {
    let main = comparisons.first()?;
    let scenario =
        |other: &Comparison<'_>| (other.table.nodes, other.table.noise.clone(), other.table.closed().is_some());
    let same_scenario = || comparisons.iter().filter(|other| scenario(other) == scenario(main));

    let curve = |row: &disks::Row| {
        let point = |other: &Comparison<'_>| {
            let found = other.table.rows.iter().find(|candidate| candidate.cell == row.cell)?;
            let CellMetrics { ops_per_s, p50_us, p99_us, .. } = found.metrics;
            Some(rates::Point { load: other.table.load.clone(), ops_per_s, p50_us, p99_us })
        };
        rates::Curve {
            name: main.disks.full_name(row.cell),
            is_main: main.is_winner(row),
            points: same_scenario().filter_map(point).collect(),
        }
    };
    rates::section(main.pictured().into_iter().take(PICTURES).map(curve).collect(), None)
}

fn failures(disks: &DisksReport) -> Option<Section> {
    if disks.failures.is_empty() {
        return None;
    }

    let failures = disks.failures.iter().take(LISTED);
    let lines: Vec<_> = failures.map(|failure| (disks.full_name(failure.cell), failure.why.clone())).collect();
    Some(Section {
        heading: "Failed".into(),
        about: html! {},
        chart: environment::list(&lines),
        numbers: None,
        is_open: false,
    })
}

fn dir_reports(disks: &DisksReport) -> Vec<(String, String)> {
    let mut lines: Vec<_> = disks.dir_reports.iter().map(directory_line).collect();
    if !disks.load_average.is_empty() {
        lines.push(("Load average".to_owned(), format!("{} before the run", disks.load_average)));
    }
    if let Some(percent) = disks.cpu_busy_percent {
        lines.push(("CPU utilization".to_owned(), format!("{percent} % before the run")));
    }
    lines
}

fn directory_line(dir_report: &DirReport) -> (String, String) {
    let storage = dir_report.file_system.as_ref().map(|system| format!("{} on {}", system.kind, system.device));
    let device = dir_report.block_device.as_ref().map(|device| {
        let fua = device.passes_fua().map(|fua| if fua { "with FUA" } else { "without FUA" }.to_owned());
        let cache = device.disks().into_iter().filter_map(|disk| disk.write_cache.as_deref()).min();
        let cache = cache.map(|cache| format!("write cache: {cache}"));
        [device.model.clone(), device.driver.clone(), cache, fua].into_iter().flatten().collect::<Vec<_>>().join(", ")
    });
    let floor = dir_report.floor.as_ref().map(|floor| format!("floor {} with {}", time(floor.p50_us), floor.mode));
    let text = [storage, device, floor].into_iter().flatten().collect::<Vec<_>>().join("; ");

    // Elsewhere, nobody knows what a relative path stood for.
    let dir = match &dir_report.file_system {
        Some(system) => system.dir.clone(),
        None => dir_report.dir.display().to_string(),
    };
    (format!("Directory {dir}"), text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::model::tests::{in_dir, measured};

    #[test]
    fn the_main_chart_leads_with_the_winner_and_the_metric_that_decided() {
        for (stall_us, expected) in [(250_000.0, "/b: corrected p99 1.04"), (500.0, "/a: p50 416")] {
            let report = measured(&[in_dir("/a"), in_dir("/b")], &[("1x1", &[(400.0, stall_us), (1_000.0, 2_000.0)])]);
            let chart = Comparison { disks: &report, table: &report.tables[0] }.section().chart.into_string();
            let first_row = chart.split("<title>").nth(1).unwrap();
            assert!(first_row.starts_with(expected), "{first_row}");
        }
    }
}
