//! Tells the program which commit it is built from, so that its reports can say it.
//!
//! **Invariant**: it runs again only when the program is built again anyway, or after a commit.

use std::path::Path;
use std::process::Command;

fn main() {
    for sources in ["src", "measure/src", "../server/src", "../server/machine/src", "../engine/src", "../net"] {
        println!("cargo::rerun-if-changed={sources}");
    }
    // Each commit and each checkout adds a line to this file.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
    // Sources without their history have no commit.
    if let Some(commit) = git(&["describe", "--always", "--dirty", "--exclude=*"]) {
        println!("cargo::rustc-env=CORRAL_COMMIT={commit}");
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
