//! Collects the time series of a run on the main thread: it monitors the load threads and passes on each interval's
//! results.
//!
//! **Not here**: the counters of the whole load ([`corral_measure::load::measure`]).

use crate::cli::progress::Progress;
use crate::commands::load::events::EventFinder;
use corral_measure::load::client::Clock;
use corral_measure::load::hdr::IntervalLog;
use corral_measure::load::intervals::{Interval, IntervalSample, Merger, Window};
use corral_measure::load::result;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// How long the main thread waits at most before it checks for an interrupt.
const POLL_INTERVAL_NS: u64 = 50_000_000;

pub(crate) struct TimeSeriesCollector<'a> {
    pub clock: Clock,
    pub window: Window,
    pub stop: &'a AtomicBool,
    pub interrupted_at: Arc<AtomicU64>,
    pub intervals: Receiver<Interval>,
    pub merger: Merger,
    pub interval_samples: Vec<IntervalSample>,
    /// The texts of the same intervals, for other workers.
    pub texts: Option<Vec<String>>,
    pub events: Option<EventFinder>,
    pub log: Option<IntervalLog<'a>>,
    /// Why the log could not be written to its end.
    pub log_error: Option<String>,
    pub progress: &'a Progress,
}

impl TimeSeriesCollector<'_> {
    /// Takes the intervals that the threads report until `until`, or until an interrupt.
    pub(crate) fn follow(&mut self, until: u64) {
        loop {
            let now = self.clock.now();
            if now >= until || self.stop.load(Relaxed) {
                return;
            }
            self.progress.at(now.saturating_sub(self.window.begin));
            match self.intervals.recv_timeout(Duration::from_nanos((until - now).min(POLL_INTERVAL_NS))) {
                Ok(interval) => self.take(interval),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn take(&mut self, interval: Interval) {
        if let Some(whole) = self.merger.add(interval) {
            self.record(&whole);
        }
    }

    fn record(&mut self, interval: &Interval) {
        let end = self.window.end.min(self.interrupted_at.load(Relaxed));
        let sample = IntervalSample::of(interval, &Window { end, ..self.window });
        self.progress.show(&sample);
        if let Some(events) = &mut self.events {
            let end_s = (interval.end as f64 - self.window.from as f64) / 1e9;
            events.poll(end_s);
        }

        // After the window, only intervals in which its last replies came are of interest.
        let is_reported = interval.from >= self.window.from && (interval.from < end || !interval.latencies.is_empty());
        if !is_reported {
            return;
        }

        self.interval_samples.push(sample);
        if let Some(texts) = &mut self.texts {
            texts.push(result::interval(interval, &self.window));
        }
        if let Some(log) = &mut self.log
            && let Err(why) = log.write(interval)
        {
            self.log = None;
            self.log_error = Some(why);
        }
    }

    pub(crate) fn finish(&mut self) {
        while let Ok(interval) = self.intervals.recv() {
            self.take(interval);
        }
        for interval in self.merger.rest() {
            self.record(&interval);
        }
    }
}
