//! A report before it is rendered: a first screen that answers the question, and sections with the evidence.

use super::table::Table;
use maud::Markup;

/// Texts with their labels.
pub(crate) type Facts = Vec<(String, String)>;

#[derive(Debug, Default)]
pub(crate) struct Document {
    /// The command, the time and the machine.
    pub origin: String,
    /// The verdict, without a full stop.
    pub headline: String,
    /// Sentences that support or qualify it.
    pub lead: String,
    /// The main chart, the main table, and the conditions or settings.
    pub summary: Section,
    /// Those that could change the decision.
    pub warnings: Vec<String>,
    pub sections: Vec<Section>,
    /// The command that repeats the run.
    pub command: String,
}

#[derive(Debug, Default)]
pub(crate) struct Section {
    pub heading: String,
    /// How to read the chart. Only a page has either.
    pub about: String,
    pub chart: Markup,
    pub table: Table,
    pub facts: Facts,
    /// It is too long or too wide for a terminal.
    pub is_page_only: bool,
}

impl Section {
    /// `None` without facts.
    pub(crate) fn of_facts(heading: &str, facts: Facts) -> Option<Section> {
        (!facts.is_empty()).then(|| Section { heading: heading.to_owned(), facts, ..Section::default() })
    }

    /// `None` without rows.
    pub(crate) fn of_table(heading: &str, table: Table) -> Option<Section> {
        (!table.rows.is_empty()).then(|| Section { heading: heading.to_owned(), table, ..Section::default() })
    }
}

pub(crate) fn fact(label: &str, text: impl ToString) -> (String, String) {
    (label.to_owned(), text.to_string())
}
