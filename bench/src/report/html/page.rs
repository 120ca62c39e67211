//! The frame of a report: one HTML document without scripts, that loads nothing.
//!
//! **Invariants**: a policy in the head forbids every request, also if a later change brings in a link. All text
//! goes through `maud`, which escapes it.
//!
//! **Not here**: what a report says.

use super::table::Table;
use maud::{DOCTYPE, Markup, PreEscaped, html};

const STYLE: &str = include_str!("style.css");

/// A report.
#[derive(Debug)]
pub(crate) struct Page {
    /// The command, the time and the machine, above the verdict.
    pub origin: String,
    /// The result in one sentence.
    pub verdict: String,
    pub lead: Lead,
    /// What else is worth knowing, as paragraphs.
    pub summary: Vec<String>,
    /// What makes the metrics misleading.
    pub warnings: Vec<String>,
    pub sections: Vec<Section>,
    /// The command that repeats the run; empty if the report does not have it.
    pub command: String,
}

/// What a reader gets at a glance, below the verdict.
#[derive(Debug, Default)]
pub(crate) struct Lead {
    pub metrics: Vec<KeyMetric>,
    /// A few sentences for each of some topics.
    pub remarks: Vec<(&'static str, String)>,
}

/// A number in large print.
#[derive(Debug)]
pub(crate) struct KeyMetric {
    pub name: String,
    pub value: String,
    /// Its interval, or what was measured.
    pub caption: String,
}

impl Lead {
    fn draw(&self) -> Markup {
        html! {
            @if !self.metrics.is_empty() {
                dl.figures {
                    @for metric in &self.metrics {
                        div { dt { (metric.name) } dd { b { (metric.value) } " " (metric.caption) } }
                    }
                }
            }
            @if !self.remarks.is_empty() {
                dl.remarks { @for (name, text) in &self.remarks { dt { (name) } dd { (text) } } }
            }
        }
    }
}

/// A part of a report.
#[derive(Debug)]
pub(crate) struct Section {
    pub heading: String,
    /// How to read the chart.
    pub about: Markup,
    /// The chart; empty if the table is all there is.
    pub chart: Markup,
    /// The numbers of the chart.
    pub numbers: Option<Table>,
    /// True if the numbers are always visible.
    pub is_open: bool,
}

impl Page {
    /// The whole document.
    pub(crate) fn document(&self) -> String {
        let html = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (self.verdict) }
                    style { (PreEscaped(STYLE)) }
                }
                body {
                    header {
                        p.origin { (self.origin) }
                        h1 { (self.verdict) }
                        (self.lead.draw())
                        @for text in &self.summary { p { (text) } }
                        @if !self.warnings.is_empty() {
                            ul.warnings aria-label="Warnings" { @for text in &self.warnings { li { (text) } } }
                        }
                    }
                    main { @for (nth, section) in self.sections.iter().enumerate() { (self.section(nth, section)) } }
                }
            }
        };
        html.into_string()
    }

    fn section(&self, nth: usize, section: &Section) -> Markup {
        let id = format!("section-{nth}");
        let numbers = section.numbers.as_ref().map(Table::draw);
        // Every chart has its command, but only where there are numbers: the others show settings.
        let command = (!self.command.is_empty() && numbers.is_some())
            .then(|| html! { pre tabindex="0" { code { (self.command) } } });
        let summary = match (section.is_open, &command) {
            (true, _) => "Command",
            (false, None) => "Data",
            (false, Some(_)) => "Data and command",
        };

        html! {
            section aria-labelledby=(id) {
                h2 id=(id) { (section.heading) }
                @if !section.about.0.is_empty() { p.about { (section.about) } }
                (section.chart)
                @if section.is_open { @if let Some(numbers) = &numbers { (numbers) } }
                @if !section.is_open && section.numbers.is_some() || command.is_some() {
                    details {
                        summary { (summary) }
                        @if !section.is_open { @if let Some(numbers) = &numbers { (numbers) } }
                        @if let Some(command) = &command { (command) }
                    }
                }
            }
        }
    }
}
