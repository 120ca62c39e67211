//! Tests the first screen of the reports, and that its parts agree with each other.

use crate::results::disks::DisksReport;
use crate::results::disks::plan::Cell;
use crate::results::disks::report::tests::{cell, report};
use crate::results::disks::verdict::tests::{in_dir, measured, mounted, zookeeper};
use crate::results::load;
use crate::results::load::checks::Check;
use crate::results::probe::metrics::Floor;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn summary(report: &DisksReport) -> String {
    report.document().text(false, Some("report.html".as_ref()), usize::MAX)
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
}

/// The value of a cell such as `1.2 ms` or `3,400/s`, with times in µs.
fn value(cell: &str) -> f64 {
    let (number, unit) = cell.split_once([' ', '/']).unwrap();
    number.replace(',', "").parse::<f64>().unwrap() * if unit == "ms" { 1e3 } else { 1.0 }
}

const STANDINGS_OF_A_TIE: [&str; 3] = ["best", "about as good", "undecided"];

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_headline_the_marks_and_the_chart_of_disks_agree(
        has_zookeeper: bool,
        latencies in prop::array::uniform4((100.0..400.0, prop_oneof![Just(500.0), 1e3..3e5])),
    ) {
        let cells = [in_dir("/a"), if has_zookeeper { zookeeper("/a") } else { in_dir("/b") }];
        let report = measured(&cells, &[("1x1", &latencies[..2]), ("16x64", &latencies[2..])]);
        let document = report.document();
        let verdict = format!("{}. {}", document.headline, document.lead);
        let text = summary(&report);

        let advised = report.names().plain(report.advice.as_ref().unwrap().cell);
        let is_tie = document.summary.table.rows.iter().all(|row| STANDINGS_OF_A_TIE.contains(&row[5].as_str()));
        let start = if is_tie { "No clear winner: ".to_owned() } else { format!("Use {advised}") };
        assert!(has_zookeeper || verdict.starts_with(&start), "{text}");
        assert_has(&document.summary.chart.0, &[&format!("class=\"c0\"></i>{advised}<")]);

        for (rows, speed) in document.summary.table.rows.chunks(2).zip([2, 4]) {
            let [own, other] = rows else { panic!("{text}") };
            assert_eq!(own[1], advised);
            let ratio = value(&own[speed]) / value(&other[speed]);
            for row in rows.iter().filter(|row| row[5].starts_with(|c: char| c.is_ascii_digit())) {
                let expected = if speed == 2 { ratio.max(1.0 / ratio) } else { ratio.min(1.0 / ratio) };
                let scale = if row[5].ends_with("% of the throughput") { 100.0 } else { 1.0 };
                assert!((value(&row[5]) / scale - expected).abs() < 0.0051, "{text}");
            }

            if !STANDINGS_OF_A_TIE.contains(&own[5].as_str()) {
                let about_load = |sentence: &&str| sentence.starts_with(&format!("With {}, ", own[0]));
                let sentence = verdict.split(". ").find(about_load).expect(&text);
                let admissions = [&format!(", {} ", other[1]), "ZooKeeper ranks first", "Corral is 0."];
                assert!(admissions.iter().any(|words| sentence.contains(words)), "{text}");
            }
            if speed == 2 && rows.iter().any(|row| row[5] == "stalls more") {
                assert!(verdict.contains("tail latency is") || verdict.contains("mean wait is"), "{text}");
            }
        }
    }

    #[test]
    fn the_headline_the_conditions_and_the_exit_code_of_a_load_agree(
        limits in prop::collection::vec(("(set\\.)?(p50|p95|p99|p99\\.9|mean|max)", 1..3_000), 0..3),
        is_valid: bool,
    ) {
        let mut report = load::tests::report(Some(500.0), |_| ());
        report.problems.retain(|_| !is_valid);
        let check = |(metric, us)| Check::of_run(&format!("{metric} > {us}us").parse().unwrap(), &report);
        report.conditions = limits.into_iter().map(check).collect();

        let document = report.document();
        let has = |mark: &str| document.summary.facts.iter().any(|(label, _)| label == mark);
        let (code, start) = match (report.conditions.is_empty(), is_valid) {
            (true, true) => (0, "operations"),
            (true, false) => (4, "FAILED"),
            _ if has("FAILED") => (1, "FAILED"),
            (_, true) if !has("undecided") => (0, "PASSED"),
            _ => (3, "UNDECIDED"),
        };
        assert_eq!(report.verdict().status.exit_code(), code);
        assert_has(&document.html(), &[&format!("<h1>{start}")]);
        assert!(document.text(false, None, 100).starts_with(start));
    }
}

#[test]
fn the_summary_has_words_for_marks_and_the_full_report_has_the_rest() {
    assert_has(
        &summary(&report()),
        &[
            "\n1 client  uring-direct/dsync  119 µs",
            "  best\n",
            "  about as good\n",
            "  not durable\n",
            "a/b: no such luck",
        ],
    );
    let verbose = report().document().text(true, None, 100);
    assert_has(
        &verbose,
        &[
            "by origin: 8 x device",
            "uring-direct: io_uring, no page cache",
            "seed 17",
            "try --rounds",
            "The slowest writes of",
        ],
    );
}

#[test]
fn the_default_run_fits_into_about_fifteen_lines() {
    let modes =
        ["uring-direct", "uring-buffered", "pwrite"].map(|io| ["dsync", "fdatasync"].map(|sync| cell(io, sync)));
    let latencies = [100.0, 120.0, 140.0, 160.0, 180.0, 200.0].map(|us| (us, 900.0));
    let text = summary(&measured(&modes.concat(), &[("1x1", &latencies), ("16x64", &latencies)]));
    assert_eq!(text.lines().filter(|line| !line.is_empty()).count(), 17, "{text}");
    assert_has(&text, &[" pwrite/fdatasync ", "\n16 clients × 64 "]);
}

#[test]
fn a_large_comparison_keeps_the_rows_of_its_verdict_and_all_risks() {
    let cells: Vec<Cell> = (0..9).map(|nth| in_dir(&format!("/{nth}"))).chain([zookeeper("/0")]).collect();
    let latencies: Vec<_> = (1..=10).map(|nth| (f64::from(nth) * 1e4, f64::from(nth) * 9e4)).collect();
    let mut report = measured(&cells, &["1x1", "2x1", "3x1", "4x1", "5x1"].map(|load| (load, &latencies[..])));
    report.warnings.add(crate::results::warnings::Concern::Setup, (0..20).map(|nth| format!("a\nb{nth}")));
    report.environment.findings = vec![crate::host::finding::loss("degraded-raid", "md0 is degraded", "why", "")];
    report.cells[0].risks = vec!["the blocks are too small".to_owned()];

    let text = summary(&report);
    assert!(text.lines().count() <= 30, "{text}");
    assert_has(&text, &["  ZooKeeper  /0 ", "and 16 more", "md0 is degraded: why\n", "with Corral in /0, the blocks"]);
}

/// Regression: three rows had the same name, and the best one could tear writes.
#[test]
fn each_factor_has_a_column_and_a_risk_is_never_the_best() {
    let with = |dir, bytes: &str| Cell { settings: vec![("log.blockBytes".into(), bytes.into())], ..in_dir(dir) };
    let cells = [with("/a", "512"), with("/a", "4096"), with("/b", "4096")];
    let mut report = measured(&cells, &[("1x1", &[100.0, 200.0, 400.0].map(|us| (us, 900.0)))]);
    report.cells[0].risks = vec!["the blocks are too small".to_owned()];
    for (place, options) in report.dir_reports.iter_mut().zip(["rw,noatime", "rw,noatime,discard"]) {
        place.file_system = mounted("xfs", "sda", options);
    }

    let table = report.concluded().document().summary.table;
    assert_eq!(table.head[1..5], ["configuration", "log.blockBytes", "mount options", "median"]);
    let rows = Vec::from_iter(table.rows.iter().map(|row| [1, 2, 3, 7].map(|at| &*row[at]).join("|")));
    assert_eq!(rows, ["/a|4096||best", "/a|512||can lose writes", "/b|4096|discard|2.00 times as slow"]);
}

#[test]
fn equal_disks_are_either_and_a_single_one_is_not_the_best() {
    let equal = summary(&measured(&[in_dir("/a"), in_dir("/b")], &[("1x1", &[(100.0, 900.0); 2])]));
    assert_has(&equal, &["# either this or dataDir=/"]);
    let single = summary(&measured(&[in_dir("/a")], &[("1x1", &[(100.0, 900.0)])]));
    assert!(["best", "either", "as good"].iter().all(|word| !single.contains(word)), "{single}");
}

#[test]
fn a_single_disk_is_first_judged_by_its_class_and_its_stalls() {
    for (p50_us, stall_us, verdict) in [
        (100.0, 900.0, "is fast enough"),
        (100.0, 250e3, "stalls too long"),
        (8e3, 9e3, "suits only"),
        (50e3, 60e3, "is too slow"),
    ] {
        let mut report = measured(&[in_dir("/a")], &[("1x1", &[(p50_us, stall_us)])]);
        report.dir_reports[0].floor = Some(Floor { p50_us, ..Floor::default() });
        report.dir_reports[0].file_system = mounted("xfs", "sda", "");
        assert_has(&report.document().headline, &[&format!("This disk (sda) {verdict}")]);
        let has_caveat = report.document().headline.contains("confirm it on an idle machine");
        assert_eq!(has_caveat, verdict == "stalls too long");

        let verdict = if verdict == "is fast enough" { verdict } else { "cannot be judged" };
        let mut shared = report.clone();
        shared.tables[0].rows[0].metrics.problems.insert(load::Kind::SharedDisk, 5);
        assert_has(&shared.concluded().document().headline, &[&format!("This disk (sda) {verdict}")]);
        report.cpu_busy_max_percent = Some(100.0);
        assert_has(&report.document().headline, &[&format!("This disk (sda) {verdict}")]);
    }
}

#[test]
fn a_load_has_a_short_summary_and_all_its_facts_on_request() {
    let document = load::tests::report(Some(0.5), |_| ()).document();
    let text = document.text(false, None, usize::MAX);
    assert!(text.lines().count() <= 15, "{text}");
    assert_has(&text, &["NOTHING WAS DURABLE", "3 (3 no_node)"]);
    assert_eq!(document.summary.table.rows[0][..5], ["set", "103", "10.3 %", "3", "500 µs"]);

    let parts = [
        "1,003 due: 1,000 answered, 3 answered with an error",
        "from the send time",
        "client 3.25, server 21.99",
        "mixed (90 % get)",
        "The slowest writes",
    ];
    assert_has(&document.text(true, None, usize::MAX), &parts);
}
