//! `corral-tool lab compare`: counts the messages and flushes of one decision in each protocol, and measures it on a
//! disk.
//!
//! The protocols are measured in alternating rounds and the medians are shown, so that background load on the machine
//! does not affect just one protocol.
//!
//! **Not here**: how it is counted (`count`) and measured (`real`).

use crate::Failure;
use crate::count::{self, Cost};
use crate::page;
use crate::real::{self, Metrics, OUTSTANDING};
use crate::run::{members, write_file};
use crate::scenario::{Name, with_protocol};
use clap::ValueEnum;
use corral_table::Table;
use maud::html;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Options of `corral-tool lab compare`.
#[derive(Clone, Debug, clap::Args)]
pub struct CompareOptions {
    /// Benchmark the disk that holds this directory; without it, only count messages and flushes
    pub dir: Option<PathBuf>,
    /// Number of members: 3, 5, 7 or 9
    #[arg(long, default_value_t = 3, value_parser = members)]
    pub members: u8,
    /// Duration of each latency and throughput measurement, in ms; every protocol is measured in 3 rounds
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u64).range(10..=600_000))]
    pub time: u64,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
    /// Write the table to this file as HTML
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}

const ROUNDS: usize = 3;

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Row {
    protocol: String,
    #[serde(flatten)]
    cost: Cost,
    #[serde(flatten)]
    metrics: Option<Metrics>,
}

pub fn run(options: &CompareOptions, out: &mut dyn std::io::Write) -> Result<(), Failure> {
    if let Some(dir) = &options.dir
        && !dir.is_dir()
    {
        return Err(Failure::Usage(format!("{} is not a directory: name one on the disk to measure", dir.display())));
    }

    let mut rows: Vec<Row> = Name::value_variants().iter().map(|name| counted(*name, options.members)).collect();
    if let Some(dir) = &options.dir {
        let mut rounds = vec![Vec::new(); rows.len()];
        for _ in 0..ROUNDS {
            for (name, metrics) in Name::value_variants().iter().zip(&mut rounds) {
                metrics.push(measured(*name, dir, options)?);
            }
        }
        for (row, metrics) in rows.iter_mut().zip(rounds) {
            row.metrics = Some(median(&metrics));
        }
    }

    let table = table(&rows, options.dir.is_some());
    let about = match &options.dir {
        Some(dir) => format!(
            "Latency is measured with one request in flight, and writes/s with {OUTSTANDING}. The {} logs are in {} \
             and use group commit. No network is involved.",
            options.members,
            dir.display()
        ),
        None => "Name a directory to measure on its disk.".to_owned(),
    };
    if options.json {
        writeln!(out, "{}", serde_json::to_string(&rows).expect("rows are JSON"))?;
    } else {
        write!(out, "{}\n{about}\n", Table::of_text(&table))?;
    }

    if let Some(file) = &options.html {
        let title = format!("Cost of one decision with {} members", options.members);
        write_file(file, &page::document(&title, &html! { h1 { (title) } (page::table(&table)) p { (about) } }))?;
    }
    Ok(())
}

fn title(name: Name) -> String {
    name.to_possible_value().expect("all have a name").get_name().to_owned()
}

fn counted(name: Name, members: u8) -> Row {
    Row { protocol: title(name), cost: with_protocol!(name, P => count::count::<P>(members)), metrics: None }
}

fn measured(name: Name, dir: &Path, options: &CompareOptions) -> Result<Metrics, Failure> {
    let logs = tempfile::Builder::new().prefix("corral-lab-").tempdir_in(dir);
    let logs = logs.map_err(|error| Failure::Failed(format!("cannot write to {}: {error}", dir.display())))?;

    let time = Duration::from_millis(options.time);
    let metrics = with_protocol!(name, P => real::measure::<P>(logs.path(), options.members, time));
    metrics.map_err(|why| Failure::Failed(format!("{}: {why}", title(name))))
}

fn median(rounds: &[Metrics]) -> Metrics {
    let median = |metric: fn(&Metrics) -> f64| {
        let mut all: Vec<f64> = rounds.iter().map(metric).collect();
        all.sort_by(f64::total_cmp);
        all[all.len() / 2]
    };
    Metrics {
        p50_us: median(|round| round.p50_us),
        p99_us: median(|round| round.p99_us),
        writes_per_second: median(|round| round.writes_per_second),
    }
}

fn table(rows: &[Row], is_measured: bool) -> Vec<Vec<String>> {
    let mut head = vec!["protocol", "messages", "until all know", "delays", "flushes"];
    if is_measured {
        head.extend(["p50", "p99", "writes/s"]);
    }

    let mut table = vec![head.into_iter().map(str::to_owned).collect()];
    for Row { protocol, cost, metrics } in rows {
        let mut cells = vec![
            protocol.clone(),
            cost.messages.to_string(),
            cost.messages_until_all_know.to_string(),
            cost.delays.to_string(),
            cost.flushes.to_string(),
        ];
        if let Some(Metrics { p50_us, p99_us, writes_per_second }) = metrics {
            cells.extend([format!("{p50_us:.0} µs"), format!("{p99_us:.0} µs"), format!("{writes_per_second:.0}")]);
        }
        table.push(cells);
    }
    table
}

#[cfg(test)]
mod released {
    use super::Row;
    use corral_testkit::json_fields::declared_fields;
    use corral_testkit::pinned::assert_pinned;

    #[test]
    fn json_fields_are_pinned() {
        let fields = declared_fields::<Vec<Row>>(&|path| panic!("{path} is a map"));
        assert_pinned("json-lab-compare", &fields);
    }
}
