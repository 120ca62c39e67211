//! Pins the targets of log messages. They are read from the sources, because no run reaches every message.

use crate::rules::{ALLOWED_DEPENDENCIES, module, sources};
use corral_testkit::pinned::{Names, assert_pinned};
use corral_testkit::workspace;
use std::fs;

const LIST: &str = "log-targets";

/// The target of each logging call in the `source` of `module`.
fn targets_in(module: &str, source: &str) -> Vec<String> {
    let lines: Vec<&str> = source.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = lines.join("\n");
    let literal = |text: &str| text.split('"').nth(1).expect("a target is a string").to_owned();

    let mut targets = Vec::new();
    for call in ["error!(", "warn!(", "info!(", "debug!(", "trace!(", "event!(", "module_path!("] {
        for (at, _) in code.match_indices(call) {
            if code[..at].ends_with('_') {
                continue;
            }
            let Some(target) = code[at + call.len()..].trim_start().strip_prefix("target: ") else {
                targets.push(module.to_owned());
                continue;
            };

            let (target, _) = target.split_once(',').expect("a message follows");
            let definition = code.split_once(&format!("const {target}: &str ="));
            targets.push(literal(definition.map_or(target, |(_, value)| value)));
        }
    }
    targets
}

#[test]
fn log_targets_are_pinned() {
    let mut current = Names::new();
    for (dir, _) in ALLOWED_DEPENDENCIES {
        let manifest = fs::read_to_string(workspace().join(dir).join("Cargo.toml")).unwrap();
        if !manifest.contains("\ntracing.workspace") {
            continue;
        }

        let package = manifest.lines().find_map(|line| line.strip_prefix("name = ")).unwrap();
        let krate = package.trim_matches('"').replace('-', "_");
        for (name, text) in sources(&workspace().join(dir).join("src")) {
            let path = [vec![krate.as_str()], module(&name)].concat().join("::");
            current.extend(targets_in(&path, &text));
        }
    }

    assert_pinned(LIST, &current);
}
