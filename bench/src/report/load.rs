//! The report of a load.

use super::document::{Document, Facts, Section, fact};
use super::load_facts;
use super::sections::{budget, curves, environment, members, server, slow_writes, stalls, time_series};
use super::table::{Table, duration, number};
use crate::numbers::{clients, counted, listed, short};
use crate::report::charts::rows::Rank;
use crate::results::load::events::Event;
use crate::results::load::operations::OperationResult;
use crate::results::load::{LoadReport, Topic};
use crate::results::warnings::Concern;
use corral_measure::load::latency::Latency;
use maud::Markup;

/// The summary names at most so many elections.
const ELECTIONS_NAMED: usize = 3;

impl LoadReport {
    pub(crate) fn document(&self) -> Document {
        let verdict = self.verdict();
        let machine = &self.environment.machine;
        let (warnings, notes) = self.warnings.split(|concern| concern == Concern::Precision);
        let problems = self.problems.iter().map(|problem| &problem.why);
        let warnings = problems.chain(&warnings).filter(|warning| !verdict.fact.contains(*warning)).cloned().collect();

        let mut facts: Facts = self.conditions.iter().map(|check| fact(check.outcome(), check.describe())).collect();
        if self.errors.total > 0 {
            facts.push(fact("errors", load_facts::kinds(&self.errors)));
        }
        if self.reconnects > 0 {
            facts.push(fact("connections", self.lost_connections()));
        }
        facts.extend(self.leader_changes().map(|text| fact("leader", text)));
        facts.extend(self.checked_writes().map(|text| fact("writes", text)));
        facts.extend(self.compared_commits().map(|text| fact("replay", text)));

        let has_silent_member = self.silent_members().next().is_some();
        let by_server = members::section("Results by server", &self.by_server, has_silent_member);
        let over_time = time_series::section("Over time", String::new(), &self.intervals, &self.marked_events());
        // The evidence for the headline comes first.
        let mut sections =
            if verdict.topic == Topic::Members { vec![by_server, over_time] } else { vec![over_time, by_server] };
        let bar = budget::Bar { name: "this load".into(), rank: Rank::Other, parts: self.budget.clone() };
        sections.extend([
            budget::section(&[bar], &[]),
            slow_writes::section("The slowest writes", self.servers.iter().flat_map(|server| &server.slowest_writes)),
            Section::of_table(&format!("Latency, {} loop", self.loop_kind), self.percentile_table()),
            Section::of_facts(
                "The run",
                self.facts().into_iter().chain(notes.iter().map(|note| fact("note", note))).collect(),
            ),
            stalls::section("The longest stalls", &self.longest_stalls),
        ]);
        sections.extend(self.servers.iter().map(server::section));
        sections.extend(environment::sections(machine, load_facts::servers(&self.servers, &self.environment), self));

        Document {
            origin: environment::origin("load", machine),
            headline: verdict.headline(),
            lead: self.lead(),
            summary: Section {
                chart: self.distribution().unwrap_or_default(),
                table: self.summary_table(),
                facts,
                ..Section::default()
            },
            warnings,
            sections: sections.into_iter().flatten().collect(),
            command: self.command.clone(),
        }
    }

    /// When the leader changed, if it did.
    fn leader_changes(&self) -> Option<String> {
        let mut times: Vec<String> = self
            .elections
            .iter()
            .take(ELECTIONS_NAMED)
            .map(|it| format!("{} s (epoch {})", short(it.at_s), it.epoch))
            .collect();
        if self.elections.len() > ELECTIONS_NAMED {
            times.push(counted(self.elections.len() - ELECTIONS_NAMED, "later time", "later times"));
        }
        (!times.is_empty()).then(|| format!("a newly elected leader replied at {}", listed(&times)))
    }

    /// What the chart of the time series marks.
    fn marked_events(&self) -> Vec<Event> {
        let elections =
            self.elections.iter().map(|it| Event { at_s: it.at_s, server: String::new(), what: "election".into() });
        let mut events: Vec<Event> = elections.chain(self.events.iter().cloned()).collect();
        events.sort_by(|a, b| a.at_s.total_cmp(&b.at_s));
        events
    }

    fn lead(&self) -> String {
        let parameters = &self.environment.parameters;
        let load = match parameters.rate {
            Some(rate) => format!("{} at {} requests/s", clients(parameters.connections, 1), short(rate)),
            None => clients(parameters.connections, parameters.outstanding),
        };
        let [achieved, seconds] = [self.ops_per_s - self.events_per_s(), self.seconds].map(short);
        format!("{load} received {achieved} replies/s for {seconds} s, on {}.", parameters.tree_in_words())
    }

    fn distribution(&self) -> Option<Markup> {
        let measured = self.operations.iter().filter(|row| !row.percentiles_us.is_empty());
        let mut all: Vec<_> = measured.map(|row| (row.name.clone(), &row.percentiles_us)).collect();
        if all.is_empty() {
            all.push(("all requests".to_owned(), &self.percentiles_us));
        }
        curves::chart("Latency by percentile (lower is better)", &all)
    }

    fn summary_table(&self) -> Table {
        let mut table = Table::new(&["operation", "count", "share", "errors", "median", "p99", "max"]);
        for OperationResult { name, count, share, errors, latency_us, .. } in self.rows() {
            let share = share.map_or(String::new(), |share| format!("{} %", short(share * 100.0)));
            let [count, errors] = [count, errors].map(|count| number(count as f64, 0));
            let [p50, p99, max] = [latency_us.p50, latency_us.p99, latency_us.max].map(duration);
            table.row(&name, [count, share, errors, p50, p99, max]);
        }
        table
    }

    fn percentile_table(&self) -> Table {
        let mut rows: Vec<_> = self.rows().into_iter().map(|row| (row.name, row.latency_us)).collect();
        rows.extend(self.latency_from_send_us.clone().map(|latency| ("from the send time".to_owned(), latency)));
        rows.push(("answered with an error".to_owned(), self.latency_of_refused_us.clone()));

        let mut table = Table::new(&["requests", "mean", "median", "p90", "p95", "p99", "p99.9", "p99.99", "max"]);
        for (name, Latency { mean, p50, p90, p95, p99, p99_9, p99_99, max, .. }) in rows {
            if max.is_some() {
                table.row(&name, [mean, p50, p90, p95, p99, p99_9, p99_99, max].map(duration));
            }
        }
        table
    }
}
