//! The report of the probe of one disk.

use super::document::{Document, Facts, Section, fact};
use super::table::{NONE, Table, duration};
use crate::host::Machine;
use crate::numbers::{short, time};
use crate::results::probe::metrics::{Floor, Metrics};
use crate::results::probe::{CellName, CellReport, Parameters, ProbeReport, Refused, find, named};
use corral_engine::disk::block::BlockDevice;
use corral_measure::probe::plan::{Cell, STATES, State, size_name};
use corral_measure::statistics::once;
use std::collections::{BTreeMap, BTreeSet};

impl ProbeReport {
    pub(crate) fn document(&self) -> Document {
        let dir = self.file_system.as_ref().map_or("this directory", |system| &system.dir);
        let headline = match (&self.why_volatile, &self.limit) {
            (Some(why), _) => format!("Nothing in {dir} is durable: {why}"),
            (None, Some(why)) => format!("There is no verdict, because {why}"),
            (None, None) => {
                format!("A durable write of {} takes {} in {dir}", size_name(self.floor.bytes), time(self.floor.p50_us))
            }
        };

        let mut facts = Facts::new();
        if self.limit.is_none() {
            let lines = self.verdict.iter().filter_map(|line| line.split_once(": "));
            facts.extend(lines.map(|(label, text)| fact(label, text)));
        }

        let sizes: BTreeSet<usize> = self.cells.iter().map(|row| row.cell.bytes).collect();
        let mut sections: Vec<_> = sizes.into_iter().map(|bytes| self.states(bytes)).collect();
        sections.extend(self.details());
        sections.extend([self.depths(), self.parts(), self.unsupported(), self.setup()]);

        Document {
            headline,
            summary: Section { facts, ..Section::default() },
            warnings: self.warnings(),
            sections: sections.into_iter().flatten().collect(),
            ..Document::default()
        }
    }

    fn setup(&self) -> Option<Section> {
        let mut facts = Facts::new();
        if let Some(fs) = &self.file_system {
            facts.push(fact("directory", format!("{}: {} on {} ({})", fs.dir, fs.kind, fs.device, fs.options)));
        }
        facts.extend(self.format.iter().map(|format| fact("format", format)));
        match &self.block_device {
            Some(device) => put_device(&mut facts, "device", device),
            None => facts.push(fact("device", "unknown (no block device, or the kernel does not report it)")),
        }
        for device in &self.devices {
            if let Some(bytes) = device.optimal_io_bytes {
                facts.push(fact("", format!("{} announces an optimal I/O size of {bytes} B", device.name)));
            }
        }

        let Machine { client_version, build_profile, kernel, cores, cpu_model, .. } = &self.environment;
        let Parameters { rounds, last_rounds, cell_ms, file_bytes, seed, .. } = self.parameters;
        let cells = self.cells.len() + self.refused.len();
        let file_mib = file_bytes >> 20;
        let measured = format!(
            "{cells} configurations in {rounds} rounds, the fastest in {last_rounds} more, {cell_ms} ms each; \
             files of {file_mib} MiB; seed {seed}"
        );
        let machine = format!("corral-bench {client_version} ({build_profile}), Linux {kernel}, {cores} x {cpu_model}");
        facts.extend([
            fact("log", format!("a server uses {} here, with blocks of {} B", self.auto, self.auto_block_bytes)),
            fact("machine", machine),
            fact("measured", measured),
        ]);
        Section::of_facts("Method and environment", facts)
    }

    fn parts(&self) -> Option<Section> {
        let parts = [
            ("write only", self.write_p50_us, "4 KiB with direct I/O, zeroed file, not durable"),
            ("flush only", self.flush_p50_us, "fdatasync of a file without new data"),
            ("TCP echo", self.echo_p50_us, "160 B over loopback to another thread and back"),
        ];
        let facts =
            parts.into_iter().filter_map(|(name, us, what)| Some(fact(name, format!("{} ({what})", time(us?)))));
        Section::of_facts("The parts of a write", facts.collect())
    }

    /// One size: the median of each mode, with one column per state of the file.
    fn states(&self, bytes: usize) -> Option<Section> {
        let baseline = find(&self.cells, Cell::baseline(bytes));
        let mut table = Table::default();
        table.row("mode", STATES.map(State::name));

        let cells = self.cells.iter().map(|row| &row.cell).filter(|cell| (cell.bytes, cell.depth) == (bytes, 1));
        for mode in &once(cells.map(|cell| CellName { state: String::new(), ..cell.clone() })) {
            let median = |state: State| {
                let cell = CellName { state: state.name().to_owned(), ..mode.clone() };
                match (named(&self.cells, &cell), baseline) {
                    (Some(found), Some(to)) => format!("{} ({:.2})", time(found.p50_us), found.p50_us / to.p50_us),
                    (Some(found), None) => time(found.p50_us),
                    (None, _) => NONE.to_owned(),
                }
            };
            table.row(&name_of(mode), STATES.map(median));
        }

        let ratios = if baseline.is_some() { " (ratio to pwrite/fdatasync on a growing file)" } else { "" };
        Section::of_table(&format!("{}, one at a time: the median{ratios}", size_name(bytes)), table)
    }

    /// All metrics of all modes at the size of the floor on a zeroed file, and of the fastest cells.
    fn details(&self) -> [Option<Section>; 2] {
        let is_shown = |row: &&CellReport| {
            let CellName { state, bytes, depth, .. } = &row.cell;
            state == State::Zeroed.name() && (*bytes, *depth) == (self.floor.bytes, 1)
        };
        let marked = |cell: &CellName| {
            let mark = if self.is_best(cell) { "* " } else { "  " };
            format!("{mark}{}, {} file", name_of(cell), cell.state)
        };

        let size = size_name(self.floor.bytes);
        [
            metrics(
                &format!("{size}, zeroed file, one at a time"),
                sorted(self.cells.iter().filter(is_shown)),
                name_of,
            ),
            metrics(
                &format!("{size}, the fastest (* the best), measured again"),
                sorted(self.last_cells.iter()),
                marked,
            ),
        ]
    }

    fn is_best(&self, cell: &CellName) -> bool {
        let Floor { mode, state, bytes, .. } = &self.floor;
        (&cell.mode, &cell.state, cell.bytes, cell.depth) == (mode, state, *bytes, 1)
    }

    /// The cells with more than one write in flight.
    fn depths(&self) -> Option<Section> {
        let deep = self.cells.iter().map(|row| &row.cell).filter(|cell| cell.depth > 1);
        let deep: Vec<CellName> = deep.map(CellName::alone).collect();
        let position_of = |row: &CellReport| deep.iter().position(|cell| *cell == row.cell.alone());
        let mut rows: Vec<&CellReport> = self.cells.iter().filter(|row| position_of(row).is_some()).collect();
        // The sort is stable: cells that differ only in depth stand together, and the rest keeps the order of
        // the plan.
        rows.sort_by_key(|row| (position_of(row), row.cell.depth));

        metrics("More than one write in flight", rows, |cell| {
            format!("{}, {}, {}, {} in flight", name_of(cell), size_name(cell.bytes), cell.state, cell.depth)
        })
    }

    /// The refused cells, grouped by reason, because many cells have the same one.
    fn unsupported(&self) -> Option<Section> {
        let mut cells_by_reason = BTreeMap::<&str, BTreeSet<String>>::new();
        for Refused { cell, why } in &self.refused {
            cells_by_reason.entry(why).or_default().insert(format!("{} {}", cell.mode, size_name(cell.bytes)));
        }

        let facts = cells_by_reason
            .into_iter()
            .map(|(why, cells)| fact("refused", format!("{why}: {}", Vec::from_iter(cells).join(", "))));
        Section::of_facts("Not supported here", facts.collect())
    }
}

fn metrics(heading: &str, rows: Vec<&CellReport>, name: impl Fn(&CellName) -> String) -> Option<Section> {
    let mut table = Table::new(&["mode", "median", "p90", "p99", "max", "throughput", "CPU time"]);
    for row in rows {
        let Metrics { p50_us, p90_us, p99_us, max_us, commits_per_s, cpu_us_per_commit, .. } = row.metrics;
        let latencies = [Some(p50_us), p90_us, p99_us, Some(max_us)].map(duration);
        let costs = [format!("{}/s", short(commits_per_s)), time(cpu_us_per_commit)];
        table.row(&name(&row.cell), latencies.into_iter().chain(costs));
    }
    Section::of_table(heading, table)
}

/// The fastest first, and those that are not durable last.
fn sorted<'a>(rows: impl Iterator<Item = &'a CellReport>) -> Vec<&'a CellReport> {
    let mut rows: Vec<&CellReport> = rows.collect();
    rows.sort_by(|a, b| {
        let unsafe_last = b.cell.is_durable().cmp(&a.cell.is_durable());
        unsafe_last.then(a.metrics.p50_us.total_cmp(&b.metrics.p50_us))
    });
    rows
}

fn name_of(cell: &CellName) -> String {
    if cell.is_durable() { cell.mode.clone() } else { format!("{} (unsafe)", cell.mode) }
}

fn put_device(facts: &mut Facts, name: &str, device: &BlockDevice) {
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
    facts.push(fact(name, first));

    let second = format!(
        "blocks {} logical, {} physical; write cache: {}; {}",
        bytes(device.logical_block_bytes),
        bytes(device.physical_block_bytes),
        text(&device.write_cache),
        known("FUA", "no FUA", device.fua)
    );
    facts.push(fact("", second));

    for below in &device.below {
        put_device(facts, "  on", below);
    }
}
