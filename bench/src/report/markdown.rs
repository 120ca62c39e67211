//! A comparison of disks as one row of a Markdown table, so that results of many machines can be collected in one.
//!
//! **Invariants**: it is one line with as many cells as [`HEAD`], whatever the report says. Text from the machine and
//! the user stands in code spans, so it is never markup, a link or a mention.
//!
//! **Not here**: which result that is ([`crate::results::disks::verdict::best`]).

use crate::numbers::{cell, grouped};
use crate::results::disks::verdict::best::Best;
use corral_table::is_terminal_control;

/// The head of the table. Times are in µs.
pub(crate) const HEAD: &str =
    "| device | firmware | file system | mode | p50 µs | p99 µs | p99.9 µs | floor µs | version |";

pub(crate) fn row(best: &Best<'_>) -> String {
    let cells = [
        code(best.device),
        code(best.firmware),
        code(best.file_system),
        code(Some(best.mode)),
        time(Some(best.metrics.p50_us), best.metrics.p50_interval_us, 1),
        time(best.metrics.p99_us, best.metrics.p99_interval_us, 0),
        time(best.metrics.p99_9_us, best.metrics.p99_9_interval_us, 0),
        cell(best.floor_us, 1),
        code(Some(best.version)),
    ];
    format!("| {} |", cells.join(" | "))
}

/// A time with its interval, such as `751 (640–900)`.
fn time(us: Option<f64>, interval: Option<(f64, f64)>, decimals: usize) -> String {
    let ends = interval.map(|(low, high)| format!(" ({}–{})", grouped(low, decimals), grouped(high, decimals)));
    cell(us, decimals) + &ends.unwrap_or_default()
}

/// Text as it is, in a code span. A table ends a cell at a vertical bar, even there, unless a backslash stands before
/// it.
fn code(text: Option<&str>) -> String {
    let plain = |c: char| match c {
        '`' => '\'',
        c if is_terminal_control(c) || c.is_whitespace() => ' ',
        c => c,
    };
    let text: String = text.unwrap_or_default().chars().map(plain).collect();

    // A backslash of the text could take the one before the bar for itself.
    let text = text.trim().replace('\\', "/").replace('|', "\\|");
    if text.is_empty() { "-".to_owned() } else { format!("`{text}`") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::saved::{ReportBody, Saved};
    use serde_json::{Value, json};

    fn of(report: &Value) -> Result<String, String> {
        let ReportBody::Disks(disks) = Saved::parse(report.to_string().as_bytes())?.body else { panic!() };
        Best::of(&crate::results::disks::verdict::DisksVerdict::new(&disks)).map(|best| row(&best))
    }

    #[test]
    fn a_report_is_one_row_with_escaped_text() {
        let mut report = serde_json::to_value(crate::results::disks::example()).unwrap();
        report["environment"]["client_version"] = json!("1.2.3");
        report["places"] = json!([{
            "dir": "/log",
            "storage": {"dir": "/log", "file_system": "ext4", "device": "/dev/x"},
            "block_device": {"model": "A|B `x` <b>@you</b>\n| c |", "driver": "nvme", "write_cache": null, "fua": true},
            "devices": [{"firmware": null}, {"firmware": "\\|7"}],
            "why_volatile": null,
            "floor": {"mode": "uring-direct/dsync", "p50_us": 74.0},
            "echo_p50_us": 18.0,
        }]);
        let found = of(&report).unwrap();
        let expected = "| `A\\|B 'x' <b>@you</b> \\| c \\|` | `/\\|7` | `ext4` | `uring-direct/dsync` | 119.0 (";
        assert!(found.starts_with(expected), "{found}");
        assert!(found.ends_with(" | - | 74.0 | `1.2.3` |"), "{found}");
        assert!(found.lines().count() == 1, "{found}");
        let bars = |text: &str| text.replace("\\|", "").matches('|').count();
        assert_eq!(bars(&found), bars(HEAD));
    }

    #[test]
    fn a_report_without_a_winner_has_no_row() {
        let mut report = serde_json::to_value(crate::results::disks::example()).unwrap();
        report["places"] = json!([]);
        assert!(of(&report).unwrap().starts_with("| - | - | - | `uring-direct/dsync` | "));
        report["tables"][0]["winner"] = json!(null);
        assert_eq!(of(&report).unwrap_err(), "has no measurement of a durable Corral server");
    }
}
