//! Pins the subcommands and options of all programs, and the commands of the shell with their flags.
//!
//! The help texts supply the current names.

use corral_testkit::built;
use corral_testkit::output::run;
use corral_testkit::pinned::{Names, assert_pinned};
use std::process::Command;

/// No program has this option, so a command line that contains it has no effect.
const UNKNOWN: &str = "--no-program-has-this-option";

fn command(line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(built(words.next().unwrap()));
    command.args(words);
    command
}

/// The command `line` itself, and all subcommands and options that its help lists, recursively.
fn documented(line: &str) -> Names {
    let help = run(command(line).arg("--help")).expect_success();
    let (mut names, mut section) = (Names::from([line.to_owned()]), "");
    for row in help.lines().filter(|row| !row.trim().is_empty()) {
        let mut words = row.split_whitespace();
        match row.len() - row.trim_start().len() {
            0 => section = row,
            2 if section == "Commands:" => {
                if let Some(name) = words.next().filter(|name| *name != "help") {
                    names.extend(documented(&format!("{line} {name}")));
                }
            }
            // Descriptions are indented further.
            2 | 6 => {
                let options = words.take_while(|word| word.starts_with('-'));
                names
                    .extend(options.map(|word| format!("{line} {}", word.split([',', '.', '[', '=']).next().unwrap())));
            }
            _ => {}
        }
    }
    names
}

/// Returns true if the parser gets past all words of `line`. It reports only the first word that it does not know.
fn is_accepted(line: &str) -> bool {
    let ran = run(command(line).args([UNKNOWN, UNKNOWN]));
    ran.code == Some(0) || ran.err.contains(UNKNOWN) || ran.err.contains("a value is required for")
}

#[test]
fn options_are_pinned() {
    let mut names: Names = ["corral-bench", "corral-server", "corral-tool"].into_iter().flat_map(documented).collect();

    names.insert("corral-cli".to_owned());
    let mut shell = corral_tools::shell::manual::command();
    shell.build();
    for option in shell.get_arguments() {
        names.extend(option.get_short().map(|short| format!("corral-cli -{short}")));
        // The shell accepts each long option with one dash or two.
        for dashes in ["-", "--"] {
            names.extend(option.get_long().map(|long| format!("corral-cli {dashes}{long}")));
        }
    }
    assert_pinned("options", &names);

    // The shell's manual is not generated from its parser, so it does not prove that an option works.
    for line in names.iter().filter(|line| line.starts_with("corral-cli ")) {
        assert!(is_accepted(line), "{line}");
    }
    assert!(!is_accepted("corral-cli -gone"));
}

#[test]
fn shell_commands_are_pinned() {
    let help = run(&mut command("corral-cli --json help")).expect_success();
    let mut names = Names::new();
    for entry in serde_json::from_str::<Vec<serde_json::Value>>(&help).unwrap() {
        let [name, usage] = ["name", "usage"].map(|key| entry[key].as_str().unwrap());
        let flags = usage.split([' ', '[', ']', '|', '(', ')']).filter(|word| word.starts_with('-'));
        names.extend(flags.map(|flag| format!("{name} {flag}")).chain([name.to_owned()]));
    }
    assert_pinned("shell", &names);
}
