//! Derives the recommendation from everything that a run knows: the [`Rule`] under each load, failures, slow
//! members of an ensemble, declines, durability and limits.
//!
//! **Invariants**: a disk without a result does not lose by default. Whatever speaks against the recommended cell is
//! one of its [`Reservation`]s.
//!
//! **Not here**: the wording ([`super::verdict`]).

use super::advice::{Advice, lines};
use super::hosts::{LongestWrites, MemberReport, avoidable_slow_disk, slow_disks_of};
use super::metrics::Row;
use super::ranking::{CellReport, Table};
use super::report::DisksReport;
use super::steady::TimeSeries;
use crate::results::judge::rule::{Criterion, Evidence, Gap, MATERIAL, Rule};
use corral_measure::host::pauses::Pauses;
use corral_measure::statistics::{median, once};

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
    /// The first row, which is on the same disk, had a long stall. The second is on another disk, and had none of that
    /// length.
    LongStall(&'a Row, &'a Row),
    /// It is so many times as slow as the cell of this row.
    Slower(&'a Table, &'a Row, f64),
    /// It was so many times as slow at the end of the run.
    Declined(&'a Table, f64),
    /// One of its measurements had to be repeated.
    Retried,
    /// The floor of one of its directories could not be measured, for example because of an I/O error.
    NoFloor,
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
        let has_safe_cell = self.eligible_cells().any(|cell| self.cells[cell].risks.is_empty());
        let logs = once(self.eligible_cells().map(|cell| self.cells[cell].log()));
        let why_avoidable = |cell: &CellReport| {
            let risk = if has_safe_cell { cell.risks.first() } else { None };
            cell.why_excluded
                .clone()
                .or(risk.cloned())
                .or_else(|| avoidable_slow_disk(&self.hosts, cell.log(), logs.iter().copied()))
        };
        for (cell, why) in Vec::from_iter(self.cells.iter().map(why_avoidable)).into_iter().enumerate() {
            self.cells[cell].why_excluded = why;
        }

        let count = self.tables.len();
        for table in &mut self.tables {
            table.rank(&self.cells, self.parameters.rank_by, count);
        }

        let advice = self.advise();
        if self.parameters.objective.is_some() {
            self.advice = self.advise_by_headroom(advice.map(|advice| advice.cell));
            self.why_no_advice = self.advice.is_none().then(|| "no configuration passes the objective".to_owned());
            return self.with_warnings();
        }
        self.why_no_advice = self.why_undecided(advice.as_ref().map(|advice| advice.cell));
        // The only cell of a steady run was compared with nothing.
        let is_wanted = self.time_series.is_empty() || self.cells.len() > 1;
        self.advice = if is_wanted && self.why_no_advice.is_none() { advice } else { None };
        self.with_warnings()
    }

    pub(crate) fn rule<'a>(&self, table: &'a Table) -> Rule<'a, Row> {
        table.rule(&self.cells, self.parameters.rank_by, self.tables.len())
    }

    /// The tables with results, in the order in which they decide. Background activity comes first, because a disk has
    /// to cope with it.
    pub(crate) fn deciding_tables(&self) -> Vec<&Table> {
        let mut tables: Vec<&Table> = self.tables.iter().filter(|table| !table.rows.is_empty()).collect();
        tables.sort_by_key(|table| !table.is_noisy());
        tables
    }

    /// The tail metric by which the winner beat its fastest rival. `None` if speed decided.
    pub(crate) fn deciding_tail(&self, table: &Table) -> Option<Criterion> {
        let winner = table.row(table.winner?)?;
        let rival = self.eligible(table).into_iter().find(|row| row.cell != winner.cell)?;
        if !table.longer_tail.contains(&rival.cell) {
            return None;
        }

        let rule = self.rule(table);
        rule.gap(rival, winner).map(|gap| gap.criterion.max(rule.criterion))
    }

    fn is_candidate(&self, cell: usize) -> bool {
        self.cells[cell].is_corral && self.cells[cell].why_not_durable.is_none()
    }

    pub(super) fn is_eligible(&self, cell: usize) -> bool {
        self.is_candidate(cell) && self.cells[cell].why_excluded.is_none()
    }

    pub(super) fn eligible_cells(&self) -> impl Iterator<Item = usize> {
        (0..self.cells.len()).filter(|cell| self.is_eligible(*cell))
    }

    /// The longest log writes of an ensemble's hosts in one table and in these cells.
    fn longest_writes(
        &self,
        table: &Table,
        includes_cell: impl Fn(usize) -> bool,
        metric: fn(&MemberReport) -> Option<f64>,
    ) -> Option<LongestWrites<'_>> {
        LongestWrites::of(&self.hosts, |member| {
            let is_in_table = member.nodes == table.nodes && member.noise == table.noise && member.load == table.load;
            if is_in_table && includes_cell(member.cell) { metric(member) } else { None }
        })
    }

    /// The cells whose log stalls repeatedly on a host of the ensemble while that of another does so on none, each with
    /// the reason.
    fn avoidable_stalls(&self) -> Vec<(usize, String)> {
        if self.parameters.rank_by == Criterion::Median {
            return Vec::new();
        }

        let mut pool: Vec<usize> = self.eligible_cells().collect();
        let mut excluded = Vec::new();
        for table in self.deciding_tables().into_iter().filter(|table| table.limit.is_none()) {
            let recurring =
                |cell| self.longest_writes(table, |other| other == cell, |member| member.device_recurring_max_us);
            let writes_by_cell: Vec<_> = pool.iter().filter_map(|&cell| Some((cell, recurring(cell)?))).collect();

            for (cell, own) in &writes_by_cell {
                let is_avoidable = writes_by_cell.iter().any(|(_, other)| own.is_much_worse_than(other));
                if is_avoidable && let Some(why) = own.stalling_host() {
                    excluded.push((*cell, why));
                    pool.retain(|other| other != cell);
                }
            }
        }
        excluded
    }

    /// The rows of the cells that may be recommended, the fastest first.
    pub(crate) fn eligible<'a>(&self, table: &'a Table) -> Vec<&'a Row> {
        table.rows.iter().filter(|row| self.is_eligible(row.cell)).collect()
    }

    /// Why the results of a cell are not those of a working server.
    pub(crate) fn why_unreliable(&self, cell: usize) -> Option<String> {
        if let Some(failure) = self.failures.iter().find(|failure| failure.cell == cell) {
            return Some(failure.why.clone());
        }

        // A disk that still has its burst credits must not be compared with one that has run out of them.
        if self.time_series.iter().any(|series| series.cell == cell && self.is_cut_short(series)) {
            return Some("its load was cut short".to_owned());
        }

        // Failed writes are not in the latencies, so a cell could win with them.
        let mut rows = self.tables.iter().filter_map(|table| table.row(cell));
        let failing = rows.find(|row| row.metrics.errors > row.metrics.writes / 100)?;
        Some(format!("{} writes failed, and {} succeeded", failing.metrics.errors, failing.metrics.writes))
    }

    /// True if another cell ran clearly longer in the same scenario and under the same load.
    fn is_cut_short(&self, series: &TimeSeries) -> bool {
        self.time_series
            .iter()
            .filter(|other| other.nodes == series.nodes && other.noise == series.noise && other.load == series.load)
            .any(|other| series.seconds() < 0.9 * other.seconds())
    }

    /// Each table breaks the ties of those before it. Among the best cells, the one with the fewest settings is
    /// recommended.
    fn advise(&self) -> Option<Advice> {
        let tables: Vec<&Table> = self.deciding_tables().into_iter().filter(|table| table.limit.is_none()).collect();
        let mut pool: Vec<usize> = self.eligible(tables.first()?).iter().map(|row| row.cell).collect();
        for table in &tables {
            let Some(rows) = pool.iter().map(|cell| table.row(*cell)).collect() else { continue };
            let best = self.rule(table).best(rows);
            pool.retain(|cell| best.iter().any(|row| self.can_replace(table, *cell, row)));
        }

        let mut configs: Vec<_> = pool.into_iter().map(|cell| (cell, lines(&self.cells[cell]))).collect();
        let fewest = configs.iter().map(|(_, zoo_cfg)| zoo_cfg.len()).min()?;
        configs.retain(|(_, zoo_cfg)| zoo_cfg.len() == fewest);

        let (cell, zoo_cfg) = configs.iter().min_by_key(|(cell, _)| self.reservations(*cell).len())?.clone();
        configs.retain(|(other, lines)| *lines != zoo_cfg && self.reservations(*other).is_empty());
        let alternatives =
            if self.has_too_few_rounds() { Vec::new() } else { once(configs.into_iter().map(|(_, lines)| lines)) };
        let is_best_everywhere = tables.iter().all(|table| {
            let best = self.rule(table).best(self.eligible(table));
            best.iter().any(|row| self.can_replace(table, cell, row))
        });
        let is_undecided = self.choice_of_dirs(cell).is_undecided();
        Some(Advice { cell, zoo_cfg, is_best_everywhere, is_undecided, alternatives })
    }

    /// True if `cell` is that of `best`, or differs only in that it saves the disk for snapshots at little cost.
    fn can_replace(&self, table: &Table, cell: usize, best: &Row) -> bool {
        if cell == best.cell {
            return true;
        }

        let own = &self.cells[cell];
        let other = &self.cells[best.cell];
        let saves_disk = own.shares_log(other)
            && own.mode == other.mode
            && own.log_dirs.contains(&own.data_dir)
            && own.data_dir != other.data_dir;
        if !saves_disk {
            return false;
        }

        let Some(row) = table.row(cell) else { return false };
        let rule = self.rule(table);
        let is_as_steady = rule.gap(row, best).is_none_or(|gap| gap.evidence <= Evidence::Weak);
        is_as_steady && rule.ratio(row, best).is_some_and(|slowdown| slowdown.ratio < SECOND_DISK_GAIN_MIN)
    }

    /// Why the run cannot recommend `best`, or any other cell.
    fn why_undecided(&self, best: Option<usize>) -> Option<String> {
        let main = *self.deciding_tables().first()?;
        if let Some(limit) = &main.limit {
            return Some(limit.clone());
        }

        // If only some I/O modes fail on a disk, the others stand for it.
        let is_measured =
            |cell: usize| self.eligible(main).iter().any(|row| self.cells[row.cell].shares_dirs(&self.cells[cell]));
        let (cell, why) = self.unfinished(main, best).find(|(cell, _)| !is_measured(*cell))?;
        Some(format!("{} was not measured completely ({why})", self.names().in_sentence(cell)))
    }

    /// The candidates that have no complete result and had not lost to `best` by then, each with the reason.
    pub(crate) fn unfinished(&self, table: &Table, best: Option<usize>) -> impl Iterator<Item = (usize, String)> {
        (0..self.cells.len()).filter(|cell| self.is_candidate(*cell)).filter_map(move |cell| {
            let why = match self.why_unreliable(cell) {
                Some(why) => why,
                None if table.row(cell).is_none() => "the run ended before its turn".to_owned(),
                None => return None,
            };
            if best.is_some_and(|best| self.has_lost(table, cell, best)) {
                return None;
            }
            Some((cell, why))
        })
    }

    /// True if the rounds that `cell` has completed already show that it loses to `best`.
    fn has_lost(&self, table: &Table, cell: usize, best: usize) -> bool {
        let Some(row) = table.row(cell) else { return false };
        let Some(best) = table.row(best) else { return false };
        if row.rounds.p50_us.len() <= 2 {
            return false;
        }

        let rule = self.rule(table);
        rule.gap(best, row).is_none() && rule.best(vec![row, best]).iter().all(|winner| winner.cell != cell)
    }

    /// What speaks against a cell, at most one reservation of each kind.
    pub(crate) fn reservations(&self, cell: usize) -> Vec<Reservation<'_>> {
        let tables = self.deciding_tables();
        let rows =
            || tables.iter().filter(|table| table.limit.is_none()).filter_map(|table| Some((*table, table.row(cell)?)));

        let stalls = rows().find_map(|(table, row)| self.more_stalls(table, row));
        let long_stall = rows().find_map(|(table, _)| self.long_stall(table, cell));
        let slower = rows().find_map(|(table, row)| self.unjustified_slowness(table, row));
        let declined =
            rows().find_map(|(table, row)| Some(Reservation::Declined(table, decline(&self.times_us(table, row))?)));

        let retried = self.retries.iter().any(|failure| failure.cell == cell).then_some(Reservation::Retried);
        let slow_member = self.slow_member(&tables, cell).map(Reservation::SlowMember);
        let errors = rows()
            .find(|(_, row)| row.metrics.errors > 0)
            .map(|(table, row)| Reservation::Errors(table, row.metrics.errors));

        let no_floor = (!self.floor_failures(self.cells[cell].log()).is_empty()).then_some(Reservation::NoFloor);

        [errors, no_floor, stalls.or(long_stall), slower, declined, retried, slow_member]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The worst pauses of the machine that may make up much of a tail latency, and so hide a disk's stalls.
    pub(crate) fn decisive_pauses(&self) -> Option<Pauses> {
        let rows = self.tables.iter().flat_map(|table| table.durable(&self.cells));
        let affected = rows
            .filter(|row| row.metrics.corrected_p99_us.is_some_and(|us| 3.0 * row.metrics.machine_pauses.tail_us > us));
        affected.map(|row| row.metrics.machine_pauses).max_by(|a, b| a.percent.total_cmp(&b.percent))
    }

    /// Finds a candidate that stalls less than the cell of `row`.
    fn more_stalls<'a>(&self, table: &'a Table, row: &Row) -> Option<Reservation<'a>> {
        let rule = self.rule(table);
        for &other in rule.rows.iter().filter(|other| self.is_candidate(other.cell)) {
            let Some(gap) = rule.gap(row, other).filter(|gap| gap.evidence != Evidence::Paused) else { continue };

            // The isolated stalls of one disk hit its cells at random.
            if gap.evidence > Evidence::Weak || !self.cells[row.cell].shares_dirs(&self.cells[other.cell]) {
                return Some(Reservation::Stalls(table, other, gap));
            }
        }
        None
    }

    /// Checks whether `row` is materially slower than the fastest one without being significantly steadier.
    fn unjustified_slowness<'a>(&self, table: &'a Table, row: &Row) -> Option<Reservation<'a>> {
        let rule = self.rule(table);
        let fastest = *self.eligible(table).first()?;

        let is_justified = rule.gap(fastest, row).is_some_and(|gap| gap.evidence == Evidence::Significant);
        let ratio = rule.ratio(row, fastest)?.ratio;
        (ratio >= MATERIAL && !is_justified).then_some(Reservation::Slower(table, fastest, ratio))
    }

    /// One line if the disk of `cell` is slow or stalls on a host of the ensemble.
    fn slow_member(&self, tables: &[&Table], cell: usize) -> Option<String> {
        let own = &self.cells[cell];
        if let Some(slow_disk) = slow_disks_of(&self.hosts, own.log()).into_iter().next() {
            return Some(slow_disk);
        }

        let is_on_disk = |index: usize| self.cells.get(index).is_some_and(|other| other.shares_dirs(own));
        let stalling_host =
            |metric| tables.iter().find_map(|table| self.longest_writes(table, is_on_disk, metric)?.stalling_host());
        stalling_host(|member| member.device_recurring_max_us).or_else(|| stalling_host(|member| member.device_max_us))
    }

    /// Finds stalls on the disk of `cell` that are longer than those on another disk, or hit more of its cells. Rare
    /// stalls miss some cells of a disk, and one of those would be recommended.
    fn long_stall<'a>(&self, table: &'a Table, cell: usize) -> Option<Reservation<'a>> {
        let disks = &self.rule(table).disks;
        let mut rows = self.eligible(table);
        rows.sort_by(|a, b| b.metrics.max_us.total_cmp(&a.metrics.max_us));
        let rows_on = |disk| rows.iter().filter(move |row| disks[row.cell] == disk);

        let stalled: Vec<_> = rows_on(disks[cell])
            .filter(|row| row.metrics.max_us >= LONG_STALL_US.max(2.0 * row.metrics.machine_pauses.longest_us))
            .collect();
        let longest_us = stalled.first()?.metrics.max_us;

        for disk in once(disks.iter().copied()) {
            let is_no_worse = rows_on(disk).all(|row| row.metrics.max_us < longest_us * MATERIAL);
            if !is_no_worse {
                continue;
            }
            for (own, other) in stalled.iter().zip(rows_on(disk)) {
                if own.metrics.max_us >= other.metrics.max_us * MATERIAL {
                    return Some(Reservation::LongStall(own, other));
                }
            }
        }
        None
    }

    /// The speed of a cell in each round, or in each interval of a steady run.
    fn times_us(&self, table: &Table, row: &Row) -> Vec<f64> {
        let key = (row.cell, table.nodes, &table.noise, &table.load);
        match self.time_series.iter().find(|series| (series.cell, series.nodes, &series.noise, &series.load) == key) {
            Some(series) => series.intervals.iter().filter_map(|interval| interval.mean_us).collect(),
            None => row.rounds.times_us(self.rule(table).load),
        }
    }
}

/// How many times as long the last fifth of `times` took as the first third, if most of it is clearly above that.
fn decline(times: &[f64]) -> Option<f64> {
    let count = times.len();
    if count < 6 {
        return None;
    }

    let initial = median(times[..count / 3].to_vec());
    let last_fifth = &times[count - (count / 5).max(2)..];
    let slow = last_fifth.iter().filter(|time| **time >= initial * DECLINE).count();
    if slow * 4 < last_fifth.len() * 3 {
        return None;
    }

    let ratio = median(last_fifth.to_vec()) / initial;
    ratio.is_finite().then_some(ratio)
}
