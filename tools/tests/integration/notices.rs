//! The notices for the packages name every linked crate, and have its licence.

use crate::common::corral_tool;
use corral_testkit::workspace;
use std::process::Command;

#[test]
fn every_linked_crate_is_in_the_notices() {
    let root = workspace();
    let notices = corral_tool(&["notices"], &[root]).expect_success();
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--workspace", "--locked", "--edges", "normal,no-proc-macro", "--prefix", "none"]);
    let tree = tree.args(["--exclude", "corral-testkit"]).current_dir(root).output().unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    // Such as `bytes v1.2.3`. The crates of the workspace have a path behind that.
    let crates = tree.lines().filter(|line| !line.contains("(/")).filter_map(|line| {
        let mut words = line.split(' ');
        Some(format!("{} {}", words.next()?, words.next()?.strip_prefix('v')?))
    });
    let crates: Vec<String> = crates.collect();
    assert!(crates.len() > 50, "{tree}");
    let has = |name: &String| {
        notices.lines().any(|line| line.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with(", ")))
    };
    let missing: Vec<&String> = crates.iter().filter(|name| !has(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
    assert!(!notices.contains("\nrcgen "), "only tests use this crate");
    for text in [
        "Permission is hereby granted",
        "Redistribution and use in source and binary forms",
        "Version 2.0, January 2004",
    ] {
        assert!(notices.contains(text), "{text}");
    }
}

#[test]
fn without_sources_the_way_out_is_named() {
    let output = corral_tool(&["notices", "/nowhere"], &[]);
    assert_eq!(
        output.expect_exit(2),
        "corral-tool: /nowhere/LICENSE: No such file or directory (os error 2); name the directory with the sources of Corral\n"
    );
}
