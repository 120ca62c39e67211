//! The heat map of a comparison in which at least two settings vary.
//!
//! The columns stand for the values of the last of these settings, and the rows for all combinations of the others.
//!
//! **Not here**: drawing ([`super::table`]).

use super::numbers::time;
use super::page::Section;
use super::table::{Cell, HeatMap};
use maud::html;

/// A configuration: its settings, its latency in µs, and whether it is the best one.
pub(crate) type Item = (Vec<(String, String)>, f64, bool);

/// The section; `None` if fewer than two settings vary. `load` says what the latencies are of.
pub(crate) fn section(load: &str, items: &[Item]) -> Option<Section> {
    // Servers of other kinds lack some of the settings.
    let most = items.iter().map(|(settings, ..)| settings.len()).max()?;
    let items: Vec<&Item> = items.iter().filter(|(settings, ..)| settings.len() == most).collect();
    let (first, ..) = items[0];
    let value = |(settings, ..): &Item, key: &str| {
        settings.iter().find(|(name, _)| name == key).map_or_else(String::new, |(_, value)| value.clone())
    };
    let keys = first.iter().map(|(key, _)| key.as_str());
    let mut varying: Vec<&str> = Vec::new();
    for key in keys.filter(|key| items.iter().any(|it| value(it, key) != value(items[0], key))) {
        // Log and snapshots are often in the same directory. One of the two is enough then.
        if !varying.iter().any(|other| items.iter().all(|it| value(it, key) == value(it, other))) {
            varying.push(key);
        }
    }
    let (across, down) = varying.split_last().filter(|(_, down)| !down.is_empty())?;
    let row_of = |it: &Item| down.iter().map(|key| value(it, key)).collect::<Vec<_>>().join(", ");
    let sorted = |mut names: Vec<String>| {
        names.sort();
        names.dedup();
        names
    };
    let columns = sorted(items.iter().map(|it| value(it, across)).collect());
    let cell = |row: &str, column: &str| {
        let found = items.iter().find(|it| row_of(it) == row && value(it, across) == column);
        found.map(|(_, us, is_best)| Cell { value: *us, text: time(*us), is_best: *is_best })
    };
    let rows = sorted(items.iter().copied().map(row_of).collect()).into_iter().map(|row| {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn item(settings: &[(&str, &str)], us: f64) -> Item {
        (settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(), us, false)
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
        assert!(html.contains("io / sync") && !html.contains("fixed"), "{html}");
        assert!(
            html.contains("p50 write latency. 16 × 64 writes at once") && !html.contains("one write at a time"),
            "{html}"
        );
        assert_eq!((html.matches("--heat").count(), html.matches('–').count()), (3, 1), "{html}");
        let with_other = [&items[..], &[item(&[("io", "other")], 50.0)]].concat();
        assert_eq!(
            section(&with_other).unwrap().chart.into_string(),
            html,
            "a server without these settings is left out"
        );
        assert!(section(&items[..2]).is_none() && section(&[]).is_none(), "one setting is no matrix");
    }
}
