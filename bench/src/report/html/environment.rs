//! The section of every page that describes the environment and the command that produced the results.
//!
//! **Not here**: warnings, which stand at the head of the page.

use super::numbers::sentence;
use super::page::Section;
use crate::host::Machine;
use crate::host::finding::{Finding, Severity};
use crate::report::saved::facts;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use maud::{Markup, html};
use serde_json::Value;

/// The first line of a page: command, time and machine.
pub(crate) fn origin(command: &str, machine: &Machine) -> String {
    let mut parts = vec![format!("corral-bench {command}")];
    if machine.unix_seconds > 0
        && let Ok(time) = Timestamp::from_second(machine.unix_seconds as i64)
    {
        parts.push(time.to_zoned(TimeZone::UTC).strftime("%-d %B %Y, %H:%M UTC").to_string());
    }
    parts.push(format!("{} × {}", machine.cores, machine.cpu_model));
    parts.join(" · ")
}

/// The lines with the most important facts, and all others in a table.
pub(crate) fn section(machine: &Machine, more: Vec<(String, String)>, json: &Value) -> Section {
    let commit = machine.client_commit.as_ref().map_or(String::new(), |commit| format!(", commit {commit}"));
    let build = format!("{} ({} build{commit})", machine.client_version, machine.build_profile);
    let memory = format!("{:.1} GiB", machine.memory_mib as f64 / 1024.0);
    let mut lines = vec![
        ("Processor".to_owned(), format!("{} × {}", machine.cores, machine.cpu_model)),
        ("Memory".to_owned(), memory),
        ("Kernel".to_owned(), format!("Linux {}", machine.kernel)),
        ("Corral".to_owned(), build),
    ];
    lines.extend(more);

    Section {
        heading: "Environment".into(),
        about: html! {},
        chart: html! { (list(&lines)) details { summary { "All system details and settings" } (list(&facts(json))) } },
        numbers: None,
        is_open: false,
    }
}

/// A list of names and texts.
pub(crate) fn list(lines: &[(String, String)]) -> Markup {
    html! { dl { @for (name, text) in lines { dt { (name) } dd { (text) } } } }
}

/// What makes commits slow or unsafe on this machine.
pub(crate) fn findings(machine: &Machine) -> Option<Section> {
    if machine.findings.is_empty() {
        return None;
    }

    let name = |severity: Severity| match severity {
        Severity::Loss => "Writes can be lost",
        Severity::Slow => "Commits are slower",
        Severity::Info => "Good to know",
    };
    let entry = |finding: &Finding| {
        html! {
            dt.loss[finding.severity == Severity::Loss] { (name(finding.severity)) }
            dd { (finding.what) p { (sentence(&finding.why)) " " (sentence(&finding.remedy)) } }
        }
    };

    Some(Section {
        heading: "Findings about this machine".into(),
        about: html! {},
        chart: html! { dl { @for finding in &machine.findings { (entry(finding)) } } },
        numbers: None,
        is_open: false,
    })
}
