//! The configuration to use after a comparison, and its lines for `zoo.cfg`.
//!
//! **Invariants**: it is a durable Corral server. No line sets what the server does by itself, and paths are absolute.
//!
//! **Not here**: the choice ([`super::decision`]).

use super::ranking::CellReport;
use corral_table::is_terminal_control;
use serde::{Deserialize, Serialize};
use std::path::{Component, Path};

/// The configuration to use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Advice {
    /// Index into the report's cells.
    pub cell: usize,
    /// Its lines for `zoo.cfg`. Empty if the default is as good as any.
    pub zoo_cfg: Vec<String>,
    /// True if no other one is better under any load. Otherwise it is the best one under the first load.
    pub is_best_everywhere: bool,
    /// True if the rounds do not show that its directories are better than, or as good as, all others.
    #[serde(default)]
    pub is_undecided: bool,
    /// The lines of each other configuration that is as good and needs no more of them.
    #[serde(default)]
    pub alternatives: Vec<Vec<String>>,
}

impl Advice {
    /// Names the alternatives, as the end of a sentence that begins with "either". `None` if there are none.
    pub(crate) fn either(&self) -> Option<String> {
        let others = match &self.alternatives[..] {
            [] => return None,
            [lines] => lines.iter().filter(|line| !self.zoo_cfg.contains(line)).cloned().collect::<Vec<_>>().join(", "),
            all => format!("one of {} others", all.len()),
        };
        Some(format!("this or {others}: no significant difference"))
    }
}

/// The absolute path of `dir` as a value in `zoo.cfg`.
fn config_path(dir: &Path) -> String {
    // Behind a symbolic link, only the system knows where `..` leads.
    let leads_up = dir.components().any(|part| part == Component::ParentDir);
    let absolute = if leads_up { dir.canonicalize() } else { std::path::absolute(dir) };

    // In a properties file, a line break would begin another setting, and a backslash an escape sequence.
    let escaped =
        |c: char| if is_terminal_control(c) || c == '\\' { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    absolute.unwrap_or_else(|_| dir.to_owned()).to_string_lossy().chars().map(escaped).collect()
}

/// What `zoo.cfg` needs for a configuration.
pub(crate) fn lines(cell: &CellReport) -> Vec<String> {
    let mut lines = Vec::new();
    // Without options, the user has not asked for a directory.
    if cell.data_dir != Path::new(".") {
        lines.push(format!("dataDir={}", config_path(&cell.data_dir)));
    }
    if cell.log_dirs[0] != cell.data_dir {
        lines.push(format!("dataLogDir={}", config_path(&cell.log_dirs[0])));
    }

    let is_needed = |setting: &&String| match setting.split_once('=') {
        Some(("log.io" | "log.sync", value)) => !cell.is_default && value != "auto",
        _ => true,
    };
    lines.extend(cell.settings.iter().filter(is_needed).cloned());
    lines
}

#[cfg(test)]
mod tests {
    use super::super::report::DisksReport;
    use super::super::report::tests::report;
    use super::*;

    #[test]
    fn the_default_is_not_pinned_and_paths_are_absolute() {
        let mut report = report();
        let advice = |report: &DisksReport| report.clone().concluded().advice.unwrap();
        // The winner and its equal need as many lines.
        let first = advice(&report);
        assert_eq!((first.cell, first.is_best_everywhere), (1, true));
        assert_eq!(first.zoo_cfg, ["dataDir=/data", "dataLogDir=/log", "log.io=uring-direct", "log.sync=dsync"]);
        report.cells[2].is_default = true;
        let default = advice(&report);
        assert_eq!((default.cell, default.zoo_cfg.len()), (2, 2), "the default is as fast: {default:?}");
        let cell = &mut report.cells[2];
        cell.data_dir = ".".into();
        cell.log_dirs = vec![".".into()];
        assert!(advice(&report).zoo_cfg.is_empty());
        cell_in(&mut report.cells[2], "disk");
        let [line] = &advice(&report).zoo_cfg[..] else { panic!("one directory is one line") };
        assert!(line.starts_with("dataDir=/"), "{line}");
        assert!(line.ends_with("/disk"), "{line}");
        cell_in(&mut report.cells[2], "/proc/../usr");
        assert_eq!(advice(&report).zoo_cfg, ["dataDir=/usr"]);
        cell_in(&mut report.cells[2], "/a\\b\nforceSync=no");
        assert_eq!(advice(&report).zoo_cfg, [r"dataDir=/a\u005cb\u000aforceSync=no"]);
    }

    fn cell_in(cell: &mut CellReport, dir: &str) {
        cell.data_dir = dir.into();
        cell.log_dirs = vec![dir.into()];
    }
}
