//! Reduces the repetitions of each cell to summary statistics, and finds the best mode.
//!
//! **Invariants**: every repeat has the same weight. Percentiles are missing if there were too few commits. Modes are
//! compared only if they were measured in the same rounds, and no mode is preferred. Times are in µs.
//!
//! **Not here**: measuring, formatting.

use corral_engine::disk::{LogIo, LogSync};
use corral_measure::probe::distribution::Distribution;
use corral_measure::probe::plan::{Cell, FINALISTS, FLOOR_BYTES, one_at_a_time};
use corral_measure::probe::sample::Sample;
use corral_measure::statistics::latencies::{Latencies, counts};
use corral_measure::statistics::omission::StalledTime;
use corral_measure::statistics::{Candidate, Ranking, Ratio, rank, tenths};
use serde::{Deserialize, Serialize};

/// All repeats of one item, one in each round.
#[derive(Clone, Debug, Default)]
pub(crate) struct Repeats {
    p50s_us: Vec<f64>,
    latencies: Latencies,
    /// The latencies of all repeats in ns, each with its number of commits.
    counts: Vec<(u64, u64)>,
    seconds: f64,
    cpu_us: f64,
}

impl Repeats {
    /// Adds a repeat with at least one commit.
    pub(crate) fn add(&mut self, sample: &Sample) {
        self.p50s_us.push(sample.latencies.value_at_quantile(0.5) as f64 / 1e3);
        self.latencies.add(&sample.latencies);
        self.counts.extend(counts(&sample.latencies));
        self.seconds += sample.seconds;
        self.cpu_us += sample.cpu_us;
    }

    /// The metrics; `None` if there are no repeats.
    pub(crate) fn metrics(&self) -> Option<Metrics> {
        let commits = self.latencies.count;
        if commits == 0 {
            return None;
        }

        Some(Metrics {
            commits,
            p50_us: self.latencies.p50_us(),
            mean_us: Some(self.latencies.mean_us()),
            p90_us: self.latencies.percentile_us(0.9),
            p99_us: self.latencies.percentile_us(0.99),
            max_us: self.latencies.max_us(),
            p50_us_low: tenths(self.p50s_us.iter().copied().fold(f64::INFINITY, f64::min)),
            p50_us_high: tenths(self.p50s_us.iter().copied().fold(0.0, f64::max)),
            commits_per_s: tenths(commits as f64 / self.seconds.max(1e-9)),
            cpu_us_per_commit: tenths(self.cpu_us / commits as f64),
        })
    }

    /// Adds all repeats to `time`. A repeat may consist of one stall, so the fastest one says what is usual.
    pub(crate) fn add_to(&self, time: &mut StalledTime) {
        let usual_us = self.p50s_us.iter().copied().fold(f64::INFINITY, f64::min);
        time.add(self.counts.iter().copied(), (usual_us * 1e3) as u64);
    }

    pub(crate) fn p50s_us(&self) -> Vec<f64> {
        self.p50s_us.iter().copied().map(tenths).collect()
    }

    /// The distribution; `None` if there are no repeats.
    pub(crate) fn distribution(&self) -> Option<Distribution> {
        (self.latencies.count > 0).then(|| Distribution::new(|quantile| self.latencies.percentile_us(quantile)))
    }
}

/// The metrics of one cell over all repeats.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct Metrics {
    pub commits: u64,
    pub p50_us: f64,
    /// Earlier versions have none.
    pub mean_us: Option<f64>,
    pub p90_us: Option<f64>,
    pub p99_us: Option<f64>,
    pub max_us: f64,
    /// The lowest p50 of any repeat.
    pub p50_us_low: f64,
    /// The highest p50 of any repeat.
    pub p50_us_high: f64,
    pub commits_per_s: f64,
    pub cpu_us_per_commit: f64,
}

#[derive(Clone, Debug)]
pub(crate) struct Measured {
    pub cell: Cell,
    pub metrics: Metrics,
}

/// The lowest latency of a durable commit in a directory.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Floor {
    /// The mode, such as `uring-direct/dsync`.
    pub mode: String,
    /// The state of the file ([`corral_measure::probe::plan::State`]).
    pub state: String,
    /// Size of a commit.
    pub bytes: usize,
    pub p50_us: f64,
    /// The 99th percentile of the latency; `None` if there were too few commits.
    pub p99_us: Option<f64>,
    /// The median with a pause before each commit, as between the requests of one client.
    pub paced_p50_us: Option<f64>,
    /// The mean latency. Earlier versions have none.
    pub mean_us: Option<f64>,
    pub rounds_p50_us: Vec<f64>,
}

/// The cells for the final: the mode that a server picks here, and the fastest durable ones of the survey. One of a few
/// results is low by luck, so the survey does not decide more than this.
pub(crate) fn finalists(survey: &[Measured], auto_io: LogIo, auto_sync: LogSync) -> Vec<Cell> {
    let fits = |cell: &Cell| cell.is_durable() && (cell.bytes, cell.depth) == (FLOOR_BYTES, 1);
    let mut fit: Vec<&Measured> = survey.iter().filter(|measured| fits(&measured.cell)).collect();
    fit.sort_by(|a, b| {
        let is_other = |measured: &Measured| measured.cell != one_at_a_time(auto_io, auto_sync, FLOOR_BYTES);
        is_other(a).cmp(&is_other(b)).then(a.metrics.p50_us.total_cmp(&b.metrics.p50_us))
    });
    fit.iter().take(FINALISTS).map(|measured| measured.cell).collect()
}

/// The cell with the lowest latency, and each cell compared with it.
pub(crate) fn best<'a>(cells: &[(Cell, &'a Repeats)]) -> Option<(Cell, Vec<(Cell, Ratio)>)> {
    let candidate = |(_, Repeats { latencies, p50s_us, .. }): &(Cell, &'a Repeats)| Candidate {
        may_win: true,
        time: latencies.p50_us(),
        rounds: p50s_us,
    };
    let Ranking { best, ratios } = rank(&cells.iter().map(candidate).collect::<Vec<_>>())?;
    Some((cells[best].0, cells.iter().map(|(cell, _)| *cell).zip(ratios).collect()))
}

/// A direct write without a sync: the part of the floor that is not the flush. (A buffered write would not reach the
/// disk.)
pub(crate) fn write_only(bytes: usize) -> Cell {
    one_at_a_time(LogIo::UringDirect, LogSync::None, bytes)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use corral_measure::probe::plan::State;
    use corral_measure::statistics::histogram::histogram;

    pub(crate) fn floor(p50_us: f64) -> Floor {
        let mode = "uring-direct/dsync".into();
        Floor {
            mode,
            state: "zeroed".into(),
            bytes: FLOOR_BYTES,
            p50_us,
            p99_us: Some(2.0 * p50_us),
            ..Floor::default()
        }
    }

    pub(crate) fn measured(io: LogIo, sync: LogSync, state: State, p50_us: f64, cpu_us_per_commit: f64) -> Measured {
        let metrics = Metrics {
            commits: 3000,
            p50_us,
            mean_us: Some(p50_us * 1.05),
            p90_us: Some(p50_us * 1.2),
            p99_us: Some(p50_us * 2.0),
            max_us: 4000.0,
            p50_us_low: p50_us * 0.9,
            p50_us_high: p50_us * 1.1,
            commits_per_s: tenths(1e6 / p50_us),
            cpu_us_per_commit,
        };
        Measured { cell: Cell { io, sync, state, bytes: FLOOR_BYTES, depth: 1 }, metrics }
    }

    /// Repeats with these p50s, of `count` commits each.
    fn repeats(p50s_us: &[u64], count: u64) -> Repeats {
        let mut repeats = Repeats::default();
        for p50_us in p50s_us {
            let mut latencies = histogram();
            latencies.record_n(p50_us * 1000, count).unwrap();
            repeats.add(&Sample { latencies, seconds: 0.1, cpu_us: 3000.0 });
        }
        repeats
    }

    #[test]
    fn one_disturbed_repeat_does_not_change_the_median() {
        let metrics = repeats(&[100, 9000, 90], 100).metrics().unwrap();
        assert_eq!((metrics.commits, metrics.p50_us.round(), metrics.max_us.round()), (300, 100.0, 9003.0));
        assert_eq!((metrics.p50_us_low.round(), metrics.p50_us_high.round()), (90.0, 9003.0));
        assert_eq!((metrics.commits_per_s, metrics.cpu_us_per_commit), (1000.0, 30.0));
        assert_eq!((metrics.p90_us.is_some(), metrics.p99_us), (true, None), "three commits above the p99 are too few");
        assert_eq!(Repeats::default().metrics(), None);
    }

    #[test]
    fn the_final_has_the_servers_mode_and_the_fastest_durable_ones() {
        let survey = [
            measured(LogIo::UringDirect, LogSync::None, State::Zeroed, 50.0, 10.0),
            measured(LogIo::Pwrite, LogSync::Fdatasync, State::Zeroed, 99.0, 42.0),
            measured(LogIo::UringDirect, LogSync::Dsync, State::Zeroed, 202.0, 50.0),
            measured(LogIo::UringDirect, LogSync::Dsync, State::Recycled, 98.0, 20.0),
            measured(LogIo::Pwrite, LogSync::Fsync, State::Zeroed, 110.0, 40.0),
            measured(LogIo::Pwrite, LogSync::Dsync, State::Zeroed, 120.0, 40.0),
        ];
        let picked = finalists(&survey, LogIo::UringDirect, LogSync::Dsync);
        assert_eq!(picked, [2, 3, 1].map(|at| survey[at].cell));
        assert_eq!(write_only(FLOOR_BYTES), survey[0].cell);
    }

    #[test]
    fn the_fastest_is_the_best_and_no_mode_is_preferred() {
        let cell = |io, sync| one_at_a_time(io, sync, FLOOR_BYTES);
        let default = cell(LogIo::UringDirect, LogSync::Dsync);
        let other = cell(LogIo::Pwrite, LogSync::Fsync);
        let slower = repeats(&[102; 8], 9);
        let faster = repeats(&[100; 8], 9);
        let (best, ratios) = best(&[(default, &slower), (other, &faster)]).unwrap();
        assert_eq!(best, other);
        assert!(ratios[0].1.is_slower(), "{ratios:?}");
        assert!(!ratios[1].1.is_slower(), "{ratios:?}");
    }
}
