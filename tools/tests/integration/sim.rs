//! The command line of the simulator, `corral-tool sim`. The simulator itself is tested in `tools/sim/tests`.

use corral_testkit::output::{self, Run};
use std::process::Command;

fn sim(args: &[&str]) -> Run {
    output::run(Command::new(env!("CARGO_BIN_EXE_corral-tool")).arg("sim").args(args))
}

#[test]
fn the_command_reports_runs_and_wrong_arguments() {
    let run = ["--seed", "4", "--steps", "2000"];
    let quiet = sim(&run).expect_success();
    assert!(quiet.starts_with("seed 4: "), "{quiet}");
    assert!(quiet.ends_with("nothing violated\n"), "{quiet}");
    let traced = sim(&[&run[..], &["--trace"]].concat()).expect_success();
    assert!(traced.contains("leads: epoch "), "{traced}");
    assert!(traced.ends_with(&quiet), "{traced}");
    let without = sim(&[&run[..], &["--faults", "none"]].concat()).expect_success();
    assert!(without.contains(" 0 faults, "), "{without}");
    assert!(without.contains(" 0 aimed crashes"), "{without}");
    let many = sim(&["--seed", "1", "--seeds", "4", "--steps", "1000"]).expect_success();
    assert!(many.starts_with("seeds 1 to 4: "), "{many}");
    assert!(many.contains("\nprobes that no seed has reached: "), "{many}");
    let hits = sim(&[&run[..], &["--probes"]].concat()).expect_success();
    assert!(hits.starts_with(&quiet), "{hits}");
    assert!(hits.contains(" SyncByDiff\n"), "{hits}");
    let case = sim(&["--enumerate", "--case", "100"]).expect_success();
    assert!(case.starts_with("case 100: "), "{case}");
    assert!(case.contains(" 1 aimed crashes"), "{case}");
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
