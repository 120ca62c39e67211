//! Renders a [`Document`] for the terminal.
//!
//! **Invariants**: control characters are escaped. What is meant to be copied is never wrapped.

use super::document::{Document, Section};
use corral_table::{printable, wrapped};
use std::path::Path;

/// The width of a label, with the space after it.
const LABEL: usize = 11;

impl Document {
    /// `page` is the path of the HTML report. Sentences are wrapped at `width`.
    pub(crate) fn text(&self, is_verbose: bool, page: Option<&Path>, width: usize) -> String {
        let mut out = String::new();
        for text in wrapped(&format!("{}.", self.headline), width).into_iter().chain(wrapped(&self.lead, width)) {
            out += &format!("{text}\n");
        }
        out.push('\n');
        if !self.summary.table.rows.is_empty() {
            out += &format!("{}\n", self.summary.table);
        }
        put_facts(&mut out, &self.summary);

        for warning in &self.warnings {
            let width = if warning.contains('`') { usize::MAX } else { width - LABEL };
            for (nth, text) in wrapped(warning, width).iter().enumerate() {
                line(&mut out, if nth == 0 { "WARNING" } else { "" }, text);
            }
        }

        if !is_verbose {
            line(&mut out, "details", "--verbose prints all rows, the stalls and the environment");
        }
        for section in self.sections.iter().filter(|section| is_verbose && !section.is_page_only) {
            out += &format!("\n{}\n{}", printable(&section.heading), section.table);
            put_facts(&mut out, section);
        }
        if let Some(page) = page {
            line(&mut out, "page", &page.to_string_lossy());
        }
        out
    }

    /// The same with all sections, for a command that has neither `--verbose` nor a page.
    pub(crate) fn full_text(&self, width: usize) -> String {
        self.text(true, None, width)
    }
}

fn put_facts(out: &mut String, section: &Section) {
    for (label, text) in &section.facts {
        line(out, label, text);
    }
}

fn line(out: &mut String, label: &str, text: &str) {
    *out += &printable(&format!("{label:<width$} {text}", width = LABEL - 1));
    out.push('\n');
}
