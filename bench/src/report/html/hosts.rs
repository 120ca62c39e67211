//! The section about the hosts of `disks --ensemble`: their machines, disks and findings, and the results of each member.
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
    disks.hosts.first()?;
    let row = |(host, it): (&HostReport, &MemberReport)| {
        let name = format!("{}, {}: {}", disks.full_name(it.cell), it.title(), host.name);
        let stalls = it.stalls().unwrap_or_else(|| NONE.to_owned());
        (false, vec![name, it.role().to_owned(), number(it.device_p50_us, 1), number(it.device_max_us, 0), stalls])
    };
    let table = Table {
        caption: "The members of each ensemble".to_owned(),
        head: ["Member", "Role", "Device p50, µs", "Device max, µs", "During the clients' stalls"]
            .map(str::to_owned)
            .into(),
        rows: members(&disks.hosts).into_iter().take(ROWS_MAX).map(row).collect(),
    };
    let lines = |host: &HostReport| {
        let findings =
            host.environment.findings.iter().map(|it| ("Finding".to_owned(), format!("{}: {}", it.what, it.remedy)));
        let labels = [host.name.clone()].into_iter().chain(std::iter::repeat("Directory".to_owned()));
        labels.zip(host.lines()).chain(findings).collect::<Vec<_>>()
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
