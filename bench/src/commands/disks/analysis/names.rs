//! How the cells of a comparison are called in its report, and while it runs.
//!
//! **Not here**: the names of modes ([`super::modes`]).

use super::ranking::CellReport;
use std::path::Path;

/// Gives names to cells.
#[derive(Debug)]
pub(crate) struct Names<'a> {
    cells: &'a [CellReport],
    /// All directories of the comparison.
    dirs: Vec<&'a Path>,
}

impl<'a> Names<'a> {
    /// For these cells in these directories.
    pub(crate) fn new(cells: &'a [CellReport], dirs: impl Iterator<Item = &'a Path>) -> Names<'a> {
        Names { cells, dirs: dirs.collect() }
    }

    /// The name of a cell. If all cells have the same directories, it omits them. If nothing else differs, the
    /// directories are the name. In a comparison with ZooKeeper, it begins with the name of the server.
    pub(crate) fn full(&self, cell: usize) -> String {
        self.name(cell, &self.picked(cell), path)
    }

    /// The same for tables, where letters stand for the directories beside a mode.
    pub(crate) fn short(&self, cell: usize) -> String {
        self.name(cell, &self.picked(cell), |dir| self.letter_of(dir))
    }

    /// [`Names::full`] without the mode that `auto` has selected, for sentences and narrow tables.
    pub(crate) fn plain(&self, cell: usize) -> String {
        self.name(cell, "", path)
    }

    /// [`Names::plain`] with letters for the directories beside a mode.
    pub(crate) fn lettered(&self, cell: usize) -> String {
        self.name(cell, "", |dir| self.letter_of(dir))
    }

    /// A name that does not depend on whether ZooKeeper was measured, too, or on the mode that `auto` has selected.
    pub(crate) fn stable(&self, cell: usize) -> String {
        self.by_mode(cell, "", path)
    }

    fn picked(&self, cell: usize) -> String {
        self.cells[cell].picked.as_ref().map_or(String::new(), |picked| format!(" ({picked})"))
    }

    fn letter_of(&self, dir: &Path) -> String {
        self.dirs.iter().position(|known| *known == dir).map_or("?".into(), letter)
    }

    /// `dir_name` gives the name of a directory beside a mode.
    fn name(&self, cell: usize, picked: &str, dir_name: impl Fn(&Path) -> String) -> String {
        let report = &self.cells[cell];
        let shares_dirs = self.cells.iter().all(|other| report.shares_dirs(other));
        let server = match report.zookeeper_settings() {
            Some(settings) => format!("ZooKeeper{settings}"),
            None if self.cells.iter().all(|cell| cell.zookeeper_settings().is_none()) => {
                return if shares_dirs {
                    format!("{}{picked}", report.mode)
                } else {
                    self.by_mode(cell, picked, dir_name)
                };
            }
            None if self.has_the_only_mode(report) => "Corral".to_owned(),
            None => format!("Corral {}{picked}", report.mode),
        };
        if shares_dirs { server } else { format!("{server} in {}", dirs(report, dir_name)) }
    }

    fn by_mode(&self, cell: usize, picked: &str, dir_name: impl Fn(&Path) -> String) -> String {
        let report @ CellReport { mode, log_dirs, data_dir, .. } = &self.cells[cell];
        if self.dirs.len() < 2 {
            format!("{mode}{picked}")
        } else if !self.has_the_only_mode(report) {
            format!("{mode}{picked} in {}", dirs(report, dir_name))
        } else if log_dirs.contains(data_dir) {
            format!("{}{picked}", data_dir.display())
        } else {
            format!("log in {}{picked}, snapshots in {}", logs(report, &dir_name), dir_name(data_dir))
        }
    }

    /// True if this is a Corral server, and the others differ from it only in their directories.
    fn has_the_only_mode(&self, report: &CellReport) -> bool {
        report.is_corral && self.cells.iter().all(|cell| !cell.is_corral || cell.mode == report.mode)
    }
}

fn path(dir: &Path) -> String {
    dir.display().to_string()
}

fn logs(cell: &CellReport, dir_name: impl Fn(&Path) -> String) -> String {
    cell.log_dirs.iter().map(|dir| dir_name(dir)).collect::<Vec<String>>().join(", ")
}

fn dirs(cell: &CellReport, dir_name: impl Fn(&Path) -> String) -> String {
    if cell.log_dirs.contains(&cell.data_dir) {
        logs(cell, dir_name)
    } else {
        format!("{}, snapshots in {}", logs(cell, &dir_name), dir_name(&cell.data_dir))
    }
}

/// How a directory is called in the tables: A, B, …, Z, A1, …
pub(crate) fn letter(at: usize) -> String {
    let letter = char::from(b'A' + (at % 26) as u8);
    if at < 26 { letter.to_string() } else { format!("{letter}{}", at / 26) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_directories_have_letters() {
        assert_eq!([1, 25, 27].map(letter), ["B", "Z", "B1"]);
    }
}
