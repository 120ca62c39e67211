//! The heat map of a comparison in which at least two settings vary.
//!
//! The columns stand for the values of the last of these settings, and the rows for all combinations of the others.
//!
//! **Not here**: drawing ([`super::table`]).

use super::numbers::time;
use super::page::Section;
use super::table::{Cell, HeatMap};
use maud::html;

/// A configuration, with its latency.
#[derive(Clone)]
pub(crate) struct Item {
    pub settings: Vec<(String, String)>,
    pub latency_us: f64,
    pub is_best: bool,
}

impl Item {
    /// The value of a setting; empty if it is not set.
    fn value(&self, key: &str) -> &str {
        self.settings.iter().find(|(name, _)| name == key).map_or("", |(_, value)| value)
    }
}

/// The section; `None` if fewer than two settings vary. `load` says what the latencies are of.
pub(crate) fn section(load: &str, items: &[Item]) -> Option<Section> {
    // Servers of other kinds lack some of the settings.
    let most = items.iter().map(|item| item.settings.len()).max()?;
    let items: Vec<&Item> = items.iter().filter(|item| item.settings.len() == most).collect();
    let varying = varying_keys(&items);
    let (across, down) = varying.split_last()?;
    if down.is_empty() {
        return None;
    }

    let row_of = |item: &Item| down.iter().map(|key| item.value(key)).collect::<Vec<_>>().join(", ");
    let columns = sorted_unique(items.iter().map(|item| item.value(across).to_owned()).collect());
    let cell = |row: &str, column: &str| {
        let item = items.iter().find(|item| row_of(item) == row && item.value(across) == column)?;
        Some(Cell { value: item.latency_us, text: time(item.latency_us), is_best: item.is_best })
    };
    let rows = sorted_unique(items.iter().copied().map(row_of).collect()).into_iter().map(|row| {
        let cells = columns.iter().map(|column| cell(&row, column)).collect();
        (row, cells)
    });

    let map = HeatMap {
        caption: format!("p50 write latency. {load}"),
        corner: format!("{} / {across}", down.join(", ")),
        rows: rows.collect(),
        columns,
    };
    Some(Section {
        heading: "Effect of each setting".into(),
        about: html! { "Median write latency. A stronger colour means higher latency. " (load) "." },
        chart: map.draw(),
        numbers: None,
        is_open: false,
    })
}

/// The settings whose values differ between the items, of which there is at least one.
fn varying_keys<'a>(items: &[&'a Item]) -> Vec<&'a str> {
    let first = items[0];
    let mut varying: Vec<&str> = Vec::new();
    for (key, _) in &first.settings {
        let varies = items.iter().any(|item| item.value(key) != first.value(key));
        // Log and snapshots are often in the same directory. One of the two is enough then.
        let is_redundant = varying.iter().any(|other| items.iter().all(|item| item.value(key) == item.value(other)));
        if varies && !is_redundant {
            varying.push(key);
        }
    }
    varying
}

fn sorted_unique(mut names: Vec<String>) -> Vec<String> {
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(settings: &[(&str, &str)], us: f64) -> Item {
        let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        Item { settings, latency_us: us, is_best: false }
    }

    #[test]
    fn only_settings_that_vary_are_shown() {
        let items = [
            item(&[("io", "a"), ("fixed", "x"), ("sync", "1")], 100.0),
            item(&[("io", "a"), ("fixed", "x"), ("sync", "2")], 200.0),
            item(&[("io", "b"), ("fixed", "x"), ("sync", "1")], 300.0),
        ];
        let section = |items: &[Item]| section("16 × 64 writes at once", items);
        let html = section(&items).unwrap().chart.into_string();
        assert!(html.contains("io / sync"), "{html}");
        assert!(!html.contains("fixed"), "{html}");
        assert!(html.contains("p50 write latency. 16 × 64 writes at once"), "{html}");
        assert!(!html.contains("one write at a time"), "{html}");
        assert_eq!((html.matches("--heat").count(), html.matches('–').count()), (3, 1), "{html}");
        let with_other = [&items[..], &[item(&[("io", "other")], 50.0)]].concat();
        assert_eq!(
            section(&with_other).unwrap().chart.into_string(),
            html,
            "a server without these settings is left out"
        );
        assert!(section(&items[..2]).is_none(), "one setting is no matrix");
        assert!(section(&[]).is_none(), "one setting is no matrix");
    }
}
