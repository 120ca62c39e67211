//! Warns if a cell has won by its median latency although it stalls for much of the time.
//!
//! With one write in flight on each connection, cells are ranked by their medians, in which a stall of any length is one write
//! ([`crate::statistics::omission`]). The throughput counts it by its duration.
//!
//! **Invariant**: no I/O.

use super::ranking::Table;
use crate::commands::disks::plan::Load;

/// From this ratio of the mean latency to the median on, the median is misleading. It is 2 for a disk that is frozen half the time.
const MISLEADING_RATIO: f64 = 1.75;

/// The warning for a table, if its winner needs one.
pub(crate) fn warning(table: &Table) -> Option<String> {
    let row = table.rows.iter().find(|row| Some(row.cell) == table.winner)?;
    let ratio = mean_to_median(table.load.parse().ok()?, row.figures.p50_us, &row.rounds.ops_per_s)?;
    Some(format!("at {}, stalls make the winner's mean latency {ratio:.1} times its p50: compare writes/s", table.load))
}

/// The ratio of the mean latency to the median, if it is misleading. The mean follows from the throughput (Little's law).
fn mean_to_median(load: Load, p50_us: f64, rounds_ops_per_s: &[f64]) -> Option<f64> {
    let Load::Closed { connections, outstanding: 1 } = load else { return None };
    let ops_per_s = rounds_ops_per_s.iter().sum::<f64>() / rounds_ops_per_s.len() as f64;
    Some(connections as f64 * 1e6 / ops_per_s / p50_us).filter(|ratio| ratio.is_finite() && *ratio >= MISLEADING_RATIO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ranking_by_medians_is_misled_by_stalls() {
        let of = |load: &str, rounds: &[f64]| mean_to_median(load.parse().unwrap(), 100.0, rounds);
        assert_eq!(of("1x1", &[9_000.0, 1_000.0]), Some(2.0));
        assert_eq!(
            [of("4x1", &[36_000.0]), of("16x64", &[5_000.0]), of("5000/s", &[5_000.0]), of("1x1", &[])],
            [None; 4]
        );
    }
}
