//! Tables of numbers, and the heat map, which is a table with colours.
//!
//! **Invariant**: a wide table scrolls inside itself and never makes the page wider.
//!
//! **Not here**: the numbers.

use super::axis::Axis;
use super::numbers::time;
use corral_measure::numbers::grouped;
use maud::{Markup, html};

/// Stands for a number that does not exist.
pub(crate) const NONE: &str = "–";

/// A table. The first column names the rows, and the others are numbers. A column without any number is left out.
#[derive(Debug)]
pub(crate) struct Table {
    /// What it shows.
    pub caption: String,
    /// The names of the columns, with their units.
    pub head: Vec<String>,
    /// The rows, and whether each is the one that matters most.
    pub rows: Vec<(bool, Vec<String>)>,
}

impl Table {
    /// The table as HTML.
    pub(crate) fn draw(&self) -> Markup {
        let is_empty = |column: usize| self.rows.iter().all(|(_, cells)| cells[column] == NONE);
        let columns: Vec<usize> = (0..self.head.len()).filter(|column| *column == 0 || !is_empty(*column)).collect();
        scrolling(
            &self.caption,
            &html! {
                thead { tr { @for column in &columns { th scope="col" { (self.head[*column]) } } } }
                tbody {
                    @for (is_main, cells) in &self.rows {
                        tr.main[*is_main] {
                            th scope="row" { (cells[0]) }
                            @for column in &columns[1..] { td { (stacked(&cells[*column])) } }
                        }
                    }
                }
            },
        )
    }
}

/// An interval in parentheses stands below its number, so that all columns fit on a page.
fn stacked(cell: &str) -> Markup {
    let (number, interval) = cell.split_at(cell.find(" (").unwrap_or(cell.len()));
    html! { (number) @if !interval.is_empty() { small { (interval) } } }
}

/// A number for a table.
pub(crate) fn number(value: Option<f64>, decimals: usize) -> String {
    value.map_or(NONE.to_owned(), |value| grouped(value, decimals))
}

/// A time with its unit, for a table whose values span orders of magnitude.
pub(crate) fn duration(us: Option<f64>) -> String {
    us.map_or(NONE.to_owned(), time)
}

fn scrolling(caption: &str, content: &Markup) -> Markup {
    // The keyboard can scroll only what it can reach.
    html! { div.scroll tabindex="0" role="region" aria-label=(caption) { table { caption { (caption) } (content) } } }
}

/// A heat map.
#[derive(Debug)]
pub(crate) struct HeatMap {
    /// What it shows.
    pub caption: String,
    /// The names of both settings.
    pub corner: String,
    /// The values of the setting that the columns stand for.
    pub columns: Vec<String>,
    /// The rows, each with its name.
    pub rows: Vec<(String, Vec<Option<Cell>>)>,
}

/// A cell of a heat map.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names say it")]
pub(crate) struct Cell {
    pub value: f64,
    pub text: String,
    pub is_best: bool,
}

impl HeatMap {
    /// The heat map as HTML: the higher the value, the stronger the colour.
    pub(crate) fn draw(&self) -> Markup {
        let values: Vec<f64> =
            self.rows.iter().flat_map(|(_, cells)| cells.iter().flatten().map(|cell| cell.value)).collect();
        let low = values.iter().copied().fold(f64::INFINITY, f64::min);
        let scale = Axis::exactly(low, values.into_iter().fold(low * 2.0, f64::max), true);

        let cell = |cell: &Option<Cell>| match cell {
            Some(Cell { value, text, is_best }) => {
                let heat = format!("--heat:{:.0}%", scale.at(*value) * 100.0);
                html! { td.best[*is_best] style=(heat) { (text) } }
            }
            None => html! { td.none { (NONE) } },
        };
        let content = html! {
            thead { tr { th scope="col" { (self.corner) } @for name in &self.columns { th scope="col" { (name) } } } }
            tbody {
                @for (name, cells) in &self.rows {
                    tr { th scope="row" { (name) } @for entry in cells { (cell(entry)) } }
                }
            }
        };
        html! { div.heat { (scrolling(&self.caption, &content)) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped_and_the_hottest_cell_has_the_highest_value() {
        let table = Table { caption: "<c>".into(), head: vec!["<h>".into()], rows: vec![(true, vec!["<n>".into()])] };
        let html = table.draw().into_string();
        assert!(html.contains("&lt;c&gt;"), "{html}");
        assert!(html.contains("&lt;h&gt;"), "{html}");
        assert!(html.contains("&lt;n&gt;"), "{html}");
        let cell = |value| Some(Cell { value, text: format!("{value}"), is_best: false });
        let rows = vec![("r".to_owned(), vec![cell(100.0), cell(1000.0), None])];
        let map = HeatMap { caption: "c".into(), corner: "x".into(), columns: vec!["a".into()], rows };
        let html = map.draw().into_string();
        assert!(html.contains("--heat:0%\">100"), "{html}");
        assert!(html.contains("--heat:100%\">1000"), "{html}");
        assert!(html.contains('–'), "{html}");
    }
}
