//! The progress of a run on standard error: a line that is redrawn on a terminal. In a file or a pipe, a long load
//! prints a line for each interval, and any other long phase one now and then.
//!
//! **Not here**: measuring. The line shows the newest complete interval.

use crate::numbers::{rate, short, time};
use corral_measure::load::intervals::{IntervalSample, Window};
use corral_measure::messages::print_stderr;
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::{self, IsTerminal};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// Without a terminal, a load prints no lines unless it takes longer than this, and other phases print one this often.
const LONG_MS: u64 = 5_000;

/// Prints a line now and then, for a run without a terminal.
#[derive(Debug)]
pub(crate) struct PeriodicLines {
    start: Instant,
    /// When the last line was printed, in ms since the start.
    printed_at: AtomicU64,
}

impl PeriodicLines {
    /// `None` on a terminal.
    #[expect(clippy::disallowed_methods, reason = "a line says when it was written")]
    pub(crate) fn start() -> Option<PeriodicLines> {
        (!io::stderr().is_terminal()).then(|| PeriodicLines { start: Instant::now(), printed_at: AtomicU64::new(0) })
    }

    pub(crate) fn print_if_due(&self, state: impl FnOnce() -> String) {
        let now_ms = self.start.elapsed().as_millis() as u64;
        if now_ms >= self.printed_at.load(Relaxed) + LONG_MS {
            self.printed_at.store(now_ms, Relaxed);
            print_stderr(&format!("after {} s, {}", now_ms / 1_000, state()));
        }
    }
}

#[derive(Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    /// `None` on a terminal, and if the progress is hidden.
    lines: Option<PeriodicLines>,
}

impl Progress {
    /// Without a line, for a run that is part of another benchmark.
    pub(crate) fn hidden() -> Progress {
        Progress { bar: ProgressBar::hidden(), lines: None }
    }

    /// For a run of its own.
    pub(crate) fn start() -> Progress {
        match PeriodicLines::start() {
            None => Progress::styled(ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr())),
            lines => Progress { bar: ProgressBar::hidden(), lines },
        }
    }

    /// With a line below those of another benchmark.
    pub(crate) fn below(screen: &MultiProgress) -> Progress {
        Progress::styled(screen.add(ProgressBar::no_length()))
    }

    fn styled(bar: ProgressBar) -> Progress {
        let style = ProgressStyle::with_template("{prefix:>8} [{bar:24}] {wide_msg}").expect("a valid template");
        Progress { bar: bar.with_style(style.progress_chars("=> ")), lines: None }
    }

    /// Restarts the bar for a phase with this number of steps.
    pub(crate) fn expect(&self, steps: usize) {
        self.bar.set_length(steps as u64);
        self.bar.set_position(0);
    }

    /// Shows a phase, and returns the function that takes the number of its finished steps and of all.
    pub(crate) fn steps(&self, phase: &'static str, what: String) -> impl Fn(usize, usize) {
        self.phase(phase, what);
        |done, all| {
            self.bar.set_length(all as u64);
            self.bar.set_position(done as u64);
            self.print_if_due();
        }
    }

    pub(crate) fn expect_more(&self, steps: usize) {
        self.bar.inc_length(steps as u64);
    }

    pub(crate) fn advance(&self, what: String) {
        self.bar.inc(1);
        self.phase("probe", what);
        self.print_if_due();
    }

    fn print_if_due(&self) {
        let Some(lines) = &self.lines else { return };
        lines.print_if_due(|| {
            let percent = 100 * self.bar.position() / self.bar.length().unwrap_or(0).max(1);
            format!("{percent} % done: {}", self.bar.message())
        });
    }

    /// Shows a phase before or after the load.
    pub(crate) fn phase(&self, phase: &'static str, what: String) {
        self.bar.set_prefix(phase);
        self.bar.set_message(what);
        self.bar.tick();
    }

    /// Starts the bar for a load in this window.
    pub(crate) fn takes(&self, window: Window) {
        self.expect(((window.end - window.begin) / 1_000_000) as usize);
        self.phase("load", String::new());
    }

    /// Moves the bar to this time since the start of the load.
    pub(crate) fn at(&self, ns: u64) {
        self.bar.set_position(ns / 1_000_000);
    }

    pub(crate) fn show(&self, sample: &IntervalSample) {
        self.bar.set_prefix(if sample.at_s < 0.0 { "warm-up" } else { "load" });

        let ops = sample.ops_per_s.map_or("n/a".to_owned(), short);
        let [median, p99, max] =
            [sample.p50_us, sample.p99_us, sample.max_us].map(|us| us.map_or("n/a".to_owned(), time));
        let line = format!("{ops:>9}/s  median {median:>7}  p99 {p99:>7}  max {max:>7}  {} errors", sample.errors);

        if self.lines.is_some() && self.bar.length() > Some(LONG_MS) {
            let when = if sample.at_s < 0.0 { "warm-up".to_owned() } else { format!("{} s", rate(sample.at_s)) };
            print_stderr(&format!("{when:>8} {line}"));
        }
        self.bar.set_message(line);
    }

    pub(crate) fn print_above(&self, line: &str) {
        self.bar.suspend(|| print_stderr(line));
    }

    pub(crate) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}
