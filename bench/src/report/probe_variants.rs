//! The text of the probes of several disks, of a program's log, and of the network.

use super::table::Table;
use crate::host::finding::Finding;
use crate::numbers::{cell, grouped};
use crate::results::probe::floors::{DirReport, FloorsReport, ratio_explanation, verdict};
use crate::results::probe::limit::P99_COMMITS;
use crate::results::probe::network::{NetworkReport, Row, Side};
use crate::results::probe::program::{ProgramReport, ms};
use corral_measure::probe::plan::size_name;
use corral_measure::probe::round_trips::SIZES;
use std::fmt::Write;

impl FloorsReport {
    /// For the terminal.
    pub(crate) fn table(&self) -> String {
        let mut table = Table::default();
        table.row("p50 us", ["p99 us", "vs best (95% CI)", "mode", "device", "directory (durable 4 KiB appends)"]);
        for DirReport { dir, floor, storage, .. } in &self.dir_reports {
            let slower = self.floors.iter().skip(1).find(|disk| disk.dir == *dir);
            let ratio = slower.map_or(String::new(), |disk| disk.to_fastest.with_interval('-'));
            let p50 = cell(Some(floor.p50_us), 1);
            let p99 = cell(floor.p99_us, 0);
            let device = storage.as_ref().map_or("unknown", |system| &system.device);
            table.row(&p50, [&*p99, &ratio, &floor.mode, device, &dir.to_string_lossy()]);
        }

        let mut out = format!("{table}\n");
        let mut line = |name: &str, text: &str| writeln!(out, "{name:<10} {text}").expect("a string grows");
        for warning in self.warnings() {
            line("WARNING", &warning);
        }
        if let Some(explanation) = ratio_explanation(&self.floors) {
            line("vs best", &explanation);
        }
        if let Some(verdict) = verdict(&self.floors) {
            line("floor", &verdict);
        }
        out
    }
}

/// If messages at a rate take so many µs longer than one after the other, something falls asleep.
const ASLEEP_US: f64 = 20.0;

impl NetworkReport {
    /// The report for people.
    pub(crate) fn table(&self) -> String {
        let [from, to] = &self.hosts;
        let title = format!("round trip from {} to {} ({})", from.name, to.name, self.to);
        let mut table = Table::default();
        table.row(&title, ["p50 us", "p99 us", "max us"]);
        for Row { bytes, per_s, p50_us, p99_us, max_us, .. } in &self.round_trips {
            let how = per_s.map_or("back to back".to_owned(), |per_s| format!("{per_s} per second"));
            let what = format!("{}, {how}", size_name(*bytes));
            table.row(&what, [grouped(*p50_us, 1), cell(*p99_us, 1), grouped(*max_us, 1)]);
        }

        let mut out = table.to_string();
        let mut line = |text: &str| writeln!(out, "{text}").expect("a string grows");
        let p50 = |is_paced: bool| {
            let row = self.round_trips.iter().find(|row| row.bytes == SIZES[0] && row.per_s.is_some() == is_paced);
            row.map_or(0.0, |row| row.p50_us)
        };
        let more = p50(true) - p50(false);
        if more > ASLEEP_US {
            line(&format!(
                "\nafter a pause, a round trip takes {more:.0} us more: CPUs or network cards enter sleep states"
            ));
        }

        line("");
        for Side { name, findings, .. } in &self.hosts {
            if findings.is_empty() {
                line(&format!("{name}: found no setting that adds network latency"));
            }
            for Finding { what, remedy, .. } in findings {
                line(&format!("{name}: {what}\n    {remedy}"));
            }
        }
        out
    }
}

impl ProgramReport {
    /// The report for people. The last line is the verdict.
    pub(crate) fn table(&self) -> String {
        let ProgramReport { program, writes, writes_in, commit, changes, limit_is, verdict, .. } = self;
        let p50 = ms(self.p50_us);
        let max = ms(self.max_us);
        let p99 = match self.p99_us.zip(self.corrected_p99_us) {
            Some((raw, corrected)) => {
                format!("{} with stalls counted by their duration, {} without", ms(corrected), ms(raw))
            }
            None => format!("unknown: it needs {P99_COMMITS} commits"),
        };
        let limit = self.limit_us.map_or("none".to_owned(), ms);
        let rate = grouped(self.commits_per_s, 1);

        let risks: String = self.environment.data_risks().iter().map(|risk| format!("WARNING    {risk}\n")).collect();
        format!(
            "{risks}log        {program} {writes}\n           {writes_in}\n\
             measured   {changes} commits of {commit}, one at a time: {rate} per second, p50 {p50}, max {max}\n\
             p99        {p99}\n\
             limit      {limit}: {limit_is}\n\
             verdict    {verdict}\n"
        )
    }
}
