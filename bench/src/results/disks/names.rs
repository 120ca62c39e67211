//! How the cells of a comparison are called in its report, and while it runs.
//!
//! **Not here**: the names of modes ([`crate::report::modes`]).

use super::ranking::CellReport;
use std::path::Path;

#[derive(Debug)]
pub(crate) struct Names<'a> {
    cells: &'a [CellReport],
    /// All directories of the comparison.
    dirs: Vec<&'a Path>,
}

impl<'a> Names<'a> {
    pub(crate) fn new(cells: &'a [CellReport], dirs: impl Iterator<Item = &'a Path>) -> Names<'a> {
        Names { cells, dirs: dirs.collect() }
    }

    /// The name of a cell. If all cells have the same directories, it omits them. If nothing else differs, the
    /// directories are the name. In a comparison with ZooKeeper, it begins with the name of the server.
    pub(crate) fn full(&self, cell: usize) -> String {
        self.name(cell, &self.picked(cell))
    }

    /// [`Names::full`] without the mode that `auto` has selected, for narrow tables.
    pub(crate) fn plain(&self, cell: usize) -> String {
        self.name(cell, "")
    }

    /// [`Names::plain`] for a sentence. A name with a comma is quoted, because it would read as two clauses.
    pub(crate) fn in_sentence(&self, cell: usize) -> String {
        let name = self.plain(cell);
        if name.contains(", ") { format!("\"{name}\"") } else { name }
    }

    /// A name that does not depend on whether ZooKeeper was measured, too, or on the mode that `auto` has selected.
    pub(crate) fn stable(&self, cell: usize) -> String {
        self.by_mode(cell, "")
    }

    fn picked(&self, cell: usize) -> String {
        self.cells[cell].picked.as_ref().map_or(String::new(), |picked| format!(" ({picked})"))
    }

    fn name(&self, cell: usize, picked: &str) -> String {
        let report = &self.cells[cell];
        let shares_dirs = self.cells.iter().all(|other| report.shares_dirs(other));
        let server = match report.zookeeper_settings() {
            Some(settings) => format!("ZooKeeper{settings}"),
            None if self.cells.iter().all(|cell| cell.zookeeper_settings().is_none()) => {
                return if shares_dirs { format!("{}{picked}", report.mode) } else { self.by_mode(cell, picked) };
            }
            None if self.has_the_only_mode(report) => "Corral".to_owned(),
            None => format!("Corral {}{picked}", report.mode),
        };
        if shares_dirs { server } else { format!("{server} in {}", dirs(report)) }
    }

    fn by_mode(&self, cell: usize, picked: &str) -> String {
        let report @ CellReport { mode, log_dirs, data_dir, .. } = &self.cells[cell];
        if self.dirs.len() < 2 {
            format!("{mode}{picked}")
        } else if !self.has_the_only_mode(report) {
            format!("{mode}{picked} in {}", dirs(report))
        } else if log_dirs.contains(data_dir) {
            format!("{}{picked}", data_dir.display())
        } else {
            format!("log in {}{picked}, snapshots in {}", logs(report), data_dir.display())
        }
    }

    /// True if this is a Corral server, and the others differ from it only in their directories.
    fn has_the_only_mode(&self, report: &CellReport) -> bool {
        report.is_corral && self.cells.iter().all(|cell| !cell.is_corral || cell.mode == report.mode)
    }
}

fn logs(cell: &CellReport) -> String {
    cell.log_dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<String>>().join(", ")
}

fn dirs(cell: &CellReport) -> String {
    if cell.log_dirs.contains(&cell.data_dir) {
        logs(cell)
    } else {
        format!("{}, snapshots in {}", logs(cell), cell.data_dir.display())
    }
}
