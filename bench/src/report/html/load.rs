//! The page of a load.
//!
//! **Not here**: drawing.

use super::numbers::{SPACE, listed, sentence, short};
use super::page::{Lead, Page, Section};
use super::rows::Rank;
use super::table::{Table, duration};
use super::{budget, conditions, curves, environment, members, slow_writes, stalls, time_series};
use crate::commands::load::observe::Server;
use crate::commands::load::report::{Environment, Kind, LoadReport, Steadiness, Topic};
use corral_measure::load::latency::Latency;
use corral_measure::numbers::counted;
use corral_measure::statistics::percentiles::points;
use maud::html;
use serde_json::Value;

/// The page of a report.
pub(crate) fn page(load: &LoadReport, json: &Value) -> Page {
    let about = html! { "The fraction of requests that took at most this time. The curve ends where fewer \
    than ten were slower." };
    let tail = vec![curves::Curve { name: "all requests".into(), is_main: true, points: points(&load.percentiles_us) }];
    let has_silent_member = load.silent_members().next().is_some();
    let mut results = [
        (Topic::Latency, conditions::of_run(&load.conditions)),
        (Topic::Latency, Some(latency(load))),
        (Topic::Latency, curves::section("Tail latency", about, tail, 1)),
        (Topic::Members, members::section("Servers".into(), &load.by_server, has_silent_member)),
        (Topic::Throughput, time_series::section("Over time", steadiness(load), &load.intervals, &load.events)),
    ];

    // The evidence for the headline comes first.
    let main_topic = load.verdict().topic;
    let headline = load.verdict().headline();
    results.sort_by_key(|(topic, _)| *topic != main_topic);

    let details = [
        stalls::section("", &load.longest_stalls),
        budget::section(
            &[budget::Bar { name: "this load".into(), rank: Rank::Other, parts: load.budget.clone() }],
            &[],
        ),
        slow_writes::section("", load.servers.iter().flat_map(|server| &server.slowest_writes)),
        environment::findings(&load.environment.machine),
        Some(environment::section(&load.environment.machine, servers(&load.servers, &load.environment), json)),
    ];

    Page {
        origin: environment::origin("load", &load.environment.machine),
        verdict: title(&headline),
        lead: Lead::default(),
        summary: summary(load),
        warnings: warnings(load, &headline),
        sections: results.into_iter().map(|(_, section)| section).chain(details).flatten().collect(),
        command: load.command.clone(),
    }
}

/// The problems and warnings of a run, without the warning that is its `headline`.
fn warnings(load: &LoadReport, headline: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for problem in &load.problems {
        if load.verdict().status.exit_code() == 0 {
            warnings.push(sentence(&problem.why));
        } else {
            // The metrics of a server that failed are right.
            let what = if problem.kind.is_failure() { "the server failed" } else { "these results are not valid" };
            warnings.push(sentence(&format!("{what}: {}", problem.why)));
        }
    }

    if load.interrupted {
        warnings.push("The run was interrupted. The results cover only the time before that.".to_owned());
    }
    warnings.extend(load.warnings.iter().filter(|warning| *warning != headline).map(|warning| sentence(warning)));
    warnings
}

/// A headline with the typography of a page.
fn title(headline: &str) -> String {
    let mut title = String::new();
    for word in sentence(headline).trim_end_matches('.').split(' ') {
        match word.trim_end_matches([',', ')', ';']) {
            "us" | "ms" | "s" | "%" => title += &format!("{SPACE}{}", word.replace('u', "µ")),
            _ => title += &format!(" {word}"),
        }
    }
    title.trim_start().to_owned()
}

fn summary(load: &LoadReport) -> Vec<String> {
    let parameters = &load.environment.parameters;
    let connections = counted(parameters.connections, "connection", "connections");
    let pace = match parameters.rate {
        Some(rate) => format!("open loop: {} requests per second scheduled over {connections}", short(rate)),
        None => format!(
            "closed loop: {connections}, always with {} in flight on each",
            counted(parameters.outstanding, "request", "requests")
        ),
    };

    let size = &parameters.value_size;
    let seconds = short(load.seconds);
    let warmup = short(parameters.warmup_s);
    let mut summary = vec![
        sentence(&format!("{pace}, for {seconds} s after {warmup} s of warm-up. The value size is {size} bytes")),
        format!("The workload is {}, on {}.", parameters.workload_in_words(), parameters.tree_in_words()),
    ];

    if load.errors.total > 0 {
        let kinds: Vec<String> =
            load.errors.by_kind.iter().map(|(kind, count)| format!("{count} {}", kind.replace('_', " "))).collect();
        summary.push(format!("Errors: {}.", listed(&kinds)));
    }
    if let Some(advice) = load.servers.iter().find_map(Server::why_no_breakdown) {
        summary.push(format!("To see where the time went in the server, {advice}."));
    }
    summary
}

fn latency(load: &LoadReport) -> Section {
    let mut rows: Vec<(String, &Latency)> = Vec::new();
    if load.latency_by_operation_us.len() > 1 {
        rows.extend(load.latency_by_operation_us.iter().map(|(name, latency)| (name.clone(), latency)));
    }
    let all = if load.latency_from_send_us.is_some() { "all, from the scheduled time" } else { "all" };
    rows.push((all.to_owned(), &load.latency_us));
    if let Some(latency) = &load.latency_from_send_us {
        rows.push(("all, from the send time".to_owned(), latency));
    }

    let row = |(name, latency): (String, &Latency)| {
        let cells = [latency.p50, latency.p90, latency.p99, latency.p99_9, latency.max].map(duration);
        (name == all, std::iter::once(name).chain(cells).collect())
    };
    Section {
        heading: "Latency".into(),
        about: html! {},
        chart: html! {},
        numbers: Some(Table {
            caption: "Latency percentiles".into(),
            head: ["requests", "p50", "p90", "p99", "p99.9", "max"].map(str::to_owned).to_vec(),
            rows: rows.into_iter().map(row).collect(),
        }),
        is_open: true,
    }
}

/// Whether the latency stayed the same.
fn steadiness(load: &LoadReport) -> String {
    if load.problems.iter().any(|problem| problem.kind == Kind::Outage) {
        return "The run was not steady: it included an outage.".to_owned();
    }

    match load.steadiness {
        Some(steadiness @ Steadiness { change: None, .. }) => match steadiness.words() {
            Some(words) => format!("The run was not steady: {words}."),
            None => "The latency was steady.".to_owned(),
        },
        Some(Steadiness { change: Some(change), from_s, .. }) => {
            format!("From second {} on, latency was {} times as high as before.", short(from_s), short(change))
        }
        None => String::new(),
    }
}

/// The lines about the servers in the section on the environment.
pub(super) fn servers(servers: &[Server], environment: &Environment) -> Vec<(String, String)> {
    let mut lines = Vec::new();
    if !environment.embedded {
        let text = "the processor, memory and kernel above are those of the load generator";
        lines.push(("Client".to_owned(), text.to_owned()));
    }

    for server in servers {
        let parts = [Some(&server.address), server.mode.as_ref(), server.version.as_ref()];
        lines.push(("Server".to_owned(), parts.into_iter().flatten().cloned().collect::<Vec<_>>().join(", ")));
        for (label, text) in server.lines() {
            lines.push((sentence(label).trim_end_matches('.').to_owned(), text));
        }
    }

    // This is the disk of a server that the benchmark started itself.
    if let Some(storage) = &environment.storage {
        lines.push(("Storage".to_owned(), format!("{} on {}", storage.kind, storage.device)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use crate::commands::load::report::tests::report;
    use crate::report::saved::{ReportBody, Saved};
    use serde_json::{Value, json};

    fn headline(change: impl FnOnce(&mut Value)) -> String {
        let mut report = serde_json::to_value(report(Some(500.0), |_| ())).unwrap();
        report["longest_silence_ms"] = json!(2);
        report["problems"] = json!([]);
        report["environment"]["storage"] = json!(null);
        change(&mut report);
        let ReportBody::Load(load) = Saved::parse(report.to_string().as_bytes()).unwrap().body else { panic!() };
        super::page(&load, &report).verdict.replace('\u{202f}', " ")
    }

    #[test]
    fn a_server_that_failed_has_valid_metrics() {
        let mut report = serde_json::to_value(report(Some(500.0), |_| ())).unwrap();
        let problem = |kind: &str| json!({ "kind": kind, "why": "no reply" });
        report["problems"] = json!([problem("outage"), problem("generator_busy")]);
        let ReportBody::Load(load) = Saved::parse(report.to_string().as_bytes()).unwrap().body else { panic!() };
        let warnings = super::page(&load, &report).warnings;
        assert_eq!(warnings[..2], ["The server failed: no reply.", "These results are not valid: no reply."]);
    }

    #[test]
    fn the_headline_of_a_short_run_has_what_there_is() {
        let without = |names: &'static [&str]| {
            headline(move |report| {
                for name in names {
                    report["latency_us"][*name] = json!(null);
                }
            })
        };
        assert_eq!(without(&[]), "500 operations per second, 99 % of them within 990 µs, on h:2181");
        assert_eq!(without(&["p99"]), "500 operations per second, 90 % of them within 900 µs, on h:2181");
        assert_eq!(without(&["p99", "p90"]), "500 operations per second, all of them within 1 ms, on h:2181");
        assert_eq!(headline(|report| report["ops_per_s"] = json!(0.0)), "No operations succeeded on h:2181");
    }
}
