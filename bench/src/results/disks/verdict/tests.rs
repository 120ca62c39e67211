//! Tests the conclusions that are drawn from given latencies.

use super::{Conclusion, DisksVerdict};
use crate::host::storage::Storage;
use crate::results::disks::hosts::tests::{add_members, hosts};
use crate::results::disks::metrics::tests::{round, series_of};
use crate::results::disks::noise::Noise;
use crate::results::disks::plan::{Cell, Scenario, Server};
use crate::results::disks::ranking::CellReport;
use crate::results::disks::report::Failure;
use crate::results::disks::report::tests::{cell, report};
use crate::results::disks::{DirReport, DisksReport, Table};
use crate::results::judge::rule::Criterion;
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::statistics::once;

const SCENARIO: Scenario = Scenario { nodes: 0, noise: Noise::None };

pub(crate) fn in_dir(dir: &str) -> Cell {
    Cell { log_dir: dir.into(), data_dir: dir.into(), ..cell("auto", "auto") }
}

pub(crate) fn zookeeper(dir: &str) -> Cell {
    Cell { server: Server::Apache("/jars".into()), settings: Vec::new(), ..in_dir(dir) }
}

pub(crate) fn mounted(kind: &str, device: &str, options: &str) -> Option<FileSystem> {
    Some(FileSystem { dir: String::new(), kind: kind.into(), device: device.into(), options: options.into() })
}

/// A report of ten rounds. Each load has the median of each cell, and the latency of its slowest write in each round.
pub(crate) fn measured(cells: &[Cell], loads: &[(&str, &[(f64, f64)])]) -> DisksReport {
    unranked(cells, loads).concluded()
}

fn unranked(cells: &[Cell], loads: &[(&str, &[(f64, f64)])]) -> DisksReport {
    let dir_report = |dir| DirReport::new(dir, Storage::default());
    let dir_reports = once(cells.iter().flat_map(Cell::dirs)).into_iter().map(dir_report).collect();
    let cells: Vec<CellReport> = cells.iter().map(CellReport::new).collect();

    let series = |(at, (p50_us, slow_us)): (usize, &(f64, f64))| {
        // Neighbouring cells take turns in being 4 % slower.
        let noises = (0..10).map(|nth| if (nth + at) % 2 == 0 { 1.0 } else { 1.04 });
        series_of(noises.map(|noise| round(&[(p50_us * noise, 1_999), (*slow_us, 1)])))
    };
    let table = |(load, latencies): &(&str, &[(f64, f64)])| {
        let all: Vec<_> = latencies.iter().enumerate().map(series).collect();
        Table::new(SCENARIO, load.parse().unwrap(), &Vec::from_iter(all.iter().enumerate()), &cells, &[])
    };

    DisksReport {
        tables: loads.iter().map(table).collect(),
        cells,
        dir_reports,
        parameters: report().parameters,
        ..DisksReport::default()
    }
}

fn two_disks(latencies: [(f64, f64); 2]) -> DisksReport {
    unranked(&[in_dir("/a"), in_dir("/b")], &[("1x1", &latencies)])
}

fn text(report: &DisksReport) -> String {
    let Conclusion { headline, caveats, details, .. } = DisksVerdict::new(report).conclusion;
    [vec![headline], caveats, details].concat().join("|")
}

#[track_caller]
fn assert_concludes(report: DisksReport, advised: Option<usize>, start: &str) {
    let report = report.concluded();
    assert!(text(&report).starts_with(start), "{}", text(&report));
    assert_eq!(report.advice.map(|advice| advice.cell), advised);
}

#[test]
fn one_disk_is_described_in_plain_words() {
    let mut report = unranked(&[cell("pwrite", "dsync"), cell("pwrite", "fsync")], &[("1x1", &[(250.0, 900.0); 2])]);
    report.cells[1].is_default = true;
    assert_concludes(report, Some(1), "This disk commits a write in 260 µs|The default settings are as fast as any.");
}

#[test]
fn the_first_load_decides_and_another_winner_is_named() {
    let loads: [(_, &[_]); 2] = [("1x1", &[(200.0, 900.0), (100.0, 900.0)]), ("16x64", &[(10.0, 90.0), (12.0, 90.0)])];
    let start = "/b commits a write in 104 µs, 2.00 times as fast as /a|\
                 With 16 clients × 64, /a commits 98,100 writes/s";
    assert_concludes(unranked(&[in_dir("/a"), in_dir("/b")], &loads), Some(1), start);
}

#[test]
fn the_steadier_disk_is_recommended_with_both_numbers() {
    let mut report = two_disks([(400.0, 250_000.0), (1_000.0, 2_000.0)]);
    let start = "/b is significantly steadier than /a: its tail latency is 1.04 ms against 240 ms, \
                 although its median is 1.04 ms against 416 µs";
    assert_concludes(report.clone(), Some(1), start);
    report.parameters.rank_by = Criterion::Median;
    let start = "/a commits a write in 416 µs, 2.50 times as fast as /b, \
                 but its tail latency is 240 ms against 1.04 ms|With 1 client, /a stalled more";
    assert_concludes(report, Some(0), start);
}

#[test]
fn a_failed_disk_loses_only_by_its_results() {
    let with = |cell| DisksReport {
        failures: vec![Failure::new(cell, SCENARIO, "killed".into())],
        ..two_disks([(100.0, 200.0), (900.0, 999.0)])
    };
    assert_concludes(with(0), None, "There is no recommendation, because /a was not measured completely (killed)");
    assert_concludes(with(1), Some(0), "/a commits a write in 104 µs, and /b is ruled out: killed");
    let mut never_measured = with(1);
    never_measured.tables[0].rows.pop();
    assert_concludes(never_measured, None, "There is no recommendation, because /b ");
}

#[test]
fn a_failed_floor_is_a_caveat_only_for_the_recommended_disk() {
    let caveats = |failed: usize| {
        let mut report = two_disks([(100.0, 200.0), (900.0, 999.0)]);
        report.dir_reports[failed].why_no_floor = Some("I/O failed".into());
        DisksVerdict::new(&report.concluded()).conclusion.caveats
    };
    assert_eq!(caveats(0), ["The floor of /a could not be measured; see the warning before you rely on it."]);
    assert_eq!(caveats(1), [""; 0]);
}

/// Regression: beside a compiler, one of several equal modes was called seven times as fast, without a caveat.
#[test]
fn cpu_contention_at_any_time_makes_the_result_preliminary() {
    let conclusion = |cpu_busy_percent, cpu_busy_max_percent| {
        let report = two_disks([(509.0, 900.0), (3_630.0, 4_000.0)]);
        DisksVerdict::new(&DisksReport { cpu_busy_percent, cpu_busy_max_percent, ..report }.concluded()).conclusion
    };

    let idle = conclusion(Some(2.0), Some(30.0));
    assert_eq!(idle.recommendation.unwrap(), "Use /a");
    assert_eq!(idle.caveats, [""; 0]);

    for busy in [conclusion(Some(2.0), Some(100.0)), conclusion(Some(100.0), None)] {
        assert_eq!(busy.recommendation.unwrap(), "Use /a, as a preliminary result");
        assert_eq!(busy.caveats, ["Do not rely on this result: CPU contention may have caused it."]);
    }
}

#[test]
fn a_disk_with_a_failed_floor_loses_a_tie() {
    for (failed, healthy) in [(0, 1), (1, 0)] {
        let mut report = two_disks([(100.0, 200.0); 2]);
        report.dir_reports[failed].why_no_floor = Some("I/O failed".into());

        assert!(on_devices(report.clone()).recommendation.unwrap().starts_with("No clear winner: "));
        let advice = report.concluded().advice.unwrap();
        assert_eq!(advice.cell, healthy);
        assert!(advice.alternatives.is_empty(), "{advice:?}");
    }
}

#[test]
fn a_limit_of_the_host_gives_no_verdict() {
    let mut report = two_disks([(100.0, 200.0), (900.0, 999.0)]);
    report.tables[0].limit = Some("of a quota".into());
    assert_eq!(report.clone().concluded().tables[0].winner, None);
    assert_concludes(report, None, "There is no recommendation, because of a quota");
}

#[test]
fn a_slow_disk_on_one_host_rules_out_its_directory_unless_the_others_are_as_slow() {
    let with = |other_us: f64| {
        let mut all = hosts([&[100.0; 6], &[8_000.0; 6], &[100.0; 6]]);
        for (host, mut other) in all.iter_mut().zip(hosts([&[other_us; 6]; 3])) {
            host.dir_reports[0].dir = "/a".into();
            host.dir_reports.push(DirReport { dir: "/b".into(), ..other.dir_reports.remove(0) });
        }
        DisksReport { hosts: all, ..two_disks([(100.0, 200.0), (other_us, other_us)]) }
    };
    assert_concludes(
        with(120.0),
        Some(1),
        "/b commits a write in 120 µs, and /a is ruled out: host zk2 has a slow disk",
    );
    let text = text(&with(9_000.0).concluded());
    assert!(text.starts_with("/a commits"), "{text}");
    assert!(text.contains("|Even with this choice, host zk2"), "{text}");
}

#[test]
fn a_disk_that_freezes_on_one_host_is_ruled_out_if_that_recurs() {
    let with = |maxima_us| {
        let mut all = hosts([&[100.0; 6]; 3]);
        let steady = [2_000.0; 4];
        add_members(&mut all, 0, [steady, maxima_us, steady]);
        add_members(&mut all, 1, [steady; 3]);
        DisksReport { hosts: all, ..two_disks([(100.0, 200.0), (120.0, 200.0)]) }.concluded()
    };
    let stall = "the log of host zk2 stalled for 250 ms, against 2 ms on zk1";
    let recurring = with([250e3, 250e3, 1e3, 250e3]);
    let single = with([1e3, 250e3, 1e3, 1e3]);
    assert!(text(&recurring).contains(&format!("/a is ruled out: {stall}")), "{}", text(&recurring));
    assert!(text(&single).contains(&format!("Even with this choice, {stall}")), "{}", text(&single));
    assert_eq!([recurring, single].map(|report| report.advice.unwrap().cell), [1, 0]);
}

#[test]
fn one_stall_on_the_other_disk_does_not_excuse_stalls_in_most_modes() {
    let with = |maxima_ms: [u32; 6]| {
        let cells = ["/a", "/a", "/a", "/b", "/b", "/b"].map(in_dir);
        let mut report =
            unranked(&cells, &[("1x1", &[100.0, 100.0, 100.0, 130.0, 130.0, 130.0].map(|us| (us, 200.0)))]);
        for row in &mut report.tables[0].rows {
            row.metrics.max_us = f64::from(maxima_ms[row.cell]) * 1e3;
        }
        text(&report.concluded())
    };
    let cases = [[1, 900, 900, 1, 1, 900], [1, 1, 900, 1, 1, 900], [1, 300, 300, 1, 1, 5_000]];
    assert_eq!(cases.map(|case| with(case).contains("The slowest write of")), [true, false, false]);
}

#[test]
fn the_snapshot_comparison_states_its_result() {
    let with = |stall_us| {
        let cells = [in_dir("/a"), Cell { data_dir: "/b".into(), ..in_dir("/a") }];
        let mut report =
            unranked(&cells, &[("1x1", &[(100.0, 200.0); 2]), ("1x1", &[(100.0, stall_us), (100.0, 200.0)])]);
        report.tables[1].noise = Noise::Snapshots.to_string();
        report
    };
    assert_concludes(with(50_000.0), Some(1), "Snapshots need a separate disk: ");
    assert_concludes(with(200.0), Some(0), "A separate disk for snapshots shows no clear benefit: ");

    let tie = text(&with(200.0).concluded());
    assert_eq!(tie.matches("104 µs").count(), 2, "each median is stated once: {tie}");
}

#[test]
fn with_zookeeper_the_conclusion_has_the_ratio_of_every_load() {
    let loads: [(_, &[_]); 3] = [
        ("1x1", &[(100.0, 900.0); 2]),
        ("16x64", &[(10.0, 90.0), (130.0, 900.0)]),
        ("500/s", &[(200.0, 900.0), (100.0, 900.0)]),
    ];
    let mut report = measured(&[in_dir("/a"), zookeeper("/a")], &loads);
    assert_eq!(
        text(&report),
        "With 1 client, Corral is not significantly faster or slower than ZooKeeper|With 16 clients × 64, Corral is \
         13 times as fast as ZooKeeper.|With 500 writes/s, Corral is 0.50 times as fast as ZooKeeper."
    );

    let table = &report.tables[1];
    let ratio = report.rule(table).ratio(table.row(1).unwrap(), table.row(0).unwrap()).unwrap();
    assert_eq!(format!("{:.1?}", ratio.interval.unwrap()), "(12.5, 13.5)");

    // A saved report can have any rounds.
    for table in &mut report.tables {
        table.rows[0].rounds.p50_us.clear();
    }
    assert!(
        text(&report).starts_with("With 16 clients × 64, Corral is 13 times as fast as ZooKeeper"),
        "{}",
        text(&report)
    );
}

#[test]
fn corral_is_compared_with_zookeeper_on_the_same_disk() {
    let cells = [in_dir("/a"), in_dir("/b"), zookeeper("/a"), zookeeper("/b")];
    let report = measured(&cells, &[("1x1", &[300.0, 100.0, 400.0, 500.0].map(|us| (us, 900.0)))]);
    assert!(text(&report).starts_with("With 1 client, Corral in /b is 5.00 times as fast as ZooKeeper in /b"));
}

#[test]
fn one_long_stall_is_a_caveat() {
    let mut report = two_disks([(100.0, 200.0), (50_000.0, 60_000.0)]);
    report.tables[0].rows[0].metrics.max_us = 500_000.0;
    assert!(text(&report.concluded()).contains("|The slowest write of /a took 500 ms, against 60 ms for /b."));
}

/// The conclusion if the directories are on `/dev/vd0`, `/dev/vd1` and so on.
fn on_devices(mut report: DisksReport) -> Conclusion {
    for (index, dir_report) in report.dir_reports.iter_mut().enumerate() {
        dir_report.file_system = mounted("ext4", &format!("/dev/vd{index}"), "");
    }
    DisksVerdict::new(&report.concluded()).conclusion
}

#[test]
fn the_first_sentence_names_the_choice_and_its_device() {
    let clear = on_devices(two_disks([(400.0, 250_000.0), (1_000.0, 2_000.0)]));
    assert_eq!(clear.recommendation.unwrap(), "Use /b (on /dev/vd1)");

    let tie = on_devices(two_disks([(100.0, 900.0); 2])).recommendation.unwrap();
    assert!(tie.starts_with("No clear winner: /") && tie.ends_with(") are about as good"), "{tie}");

    let single = on_devices(unranked(&[in_dir("/a")], &[("1x1", &[(100.0, 900.0)])]));
    assert_eq!(single.recommendation, None);
    assert!(single.headline.starts_with("This disk (/dev/vd0) commits "), "{single:?}");
}

#[test]
fn a_few_failed_writes_are_a_caveat_and_many_prevent_a_verdict() {
    let mut report = two_disks([(100.0, 200.0), (900.0, 999.0)]);
    report.tables[0].rows[0].metrics.errors = 3;
    let few = text(&report.clone().concluded());
    assert!(few.contains("|With 1 client, 3 writes failed with /a"), "{few}");

    report.tables[0].rows[0].metrics.errors = 300;
    assert_concludes(report, None, "There is no recommendation, because /a was not measured completely (300 writes");
}

#[test]
fn a_small_gain_does_not_justify_a_disk_for_snapshots() {
    let with = |shared_us| {
        let cells = [in_dir("/a"), Cell { data_dir: "/b".into(), ..in_dir("/a") }];
        let mut report = unranked(&cells, &[("1x1", &[(shared_us, 200.0), (100.0, 200.0)])]);
        report.tables[0].noise = Noise::Snapshots.to_string();
        report
    };
    assert_concludes(with(106.0), Some(0), "A separate disk for snapshots shows no clear benefit: ");
    assert_concludes(with(124.0), Some(1), "Snapshots need a separate disk: ");
}

/// Regression: a disk with half the throughput was called about as good, because its rounds varied widely.
#[test]
fn a_wide_confidence_interval_leaves_the_result_undecided() {
    let mut report = two_disks([(100.0, 900.0), (130.0, 900.0)]);
    report.tables[0].rows[1].rounds.p50_us = [60.0, 260.0].repeat(5);

    let tie = on_devices(report.clone()).recommendation.unwrap();
    assert!(tie.starts_with("No clear winner: the result between /a (on /dev/vd0) and /b (on /dev/vd1) is "), "{tie}");
    let report = report.concluded();
    assert_eq!(report.tables[0].standing(1, &report.cells).in_words(), "undecided");
}

/// Regression: one disk was recommended although two were perhaps twice as fast, in a verdict of 120 words.
#[test]
fn an_undecided_layout_is_not_recommended() {
    let cells = [in_dir("/a"), Cell { data_dir: "/b".into(), ..in_dir("/a") }];
    let calm = [(100.0, 200.0), (100.0, 50_000.0)];
    let mut report = unranked(&cells, &[("1x1", &calm), ("1x1", &[(140.0, 900.0), (100.0, 900.0)])]);
    report.tables[1].noise = Noise::Snapshots.to_string();
    report.tables[1].rows[1].rounds.p50_us = [60.0, 260.0].repeat(5);

    let report = report.concluded();
    let document = report.document();
    let verdict = format!("{}. {}", document.headline, document.lead);
    assert!(verdict.starts_with("No clear winner: the result between one disk and two is undecided"), "{verdict}");
    assert!(verdict.split(' ').count() <= 60, "{verdict}");
    assert_eq!(document.summary.facts, []);
    assert!(report.advice.unwrap().is_undecided);
}
