//! The result of a comparison in a few sentences: which configuration is faster, by how much, and with what confidence. The
//! terminal summary and the HTML report both begin with it.
//!
//! **Invariants**: no I/O. Nothing is called the fastest without a durable opponent and a significant difference. With ZooKeeper
//! as a peer, the headline has a ratio for every load, and all of them are those of the same Corral configuration.
//!
//! **Not here**: the comparison ([`super::ranking`]); the lines for `zoo.cfg` ([`super::advice`]).

use super::ranking::{Row, Table};
use super::report::DisksReport;
use crate::cli::numbers::{listed, short};
use crate::statistics::Ratio;

/// More configurations than this are counted instead of named.
const NAMED: usize = 2;
/// The loads after the first one that get a sentence.
const OTHER_LOADS: usize = 2;

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conclusion {
    /// The answer, without a full stop.
    pub headline: String,
    /// Sentences that quantify it.
    pub details: Vec<String>,
    /// A sentence about a winner whose p99.9 is worse than that of an equally fast configuration.
    pub caveat: Option<String>,
}

impl Conclusion {
    /// `time` formats a latency in µs.
    pub(crate) fn of(report: &DisksReport, time: fn(f64) -> String) -> Conclusion {
        let writer = Writer { report, time };
        let ranked: Vec<Ranked<'_>> =
            report.tables.iter().filter_map(|table| Some((table, table.row(table.winner?)?))).collect();
        let (headline, mut details) = match ranked.split_first() {
            None if report.has_figures() => ("No durable configuration was measured".to_owned(), Vec::new()),
            None => ("Nothing was measured".to_owned(), Vec::new()),
            Some((main, others)) => writer.against_zookeeper().unwrap_or_else(|| writer.ranking(*main, others)),
        };
        let hosts: Vec<String> = report.hosts.iter().map(|host| host.name.clone()).collect();
        details.extend((!hosts.is_empty()).then(|| format!("The servers ran as an ensemble on {}.", listed(&hosts))));
        Conclusion { headline, details, caveat: ranked.iter().find_map(|ranked| writer.worse_tail(*ranked)) }
    }
}

/// A table and its winner.
type Ranked<'a> = (&'a Table, &'a Row);

struct Writer<'a> {
    report: &'a DisksReport,
    time: fn(f64) -> String,
}

impl Writer<'_> {
    /// `None` unless both Corral and ZooKeeper were measured.
    fn against_zookeeper(&self) -> Option<(String, Vec<String>)> {
        let DisksReport { cells, tables, .. } = self.report;
        let (corral, zookeeper) = self.report.corral_and_zookeeper()?;
        let ratio = |table| Some((table, Table::ratio(table, zookeeper, corral, cells)?));
        let ratios: Vec<(&Table, Ratio)> = tables.iter().filter_map(ratio).collect();
        let (main, _) = ratios.first()?;
        let clause = |(nth, (table, ratio)): (usize, &(&Table, Ratio))| {
            let than = if nth == 0 { format!(" as {}", self.name(zookeeper)) } else { String::new() };
            let is_chance = ratio.interval.is_some_and(|(low, high)| low <= 1.0 && 1.0 <= high);
            let doubt = if is_chance { " (not significant)" } else { "" };
            format!("{} times as fast{than} at {}{doubt}", factor(ratio.ratio), table.title())
        };
        let clauses: Vec<String> = ratios.iter().enumerate().map(clause).collect();
        let interval = |(table, ratio): &(&Table, Ratio)| {
            let metric = if table.compares_throughput() { "throughput" } else { "median latency" };
            ratio.interval.map(|(low, high)| format!("{} to {} ({metric})", factor(low), factor(high)))
        };
        let confidence = match ratios.iter().map(interval).collect::<Option<Vec<String>>>().as_deref() {
            None => "There are too few rounds to test for significance.".to_owned(),
            Some([only]) => format!("The 95 % confidence interval is {only}."),
            Some(all) => format!("The 95 % confidence intervals are {}.", listed(all)),
        };
        let (ours, theirs) = (self.result(main, main.row(corral)?), self.value(main, main.row(zookeeper)?));
        let absolute = format!("With Corral at {}, {ours}, against ZooKeeper's {theirs}.", main.title());
        Some((format!("{} is {}", self.name(corral), listed(&clauses)), vec![confidence, absolute]))
    }

    fn ranking(&self, (table, winner): Ranked<'_>, others: &[Ranked<'_>]) -> (String, Vec<String>) {
        let (name, load, result) = (self.name(winner.cell), table.title(), self.result(table, winner));
        let opponents = self.opponents(table);
        if opponents.is_empty() {
            let other = |(table, row): &Ranked<'_>| format!("At {}, {}.", table.title(), self.result(table, row));
            let same = others.iter().filter(|(_, row)| row.cell == winner.cell);
            return (format!("With {name}, {result} at {load}"), same.take(OTHER_LOADS).map(other).collect());
        }
        if opponents.iter().any(|row| row.to_winner.is_none_or(|ratio| ratio.interval.is_none())) {
            let doubt = "There are too few rounds to tell whether the others are slower.".to_owned();
            return (format!("With {name}, {result} at {load}"), vec![doubt]);
        }
        let is_tie = table.as_good.len() == opponents.len();
        let headline = match (&table.as_good[..], &table.longer_tail[..]) {
            ([other], _) if is_tie => {
                let other = self.name(*other);
                format!("{name} and {other} are not significantly different at {load}")
            }
            _ if is_tie => format!("No configuration is significantly faster at {load}: {result} with {name}"),
            ([], []) => format!("{name} is the fastest at {load}: {result}"),
            ([], _) => format!("{name} is the best at {load}: {result}"),
            (equals, _) => format!("{name} ties with {} for the fastest at {load}: {result}", self.names(equals)),
        };
        let stalling = (!table.longer_tail.is_empty())
            .then(|| format!("It stalls less than {}, at the same speed.", self.names(&table.longer_tail)));
        let next = self.next_slower(table).map(|(row, ratio)| {
            format!("It is {} times as fast as {}{}.", factor(ratio.ratio), self.name(row.cell), interval(ratio))
        });
        let absolute = (is_tie && opponents.len() == 1).then(|| format!("With {name}, {result}."));
        let others = others.iter().take(OTHER_LOADS).filter_map(|other| self.other_load(*other, winner.cell));
        let floor = self.faster_disk().filter(|_| is_tie);
        (headline, absolute.into_iter().chain(stalling).chain(next).chain(others).chain(floor).collect())
    }

    /// How `cell`, the winner of the first load, does under another one.
    fn other_load(&self, (table, winner): Ranked<'_>, cell: usize) -> Option<String> {
        let (load, ratio) = (table.title(), table.row(cell)?.to_winner?);
        ratio.interval?;
        let is_sole = winner.cell == cell && table.as_good.is_empty() && table.longer_tail.is_empty();
        let faster = |fast: usize, slow: usize, ratio: Ratio| {
            let (fast, slow) = (self.name(fast), self.name(slow));
            format!("At {load}, {fast} is {} times as fast as {slow}{}.", factor(ratio.ratio), interval(ratio))
        };
        Some(match self.next_slower(table) {
            _ if ratio.is_slower() => faster(winner.cell, cell, ratio),
            Some((next, ratio)) if is_sole => faster(cell, next.cell, ratio),
            Some(_) => format!("At {load}, no other is significantly faster."),
            None => format!("At {load}, there is no significant difference in speed."),
        })
    }

    fn worse_tail(&self, (table, winner): Ranked<'_>) -> Option<String> {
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

    /// The floors can separate disks on which the servers are not significantly different.
    fn faster_disk(&self) -> Option<String> {
        let [fastest, next, ..] = &self.report.floors[..] else { return None };
        self.report.floors[1..].iter().all(|other| other.to_fastest.is_slower()).then(|| {
            let (dir, other) = (fastest.dir.display(), next.dir.display());
            let (fast, slow) = ((self.time)(fastest.p50_us), (self.time)(next.p50_us));
            format!("Without a server, {dir} is faster: a durable append takes {fast}, against {slow} in {other}.")
        })
    }

    /// The durable rows other than the winner, the fastest first.
    fn opponents<'t>(&self, table: &'t Table) -> Vec<&'t Row> {
        table.durable(&self.report.cells).filter(|row| Some(row.cell) != table.winner).collect()
    }

    /// The fastest row that is significantly slower than the winner.
    fn next_slower<'t>(&self, table: &'t Table) -> Option<(&'t Row, Ratio)> {
        self.opponents(table).into_iter().find_map(|row| Some((row, row.to_winner.filter(Ratio::is_slower)?)))
    }

    fn result(&self, table: &Table, row: &Row) -> String {
        let subject = if table.compares_throughput() { "the throughput is" } else { "a write takes" };
        format!("{subject} {}", self.value(table, row))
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

    fn names(&self, cells: &[usize]) -> String {
        match cells.len() {
            ..=NAMED => listed(&cells.iter().map(|cell| self.name(*cell)).collect::<Vec<_>>()),
            count => format!("{count} others"),
        }
    }
}

fn factor(ratio: f64) -> String {
    if (0.1..10.0).contains(&ratio) { format!("{ratio:.2}") } else { short(ratio) }
}

fn interval(ratio: Ratio) -> String {
    ratio.interval.map_or(String::new(), |(low, high)| format!(" (95% CI {}-{})", factor(low), factor(high)))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::super::advice::Advice;
    use super::super::directory::DirReport;
    use super::super::figures::{Series, tests::round};
    use super::super::ranking::CellReport;
    use super::super::report::tests::{cell, report};
    use super::*;
    use crate::cli::numbers::time;
    use crate::commands::disks::plan::noise::Noise;
    use crate::commands::disks::plan::{Cell, Scene, Server};
    use crate::commands::probe::floors::DiskFloor;
    use crate::host::storage::Storage;

    pub(crate) fn in_dir(dir: &str) -> Cell {
        Cell { log_dir: dir.into(), data_dir: dir.into(), ..cell("auto", "auto") }
    }

    pub(crate) fn zookeeper(dir: &str) -> Cell {
        Cell { server: Server::Apache("/jars".into()), settings: Vec::new(), ..in_dir(dir) }
    }

    /// A report of ten rounds. Each load has the median of each cell, and the latency of its slowest 0.5 %.
    pub(crate) fn measured(cells: &[Cell], loads: &[(&str, &[(f64, f64)])]) -> DisksReport {
        let dirs = crate::commands::disks::plan::once(cells.iter().flat_map(Cell::dirs));
        let dir_report = |dir| DirReport { why_volatile: None, ..DirReport::new(dir, Storage::default()) };
        let dir_reports = dirs.into_iter().map(dir_report).collect();
        let cells: Vec<CellReport> = cells.iter().map(|cell| CellReport::new(cell, None, None)).collect();
        let table = |(load, latencies): &(&str, &[(f64, f64)])| {
            let results = latencies.iter().enumerate().map(|(at, (p50_us, slow_us))| {
                let mut series = Series::none();
                for nth in 0..10 {
                    // Neighbouring cells take turns in being 4 % slower.
                    let noise = if (nth + at) % 2 == 0 { 1.0 } else { 1.04 };
                    series.add(round(&[(p50_us * noise, 1_990), (slow_us * noise, 10)]));
                }
                (at, series)
            });
            Table::new(Scene { nodes: 0, noise: Noise::None }, load.parse().unwrap(), results.collect(), &cells, &[])
        };
        let tables: Vec<Table> = loads.iter().map(table).collect();
        DisksReport {
            advice: Advice::of(&cells, &tables),
            cells,
            tables,
            dir_reports,
            failures: Vec::new(),
            ..report()
        }
    }

    fn text(report: &DisksReport) -> String {
        let Conclusion { headline, details, caveat } = Conclusion::of(report, time);
        [headline].into_iter().chain(details).chain(caveat).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn the_faster_disk_is_named_with_its_ratio_and_confidence() {
        let loads: [(_, &[_]); 2] =
            [("1x1", &[(200.0, 900.0), (100.0, 900.0)]), ("16x64", &[(10.0, 90.0), (30.0, 90.0)])];
        assert_eq!(
            text(&measured(&[in_dir("/a"), in_dir("/b")], &loads)),
            "/b is the fastest at 1x1: a write takes 104 us|It is 2.00 times as fast as /a (95% CI 1.92-2.08).|\
             At 16x64, /a is 3.00 times as fast as /b (95% CI 2.88-3.12)."
        );
    }

    #[test]
    fn nothing_is_the_fastest_without_an_opponent_or_a_difference() {
        let alone = measured(&[in_dir("/a")], &[("1x1", &[(100.0, 900.0)])]);
        assert_eq!(text(&alone), "With auto/auto, a write takes 104 us at 1x1");
        let mut tie = measured(&[in_dir("/a"), in_dir("/b")], &[("1x1", &[(100.0, 900.0); 2])]);
        assert!(text(&tie).contains(" are not significantly different at 1x1|With /"), "{}", text(&tie));
        let floor = |dir: &str, ratio: f64| DiskFloor {
            dir: dir.into(),
            p50_us: 40.0 * ratio,
            to_fastest: Ratio { ratio, interval: Some((ratio - 0.1, ratio + 0.1)) },
        };
        tie.floors = vec![floor("/b", 1.0), floor("/a", 2.0)];
        assert!(text(&tie).ends_with("/b is faster: a durable append takes 40 us, against 80 us in /a."));
        tie.tables[0].rows.iter_mut().flat_map(|row| &mut row.to_winner).for_each(|ratio| ratio.interval = None);
        assert!(text(&tie).starts_with("With /") && text(&tie).contains("too few rounds"), "{}", text(&tie));
    }

    #[test]
    fn with_zookeeper_the_headline_has_the_ratio_of_every_load() {
        let loads: [(_, &[_]); 3] = [
            ("1x1", &[(100.0, 900.0); 2]),
            ("16x64", &[(10.0, 90.0), (130.0, 900.0)]),
            ("500/s", &[(200.0, 900.0), (100.0, 900.0)]),
        ];
        let mut report = measured(&[in_dir("/a"), zookeeper("/a")], &loads);
        assert_eq!(
            Conclusion::of(&report, time).headline,
            "Corral is 1.00 times as fast as ZooKeeper at 1x1 (not significant), 13 times as fast at 16x64 and 0.50 times \
             as fast at 500/s"
        );
        assert!(text(&report).contains("12.5 to 13.5 (throughput)"), "{}", text(&report));
        // A saved report can have any rounds.
        report.tables.iter_mut().for_each(|table| table.rows[0].rounds.p50_us.clear());
        assert!(text(&report).starts_with("Corral is 13 times as fast as ZooKeeper at 16x64|"), "{}", text(&report));
    }

    #[test]
    fn corral_is_compared_with_zookeeper_on_the_same_disk() {
        let cells = [in_dir("/a"), in_dir("/b"), zookeeper("/a"), zookeeper("/b")];
        let report = measured(&cells, &[("1x1", &[300.0, 100.0, 400.0, 500.0].map(|us| (us, 900.0)))]);
        assert!(text(&report).starts_with("Corral in /b is 5.00 times as fast as ZooKeeper in /b at 1x1|"));
    }

    #[test]
    fn a_winner_with_a_worse_p99_9_says_so() {
        let of = |latencies: &[(f64, f64)]| {
            Conclusion::of(&measured(&[in_dir("/a"), in_dir("/b")], &[("1x1", latencies)]), time).caveat
        };
        let caveat = of(&[(100.0, 50_000.0), (101.0, 500.0)]).unwrap();
        assert!(
            caveat.starts_with("At 1x1, /a has a significantly worse p99.9 than the equally fast /b: 52 ms"),
            "{caveat}"
        );
        assert_eq!([of(&[(100.0, 500.0), (101.0, 50_000.0)]), of(&[(100.0, 50_000.0), (200.0, 500.0)])], [None, None]);
    }
}
