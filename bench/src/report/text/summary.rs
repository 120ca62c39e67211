//! The default terminal output of a comparison: the conclusion, the lines for `zoo.cfg`, a table for each load, and the
//! warnings.
//!
//! **Invariants**: it has at most [`LINES_MAX`] lines of [`WIDTH`] characters. Only what is meant to be copied, the
//! path of the HTML report and the lines for `zoo.cfg`, is never shortened. Whatever is left out is counted.
//!
//! **Not here**: the full report ([`super::full`]); the sentences ([`crate::report::model`]).

use super::full::{CORRECTED, DOUBTFUL, head, latencies};
use crate::commands::disks::analysis::names::letter;
use crate::commands::disks::plan::once;
use crate::commands::disks::{DirReport, Row, Table};
use crate::report::model::Conclusion;
use crate::report::model::{DisksModel, snapshots};
use corral_measure::numbers::{counted, grouped};
use corral_table::{elided, printable};

pub(super) const LINES_MAX: usize = 30;
const WIDTH: usize = 100;
/// The most lines of each part. Together they leave space for a table of [`ROWS_MIN`] rows.
const CONCLUSION_MAX: usize = 7;
const ADVICE_MAX: usize = 4;
const LEGEND_MAX: usize = 4;
const WARNINGS_MAX: usize = 8;
const ROWS_MIN: usize = 3;
/// If a name is longer than this, the tables use letters for the directories.
const NAME_MAX: usize = 34;
/// The width of a label such as `WARNING`, with the space after it.
pub(super) const LABEL: usize = 11;

impl DisksModel<'_> {
    pub(super) fn summary(&self, lines_max: usize) -> Vec<String> {
        let advice = self.zoo_cfg.iter().cloned().enumerate().map(|(nth, line)| {
            let line = if line.starts_with('#') { elided(&line, WIDTH - LABEL) } else { line };
            format!("{:LABEL$}{}", if nth == 0 { "zoo.cfg" } else { "" }, printable(&line))
        });
        let top = [limited(self.conclusion_lines(), CONCLUSION_MAX), limited(advice.collect(), ADVICE_MAX)].concat();

        // Many risks make the summary longer, rather than displace its table.
        let mut warnings: Vec<String> = self.risks.iter().flat_map(|risk| wrapped("WARNING", risk)).collect();
        warnings.extend(self.warning_lines());
        let available = lines_max.saturating_sub(top.len() + warnings.len().min(WARNINGS_MAX));

        let tables: Vec<&Table> = self.report.tables.iter().filter(|table| !table.rows.is_empty()).collect();
        let longest = tables.iter().map(|table| table.rows.len()).max().unwrap_or(0).clamp(ROWS_MIN, LINES_MAX);
        // Rows are dropped before whole tables are.
        let all_tables = (ROWS_MIN..=longest).rev().map(|rows| (tables.len(), rows));
        let sizes = all_tables.chain((1..tables.len().min(LINES_MAX)).rev().map(|count| (count, ROWS_MIN)));
        let mut candidates = sizes.map(|(count, rows)| self.table_lines(&tables, count, rows));
        let tables = candidates.find(|lines| lines.len() <= available).unwrap_or_default();

        [top, tables, warnings].concat()
    }

    pub(super) fn conclusion_lines(&self) -> Vec<String> {
        let Conclusion { recommendation, headline, caveats, details } = &self.conclusion;
        let answer = match recommendation {
            Some(recommendation) => format!("{recommendation}. {headline}."),
            None => format!("{headline}."),
        };

        // The caveats come before the details, which are the first to be cut.
        [answer, [&caveats[..], details].concat().join(" ")].iter().flat_map(|text| wrapped("", text)).collect()
    }

    /// The first `count` tables with at most `rows_max` rows each, and their legend.
    fn table_lines(&self, tables: &[&Table], count: usize, rows_max: usize) -> Vec<String> {
        if tables.is_empty() {
            return Vec::new();
        }

        let shown: Vec<(&Table, Vec<&Row>)> =
            tables[..count].iter().map(|table| (*table, self.main_rows(table, rows_max))).collect();
        let names = self.report.names();
        let rows = || shown.iter().flat_map(|(_, rows)| rows);
        let has_letters = rows().any(|row| names.plain(row.cell).chars().count() > NAME_MAX)
            && rows().any(|row| names.plain(row.cell) != names.lettered(row.cell));

        let mut text = corral_table::Table::new();
        for (table, rows) in &shown {
            let has_ratios = table.winner.is_some() && table.rows.len() > 1;
            let ratio = if has_ratios { "vs best (95% CI)" } else { "" };
            text.row(&table_stub(table), ["p50 us", "p99 us", "corr p99", "p99.9 us", "max us", "writes/s", ratio]);
            for row in rows {
                let name = if has_letters { names.lettered(row.cell) } else { names.plain(row.cell) };
                let rest = [grouped(row.metrics.ops_per_s, 0), table.versus_best(row, '-').unwrap_or_default()];
                let cells = latencies(&row.metrics).into_iter().chain(rest);
                text.row(&format!("{} {name}", table.standing(row.cell, &self.report.cells).legend().0), cells);
            }
        }
        text.fit(WIDTH);

        let mut legend = self.legend(&shown);
        let omitted = tables.iter().map(|table| table.rows.len()).sum::<usize>() - rows().count();
        legend.push(match omitted {
            0 => "--verbose prints the details".to_owned(),
            _ => format!("--verbose prints {} and the details", counted(omitted, "more row", "more rows")),
        });
        if has_letters {
            for (at, DirReport { dir, .. }) in self.report.dir_reports.iter().enumerate() {
                let mut cells = rows().map(|row| &self.report.cells[row.cell]);
                if cells.any(|cell| cell.log_dirs.contains(dir) || cell.data_dir == *dir) {
                    legend.push(format!("{}: {}", letter(at), dir.display()));
                }
            }
        }
        let legend = limited(packed(&legend), LEGEND_MAX);

        // All tables were laid out as one, so that their columns align.
        let text = text.to_string();
        let mut laid_out = text.lines().map(str::to_owned);
        let mut lines = Vec::new();
        for (table, rows) in &shown {
            lines.push(String::new());
            lines.extend(titled(&head(table), &laid_out.next().unwrap_or_default()));
            lines.extend(laid_out.by_ref().take(rows.len()));
            lines.extend(wrapped("", &snapshots::coverage(self.report, table).join(" ")));
        }
        lines.push(String::new());
        lines.extend(legend);
        lines
    }

    /// At most `count` rows in the order of the table. Those that the conclusion is about have priority, then the
    /// durable ones.
    fn main_rows<'a>(&self, table: &'a Table, count: usize) -> Vec<&'a Row> {
        let pair = self.report.corral_and_zookeeper();
        let named = [table.winner, self.report.advice.as_ref().map(|advice| advice.cell), pair.map(|(_, peer)| peer)];
        let mut rows: Vec<(usize, &Row)> = table.rows.iter().enumerate().collect();
        rows.sort_by_key(|(_, row)| {
            (!named.contains(&Some(row.cell)), self.report.cells[row.cell].why_not_durable.is_some())
        });
        rows.truncate(count);
        rows.sort_by_key(|(at, _)| *at);
        rows.into_iter().map(|(_, row)| row).collect()
    }

    /// Explains the marks that occur in these rows.
    fn legend(&self, shown: &[(&Table, Vec<&Row>)]) -> Vec<String> {
        let rows = || shown.iter().flat_map(|(table, rows)| rows.iter().map(move |row| (*table, *row)));
        let marks = once(rows().map(|(table, row)| table.standing(row.cell, &self.report.cells).legend()));
        let marks = marks.into_iter().filter(|(mark, _)| *mark != ' ');
        let mut legend: Vec<String> = marks.map(|(mark, meaning)| format!("{mark} {meaning}")).collect();

        let cells: Vec<String> = rows().flat_map(|(_, row)| latencies(&row.metrics)).collect();
        if cells.iter().any(|cell| cell.ends_with(DOUBTFUL)) {
            legend.push(format!("{DOUBTFUL} based on few stalls"));
        }
        if cells.iter().any(|cell| cell == "-") {
            legend.push(match self.report.options_for_p99_9() {
                Some(options) => format!("- too few samples (try {options})"),
                None => "- too few samples".to_owned(),
            });
        }

        legend.push(format!("corr p99: {CORRECTED}"));
        if shown.iter().any(|(table, _)| table.closed().is_some()) {
            legend.push("NxM: N connections with M writes in flight on each".to_owned());
        }
        legend
    }

    fn warning_lines(&self) -> Vec<String> {
        let failures = self.failures.iter().map(|text| ("failed", text));
        let all = failures.chain(self.warnings.iter().map(|text| ("WARNING", text)));
        let mut all: Vec<Vec<String>> =
            all.map(|(label, text)| limited(wrapped(label, text), WARNINGS_MAX / 2)).collect();

        let count = all.len();
        while all.iter().map(Vec::len).sum::<usize>() + usize::from(all.len() < count) > WARNINGS_MAX {
            all.pop();
        }

        let mut lines = all.concat();
        if all.len() < count {
            lines.push(format!("{:LABEL$}and {} more; see --verbose", "WARNING", count - all.len()));
        }
        lines
    }
}

/// The first cell of a table's header. A title with a scenario is too long for it.
fn table_stub(table: &Table) -> String {
    if table.title() == table.load { head(table) } else { String::new() }
}

/// The `header` of a table, below its `title` unless it contains all of that.
fn titled(title: &str, header: &str) -> Vec<String> {
    let mut lines = if header.starts_with(title) { Vec::new() } else { wrapped("", title) };
    lines.push(header.to_owned());
    lines
}

/// Breaks a text into lines at spaces, indented behind a label unless that is empty.
fn wrapped(label: &str, text: &str) -> Vec<String> {
    let indent = if label.is_empty() { 0 } else { LABEL };
    let text = printable(text);
    let words: Vec<&str> = text.split(' ').filter(|word| !word.is_empty()).collect();
    // A number and its unit stay on one line.
    let phrases = words.chunk_by(|_, next| matches!(next.trim_end_matches(['.', ',', ';']), "us" | "ms" | "s" | "%"));
    let lines = fill(phrases.map(|phrase| phrase.join(" ")), " ", WIDTH - indent);
    let labels = [label].into_iter().chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("{label:indent$}{line}")).collect()
}

/// Puts the items of a legend on as few lines as their order allows.
fn packed(items: &[String]) -> Vec<String> {
    fill(items.iter().map(|item| printable(item)), "   ", WIDTH)
}

fn fill(items: impl Iterator<Item = impl AsRef<str>>, separator: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for item in items.map(|item| elided(item.as_ref(), width)) {
        match lines.last_mut() {
            Some(line) if line.chars().count() + separator.len() + item.chars().count() <= width => {
                *line += &format!("{separator}{item}");
            }
            _ => lines.push(item),
        }
    }
    lines
}

/// At most `count` lines. If there are more, the last one says so.
fn limited(mut lines: Vec<String>, count: usize) -> Vec<String> {
    if lines.len() > count {
        let omitted = lines.len() + 1 - count;
        lines.truncate(count - 1);
        lines.push(format!("{:LABEL$}({omitted} more lines; see --verbose)", ""));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::super::render;
    use super::*;
    use crate::commands::disks::DisksReport;
    use crate::commands::disks::analysis::report::tests::{cell, report};
    use crate::commands::disks::plan::Cell;
    use crate::report::model::tests::{in_dir, measured, zookeeper};

    /// The summary, which must fit on one screen.
    fn summary(report: &DisksReport) -> String {
        let text = render(report, false, Some("report.html".as_ref()));
        assert!(text.lines().count() <= 30, "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        assert!(text.ends_with("\npage       report.html\n"), "{text}");
        text
    }

    #[test]
    fn a_line_does_not_break_before_a_unit() {
        let long = "x".repeat(WIDTH - 5);
        assert_eq!(wrapped("", &format!("{long} 8.58 ms.")), [&long, "8.58 ms."]);
    }

    #[test]
    fn the_answer_comes_first_and_every_mark_is_explained() {
        let text = summary(&report());
        assert!(text.starts_with("This disk commits a write in 119 us"), "{text}");
        for part in
            ["\n* uring-direct/dsync ", "* best", "! not durable", "- too few samples (try --", "a/b: no such luck"]
        {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        let verbose = render(&report(), true, None);
        assert!(verbose.lines().next() == text.lines().next(), "{verbose}");
        assert!(verbose.contains("\nwinner (*) "), "{verbose}");
    }

    #[test]
    fn a_long_title_is_not_truncated() {
        let mut report = measured(&[in_dir("/a"), in_dir("/b")], &[("1x1", &[(100.0, 900.0); 2])]);
        report.tables[0].nodes = 50_000;
        report.tables[0].noise = "snapshots".into();
        let text = summary(&report);
        assert!(text.contains("\n1x1, 50,000 nodes, during snapshots (closed loop)\n"), "{text}");
    }

    #[test]
    fn the_default_run_shows_all_its_rows() {
        let modes =
            ["uring-direct", "uring-buffered", "pwrite"].map(|io| ["dsync", "fdatasync"].map(|sync| cell(io, sync)));
        let latencies = [100.0, 120.0, 140.0, 160.0, 180.0, 200.0].map(|us| (us, 900.0));
        let text = summary(&measured(&modes.concat(), &[("1x1", &latencies), ("16x64", &latencies)]));
        assert_eq!(text.matches("\n  pwrite/fdatasync ").count(), 2, "{text}");
    }

    #[test]
    fn a_large_comparison_fits_and_keeps_the_rows_of_its_conclusion() {
        let dir = |nth: usize| format!("/mnt/{}/{nth}", "long".repeat(10));
        let cells: Vec<Cell> = (0..9).map(|nth| in_dir(&dir(nth))).chain([zookeeper(&dir(0))]).collect();
        let latencies: Vec<(f64, f64)> = (1..=10).map(|nth| (f64::from(nth) * 1e4, f64::from(nth) * 9e4)).collect();
        for loads in [1, 3, 9] {
            let names: Vec<String> = (1..=loads).map(|connections| format!("{connections}x1")).collect();
            let mut report = measured(&cells, &names.iter().map(|name| (&**name, &latencies[..])).collect::<Vec<_>>());
            for warnings in [0, 20] {
                report.warnings = vec![format!("a\nb {} {}", "word ".repeat(30), "x".repeat(300)); warnings];
                let text = summary(&report);
                assert!(text.contains("\n* Corral in A "), "{text}");
                assert!(text.contains("\n  ZooKeeper in A "), "{text}");
                assert_eq!(text.contains(" more; see --verbose"), warnings > 0, "{text}");
                assert_eq!(text.contains(" more rows"), loads > 1 || warnings > 0, "{text}");
            }
        }
    }

    #[test]
    fn other_warnings_never_displace_a_risk_of_data_loss() {
        let mut report = measured(&[in_dir("/a")], &[("1x1", &[(100.0, 900.0)])]);
        report.warnings = vec!["the machine was busy".to_owned(); 20];
        report.environment.findings = vec![crate::host::finding::loss("degraded-raid", "md0 is degraded", "why", "")];

        assert!(summary(&report).contains("WARNING    md0 is degraded: why\n"));
    }

    #[test]
    fn a_risk_of_the_recommended_settings_is_named() {
        let mut report = measured(&[in_dir("/a")], &[("1x1", &[(100.0, 900.0)])]);
        report.cells[0].risks = vec!["the blocks are too small".to_owned()];

        assert!(summary(&report).contains("WARNING    in the recommended configuration, the blocks are too small"));
    }

    #[test]
    fn zookeeper_is_not_one_of_corrals_modes() {
        let mut report = measured(&[in_dir("/a"), zookeeper("/a")], &[("1x1", &[(100.0, 900.0), (200.0, 900.0)])]);
        report.cells[0].is_default = true;
        assert!(summary(&report).contains("zoo.cfg    dataDir=/a\n\n"), "{}", summary(&report));
    }

    #[test]
    fn equal_disks_are_either_and_a_single_one_is_not_the_best() {
        let equal = summary(&measured(&[in_dir("/a"), in_dir("/b")], &[("1x1", &[(100.0, 900.0); 2])]));
        assert!(equal.contains("# either this or dataDir=/"), "{equal}");
        let single = summary(&measured(&[in_dir("/a")], &[("1x1", &[(100.0, 900.0)])]));
        assert!(["best", "*", "either", "as good"].iter().all(|word| !single.contains(word)), "{single}");
    }
}
