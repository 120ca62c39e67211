//! Runs the commands of the guides as they are written, on four hosts in namespaces.
//!
//! Each guide has a scenario beside this file, which says on which host a block of commands runs, and checks its
//! effect. `hosts.sh` creates the hosts. A test fails if its scenario leaves a block out.
//!
//! **Not here**: the pages that need only one terminal (`system`), and those on containers (`server/tests/cluster`).

use corral_testkit::pages::parse;
use corral_testkit::sandbox::isolated;
use corral_testkit::zookeeper::Release;
use corral_testkit::{built, temp_dir, workspace};
use std::fs;
use std::path::Path;

const GUIDES: [&str; 8] = [
    "backup",
    "benchmarking",
    "ensembles",
    "installation",
    "migration",
    "monitoring",
    "reconfiguration",
    "troubleshooting",
];

fn run(scenario: &str, covered: &[&str]) {
    let dir = temp_dir();
    let mut expected = Vec::new();
    fs::create_dir(dir.path().join("blocks")).unwrap();
    for guide in GUIDES {
        let (_, blocks) = parse(Path::new(&format!("docs/{guide}.md")));
        for (number, (language, commands)) in blocks.into_iter().enumerate() {
            let file = dir.path().join(format!("blocks/{guide}-{number}.{language}"));
            fs::write(&file, &commands).unwrap();
            let must_run = language == "sh" && covered.contains(&guide);
            expected.extend(must_run.then(|| (file.with_extension("done"), commands)));
        }
    }

    let mut command = isolated(&["timeout", "600", "bash"]);
    command
        .arg(workspace().join("tools/tests/interop/guides/hosts.sh"))
        .arg(scenario)
        .arg(built("corral-server").with_file_name(""));
    let output = command.env("CLASSPATH", Release::V3_8.class_path()).current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    for (done, commands) in expected.iter() {
        assert!(done.exists(), "{scenario}.sh does not run:\n{commands}");
    }
}

#[test]
fn a_server_is_installed_and_monitored() {
    run("installation", &["installation", "monitoring", "troubleshooting"]);
}

#[test]
fn an_ensemble_is_installed_and_reconfigured() {
    run("ensembles", &["ensembles", "reconfiguration"]);
}

#[test]
fn an_ensemble_is_restored_to_a_point_in_time() {
    run("backup", &["backup"]);
}

#[test]
fn zookeeper_is_replaced_and_brought_back() {
    run("migration", &["migration"]);
}

#[test]
fn disks_and_servers_are_compared() {
    run("benchmarking", &["benchmarking"]);
}
