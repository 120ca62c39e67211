//! The result of a comparison in a few sentences: which configuration to use, why, and what speaks against it.
//!
//! **Invariants**: no I/O. If the median and the tail favour different disks, the headline has the numbers of both. With ZooKeeper as a
//! peer, it has a ratio for every load, and all of them are those of the same Corral configuration.
//!
//! **Not here**: the decisions that it states ([`crate::commands::disks::analysis::decision`]).

use super::recommendation;
use crate::commands::disks::analysis::decision::Reservation;
use crate::commands::disks::analysis::rule::{Evidence, Gap, MATERIAL, looks_slower, loses_on_speed};
use crate::commands::disks::plan::Criterion;
use crate::commands::disks::plan::noise::Noise;
use crate::commands::disks::{DisksReport, Row, Table};
use corral_measure::numbers::{counted, listed, short};
use corral_measure::statistics::Ratio;

/// The loads after the first one that get a sentence.
const OTHER_LOADS: usize = 2;

/// The result of a comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conclusion {
    /// Which of several disks to use, without a full stop. It comes first.
    pub recommendation: Option<String>,
    /// The main result, without a full stop.
    pub headline: String,
    /// Sentences about what speaks against it.
    pub caveats: Vec<String>,
    /// Sentences that quantify it.
    pub details: Vec<String>,
}

impl Conclusion {
    /// The conclusion is about the row of `subject`. `time` formats a latency in µs.
    pub(super) fn of(report: &DisksReport, subject: Option<(&Table, &Row)>, time: fn(f64) -> String) -> Conclusion {
        let writer = Writer { report, time };
        let only = |headline: &str| Conclusion { headline: headline.to_owned(), ..Conclusion::default() };
        let mut conclusion = match (&report.why_no_advice, subject) {
            (Some(why), _) => only(&format!("There is no recommendation, because {why}")),
            (None, Some((table, row))) => writer.conclusion(table, row),
            (None, None) if report.has_figures() => only("No durable configuration was measured"),
            (None, None) => only("Nothing was measured"),
        };
        if subject.is_none() && report.has_figures() && report.hosts.is_empty() {
            conclusion
                .details
                .extend(recommendation::devices(report).map(|names| format!("The run measured {names}.")));
        }

        let best = report
            .deciding_tables()
            .first()
            .and_then(|table| table.winner.filter(|_| subject.is_none() && report.eligible(table).len() > 1));
        conclusion.details.extend(best.map(|cell| format!("Of the others, {} ranks first.", writer.name(cell))));
        // Throttling or a crash would look like a change of the disk.
        let series = report.time_series.iter().filter(|_| report.tables.iter().all(|table| table.limit.is_none()));
        let series = series.filter(|it| report.failures.iter().all(|failure| failure.cell != it.cell));
        conclusion.details.extend(series.map(|it| format!("{} at {}: {}.", writer.name(it.cell), it.load, it.summary)));
        let hosts: Vec<String> = report.hosts.iter().map(|host| host.name.clone()).collect();
        conclusion
            .details
            .extend((!hosts.is_empty()).then(|| format!("The servers ran as an ensemble on {}.", listed(&hosts))));
        conclusion
    }
}

struct Writer<'a> {
    report: &'a DisksReport,
    time: fn(f64) -> String,
}

impl Writer<'_> {
    fn conclusion(&self, main: &Table, row: &Row) -> Conclusion {
        let (cells, rival) = (&self.report.cells, self.rival(main, row));
        let is_one_disk = main.rows.iter().all(|other| cells[other.cell].shares_dirs(&cells[row.cell]));
        let recommendation = recommendation::sentence(self.report);
        let mut sentences = match rival {
            Some(rival) if !cells[rival.cell].shares_dirs(&cells[row.cell]) => vec![self.versus(main, row, rival)],
            _ => {
                let subject = match recommendation::devices(self.report) {
                    _ if !is_one_disk => self.name(row.cell),
                    Some(hosts) if !self.report.hosts.is_empty() => format!("This disk on {hosts}"),
                    Some(devices) if recommendation.is_none() => format!("This disk ({devices})"),
                    _ => "This disk".to_owned(),
                };
                [format!("{subject} {}", self.commits(main, row))]
                    .into_iter()
                    .chain(rival.map(|rival| self.settings(main, row, rival)))
                    .collect()
            }
        };
        if main.title() != "1x1" {
            sentences[0] = format!("At {}, {}", main.title(), sentences[0].replacen("This disk", "this disk", 1));
        }
        sentences.splice(0..0, self.snapshots(row.cell));
        let others = self.report.deciding_tables().into_iter().filter(|table| !std::ptr::eq(*table, main));
        sentences.extend(others.filter_map(|table| self.other_load(table, row.cell)).take(OTHER_LOADS));
        let mut against_zookeeper = self.against_zookeeper();
        if recommendation.is_none()
            && let Some((headline, _)) = &mut against_zookeeper
            && let Some(devices) = recommendation::devices(self.report)
        {
            *headline += &format!(", on {devices}");
        }
        if against_zookeeper.is_some() && rival.is_none() {
            sentences.clear();
        }
        let (headline, mut details) = against_zookeeper.unwrap_or_else(|| (sentences.remove(0), Vec::new()));
        details.extend(sentences.into_iter().map(|sentence| sentence + "."));
        let on_disk = main.rows.iter().filter(|other| cells[other.cell].shares_dirs(&cells[row.cell]));
        let seconds =
            on_disk.map(|row| row.figures.seconds).sum::<Option<f64>>().filter(|_| self.report.time_series.is_empty());
        details.extend(seconds.map(|seconds| {
            format!("Stalls and throttling that do not occur within {} s of load need --steady.", short(seconds.ceil()))
        }));
        Conclusion { recommendation, headline, caveats: self.caveats(main, row), details }
    }

    /// The alternative that a reader would ask about: the fastest cell on another disk, else the default, else the fastest other cell.
    fn rival<'t>(&self, table: &'t Table, row: &Row) -> Option<&'t Row> {
        let cells = &self.report.cells;
        let others = table.durable(cells).filter(|other| other.cell != row.cell && cells[other.cell].is_corral);
        others.min_by_key(|other| {
            cells[other.cell].shares_dirs(&cells[row.cell]).then_some(!cells[other.cell].is_default)
        })
    }

    /// How `row` compares with `other`.
    fn versus(&self, table: &Table, row: &Row, other: &Row) -> String {
        let (rule, name, theirs) = (self.report.rule(table), self.name(row.cell), self.name(other.cell));
        let commits = format!("{name} {}", self.commits(table, row));
        if let Some(why) = &self.report.cells[other.cell].why_excluded {
            return format!("{commits}, and {theirs} is ruled out: {why}");
        }
        let Some(ratio) = rule.ratio(other, row) else { return commits };
        let (metric, own_value, their_value) = (speed_metric(table), self.value(table, row), self.value(table, other));
        let decides = |gap: &Gap| gap.evidence > Evidence::Weak && gap.criterion >= rule.criterion;
        let is_faster = loses_on_speed(ratio);
        match rule.gap(other, row).filter(decides) {
            Some(gap) if ratio.ratio < MATERIAL && !is_faster => format!(
                "{name} is {} steadier than {theirs}: its {} is {} against {}, {} its {metric} is {own_value} against {their_value}",
                if gap.evidence == Evidence::Significant { "significantly" } else { "probably" },
                tail_metric(gap),
                (self.time)(gap.better_us),
                (self.time)(gap.worse_us),
                if ratio.ratio < 1.0 { "although" } else { "and" },
            ),
            _ if is_faster => {
                let but = rule.gap(row, other).map(|gap| format!(", but {}", self.higher_tail(gap)));
                format!(
                    "{commits}, {} times as fast as {theirs}{}{}",
                    factor(ratio.ratio),
                    interval(ratio),
                    but.unwrap_or_default()
                )
            }
            _ if ratio.interval.is_none() || rule.best(vec![row, other]).len() == 1 => {
                format!("{commits}, against {their_value} for {theirs}")
            }
            _ => format!("{commits}, and {theirs} is not significantly different"),
        }
    }

    /// How the settings of `row` compare with those of `other` on the same disk.
    fn settings(&self, table: &Table, row: &Row, other: &Row) -> String {
        let is_slower = self.report.rule(table).ratio(row, other).is_none_or(looks_slower);
        match self.report.sufficient_default(row.cell) {
            Some(_) if !is_slower && !self.report.has_too_few_rounds() => {
                "The default settings are as fast as any".to_owned()
            }
            _ => self.versus(table, row, other),
        }
    }

    /// How the recommended `cell` does under another load.
    fn other_load(&self, table: &Table, cell: usize) -> Option<String> {
        let (row, title) = (table.row(cell).filter(|_| table.limit.is_none())?, table.title());
        let best = self.report.rule(table).best(self.report.eligible(table));
        Some(match (&best[..], self.rival(table, row)) {
            ([first, ..], _) if best.iter().all(|it| it.cell != cell) => {
                format!("At {title}, {}", self.versus(table, first, row))
            }
            ([_], Some(rival)) if self.report.cells[rival.cell].why_excluded.is_none() => {
                format!("At {title}, {}", self.versus(table, row, rival))
            }
            _ => format!("At {title}, {} {}", self.name(cell), self.commits(table, row)),
        })
    }

    /// Whether snapshots need a disk of their own, if the run has measured the log of `cell` with and without one.
    fn snapshots(&self, cell: usize) -> Option<String> {
        let cells = &self.report.cells;
        let disks =
            |dir| self.report.dir_reports.iter().find(|it| it.dir == dir).map(|it| it.disk_names()).unwrap_or_default();
        // How far the snapshots are from the log: on another device, or at least in another directory.
        let distance = |cell: usize| {
            let (log, data) = (
                cells[cell].log_dirs.first().unwrap_or(&cells[cell].data_dir).as_path(),
                cells[cell].data_dir.as_path(),
            );
            let is_separate = disks(log) != disks(data) && disks(log).is_disjoint(&disks(data));
            (is_separate, log != data)
        };
        let tables =
            self.report.tables.iter().filter(|table| table.noise == Noise::Snapshots.name() && table.limit.is_none());
        let pairs = tables.filter_map(|table| {
            let is_twin = |row: &&Row| {
                (&cells[row.cell].log_dirs, &cells[row.cell].mode) == (&cells[cell].log_dirs, &cells[cell].mode)
            };
            let other = self
                .report
                .eligible(table)
                .into_iter()
                .filter(is_twin)
                .filter(|row| distance(row.cell) != distance(cell))
                .min_by_key(|row| distance(row.cell).0 == distance(cell).0)?;
            let is_shared = distance(cell) < distance(other.cell);
            let (shared, separate) = if is_shared { (table.row(cell)?, other) } else { (other, table.row(cell)?) };
            let helps = self.report.rule(table).best(vec![shared, separate]).iter().all(|row| row.cell != shared.cell);
            Some((helps && !is_shared, table, shared, separate))
        });
        let (helps, table, shared, separate) = pairs.min_by_key(|(helps, ..)| !helps)?;
        Some(format!(
            "{}: during snapshots, the server {} if they are beside the log, and {} if they are in {}",
            if helps {
                "Snapshots need a separate disk"
            } else {
                "A separate disk for snapshots shows no clear benefit"
            },
            self.commits(table, shared),
            self.commits(table, separate),
            cells[separate.cell].data_dir.display()
        ))
    }

    fn caveats(&self, main: &Table, row: &Row) -> Vec<String> {
        let (report, name) = (self.report, self.name(row.cell));
        let reservation = |reservation| match reservation {
            Reservation::Stalls(table, other, gap) => {
                let caveat = if gap.evidence == Evidence::Weak {
                    " in a few rounds, which more --rounds would confirm or refute"
                } else {
                    ""
                };
                format!(
                    "At {}, {name} stalled more than {}{caveat}: {}.",
                    table.title(),
                    self.name(other.cell),
                    self.higher_tail(gap)
                )
            }
            Reservation::LongStall(own, other) => format!(
                "The slowest write of {} took {}, against {} for {}.",
                self.name(own.cell),
                (self.time)(own.figures.max_us),
                (self.time)(other.figures.max_us),
                self.name(other.cell)
            ),
            Reservation::Slower(table, other, ratio) => format!(
                "At {}, {name} took {} times as long as {}.",
                table.title(),
                factor(ratio),
                self.name(other.cell)
            ),
            Reservation::Declined(table, ratio) => format!(
                "At {}, {name} became {} times as slow during the run, and may decline further.",
                table.title(),
                factor(ratio)
            ),
            Reservation::Errors(table, count) => {
                let writes = counted(count as usize, "write", "writes");
                format!("At {}, {writes} failed with {name}; the latencies omit failed writes.", table.title())
            }
            Reservation::Retried => {
                format!("A measurement of {name} failed and was repeated; find the cause before you rely on it.")
            }
            Reservation::SlowMember(why) => format!("Even with this choice, {why}."),
        };
        let mut caveats: Vec<String> = report.reservations(row.cell).into_iter().map(reservation).collect();
        let unfinished: Vec<String> =
            report.unfinished(main, Some(row.cell)).map(|(cell, _)| self.name(cell)).collect();
        let names =
            if unfinished.len() > 2 { format!("{} configurations", unfinished.len()) } else { listed(&unfinished) };
        caveats.extend(
            (!unfinished.is_empty()).then(|| format!("{names} could not be measured completely, and may be better.")),
        );
        caveats.extend(report.tables.iter().filter_map(|table| {
            Some(format!("There is no verdict at {}, because {}.", table.title(), table.limit.as_ref()?))
        }));
        caveats.extend(
            report.has_too_few_rounds().then(|| "There are too few rounds to test for significance.".to_owned()),
        );
        if caveats.is_empty() && main.winner == Some(row.cell) {
            caveats.extend(self.worse_tail(main, row));
        }
        caveats
    }

    /// What a cell achieves, as a predicate.
    fn commits(&self, table: &Table, row: &Row) -> String {
        let (it, time) = (&row.figures, self.time);
        let corrected = it.corrected_p99_us.filter(|us| *us >= it.p99_us.unwrap_or(it.p50_us) * 2.0);
        let tails = [("p99", it.p99_us), ("corrected p99", corrected)].into_iter();
        let tails: Vec<String> = tails.filter_map(|(name, us)| Some(format!("{name} {}", time(us?)))).collect();
        let tails = if tails.is_empty() { String::new() } else { format!(" ({})", tails.join(", ")) };
        format!(
            "commits {}{}{tails}",
            if table.compares_throughput() { "" } else { "a write in " },
            self.value(table, row)
        )
    }

    fn higher_tail(&self, gap: Gap) -> String {
        format!("its {} is {} against {}", tail_metric(gap), (self.time)(gap.worse_us), (self.time)(gap.better_us))
    }

    /// `None` unless both Corral and ZooKeeper were measured.
    fn against_zookeeper(&self) -> Option<(String, Vec<String>)> {
        let (corral, zookeeper) = self.report.corral_and_zookeeper()?;
        let tables = self.report.tables.iter().filter(|table| table.limit.is_none());
        let ratios: Vec<(&Table, Ratio)> = tables
            .filter_map(|table| {
                Some((table, self.report.rule(table).ratio(table.row(zookeeper)?, table.row(corral)?)?))
            })
            .collect();
        let (main, _) = ratios.first()?;
        let clause = |(nth, (table, ratio)): (usize, &(&Table, Ratio))| {
            let than = if nth == 0 { format!(" as {}", self.name(zookeeper)) } else { String::new() };
            let is_chance = ratio.interval.is_some_and(|(low, high)| low <= 1.0 && 1.0 <= high);
            let caveat = if is_chance { " (not significant)" } else { "" };
            format!("{} times as fast{than} at {}{caveat}", factor(ratio.ratio), table.title())
        };
        let clauses: Vec<String> = ratios.iter().enumerate().map(clause).collect();
        let interval = |(table, ratio): &(&Table, Ratio)| {
            let metric = speed_metric(table);
            ratio.interval.map(|(low, high)| format!("{} to {} ({metric})", factor(low), factor(high)))
        };
        let confidence = ratios.iter().map(interval).collect::<Option<Vec<String>>>().map(|all| {
            format!(
                "The 95 % confidence {} {}.",
                if all.len() == 1 { "interval is" } else { "intervals are" },
                listed(&all)
            )
        });
        let (ours, theirs) = (self.commits(main, main.row(corral)?), self.value(main, main.row(zookeeper)?));
        let absolute = format!("At {}, Corral {ours}, against ZooKeeper's {theirs}.", main.title());
        Some((
            format!("{} is {}", self.name(corral), listed(&clauses)),
            confidence.into_iter().chain([absolute]).collect(),
        ))
    }

    fn worse_tail(&self, table: &Table, winner: &Row) -> Option<String> {
        let rows = table.lower_p99_9.iter().filter_map(|cell| Some((*cell, table.row(*cell)?.figures.p99_9_us?)));
        let (other, its_us) = rows.min_by(|a, b| a.1.total_cmp(&b.1))?;
        Some(format!(
            "At {}, {} has a significantly worse p99.9 than the equally fast {}: {} against {}.",
            table.title(),
            self.name(winner.cell),
            self.name(other),
            (self.time)(winner.figures.p99_9_us?),
            (self.time)(its_us)
        ))
    }

    fn value(&self, table: &Table, row: &Row) -> String {
        match table.compares_throughput() {
            true => format!("{} writes/s", short(row.figures.ops_per_s)),
            false => (self.time)(row.figures.p50_us),
        }
    }

    fn name(&self, cell: usize) -> String {
        self.report.names().plain(cell)
    }
}

fn speed_metric(table: &Table) -> &'static str {
    if table.compares_throughput() { "throughput" } else { "median" }
}

fn tail_metric(gap: Gap) -> &'static str {
    if gap.criterion == Criterion::P99 { "corrected p99" } else { "corrected mean" }
}

fn factor(ratio: f64) -> String {
    if (0.1..10.0).contains(&ratio) { format!("{ratio:.2}") } else { short(ratio) }
}

fn interval(ratio: Ratio) -> String {
    ratio.interval.map_or(String::new(), |(low, high)| format!(" (95% CI {}-{})", factor(low), factor(high)))
}
