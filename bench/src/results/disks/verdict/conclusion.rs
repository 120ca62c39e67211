//! The result of a comparison in a few sentences: which configuration to use, why, and what speaks against it.
//!
//! **Invariants**: no I/O. Each fact is stated once. If the median and the tail favour different disks, the headline
//! has the numbers of both. With ZooKeeper as a peer, there is a ratio for every load, and all of them are those of
//! the same Corral configuration.
//!
//! **Not here**: the decisions that it states ([`crate::results::disks::decision`]).

use super::{devices, fitness, recommendation};
use crate::numbers::{counted, factor, listed, time};
use crate::results::disks::decision::Reservation;
use crate::results::disks::directory::Place;
use crate::results::disks::noise::Noise;
use crate::results::disks::{DirReport, DisksReport, Row, Table};
use crate::results::judge::rule::{Criterion, Evidence, Gap, MATERIAL, looks_slower, loses_on_speed};
use crate::results::load::describe_pauses;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conclusion {
    /// Which disk to use, or whether the only one suffices, without a full stop. It comes first.
    pub recommendation: Option<String>,
    /// The main result, without a full stop.
    pub headline: String,
    /// Sentences about what speaks against it.
    pub caveats: Vec<String>,
    /// Sentences that quantify it.
    pub details: Vec<String>,
}

impl Conclusion {
    /// The conclusion is about the row of `subject`.
    pub(crate) fn of(report: &DisksReport, subject: Option<(&Table, &Row)>) -> Conclusion {
        let writer = Writer { report };
        let only = |headline: &str| Conclusion { headline: headline.to_owned(), ..Conclusion::default() };
        let mut conclusion = match (&report.why_no_advice, subject) {
            (Some(why), _) => only(&format!("There is no recommendation, because {why}")),
            (None, Some((table, row))) => writer.conclusion(table, row),
            (None, None) if report.has_metrics() => only("No durable configuration was measured"),
            (None, None) => only("Nothing was measured"),
        };

        let details = &mut conclusion.details;
        if subject.is_none() {
            if report.has_metrics()
                && let Some(names) = devices::devices(report)
            {
                details.push(format!("The run measured {names}."));
            }
            if let Some(table) = report.deciding_tables().first()
                && let Some(winner) = table.winner
                && report.eligible(table).len() > 1
            {
                details.push(format!("Of the others, {} ranks first.", writer.name(winner)));
            }
        }

        details.extend(circumstances(report));
        conclusion
    }
}

/// Sentences about the course of a steady run, and about the hosts of an ensemble.
pub(super) fn circumstances(report: &DisksReport) -> Vec<String> {
    let mut details = Vec::new();
    // Throttling or a crash would look like a change of the disk.
    let is_limited = report.tables.iter().any(|table| table.limit.is_some());
    for series in &report.time_series {
        let has_failed = report.failures.iter().any(|failure| failure.cell == series.cell);
        if !is_limited && !has_failed {
            details.push(format!(
                "{} at {}: {}.",
                report.names().in_sentence(series.cell),
                series.load,
                series.summary
            ));
        }
    }

    if !report.hosts.is_empty() {
        let hosts: Vec<String> = report.hosts.iter().map(|host| host.name.clone()).collect();
        details.push(format!("The servers ran as an ensemble on {}.", listed(&hosts)));
    }
    details
}

struct Writer<'a> {
    report: &'a DisksReport,
}

/// How far the snapshots are from the log: on another device, or at least in another directory.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
struct Separation {
    other_device: bool,
    other_dir: bool,
}

/// Two rows with the same log, whose snapshots are nearer to it and farther from it.
struct SnapshotPair<'a> {
    table: &'a Table,
    shared: &'a Row,
    separate: &'a Row,
    /// True if `separate` is the recommended cell, and beats `shared`.
    helps: bool,
}

impl SnapshotPair<'_> {
    fn compares(&self, table: &Table, row: &Row) -> bool {
        std::ptr::eq(self.table, table) && [self.shared.cell, self.separate.cell].contains(&row.cell)
    }
}

impl Writer<'_> {
    fn conclusion(&self, main: &Table, row: &Row) -> Conclusion {
        let rival = self.rival(main, row);
        let recommendation = recommendation::sentence(self.report).or_else(|| fitness::sentence(self.report, row.cell));

        let pair = self.snapshot_pair(row.cell);
        let mut sentences = Vec::from_iter(pair.as_ref().map(|pair| self.snapshots(pair, row.cell)));
        if !pair.is_some_and(|pair| rival.is_some_and(|rival| pair.compares(main, rival))) {
            sentences.extend(self.main_load(main, row, rival, recommendation.is_some()));
        }

        // The table has the other exceptions.
        let exception = self.report.deciding_tables().into_iter().find_map(|table| self.exception(table, row.cell));

        let ratios = self.against_zookeeper();
        if !ratios.is_empty() {
            sentences.retain(|_| rival.is_some_and(|rival| !self.shares_dirs(rival, row)));
            sentences.splice(..0, ratios);
        }
        let headline = sentences.remove(0);
        let details = sentences.into_iter().chain(exception).map(|sentence| sentence + ".").collect();
        Conclusion { recommendation, headline, caveats: self.caveats(main, row, rival), details }
    }

    /// How `row` does under the main load, in one or two sentences.
    fn main_load(&self, main: &Table, row: &Row, rival: Option<&Row>, has_recommendation: bool) -> Vec<String> {
        let mut sentences = Vec::new();
        if let Some(rival) = rival
            && !self.shares_dirs(rival, row)
        {
            sentences.push(self.versus(main, row, rival));
        } else {
            let is_one_disk = main.rows.iter().all(|other| self.shares_dirs(other, row));
            let subject = match devices::devices(self.report) {
                _ if !is_one_disk => self.name(row.cell),
                Some(devices) if !has_recommendation => format!("This disk ({devices})"),
                _ => "This disk".to_owned(),
            };
            let commits = self.commits(main, row);
            let settings = rival.map(|rival| self.settings(main, row, rival));
            let is_repeated = has_recommendation && settings.as_ref().is_some_and(|text| text.contains(&commits));
            if !is_repeated {
                sentences.push(format!("{subject} {commits}"));
            }
            sentences.extend(settings);
        }

        if main.title() != "1 client" {
            sentences[0] = format!("With {}, {}", main.title(), sentences[0].replacen("This disk", "this disk", 1));
        }
        sentences
    }

    fn shares_dirs(&self, row: &Row, other: &Row) -> bool {
        self.report.cells[row.cell].shares_dirs(&self.report.cells[other.cell])
    }

    /// The alternative that a reader would ask about: the fastest cell on another disk, else the default, else the
    /// fastest other cell.
    fn rival<'t>(&self, table: &'t Table, row: &Row) -> Option<&'t Row> {
        let cells = &self.report.cells;
        let others = table.durable(cells).filter(|other| other.cell != row.cell && cells[other.cell].is_corral);
        others.min_by_key(|other| {
            let is_same_disk = self.shares_dirs(other, row);
            (is_same_disk, is_same_disk && !cells[other.cell].is_default)
        })
    }

    /// How `row` compares with `other`.
    fn versus(&self, table: &Table, row: &Row, other: &Row) -> String {
        let rule = self.report.rule(table);
        let name = self.name(row.cell);
        let theirs = self.name(other.cell);
        let commits = format!("{name} {}", self.commits(table, row));
        if let Some(why) = &self.report.cells[other.cell].why_excluded {
            return format!("{commits}, and {theirs} is ruled out: {why}");
        }
        let Some(ratio) = rule.ratio(other, row) else { return commits };

        let metric = if table.compares_throughput() { "throughput" } else { "median" };
        let own_value = table.speed(row);
        let their_value = table.speed(other);
        let decides = |gap: &Gap| gap.evidence > Evidence::Weak && gap.criterion >= rule.criterion;
        let is_faster = loses_on_speed(ratio);

        match rule.gap(other, row).filter(decides) {
            Some(gap) if ratio.ratio < MATERIAL && !is_faster => format!(
                "{name} is {} steadier than {theirs}: its {} is {} against {}, {} its {metric} is {own_value} against {their_value}",
                if gap.evidence == Evidence::Significant { "significantly" } else { "probably" },
                tail_metric(gap),
                time(gap.better_us),
                time(gap.worse_us),
                if ratio.ratio < 1.0 { "although" } else { "and" },
            ),
            _ if is_faster => {
                let how = match table.slowdown(other, row) {
                    ..1.005 => "in most rounds faster than".to_owned(),
                    ratio => format!("{} times as fast as", factor(ratio)),
                };
                format!("{commits}, {how} {theirs}{}", self.but(table, row, other))
            }
            _ if ratio.interval.is_none() || rule.best(vec![row, other]).len() == 1 => {
                format!("{commits}, against {their_value} for {theirs}")
            }
            _ => format!("{commits}, and {theirs} is not significantly different"),
        }
    }

    /// How the settings of `row` compare with those of `other` on the same disk.
    fn settings(&self, table: &Table, row: &Row, other: &Row) -> String {
        let is_as_fast = self.report.rule(table).ratio(row, other).is_some_and(|ratio| !looks_slower(ratio));
        if self.report.has_too_few_rounds() || self.report.sufficient_default(row.cell).is_none() || !is_as_fast {
            self.versus(table, row, other)
        } else if self.report.choice_of_settings(row.cell).is_undecided() {
            "No settings are significantly faster than the default".to_owned()
        } else {
            "The default settings are as fast as any".to_owned()
        }
    }

    /// Says so if a table marks another cell as better than the recommended one, unless the headline compares the two.
    fn exception(&self, table: &Table, cell: usize) -> Option<String> {
        let winner = table.row(table.winner?)?;
        let is_compared = self.report.corral_and_zookeeper() == Some((cell, winner.cell));
        if winner.cell == cell || table.as_good.contains(&cell) || is_compared {
            return None;
        }
        Some(format!("With {}, {}", table.title(), self.versus(table, winner, table.row(cell)?)))
    }

    /// Whether snapshots need a disk of their own.
    fn snapshots(&self, pair: &SnapshotPair<'_>, cell: usize) -> String {
        let SnapshotPair { table, shared, separate, helps } = *pair;
        let start = if self.report.choice_of_dirs(cell).is_undecided() {
            "During"
        } else if helps {
            "Snapshots need a separate disk: during"
        } else {
            "A separate disk for snapshots shows no clear benefit: during"
        };

        format!(
            "{start} snapshots, the server {} if they are beside the log, against {} if they are in {}",
            self.commits(table, shared),
            table.speed(separate),
            self.report.cells[separate.cell].data_dir.display()
        )
    }

    /// `None` unless the run has measured the log of `cell` during snapshots, with and without a disk for them.
    fn snapshot_pair(&self, cell: usize) -> Option<SnapshotPair<'_>> {
        let has_snapshots = |table: &&Table| table.noise == Noise::Snapshots.to_string() && table.limit.is_none();
        let tables = self.report.tables.iter().filter(has_snapshots);
        tables.filter_map(|table| self.snapshot_pair_in(table, cell)).min_by_key(|pair| !pair.helps)
    }

    /// Pairs `cell` with a row that has the same log, and its snapshots elsewhere.
    fn snapshot_pair_in<'t>(&'t self, table: &'t Table, cell: usize) -> Option<SnapshotPair<'t>> {
        let cells = &self.report.cells;
        let separation = self.separation(cell);
        let is_twin = |row: &&Row| {
            cells[row.cell].shares_log(&cells[cell])
                && cells[row.cell].mode == cells[cell].mode
                && self.separation(row.cell) != separation
        };
        let twins = self.report.eligible(table).into_iter().filter(is_twin);
        let other = twins.min_by_key(|row| self.separation(row.cell).other_device == separation.other_device)?;

        let own = table.row(cell)?;
        if separation < self.separation(other.cell) {
            return Some(SnapshotPair { table, shared: own, separate: other, helps: false });
        }

        let helps = self.report.rule(table).best(vec![other, own]).iter().all(|row| row.cell != other.cell);
        Some(SnapshotPair { table, shared: other, separate: own, helps })
    }

    fn separation(&self, cell: usize) -> Separation {
        let cell = &self.report.cells[cell];
        let [log, data] = [cell.log(), cell.data()];
        let disks =
            |place: Place<'_>| place.among(&self.report.dir_reports).map(DirReport::disk_names).unwrap_or_default();
        let other_device = disks(log) != disks(data) && disks(log).is_disjoint(&disks(data));
        Separation { other_device, other_dir: log != data }
    }

    /// A sentence about what speaks against the cell with this `name`.
    fn reservation(&self, name: &str, reservation: Reservation<'_>) -> String {
        match reservation {
            Reservation::Stalls(table, other, gap) => {
                let caveat = if gap.evidence == Evidence::Weak {
                    " in a few rounds, which more --rounds would confirm or refute"
                } else {
                    ""
                };
                format!(
                    "With {}, {name} stalled more than {}{caveat}: its {} is {} against {}.",
                    table.title(),
                    self.name(other.cell),
                    tail_metric(gap),
                    time(gap.worse_us),
                    time(gap.better_us)
                )
            }
            Reservation::LongStall(own, other) => format!(
                "The slowest write of {} took {}, against {} for {}.",
                self.name(own.cell),
                time(own.metrics.max_us),
                time(other.metrics.max_us),
                self.name(other.cell)
            ),
            Reservation::Slower(table, other, ratio) => format!(
                "With {}, {name} took {} times as long as {}.",
                table.title(),
                factor(ratio),
                self.name(other.cell)
            ),
            Reservation::Declined(table, ratio) => format!(
                "With {}, {name} became {} times as slow during the run, and may decline further.",
                table.title(),
                factor(ratio)
            ),
            Reservation::Errors(table, count) => {
                let writes = counted(count as usize, "write", "writes");
                format!("With {}, {writes} failed with {name}; the latencies omit failed writes.", table.title())
            }
            Reservation::Retried => {
                format!("A measurement of {name} failed and was repeated; find the cause before you rely on it.")
            }
            Reservation::NoFloor => {
                format!("The floor of {name} could not be measured; see the warning before you rely on it.")
            }
            Reservation::SlowMember(why) => format!("Even with this choice, {why}."),
        }
    }

    fn caveats(&self, main: &Table, row: &Row, rival: Option<&Row>) -> Vec<String> {
        let report = self.report;
        let name = self.name(row.cell);
        // The first sentence then says that nothing is certain, and what to do.
        let is_undecided = report.choice_of_dirs(row.cell).is_undecided();
        let is_compared =
            |table, other: &Row| std::ptr::eq(table, main) && rival.is_some_and(|it| it.cell == other.cell);

        let mut caveats = Vec::new();
        for reservation in report.reservations(row.cell) {
            match reservation {
                Reservation::Slower(table, other, _) if is_undecided && is_compared(table, other) => {}
                // The comparison with the rival has both tail latencies.
                Reservation::Stalls(table, other, _)
                    if is_compared(table, other) && self.states_tail(main, row, other) =>
                {
                    caveats.push(format!("With {}, {name} stalled more.", table.title()));
                }
                _ => caveats.push(self.reservation(&name, reservation)),
            }
        }

        if report.cpu_contention().is_some() && !is_undecided {
            caveats.push("Do not rely on this result: CPU contention may have caused it.".to_owned());
        }
        if let Some(pauses) = report.decisive_pauses() {
            caveats
                .push(format!("The verdict ignores tail latency that is not the disk's: {}.", describe_pauses(pauses)));
        }
        let unfinished: Vec<usize> = report.unfinished(main, Some(row.cell)).map(|(cell, _)| cell).collect();
        if !unfinished.is_empty() {
            let names = report.names().few(&unfinished);
            caveats.push(format!("{names} could not be measured completely, and may be better."));
        }

        for table in &report.tables {
            if let Some(limit) = &table.limit {
                caveats.push(format!("There is no verdict with {}, because {limit}.", table.title()));
            }
        }
        if report.has_too_few_rounds() && !is_undecided {
            caveats.push("There are too few rounds to test for significance.".to_owned());
        }

        if caveats.is_empty() && main.winner == Some(row.cell) {
            caveats.extend(self.worse_tail(main, row));
        }
        caveats
    }

    /// True if [`Writer::versus`] names the tail latencies of a faster `row` and of `other`.
    fn states_tail(&self, table: &Table, row: &Row, other: &Row) -> bool {
        let is_faster = self.report.rule(table).ratio(other, row).is_some_and(loses_on_speed);
        is_faster && !self.shares_dirs(row, other) && self.snapshot_pair(row.cell).is_none()
    }

    /// What a cell achieves, as a predicate.
    fn commits(&self, table: &Table, row: &Row) -> String {
        format!("commits {}{}", if table.compares_throughput() { "" } else { "a write in " }, table.speed(row))
    }

    /// A clause about the tail of `row` if that contradicts its speed, compared with `other`. Otherwise it is empty.
    fn but(&self, table: &Table, row: &Row, other: &Row) -> String {
        let rule = self.report.rule(table);
        let (gap, own_us, their_us) = match (rule.gap(row, other), rule.gap(other, row)) {
            (Some(gap), _) if table.slowdown(row, other) < MATERIAL => (gap, gap.worse_us, gap.better_us),
            (_, Some(gap)) if table.slowdown(row, other) > 1.0 => (gap, gap.better_us, gap.worse_us),
            _ => return String::new(),
        };

        let why = match gap.evidence {
            Evidence::Paused => ", because the whole machine paused".to_owned(),
            _ if table.winner == Some(other.cell) && !table.as_good.contains(&row.cell) => {
                format!(", and {} ranks first", self.name(other.cell))
            }
            _ => String::new(),
        };
        format!(", but its {} is {} against {}{why}", tail_metric(gap), time(own_us), time(their_us))
    }

    /// One sentence for each load, if both Corral and ZooKeeper were measured.
    fn against_zookeeper(&self) -> Vec<String> {
        let Some((corral, zookeeper)) = self.report.corral_and_zookeeper() else { return Vec::new() };
        let sentence = |table: &Table| {
            let ours = table.row(corral)?;
            let theirs = table.row(zookeeper)?;
            let interval = self.report.rule(table).ratio(theirs, ours)?.interval;
            let is_chance = interval.is_some_and(|(low, high)| low <= 1.0 && 1.0 <= high);
            let how = match table.slowdown(theirs, ours) {
                _ if is_chance => "not significantly faster or slower than".to_owned(),
                ratio => format!("{} times as fast as", factor(ratio)),
            };
            let [name, peer] = [corral, zookeeper].map(|cell| self.name(cell));
            Some(format!("With {}, {name} is {how} {peer}{}", table.title(), self.but(table, ours, theirs)))
        };

        self.report.tables.iter().filter(|table| table.limit.is_none()).filter_map(sentence).collect()
    }

    fn worse_tail(&self, table: &Table, winner: &Row) -> Option<String> {
        let rows = table.lower_p99_9.iter().filter_map(|cell| Some((*cell, table.row(*cell)?.metrics.p99_9_us?)));
        let (other, its_us) = rows.min_by(|a, b| a.1.total_cmp(&b.1))?;
        Some(format!(
            "With {}, {} has a significantly worse p99.9 than the equally fast {}: {} against {}.",
            table.title(),
            self.name(winner.cell),
            self.name(other),
            time(winner.metrics.p99_9_us?),
            time(its_us)
        ))
    }

    fn name(&self, cell: usize) -> String {
        self.report.names().in_sentence(cell)
    }
}

fn tail_metric(gap: Gap) -> &'static str {
    if gap.criterion == Criterion::P99 { "tail latency" } else { "mean wait" }
}
