//! The table and the chart of disks from separate reports.

use super::charts::axis::Axis;
use super::charts::rows::{self, Rank, Row, Spread};
use super::document::{Document, Section, fact};
use super::table::{Table, duration};
use crate::numbers::{factor, time};
use crate::results::disks::Standing;
use crate::results::league::{Entry, League};
use maud::Markup;

const CHARTED: usize = 40;

impl League {
    pub(crate) fn document(&self) -> Document {
        let first = &self.ranked[0];
        let but = if self.stalls_more(0) { ", but it stalls more than a slower disk" } else { "" };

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
        let mut table =
            Table::new(&["rank", "report", "device", "file system", "median", "tail latency", "ratio", "note"]);
        let mut put = |rank: String, entry: &Entry, ratio: String, note: &str| {
            let [device, file_system] = [&entry.device, &entry.file_system].map(|it| it.as_deref().unwrap_or_default());
            table.row(
                &rank,
                [&entry.name, device, file_system, &time(entry.p50_us), &duration(entry.tail_us), &ratio, note],
            );
        };

        for (rank, entry) in self.ranked.iter().enumerate() {
            let note = if self.stalls_more(rank) { Standing::StallsMore.in_words() } else { "" };
            put((rank + 1).to_string(), entry, factor(entry.p50_us / self.ranked[0].p50_us), note);
        }
        for entry in &self.others {
            let note = if entry.is_volatile { Standing::NotDurable.in_words() } else { "another method" };
            put("-".to_owned(), entry, String::new(), note);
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
        let axis = Axis::log(rows.iter().flat_map(|row| &row.marks).flat_map(|mark| [mark.low, mark.high]));
        rows::dots(&rows, &["median", "tail latency"], &axis, time, None)
    }
}
