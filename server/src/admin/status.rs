//! The status page at `/`.
//!
//! The server renders the whole page. A short script refetches it and replaces its content, so the browser has no state
//! to synchronize. Latencies cover the last few seconds: the difference between two readings of the histograms. If
//! there were no writes in that time, the page shows the most recent ones.
//!
//! **Invariants**: the page loads nothing but itself. All text goes through `maud`, which escapes it.
//!
//! **Not here**: when readings and samples are taken ([`crate::process`]).

mod chart;
mod tables;
mod time_series;

use super::environment::process;
use super::overview::Overview;
use super::report::{READ_ONLY, ServerInfo, ServerReport};
use super::units::{bytes, duration, short, time};
use crate::stages::{Stage, Stages, TimedWrite};
use corral_engine::histogram::{Histogram, Summary};
use corral_net::tls::date;
use corral_table::printable;
use jiff::Timestamp;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use time_series::TimeSeries;

const STYLE: &str = include_str!("status.css");
const SCRIPT: &str = include_str!("status.js");
/// A page shows at least this much time, if it can.
const WINDOW_MS: u64 = 10_000;
/// How many of the slowest writes the page shows.
const SLOWEST: usize = 8;
/// Readings that are older than this say nothing about now.
const OLD_MS: u64 = 60_000;

/// The statistics of which the page shows the growth.
#[derive(Clone, Debug)]
struct Reading {
    at_ms: u64,
    stages: Stages,
    log_write: Histogram,
    txns: u64,
    batches: u64,
    reads: u64,
    writes: u64,
}

/// What the page remembers: two earlier readings, of which the older one is compared with the present, the last writes,
/// and the last hour.
#[derive(Debug, Default)]
pub struct Readings {
    older: Option<Reading>,
    newer: Option<Reading>,
    /// Those of the last page that had any.
    last_writes: Option<StageTimes>,
    time_series: TimeSeries,
}

/// The times of writes in each stage.
#[derive(Clone, Copy, Debug)]
struct StageTimes([(Stage, Summary); 7]);

impl StageTimes {
    fn count(&self) -> u64 {
        self.0.iter().map(|(_, all)| all.count).max().unwrap_or(0)
    }

    /// The mean time of a write in one stage, or in several, from the sum of all.
    fn mean(&self, sum: f64) -> f64 {
        sum / self.count().max(1) as f64
    }

    fn whole(&self) -> f64 {
        self.mean(self.0.iter().map(|(_, all)| all.sum).sum())
    }
}

impl Reading {
    fn new(report: &ServerReport) -> Reading {
        let replica = report.replica();
        let totals = report.totals();
        Reading {
            at_ms: report.uptime_ms,
            stages: report.stages(),
            log_write: replica.histograms.write.clone(),
            txns: replica.log.records,
            batches: replica.log.batches,
            reads: totals.reads.count,
            writes: totals.writes.count,
        }
    }
}

impl Readings {
    /// Records how the server does, for the lines of the last hour. Call it every [`super::checks::SAMPLE_EVERY`].
    pub fn sample(&mut self, report: &ServerReport) {
        self.time_series.add(report);
    }

    /// The reading to compare `now` with. `None` if there is no recent one.
    fn next(&mut self, now: &Reading) -> Option<Reading> {
        let age = |reading: &Reading| now.at_ms.saturating_sub(reading.at_ms);
        self.newer.take_if(|newer| age(newer) > OLD_MS);
        if self.newer.as_ref().is_none_or(|newer| age(newer) >= WINDOW_MS) {
            self.older = self.newer.replace(now.clone());
        }
        self.older.clone().or_else(|| self.newer.clone()).filter(|earlier| earlier.at_ms < now.at_ms)
    }
}

/// The whole page.
pub(super) fn page(info: &ServerInfo, report: &ServerReport, overview: &Overview, readings: &mut Readings) -> String {
    let title = title(info, report);
    let policy = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; connect-src 'self'";

    let html = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(policy);
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                main { (content(&title, info, report, overview, readings)) }
                footer {
                    a href="/metrics" { "Metrics" }
                    @if !info.command_path.is_empty() { ", " a href=(info.command_path) { "commands" } }
                    p role="status" hidden { "The server is not responding. This is its last known state." }
                }
                script { (PreEscaped(SCRIPT)) }
            }
        }
    };
    html.into_string()
}

fn title(info: &ServerInfo, report: &ServerReport) -> String {
    let replica = report.replica();
    let members = info.members.as_ref().map_or(1, |members| members.all.len());
    match (replica.mode(), replica.leader) {
        (None, _) => "No leader: clients are not served".to_owned(),
        (Some(READ_ONLY), _) => "No quorum: only read-only clients are served".to_owned(),
        (Some("leader"), _) => format!("Leader of {members} servers"),
        (Some("observer"), Some(leader)) => format!("Observer of server {}", leader.0),
        (Some(_), Some(leader)) => format!("Follower of server {}", leader.0),
        (Some(_), None) => "Standalone server".to_owned(),
    }
}

fn content(
    title: &str,
    info: &ServerInfo,
    report: &ServerReport,
    overview: &Overview,
    readings: &mut Readings,
) -> Markup {
    let replica = report.replica();
    let details = overview.verdict.details();

    let now = Reading::new(report);
    let earlier = readings.next(&now);
    let grown = |of: fn(&Reading) -> u64| of(&now).saturating_sub(earlier.as_ref().map_or(0, of));
    let window_ms = now.at_ms - earlier.as_ref().map_or(0, |earlier| earlier.at_ms);
    let per_second = |count: u64| short(count as f64 * 1e3 / window_ms.max(1) as f64);

    let device = growth(&now.log_write, earlier.as_ref().map(|earlier| &earlier.log_write));
    let txns_per_batch = grown(|reading| reading.txns) as f64 / grown(|reading| reading.batches).max(1) as f64;

    let before = |stage| earlier.as_ref().map(|earlier| earlier.stages.of(stage));
    let writes = StageTimes(Stage::ALL.map(|stage| (stage, growth(now.stages.of(stage), before(stage)))));
    if writes.count() > 0 {
        readings.last_writes = Some(writes);
    }

    let when = match &earlier {
        Some(_) => format!("in the last {}", duration(window_ms.div_ceil(1000))),
        None => "since startup".to_owned(),
    };
    let quiet_ms = now.at_ms - readings.time_series.quiet_since(now.at_ms - window_ms);
    let mean_latency = if writes.count() == 0 { "–".to_owned() } else { time(writes.whole()) };
    let client_address = info.client_address.map(|address| address.to_string()).unwrap_or_default();

    html! {
        header {
            p.origin {
                (title) " · Corral " (env!("CARGO_PKG_VERSION")) " at " (client_address) ", up for "
                (duration(report.uptime_ms / 1000))
            }
            h1.problem[overview.verdict.is_healthy == Some(false)] { (printable(&overview.verdict.text)) }
            @if !details.is_empty() {
                ul.warnings aria-label="Warnings" { @for text in &details { li { (printable(text)) } } }
            }
        }
        @if info.members.is_some() {
            (tables::members(&overview.member_table()))
            p.about {
                "The lag counts proposals. Elections since startup: " (replica.elections.count) ". The longest took "
                (time(replica.elections.times.summary().max as f64)) "."
            }
        }
        dl.figures {
            (key_metric("writes per second", &per_second(grown(|reading| reading.writes))))
            (key_metric("reads per second", &per_second(grown(|reading| reading.reads))))
            (key_metric("mean write latency", &mean_latency))
            (key_metric("connections", &short(report.conn_count() as f64)))
            (key_metric("memory", &bytes(process().resident_bytes)))
            (key_metric("nodes", &short(replica.nodes as f64)))
        }
        @for section in overview.sections("This server's clients") { (tables::section(&section)) }
        (chart::last_hour(&readings.time_series, report))
        section aria-labelledby="stages" {
            h2 id="stages" { "Write latency by stage" }
            @match readings.last_writes {
                None => p.about { "No writes from this server's clients " (when) "." },
                Some(last) => {
                    p.about {
                        @if writes.count() == 0 {
                            "No writes in the last " (duration(quiet_ms.div_ceil(1000))) ". Before that: means"
                        }
                        @else { "Means" }
                        " of " (short(last.count() as f64)) " writes" @if writes.count() > 0 { " " (when) }
                        ", and the p99 of each stage."
                        @if matches!(replica.mode(), Some("follower" | "observer")) {
                            " Here, sequence lasts until the leader's proposal arrives, and quorum until its commit."
                        }
                    }
                    (stage_table(&last))
                }
            }
        }
        (slowest_writes_section(report))
        (disks_section(info, report, &device, txns_per_batch, &when))
        (tls_sections(report))
    }
}

fn slowest_writes_section(report: &ServerReport) -> Markup {
    let slowest = report.slowest_writes();
    html! {
        @if !slowest.is_empty() {
            section aria-labelledby="slowest" {
                h2 id="slowest" { "Slowest writes of the last hour" }
                p.about {
                    "Background I/O is the server's own disk work during the write: segment, deletion or snapshot."
                }
                table.slow {
                    thead { tr {
                        th { "at (UTC)" } th { "latency" } th { "slowest stage" } th { "zxid" }
                        th.note { "request" } th.note { "background I/O" }
                    } }
                    tbody { @for write in slowest.iter().take(SLOWEST) { (slow_write(write, report)) } }
                }
            }
        }
    }
}

/// `device` summarizes the latencies of the log writes in the period that `when` describes.
fn disks_section(
    info: &ServerInfo,
    report: &ServerReport,
    device: &Summary,
    txns_per_batch: f64,
    when: &str,
) -> Markup {
    let snapshot = report.storage.newest_snapshot;
    html! {
        section aria-labelledby="disks" {
            h2 id="disks" { "Disks" }
            dl.facts {
                dt { "log writes" }
                dd {
                    @if device.count == 0 { "none " (when) }
                    @else {
                        (time(device.p50 as f64)) " median, " (time(device.p99 as f64)) " p99, "
                        (short(txns_per_batch)) " transactions each"
                    }
                }
                dt { "log" }
                dd { (bytes(report.storage.log.free)) " free in " (info.log_dir.display()) }
                dt { "snapshots" }
                dd { (bytes(report.storage.data.free)) " free in " (info.data_dir.display()) }
                dt { "newest snapshot" }
                dd {
                    @match snapshot {
                        Some(file) => { (bytes(file.bytes)) ", " (duration((report.wall_ms / 1000 - file.taken_s).max(0) as u64)) " old" }
                        None => "none yet",
                    }
                }
            }
        }
    }
}

fn tls_sections(report: &ServerReport) -> Markup {
    html! {
        @if let Some(tls) = &report.tls {
            section aria-labelledby="tls" {
                h2 id="tls" { "TLS" }
                dl.facts {
                    dt { "certificate" }
                    dd { (tls.certificate.subject) ", valid until " (date(tls.certificate.not_after)) }
                    dt { "handshakes" }
                    dd { (tls.in_progress) " in progress, " (short(tls.failed as f64)) " failed since startup" }
                }
            }
        }
        @if let Some(certificate) = &report.peer_certificate {
            section aria-labelledby="peers" {
                h2 id="peers" { "TLS between servers" }
                dl.facts {
                    dt { "certificate" }
                    dd { (certificate.subject) ", valid until " (date(certificate.not_after)) }
                }
            }
        }
    }
}

fn stage_table(writes: &StageTimes) -> Markup {
    html! {
        table {
            thead { tr { th { "stage" } th.bar {} th { "mean" } th { "p99" } } }
            tbody {
                @for (stage, all) in &writes.0 {
                    @let mean = writes.mean(all.sum);
                    tr {
                        th scope="row" { (stage.name()) }
                        td.bar { span style={ "width:" (format_args!("{:.1}", 100.0 * mean / writes.whole())) "%" } {} }
                        @match (all.count, all.max) {
                            (0, _) => td colspan="2" { "not measured" },
                            (_, 0) => td colspan="2" { "no wait" },
                            _ => { td { (time(mean)) } td { (time(all.p99 as f64)) } }
                        }
                    }
                }
            }
        }
    }
}

/// A summary of what was recorded since an earlier reading.
fn growth(now: &Histogram, earlier: Option<&Histogram>) -> Summary {
    match earlier {
        Some(earlier) => now.since(earlier).summary(),
        None => now.summary(),
    }
}

fn slow_write(write: &TimedWrite, report: &ServerReport) -> Markup {
    let answered = Timestamp::from_millisecond(report.wall_ms_of(write.until)).unwrap_or_default();
    let stages = Stage::ALL.into_iter().zip(write.times);
    let (stage, longest) = stages.max_by_key(|(_, time)| *time).expect("there are stages");

    html! {
        tr {
            th scope="row" { (answered.strftime("%H:%M:%S")) }
            td { (time(write.total().as_nanos() as f64)) }
            td title={ (write.batch.txns) " transactions in its log write" } { (stage.name()) " " (time(longest.as_nanos() as f64)) }
            td { (write.zxid) }
            td.note {
                (format!("{:?}", write.op)) ", " (bytes(write.bytes as u64))
                @if let Some(origin) = &write.origin {
                    " " bdi { (printable(&origin.path)) } br;
                    bdi.detail { (origin.client.session) " " (origin.client.address) " " (printable(&origin.client.identity)) }
                }
            }
            td.note { (write.beside.names().collect::<Vec<_>>().join(", ")) }
        }
    }
}

fn key_metric(name: &str, value: &str) -> Markup {
    html! { div { dt { (name) } dd { (value) } } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Regression test: the table was gone two seconds after the last write.
    #[test]
    fn the_table_of_stages_stays_when_the_writes_end() {
        let mut core = crate::admin::CoreReport::default();
        let info = ServerInfo::default();
        let mut readings = Readings::default();
        let mut at = |uptime_ms, core: &crate::admin::CoreReport| {
            let cores = vec![core.clone()];
            let report = ServerReport { cores, uptime_ms, wall_ms: 0, ..ServerReport::default() };
            readings.sample(&report);
            page(&info, &report, &Overview::default(), &mut readings)
        };
        assert!(at(1000, &core).contains("No writes from this server's clients since startup."));
        core.stages.record(Stage::Log, Duration::from_millis(3), 500);
        core.stats.writes.record_n(3000, 500);
        assert!(at(3000, &core).contains("Means of 500 writes in the last 2 s, and"));
        assert!(at(12_000, &core).contains("Means of 500 writes in the last 11 s, and"));
        for (uptime_ms, quiet) in [(22_000, "19 s"), (24_000, "21 s")] {
            let html = at(uptime_ms, &core);
            assert!(html.contains(&format!("No writes in the last {quiet}. Before that: means of 500 writes, and")));
            assert!(html.contains("<th scope=\"row\">log</th>"), "{html}");
        }
        assert!(at(303_000, &core).contains("Means of 500 writes since startup, and"));
        assert!(at(305_000, &core).contains("No writes in the last 5 min. Before that"));
    }

    #[test]
    fn the_page_compares_with_a_reading_of_the_last_seconds() {
        let mut readings = Readings::default();
        let mut next = |at_ms| {
            let report = ServerReport {
                cores: Vec::new(),
                uptime_ms: at_ms,
                wall_ms: 0,
                storage: Default::default(),
                open_descriptors: 0,
                descriptors_max: 0,
                downloads_failed: [0; 2],
                tls: None,
                ..ServerReport::default()
            };
            readings.next(&Reading::new(&report)).map(|earlier| earlier.at_ms)
        };
        assert_eq!([0, 2000, 10_000, 12_000, 19_000].map(&mut next), [None, Some(0), Some(0), Some(0), Some(0)]);
        assert_eq!([20_000, 22_000].map(&mut next), [Some(10_000), Some(10_000)]);
        assert_eq!([500_000, 502_000].map(&mut next), [None, Some(500_000)]);
    }
}
