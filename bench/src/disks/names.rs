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
    pub(super) fn new(cells: &'a [CellReport], dirs: impl Iterator<Item = &'a Path>) -> Names<'a> {
        Names { cells, dirs: dirs.collect() }
    }

    /// The name of a cell. If there is only one directory, the name does not have it. If nothing else differs, the directories
    /// are the name.
    pub(super) fn full(&self, cell: usize) -> String {
        self.name(cell, |dir| dir.display().to_string())
    }

    /// The same for tables, where letters stand for the directories beside a mode.
    pub(super) fn short(&self, cell: usize) -> String {
        let index_of = |dir: &Path| self.dirs.iter().position(|known| *known == dir);
        self.name(cell, |dir| index_of(dir).map_or("?".into(), letter))
    }

    /// `call` gives the name of a directory beside a mode.
    fn name(&self, cell: usize, call: impl Fn(&Path) -> String) -> String {
        let CellReport { mode, log_dirs, data_dir, picked, is_corral, .. } = &self.cells[cell];
        let picked = picked.as_ref().map_or(String::new(), |picked| format!(" ({picked})"));
        let logs = log_dirs.iter().map(|dir| call(dir)).collect::<Vec<String>>().join(", ");
        let differs_only_in_dirs = *is_corral && self.cells.iter().all(|cell| !cell.is_corral || cell.mode == *mode);
        match (differs_only_in_dirs, log_dirs.contains(data_dir)) {
            _ if self.dirs.len() < 2 => format!("{mode}{picked}"),
            (true, true) => format!("{}{picked}", data_dir.display()),
            (true, false) => format!("log in {logs}{picked}, snapshots in {}", call(data_dir)),
            (false, true) => format!("{mode}{picked} in {logs}"),
            (false, false) => format!("{mode}{picked} in {logs}, snapshots in {}", call(data_dir)),
        }
    }
}

/// How a directory is called in the tables: A, B, …, Z, A1, …
pub(super) fn letter(at: usize) -> String {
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
