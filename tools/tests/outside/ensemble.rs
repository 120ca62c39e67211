//! Tests `corral-tool ensemble` with real servers. The server program must be next to the tool, as
//! `cargo test --workspace` builds it. Without it the test is ignored, and its name says why.

use crate::trials::{Test, test};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The longest time that an election may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The tests of this module.
pub(crate) fn tests() -> Vec<Test> {
    let name = "an_ensemble_elects_a_new_leader_after_a_kill";
    vec![test(name, missing_server(), an_ensemble_elects_a_new_leader_after_a_kill)]
}

/// Says so if the server program is not built.
pub(crate) fn missing_server() -> Option<String> {
    let is_built = Path::new(env!("CARGO_BIN_EXE_corral-tool")).with_file_name("corral-server").exists();
    (!is_built).then(|| "needs corral-server to be built".to_owned())
}

/// The client port of the first of three members. Each test that runs at the same time has its own `slot`, from 0 to 5.
pub(crate) fn first_port(slot: u32) -> u16 {
    // Below the range of ephemeral ports, which the system gives to other processes.
    (10_000 + std::process::id() % 1_000 * 18 + slot * 3) as u16
}

/// Kills all members when the test ends, also after a panic.
pub(crate) struct Running<'a>(pub(crate) &'a Path);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let _ = tool(&["kill"], self.0);
    }
}

pub(crate) fn tool(words: &[&str], dir: &Path) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_corral-tool"))
        .arg("ensemble")
        .args(words)
        .arg("--dir")
        .arg(dir)
        .output()
        .expect("the tool was built");
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).expect("text")),
        false => Err(String::from_utf8(output.stderr).expect("text")),
    }
}

#[expect(clippy::disallowed_methods, reason = "waiting for processes needs a clock")]
fn an_ensemble_elects_a_new_leader_after_a_kill() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("the build directory is writable");
    let dir = dir.path().join("ensemble");
    let missing = tool(&["status"], &dir).unwrap_err();
    assert!(missing.contains("there is no ensemble here; create one with"), "{missing}");
    let port = first_port(0).to_string();
    let running = Running(&dir);
    let table = tool(&["start", "--port", &port, "-o", "tickTime=200"], &dir).unwrap();
    let leader = |table: &str| {
        let line = table.lines().find(|line| line.contains(" leader ")).unwrap_or_else(|| panic!("{table}"));
        line.split_whitespace().next().expect("a number").to_owned()
    };
    let first = leader(&table);
    assert_eq!(table.matches("follower").count(), 2, "{table}");
    let table = tool(&["kill", &first], &dir).unwrap();
    assert_eq!(table.matches(" down ").count(), 1, "{table}");
    // If the old leader came back before the others have elected, it might lead again.
    let late = Instant::now() + TIMEOUT;
    while !tool(&["status"], &dir).unwrap().contains(" leader ") {
        assert!(Instant::now() < late, "two of three members elect no leader");
    }
    let table = tool(&["start"], &dir).unwrap();
    assert!(leader(&table) != first && !table.contains("down"), "{table}");
    let refused = tool(&["stop", "7"], &dir).unwrap_err();
    assert_eq!(refused, "corral-tool: there is no member 7; the ensemble has members 1 to 3\n");
    let table = tool(&["stop"], &dir).unwrap();
    assert_eq!(table.matches(" down ").count(), 3, "{table}");
    drop(running);
}
