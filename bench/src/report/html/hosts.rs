//! The section about the hosts of `disks --ensemble`: their machines, disks and findings, and the results of each
//! member.
//!
//! **Not here**: slow disks, which are warnings at the head of the page.

use super::environment::list;
use super::page::Section;
use super::table::{NONE, Table, number};
use crate::commands::disks::{DisksReport, HostReport, MemberReport, members};
use maud::html;

/// The most rows of the table. The JSON has all.
const ROWS_MAX: usize = 300;

/// `None` if the servers ran on the load generator's machine.
pub(super) fn section(disks: &DisksReport) -> Option<Section> {
    if disks.hosts.is_empty() {
        return None;
    }

    let row = |(host, member): (&HostReport, &MemberReport)| {
        let name = format!("{}, {}: {}", disks.full_name(member.cell), member.title(), host.name);
        let stalls = member.stalls().unwrap_or_else(|| NONE.to_owned());
        let p50 = number(member.device_p50_us, 1);
        let max = number(member.device_max_us, 0);
        (false, vec![name, member.role().to_owned(), p50, max, stalls])
    };
    let table = Table {
        caption: "The members of each ensemble".to_owned(),
        head: ["Member", "Role", "Device p50, µs", "Device max, µs", "During the clients' stalls"]
            .map(str::to_owned)
            .into(),
        rows: members(&disks.hosts).into_iter().take(ROWS_MAX).map(row).collect(),
    };

    Some(Section {
        heading: "Hosts of the ensemble".into(),
        about: html! {
            "A write commits when a quorum has logged it, so one slow disk may show only here. The device latency is that of a \
             log write, as each member measured it. The section Environment describes the load generator's machine, and for each \
             directory the host that completes the fastest quorum."
        },
        chart: html! { @for host in &disks.hosts { (list(&lines(host))) } },
        numbers: Some(table),
        is_open: false,
    })
}

fn lines(host: &HostReport) -> Vec<(String, String)> {
    let labels = [host.name.clone()].into_iter().chain(std::iter::repeat("Directory".to_owned()));
    let mut lines: Vec<_> = labels.zip(host.lines()).collect();
    for finding in &host.environment.findings {
        lines.push(("Finding".to_owned(), format!("{}: {}", finding.what, finding.remedy)));
    }
    lines
}
