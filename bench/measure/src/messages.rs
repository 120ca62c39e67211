//! One-line messages for the user, and the names in them.

use clap::ValueEnum;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

/// Prints one line to standard error. Unlike `eprintln!`, it does not panic if nobody can read it.
pub fn print_stderr(line: &str) {
    let _ = writeln!(io::stderr(), "corral-bench: {line}");
}

pub fn cannot_write(file: &Path, error: &dyn Display) -> String {
    format!("cannot write {}: {error}", file.display())
}

/// The name of an option's value, which reports and workload files use too.
pub fn value_name(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is skipped").get_name().to_owned()
}
