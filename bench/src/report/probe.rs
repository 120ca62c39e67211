//! The text of the probe of one disk.

use super::table::Table;
use super::text::line;
use crate::host::Machine;
use crate::results::probe::metrics::{Floor, Metrics};
use crate::results::probe::{CellName, CellReport, Parameters, ProbeReport, Refused, find, named};
use corral_engine::disk::block::BlockDevice;
use corral_measure::probe::plan::{Cell, STATES, State, size_name};
use std::fmt::Write;

impl ProbeReport {
    /// The report for people.
    pub(crate) fn table(&self) -> String {
        let mut out = String::new();
        self.put_head(&mut out);

        let mut sizes: Vec<usize> = self.cells.iter().map(|row| row.cell.bytes).collect();
        sizes.sort_unstable();
        sizes.dedup();
        for bytes in sizes {
            self.put_states(&mut out, bytes);
        }
        self.put_details(&mut out);
        self.put_depths(&mut out);
        self.put_refused(&mut out);

        out.push('\n');
        let parts = [
            ("write only", self.write_p50_us, "4 KiB with direct I/O, zeroed file, not durable"),
            ("flush only", self.flush_p50_us, "fdatasync of a file without new data"),
            ("TCP echo", self.echo_p50_us, "160 B over loopback to another thread and back"),
        ];
        for (name, us, what) in parts {
            if let Some(us) = us {
                line(&mut out, name, &format!("{us:.1} us  ({what})"));
            }
        }

        out.push('\n');
        for (name, text) in self.verdict.iter().filter_map(|text| text.split_once(": ")) {
            line(&mut out, name, text);
        }
        out
    }

    fn put_head(&self, out: &mut String) {
        if self.environment.build_profile == "debug" {
            line(out, "WARNING", "this is a debug build, so the results are meaningless: use cargo build --release");
        }
        if self.interrupted {
            line(out, "WARNING", "interrupted: some cells are missing or were measured too few times");
        }
        if self.limit.is_none()
            && let Some(warning) = self.stalled_time.warning()
        {
            line(out, "WARNING", &format!("{warning}, which the percentiles do not show"));
        }
        for risk in self.environment.data_risks() {
            line(out, "WARNING", &risk);
        }

        if let Some(fs) = &self.file_system {
            if let Some(why) = &self.why_volatile {
                line(out, "WARNING", &format!("{} is VOLATILE: {why}", fs.dir));
            }
            if fs.is_served() {
                let text = format!(
                    "{} is on {}: the results depend on the file server, not on a local device",
                    fs.dir, fs.kind
                );
                line(out, "WARNING", &text);
            }
            line(out, "directory", &format!("{}: {} on {} ({})", fs.dir, fs.kind, fs.device, fs.options));
        }

        match &self.block_device {
            Some(device) => put_device(out, "device", device),
            None => line(out, "device", "unknown (no block device, or the kernel does not report it)"),
        }
        line(out, "log", &format!("a server uses {} here, with blocks of {} B", self.auto, self.auto_block_bytes));

        let Machine { client_version, build_profile, kernel, cores, cpu_model, .. } = &self.environment;
        let machine = format!("corral-bench {client_version} ({build_profile}), Linux {kernel}, {cores} x {cpu_model}");
        line(out, "machine", &machine);

        let Parameters { rounds, last_rounds, cell_ms, file_bytes, seed, .. } = self.parameters;
        let cells = self.cells.len() + self.refused.len();
        let file_mib = file_bytes >> 20;
        let measured = format!(
            "{cells} cells in {rounds} rounds, the fastest in {last_rounds} more, {cell_ms} ms each; files of \
             {file_mib} MiB; seed {seed}"
        );
        line(out, "measured", &measured);
    }

    /// One size: the p50 of each mode, with one column per state of the file.
    fn put_states(&self, out: &mut String, bytes: usize) {
        let baseline = find(&self.cells, Cell::baseline(bytes));
        let ratios = if baseline.is_some() { " (ratio to pwrite/fdatasync on a growing file)" } else { "" };
        writeln!(out, "\n{}, one at a time: p50 us{ratios}", size_name(bytes)).expect("a string grows");
        let mut table = Table::default();
        table.row("", STATES.map(State::name));

        let mut modes: Vec<&CellName> = Vec::new();
        for cell in self.cells.iter().map(|row| &row.cell).filter(|cell| (cell.bytes, cell.depth) == (bytes, 1)) {
            if !modes.iter().any(|known| known.mode == cell.mode) {
                modes.push(cell);
            }
        }

        for mode in modes {
            let p50 = |state: State| {
                let cell = CellName { state: state.name().to_owned(), ..mode.clone() };
                match (named(&self.cells, &cell), baseline) {
                    (Some(found), Some(to)) => format!("{:.1} ({:.2})", found.p50_us, found.p50_us / to.p50_us),
                    (Some(found), None) => format!("{:.1}", found.p50_us),
                    (None, _) => "-".to_owned(),
                }
            };
            table.row(&name_of(mode), STATES.map(p50));
        }
        *out += &table.to_string();
    }

    /// All metrics of all modes at the size of the floor on a zeroed file, and of the fastest cells.
    fn put_details(&self, out: &mut String) {
        let is_shown = |row: &&CellReport| {
            let CellName { state, bytes, depth, .. } = &row.cell;
            state == State::Zeroed.name() && (*bytes, *depth) == (self.floor.bytes, 1)
        };
        let size = size_name(self.floor.bytes);
        let rows = sorted(self.cells.iter().filter(is_shown)).map(|row| (name_of(&row.cell), row)).collect();
        self.put_rows(out, &format!("{size}, zeroed file, one at a time"), rows);

        let name = |row: &CellReport| {
            let mark = if self.is_best(&row.cell) { "* " } else { "  " };
            format!("{mark}{}, {} file", name_of(&row.cell), row.cell.state)
        };
        let rows = sorted(self.last_cells.iter()).map(|row| (name(row), row)).collect();
        self.put_rows(out, &format!("{size}, the fastest (* the best), measured again"), rows);
    }

    fn is_best(&self, cell: &CellName) -> bool {
        let Floor { mode, state, bytes, .. } = &self.floor;
        (&cell.mode, &cell.state, cell.bytes, cell.depth) == (mode, state, *bytes, 1)
    }

    /// The cells with more than one write in flight.
    fn put_depths(&self, out: &mut String) {
        let deep = self.cells.iter().map(|row| &row.cell).filter(|cell| cell.depth > 1);
        let deep: Vec<CellName> = deep.map(CellName::alone).collect();
        let position_of = |row: &CellReport| deep.iter().position(|cell| *cell == row.cell.alone());
        let mut rows: Vec<&CellReport> = self.cells.iter().filter(|row| position_of(row).is_some()).collect();
        // The sort is stable: cells that differ only in depth stand together, and the rest keeps the order of
        // the plan.
        rows.sort_by_key(|row| (position_of(row), row.cell.depth));

        let name = |row: &CellReport| {
            let CellName { state, bytes, depth, .. } = &row.cell;
            let mode = name_of(&row.cell);
            format!("{mode}, {}, {state}, {depth} in flight", size_name(*bytes))
        };
        if !rows.is_empty() {
            self.put_rows(out, "more than one in flight", rows.into_iter().map(|row| (name(row), row)).collect());
        }
    }

    fn put_rows(&self, out: &mut String, title: &str, rows: Vec<(String, &CellReport)>) {
        let mut table = Table::default();
        out.push('\n');
        table.row(title, ["p50 us", "p90 us", "p99 us", "max us", "commits/s", "CPU us each"]);
        for (name, row) in rows {
            let Metrics { p50_us, p90_us, p99_us, max_us, commits_per_s, cpu_us_per_commit, .. } = row.metrics;
            let latencies = [Some(p50_us), p90_us, p99_us, Some(max_us)];
            let latencies = latencies.map(|us| us.map_or("-".to_owned(), |us| format!("{us:.1}")));
            let costs = [format!("{commits_per_s:.0}"), format!("{cpu_us_per_commit:.1}")];
            table.row(&name, latencies.into_iter().chain(costs));
        }
        *out += &table.to_string();
    }

    /// The refused cells, grouped by reason, because many cells have the same one.
    fn put_refused(&self, out: &mut String) {
        let mut reasons: Vec<(&str, Vec<String>)> = Vec::new();
        for Refused { cell, why } in &self.refused {
            let what = format!("{} {}", cell.mode, size_name(cell.bytes));
            match reasons.iter_mut().find(|(reason, _)| reason == why) {
                Some((_, cells)) if cells.contains(&what) => {}
                Some((_, cells)) => cells.push(what),
                None => reasons.push((why, vec![what])),
            }
        }

        if !reasons.is_empty() {
            out.push_str("\nnot supported here\n");
        }
        for (why, cells) in reasons {
            writeln!(out, "  {why}: {}", cells.join(", ")).expect("a string grows");
        }
    }
}

/// The fastest first, and those that are not durable last.
fn sorted<'a>(rows: impl Iterator<Item = &'a CellReport>) -> impl Iterator<Item = &'a CellReport> {
    let mut rows: Vec<&CellReport> = rows.collect();
    rows.sort_by(|a, b| {
        let unsafe_last = b.cell.is_durable().cmp(&a.cell.is_durable());
        unsafe_last.then(a.metrics.p50_us.total_cmp(&b.metrics.p50_us))
    });
    rows.into_iter()
}

fn name_of(cell: &CellName) -> String {
    if cell.is_durable() { cell.mode.clone() } else { format!("{} (unsafe)", cell.mode) }
}

fn put_device(out: &mut String, name: &str, device: &BlockDevice) {
    let unknown = || "unknown".to_owned();
    let bytes = |bytes: Option<u64>| bytes.map_or_else(unknown, |bytes| format!("{bytes} B"));
    let known = |yes: &str, no: &str, is: Option<bool>| match is {
        Some(true) => yes.to_owned(),
        Some(false) => no.to_owned(),
        None => format!("{yes}: unknown"),
    };
    let text = |text: &Option<String>| text.clone().unwrap_or_else(unknown);

    let partition = device.partition.as_ref().map_or(String::new(), |partition| format!(" (partition {partition})"));
    let file = device.file.as_ref().map_or(String::new(), |file| format!(" (file {file})"));
    let first = format!(
        "{}{partition}{file}: model {}, driver {}, {}, scheduler {}",
        device.name,
        text(&device.model),
        text(&device.driver),
        known("rotational", "not rotational", device.rotational),
        text(&device.scheduler)
    );
    line(out, name, &first);

    let second = format!(
        "blocks {} logical, {} physical; write cache: {}; {}",
        bytes(device.logical_block_bytes),
        bytes(device.physical_block_bytes),
        text(&device.write_cache),
        known("FUA", "no FUA", device.fua)
    );
    line(out, "", &second);

    for below in &device.below {
        put_device(out, "  on", below);
    }
}
