//! Summarizes the results of a probe in a few lines: the best mode, the floor, and the cost of a flush.
//!
//! **Invariants**: no I/O. A line appears only if its values were measured.
//!
//! **Not here**: the table ([`crate::report`]).

use super::metrics::Metrics;
use super::write_size::CAUSE;
use super::{CellReport, ProbeReport, find};
use crate::numbers::time;
use corral_engine::disk::stack::StorageStack;
use corral_measure::probe::plan::{Cell, FLOOR_BYTES, MAIN, State, one_at_a_time, size_name};
use corral_measure::statistics::Ratio;

/// Limit in µs. A faster flush did not wait for a write.
const FREE_US: f64 = 5.0;
/// If the highest repeat is more than this factor above the lowest, something else used the machine.
pub(crate) const QUIET: f64 = 1.5;

impl ProbeReport {
    /// Adds the verdict. `ratios` compare the fastest cells with the `best` one.
    pub(crate) fn concluded(mut self, best: Cell, ratios: &[(Cell, Ratio)], stack: &StorageStack) -> ProbeReport {
        // Some file systems skip the sync of a file without new data. So the latency of a durable write must also be
        // close to that of a write without a sync.
        self.flush_is_free = self.flush_p50_us.is_some_and(|us| us < FREE_US) && self.sync_us().is_none();
        self.verdict = match &self.limit {
            Some(why) => vec![format!("no verdict: {why}")],
            None => self.lines(best, ratios, stack).iter().map(|(name, text)| format!("{name}: {text}")).collect(),
        };
        self
    }

    /// The cost of the sync of a direct write in µs, if it was measured and is more than noise.
    fn sync_us(&self) -> Option<f64> {
        let (io, sync) = MAIN[0];
        let durable = find(&self.last_cells, one_at_a_time(io, sync, FLOOR_BYTES))?;
        let write_us = self.write_p50_us?;
        let sync_us = durable.p50_us - write_us;
        let noise_us = FREE_US.max(write_us / 2.0);
        (sync_us > noise_us).then_some(sync_us)
    }

    /// The lines, each with its name.
    fn lines(&self, best: Cell, ratios: &[(Cell, Ratio)], stack: &StorageStack) -> Vec<(&'static str, String)> {
        let floor = &self.floor;
        let mut lines = Vec::new();
        if let Some(why) = &self.why_volatile {
            let text =
                format!("{why}: a power loss deletes synced data, so THESE RESULTS DO NOT DESCRIBE A DURABLE DISK");
            lines.push(("VOLATILE", text));
        }

        let Cell { io, sync, state, .. } = best;
        let auto = self.about_auto(ratios);
        lines.push(("best mode", format!("log.io={io} log.sync={sync}, {} file; {auto}", state.name())));

        let ratio = ratio(&self.last_cells, best, Cell::baseline(floor.bytes));
        let ratio = ratio.map_or(String::new(), |ratio| format!("; {ratio:.2} x pwrite/fdatasync on a growing file"));
        let p50 = floor.p50_us;
        let size = size_name(floor.bytes);
        lines.push(("floor", format!("{size}: median {}, p99 {}{ratio}", time(p50), us(floor.p99_us))));

        if let Some(larger) = self.larger_write {
            lines.extend([("size", larger.what()), ("cause", CAUSE.to_owned()), ("remedy", larger.remedy())]);
        }

        if let Some(paced) = floor.paced_p50_us {
            let text = format!(
                "median {} with a pause before each write, as between one client's requests (x{:.2})",
                time(paced),
                paced / p50
            );
            lines.push(("paced", text));
        }
        if let Some(p50_us) = self.engine_p50_us {
            let ratio = p50_us / p50;
            let text = format!(
                "a commit of the server's log: median {} (x{ratio:.2}), p99 {}",
                time(p50_us),
                us(self.engine_p99_us)
            );
            lines.push(("engine", text));
        }
        if let Some(echo) = self.echo_p50_us {
            let [floor, echo, sum] = [p50, echo, p50 + echo].map(time);
            lines.push(("target", format!("floor + echo = {floor} + {echo} = {sum} for one client's write")));
        }

        if let Some(text) = self.about_flush(stack) {
            lines.push(("flush", text));
        }
        if let Some(text) = self.about_files(best) {
            lines.push(("files", text));
        }

        if let Some(&Metrics { p50_us_low: low, p50_us_high: high, .. }) = find(&self.last_cells, best)
            && high > low * QUIET
        {
            let [low, high] = [low, high].map(time);
            let text = format!(
                "the floor varied between {low} and {high} across rounds: the machine had other load (load \
                 average before: {})",
                self.load_average
            );
            lines.push(("noise", text));
        }
        lines
    }

    fn about_auto(&self, ratios: &[(Cell, Ratio)]) -> String {
        if self.auto == self.floor.mode {
            return "auto picks the same".to_owned();
        }
        let Some((_, ratio)) = ratios.iter().find(|(cell, _)| cell.mode() == self.auto) else {
            return format!("auto picks {}", self.auto);
        };

        let interval = ratio.interval.map_or(String::new(), |(low, high)| format!(", {low:.2} to {high:.2}"));
        let same = if ratio.is_slower() { "" } else { ", which is not significantly different from the best" };
        format!("auto picks {} (x{:.2}{interval}){same}", self.auto, ratio.ratio)
    }

    fn about_flush(&self, stack: &StorageStack) -> Option<String> {
        let flush = self.flush_p50_us?;
        if self.flush_is_free {
            let why = if self.why_volatile.is_some() {
                " (here: not durable)"
            } else if stack.has_volatile_cache() == Some(false) {
                " (the device reports no volatile cache)"
            } else {
                ""
            };
            return Some(format!(
                "a flush costs nothing: the device has power-loss protection, or writes are not durable{why}"
            ));
        }

        let fua = if stack.has_fua() { "; the device has FUA: a direct dsync write needs no flush" } else { "" };
        match self.sync_us() {
            Some(sync) if flush < FREE_US => Some(format!(
                "the sync of a file without new data is skipped here; syncing a direct write costs {}{fua}",
                time(sync)
            )),
            _ => Some(format!("a flush takes {}{fua}", time(flush))),
        }
    }

    /// How much a prepared file helps in the best mode.
    fn about_files(&self, best: Cell) -> Option<String> {
        let cell = |state| Cell { state, ..best };
        let to = |state| ratio(&self.cells, cell(state), cell(State::Grow));
        let prealloc = to(State::Prealloc)?;
        let zeroed = to(State::Zeroed)?;

        let fallocate = if prealloc < 0.95 { "fallocate" } else { "fallocate (does not help)" };
        Some(format!("compared with a growing file: {fallocate} x{prealloc:.2}, zero-filled x{zeroed:.2}"))
    }
}

fn ratio(measured: &[CellReport], cell: Cell, to: Cell) -> Option<f64> {
    Some(find(measured, cell)?.p50_us / find(measured, to)?.p50_us)
}

/// A percentile with its unit, or `n/a` if there were too few commits for it.
fn us(percentile: Option<f64>) -> String {
    percentile.map_or("n/a".to_owned(), time)
}

#[cfg(test)]
mod tests {
    use super::super::cells;
    use super::super::metrics::Floor;
    use super::super::metrics::tests::{floor, measured};
    use super::*;
    use corral_engine::disk::block::BlockDevice;
    use corral_engine::disk::{LogIo, LogSync};

    /// The engine and the echo take as long as the flush.
    fn report(durable_us: f64, write_us: f64, flush_us: f64) -> ProbeReport {
        let all = [
            measured(LogIo::UringDirect, LogSync::Dsync, State::Zeroed, durable_us, 27.0),
            measured(LogIo::Pwrite, LogSync::Fdatasync, State::Grow, 200.0, 40.0),
            measured(LogIo::UringDirect, LogSync::Dsync, State::Grow, 190.0, 40.0),
            measured(LogIo::UringDirect, LogSync::Dsync, State::Prealloc, 228.0, 40.0),
        ];
        ProbeReport {
            cells: cells(&all),
            last_cells: cells(&all),
            floor: Floor { paced_p50_us: Some(durable_us), ..floor(durable_us) },
            write_p50_us: Some(write_us),
            flush_p50_us: Some(flush_us),
            engine_p50_us: Some(flush_us),
            engine_p99_us: Some(2.0 * flush_us),
            echo_p50_us: Some(flush_us),
            auto: "uring-direct/dsync".into(),
            load_average: "1.50".into(),
            ..ProbeReport::default()
        }
    }

    fn text(report: ProbeReport, ratios: &[(Cell, Ratio)], device: Option<BlockDevice>) -> String {
        let best = one_at_a_time(LogIo::UringDirect, LogSync::Dsync, FLOOR_BYTES);
        let stack = StorageStack::read("/nonexistent".as_ref(), None, device);
        report.concluded(best, ratios, &stack).verdict.join("\n") + "\n"
    }

    #[test]
    fn mode_floor_and_target_are_named() {
        let text = text(report(100.0, 50.0, 52.0), &[], None);
        for part in [
            "best mode: log.io=uring-direct log.sync=dsync, zeroed file; auto picks the same\n",
            "floor: 4 KiB: median 100 µs, p99 200 µs; 0.50 x pwrite/fdatasync on a growing file\n",
            "paced: median 100 µs with a pause before each write, as between one client's requests (x1.00)\n",
            "engine: a commit of the server's log: median 52 µs (x0.52), p99 104 µs\n",
            "target: floor + echo = 100 µs + 52 µs = 152 µs",
            "flush: a flush takes 52 µs\n",
            "files: compared with a growing file: fallocate (does not help) x1.20, zero-filled x0.53\n",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
        assert!(!text.contains("noise"), "{text}");
        assert!(!text.contains("VOLATILE"), "{text}");
    }

    #[test]
    fn a_free_flush_is_distinguished_from_a_skipped_one() {
        let free = "a flush costs nothing: the device has power-loss protection, or writes are not durable";
        let device = BlockDevice { write_cache: Some("write through".into()), ..BlockDevice::default() };
        let text = |report| text(report, &[], Some(device.clone()));
        let plp = report(21.0, 20.0, 1.0);
        assert!(text(plp.clone()).contains(&format!("{free} (the device reports")));
        let skipped = text(report(400.0, 20.0, 1.0));
        assert!(!skipped.contains(free), "{skipped}");
        assert!(skipped.contains("costs 380 µs"), "{skipped}");
        let memory = text(ProbeReport { why_volatile: Some("tmpfs is in memory".into()), ..plp });
        assert!(memory.starts_with("VOLATILE"), "{memory}");
        assert!(memory.contains(&format!("{free} (here: not durable)")), "{memory}");
    }

    #[test]
    fn noise_and_a_slower_auto_mode_are_reported() {
        let mut report = ProbeReport { auto: "pwrite/fdatasync".into(), ..report(100.0, 50.0, 52.0) };
        report.last_cells[0].metrics.p50_us_high = 300.0;
        let device = BlockDevice { fua: Some(true), ..BlockDevice::default() };
        let auto = one_at_a_time(LogIo::Pwrite, LogSync::Fdatasync, FLOOR_BYTES);
        let verdict_for =
            |interval| text(report.clone(), &[(auto, Ratio { ratio: 1.5, interval })], Some(device.clone()));
        assert!(verdict_for(Some((0.9, 1.8))).contains("(x1.50, 0.90 to 1.80), which is not significantly different"));
        let text = verdict_for(Some((1.2, 1.8)));
        for part in [
            "auto picks pwrite/fdatasync (x1.50, 1.20 to 1.80)\n",
            "between 90 µs and 300 µs",
            "load average before: 1.50",
            "the device has FUA",
        ] {
            assert!(text.contains(part), "{part} is not in\n{text}");
        }
    }
}
