//! Renders text tables, in which each column is as wide as its widest cell. The functions that escape and measure a
//! cell serve all other output, too.
//!
//! **Invariants**: cells never touch, and no line ends with a space. A row is one line: control characters, which a
//! path or a server's reply may contain, are escaped.
//!
//! **Not here**: the tables of HTML reports.
//!
//! # Example
//!
//! ```
//! use corral_table::Table;
//!
//! let mut table = Table::new();
//! table.row("disk", ["p50 us", "p99 us"]);
//! table.row("nvme0", ["85", "1,200"]);
//!
//! let expected = concat!(
//!     "disk   p50 us  p99 us\n",
//!     "nvme0      85   1,200\n",
//! );
//! assert_eq!(table.to_string(), expected);
//! ```

pub mod numbers;
mod text;

pub use text::{elided, is_plain, is_terminal_control, masked, printable, printable_json, truncated, width, wrapped};

use std::fmt;

/// A table. By default, the first column is aligned left and the others right.
#[derive(Clone, Debug)]
pub struct Table {
    rows: Vec<Vec<String>>,
    left: Vec<usize>,
    min_widths: Vec<usize>,
    gap: usize,
}

impl Default for Table {
    fn default() -> Table {
        Table { rows: Vec::new(), left: vec![0], min_widths: Vec::new(), gap: 2 }
    }
}

impl Table {
    /// A table without rows. A header is an ordinary row, so a table can have several sections with aligned columns.
    pub fn new() -> Table {
        Table::default()
    }

    /// A table of text, in which all columns are aligned left.
    pub fn of_text(rows: &[impl AsRef<[String]>]) -> Table {
        let mut table = Table::new();
        for row in rows {
            table.rows.push(row.as_ref().iter().map(|cell| printable(cell)).collect());
        }
        table.left = (0..table.column_count()).collect();
        table
    }

    /// Aligns exactly these columns left. The first one is 0.
    pub fn align_left(self, columns: &[usize]) -> Table {
        Table { left: columns.to_vec(), ..self }
    }

    /// Sets the minimum widths of the first columns, and separates the columns by only one space.
    pub fn min_widths(self, widths: &[usize]) -> Table {
        Table { min_widths: widths.to_vec(), gap: 1, ..self }
    }

    /// Adds a row: its first cell, and the others. Rows may differ in length.
    pub fn row(&mut self, first: &str, others: impl IntoIterator<Item = impl AsRef<str>>) {
        let others = others.into_iter().map(|cell| printable(cell.as_ref()));
        self.rows.push([printable(first)].into_iter().chain(others).collect());
    }

    pub fn blank_row(&mut self) {
        self.rows.push(Vec::new());
    }

    /// Makes the lines at most `width_max` cells wide. The first column is shortened, down to `first_min` cells. If
    /// that is not enough, columns are dropped from the right, because a part of a number would be a wrong number.
    pub fn fit(&mut self, width_max: usize, first_min: usize) {
        let widths = self.widths();
        let Some(first) = widths.first() else { return };
        let others = |count: usize| widths[1..count].iter().map(|width| width + self.gap).sum::<usize>();
        let count = (1..=widths.len()).rfind(|count| first_min.min(*first) + others(*count) <= width_max).unwrap_or(1);
        let available = width_max - others(count);

        for row in &mut self.rows {
            row.truncate(count);
            if let Some(cell) = row.first_mut() {
                *cell = elided(cell, available);
            }
        }
    }

    fn column_count(&self) -> usize {
        self.rows.iter().map(Vec::len).max().unwrap_or(0)
    }

    fn widths(&self) -> Vec<usize> {
        let column_width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column)).map(|cell| width(cell));
            cells.chain(self.min_widths.get(column).copied()).max().unwrap_or(0)
        };
        (0..self.column_count()).map(column_width).collect()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = self.widths();
        let gap = " ".repeat(self.gap);

        for row in &self.rows {
            let padded = |(column, cell): (usize, &String)| {
                let padding = " ".repeat(widths[column] - width(cell));
                if self.left.contains(&column) { format!("{cell}{padding}") } else { padding + cell }
            };
            // A column without any text takes no space.
            let cells = row.iter().enumerate().filter(|(column, _)| widths[*column] > 0);
            writeln!(f, "{}", cells.map(padded).collect::<Vec<_>>().join(&gap).trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(mut table: Table) -> Table {
        table.row("name", ["p50 us", "", "note"]);
        table.row("größer", ["1,234,567", "", "a"]);
        table.blank_row();
        table.row("a\nb", ["1"]);
        table
    }

    #[test]
    fn columns_are_as_wide_as_their_cells_and_a_row_is_one_line() {
        let expected = "name       p50 us  note\ngrößer  1,234,567  a\n\na\\nb            1\n";
        assert_eq!(filled(Table::new().align_left(&[0, 3])).to_string(), expected);
        let fixed = filled(Table::new().min_widths(&[8, 3])).to_string();
        assert!(fixed.starts_with("name        p50 us note\ngrößer   1,234,567    a\n"), "{fixed}");
    }

    #[test]
    fn a_long_name_loses_its_middle() {
        let mut table = Table::new();
        table.row("/mnt/a/very/long/path/nvme0", ["12"]);
        table.fit(19, 0);
        assert_eq!(table.to_string(), "/mnt...th/nvme0  12\n");
    }

    #[test]
    fn a_number_is_shown_whole_or_not_at_all() {
        let fitted = |width_max| {
            let mut table = Table::new();
            table.row("/a/一二三四五六", ["12 %", "100 %"]);
            table.row("/b", ["1 %", "2 %"]);
            table.fit(width_max, 8);
            table.to_string()
        };
        assert_eq!(fitted(28), "/a/一二三四五六  12 %  100 %\n/b                1 %    2 %\n");
        assert_eq!(fitted(22), "/a...五六  12 %  100 %\n/b          1 %    2 %\n");
        assert_eq!(fitted(15), "/a...五六  12 %\n/b          1 %\n");
        assert_eq!(fitted(9), "/a...五六\n/b\n");
    }
}
