//! The page of a comparison of disk configurations.
//!
//! The first comparison is the main one: it gives the verdict, the curves and the budget.
//!
//! **Invariant**: the page has at most [`CHARTED`] rows in a chart and about [`LISTED`] rows in all tables together,
//! so that it stays small. The fastest come first.
//!
//! **Not here**: drawing; what the result means ([`crate::report::model`]).

use super::axis::Axis;
use super::numbers::{SPACE, per_second, percentile, sentence, short, time};
use super::page::{KeyFigure, Lead, Page, Section};
use super::rows::{self, Rank, Row, Spread};
use super::table::{NONE, Table, number};
use super::{budget, curves, environment, matrix, rates, slow_writes, stalls, time_series};
use crate::commands::disks::analysis::modes;
use crate::commands::disks::plan::{Criterion, noise};
use crate::commands::disks::{self, DirReport, DisksReport, Figures, NO_ROLLOVER, Phase, TimeSeries};
use crate::commands::load::events::Event;
use crate::report::model::{Conclusion, DisksModel, snapshots};
use corral_measure::numbers::{counted, grouped};
use corral_measure::statistics::percentiles::points;
use maud::html;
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
    let mut sections: Vec<Option<Section>> = disks.time_series.iter().flat_map(|it| over_time(disks, it)).collect();
    sections.extend(comparisons.iter().map(Comparison::section).map(Some));
    let single = comparisons.iter().find(|it| it.table.closed() == Some((1, 1)));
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
    let modes = disks.cells.iter().flat_map(|cell| [Some(&cell.mode), cell.picked.as_ref()]).flatten();
    let has_closed_loop = disks.tables.iter().any(|table| table.closed().is_some());
    let loads = has_closed_loop.then(|| "NxM is a load of N connections with M writes in flight on each".to_owned());
    let mut words: Vec<String> = loads.into_iter().chain(disks.corral_modes()).collect();
    words.extend(modes::explained(modes.map(String::as_str)));
    words.push("The corrected p99 counts stalls by their duration".to_owned());
    words.extend(model.subject.map(|_| {
        format!(
            "Ranges are {} confidence intervals. Those of ratios to the best are \
             family-wise: the level applies to all configurations together",
            percentile(20.0)
        )
    }));
    lead.remarks.push(("Workload", format!("The results are for {}.", disks.parameters.writes_in_words())));
    lead.remarks.extend((!words.is_empty()).then(|| ("Legend", format!("{}.", words.join(". ")))));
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
        let load = match self.table.closed() {
            Some((1, 1)) => "One write at a time".to_owned(),
            Some((connections, 1)) => format!("{connections} clients with one write at a time"),
            Some((connections, outstanding)) => format!("{connections} × {outstanding} writes at once"),
            None => format!("{} writes per second", self.table.rate().map_or(self.table.load.clone(), short)),
        };
        let nodes = Some(self.table.nodes).filter(|nodes| *nodes > 0);
        let nodes = nodes.map(|nodes| format!("with {} nodes", grouped(nodes as f64, 0)));
        let noise = noise::in_words(&self.table.noise).map(str::to_owned);
        [Some(load), nodes, noise].into_iter().flatten().collect::<Vec<_>>().join(", ")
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
        let metrics = [deciding, if deciding == Criterion::Median { Criterion::P99 } else { Criterion::Median }];
        let mut charted: Vec<&disks::Row> = self.table.rows.iter().collect();
        if deciding != Criterion::Median {
            charted.sort_by_key(|row| (!self.is_winner(row), latency(row, deciding).map(|(_, us, _)| us as u64)));
        }
        charted.truncate(CHARTED);

        let latencies = |row| metrics.into_iter().filter_map(move |metric| latency(row, metric));
        let names: Vec<&str> = charted.iter().copied().take(1).flat_map(latencies).map(|(name, ..)| name).collect();
        let spread = |middle: f64, rounds: &[f64]| Spread {
            middle,
            low: rounds.iter().copied().fold(middle, f64::min),
            high: rounds.iter().copied().fold(middle, f64::max),
        };
        let by_rate = self.table.compares_throughput() && deciding == Criterion::Median;
        let row = |it: &disks::Row| {
            let (marks, text) = if by_rate {
                let at = spread(it.figures.ops_per_s, &it.rounds.ops_per_s);
                (vec![at], format!("{} writes/s ({} to {})", short(at.middle), short(at.low), short(at.high)))
            } else {
                let mut marks = Vec::new();
                let mut texts = Vec::new();
                for (name, us, rounds) in metrics.into_iter().filter_map(|metric| latency(it, metric)) {
                    if marks.is_empty() {
                        let at = spread(us, rounds);
                        texts.push(format!("{name} {} ({} to {})", time(us), time(at.low), time(at.high)));
                        marks.push(at);
                    } else {
                        texts.push(format!("{name} {}", time(us)));
                        marks.push(spread(us, &[]));
                    }
                }
                (marks, texts.join(", "))
            };
            Row { name: self.disks.full_name(it.cell), rank: self.rank(it), text, marks }
        };
        let rows: Vec<Row<Vec<Spread>>> = charted.into_iter().map(row).collect();
        let ends = rows.iter().flat_map(|row| &row.marks).flat_map(|it| [it.low, it.high]);
        let parameters = &self.disks.parameters;
        let rounds = format!("{} of {}", counted(parameters.rounds, "round", "rounds"), parameters.duration_in_words());
        let pace = match self.table.closed() {
            Some(_) => "Closed loop: a client sends its next write when an earlier one is answered.",
            None => "Open loop: latency is measured from a write's scheduled time, even if it was sent late.",
        };
        let (about, chart) = if by_rate {
            (
                html! {
                    "Writes per second: median of " (rounds) ", with a band from the lowest to the highest. " (pace)
                    @if let Some(text) = self.disks.new_servers() { " Note that " (text) "." }
                },
                rows::dots(&rows, &[], &Axis::linear(ends), per_second, None),
            )
        } else {
            // What is not durable needs no disk.
            let durable = self.disks.dir_reports.iter().filter(|dir_report| dir_report.why_volatile.is_none());
            let floors: Vec<f64> = durable.filter_map(floor).map(|(append, echo)| append + echo).collect();
            let name = if floors.len() > 1 { "lowest floor + echo" } else { "floor + echo" };
            let floor = floors.into_iter().reduce(f64::min).filter(|_| self.table.closed() == Some((1, 1)));
            let axis = Axis::log(ends.chain(floor));
            (
                html! {
                    "Write latency over " (rounds) ". The number is the " (names.first().unwrap_or(&"p50"))
                    ", and the band spans its lowest to its highest value in a round. " (pace)
                },
                rows::dots(&rows, &names, &axis, time, floor.map(|us| (us, format!("{name} {}", time(us))))),
            )
        };
        Section {
            heading: self.load(),
            about: html! { (about) @for text in snapshots::coverage(self.disks, self.table) { " " (text) } },
            chart,
            numbers: Some(self.figures()),
            is_open: self.table.rows.len() <= OPEN,
        }
    }

    fn figures(&self) -> Table {
        let with_interval = |us: Option<f64>, interval: Option<(f64, f64)>| {
            let ends = interval.map(|(low, high)| format!(" ({}–{})", grouped(low, 0), grouped(high, 0)));
            number(us, 0) + &ends.unwrap_or_default()
        };
        let row = |it: &disks::Row| {
            let stalls = |stalls: Option<u64>| number(stalls.map(|stalls| stalls as f64), 0);
            let found = &it.figures;
            let cells = vec![
                self.disks.full_name(it.cell),
                number(Some(found.p50_us), 1),
                number(found.corrected_p99_us, 0),
                number(Some(found.ops_per_s), 0),
                self.table.versus_best(it, '–').unwrap_or_else(|| NONE.to_owned()),
                number(it.to_floor, 2),
                with_interval(found.p99_us, found.p99_interval_us),
                stalls(found.p99_stalls),
                with_interval(found.p99_9_us, found.p99_9_interval_us),
                stalls(found.p99_9_stalls),
                number(Some(found.max_us), 0),
            ];
            (self.is_winner(it), cells)
        };
        let with_unit = |name: &str, interval: fn(&Figures) -> Option<(f64, f64)>| {
            let has_interval = self.table.rows.iter().any(|row| interval(&row.figures).is_some());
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
            &with_unit("p99", |it| it.p99_interval_us),
            "stalls",
            &with_unit("p99.9", |it| it.p99_9_interval_us),
            "stalls",
            "max µs",
        ];
        let listed = LISTED / self.disks.tables.len();
        let left_out = match self.table.rows.len().saturating_sub(listed) {
            0 => String::new(),
            count => format!(" ({count} slowest omitted)"),
        };
        let is_short = self.table.rows.iter().any(|row| row.figures.missed_rollover());
        let too_short = if is_short { format!(". {}", sentence(NO_ROLLOVER)) } else { String::new() };
        Table {
            caption: format!("{}{left_out}{too_short}", self.load()),
            head: head.map(str::to_owned).to_vec(),
            rows: self.table.rows.iter().take(listed).map(row).collect(),
        }
    }

    fn matrix(&self) -> Option<Section> {
        let item = |it: &disks::Row| {
            let cell = &self.disks.cells[it.cell];
            let logs = cell.log_dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(", ");
            let dirs = [("log in", logs), ("snapshots in", cell.data_dir.display().to_string())];
            let dirs = dirs.into_iter().map(|(name, dir)| (name.to_owned(), dir));
            let settings = cell.settings.iter().filter_map(|setting| setting.split_once('='));
            let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned()));
            (dirs.chain(settings).collect(), it.figures.p50_us, self.is_winner(it))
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
        let curve =
            |it: &disks::Row| (self.disks.full_name(it.cell), self.is_winner(it), points(&it.figures.percentiles_us));
        curves::section("Tail latency", about, self.pictured().into_iter().map(curve).collect(), PICTURES)
    }

    fn budget(&self) -> Option<Section> {
        let bars = self.table.rows.iter().take(CHARTED).filter(|it| !it.figures.budget.is_empty());
        let bars: Vec<budget::Bar> =
            bars.map(|it| (self.disks.full_name(it.cell), self.rank(it), it.figures.budget.clone())).collect();
        let several = self.disks.dir_reports.len() > 1;
        let floor = |dir_report: &DirReport| {
            let name = if several { format!("floor of {}", dir_report.dir.display()) } else { "floor".to_owned() };
            // The bars are means.
            let mean_us = dir_report.floor.as_ref().and_then(|floor| floor.mean_us);
            floor(dir_report).map(|(append, echo)| (name, mean_us.unwrap_or(append), echo))
        };
        budget::section(&bars, &self.disks.dir_reports.iter().filter_map(floor).collect::<Vec<_>>())
    }

    fn slowest_writes(&self) -> Option<Section> {
        let best = self.table.rows.iter().find(|row| self.is_winner(row))?;
        let whose = format!("{}, with {}. ", self.load(), self.disks.full_name(best.cell));
        slow_writes::section(&whose, &best.figures.slowest_writes)
    }
}

/// A metric of a row: its name, its value in µs, and its value in each round.
fn latency(row: &disks::Row, metric: Criterion) -> Option<(&'static str, f64, &[f64])> {
    let disks::Row { figures, rounds, .. } = row;
    Some(match (metric, figures.corrected_p99_us) {
        (Criterion::Median, _) => ("p50", figures.p50_us, &rounds.p50_us),
        (Criterion::Mean, _) => ("corrected mean", figures.corrected_mean_us?, &rounds.corrected_mean_us),
        (Criterion::P99, Some(us)) => ("corrected p99", us, &rounds.corrected_p99_us),
        // Reports of earlier versions have no corrected latencies.
        (Criterion::P99, None) => ("p99", figures.p99_us?, &[]),
    })
}

/// How a configuration did over time, with its stalls.
fn over_time(disks: &DisksReport, it: &TimeSeries) -> [Option<Section>; 2] {
    let name = disks.full_name(it.cell);
    let change = |pair: &[Phase]| {
        let ratio = pair[0].ops_per_s / pair[1].ops_per_s.max(0.1);
        let (times, how) = if ratio >= 1.0 { (ratio, "slower") } else { (1.0 / ratio.max(1e-9), "faster") };
        Event { at_s: pair[1].from_s, server: String::new(), what: format!("{} × {how}", short(times)) }
    };
    let changes: Vec<Event> = it.phases.windows(2).map(change).collect();
    let about = format!("{} Load: {}.", sentence(&it.summary), it.load);
    let series = time_series::section(&format!("{name} over time"), about, &it.intervals, &changes);
    [series, stalls::section(&format!("{name}. "), &it.longest_stalls)]
}

/// The metrics and the sentences below the headline.
fn lead(model: &DisksModel<'_>) -> Lead {
    let Conclusion { recommendation, headline, caveats, details } = &model.conclusion;
    let summary = if recommendation.is_some() { format!("{headline}.") } else { String::new() };
    let remarks = [("Summary", summary), ("Caveat", caveats.join(" ")), ("Result", details.join(" "))];
    let remarks = remarks.into_iter().filter(|(_, text)| !text.is_empty()).chain(model.remarks.clone()).collect();
    let Some((_, disks::Row { cell, figures: it, .. })) = model.subject else {
        return Lead { figures: Vec::new(), remarks };
    };
    let times = [
        ("Median write".to_owned(), Some(it.p50_us), it.p50_interval_us),
        (format!("{} within", percentile(100.0)), it.p99_us, it.p99_interval_us),
        (format!("{} within", percentile(1e3)), it.p99_9_us, it.p99_9_interval_us),
        ("Slowest write".to_owned(), Some(it.max_us).filter(|_| it.p99_9_us.is_none()), None),
    ];
    let times = times.into_iter().filter_map(|(name, us, interval)| {
        let note = interval.map(|(low, high)| format!("{} to {}", time(low), time(high)));
        Some(KeyFigure { name, value: time(us?), note: note.unwrap_or_default() })
    });
    let dir_report =
        model.report.dir_reports.iter().find(|it| model.report.cells[*cell].log_dirs == [it.dir.as_path()]);
    let floor = dir_report.and_then(floor).map(|(append, _)| KeyFigure {
        name: "The disk alone".to_owned(),
        value: time(append),
        note: format!("4{SPACE}KiB, durable"),
    });
    Lead { figures: times.chain(floor).collect(), remarks }
}

/// The floor of a directory: the durable append and the TCP echo, in µs.
fn floor(dir_report: &DirReport) -> Option<(f64, f64)> {
    Some((dir_report.floor.as_ref()?.p50_us, dir_report.echo_p50_us?))
}

/// What goes into `zoo.cfg`.
fn settings(model: &DisksModel<'_>) -> Option<Section> {
    (!model.zoo_cfg.is_empty()).then(|| Section {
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
    let scenario = |it: &Comparison<'_>| (it.table.nodes, it.table.noise.clone(), it.table.closed().is_some());
    let same_scene = || comparisons.iter().filter(|it| scenario(it) == scenario(main));
    let curve = |it: &disks::Row| {
        let point = |other: &Comparison<'_>| {
            let found = other.table.rows.iter().find(|row| row.cell == it.cell)?;
            let Figures { ops_per_s, p50_us, p99_us, .. } = found.figures;
            Some(rates::Point { load: other.table.load.clone(), ops_per_s, p50_us, p99_us })
        };
        (main.disks.full_name(it.cell), main.is_winner(it), same_scene().filter_map(point).collect())
    };
    rates::section(main.pictured().into_iter().take(PICTURES).map(curve).collect(), None)
}

fn failures(disks: &DisksReport) -> Option<Section> {
    let lines: Vec<(String, String)> =
        disks.failures.iter().take(LISTED).map(|it| (disks.full_name(it.cell), it.why.clone())).collect();
    (!disks.failures.is_empty()).then(|| Section {
        heading: "Failed".into(),
        about: html! {},
        chart: environment::list(&lines),
        numbers: None,
        is_open: false,
    })
}

fn dir_reports(disks: &DisksReport) -> Vec<(String, String)> {
    let line = |dir_report: &DirReport| {
        let storage = dir_report.file_system.as_ref().map(|it| format!("{} on {}", it.kind, it.device));
        let device = dir_report.block_device.as_ref().map(|it| {
            let fua = it.passes_fua().map(|fua| if fua { "with FUA" } else { "without FUA" }.to_owned());
            let cache = it.disks().into_iter().filter_map(|disk| disk.write_cache.as_deref()).min();
            let cache = cache.map(|cache| format!("write cache: {cache}"));
            [it.model.clone(), it.driver.clone(), cache, fua].into_iter().flatten().collect::<Vec<_>>().join(", ")
        });
        let floor = dir_report.floor.as_ref().map(|floor| format!("floor {} with {}", time(floor.p50_us), floor.mode));
        let text = [storage, device, floor].into_iter().flatten().collect::<Vec<_>>().join("; ");
        // Elsewhere, nobody knows what a relative path stood for.
        let dir =
            dir_report.file_system.as_ref().map_or_else(|| dir_report.dir.display().to_string(), |it| it.dir.clone());
        (format!("Directory {dir}"), text)
    };
    let load = Some(("Load average".to_owned(), format!("{} before the run", disks.load_average)));
    let busy =
        disks.cpu_busy_percent.map(|percent| ("CPU utilization".to_owned(), format!("{percent} % before the run")));
    disks.dir_reports.iter().map(line).chain(load.filter(|_| !disks.load_average.is_empty())).chain(busy).collect()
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
