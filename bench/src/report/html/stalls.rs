//! The longest stalls of a load, and where they came from.
//!
//! **Not here**: finding their origin ([`corral_measure::host::origin`]).

use super::page::Section;
use super::table::{NONE, Table, number};
use crate::commands::load::report::LongStall;
use corral_measure::host::origin::Origin;
use maud::html;
use std::collections::BTreeSet;

/// What an origin means.
fn words(origin: Origin) -> &'static str {
    match origin {
        Origin::Device => "the disk was slow although few requests were in flight",
        Origin::Queue => "the log write was queued behind the server's own I/O",
        Origin::Neighbour => "other programs read from the disk or wrote to it",
        Origin::Discard => "the disk was discarding the blocks of deleted files",
        Origin::Scheduler => "the server was runnable but waiting for a CPU",
        Origin::Stolen => "the hypervisor did not run a virtual CPU that had work",
        Origin::Unknown => "the counters show no cause, fit several causes, or are unavailable",
    }
}

/// The section with these stalls, if there are any. `whose` is a sentence that says whose they are.
pub(crate) fn section(whose: &str, stalls: &[LongStall]) -> Option<Section> {
    if stalls.is_empty() {
        return None;
    }

    let origins: BTreeSet<Origin> = stalls.iter().map(|stall| stall.origin).collect();
    let words = origins.into_iter().map(|origin| format!("{origin}: {}", words(origin)));
    let words = words.collect::<Vec<_>>().join("; ");

    let head = [
        "at s",
        "ms",
        "origin",
        "disk busy ms",
        "requests ms",
        "I/O of others KiB",
        "CPU wait ms",
        "CPU steal ms",
        "concurrent server activity",
    ];
    Some(Section {
        heading: "Origins of the longest stalls".into(),
        about: html! { (whose) "The origin of each stall is inferred from the system's counters \
        during it. " (words) "." },
        chart: html! {},
        numbers: Some(Table {
            caption: "The longest stalls".into(),
            head: head.map(str::to_owned).to_vec(),
            rows: stalls.iter().map(|stall| (false, cells(stall))).collect(),
        }),
        is_open: true,
    })
}

fn cells(stall: &LongStall) -> Vec<String> {
    let counts = &stall.counts;
    vec![
        number(Some(stall.at_s), 2),
        number(Some(stall.ms), 1),
        stall.origin.to_string(),
        number(Some(counts.disk_busy_ms), 1),
        number(Some(counts.requests_ms), 1),
        number(Some(counts.others_total_kib()), 0),
        number(Some(counts.core_wait_ms), 1),
        number(Some(counts.stolen_ms), 1),
        stall.beside.clone().unwrap_or_else(|| NONE.to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_measure::host::origin::Counts;

    #[test]
    fn only_the_origins_that_there_are_are_explained() {
        let stall = |ms, origin| LongStall { at_s: 1.5, ms, origin, counts: Counts::default(), beside: None };
        let stalls = [stall(60.0, Origin::Device), stall(50.0, Origin::Stolen), stall(40.0, Origin::Device)];
        let section = section("This load. ", &stalls).unwrap();
        let about = section.about.into_string();
        let expected = "device: the disk was slow although few requests were in flight; CPU steal: the hypervisor";
        assert!(about.starts_with("This load. "), "{about}");
        assert!(about.contains(expected), "{about}");
        assert!(!about.contains("queue:"), "{about}");
        assert_eq!(section.numbers.unwrap().rows[1].1[..3], ["1.50", "50.0", "CPU steal"]);
        assert!(super::section("", &[]).is_none());
    }
}
