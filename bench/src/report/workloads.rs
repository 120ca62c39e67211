//! `corral-bench compare --svg`: compares two servers over several workloads, as a Markdown table and a bar chart.
//!
//! The reports of `load` are grouped by their workload, concurrency and tree. Within a group, each file is one repeat.
//!
//! **Invariants**: the table and the chart show the same medians and ratios. Text from a report is escaped in both.

use super::card::{STYLE, plain};
use super::table::Table;
use crate::numbers::{cell, grouped, rate};
use crate::results::load::LoadReport;
use crate::results::saved::{ReportBody, Saved};
use corral_measure::load::workload::layout::Layout;
use corral_measure::statistics::change::Change;
use corral_measure::statistics::median_of;
use maud::{PreEscaped, html};

/// The most characters of a workload's or a server's name.
const NAME_MAX: usize = 22;
/// The layout of the chart, in pixels.
const WIDTH: f64 = 760.0;
const BARS_LEFT: f64 = 190.0;
const BAR_MAX: f64 = 360.0;
const ROWS_TOP: f64 = 58.0;
const ROW: f64 = 20.0;
const BASELINE_STYLE: &str = ".baseline{fill:#9aa4b0}.title{font-size:14px;font-weight:600}";

/// The runs of one workload on both servers.
pub(crate) struct Workload<'a> {
    name: String,
    runs: [Vec<&'a LoadReport>; 2],
    /// The throughput of the second server, divided by that of the first.
    throughput: Change,
}

impl<'a> Workload<'a> {
    /// The workloads, in the order in which they first appear. Fails if a report is not one of `load`, or if a workload
    /// was measured on one side only.
    pub(crate) fn all(sides: [&'a [Saved]; 2]) -> Result<Vec<Workload<'a>>, String> {
        let mut groups: Vec<(String, [Vec<&LoadReport>; 2])> = Vec::new();
        for (side, files) in sides.into_iter().enumerate() {
            for saved in files {
                let ReportBody::Load(report) = &saved.body else {
                    return Err("--svg needs reports of `load` without --sweep".to_owned());
                };
                let name = name(report);
                let index = groups.iter().position(|(known, _)| *known == name).unwrap_or(groups.len());
                if index == groups.len() {
                    groups.push((name, Default::default()));
                }
                groups[index].1[side].push(report);
            }
        }

        groups.into_iter().map(|(name, runs)| Workload::new(name, runs)).collect()
    }

    fn new(name: String, runs: [Vec<&'a LoadReport>; 2]) -> Result<Workload<'a>, String> {
        let [first, second] = runs.each_ref().map(|runs| Vec::from_iter(runs.iter().map(|run| run.ops_per_s)));
        let Some(throughput) = Change::between(&first, &second) else {
            return Err(format!("{name} has no valid run on one side; measure it on both, or leave its files out"));
        };
        Ok(Workload { name, runs, throughput })
    }

    /// The median of a metric on each side. `None` if no run of that side has it.
    fn medians(&self, metric: impl Fn(&LoadReport) -> Option<f64>) -> [Option<f64>; 2] {
        self.runs.each_ref().map(|runs| median_of(runs.iter().filter_map(|run| metric(run))))
    }

    /// The servers' CPU time for a request, which only runs with `--server-pid` have.
    fn server_cpu_us(&self) -> [Option<f64>; 2] {
        self.medians(|run| run.cpu_us_per_op.server)
    }

    fn ops_per_s(&self) -> [String; 2] {
        self.medians(|run| Some(run.ops_per_s)).map(|ops| cell(ops, 0))
    }
}

/// A name such as `set 16x64`, or `set 8x64, deep 1M` on a deep tree of a million keys.
fn name(report: &LoadReport) -> String {
    let load = &report.environment.parameters;
    let arrivals = match load.rate {
        Some(per_s) => rate(per_s) + "/s",
        None => format!("{}x{}", load.connections, load.outstanding),
    };

    let name = plain(&format!("{} {arrivals}", load.workload), NAME_MAX);
    match load.tree {
        Layout::Flat => name,
        Layout::Deep if load.keys.is_multiple_of(1_000_000) => format!("{name}, deep {}M", load.keys / 1_000_000),
        Layout::Deep => format!("{name}, deep {}k", load.keys / 1_000),
    }
}

/// The table. `names` are those of the two servers.
pub(crate) fn table(workloads: &[Workload<'_>], names: [&str; 2]) -> String {
    let [first, second] = names.map(|name| format!("{}, ops/s", plain(name, NAME_MAX)));
    let mut headings = vec!["Workload", &first, &second, "Ratio (95% CI)", "Median of each, µs", "p99 of each, µs"];
    let has_cpu = workloads.iter().any(|workload| workload.server_cpu_us() != [None; 2]);
    if has_cpu {
        headings.extend(["CPU time of each, µs", "CPU ratio"]);
    }

    let mut table = Table::new(&headings);
    for workload in workloads {
        let Change { ratio, interval, .. } = workload.throughput;
        let interval = interval.map_or_else(String::new, |(low, high)| format!(" ({low:.1}–{high:.1})"));
        let p50 = workload.medians(|run| run.latency_us.p50).map(|us| cell(us, 0)).join(" / ");
        let p99 = workload.medians(|run| run.latency_us.p99).map(|us| cell(us, 0)).join(" / ");
        let mut cells = Vec::from(workload.ops_per_s());
        cells.extend([format!("{ratio:.1}{interval}"), p50, p99]);

        if has_cpu {
            let [first, second] = workload.server_cpu_us();
            let ratio = first.zip(second.filter(|us| *us > 0.0)).map(|(first, second)| first / second);
            cells.extend([[first, second].map(|us| cell(us, 1)).join(" / "), cell(ratio, 1)]);
        }
        table.row(&workload.name, cells);
    }
    table.markdown()
}

/// The chart: for each workload, the throughput of both servers relative to the first.
pub(crate) fn chart(workloads: &[Workload<'_>], names: [&str; 2]) -> String {
    let [first, second] = names.map(|name| plain(name, NAME_MAX));
    let unit = BAR_MAX / workloads.iter().map(|workload| workload.throughput.ratio).fold(1.0, f64::max);
    let height = ROWS_TOP + ROW * workloads.len() as f64 + 8.0;
    let title = format!("Throughput of {second} relative to {first}");

    let svg = html! {
        svg xmlns="http://www.w3.org/2000/svg" role="img" width=(WIDTH) height=(height) viewBox={ "0 0 " (WIDTH) " " (height) } {
            title { (title) }
            style { (PreEscaped(STYLE)) (PreEscaped(BASELINE_STYLE)) }
            rect.paper x="0.5" y="0.5" width=(WIDTH - 1.0) height=(height - 1.0) rx="8" {}
            text.device.title x="20" y="26" { (title) }
            rect.baseline x=(BARS_LEFT) y="38" width="10" height="6" {}
            text x=(BARS_LEFT + 15.0) y="45" { (first) }
            rect.disc x=(BARS_LEFT + 160.0) y="38" width="10" height="6" {}
            text x=(BARS_LEFT + 175.0) y="45" { (second) }
            text x=(WIDTH - 20.0) y="45" text-anchor="end" { "operations per second" }
            @for (nth, workload) in workloads.iter().enumerate() {
                @let y = ROWS_TOP + ROW * nth as f64;
                @let ratio = workload.throughput.ratio;
                text x="20" y=(y + 11.0) { (workload.name) }
                rect.baseline x=(BARS_LEFT) y=(y) width=(format!("{unit:.1}")) height="6" {}
                rect.disc x=(BARS_LEFT) y=(y + 7.0) width=(format!("{:.1}", unit * ratio)) height="7" {}
                text x=(format!("{:.1}", BARS_LEFT + unit * ratio.max(1.0) + 6.0)) y=(y + 12.0) { (grouped(ratio, 1)) "×" }
                text x=(WIDTH - 20.0) y=(y + 11.0) text-anchor="end" { (workload.ops_per_s().join(" → ")) }
            }
        }
    };
    svg.into_string() + "\n"
}
