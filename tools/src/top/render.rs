//! Makes the lines of a report.
//!
//! **Invariants**: no character that a terminal obeys comes from a server or its clients. On a terminal, every line
//! fits, and no number in a table is cut.

use super::gather::View;
use corral_server::admin::overview::Table;
use corral_table::{elided, printable, truncated, width, wrapped};

/// What the columns with numbers take at most in a table of sessions.
const NUMBERS_WIDTH: usize = 42;
/// Room for a session id, and for the ellipsis that replaces its details.
const NAME_WIDTH_MIN: usize = 20;
/// A long path in a note is shortened, because it would widen the whole table.
const NOTE_WIDTH_MAX: usize = 100;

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
    let mut lines = vec![printable(&overview.verdict.text)];
    lines.extend(overview.verdict.details().iter().map(|sentence| printable(sentence)));
    lines.extend(aligned(&[overview.member_table()], limits.map(|limits| Limits { rows: usize::MAX, ..limits })));
    lines.extend(overview.last_election.iter().map(|last| printable(&last.to_string())));
    lines.extend(view.notes.iter().map(|note| format!("Note: {}.", printable(note))));

    let whose = match overview.members.len() {
        all if view.members_in_load < all => format!("The clients of {} of {all} members", view.members_in_load),
        _ => "All clients".to_owned(),
    };
    for section in overview.sections(&whose) {
        lines.extend([String::new(), format!("{}: {}", section.title, printable(&section.about))]);
        lines.extend(aligned(&section.tables, limits));
    }

    let Some(limits) = limits else { return lines };
    lines.iter().flat_map(|line| fitted(line, limits.width)).collect()
}

/// Breaks a sentence that is wider than the terminal.
pub(super) fn fitted(line: &str, width_max: usize) -> Vec<String> {
    if width(line) <= width_max {
        return vec![line.to_owned()];
    }
    wrapped(line, width_max).iter().map(|part| elided(part, width_max)).collect()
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
            let detail_max = limits
                .map_or(usize::MAX, |limits| limits.width.saturating_sub(NUMBERS_WIDTH + width(&row.name)).max(1));
            let name = format!("{} {}", row.name, truncated(&printable(&row.detail), detail_max));
            text.row(name.trim(), &row.cells);
            if !row.note.is_empty() {
                text.row(&format!("  {}", elided(&printable(&row.note), NOTE_WIDTH_MAX)), [""; 0]);
            }
        }
    }

    if let Some(limits) = limits {
        text.fit(limits.width, NAME_WIDTH_MIN);
    }
    text.to_string().lines().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_server::admin::overview::Row;

    #[test]
    fn wide_characters_cut_no_number_and_no_session_id() {
        let session = "0x100000b07320000";
        let wide = "名前".repeat(30);
        let row = |name: &str, detail: &str| Row {
            name: name.to_owned(),
            detail: detail.to_owned(),
            cells: vec!["100 %".to_owned(); 3],
            ..Row::default()
        };
        let rows = vec![row(session, &format!("::1 digest:{wide}")), row(&format!("/{wide}"), "")];
        let tables = [Table { columns: &["name", "reads", "writes", "bytes"], rows }];

        for width_max in NAME_WIDTH_MIN..=120 {
            let lines = aligned(&tables, Some(Limits { width: width_max, rows: 2 }));
            let columns = lines[0].split_whitespace().count() - 1;
            assert!(columns == 3 || width_max < 42, "{lines:#?}");
            assert!(lines.iter().all(|line| width(line) <= width_max), "{lines:#?}");
            assert!(lines[1..].iter().all(|line| line.matches("100 %").count() == columns), "{lines:#?}");
            assert!(lines[1].starts_with(session), "{lines:#?}");
        }
    }
}
