//! The configuration to use after a comparison, and its lines for `zoo.cfg`.
//!
//! **Invariants**: it is a durable Corral server. No line sets what the server does by itself, and paths are absolute.
//!
//! **Not here**: the comparison ([`super::ranking`]).

use super::ranking::{CellReport, Table};
use crate::commands::disks::plan::once;
use serde::{Deserialize, Serialize};
use std::path::{Component, Path};

/// The configuration to use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Advice {
    /// Index into the report's cells.
    pub cell: usize,
    /// Its lines for `zoo.cfg`. Empty if the default is as good as any.
    pub zoo_cfg: Vec<String>,
    /// True if no other one is better under any load. Otherwise it is the best one under the first load.
    pub is_best_everywhere: bool,
    /// The lines of each other configuration that is as good and needs no more of them.
    #[serde(default)]
    pub alternatives: Vec<Vec<String>>,
}

impl Advice {
    /// Of the best configurations, the one with the fewest lines.
    pub(crate) fn of(cells: &[CellReport], tables: &[Table]) -> Option<Advice> {
        let good = tables.iter().map(|table| good(cells, table)).filter(|good| !good.is_empty());
        let good: Vec<Vec<usize>> = good.collect();
        let (first, others) = good.split_first()?;
        let is_good_everywhere = |cell: &usize| others.iter().all(|good| good.contains(cell));
        let everywhere: Vec<usize> = first.iter().copied().filter(is_good_everywhere).collect();
        let is_best_everywhere = !everywhere.is_empty();
        let candidates = if is_best_everywhere { &everywhere } else { first };
        let cell = candidates.iter().copied().min_by_key(|cell| lines(&cells[*cell]).len())?;
        let zoo_cfg = lines(&cells[cell]);
        let others = candidates.iter().map(|cell| lines(&cells[*cell]));
        let alternatives = once(others.filter(|other| other.len() == zoo_cfg.len() && *other != zoo_cfg));
        Some(Advice { cell, zoo_cfg, is_best_everywhere, alternatives })
    }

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

/// The best Corral servers of a table, the fastest first: of those that are as fast as any, the ones with the fewest slow
/// writes.
fn good(cells: &[CellReport], table: &Table) -> Vec<usize> {
    let is_possible = |cell: &usize| cells[*cell].is_corral && cells[*cell].why_not_durable.is_none();
    let fast: Vec<usize> = table.winner.iter().chain(&table.as_good).copied().filter(is_possible).collect();
    if fast.is_empty() {
        // Another server has won.
        return table.rows.iter().map(|row| row.cell).find(is_possible).into_iter().collect();
    }
    let has_short_tail = |cell: &usize| table.best_tail == Some(*cell) || table.tail_as_good.contains(cell);
    let both: Vec<usize> = fast.iter().copied().filter(has_short_tail).collect();
    if both.is_empty() { fast } else { both }
}

/// What `zoo.cfg` needs for a configuration.
fn lines(cell: &CellReport) -> Vec<String> {
    let path = |dir: &Path| {
        // Behind a symbolic link, only the system knows where `..` leads.
        let leads_up = dir.components().any(|part| part == Component::ParentDir);
        let found = if leads_up { dir.canonicalize() } else { std::path::absolute(dir) };
        // In a properties file, a line break would begin another setting, and a backslash an escape sequence.
        let escaped = |c: char| if c.is_control() || c == '\\' { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
        found.unwrap_or_else(|_| dir.to_owned()).to_string_lossy().chars().map(escaped).collect::<String>()
    };
    let mut lines = Vec::new();
    // Without options, the user has not asked for a directory.
    if cell.data_dir != Path::new(".") {
        lines.push(format!("dataDir={}", path(&cell.data_dir)));
    }
    if cell.log_dirs[0] != cell.data_dir {
        lines.push(format!("dataLogDir={}", path(&cell.log_dirs[0])));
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
    use super::super::report::tests::report;
    use super::*;

    #[test]
    fn the_default_is_not_pinned_and_paths_are_absolute() {
        let mut report = report();
        let advice = |cells: &[CellReport], tables: &[Table]| Advice::of(cells, tables).unwrap();
        // The winner and its equal need as many lines.
        let first = advice(&report.cells, &report.tables);
        assert_eq!((first.cell, first.is_best_everywhere), (1, true));
        assert_eq!(first.zoo_cfg, ["dataDir=/data", "dataLogDir=/log", "log.io=uring-direct", "log.sync=dsync"]);
        report.cells[2].is_default = true;
        let default = advice(&report.cells, &report.tables);
        assert_eq!((default.cell, default.zoo_cfg.len()), (2, 2), "the default is as fast: {default:?}");
        let cell = &mut report.cells[2];
        (cell.data_dir, cell.log_dirs) = (".".into(), vec![".".into()]);
        assert!(advice(&report.cells, &report.tables).zoo_cfg.is_empty());
        cell_in(&mut report.cells[2], "disk");
        let [line] = &advice(&report.cells, &report.tables).zoo_cfg[..] else { panic!("one directory is one line") };
        assert!(line.starts_with("dataDir=/") && line.ends_with("/disk"), "{line}");
        cell_in(&mut report.cells[2], "/proc/../usr");
        assert_eq!(advice(&report.cells, &report.tables).zoo_cfg, ["dataDir=/usr"]);
        cell_in(&mut report.cells[2], "/a\\b\nforceSync=no");
        assert_eq!(advice(&report.cells, &report.tables).zoo_cfg, [r"dataDir=/a\u005cb\u000aforceSync=no"]);
    }

    fn cell_in(cell: &mut CellReport, dir: &str) {
        (cell.data_dir, cell.log_dirs) = (dir.into(), vec![dir.into()]);
    }

    #[test]
    fn a_fast_configuration_that_stalls_is_not_advised() {
        let mut report = report();
        (report.tables[0].best_tail, report.tables[0].tail_as_good) = (Some(2), vec![]);
        assert_eq!(Advice::of(&report.cells, &report.tables).unwrap().cell, 2);
        let mut other = report.tables[0].clone();
        (other.winner, other.as_good, other.best_tail) = (Some(3), vec![], Some(3));
        report.tables.push(other);
        let advice = Advice::of(&report.cells, &report.tables).unwrap();
        assert_eq!((advice.cell, advice.is_best_everywhere), (2, false), "the first load decides");
    }
}
