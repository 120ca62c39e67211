//! What the load generator is asked to do, by the options of `load` or by another command.

use crate::cli::command_line::without_secret;
use crate::results::load::Parameters;
use corral_measure::load::worker::OpenLoop;
use corral_measure::load::workload::{Mix, Shape, Workload};
use corral_measure::messages::value_name;
use std::path::PathBuf;
use std::time::Duration;

/// A load, with all defaults filled in.
#[derive(Clone, Debug)]
pub(crate) struct LoadPlan {
    pub shape: Shape,
    pub connections: usize,
    pub outstanding: usize,
    pub open_loop: Option<OpenLoop>,
    pub warmup: Duration,
    pub duration: Duration,
    pub interval: Duration,
    pub session_timeout: Duration,
    pub threads: Option<usize>,
    pub root: String,
    pub reuse: bool,
    pub keep: bool,
    /// The servers are polled after each interval.
    pub events: bool,
    /// The run checks that no acknowledged write is lost.
    pub checks_writes: bool,
    pub hlog: Option<PathBuf>,
    pub server_pids: Vec<u32>,
    pub server_settings: Vec<String>,
    /// For the command that removes leftovers.
    pub client_configuration: Option<PathBuf>,
}

impl LoadPlan {
    /// The same load as an open loop, with enough requests in flight for twice this latency.
    pub(crate) fn at_rate(self, open_loop: OpenLoop, latency: Duration) -> LoadPlan {
        let needed = 2.0 * open_loop.rate * latency.as_secs_f64() / self.connections as f64;
        LoadPlan { open_loop: Some(open_loop), outstanding: needed.clamp(64.0, 100_000.0) as usize, ..self }
    }

    pub(crate) fn parameters(&self, workload: &Workload) -> Parameters {
        let arrivals = self.open_loop.map(|open_loop| value_name(open_loop.arrivals));
        let is_replay = self.shape.recording.is_some();

        Parameters {
            operations: self.shape.mix.description(),
            workload: if is_replay { "replay".to_owned() } else { self.shape.mix.name() },
            read_ratio: (self.shape.mix == Mix::Mixed).then_some(self.shape.read_ratio),
            rate: self.open_loop.map(|open_loop| open_loop.rate),
            arrivals: if is_replay { None } else { arrivals },
            connections: self.connections,
            outstanding: self.outstanding,
            value_size: self.shape.values.to_string(),
            incompressible_values: true,
            tree: self.shape.tree,
            keys: workload.keys(),
            distribution: value_name(self.shape.key_choice),
            multi_size: (self.shape.mix == Mix::Multi).then_some(self.shape.multi_size),
            warmup_s: self.warmup.as_secs_f64(),
            duration_s: self.duration.as_secs_f64(),
            interval_s: self.interval.as_secs_f64(),
            session_timeout_ms: self.session_timeout.as_millis() as u64,
            seed: if is_replay { None } else { Some(self.shape.seed) },
            root: workload.root().to_owned(),
            server_settings: self.server_settings.iter().map(|setting| without_secret(setting)).collect(),
            replay: self.shape.recording.as_ref().map(|recording| recording.facts.clone()),
        }
    }
}
