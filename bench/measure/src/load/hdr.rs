//! Latencies in the file formats of HdrHistogram, for its usual tools: `--hgrm` and `--hlog`.
//!
//! **Not here**: recording ([`super::measure`]).

#![expect(clippy::disallowed_methods, reason = "an interval log has the time of day")]

use super::intervals::{Interval, Window};
use crate::messages::cannot_write;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriter, IntervalLogWriterBuilder};
use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const MS: f64 = 1e6;
/// Lines for each halving of the distance to 100 %, as HdrHistogram's own tools have.
const LINES_PER_HALF: u32 = 5;

/// The percentiles of `histogram` as text, with values in ms.
pub fn percentiles(histogram: &Histogram<u64>) -> String {
    let mut out = format!("{:>12} {:>14} {:>10} {:>14}\n\n", "Value", "Percentile", "TotalCount", "1/(1-Percentile)");
    let mut count = 0;
    for step in histogram.iter_quantiles(LINES_PER_HALF) {
        count += step.count_since_last_iteration();
        let value = step.value_iterated_to() as f64 / MS;
        let quantile = step.quantile_iterated_to();
        write!(out, "{value:>12.3} {quantile:.12} {count:>10}").expect("a string grows");
        if quantile < 1.0 {
            write!(out, " {:>14.2}", 1.0 / (1.0 - quantile)).expect("a string grows");
        }
        out.push('\n');
    }

    let mean = histogram.mean() / MS;
    let deviation = histogram.stdev() / MS;
    let max = histogram.max() as f64 / MS;
    writeln!(out, "#[Mean    = {mean:>12.3}, StdDeviation   = {deviation:>12.3}]").expect("a string grows");
    writeln!(out, "#[Max     = {max:>12.3}, Total count    = {:>12}]", histogram.len()).expect("a string grows");
    out
}

pub struct LogFile {
    name: PathBuf,
    file: File,
    serializer: V2DeflateSerializer,
}

impl LogFile {
    pub fn create(name: &Path) -> Result<LogFile, String> {
        let file = File::create(name).map_err(|error| cannot_write(name, &error))?;
        Ok(LogFile { name: name.to_owned(), file, serializer: V2DeflateSerializer::new() })
    }

    /// Writes the head of the log. `now` is the time on the clock of the run.
    pub fn begin(&mut self, window: Window, now: u64) -> Result<IntervalLog<'_>, String> {
        let start = SystemTime::now() + Duration::from_nanos(window.from.saturating_sub(now));
        let writer = IntervalLogWriterBuilder::new()
            .add_comment("[Logged with corral-bench]")
            .with_start_time(start)
            .with_base_time(start)
            .with_max_value_divisor(MS)
            .begin_log_with(&mut self.file, &mut self.serializer)
            .map_err(|error| cannot_write(&self.name, &error))?;
        Ok(IntervalLog { name: &self.name, writer, window })
    }
}

/// An interval log. Its histograms are in ns, and their maxima stand beside them in ms.
pub struct IntervalLog<'a> {
    name: &'a Path,
    writer: IntervalLogWriter<'a, 'a, File, V2DeflateSerializer>,
    window: Window,
}

impl IntervalLog<'_> {
    pub fn write(&mut self, interval: &Interval) -> Result<(), String> {
        let start = Duration::from_nanos(interval.from - self.window.from);
        let length = Duration::from_nanos(interval.end - interval.from);
        let written = self.writer.write_histogram(&interval.latencies, start, length, None);
        written.map_err(|error| cannot_write(self.name, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::histogram::histogram;

    #[test]
    fn percentiles_have_the_columns_that_plotters_read() {
        let mut latencies = histogram();
        for n in 1..=1_000 {
            latencies.record(n * 10_000).unwrap();
        }
        let text = percentiles(&latencies);
        let rows: Vec<Vec<&str>> =
            text.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0], ["Value", "Percentile", "TotalCount", "1/(1-Percentile)"]);
        assert!(rows.iter().any(|row| row == &["5.001", "0.500000000000", "500", "2.00"]), "{text}");
        let last = rows.last().unwrap();
        assert_eq!((last.len(), last[1], last[2]), (3, "1.000000000000", "1000"));
    }
}
