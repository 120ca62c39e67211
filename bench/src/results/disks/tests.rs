//! Tests the decision rule and the search for the highest rate on scripted rounds.

use super::headroom::{Objective, Search, Step};
use super::metrics::Series;
use super::metrics::tests::round;
use crate::results::judge::rule::{Criterion, Rule};
use std::time::Duration;

/// A cell that freezes for 250 ms, `freezes` times per round, in `rounds` of ten rounds.
#[derive(Clone, Copy)]
struct Behavior {
    median_us: f64,
    freezes: u64,
    rounds: usize,
}

fn best(criterion: Criterion, cells: [Behavior; 2]) -> Vec<usize> {
    let load = "1x1".parse().unwrap();
    let rows = [0, 1].map(|cell| {
        let Behavior { median_us: us, freezes, rounds } = cells[cell];
        let mut series = Series::default();
        let latencies = [(us, (3e6 / us) as u64), (250_000.0, freezes)];
        for nth in 0..10 {
            series.add(round(&latencies[..=usize::from(nth < rounds)]));
        }
        series.row(cell, load).unwrap()
    });
    let rule = Rule { criterion, load, rows: rows.iter().collect(), disks: vec![0, 1], tables: 1 };
    rule.best(rule.rows.clone()).iter().map(|row| row.cell).collect()
}

#[test]
fn the_steadier_cell_wins_if_the_stalls_repeat() {
    let winners = [10, 3, 2].map(|rounds| {
        best(
            Criterion::P99,
            [
                Behavior { median_us: 2_000.0, freezes: 4, rounds },
                Behavior { median_us: 7_000.0, freezes: 0, rounds: 0 },
            ],
        )
    });
    assert_eq!(winners, [[1], [1], [0]]);
    assert_eq!(
        best(
            Criterion::Median,
            [
                Behavior { median_us: 2_000.0, freezes: 4, rounds: 10 },
                Behavior { median_us: 7_000.0, freezes: 0, rounds: 0 }
            ]
        ),
        [0]
    );
    assert_eq!(best(Criterion::P99, [Behavior { median_us: 2_000.0, freezes: 4, rounds: 10 }; 2]), [0, 1]);
}

#[test]
fn with_the_same_p99_the_cell_that_is_frozen_for_longer_loses() {
    assert_eq!(
        best(
            Criterion::P99,
            [
                Behavior { median_us: 1_000.0, freezes: 8, rounds: 10 },
                Behavior { median_us: 2_000.0, freezes: 1, rounds: 10 }
            ]
        ),
        [1]
    );
}

/// The best of cells on different disks. Each has a median and one stall per round, in µs. Those after the first
/// `own` are peers.
fn best_with_stalls(cells: &[(f64, f64)], own: usize) -> Vec<usize> {
    let load = "1x1".parse().unwrap();
    let rows = Vec::from_iter(cells.iter().enumerate().map(|(cell, &(us, stall_us))| {
        let mut series = Series::default();
        for nth in 0..10 {
            series.add(round(&[(us + ((nth + cell) % 2 * 8) as f64, 1_000), (stall_us, 1)]));
        }
        series.row(cell, load).unwrap()
    }));
    let disks = (0..cells.len()).collect();
    let rule = Rule { criterion: Criterion::P99, load, rows: rows.iter().collect(), disks, tables: 1 };
    rule.best_beside(rule.rows[..own].to_vec(), &rule.rows[own..]).iter().map(|row| row.cell).collect()
}

/// Regression: the second cell was recommended, although it is slower than the first and about as steady.
#[test]
fn a_cell_does_not_profit_from_the_steadiness_of_another() {
    let cells = [(200.0, 6_000.0), (280.0, 5_800.0), (280.0, 5_000.0)];
    assert_eq!(best_with_stalls(&cells[..2], 2), [0]);
    assert_eq!(best_with_stalls(&cells[1..], 2), [1, 0]);
    assert_eq!(best_with_stalls(&cells, 3), [2]);
}

/// Regression: ZooKeeper eliminated the first cell, which was recommended, and the table marked the second one as
/// the best.
#[test]
fn a_peer_can_win_but_does_not_decide_among_the_others() {
    let own = [(200.0, 6_000.0), (200.0, 5_000.0)];
    assert_eq!(best_with_stalls(&[own[0], own[1], (280.0, 5_000.0)], 3), [1], "another Corral cell does decide");
    let beside = |peer| best_with_stalls(&[own[0], own[1], peer], 2);
    assert_eq!(beside((280.0, 5_000.0)), [0, 1]);
    assert_eq!(beside((100.0, 3_000.0)), [2]);
}

#[test]
fn a_step_without_replies_limits_the_highest_rate() {
    let latencies = round(&[(500.0, 4_000)]).latencies;
    let step = |rate_per_s, duration| match rate_per_s {
        ..=2_000.0 => Step { rate_per_s, latencies: latencies.clone(), held: true, is_excused: false },
        _ => Step::unanswered(rate_per_s, duration, false),
    };
    let duration = Duration::from_secs(4);
    let mut search = Search::new(Objective { rate_per_s: 1_000.0, p99_us: 5_000.0 }, false);
    for _ in 0..5 {
        search = search.continued(step(1_000.0, duration), duration, |rate, time| Ok(step(rate, time))).unwrap();
    }
    let result = search.headroom();
    assert_eq!((result.fits, result.sustained_per_s, result.is_lower_bound), (Some(true), Some(2_000.0), false));
}
