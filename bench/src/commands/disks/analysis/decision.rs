//! Derives the recommendation from everything that a run knows: the [rule](super::rule) under each load, failures, slow members
//! of an ensemble, declines, durability and limits.
//!
//! **Invariants**: a disk without a result does not lose by default. Whatever speaks against the recommended cell is one of
//! its [`Reservation`]s.
//!
//! **Not here**: the wording ([`crate::report::model`]).

use super::advice::{Advice, lines};
use super::figures::Row;
use super::hosts::{LongestWrites, MemberReport, avoidable_slow_disk, slow_disks_of};
use super::ranking::Table;
use super::report::DisksReport;
use super::rule::{Evidence, Gap, MATERIAL, Rule};
use super::steady::TimeSeries;
use crate::commands::disks::plan::{Criterion, once};
use corral_measure::statistics::median;

/// From this factor on, a cell has declined during the run.
const DECLINE: f64 = 1.3;
/// A second disk for snapshots must make writes at least this many times as fast, unless it prevents stalls.
const SECOND_DISK_GAIN_MIN: f64 = 1.1;
/// A single stall of this length is worth a caveat, because a short run cannot tell how often it recurs.
const LONG_STALL_US: f64 = 250_000.0;

/// What speaks against a cell without ruling it out.
#[derive(Debug)]
pub(crate) enum Reservation<'a> {
    /// It stalls more than the cell of this row.
    Stalls(&'a Table, &'a Row, Gap),
    /// The first row, which is on the same disk, had a long stall. The second is on another disk, and had none of that length.
    LongStall(&'a Row, &'a Row),
    /// It is so many times as slow as the cell of this row.
    Slower(&'a Table, &'a Row, f64),
    /// It was so many times as slow at the end of the run.
    Declined(&'a Table, f64),
    /// One of its measurements had to be repeated.
    Retried,
    /// So many of its writes failed, which were too few to rule it out.
    Errors(&'a Table, u64),
    SlowMember(String),
}

impl DisksReport {
    /// Ranks the cells, and adds the recommendation and the warnings.
    pub(crate) fn concluded(mut self) -> DisksReport {
        for cell in 0..self.cells.len() {
            self.cells[cell].why_excluded = self.why_unreliable(cell);
        }
        for (cell, why) in self.avoidable_stalls() {
            self.cells[cell].why_excluded = Some(why);
        }
        let dirs = once(self.eligible_cells().map(|cell| self.cells[cell].log_dirs[0].clone()));
        for cell in self.cells.iter_mut().filter(|cell| cell.why_excluded.is_none()) {
            cell.why_excluded = avoidable_slow_disk(&self.hosts, &cell.log_dirs[0], dirs.iter().map(AsRef::as_ref));
        }
        let count = self.tables.len();
        self.tables.iter_mut().for_each(|table| table.rank(&self.cells, self.parameters.rank_by, count));
        let advice = self.advise();
        self.why_no_advice = self.why_undecided(advice.as_ref().map(|advice| advice.cell));
        // The only cell of a steady run was compared with nothing.
        let is_wanted = self.time_series.is_empty() || self.cells.len() > 1;
        self.advice = advice.filter(|_| is_wanted && self.why_no_advice.is_none());
        self.with_warnings()
    }

    /// The decision rule for one of its tables.
    pub(crate) fn rule<'a>(&self, table: &'a Table) -> Rule<'a> {
        table.rule(&self.cells, self.parameters.rank_by, self.tables.len())
    }

    /// The tables with results, in the order in which they decide. Background activity comes first, because a disk has to cope with it.
    pub(crate) fn deciding_tables(&self) -> Vec<&Table> {
        let mut tables: Vec<&Table> = self.tables.iter().filter(|table| !table.rows.is_empty()).collect();
        tables.sort_by_key(|table| !table.is_noisy());
        tables
    }

    fn is_candidate(&self, cell: usize) -> bool {
        self.cells[cell].is_corral && self.cells[cell].why_not_durable.is_none()
    }

    fn is_eligible(&self, cell: usize) -> bool {
        self.is_candidate(cell) && self.cells[cell].why_excluded.is_none()
    }

    fn eligible_cells(&self) -> impl Iterator<Item = usize> {
        (0..self.cells.len()).filter(|cell| self.is_eligible(*cell))
    }

    /// The longest log writes of an ensemble's hosts in one table and in these cells.
    fn longest_writes(
        &self,
        table: &Table,
        has: impl Fn(usize) -> bool,
        metric: fn(&MemberReport) -> Option<f64>,
    ) -> Option<LongestWrites<'_>> {
        let is_in_table =
            |it: &MemberReport| (it.nodes, &it.noise, &it.load) == (table.nodes, &table.noise, &table.load);
        LongestWrites::of(&self.hosts, |it| metric(it).filter(|_| is_in_table(it) && has(it.cell)))
    }

    /// The cells whose log stalls repeatedly on a host of the ensemble while that of another does so on none, each with the reason.
    fn avoidable_stalls(&self) -> Vec<(usize, String)> {
        let (mut pool, mut excluded) = (Vec::from_iter(self.eligible_cells()), Vec::new());
        for table in self
            .deciding_tables()
            .into_iter()
            .filter(|it| it.limit.is_none() && self.parameters.rank_by != Criterion::Median)
        {
            let recurring =
                |cell| Some((cell, self.longest_writes(table, |it| it == cell, |it| it.device_recurring_max_us)?));
            let all: Vec<_> = pool.iter().copied().filter_map(recurring).collect();
            let worse = all.iter().filter(|(_, own)| all.iter().any(|(_, other)| own.is_much_worse_than(other)));
            excluded.extend(worse.filter_map(|(cell, own)| Some((*cell, own.stalling_host()?))));
            pool.retain(|cell| excluded.iter().all(|(it, _)| it != cell));
        }
        excluded
    }

    /// The rows of the cells that may be recommended, the fastest first.
    pub(crate) fn eligible<'a>(&self, table: &'a Table) -> Vec<&'a Row> {
        table.rows.iter().filter(|row| self.is_eligible(row.cell)).collect()
    }

    /// Why the results of a cell are not those of a working server.
    pub(crate) fn why_unreliable(&self, cell: usize) -> Option<String> {
        let failure = self.failures.iter().find(|failure| failure.cell == cell).map(|failure| failure.why.clone());
        // Failed writes are not in the latencies, so a cell could win with them.
        let mut figures = self.tables.iter().filter_map(|table| Some(&table.row(cell)?.figures));
        let errors = figures.find(|it| it.errors > it.writes / 100);
        // A disk that still has its burst credits must not be compared with one that has run out of them.
        let is_cut_short = |it: &TimeSeries| {
            let is_comparable =
                |other: &&TimeSeries| (other.nodes, &other.noise, &other.load) == (it.nodes, &it.noise, &it.load);
            it.cell == cell
                && self.time_series.iter().filter(is_comparable).any(|other| it.seconds() < 0.9 * other.seconds())
        };
        let failure =
            failure.or(self.time_series.iter().any(is_cut_short).then(|| "its load was cut short".to_owned()));
        failure.or(errors.map(|it| format!("{} writes failed, and {} succeeded", it.errors, it.writes)))
    }

    /// Each table breaks the ties of those before it. Among the best cells, the one with the fewest settings is recommended.
    fn advise(&self) -> Option<Advice> {
        let tables: Vec<&Table> = self.deciding_tables().into_iter().filter(|table| table.limit.is_none()).collect();
        let mut pool: Vec<usize> = self.eligible(tables.first()?).iter().map(|row| row.cell).collect();
        for table in &tables {
            let Some(rows) = pool.iter().map(|cell| table.row(*cell)).collect() else { continue };
            let best = self.rule(table).best(rows);
            pool.retain(|cell| best.iter().any(|row| self.can_replace(table, *cell, row)));
        }
        let mut pool = Vec::from_iter(pool.into_iter().map(|cell| (cell, lines(&self.cells[cell]))));
        let fewest = pool.iter().map(|(_, lines)| lines.len()).min()?;
        pool.retain(|(_, lines)| lines.len() == fewest);
        let pool = Vec::from_iter(pool.into_iter().map(|(cell, lines)| (self.reservations(cell).len(), cell, lines)));
        let (_, cell, zoo_cfg) = pool.iter().min_by_key(|(reservations, ..)| *reservations)?.clone();
        let equal = pool.into_iter().filter(|(reservations, ..)| *reservations == 0).map(|(.., lines)| lines);
        let is_best = |table: &&Table| {
            self.rule(table).best(self.eligible(table)).iter().any(|row| self.can_replace(table, cell, row))
        };
        let alternatives = once(equal.filter(|other| *other != zoo_cfg && !self.has_too_few_rounds()));
        Some(Advice { cell, zoo_cfg, is_best_everywhere: tables.iter().all(is_best), alternatives })
    }

    /// True if `cell` is that of `best`, or differs only in that it saves the disk for snapshots at little cost.
    fn can_replace(&self, table: &Table, cell: usize, best: &Row) -> bool {
        if cell == best.cell {
            return true;
        }

        let own = &self.cells[cell];
        let other = &self.cells[best.cell];
        let saves_disk = own.log_dirs == other.log_dirs
            && own.mode == other.mode
            && own.log_dirs.contains(&own.data_dir)
            && own.data_dir != other.data_dir;
        if !saves_disk {
            return false;
        }

        let Some(row) = table.row(cell) else { return false };
        let rule = self.rule(table);
        let is_as_steady = rule.gap(row, best).is_none_or(|gap| gap.evidence == Evidence::Weak);
        is_as_steady && rule.ratio(row, best).is_some_and(|it| it.ratio < SECOND_DISK_GAIN_MIN)
    }

    /// Why the run cannot recommend `best`, or any other cell.
    fn why_undecided(&self, best: Option<usize>) -> Option<String> {
        let main = *self.deciding_tables().first()?;
        // If only some I/O modes fail on a disk, the others stand for it.
        let is_measured =
            |cell: usize| self.eligible(main).iter().any(|row| self.cells[row.cell].shares_dirs(&self.cells[cell]));
        let missing = || self.unfinished(main, best).find(|(cell, _)| !is_measured(*cell));
        main.limit.clone().or_else(|| {
            missing().map(|(cell, why)| format!("{} was not measured completely ({why})", self.names().plain(cell)))
        })
    }

    /// The candidates that have no complete result and had not lost to `best` by then, each with the reason.
    pub(crate) fn unfinished(&self, table: &Table, best: Option<usize>) -> impl Iterator<Item = (usize, String)> {
        (0..self.cells.len()).filter(|cell| self.is_candidate(*cell)).filter_map(move |cell| {
            let row = table.row(cell);
            let why = self
                .why_unreliable(cell)
                .or_else(|| row.is_none().then(|| "the run ended before its turn".to_owned()))?;
            let rows = row.zip(best.and_then(|best| table.row(best))).filter(|(row, _)| row.rounds.p50_us.len() > 2);
            let rule = self.rule(table);
            let has_lost = rows.is_some_and(|(row, best)| {
                rule.gap(best, row).is_none() && rule.best(vec![row, best]).iter().all(|it| it.cell != cell)
            });
            (!has_lost).then_some((cell, why))
        })
    }

    /// What speaks against a cell, at most one reservation of each kind.
    pub(crate) fn reservations(&self, cell: usize) -> Vec<Reservation<'_>> {
        let tables = self.deciding_tables();
        let rows =
            || tables.iter().filter(|table| table.limit.is_none()).filter_map(|table| Some((*table, table.row(cell)?)));
        let stalls = rows().find_map(|(table, row)| {
            let rule = self.rule(table);
            let gaps = rule
                .rows
                .iter()
                .filter(|it| self.is_candidate(it.cell))
                .filter_map(|other| Some((*other, rule.gap(row, other)?)));
            // The isolated stalls of one disk hit its cells at random.
            let counts = |(other, gap): &(&Row, Gap)| {
                gap.evidence > Evidence::Weak || !self.cells[cell].shares_dirs(&self.cells[other.cell])
            };
            gaps.into_iter().find(counts).map(|(other, gap)| Reservation::Stalls(table, other, gap))
        });
        let long_stall = rows().find_map(|(table, _)| self.long_stall(table, cell));
        let slower = rows().find_map(|(table, row)| {
            let (rule, fastest) = (self.rule(table), *self.eligible(table).first()?);
            let is_justified = rule.gap(fastest, row).is_some_and(|gap| gap.evidence == Evidence::Significant);
            let ratio = rule.ratio(row, fastest)?.ratio;
            (ratio >= MATERIAL && !is_justified).then_some(Reservation::Slower(table, fastest, ratio))
        });
        let declined =
            rows().find_map(|(table, row)| Some(Reservation::Declined(table, decline(&self.times_us(table, row))?)));
        let retried = self.retries.iter().any(|failure| failure.cell == cell).then_some(Reservation::Retried);
        let slow_member = self.cells[cell].log_dirs.iter().flat_map(|dir| slow_disks_of(&self.hosts, dir)).next();
        let is_on_disk = |other: usize| self.cells.get(other).is_some_and(|it| it.shares_dirs(&self.cells[cell]));
        let stalling_host =
            |metric| tables.iter().find_map(|table| self.longest_writes(table, is_on_disk, metric)?.stalling_host());
        let slow_member = slow_member
            .or_else(|| stalling_host(|it| it.device_recurring_max_us))
            .or_else(|| stalling_host(|it| it.device_max_us));
        let errors = rows().find(|(_, row)| row.figures.errors > 0);
        let errors = errors.map(|(table, row)| Reservation::Errors(table, row.figures.errors));
        [errors, stalls.or(long_stall), slower, declined, retried, slow_member.map(Reservation::SlowMember)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Finds stalls on the disk of `cell` that are longer than those on another disk, or hit more of its cells. Rare stalls miss some
    /// cells of a disk, and one of those would be recommended.
    fn long_stall<'a>(&self, table: &'a Table, cell: usize) -> Option<Reservation<'a>> {
        let (mut rows, disks) = (self.eligible(table), &self.rule(table).disks);
        rows.sort_by(|a, b| b.figures.max_us.total_cmp(&a.figures.max_us));
        let rows_on = |disk| rows.iter().filter(move |it| disks[it.cell] == disk);
        let stalled = Vec::from_iter(rows_on(disks[cell]).take_while(|it| it.figures.max_us >= LONG_STALL_US));
        let longest_us = stalled.first()?.figures.max_us;
        let is_no_worse = |disk: &usize| rows_on(*disk).all(|it| it.figures.max_us < longest_us * MATERIAL);
        let mut pairs = once(disks.iter().copied())
            .into_iter()
            .filter(is_no_worse)
            .flat_map(|disk| stalled.iter().zip(rows_on(disk)));
        let (own, other) = pairs.find(|(own, other)| own.figures.max_us >= other.figures.max_us * MATERIAL)?;
        Some(Reservation::LongStall(own, other))
    }

    /// The speed of a cell in each round, or in each interval of a steady run.
    fn times_us(&self, table: &Table, row: &Row) -> Vec<f64> {
        let key = (row.cell, table.nodes, &table.noise, &table.load);
        match self.time_series.iter().find(|it| (it.cell, it.nodes, &it.noise, &it.load) == key) {
            Some(series) => series.intervals.iter().filter_map(|interval| interval.mean_us).collect(),
            None => row.rounds.times_us(self.rule(table).load),
        }
    }
}

/// How many times as long the last fifth of `times` took as the first third, if most of it is clearly above that.
fn decline(times: &[f64]) -> Option<f64> {
    let count = Some(times.len()).filter(|count| *count >= 6)?;
    let (first, last) = (median(times[..count / 3].to_vec()), &times[count - (count / 5).max(2)..]);
    let slow = last.iter().filter(|time| **time >= first * DECLINE).count();
    (slow * 4 >= last.len() * 3).then(|| median(last.to_vec()) / first).filter(|ratio| ratio.is_finite())
}
