//! The progress line of a run. It is shown on a terminal only, and never written to a file or a pipe.
//!
//! **Not here**: measuring. The line shows the newest complete interval.

use crate::numbers::cell;
use corral_measure::load::intervals::{IntervalSample, Window};
use corral_measure::messages::print_stderr;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::{self, IsTerminal};

/// The progress line.
#[derive(Debug)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Without a line, for a run that is part of another benchmark.
    pub(crate) fn hidden() -> Progress {
        Progress(ProgressBar::hidden())
    }

    /// With a line, if stderr is a terminal.
    pub(crate) fn start() -> Progress {
        let target =
            if io::stderr().is_terminal() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        Progress::styled(ProgressBar::with_draw_target(None, target))
    }

    /// With a line below those of another benchmark.
    pub(crate) fn below(screen: &MultiProgress) -> Progress {
        Progress::styled(screen.add(ProgressBar::no_length()))
    }

    fn styled(bar: ProgressBar) -> Progress {
        let style = ProgressStyle::with_template("{prefix:>8} [{bar:24}] {wide_msg}").expect("a valid template");
        Progress(bar.with_style(style.progress_chars("=> ")))
    }

    /// Restarts the bar for a phase with this number of steps.
    pub(crate) fn expect(&self, steps: usize) {
        self.0.set_length(steps as u64);
        self.0.set_position(0);
    }

    /// Shows a phase, and returns the function that takes the number of its finished steps and of all.
    pub(crate) fn steps(&self, phase: &'static str, what: String) -> impl Fn(usize, usize) {
        self.phase(phase, what);
        |done, all| {
            self.0.set_length(all as u64);
            self.0.set_position(done as u64);
        }
    }

    /// Shows a phase before or after the load.
    pub(crate) fn phase(&self, phase: &'static str, what: String) {
        self.0.set_prefix(phase);
        self.0.set_message(what);
        self.0.tick();
    }

    /// Starts the bar for a load in this window.
    pub(crate) fn takes(&self, window: Window) {
        self.expect(((window.end - window.begin) / 1_000_000) as usize);
        self.phase("load", String::new());
    }

    /// Moves the bar to this time since the start of the load.
    pub(crate) fn at(&self, ns: u64) {
        self.0.set_position(ns / 1_000_000);
    }

    /// Shows the metrics of an interval.
    pub(crate) fn show(&self, sample: &IntervalSample) {
        self.0.set_prefix(if sample.at_s < 0.0 { "warm-up" } else { "load" });

        let ops = cell(sample.ops_per_s, 0);
        let p50 = cell(sample.p50_us, 0);
        let p99 = cell(sample.p99_us, 0);
        let max = cell(sample.max_us, 0);
        self.0.set_message(format!(
            "{ops:>9} ops/s  us: p50 {p50:>7}  p99 {p99:>7}  max {max:>7}  {} errors",
            sample.errors
        ));
    }

    /// Prints a line above the bar.
    pub(crate) fn print_above(&self, line: &str) {
        self.0.suspend(|| print_stderr(line));
    }

    /// Removes the line.
    pub(crate) fn clear(&self) {
        self.0.finish_and_clear();
    }
}
