//! Draws the tables of an [`Overview`](crate::admin::overview::Overview).

use crate::admin::overview::{Row, Section, Table};
use corral_table::printable;
use maud::{Markup, html};

/// Further rows of a ranking are folded away.
const UNFOLDED: usize = 5;

pub(super) fn section(section: &Section) -> Markup {
    let id = section.title.to_lowercase();
    html! {
        section aria-labelledby=(id) {
            h2 id=(id) { (section.title) }
            p.about { (section.about) }
            @for Table { columns, rows } in &section.tables {
                @let (first, rest) = rows.split_at(rows.len().min(UNFOLDED));
                table.ranking { (content(columns, first)) }
                @if !rest.is_empty() {
                    details id={ (id) "-" (columns[0].replace(' ', "-")) } {
                        summary { (rest.len()) " more" }
                        table.ranking { (content(columns, rest)) }
                    }
                }
            }
        }
    }
}

pub(super) fn members(table: &Table) -> Markup {
    html! { table.members aria-label="Members" { (content(table.columns, &table.rows)) } }
}

fn content(columns: &[&str], rows: &[Row]) -> Markup {
    html! {
        thead { tr { @for column in columns { th { (column) } } } }
        tbody {
            @for row in rows {
                tr.problem[row.is_problem] {
                    th scope="row" style=[row.share.map(|share| format!("--share:{:.1}%", 100.0 * share))] {
                        bdi { (printable(&row.name)) } " " bdi.detail { (printable(&row.detail)) }
                        @if !row.note.is_empty() { br; bdi.detail { (printable(&row.note)) } }
                    }
                    @for cell in &row.cells { td { (cell) } }
                }
            }
        }
    }
}
