//! A one-line summary of a comparison, with its confidence. It is shown while the comparison runs, and in its report.
//!
//! **Not here**: the comparison ([`super::ranking`]).

use super::ranking::{CellReport, Row, Table};
use crate::cli::numbers::grouped;

impl Table {
    /// The best cell with its figure, and how sure that is; `None` if there is none yet. `name` is the name of a cell.
    pub(crate) fn verdict(&self, cells: &[CellReport], name: impl Fn(usize) -> String) -> Option<String> {
        let winner = self.row(self.winner?)?;
        let does = match self.compares_throughput() {
            true => format!("{} writes/s", grouped(winner.figures.ops_per_s, 0)),
            false => format!("{} us", grouped(winner.figures.p50_us, 1)),
        };
        Some(match self.how_sure(cells) {
            Some(sure) => format!("{} is ahead with {does}; {sure}", name(winner.cell)),
            None => format!("{}: {does}", name(winner.cell)),
        })
    }

    /// How sure it is that the winner is the best; `None` if there is no other one to compare with.
    pub(crate) fn how_sure(&self, cells: &[CellReport]) -> Option<String> {
        let winner = self.row(self.winner?)?;
        let is_durable = |row: &&Row| cells[row.cell].why_not_durable.is_none();
        let others = self.rows.iter().filter(is_durable).count().saturating_sub(1);
        let slower = others.saturating_sub(self.as_good.len() + self.longer_tail.len());
        match (others, slower) {
            (0, _) => None,
            _ if winner.rounds.p50_us.len() == 1 => {
                Some("each cell was measured only once, so significance is unknown".to_owned())
            }
            (_, 0) => Some("no other cell is significantly slower".to_owned()),
            (1, _) => Some("the other is slower (95 % confidence)".to_owned()),
            _ if slower == others => Some(format!("all {others} others are slower (95 % family-wise confidence)")),
            (_, 1) => Some(format!("one of {others} others is slower (95 % family-wise confidence)")),
            _ => Some(format!("{slower} of {others} others are slower (95 % family-wise confidence)")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::figures::tests::series;
    use super::super::report::tests::report;
    use super::*;
    use crate::commands::disks::plan::Scene;
    use crate::commands::disks::plan::noise::Noise;

    #[test]
    fn the_verdict_says_how_sure_it_is() {
        let report = report();
        // Each cell has the same p50 in all rounds.
        let verdict = |rounds: usize, cells: &[(usize, f64)]| {
            let results = cells.iter().map(|(cell, p50_us)| (*cell, series(&vec![*p50_us; rounds], 2_000))).collect();
            let (scene, load) = (Scene { nodes: 0, noise: Noise::None }, "1x1".parse().unwrap());
            let table = Table::new(scene, load, results, &report.cells, &[]);
            table.verdict(&report.cells, |cell| report.cells[cell].mode.clone())
        };
        for (rounds, cells, sure) in [
            (1, &[(1, 100.0), (2, 300.0)][..], "; each cell was measured only once, so significance is unknown"),
            (3, &[(1, 100.0), (2, 300.0)], "; the other is slower (95 % confidence)"),
            (3, &[(1, 100.0), (2, 300.0), (3, 100.0)], "; one of 2 others is slower (95 % family-wise confidence)"),
            (3, &[(1, 100.0), (2, 300.0), (3, 200.0)], "; all 2 others are slower (95 % family-wise confidence)"),
            (2, &[(1, 100.0), (2, 100.0)], "; no other cell is significantly slower"),
        ] {
            assert_eq!(verdict(rounds, cells).unwrap(), format!("uring-direct/dsync is ahead with 100.0 us{sure}"));
        }
        // The first cell is not durable, so it is no opponent.
        assert_eq!(verdict(2, &[(1, 100.0), (0, 50.0)]).unwrap(), "uring-direct/dsync: 100.0 us");
        assert_eq!(verdict(1, &[(0, 50.0)]), None);
    }
}
