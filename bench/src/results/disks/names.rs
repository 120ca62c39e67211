//! How the cells of a comparison are called in its report, and while it runs.
//!
//! **Not here**: the names of modes ([`crate::report::modes`]).

use super::directory::DirReport;
use super::ranking::CellReport;
use crate::numbers::listed;
use crate::results::factors::{self, Columns, Factors};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Names<'a> {
    pub cells: &'a [CellReport],
    pub dir_reports: &'a [DirReport],
}

impl Names<'_> {
    /// The columns that tell the cells apart. A single cell has its mode.
    pub(crate) fn columns(&self) -> Columns {
        let columns = Columns::of(&Vec::from_iter(self.cells.iter().map(|cell| self.factors(cell))));
        if !columns.head.is_empty() {
            return columns;
        }
        let rows = (0..self.cells.len()).map(|cell| vec![self.plain(cell)]).collect();
        Columns { head: vec!["configuration".to_owned()], rows }
    }

    pub(crate) fn factors(&self, cell: &CellReport) -> Factors {
        let is_split = self.cells.iter().any(|cell| !cell.log_dirs.contains(&cell.data_dir));
        let mode = cell.mode.split(' ').next().unwrap_or_default();
        let server = match cell.zookeeper_settings() {
            Some(_) => "ZooKeeper",
            None if cell.is_corral => "Corral",
            None => "ensemble of 3",
        };
        let own = [
            ("server", Some(server.to_owned())),
            ("jars", cell.jars.as_ref().map(|jars| jars.display().to_string())),
            (if is_split { "log" } else { "configuration" }, Some(logs(cell))),
            ("snapshots", is_split.then(|| cell.data_dir.display().to_string())),
            ("I/O mode", cell.is_corral.then(|| mode.to_owned())),
        ];
        let settings = cell.settings.iter().filter_map(|setting| setting.split_once('='));
        let settings = settings.filter(|(key, _)| !["log.io", "log.sync"].contains(key));

        let own = own.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        let mut all: Factors = own.chain(settings.map(|(key, value)| (key.to_owned(), value.to_owned()))).collect();
        if let Some(log) = cell.log().among(self.dir_reports) {
            all.extend(factors::of_file_system(log.file_system.as_ref(), log.format.as_ref()));
        }
        all
    }

    /// The name of a cell. If all cells have the same directories, it omits them. If nothing else differs, the
    /// directories are the name. In a comparison with ZooKeeper, it begins with the name of the server.
    pub(crate) fn full(&self, cell: usize) -> String {
        let picked = self.cells[cell].picked.as_ref().map_or(String::new(), |picked| format!(" ({picked})"));
        self.name(cell, &picked)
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

    /// The names of one or two cells for a sentence, or the number of more.
    pub(crate) fn few(&self, cells: &[usize]) -> String {
        if cells.len() > 2 {
            return format!("{} configurations", cells.len());
        }
        listed(&Vec::from_iter(cells.iter().map(|cell| self.in_sentence(*cell))))
    }

    /// The name by which a cell is matched with that of another report. It does not depend on whether ZooKeeper was
    /// measured, too, or on the mode that `auto` has selected.
    pub(crate) fn stable(&self, cell: usize) -> String {
        self.by_mode(cell, "")
    }

    fn name(&self, cell: usize, picked: &str) -> String {
        let report = &self.cells[cell];
        let shares_dirs = report.name.is_none() && self.cells.iter().all(|other| report.shares_dirs(other));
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
        if report.name.is_none()
            && self.dir_reports.len() < 2
            && self.cells.iter().all(|other| report.shares_dirs(other))
        {
            format!("{mode}{picked}")
        } else if !self.has_the_only_mode(report) {
            format!("{mode}{picked} in {}", dirs(report))
        } else if log_dirs.contains(data_dir) {
            format!("{}{picked}", report.data())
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
    let dirs = || cell.log_dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<String>>().join(", ");
    cell.name.clone().unwrap_or_else(dirs)
}

fn dirs(cell: &CellReport) -> String {
    if cell.log_dirs.contains(&cell.data_dir) {
        logs(cell)
    } else {
        format!("{}, snapshots in {}", logs(cell), cell.data_dir.display())
    }
}
