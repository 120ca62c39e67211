//! Lets messages about a generated configuration file name the variables that the operator has set, instead of lines
//! that the operator never sees. The generator puts a comment with the variable above each setting.

use super::{Origin, Setting};

const PREFIX: &str = "# corral-source: ";

/// The comment line that attributes the next setting to `variable`.
pub(crate) fn source_comment(variable: &str) -> String {
    format!("{PREFIX}{}\n", corral_table::printable(variable))
}

/// Replaces the origins of those `settings` that have such a comment in `text`, from which they were parsed.
pub(crate) fn attribute(settings: &mut [Setting], text: &str) {
    let lines: Vec<&str> = text.lines().collect();

    for setting in settings {
        let above = setting.line().and_then(|line| lines.get(line.checked_sub(2)?));
        if let Some(variable) = above.and_then(|line| line.strip_prefix(PREFIX)) {
            setting.origin = Origin::File { path: variable.into(), line: 0 };
        }
    }
}
