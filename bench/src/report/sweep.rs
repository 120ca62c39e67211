//! The report of a search for the highest rate that a server sustains.

use super::document::{Document, Section, fact};
use super::load_facts;
use super::sections::{conditions, curves, environment, members};
use super::table::{Table, count_or_unknown, duration};
use crate::numbers::rate;
use crate::results::load::Environment;
use crate::results::load::sweep::{Point, SweepReport};
use crate::results::warnings::Concern;
use corral_measure::load::latency::Latency;
use corral_measure::statistics::median_of;

const SHORT_RUNS: &str =
    "the runs at this rate included no segment rollover: a longer --duration may find a lower rate";

impl SweepReport {
    pub(crate) fn document(&self) -> Document {
        let Environment { machine, parameters, .. } = &self.environment;
        let mut steps = self.points.clone();
        steps.sort_by(|a, b| a.target_per_s.total_cmp(&b.target_per_s));

        let mut table =
            Table::new(&["target", "achieved", "median", "p99", "p99.9", "max", "errors", "reconnects", "result"]);
        for step in &steps {
            let [target, achieved] = [step.target_per_s, step.ops_per_s].map(|per_s| format!("{}/s", rate(per_s)));
            let Latency { p50, p99, p99_9, max, .. } = step.latency_us;
            let [p50, p99, p99_9, max] = [p50, p99, p99_9, max].map(duration);
            let reconnects = count_or_unknown(step.reconnects);
            let verdict = step.verdict(self.p99_bound_us);
            table.row(&target, [achieved, p50, p99, p99_9, max, step.errors.to_string(), reconnects, verdict]);
        }

        let lines =
            [curve("p99", &steps, |step| step.latency_us.p99), curve("median", &steps, |step| step.latency_us.p50)];
        let chart = curves::over_rate("Latency by request rate", &lines, self.p99_bound_us, None).unwrap_or_default();
        let servers = self.limiting_step().and_then(|step| {
            members::section(
                &format!("Results by server at {} requests/s", rate(step.target_per_s)),
                &step.by_server,
                false,
            )
        });
        let environment = environment::sections(machine, load_facts::servers(&self.servers, &self.environment), self);

        let (mut warnings, notes) = self.warnings.split(|concern| concern == Concern::Precision);
        let notes = Section::of_facts("Notes", notes.iter().map(|note| fact("note", note)).collect());
        if self.is_short() && self.why_not_valid().is_none() {
            warnings.push(SHORT_RUNS.to_owned());
        }
        let (headline, lead) = self.headline();
        Document {
            origin: environment::origin("load", machine),
            headline,
            lead: format!(
                "{lead}The workload was {}, on {}.",
                parameters.workload_in_words(),
                parameters.tree_in_words()
            ),
            summary: Section { table, chart, ..Section::default() },
            warnings,
            sections: [conditions::of_sweep(&steps), servers, notes].into_iter().chain(environment).flatten().collect(),
            command: self.command.clone(),
        }
    }
}

/// The search repeats a rate if it is close to the limit. The median of its loads is one point.
fn curve(name: &str, steps: &[Point], latency_us: fn(&Point) -> Option<f64>) -> curves::Curve {
    let point = |loads: &[Point]| Some((loads[0].target_per_s, median_of(loads.iter().filter_map(latency_us))?));
    (name.to_owned(), steps.chunk_by(|a, b| a.target_per_s == b.target_per_s).filter_map(point).collect())
}
