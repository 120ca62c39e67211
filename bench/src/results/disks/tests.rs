//! Tests the decision rule and the search for the highest rate on scripted rounds.

use super::headroom::{Objective, Search, Step};
use super::metrics::Round;
use super::metrics::tests::{round, series_of};
use crate::results::judge::rule::{Criterion, Rule};
use std::time::Duration;

/// The best of cells on different disks, each with its rounds. Those after the first `own` are peers.
fn best(criterion: Criterion, cells: &[Vec<Round>], own: usize) -> Vec<usize> {
    let load = "1x1".parse().unwrap();
    let rows = cells.iter().enumerate().map(|(cell, rounds)| series_of(rounds.clone()).row(cell, load).unwrap());
    let rows = Vec::from_iter(rows);
    let rule = Rule { criterion, load, rows: rows.iter().collect(), disks: (0..cells.len()).collect(), tables: 1 };
    rule.best_beside(rule.rows[..own].to_vec(), &rule.rows[own..]).iter().map(|row| row.cell).collect()
}

/// A cell that freezes for 250 ms, `freezes` times per round, in `rounds` of ten rounds.
fn freezing(median_us: f64, freezes: u64, rounds: usize) -> Vec<Round> {
    let latencies = [(median_us, (3e6 / median_us) as u64), (250_000.0, freezes)];
    (0..10).map(|nth| round(&latencies[..=usize::from(nth < rounds)])).collect()
}

#[test]
fn the_steadier_cell_wins_if_the_stalls_repeat() {
    let cells = |rounds| [freezing(2_000.0, 4, rounds), freezing(7_000.0, 0, 0)];
    assert_eq!([10, 3, 2].map(|rounds| best(Criterion::P99, &cells(rounds), 2)), [[1], [1], [0]]);
    assert_eq!(best(Criterion::Median, &cells(10), 2), [0]);
    assert_eq!(best(Criterion::P99, &vec![freezing(2_000.0, 4, 10); 2], 2), [0, 1]);
}

#[test]
fn with_the_same_p99_the_cell_that_is_frozen_for_longer_loses() {
    assert_eq!(best(Criterion::P99, &[freezing(1_000.0, 8, 10), freezing(2_000.0, 1, 10)], 2), [1]);
}

/// The [`best`] of cells that each have a median and one stall per round, in µs.
fn best_with_stalls(cells: &[(f64, f64)], own: usize) -> Vec<usize> {
    let rounds = cells.iter().enumerate().map(|(cell, &(us, stall_us))| {
        (0..10).map(|nth| round(&[(us + ((nth + cell) % 2 * 8) as f64, 1_000), (stall_us, 1)])).collect()
    });
    best(Criterion::P99, &Vec::from_iter(rounds), own)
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
