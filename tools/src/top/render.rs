//! Makes the lines of a report.
//!
//! **Invariant**: no character that a terminal obeys comes from a server or its clients.

use super::gather::View;
use crate::notation::is_terminal_control;
use console::truncate_str;
use corral_server::admin::overview::Table;

/// What the columns with numbers take at most in a table of sessions.
const NUMBERS_WIDTH: usize = 37;

/// The space on a terminal.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) width: usize,
    /// The rows of each ranking.
    pub(super) rows: usize,
}

/// The first line is the verdict.
pub(super) fn lines(view: &View, limits: Option<Limits>) -> Vec<String> {
    let overview = &view.overview;
    let mut lines = vec![escaped(&overview.verdict.text)];
    lines.extend(aligned(&[overview.member_table()], limits.map(|limits| Limits { rows: usize::MAX, ..limits })));
    lines.extend(view.notes.iter().map(|note| format!("Note: {}.", escaped(note))));

    let whose = match overview.members.len() {
        all if view.members_in_load < all => format!("The clients of {} of {all} members", view.members_in_load),
        _ => "All clients".to_owned(),
    };
    for section in overview.sections(&whose) {
        lines.extend([String::new(), format!("{}: {}", section.title, escaped(&section.about))]);
        lines.extend(aligned(&section.tables, limits));
    }
    lines
}

fn aligned(tables: &[Table], limits: Option<Limits>) -> Vec<String> {
    let rows_max = limits.map_or(usize::MAX, |limits| limits.rows);
    let mut text = corral_table::Table::new();
    for Table { columns, rows } in tables {
        if rows_max > 2 {
            text.blank_row();
        }
        let more = if rows.len() > rows_max { format!(" ({rows_max} of {})", rows.len()) } else { String::new() };
        text.row(&(columns[0].to_uppercase() + &more), columns[1..].iter().map(|column| column.to_uppercase()));
        for row in rows.iter().take(rows_max) {
            // A session id must stay whole, so that it can be copied.
            let detail_max =
                limits.map_or(usize::MAX, |limits| limits.width.saturating_sub(NUMBERS_WIDTH + row.name.len()).max(1));
            let name = format!("{} {}", escaped(&row.name), truncate_str(&escaped(&row.detail), detail_max, "…"));
            text.row(name.trim(), row.cells.iter().map(|cell| escaped(cell)));
        }
    }

    if let Some(limits) = limits {
        text.fit(limits.width);
    }
    text.to_string().lines().map(str::to_owned).collect()
}

fn escaped(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        if is_terminal_control(c) { out.extend(c.escape_default()) } else { out.push(c) }
    }
    out
}
