//! The table and the chart of disks from separate reports.

use super::charts::axis::Axis;
use super::charts::rows::{self, Rank, Row, Spread};
use super::document::{Document, Section, fact};
use super::table::{Table, duration};
use crate::numbers::{factor, time};
use crate::results::disks::Standing;
use crate::results::factors::Columns;
use crate::results::league::{Entry, League};
use maud::Markup;

const CHARTED: usize = 40;

impl League {
    pub(crate) fn document(&self) -> Document {
        let first = &self.ranked[0];
        let but = match first.standing {
            Some(Standing::StallsMore) => ", but it stalls more than a slower disk",
            Some(_) => ", but it can lose writes",
            None => "",
        };

        let is_flagged = |entry: &&Entry| entry.method != first.method;
        let flag = |entry: &Entry| format!("{} has another method: {}", entry.name, entry.method);
        let flags = self.others.iter().filter(is_flagged).map(flag);

        Document {
            origin: "corral-bench report".to_owned(),
            headline: format!("{} has the lowest median, {}{but}", first.name, time(first.p50_us)),
            lead: "These disks were not measured side by side, so their hosts and the time of each run affect the \
                   ranking, too."
                .to_owned(),
            summary: Section {
                chart: self.chart(),
                table: self.table(),
                facts: vec![fact("method", &first.method)],
                ..Section::default()
            },
            warnings: flags.chain(self.warnings.iter().cloned()).collect(),
            ..Document::default()
        }
    }

    fn table(&self) -> Table {
        let entries = || self.ranked.iter().chain(&self.others);
        let Columns { head, rows } = Columns::of(&Vec::from_iter(entries().map(|entry| entry.factors.clone())));

        let mut table = Table::default();
        table.row(
            "rank",
            ["report"].into_iter().chain(head.iter().map(String::as_str)).chain([
                "median",
                "tail latency",
                "ratio",
                "highest rate",
                "note",
            ]),
        );
        for (at, (entry, factors)) in entries().zip(&rows).enumerate() {
            let [rank, ratio, note] = if at < self.ranked.len() {
                [(at + 1).to_string(), factor(entry.p50_us / self.ranked[0].p50_us), String::new()]
            } else {
                ["-", "", "another method"].map(str::to_owned)
            };
            let note = entry.standing.map_or(note, |standing| standing.in_words().to_owned());
            let results = [time(entry.p50_us), duration(entry.tail_us), ratio, entry.highest_rate.clone(), note];
            table.row(&rank, [&entry.name].into_iter().chain(factors).chain(&results));
        }
        table
    }

    fn chart(&self) -> Markup {
        let row = |entry: &Entry| {
            let (low, high) = entry.p50_range_us.unwrap_or((entry.p50_us, entry.p50_us));
            let tail = entry.tail_us.map(|us| Spread { middle: us, low: us, high: us });
            Row {
                name: entry.name.clone(),
                rank: Rank::Other,
                text: format!("median {}, tail latency {}", time(entry.p50_us), duration(entry.tail_us)),
                marks: Vec::from_iter([Spread { middle: entry.p50_us, low, high }].into_iter().chain(tail)),
            }
        };

        let rows: Vec<_> = self.ranked.iter().take(CHARTED).map(row).collect();
        rows::dots(&rows, &["median", "tail latency"], &Axis::log(rows::extremes(&rows)), time, None)
    }
}
