//! Records the date and the commit of the sources, where they are known.
//!
//! Only optimized builds have the commit. Otherwise every commit would compile the server and all its tests again.

#![expect(clippy::disallowed_methods, reason = "build scripts are configured by the environment")]

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=SOURCE_DATE_EPOCH");
    println!("cargo::rerun-if-changed=src");

    let date = match env::var("SOURCE_DATE_EPOCH") {
        Ok(seconds) => output("date", &["-d", &format!("@{seconds}"), "+%Y-%m-%d %H:%M"]),
        Err(_) => output("git", &["log", "-1", "--format=%cd", "--date=format-local:%Y-%m-%d %H:%M"]),
    };
    let built = date.map(|date| format!(", built on {date} UTC")).unwrap_or_default();
    println!("cargo::rustc-env=CORRAL_BUILT={built}");

    // Unpacked sources may lie inside another project's repository.
    if env::var("PROFILE").as_deref() == Ok("release") && Path::new("../.git").exists() {
        record_commit();
    }
}

fn record_commit() {
    for sources in ["machine/src", "zab/src", "../engine/src", "../net"] {
        println!("cargo::rerun-if-changed={sources}");
    }

    // Each commit and each checkout adds a line to the reflog.
    if let Some(reflog) = output("git", &["rev-parse", "--git-path", "logs/HEAD"])
        && Path::new(&reflog).exists()
    {
        println!("cargo::rerun-if-changed={reflog}");
    }

    if let Some(commit) = output("git", &["describe", "--always", "--dirty", "--exclude=*"]) {
        println!("cargo::rustc-env=CORRAL_COMMIT={commit}");
    }
}

/// What a program prints, unless it fails.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).env("TZ", "UTC").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
