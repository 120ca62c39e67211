//! The tables of all reports, as text, HTML and Markdown.
//!
//! **Invariants**: a column without any value is left out. Numbers are aligned right, and words left.

use crate::numbers::{grouped, time};
use maud::{Markup, html};
use std::fmt;

/// Stands for a value that does not exist.
pub(crate) const NONE: &str = "n/a";

#[derive(Debug, Default)]
pub(crate) struct Table {
    pub head: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(head: &[&str]) -> Table {
        Table { head: head.iter().map(ToString::to_string).collect(), rows: Vec::new() }
    }

    /// Adds a row, or the head if there is none. Missing cells are empty.
    pub(crate) fn row(&mut self, first: &str, others: impl IntoIterator<Item = impl AsRef<str>>) {
        let mut cells = vec![first.to_owned()];
        cells.extend(others.into_iter().map(|cell| cell.as_ref().to_owned()));
        if self.head.is_empty() { self.head = cells } else { self.rows.push(cells) }
    }

    /// The index of each column that has a value, and whether it has words.
    fn columns(&self) -> Vec<(usize, bool)> {
        let column = |index: usize| {
            let cells = self.rows.iter().map(|row| cell(row, index));
            let values: Vec<&str> = cells.filter(|cell| !matches!(*cell, "" | NONE)).collect();
            let is_number = |cell: &&str| cell.starts_with(|c: char| c.is_ascii_digit() || "+-".contains(c));
            (!values.is_empty()).then(|| (index, index == 0 || !values.iter().all(is_number)))
        };
        (0..self.rows.iter().map(Vec::len).max().unwrap_or(0)).filter_map(column).collect()
    }

    /// A wide table scrolls inside itself, also by keyboard.
    pub(crate) fn html(&self, caption: &str) -> Markup {
        let columns = self.columns();
        html! {
            @if !columns.is_empty() {
                div.scroll tabindex="0" role="region" aria-label={ "Table: " (caption) } { table {
                    thead { tr { @for (at, words) in &columns { th.words[*words] { (cell(&self.head, *at)) } } } }
                    @for row in &self.rows { tr { @for (at, words) in &columns { td.words[*words] { (cell(row, *at)) } } } }
                } }
            }
        }
    }

    pub(crate) fn markdown(&self) -> String {
        let escape = |c| if "\\|`*_[]<>&".contains(c) { format!("\\{c}") } else { String::from(c) };
        let line = |row: &Vec<String>| {
            let cells: Vec<String> = row.iter().map(|cell| cell.chars().map(escape).collect()).collect();
            format!("| {} |\n", cells.join(" | "))
        };
        let body: String = self.rows.iter().map(line).collect();
        format!("{}|---|{}\n{body}", line(&self.head), "---:|".repeat(self.head.len() - 1))
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.columns();
        let Some(((first, _), others)) = columns.split_first() else { return Ok(()) };
        let left: Vec<usize> = (0..columns.len()).filter(|at| columns[*at].1).collect();

        let mut text = corral_table::Table::new().align_left(&left);
        for row in [&self.head].into_iter().chain(&self.rows) {
            text.row(cell(row, *first), others.iter().map(|(at, _)| cell(row, *at)));
        }
        text.fmt(f)
    }
}

fn cell(row: &[String], column: usize) -> &str {
    row.get(column).map_or("", String::as_str)
}

pub(crate) fn number(value: impl Into<Option<f64>>, decimals: usize) -> String {
    value.into().map_or(NONE.to_owned(), |value| grouped(value, decimals))
}

/// A count that the reports of earlier releases lack.
pub(crate) fn count_or_unknown(count: Option<u64>) -> String {
    count.map_or("unknown".to_owned(), |count| grouped(count as f64, 0))
}

pub(crate) fn duration(us: impl Into<Option<f64>>) -> String {
    us.into().map_or(NONE.to_owned(), time)
}
