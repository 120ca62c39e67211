//! The section of every page that describes the environment and the command that produced the results.
//!
//! **Not here**: warnings, which stand at the head of the page.

use crate::host::Machine;
use crate::host::finding::Finding;
use crate::report::document::{Facts, Section, fact};
use crate::results::saved::facts;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;
use serde_json::json;

/// The first line of a page: command, time and machine.
pub(crate) fn origin(command: &str, machine: &Machine) -> String {
    let mut parts = vec![format!("corral-bench {command}")];
    if machine.unix_seconds > 0
        && let Ok(time) = Timestamp::from_second(machine.unix_seconds as i64)
    {
        parts.push(time.to_zoned_datetime(TimeZone::UTC).strftime("%-d %B %Y, %H:%M UTC").to_string());
    }
    parts.push(format!("{} × {}", machine.cores, machine.cpu_model));
    parts.join(" · ")
}

/// The machine with `more` facts, its findings, and all details that `report` records.
pub(crate) fn sections(machine: &Machine, more: Facts, report: &impl Serialize) -> [Option<Section>; 3] {
    let Machine { kernel, cores, cpu_model, memory_mib, client_version, build_profile, .. } = machine;
    let own = format!(
        "corral-bench {client_version} ({build_profile}), Linux {kernel}, {cores} x {cpu_model}, {memory_mib} MiB"
    );
    let findings = machine
        .findings
        .iter()
        .map(|Finding { id, what, why, remedy, .. }| fact(id, format!("{what}: {why}; {remedy}")));
    let details = Section::of_facts("All system details and settings", facts(&json!(report)));
    [
        Section::of_facts("Environment", [vec![fact("client", own)], more].concat()),
        Section::of_facts("Findings about this machine", findings.collect()),
        details.map(|section| Section { is_page_only: true, ..section }),
    ]
}
