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
    let tail = vec![("all requests".into(), true, points(&load.percentiles_us))];
    let has_silent_member = load.silent_members().next().is_some();
    let mut results = [
        (Topic::Conditions, conditions::of_run(&load.conditions)),
        (Topic::Latency, Some(latency(load))),
        (Topic::Latency, curves::section("Tail latency", about, tail, 1)),
        (Topic::Members, members::section("Servers".into(), &load.by_server, has_silent_member)),
        (Topic::Throughput, time_series::section("Over time", steadiness(load), &load.intervals, &load.events)),
    ];

    // The evidence for the headline comes first.
    let (main_topic, headline) = load.headline();
    results.sort_by_key(|(topic, _)| *topic != main_topic);

    let details = [
        stalls::section("", &load.longest_stalls),
        budget::section(&[("this load".into(), Rank::Other, load.budget.clone())], &[]),
        slow_writes::section("", load.servers.iter().flat_map(|server| &server.slowest_writes)),
        environment::findings(&load.environment.machine),
        Some(environment::section(&load.environment.machine, servers(&load.servers, &load.environment), json)),
    ];
    let interrupted =
        load.interrupted.then(|| "The run was interrupted. The results cover only the time before that.".to_owned());
    let problems = load.problems.iter().map(|problem| {
        if load.passed() {
            return sentence(&problem.why);
        }

        // The figures of a server that failed are right.
        let what = if problem.kind.is_failure() { "the server failed" } else { "these results are not valid" };
        sentence(&format!("{what}: {}", problem.why))
    });
    let warnings = load.warnings.iter().filter(|warning| **warning != headline).map(|warning| sentence(warning));
    Page {
        origin: environment::origin("load", &load.environment.machine),
        verdict: title(&headline),
        lead: Lead::default(),
        summary: summary(load),
        warnings: problems.chain(interrupted).chain(warnings).collect(),
        sections: results.into_iter().map(|(_, section)| section).chain(details).flatten().collect(),
        command: load.command.clone(),
    }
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
    let p = &load.environment.parameters;
    let connections = counted(p.connections, "connection", "connections");
    let pace = match p.rate {
        Some(rate) => format!("open loop: {} requests per second scheduled over {connections}", short(rate)),
        None => format!(
            "closed loop: {connections}, always with {} in flight on each",
            counted(p.outstanding, "request", "requests")
        ),
    };
    let (size, seconds, warmup) = (&p.value_size, short(load.seconds), short(p.warmup_s));
    let mut summary = vec![
        sentence(&format!("{pace}, for {seconds} s after {warmup} s of warm-up. The value size is {size} bytes")),
        format!("The workload is {}, on {}.", p.workload_in_words(), p.tree_in_words()),
    ];
    if load.errors.total > 0 {
        let kinds: Vec<String> =
            load.errors.by_kind.iter().map(|(kind, count)| format!("{count} {}", kind.replace('_', " "))).collect();
        summary.push(format!("Errors: {}.", listed(&kinds)));
    }
    let advice = load.servers.iter().find_map(Server::why_no_breakdown);
    summary.extend(advice.map(|advice| format!("To see where the time went in the server, {advice}.")));
    summary
}

fn latency(load: &LoadReport) -> Section {
    let mut rows: Vec<(String, &Latency)> = Vec::new();
    if load.latency_by_operation_us.len() > 1 {
        rows.extend(load.latency_by_operation_us.iter().map(|(name, latency)| (name.clone(), latency)));
    }
    let all = if load.latency_from_send_us.is_some() { "all, from the scheduled time" } else { "all" };
    rows.push((all.to_owned(), &load.latency_us));
    rows.extend(load.latency_from_send_us.iter().map(|latency| ("all, from the send time".to_owned(), latency)));
    let row = |(name, it): (String, &Latency)| {
        let figures = [it.p50, it.p90, it.p99, it.p99_9, it.max].map(duration);
        (name == all, std::iter::once(name).chain(figures).collect())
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
        Some(it @ Steadiness { change: None, .. }) => match it.words() {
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
    let server = |it: &Server| {
        let parts = [Some(&it.address), it.mode.as_ref(), it.version.as_ref()];
        let head = ("Server".to_owned(), parts.into_iter().flatten().cloned().collect::<Vec<_>>().join(", "));
        let line = |(label, text): (&str, String)| (sentence(label).trim_end_matches('.').to_owned(), text);
        std::iter::once(head).chain(it.lines().into_iter().map(line)).collect::<Vec<_>>()
    };
    let generator = "the processor, memory and kernel above are those of the load generator";
    let generator = (!environment.embedded).then(|| ("Client".to_owned(), generator.to_owned()));
    generator.into_iter().chain(servers.iter().flat_map(server)).chain(storage(environment)).collect()
}

/// The disk of a server that the benchmark started itself.
fn storage(environment: &Environment) -> Vec<(String, String)> {
    let storage = environment.storage.as_ref();
    storage.map(|it| ("Storage".to_owned(), format!("{} on {}", it.kind, it.device))).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use crate::commands::load::report::tests::report;
    use crate::report::saved::{Figures, Saved};
    use serde_json::{Value, json};

    fn headline(change: impl FnOnce(&mut Value)) -> String {
        let mut report = serde_json::to_value(report(Some(500.0), |_| ())).unwrap();
        report["longest_silence_ms"] = json!(2);
        report["problems"] = json!([]);
        report["environment"]["storage"] = json!(null);
        change(&mut report);
        let Figures::Load(load) = Saved::parse(report.to_string().as_bytes()).unwrap().figures else { panic!() };
        super::page(&load, &report).verdict.replace('\u{202f}', " ")
    }

    #[test]
    fn a_server_that_failed_has_valid_figures() {
        let mut report = serde_json::to_value(report(Some(500.0), |_| ())).unwrap();
        let problem = |kind: &str| json!({ "kind": kind, "why": "no reply" });
        report["problems"] = json!([problem("outage"), problem("generator_busy")]);
        let Figures::Load(load) = Saved::parse(report.to_string().as_bytes()).unwrap().figures else { panic!() };
        let warnings = super::page(&load, &report).warnings;
        assert_eq!(warnings[..2], ["The server failed: no reply.", "These results are not valid: no reply."]);
    }

    #[test]
    fn the_headline_of_a_short_run_has_what_there_is() {
        let without = |names: &'static [&str]| {
            headline(move |report| names.iter().for_each(|name| report["latency_us"][*name] = json!(null)))
        };
        assert_eq!(without(&[]), "500 operations per second, 99 % of them within 990 µs, on h:2181");
        assert_eq!(without(&["p99"]), "500 operations per second, 90 % of them within 900 µs, on h:2181");
        assert_eq!(without(&["p99", "p90"]), "500 operations per second, all of them within 1 ms, on h:2181");
        assert_eq!(headline(|report| report["ops_per_s"] = json!(0.0)), "No operations succeeded on h:2181");
    }
}
