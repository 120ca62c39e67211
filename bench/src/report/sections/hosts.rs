//! The section about the hosts of `disks --ensemble`: their machines, disks and findings, and the results of each
//! member.
//!
//! **Not here**: slow disks, which are warnings at the head of the page.

use crate::report::document::Section;
use crate::report::table::{Table, duration};
use crate::results::disks::{DisksReport, members};

/// The most rows of the table. The JSON has all.
const ROWS_MAX: usize = 300;

/// `None` if the servers ran on the load generator's machine.
pub(crate) fn section(disks: &DisksReport) -> Option<Section> {
    let mut table =
        Table::new(&["members", "load", "host", "role", "device median", "max", "during the clients' stalls"]);
    for (host, member) in members(&disks.hosts).into_iter().take(ROWS_MAX) {
        let [p50, max] = [member.device_p50_us, member.device_max_us].map(duration);
        let stalls = member.stalls().unwrap_or_default();
        table.row(&disks.full_name(member.cell), [&member.title(), &host.name, member.role(), &p50, &max, &stalls]);
    }

    let mut facts = Vec::new();
    for host in &disks.hosts {
        let findings = host.environment.findings.iter().map(|finding| format!("{}: {}", finding.what, finding.remedy));
        facts.extend(host.lines().into_iter().chain(findings).map(|text| (format!("host {}", host.name), text)));
    }

    let about = "A write commits when a quorum has logged it, so one slow disk may show only here.".into();
    Some(Section { about, facts, ..Section::of_table("Hosts of the ensemble", table)? })
}
