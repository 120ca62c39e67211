//! Tests the accounting of the load generator with scripted timestamps, from the arrival schedule to the report.
//!
//! **Invariants**: time is simulated in steps of one millisecond, so every expected value is exact. Only the event loop
//! and the server are simulated.
//!
//! **Not here**: sockets (`tests/integration`), and the same scenarios on the wall clock (`tests/timing`).

use super::options::LoadOptions;
use crate::cli::arguments::parse_options;
use crate::commands::load::plan::LoadPlan;
use crate::results::load::sweep::{Point, SweepReport, next_rate};
use crate::results::load::tests::{measured, report};
use crate::results::load::threshold::Limits;
use crate::results::load::{Environment, Kind, LoadReport, Outcome};
use corral_measure::load::client::{Clock, Context, Pipeline, reconnect_delay};
use corral_measure::load::intervals::Window;
use corral_measure::load::latency::Latency;
use corral_measure::load::measure::{Requests, Tally};
use corral_measure::load::plan::{Arrivals, Plan, Schedule};
use corral_measure::load::source::Source;
use corral_measure::load::worker::OpenLoop;
use corral_measure::load::workload::Workload;
use corral_measure::load::workload::generator::RequestGenerator;
use corral_measure::statistics::histogram::histogram;
use corral_proto::{ErrorCode, ReplyHeader, Xid, Zxid};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const MS: u64 = 1_000_000;
/// A scripted run ends this long after its window.
const DRAIN_MS: u64 = 7_000;
const NEVER: u64 = u64::MAX;

static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| report(None, |_| {}).environment);

/// The faults of a run, in ms since its first request was due.
#[derive(Default)]
pub(crate) struct Faults {
    /// All connections are down.
    pub disconnected: Range<u64>,
    /// The load generator does not run.
    pub descheduled: Range<u64>,
    /// The server answers with an error.
    pub refusing: Range<u64>,
    pub refuses_sets: bool,
}

/// Runs a load. `server` maps the time at which a request is sent to the time of its reply, both in ms.
pub(crate) fn run(arguments: &str, faults: Faults, mut server: impl FnMut(u64) -> u64) -> LoadReport {
    let options: LoadOptions = parse_options(&format!("--warmup 0 --connections 4 {arguments}")).unwrap();
    let ns = |time: Duration| time.as_nanos() as u64;
    let window = Window { begin: 0, from: ns(options.warmup), end: ns(options.warmup + options.duration) };
    let workload = Arc::new(Workload::new(options.shape(), "/run"));
    let mut context = Context {
        registry: mio::Poll::new().unwrap().registry().try_clone().unwrap(),
        clock: Clock::start(),
        hosts: corral_measure::load::hosts::Hosts::default(),
        connections: options.connections,
        session_timeout: options.run.session_timeout,
        outstanding: options.plan().outstanding,
        workload: workload.clone(),
        window,
        tally: Tally::new(window, options.rate.is_some(), ns(options.run.interval)),
        scratch: Vec::new(),
    };

    let client = |index| {
        let open =
            |OpenLoop { rate, arrivals }| Plan::Open(Schedule::new(arrivals, rate, index, options.connections, 0, 0));
        let plan = options.plan().open_loop.map_or(Plan::Closed, open);
        (
            Pipeline::new(Source::Generated(plan, RequestGenerator::new(&workload, index, options.seed)), &context),
            VecDeque::new(),
        )
    };
    let mut clients: Vec<_> = (0..options.connections).map(client).collect();

    let last_ms = window.end / MS + DRAIN_MS;
    for ms in (0..last_ms).filter(|ms| !faults.descheduled.contains(ms)) {
        let error = if faults.refusing.contains(&ms) { ErrorCode::NoAuth.code() } else { 0 };
        let now = ms * MS;
        let header = ReplyHeader { xid: Xid(1), zxid: Zxid(1), error };
        for (pipeline, replies) in &mut clients {
            if faults.disconnected.contains(&ms) {
                replies.clear();
                pipeline.lose("connection_loss", now, &mut context);
                continue;
            }
            while let Some((_, is_refused)) = replies.pop_front_if(|(at, _)| *at <= ms) {
                let header = ReplyHeader { error: if is_refused { ErrorCode::NoAuth.code() } else { error }, ..header };
                pipeline.on_reply(header, &[], now, &workload, &mut context.tally).unwrap();
            }
            pipeline.resume(now, &context);
            pipeline.fill(now, &mut context, |request| {
                replies.push_back((server(ms), faults.refuses_sets && request.op() == corral_proto::OpCode::SetData));
                header.xid
            });
        }
    }
    for (pipeline, _) in clients.iter_mut() {
        pipeline.count_unfinished(last_ms * MS, &mut context);
    }

    let measured = measured(context.tally, window, options.shape().named_operations());
    Outcome::new(measured, Environment { parameters: options.plan().parameters(&workload), ..ENVIRONMENT.clone() })
        .report
}

/// Runs a sweep from the rate `first` on, with a new server for each step.
pub(crate) fn sweep<S: FnMut(u64) -> u64>(
    arguments: &str,
    p99: Duration,
    first: f64,
    mut server: impl FnMut() -> S,
) -> SweepReport {
    let limits = Limits::p99(p99);
    let mut points = Vec::new();
    while let Some(rate) = next_rate(&points, first) {
        let report = run(&format!("{arguments} --rate {rate}"), Faults::default(), server());
        points.push(Point::new(report, rate, &limits));
    }
    SweepReport::new(&limits, points, false, ENVIRONMENT.clone())
}

/// A server that replies after 1 ms, or at the end of the stall in which the request was sent.
fn stalling(stalls: &[(u64, u64)]) -> impl Fn(u64) -> u64 {
    |sent| stalls.iter().find(|(from, to)| (*from..*to).contains(&sent)).map_or(sent + 1, |(_, to)| *to)
}

/// A server that takes one request at a time, each for `ms`.
fn serial(ms: u64) -> impl FnMut(u64) -> u64 {
    let mut busy_until = 0;
    move |sent| {
        busy_until = sent.max(busy_until) + ms;
        busy_until
    }
}

/// A latency of `ms` as a report has it: in µs, at the resolution of the histogram.
fn reported(ms: u64) -> Option<f64> {
    let mut one = histogram();
    one.record(ms * MS).unwrap();
    Latency::of(&one).max
}

fn problems(report: &LoadReport) -> Vec<Kind> {
    report.problems.iter().map(|problem| problem.kind).collect()
}

#[test]
fn unanswered_and_unsent_requests_count_with_the_time_that_they_waited() {
    for (outstanding, unanswered, unsent) in [(64, 80, 0), (5, 20, 60)] {
        let arguments = format!("--duration 1s --rate 200 --outstanding {outstanding}");
        let report = run(&arguments, Faults::default(), stalling(&[(600, NEVER)]));
        assert_eq!(report.requests, Requests { due: 200, answered: 120, unanswered, unsent, ..Requests::default() });
        let Latency { count, p50, p99, max, .. } = report.latency_us;
        assert_eq!((count, [p50, p99, max]), (200, [1, DRAIN_MS + 390, DRAIN_MS + 400].map(reported)));
        assert_eq!((report.achieved_share, problems(&report)), (Some(0.6), vec![Kind::MissedRate]));
        let text = report.document().text(true, None, usize::MAX);
        assert!(text.contains(&format!("{unanswered} never answered")), "{text}");
    }
}

#[test]
fn a_lost_connection_counts_its_requests_and_the_outage() {
    let report =
        run("--duration 3s", Faults { disconnected: 500..1_660, ..Faults::default() }, stalling(&[(400, 1_660)]));
    let answered = 4 * (3_000 - 1_260);
    assert_eq!(report.requests, Requests { due: answered + 4, answered, lost: 4, ..Requests::default() });
    assert_eq!((report.latency_us.count, report.latency_us.max, report.errors.total), (answered, reported(1), 4));
    assert_eq!((report.longest_silence_ms, problems(&report)), (1_260, vec![Kind::Outage]));
}

#[test]
fn clients_reconnect_at_once_and_then_take_turns() {
    let delays_us = |failures| [0, 1, 2, 3].map(|index| reconnect_delay(failures, index, 4) / 1_000);
    assert_eq!([0, 1, 2].map(delays_us), [[0; 4], [2_500, 5_000, 7_500, 10_000], [10_000; 4]]);
    assert_eq!([100, 5_000].map(|connections| reconnect_delay(2, 0, connections) / MS), [100, 1_000]);
}

#[test]
fn fast_errors_do_not_improve_the_latency() {
    let faults = Faults { refusing: 300..NEVER, ..Faults::default() };
    let report = run("--duration 1s --rate 100", faults, |sent| sent + if sent < 300 { 8 } else { 1 });
    assert_eq!(report.requests, Requests { due: 100, answered: 30, refused: 70, ..Requests::default() });
    assert_eq!([report.latency_us.p50, report.latency_of_refused_us.max], [8, 1].map(reported));
    assert_eq!((report.ops_per_s, problems(&report)), (30.0, vec![Kind::Errors, Kind::MissedRate]));
}

#[test]
fn the_backlog_of_the_warm_up_is_not_throughput() {
    let report = run("--warmup 1s --duration 1s --rate 500", Faults::default(), stalling(&[(500, 1_200)]));
    // 750 replies arrive inside the window. Of the 250 from the warm-up, one counts as normally in flight.
    assert_eq!(report.intervals[0].ops_per_s, Some(750.0));
    assert_eq!((report.ops, report.achieved_share, problems(&report)), (501, Some(1.002), vec![]));
    assert_eq!((report.latency_us.count, report.latency_us.max), (500, reported(200)));
}

#[test]
fn the_report_counts_the_stalls_behind_a_percentile() {
    let report = run("--duration 2s --rate 1000", Faults::default(), stalling(&[(400, 489), (1_200, 1_289)]));
    // Each stall delays one request by each of 1 to 89 ms, so 20 of 2,000 take longer than 79 ms.
    assert_eq!([report.latency_us.p99, report.latency_us.max], [79, 89].map(reported));
    assert_eq!((report.stalls.p99, report.stalls.p99_9), (Some(2), Some(2)));
    let warning =
        "the p99 is determined by 2 separate stalls: run for at least 10 s to estimate how often stalls occur";
    let text = report.document().text(true, None, usize::MAX);
    assert!(text.contains(warning), "{text}");
}

#[test]
fn the_intervals_show_when_the_server_stalled() {
    let report = run("--duration 1s --interval 100ms", Faults::default(), stalling(&[(400, 700)]));
    let rates: Vec<f64> = report.intervals.iter().filter_map(|moment| moment.ops_per_s).collect();
    assert_eq!(rates, [3_960, 4_000, 4_000, 4_000, 40, 0, 0, 4_000, 4_000, 4_000].map(f64::from));
    assert_eq!([4, 5, 7, 8].map(|at| report.intervals[at].max_us), [reported(1), None, reported(300), reported(1)]);
    assert_eq!((report.intervals[5].at_s, report.ops), (0.5, 2_800));
}

#[test]
fn an_open_loop_avoids_coordinated_omission_and_a_closed_loop_warns_of_it() {
    let [closed, open] = ["--duration 2s", "--duration 2s --rate 500 --outstanding 1"]
        .map(|arguments| run(arguments, Faults::default(), stalling(&[(500, 1_300)])));
    assert_eq!([closed.latency_us.p99, closed.latency_us.max], [1, 800].map(reported));
    assert_eq!([&closed, &open].map(|report| report.omission_warning().is_some()), [true, false]);
    // The eleventh slowest of 1,000 requests is due at 520 ms, and is the third on its connection to be answered.
    assert_eq!([open.latency_us.p99, open.latency_from_send_us.as_ref().unwrap().p99], [782, 1].map(reported));
    // Backpressure from the server is not lateness of the generator.
    assert_eq!((problems(&open), open.generator.lateness_us.unwrap().max), (vec![], Some(0.0)));
}

#[test]
fn a_descheduled_generator_reports_its_own_lateness() {
    let report = run("--duration 1s --rate 200", Faults { descheduled: 500..600, ..Faults::default() }, stalling(&[]));
    let lateness = report.generator.lateness_us.as_ref().unwrap();
    assert_eq!([lateness.p99, lateness.max, report.latency_us.max], [90, 100, 101].map(reported));
    assert_eq!((report.ops_per_s, problems(&report)), (200.0, vec![Kind::GeneratorLate]));
}

#[test]
fn a_sweep_finds_the_capacity_of_the_server() {
    // The server takes 200 requests per second.
    let report = sweep("--duration 20s", Duration::from_millis(500), 60.0, || serial(5));
    assert_eq!((report.sustained_per_s, report.broken_per_s), (Some(193.0), Some(202.0)));
    let headline = report.document().headline;
    assert!(headline.contains("193 operations/s at p99 <= 500 ms"), "{headline}");
}

/// Regression: the rate was halved until three requests missed the stalls, and 3.14 writes/s were called sustained.
#[test]
fn a_sweep_stops_if_lower_rates_do_not_lower_the_latency() {
    let stalls: Vec<(u64, u64)> = (0..50).map(|nth| (nth * 200 + 50, nth * 200 + 90)).collect();
    let report = sweep("--duration 10s", Duration::from_millis(5), 1_000.0, || stalling(&stalls));

    let lead = report.document().lead;
    assert_eq!(report.sustained_per_s, None);
    assert!(lead.contains(" ms at every rate from 250 to 1,000 requests/s"), "{lead}");
}

#[test]
fn replies_after_the_end_of_the_window_count_as_answers() {
    let report = run("--duration 2s --rate 300", Faults::default(), |sent| sent + 150);
    assert_eq!((report.requests.answered, problems(&report), report.fell_behind()), (600, vec![], false));
}

#[test]
fn a_growing_backlog_is_valid_but_not_sustained() {
    let report = run("--duration 2s --rate 300", Faults::default(), serial(4));
    let point = Point::new(report.clone(), 300.0, &Limits::p99(Duration::from_secs(1)));
    assert_eq!((problems(&report), point.held, point.undecided), (vec![], false, None));
}

#[test]
fn a_sweep_does_not_take_its_limit_of_requests_in_flight_for_the_servers() {
    let bound = Duration::from_millis(100);
    let step = |outstanding: usize| {
        let arguments = format!("--duration 1s --rate 4000 --connections 1 --outstanding {outstanding}");
        let point = Point::new(run(&arguments, Faults::default(), |sent| sent + 30), 4_000.0, &Limits::p99(bound));
        (point.held, point.limit)
    };
    assert_eq!(step(64), (false, Some("--outstanding 64 held requests back; raise or omit it".to_owned())));
    let open_loop = OpenLoop { rate: 4_000.0, arrivals: Arrivals::Constant };
    let plan = LoadPlan { connections: 1, ..LoadPlan::default() }.at_rate(open_loop, bound);
    assert_eq!(step(plan.outstanding), (true, None));
}

#[test]
fn a_frozen_server_is_an_outage_at_a_low_rate() {
    let frozen = |ms| if (2_000..5_000).contains(&ms) { 5_000 } else { ms + 1 };
    let report = run("--rate 5 --duration 6s", Faults::default(), frozen);
    assert_eq!(report.longest_unresponsive_ms, Some(3_000));
    assert_eq!(problems(&report), [Kind::Outage]);

    let idle = run("--rate 0.5 --duration 6s", Faults::default(), |ms| ms + 1);
    assert_eq!(problems(&idle), []);
}
