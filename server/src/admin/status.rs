//! The status page at `/`.
//!
//! The server renders the whole page. A short script refetches it and replaces its content, so the browser has no state
//! to synchronize. Rates and latencies cover the [recent window](recent_start). The rates are those of the load, and
//! the latencies are the difference between two readings of the histograms. If there were no writes in that time, the
//! page shows the most recent ones.
//!
//! **Invariants**: the page loads nothing but itself. All text goes through `maud`, which escapes it. Requesting the
//! page does not change what a later one shows.
//!
//! **Not here**: when readings and samples are taken ([`crate::process`]).

mod chart;
mod tables;
mod time_series;

use super::environment::process;
use super::overview::Overview;
use super::report::{READ_ONLY, ServerInfo, ServerReport};
use super::units::{bytes, duration, short, time};
use corral_engine::histogram::{Histogram, Summary};
use corral_machine::stages::{Stage, Stages, TimedWrite};
use corral_machine::traffic::ranking::{Rates, recent_start};
use corral_net::tls::date;
use corral_table::printable;
use jiff::Timestamp;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use std::time::Duration;
use time_series::TimeSeries;

const STYLE: &str = include_str!("status.css");
const SCRIPT: &str = include_str!("status.js");
/// How many of the slowest writes the page shows.
const SLOWEST: usize = 8;

/// The statistics of which the page shows the growth.
#[derive(Debug, Default)]
struct Reading {
    at_ms: u64,
    stages: Stages,
    log_write: Histogram,
    txns: u64,
    batches: u64,
}

/// What the page needs of the past: the two newest readings, the last writes, and the last hour.
#[derive(Debug, Default)]
pub(crate) struct Readings {
    older: Reading,
    newer: Reading,
    /// Those between the last two readings that had any.
    last_writes: Option<StageTimes>,
    time_series: TimeSeries,
}

/// The times of writes in each stage.
#[derive(Clone, Copy, Debug)]
struct StageTimes([(Stage, Summary); 7]);

impl StageTimes {
    fn between(earlier: &Reading, later: &Reading) -> StageTimes {
        StageTimes(Stage::ALL.map(|stage| (stage, later.stages.of(stage).since(earlier.stages.of(stage)).summary())))
    }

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
        Reading {
            at_ms: report.uptime_ms,
            stages: report.stages(),
            log_write: replica.histograms.write.clone(),
            txns: replica.log.records,
            batches: replica.log.batches,
        }
    }
}

impl Readings {
    /// Takes a reading. Call it at every multiple of [`super::checks::SAMPLE_EVERY`].
    pub(crate) fn sample(&mut self, report: &ServerReport) {
        self.time_series.add(report);
        self.older = std::mem::replace(&mut self.newer, Reading::new(report));

        let writes = StageTimes::between(&self.older, &self.newer);
        if writes.count() > 0 {
            self.last_writes = Some(writes);
        }
    }

    /// The reading with which the recent window begins. The readings are late only while a core is stuck.
    fn window_start(&self, now_ms: u64) -> &Reading {
        let start = recent_start(Duration::from_millis(now_ms));
        if Duration::from_millis(self.older.at_ms) >= start { &self.older } else { &self.newer }
    }
}

pub(super) fn page(info: &ServerInfo, report: &ServerReport, overview: &Overview, readings: &Readings) -> String {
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

fn content(title: &str, info: &ServerInfo, report: &ServerReport, overview: &Overview, readings: &Readings) -> Markup {
    let replica = report.replica();
    let details = overview.verdict.details();

    let now = Reading::new(report);
    let earlier = readings.window_start(now.at_ms);
    let window_ms = now.at_ms.saturating_sub(earlier.at_ms);

    // The overview is a moment older than the report, and the page names one length for the window.
    let recent = overview.load.as_ref().map(|load| load.recent);
    let seconds = recent.map_or(window_ms as f64 / 1e3, |recent| recent.seconds);
    let when = format!("in the last {}", duration(seconds.round() as u64));
    let rate = |of: fn(&Rates) -> f64| recent.map_or("–".to_owned(), |recent| short(of(&recent.per_second)));

    let device = now.log_write.since(&earlier.log_write).summary();
    let batches = now.batches.saturating_sub(earlier.batches);
    let txns_per_batch = now.txns.saturating_sub(earlier.txns) as f64 / batches.max(1) as f64;

    let writes = StageTimes::between(earlier, &now);
    let last_writes = if writes.count() > 0 { Some(writes) } else { readings.last_writes };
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
                @if let Some(last) = &overview.last_election { " " (last) }
            }
        }
        dl.figures {
            (key_metric("writes per second", &rate(Rates::write_requests)))
            (key_metric("reads per second", &rate(|rates| rates.reads)))
            (key_metric("mean write latency", &mean_latency))
            (key_metric("connections", &short(report.conn_count() as f64)))
            (key_metric("memory", &bytes(process().resident_bytes)))
            (key_metric("nodes", &short(replica.nodes as f64)))
        }
        p.about { "The rates and the latency are those of this server's clients " (when) "." }
        @for section in overview.sections("This server's clients") { (tables::section(&section)) }
        (chart::last_hour(&readings.time_series, report))
        section aria-labelledby="stages" {
            h2 id="stages" { "Write latency by stage" }
            @match last_writes {
                None => p.about { "No writes from this server's clients since startup." },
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
    use crate::admin::report::CoreReport;

    /// The page at `uptime_ms` of a server whose only writes came in its third second. Nobody has requested it before.
    fn page_after_a_burst(uptime_ms: u64) -> String {
        let report = |uptime_ms| {
            let mut core = CoreReport::default();
            if uptime_ms >= 3000 {
                core.stages.record(Stage::Log, Duration::from_millis(3), 500);
                core.stats.writes.record_n(3000, 500);
            }
            ServerReport { cores: vec![core], uptime_ms, ..ServerReport::default() }
        };

        let mut readings = Readings::default();
        for at_ms in (5002..=uptime_ms).step_by(5000) {
            readings.sample(&report(at_ms));
        }
        page(&ServerInfo::default(), &report(uptime_ms), &Overview::default(), &readings)
    }

    /// Regression test: the table was gone two seconds after the last write.
    #[test]
    fn the_table_of_stages_stays_when_the_writes_end() {
        assert!(page_after_a_burst(1000).contains("No writes from this server's clients since startup."));
        assert!(page_after_a_burst(3000).contains("Means of 500 writes in the last 3 s, and"));
        assert!(page_after_a_burst(9000).contains("Means of 500 writes in the last 9 s, and"));
        for (uptime_ms, quiet) in [(12_000, "7 s"), (24_000, "19 s"), (306_000, "5 min")] {
            let html = page_after_a_burst(uptime_ms);
            assert!(html.contains(&format!("No writes in the last {quiet}. Before that: means of 500 writes, and")));
            assert!(html.contains("<th scope=\"row\">log</th>"), "{html}");
        }
    }

    /// Regression test: the first page after a minute showed averages since the start.
    #[test]
    fn the_first_page_covers_only_the_recent_window() {
        for (uptime_ms, window) in [(300_001, "5 s"), (301_000, "6 s"), (304_000, "9 s")] {
            let html = page_after_a_burst(uptime_ms);
            assert!(html.contains("<dt>mean write latency</dt><dd>–</dd>"), "{html}");
            assert!(html.contains(&format!("this server's clients in the last {window}.")), "{html}");
        }
    }
}
