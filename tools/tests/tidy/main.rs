//! Checks that the source tree follows its rules, which are in [`rules`], and that the manual, the messages and the
//! released log targets agree with it.
//!
//! **Invariant**: these tests only read files, and start no program.

mod advice;
mod docs;
mod released;
mod rules;

use corral_testkit::workspace;
use std::fs;

#[test]
fn the_source_tree_follows_its_rules() {
    let root = workspace();
    let mut complaints = Vec::new();
    let files = rules::sources(root);
    assert!(files.len() > 50, "found only {} files below the root", files.len());
    complaints.extend(files.iter().flat_map(|(name, text)| rules::violations(name, text)));
    complaints.extend(rules::unknown_names(&files));
    for (krate, _) in rules::ALLOWED_DEPENDENCIES {
        let manifest = fs::read_to_string(root.join(krate).join("Cargo.toml")).unwrap();
        complaints.extend(rules::forbidden_imports(krate, &manifest));
        let files = rules::sources(&root.join(krate).join("src"));
        complaints.extend(files.iter().flat_map(|(name, text)| rules::uses_above(krate, name, text)));
        let circles = rules::import_cycles(&files);
        complaints.extend(circles.iter().map(|circle| format!("{krate}: import cycle: {circle}")));
    }
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

/// Most invariants of the engine, ZAB and the replica are checked only by debug assertions.
#[test]
fn debug_assertions_are_off_only_in_the_test_tools() {
    let allowed = ["corral-lab.debug-assertions = false", "corral-sim.debug-assertions = false"];

    for file in ["Cargo.toml", ".cargo/config.toml", ".ci/run", ".ci/full"] {
        for line in fs::read_to_string(workspace().join(file)).unwrap().lines() {
            let is_setting = line.contains("debug-assertions") || line.contains("DEBUG_ASSERTIONS");
            assert!(!is_setting || line.contains("true") || allowed.contains(&line), "{file}: {line}");
        }
    }
}
