//! The command line of the simulator, `corral-tool sim`. The simulator itself is tested in `tools/sim/tests`.

use corral_testkit::output::{self, Run};
use std::process::Command;

const SHORT_RUN: [&str; 4] = ["--seed", "4", "--steps", "2000"];

fn sim(args: &[&str]) -> Run {
    output::run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).arg("sim").args(args))
}

#[test]
fn a_trace_or_probes_only_add_to_the_summary_of_a_run() {
    let quiet = sim(&SHORT_RUN).expect_success();
    assert!(quiet.starts_with("seed 4: "), "{quiet}");
    assert!(quiet.ends_with("nothing violated\n"), "{quiet}");

    let traced = sim(&[&SHORT_RUN[..], &["--trace"]].concat()).expect_success();
    assert!(traced.contains("leads: epoch "), "{traced}");
    assert!(traced.ends_with(&quiet), "{traced}");

    let hits = sim(&[&SHORT_RUN[..], &["--probes"]].concat()).expect_success();
    assert!(hits.starts_with(&quiet), "{hits}");
    assert!(hits.contains(" SyncByDiff\n"), "{hits}");
}

#[test]
fn faults_can_be_turned_off() {
    let without = sim(&[&SHORT_RUN[..], &["--faults", "none"]].concat()).expect_success();
    assert!(without.contains(" 0 faults, "), "{without}");
    assert!(without.contains(" 0 aimed crashes"), "{without}");
}

#[test]
fn a_range_of_seeds_reports_unreached_probes() {
    let many = sim(&["--seed", "1", "--seeds", "4", "--steps", "1000"]).expect_success();
    assert!(many.starts_with("seeds 1 to 4: "), "{many}");
    assert!(many.contains("\nprobes that no seed has reached: "), "{many}");
}

#[test]
fn one_enumerated_case_can_be_run() {
    let case = sim(&["--enumerate", "--case", "100"]).expect_success();
    assert!(case.starts_with("case 100: "), "{case}");
    assert!(case.contains(" 1 aimed crashes"), "{case}");
}

#[test]
fn invalid_arguments_are_explained() {
    for (wrong, why) in [
        (&["--servers", "0"][..], "0 is not in 1..=9"),
        (&["--faults", "one"], "all, none, or numbers"),
        (&["--enumerate", "--case", "1000000"], "the cases are numbered from 0 to"),
        (&["--minimize", "--seeds", "2"], "--minimize works on one seed"),
        (&["--minimize", "--steps", "1000", "--faults", "none"], "seed 1 does not fail"),
    ] {
        let stderr = sim(wrong).expect_exit(2).to_owned();
        assert!(stderr.contains(why), "{wrong:?}: {stderr}");
    }
}
