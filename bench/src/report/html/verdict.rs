//! The top of the page of a comparison: the key metrics and the remarks below the headline.
//!
//! **Not here**: the judgement, which the report already has; the charts ([`super::disks`]).

use super::numbers::{SPACE, listed, percentile, short, time};
use super::page::{KeyFigure, Lead};
use crate::cli::numbers::counted;
use crate::commands::disks::{Conclusion, DirReport, DisksReport, Figures, Row, Table};
use crate::commands::load::stalls::ENOUGH;

/// More configurations than this are counted instead of named.
const NAMED: usize = 3;

/// A comparison under one load, and the row that the headline is about: Corral's beside ZooKeeper, otherwise the winner.
pub(super) struct Verdict<'a> {
    disks: &'a DisksReport,
    table: &'a Table,
    best: &'a Row,
}

impl<'a> Verdict<'a> {
    /// `None` without a winner.
    pub(super) fn of(disks: &'a DisksReport, table: &'a Table) -> Option<Verdict<'a>> {
        let corral = disks.corral_and_zookeeper().and_then(|(corral, _)| table.row(corral));
        Some(Verdict { disks, table, best: corral.or(table.row(table.winner?))? })
    }

    /// What stands below the headline.
    pub(super) fn lead(&self, conclusion: &Conclusion) -> Lead {
        let remarks = [
            ("Result", conclusion.details.clone()),
            ("Caveat", conclusion.caveat.iter().cloned().collect()),
            ("Best tail", self.tail()),
            ("Stalls", self.stalls()),
            ("Floor", self.floors()),
        ];
        let remarks = remarks.into_iter().filter(|(_, sentences)| !sentences.is_empty());
        Lead {
            figures: self.figures(),
            remarks: remarks.map(|(name, sentences)| (name, sentences.join(" "))).collect(),
        }
    }

    fn figures(&self) -> Vec<KeyFigure> {
        let it = &self.best.figures;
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
        let floor = self.floor().map(|(append, _)| KeyFigure {
            name: "The disk alone".to_owned(),
            value: time(append),
            note: format!("4{SPACE}KiB, durable"),
        });
        times.chain(floor).collect()
    }

    fn names(&self, cells: &[usize]) -> Vec<String> {
        cells.iter().filter(|at| **at < self.disks.cells.len()).map(|at| self.disks.full_name(*at)).collect()
    }

    fn tail(&self) -> Vec<String> {
        // Reports of earlier versions name a best tail even without an opponent.
        let compared = self.table.durable(&self.disks.cells).filter(|row| row.figures.p99_us.is_some()).count();
        let steadiest = self.table.best_tail.and_then(|cell| self.table.row(cell)).filter(|_| compared > 1);
        let Some((row, p99_us)) = steadiest.and_then(|row| Some((row, row.figures.p99_us?))) else { return Vec::new() };
        let best = format!("{}: {} within {}.", self.disks.full_name(row.cell), percentile(100.0), time(p99_us));
        [best].into_iter().chain(not_significantly_different(&self.names(&self.table.tail_as_good))).collect()
    }

    fn stalls(&self) -> Vec<String> {
        let Figures { p99_stalls, stall_origins, .. } = &self.best.figures;
        let origins: Vec<String> =
            stall_origins.iter().map(|(origin, count)| format!("{count}{SPACE}×{SPACE}{origin}")).collect();
        let origins = (!origins.is_empty())
            .then(|| format!("The longest stalls of each round, by origin: {}.", listed(&origins)));
        let few = p99_stalls.filter(|stalls| *stalls < ENOUGH).map(|stalls| {
            let stalls = counted(stalls as usize, "separate stall", "separate stalls");
            format!("The p99 is based on only {stalls}, so it may differ in the next run.")
        });
        origins.into_iter().chain(few).collect()
    }

    fn floors(&self) -> Vec<String> {
        let each = self.disks.floors.iter().map(|it| format!("{} in {}", time(it.p50_us), it.dir.display()));
        let each = Some(listed(&each.collect::<Vec<_>>())).filter(|text| !text.is_empty());
        let each = each.map(|text| format!("Without a server, a durable append takes {text}."));
        let own = self.floor().zip(self.best.to_floor).map(|((_, echo), ratio)| {
            let both = format!("the disk's floor plus a TCP echo ({})", time(echo));
            match ratio {
                ratio if ratio < 0.95 => {
                    format!("A write took less than {both}, so other programs must have disturbed those measurements.")
                }
                _ => format!("The lower bound is {both}; a write takes {} times as long.", short(ratio)),
            }
        });
        each.into_iter().chain(own).collect()
    }

    /// The floor of the winner's directory.
    fn floor(&self) -> Option<(f64, f64)> {
        let log_dirs = &self.disks.cells[self.best.cell].log_dirs;
        self.disks.dir_reports.iter().find(|dir_report| *log_dirs == [dir_report.dir.as_path()]).and_then(floor)
    }
}

fn not_significantly_different(names: &[String]) -> Option<String> {
    named(names).map(|others| format!("It is not significantly different from {others}."))
}

fn named(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| if names.len() > NAMED { format!("{} others", names.len()) } else { listed(names) })
}

/// The floor of a directory: the durable append and the TCP echo, in µs.
pub(super) fn floor(dir_report: &DirReport) -> Option<(f64, f64)> {
    Some((dir_report.floor.as_ref()?.p50_us, dir_report.echo_p50_us?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::probe::floors::DiskFloor;
    use crate::statistics::Ratio;

    #[test]
    fn the_top_has_the_conclusion_the_best_tail_and_each_disk() {
        let mut disks = crate::commands::disks::example();
        let floor = |dir: &str, ratio: f64| DiskFloor {
            dir: dir.into(),
            p50_us: 74.0 * ratio,
            to_fastest: Ratio { ratio, interval: Some((ratio - 0.1, ratio + 0.1)) },
        };
        disks.floors = vec![floor("A", 1.0), floor("B", 2.0)];
        let mut table = disks.tables[0].clone();
        let is_other = |cell: &usize| Some(*cell) != table.winner && disks.cells[*cell].why_not_durable.is_none();
        table.as_good = table.rows.iter().map(|row| row.cell).filter(is_other).collect();
        (table.best_tail, table.tail_as_good) = (Some(table.as_good[0]), Vec::new());
        table.rows.iter_mut().for_each(|row| row.figures.p99_us = Some(400.0));

        let conclusion =
            Conclusion { headline: String::new(), details: vec!["A.".into(), "B.".into()], caveat: Some("C.".into()) };
        let plain = |text: &str| text.replace(SPACE, " ");
        let Lead { figures, remarks } = Verdict::of(&disks, &table).unwrap().lead(&conclusion);
        assert_eq!([plain(&figures[0].value), plain(&figures[1].value)], ["119 µs", "400 µs"]);
        assert_eq!(figures[2].name, "Slowest write");
        let remark = |name| plain(&remarks.iter().find(|(of, _)| *of == name).unwrap().1);
        assert_eq!([remark("Result"), remark("Caveat")], ["A. B.", "C."]);
        assert_eq!(remark("Best tail"), format!("{}: 99 % within 400 µs.", disks.full_name(table.as_good[0])));
        assert!(remark("Floor").contains("74 µs in A and 148 µs in B"));
    }
}
