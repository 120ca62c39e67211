//! Assertions about the wall-clock behaviour of the tools. Run them one at a time, in release mode.

use corral_testkit::local_ensemble::{Kind, LocalEnsemble, steps};
use corral_testkit::output::run;
use corral_testkit::{built, temp_dir, wait_until};
use std::process::Command;

#[test]
fn a_roll_reports_its_wait_and_times_out() {
    let ensemble = LocalEnsemble::start(Kind::Corral, &["-o", "4lw.commands.whitelist=srvr"]);
    let started = ensemble.processes();
    let last = ensemble.address(ensemble.with_mode("leader")[0].parse().unwrap()).to_string();
    let idle = ensemble.roll_hosts("true", &["--timeout", "3500ms", &last]);
    assert!(steps(&idle.out).last().unwrap().contains("waiting for 3."), "{idle:?}");
    let why = "it still runs its old process, although the restart command has ended; it was the last one\n";
    assert!(idle.expect_exit(1).ends_with(why), "{idle:?}");
    let pid_file = ensemble.dir.join("sleeper");
    let busy =
        ensemble.roll_hosts(&format!("sleep 600 & echo $! >'{}'; wait", pid_file.display()), &["--timeout", "1s"]);
    busy.expect_message(1, "it has a restart command that is still running; not restarted: ");
    let sleeper = std::fs::read_to_string(&pid_file).unwrap();
    // The process may remain as a zombie, which has no command line.
    let command_line = || std::fs::read(format!("/proc/{}/cmdline", sleeper.trim())).unwrap_or_default();
    wait_until("the restart command is killed", || command_line().is_empty());
    assert_eq!(ensemble.processes(), started);
}

#[test]
fn disks_has_a_verdict_when_interrupted_after_25_seconds() {
    let dir = temp_dir();
    let mut disks = Command::new("timeout");
    disks.args(["--foreground", "--signal", "INT", "25"]).arg(built("corral-bench")).args(["disks", "."]);
    let output = run(disks.current_dir(dir.path()));
    assert!(matches!(output.code, Some(0 | 124)), "{output:#?}");
    assert!(output.out.contains("\nzoo.cfg "), "{output:#?}");
}
