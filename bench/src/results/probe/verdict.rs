//! Summarizes the results of a probe in a few lines: the best mode, the floor, and the cost of a flush.
//!
//! **Invariants**: no I/O. A line appears only if its values were measured.
//!
//! **Not here**: the table ([`crate::report`]).

use super::metrics::{Floor, Measured, Metrics, find, write_only};
use super::write_size::{CAUSE, LargerWrite};
use crate::numbers::time;
use corral_engine::disk::stack::StorageStack;
use corral_measure::probe::plan::{Cell, FLOOR_BYTES, MAIN, State, one_at_a_time, size_name};
use corral_measure::statistics::Ratio;

/// Limit in µs. A faster flush did not wait for a write.
const FREE_US: f64 = 5.0;
/// If the highest repeat is more than this factor above the lowest, something else used the machine.
pub(crate) const QUIET: f64 = 1.5;

#[derive(Debug)]
pub(crate) struct Facts<'a> {
    /// All cells.
    pub survey: &'a [Measured],
    /// The cells of the final.
    pub last: &'a [Measured],
    pub best: &'a Measured,
    pub floor: Floor,
    /// The fastest cells, each compared with the best one.
    pub ratios: &'a [(Cell, Ratio)],
    pub engine: Option<&'a Metrics>,
    pub flush: Option<&'a Metrics>,
    pub echo: Option<&'a Metrics>,
    pub larger_write: Option<LargerWrite>,
    pub stack: &'a StorageStack,
    pub why_volatile: Option<&'a str>,
    /// The mode that a server picks here by default.
    pub auto: &'a str,
    /// Load average of the machine before the run.
    pub load_average: &'a str,
}

impl Facts<'_> {
    /// True if making a write durable costs nothing. Some file systems skip the sync of a file without new
    /// data. So the latency of a durable write must also be close to that of a write without a sync.
    pub(crate) fn flush_is_free(&self) -> bool {
        self.flush.is_some_and(|flush| flush.p50_us < FREE_US) && self.sync_us().is_none()
    }

    /// The cost of the sync of a direct write in µs, if it was measured and is more than noise.
    fn sync_us(&self) -> Option<f64> {
        let (io, sync) = MAIN[0];
        let durable = find(self.last, one_at_a_time(io, sync, FLOOR_BYTES))?;
        let write = write_only(self.last, FLOOR_BYTES)?;
        let sync_us = durable.p50_us - write.p50_us;
        let noise_us = FREE_US.max(write.p50_us / 2.0);
        (sync_us > noise_us).then_some(sync_us)
    }

    /// The lines, each with its name.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let Facts { best, floor, .. } = self;
        let mut lines = Vec::new();
        if let Some(why) = self.why_volatile {
            let text =
                format!("{why}: a power loss deletes synced data, so THESE RESULTS DO NOT DESCRIBE A DURABLE DISK");
            lines.push(("VOLATILE", text));
        }

        let Cell { io, sync, state, .. } = best.cell;
        lines.push(("best mode", format!("log.io={io} log.sync={sync}, {} file; {}", state.name(), self.about_auto())));

        let ratio = ratio(self.last, best.cell, Cell::baseline(floor.bytes));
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
        if let Some(Metrics { p50_us, p99_us, .. }) = self.engine {
            let ratio = p50_us / p50;
            let text =
                format!("a commit of the server's log: median {} (x{ratio:.2}), p99 {}", time(*p50_us), us(*p99_us));
            lines.push(("engine", text));
        }
        if let Some(echo) = self.echo {
            let [floor, echo, sum] = [p50, echo.p50_us, p50 + echo.p50_us].map(time);
            lines.push(("target", format!("floor + echo = {floor} + {echo} = {sum} for one client's write")));
        }

        if let Some(text) = self.about_flush() {
            lines.push(("flush", text));
        }
        if let Some(text) = self.about_files() {
            lines.push(("files", text));
        }

        let Metrics { p50_us_low: low, p50_us_high: high, .. } = best.metrics;
        if high > low * QUIET {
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

    fn about_auto(&self) -> String {
        if self.auto == self.floor.mode {
            return "auto picks the same".to_owned();
        }
        let Some((_, ratio)) = self.ratios.iter().find(|(cell, _)| cell.mode() == self.auto) else {
            return format!("auto picks {}", self.auto);
        };

        let interval = ratio.interval.map_or(String::new(), |(low, high)| format!(", {low:.2} to {high:.2}"));
        let same = if ratio.is_slower() { "" } else { ", which is not significantly different from the best" };
        format!("auto picks {} (x{:.2}{interval}){same}", self.auto, ratio.ratio)
    }

    fn about_flush(&self) -> Option<String> {
        let flush = self.flush?.p50_us;
        if self.flush_is_free() {
            let why = if self.why_volatile.is_some() {
                " (here: not durable)"
            } else if self.stack.has_volatile_cache() == Some(false) {
                " (the device reports no volatile cache)"
            } else {
                ""
            };
            return Some(format!(
                "a flush costs nothing: the device has power-loss protection, or writes are not durable{why}"
            ));
        }

        let fua = if self.stack.has_fua() { "; the device has FUA: a direct dsync write needs no flush" } else { "" };
        match self.sync_us() {
            Some(sync) if flush < FREE_US => Some(format!(
                "the sync of a file without new data is skipped here; syncing a direct write costs {}{fua}",
                time(sync)
            )),
            _ => Some(format!("a flush takes {}{fua}", time(flush))),
        }
    }

    /// How much a prepared file helps in the best mode.
    fn about_files(&self) -> Option<String> {
        let cell = |state| Cell { state, ..self.best.cell };
        let to = |state| ratio(self.survey, cell(state), cell(State::Grow));
        let prealloc = to(State::Prealloc)?;
        let zeroed = to(State::Zeroed)?;

        let fallocate = if prealloc < 0.95 { "fallocate" } else { "fallocate (does not help)" };
        Some(format!("compared with a growing file: {fallocate} x{prealloc:.2}, zero-filled x{zeroed:.2}"))
    }
}

fn ratio(measured: &[Measured], cell: Cell, to: Cell) -> Option<f64> {
    Some(find(measured, cell)?.p50_us / find(measured, to)?.p50_us)
}

/// A percentile with its unit, or `n/a` if there were too few commits for it.
fn us(percentile: Option<f64>) -> String {
    percentile.map_or("n/a".to_owned(), time)
}

#[cfg(test)]
mod tests {
    use super::super::metrics::tests::{measured, metrics};
    use super::*;
    use corral_engine::disk::block::BlockDevice;
    use corral_engine::disk::{LogIo, LogSync};

    fn cells(durable: f64, write: f64) -> Vec<Measured> {
        vec![
            measured(LogIo::UringDirect, LogSync::Dsync, State::Zeroed, durable, 27.0),
            measured(LogIo::UringDirect, LogSync::None, State::Zeroed, write, 20.0),
            measured(LogIo::Pwrite, LogSync::Fdatasync, State::Grow, 200.0, 40.0),
            measured(LogIo::UringDirect, LogSync::Dsync, State::Grow, 190.0, 40.0),
            measured(LogIo::UringDirect, LogSync::Dsync, State::Prealloc, 228.0, 40.0),
        ]
    }

    fn stack_of(device: BlockDevice) -> StorageStack {
        StorageStack::read("/nonexistent".as_ref(), None, Some(device))
    }

    fn facts<'a>(measured: &'a [Measured], flush: &'a Metrics, stack: &'a StorageStack) -> Facts<'a> {
        let auto = "uring-direct/dsync";
        let load_average = "1.50";
        let best = &measured[0];
        let why_volatile = None;
        let flush = Some(flush);

        let Measured { cell, metrics: Metrics { p50_us, p99_us, .. } } = best;
        let floor = Floor {
            mode: cell.mode(),
            state: cell.state.name().to_owned(),
            bytes: cell.bytes,
            p50_us: *p50_us,
            p99_us: *p99_us,
            paced_p50_us: Some(*p50_us),
            mean_us: Some(*p50_us),
            rounds_p50_us: vec![],
        };

        let engine = flush;
        let echo = flush;
        let ratios = &[];
        Facts {
            survey: measured,
            last: measured,
            best,
            floor,
            ratios,
            engine,
            flush,
            echo,
            larger_write: None,
            stack,
            why_volatile,
            auto,
            load_average,
        }
    }

    fn text(facts: &Facts<'_>) -> String {
        facts.lines().iter().map(|(name, text)| format!("{name}: {text}\n")).collect()
    }

    #[test]
    fn mode_floor_and_target_are_named() {
        let cells = cells(100.0, 50.0);
        let flush = metrics(52.0, 1.0);
        let device = StorageStack::default();
        let text = text(&facts(&cells, &flush, &device));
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
        let plp = cells(21.0, 20.0);
        let skips = cells(400.0, 20.0);
        let flush = metrics(1.0, 1.0);
        let device = stack_of(BlockDevice { write_cache: Some("write through".into()), ..BlockDevice::default() });
        assert!(text(&facts(&plp, &flush, &device)).contains(&format!("{free} (the device reports")));
        let skipped = text(&facts(&skips, &flush, &device));
        assert!(!skipped.contains(free), "{skipped}");
        assert!(skipped.contains("costs 380 µs"), "{skipped}");
        let memory = Facts { why_volatile: Some("tmpfs is in memory"), ..facts(&plp, &flush, &device) };
        let memory = text(&memory);
        assert!(memory.starts_with("VOLATILE"), "{memory}");
        assert!(memory.contains(&format!("{free} (here: not durable)")), "{memory}");
    }

    #[test]
    fn noise_and_a_slower_auto_mode_are_reported() {
        let mut cells = cells(100.0, 50.0);
        let flush = metrics(52.0, 1.0);
        cells[0].metrics.p50_us_high = 300.0;
        let device = stack_of(BlockDevice { fua: Some(true), ..BlockDevice::default() });
        let auto = one_at_a_time(LogIo::Pwrite, LogSync::Fdatasync, FLOOR_BYTES);
        let ratio = |interval| [(auto, Ratio { ratio: 1.5, interval: Some(interval) })];
        let verdict_for = |ratios: &[(Cell, Ratio)]| {
            text(&Facts { auto: "pwrite/fdatasync", ratios, ..facts(&cells, &flush, &device) })
        };
        let text = verdict_for(&ratio((1.2, 1.8)));
        assert!(
            verdict_for(&ratio((0.9, 1.8))).contains("(x1.50, 0.90 to 1.80), which is not significantly different")
        );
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
