//! The options of `corral-bench disks`, and the plan that they define.
//!
//! **Invariant**: a server knows every setting of the plan's cells.
//!
//! **Not here**: whether a directory or a mode works. The run tries it, and reports the result.

use super::ensemble::EnsembleOptions;
use crate::cli::arguments::{parse_count, parse_duration, parse_setting, parse_value_size};
use crate::commands::load::options::{DEEP_KEYS, DEEP_VALUE_SIZE};
use crate::results::disks::headroom::Objective;
use crate::results::disks::noise::Noise;
use crate::results::disks::plan::{Axes, Configuration, Plan, Scenario, Server};
use crate::results::disks::sampling::Sampling;
use crate::results::judge::rule::Criterion;
use corral_measure::load::intensity::Load;
use corral_measure::load::workload::Mix;
use corral_measure::load::workload::layout::{KEYS_MAX, Layout};
use corral_measure::messages::value_name;
use corral_measure::statistics::once;
use corral_server::config;
use corral_server::os::{host_defaults, usable_cpus};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What is compared unless the options say something else.
const LOG_IO: [&str; 3] = ["uring-direct", "uring-buffered", "pwrite"];
const LOG_SYNC: [&str; 2] = ["dsync", "fdatasync"];
const AUTO: [&str; 1] = ["auto"];
const LOADS: [Load; 2] =
    [Load::Closed { connections: 1, outstanding: 1 }, Load::Closed { connections: 16, outstanding: 64 }];
/// From this number of cores on, the default loads include one with [`CONNECTIONS_PER_CORE`] connections for each core.
const MANY_CORES: usize = 8;
const CONNECTIONS_PER_CORE: usize = 8;
/// That load has at most this many connections, which fits into the usual limit of 1,024 open files.
const CONNECTIONS_MAX: usize = 256;
/// Keeps the disk busy all the time, and each write waits for it.
const STEADY_LOAD: Load = Load::Closed { connections: 10, outstanding: 1 };
const STEADY: Duration = Duration::from_secs(30 * 60);

/// The default bounds on the duration of a load. Ten rounds then yield a p99.9 up to 6 ms per write, and a p99 up to 60
/// ms.
const SAMPLING: Sampling = Sampling { min: Duration::from_millis(400), max: Duration::from_secs(6) };

/// More measurements than this in a round are probably a typo.
const MEASUREMENTS_MAX: usize = 1000;

/// Compares disk configurations: runs a server for each combination, and puts each under the same load
#[derive(Clone, Debug, clap::Args)]
#[command(
    args_override_self = true,
    after_help = "With several directories, this command finds the best disk. With one or none, it finds the \
                  best I/O mode for the log, in a few minutes. The first load is measured first, so after \
                  about 20 seconds on a fast disk you can press Ctrl-C and still get a result.\n\n\
                  Values may be comma-separated lists. Each combination of directories, --log-io, --log-sync and \
                  -o values is one configuration. Every round measures every configuration with a new server \
                  process. The servers use temporary directories inside those that you name, and these are removed \
                  afterwards.\n\n\
                  Configurations are compared within rounds. If several are equally fast, one of them is named the \
                  sole winner by chance in at most 5 % of runs.\n\n\
                  Exit codes: 0 if at least one configuration was measured, 1 if none was or a host was lost, 2 for \
                  invalid options. With --p99: 0 if a configuration passes, 1 if all fail, and otherwise 3. The \
                  report lists every configuration that could not be measured, with the reason."
)]
pub(crate) struct DisksOptions {
    /// Directories to compare. With several, the server selects the I/O mode for each [default: the current directory]
    #[arg(value_name = "DIR")]
    pub dirs: Vec<PathBuf>,

    /// Log directory; may be repeated. Unlike with DIR, each one is measured in every I/O mode, except with --ensemble
    #[arg(long, value_name = "DIR")]
    pub log_dir: Vec<PathBuf>,

    /// Directory for snapshots; may be repeated [default: the directory of the log]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Vec<PathBuf>,

    /// How the log is written: uring-direct (io_uring, bypassing the page cache), uring-buffered (io_uring, buffered),
    /// pwrite (ordinary system calls, buffered unless dsync), or auto [default: the first three; auto with several
    /// DIRs, --steady or --ensemble]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub log_io: Vec<String>,

    /// How writes are made durable: dsync (a write returns only once it is durable), fdatasync or fsync (a sync call
    /// follows each write), none, or auto [default: dsync,fdatasync; auto with several DIRs, --steady or --ensemble]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub log_sync: Vec<String>,

    /// Any other server setting, with one or more values; may be repeated
    #[arg(short = 'o', long = "option", value_name = "KEY=LIST", value_parser = parse_setting)]
    pub settings: Vec<String>,

    /// Another server to compare with: apache=DIR is Apache ZooKeeper with the jars in DIR, ensemble=DIR,DIR,DIR is an
    /// ensemble of three servers with these directories; may be repeated
    #[arg(long = "peer", value_name = "NAME=DIR")]
    pub peers: Vec<Server>,

    /// Loads: connections x requests in flight on each, such as 16x64, or writes per second, such as 5000/s
    /// [default: 1x1,16x64, and with 8 or more cores also Nx64, where N is 8 per core and at most 256; with --steady
    /// 10x1]
    #[arg(long = "load", value_name = "LIST", value_delimiter = ',')]
    pub loads: Vec<Load>,

    /// The objective: a limit for the p99 latency at the rate of the first --load. Each configuration passes, fails or
    /// is undecided, and gets the highest rate at which it meets the limit
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub p99: Option<Duration>,

    /// Operations: set, multi or production, as in `corral-bench load`. The results of the production mix cover its
    /// multis; its reads are background load
    #[arg(long, value_enum, default_value = "set", hide_possible_values = true)]
    pub workload: Mix,

    /// Shape of the tree: flat (the loads write to 1000 hot keys beside --nodes), or deep (they use all --nodes of a
    /// tree that resembles ClickHouse's) [default: flat; deep for the production workload]
    // It must precede the options whose defaults depend on it.
    #[arg(
        long,
        value_enum,
        default_value = "flat",
        default_value_if("workload", "production", "deep"),
        hide_default_value = true,
        hide_possible_values = true
    )]
    pub tree: Layout,

    /// Number of nodes to create before the first load [default: 0; 1000000 on the deep tree]
    #[arg(
        long,
        value_name = "LIST",
        value_delimiter = ',',
        default_value = "0",
        default_value_if("tree", "deep", DEEP_KEYS),
        hide_default_value = true
    )]
    pub nodes: Vec<usize>,

    /// Background disk activity: none; writer (writes and syncs on the log disk), or writer=50MB/s; filler (repeatedly
    /// fills the log disk until 1 GiB is free); snapshots (continuous snapshots; requires --nodes). Without a value:
    /// none,writer
    #[arg(long, value_name = "LIST", value_delimiter = ',', num_args = 0..=1, default_value = "none",
        default_missing_value = "none,writer")]
    pub noise: Vec<Noise>,

    /// Run each configuration once under sustained load for this long, and report when and why it slowed down, for
    /// example because of exhausted burst credits, a full cache or flash garbage collection. Without a value: 30m
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "30m", value_parser = parse_steady,
        conflicts_with_all = ["rounds", "duration", "max_duration"])]
    pub steady: Option<Steady>,

    /// The metric by which configurations are ranked: p99, mean or median. The metrics after it in this list break
    /// ties. The p99 and the mean count stalls by their duration, whereas the median ignores them. With many writes in
    /// flight, the throughput takes the place of the median
    #[arg(long, value_enum, value_name = "METRIC", default_value = "p99", hide_possible_values = true)]
    pub rank_by: Criterion,

    /// Read options from this TOML file. Its keys are the long names of these options, and server settings. Each
    /// [[configuration]] has a name and a dir, and may have shell commands for its setup and its teardown
    #[arg(long, value_name = "FILE")]
    pub matrix: Option<PathBuf>,

    /// Those of the matrix file.
    #[arg(skip)]
    pub configurations: Vec<Configuration>,

    /// Number of rounds; each round measures everything once. More rounds detect smaller differences
    #[arg(long, value_name = "N", default_value = "10", value_parser = parse_count::<1000>)]
    pub rounds: usize,

    /// Duration of each load in each round. A p99 requires 1,000 writes across all rounds, and a p99.9 requires 10,000
    /// [default: 400ms; up to 4s for the first load with few configurations or --p99; extended up to --max-duration]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub duration: Option<Duration>,

    /// Extend each load until it has 1,000 writes in the round, but at most to this duration [default: 6s; no extension
    /// with --duration]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub max_duration: Option<Duration>,

    /// Duration of the warm-up before each load
    #[arg(long, value_name = "TIME", default_value = "50ms", value_parser = parse_duration)]
    pub warmup: Duration,

    /// Value size in bytes [default: 100; 47 on the deep tree]
    #[arg(long, value_name = "BYTES", default_value = "100", default_value_if("tree", "deep", DEEP_VALUE_SIZE),
        hide_default_value = true, value_parser = parse_value_size)]
    pub value_size: usize,

    /// Seed for the order of the measurements and for the written data. It is shown in the report [default: random]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,

    /// Print the full report instead of a summary. The HTML report and the JSON are always complete
    #[arg(short, long)]
    pub verbose: bool,

    /// Also write the report to this file as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,

    /// Write the HTML report to this file [default: a new file in the current directory]
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,

    /// Do not write an HTML report
    #[arg(long, conflicts_with = "html")]
    pub no_html: bool,

    #[command(flatten)]
    pub ensemble: EnsembleOptions,
}

/// What follows `--steady`: a time, or already the first directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Steady {
    Time(Duration),
    Dir(PathBuf),
}

fn parse_steady(text: &str) -> Result<Steady, String> {
    match parse_duration(text) {
        Ok(time) if time.is_zero() => Err("--steady needs a longer duration, such as 10m".to_owned()),
        Ok(time) => Ok(Steady::Time(time)),
        Err(_) if text.contains('/') || Path::new(text).is_dir() => Ok(Steady::Dir(text.into())),
        Err(why) => Err(why),
    }
}

impl DisksOptions {
    /// The same options, with those that `--steady` stands for.
    pub(crate) fn resolved(&self) -> DisksOptions {
        let time = match &self.steady {
            None => return self.clone(),
            Some(Steady::Time(time)) => *time,
            Some(Steady::Dir(_)) => STEADY,
        };
        DisksOptions { rounds: 1, duration: Some(time), ..self.clone() }
    }

    /// How long each load runs in each round.
    pub(crate) fn sampling(&self) -> Sampling {
        let max = self.max_duration.or(self.duration).unwrap_or(SAMPLING.max);
        Sampling { min: self.duration.unwrap_or(SAMPLING.min.min(max)), max }
    }

    pub(crate) fn plan(&self) -> Result<Plan, String> {
        self.check()?;
        let cells = self.axes()?.cells();
        self.ensemble.check(&cells)?;
        let scenarios = self.scenarios()?;
        let loads = once(self.loads());

        let count = cells.len() * scenarios.len() * loads.len();
        if count > MEASUREMENTS_MAX {
            return Err(format!("{count} combinations are too many; at most {MEASUREMENTS_MAX} are allowed"));
        }
        for cell in &cells {
            config::load(None, &cell.settings(), &host_defaults()).map_err(|error| error.to_string())?;
        }

        let mut samplings = vec![self.resolved().sampling(); loads.len()];
        if self.duration.is_none() && !loads[0].compares_throughput() {
            // A verdict on the objective needs the same time for each cell, however many there are.
            samplings[0] =
                samplings[0].for_main_load(if self.p99.is_some() { 1 } else { cells.len() * scenarios.len() });
        }

        let objective = match (self.p99, loads[0]) {
            (None, _) => None,
            (Some(Duration::ZERO), _) => return Err("--p99 must be greater than 0".into()),
            (Some(p99), Load::Open(rate_per_s)) => Some(Objective { rate_per_s, p99_us: p99.as_secs_f64() * 1e6 }),
            _ => return Err("--p99 needs a rate as the first load, such as --load 5000/s".into()),
        };
        Ok(Plan { cells, scenarios, loads, samplings, is_steady: self.steady.is_some(), objective })
    }

    fn check(&self) -> Result<(), String> {
        let Sampling { min, max } = self.sampling();
        if min.is_zero() {
            let option = if self.duration.is_some() { "--duration" } else { "--max-duration" };
            return Err(format!("{option} must be greater than 0"));
        }
        if max < min {
            return Err("--max-duration must not be shorter than --duration".into());
        }

        if !matches!(self.workload, Mix::Set | Mix::Multi | Mix::Production) {
            return Err(format!(
                "--workload {} is not available here: use set, multi or production",
                value_name(self.workload)
            ));
        }
        if self.workload == Mix::Production && self.tree != Layout::Deep {
            return Err("--workload production requires --tree deep".into());
        }
        if self.tree == Layout::Deep && !self.nodes.iter().all(|nodes| (1..=KEYS_MAX).contains(nodes)) {
            return Err(format!("--nodes must be from 1 to {KEYS_MAX} on the deep tree"));
        }
        Ok(())
    }

    fn axes(&self) -> Result<Axes, String> {
        let mut dirs = self.dirs.clone();
        if let Some(Steady::Dir(dir)) = &self.steady {
            dirs.insert(0, dir.clone());
        }

        // Whoever names several directories asks which one is better, and not how to write there.
        let configurations = self.configurations.clone();
        let is_one_dir = dirs.len() < 2 && configurations.is_empty();
        let compares_modes = is_one_dir && self.steady.is_none() && self.ensemble.hosts.is_empty();
        let settings = self.setting_axes(compares_modes)?;

        let mut log_dirs = [dirs, self.log_dir.clone()].concat();
        if log_dirs.is_empty() && self.data_dir.is_empty() && configurations.is_empty() {
            log_dirs.push(".".into());
        }
        Ok(Axes { log_dirs, configurations, data_dirs: self.data_dir.clone(), settings, peers: self.peers.clone() })
    }

    /// Each server setting with the values to compare.
    fn setting_axes(&self, compares_modes: bool) -> Result<Vec<(String, Vec<String>)>, String> {
        let modes = |given: &[String], all: &[&str]| -> Vec<String> {
            match given {
                [] if compares_modes => all.iter().map(|mode| (*mode).to_owned()).collect(),
                [] => AUTO.map(str::to_owned).into(),
                given => given.iter().map(|value| value.trim().to_owned()).collect(),
            }
        };
        let mut settings: Vec<(String, Vec<String>)> = vec![
            ("log.io".to_owned(), modes(&self.log_io, &LOG_IO)),
            ("log.sync".to_owned(), modes(&self.log_sync, &LOG_SYNC)),
        ];

        for setting in &self.settings {
            let (key, values) = setting.split_once('=').expect("the parser has looked");
            let key = key.trim();
            let option = match key {
                "dataDir" => Some("--data-dir"),
                "dataLogDir" => Some("--log-dir"),
                "log.io" => Some("--log-io"),
                "log.sync" => Some("--log-sync"),
                _ => None,
            };
            if let Some(option) = option {
                return Err(format!("set {key} with {option}"));
            }

            let values = values.split(',').map(|value| value.trim().to_owned());
            match settings.iter_mut().find(|(known, _)| known == key) {
                Some((_, more)) => more.extend(values),
                None => settings.push((key.to_owned(), values.collect())),
            }
        }
        Ok(settings)
    }

    fn scenarios(&self) -> Result<Vec<Scenario>, String> {
        let mut scenarios = Vec::new();
        for &nodes in &self.nodes {
            scenarios.extend(self.noise.iter().map(|&noise| Scenario { nodes, noise }));
        }

        if scenarios.contains(&Scenario { nodes: 0, noise: Noise::Snapshots }) {
            return Err("--noise snapshots needs a populated tree: add --nodes 100000".into());
        }
        Ok(once(scenarios))
    }

    fn loads(&self) -> Vec<Load> {
        match self.loads.as_slice() {
            [] if self.steady.is_some() => vec![STEADY_LOAD],
            [] => default_loads(usable_cpus()),
            loads => loads.to_vec(),
        }
    }
}

fn default_loads(cores: usize) -> Vec<Load> {
    let mut loads = LOADS.to_vec();
    if cores >= MANY_CORES {
        let connections = (cores * CONNECTIONS_PER_CORE).min(CONNECTIONS_MAX);
        loads.push(Load::Closed { connections, outstanding: 64 });
    }
    loads
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::arguments::parse_options;

    fn options(arguments: &str) -> Result<DisksOptions, String> {
        parse_options(arguments).map_err(|error| error.to_string())
    }

    fn plan(arguments: &str) -> Result<Plan, String> {
        options(arguments)?.plan()
    }

    #[test]
    fn cells_are_all_combinations_of_the_options() {
        let default = plan("").unwrap();
        assert_eq!((default.cells.len(), default.scenarios.len(), default.loads), (6, 1, default_loads(usable_cpus())));
        assert_eq!(plan("--workload production").unwrap().scenarios[0].nodes, 1_000_000);
        let many = "--log-io pwrite --log-sync dsync,none -o log.pipelineDepth=1,2 -o snapCount=9000";
        assert_eq!(plan(many).unwrap().cells.len(), 4);
        assert_eq!(plan("--nodes 10,1000 --noise --load 1x1").unwrap().scenarios.len(), 4);
        assert_eq!(plan("--nodes 10 --noise snapshots").unwrap().scenarios[0].noise, Noise::Snapshots);
    }

    #[test]
    fn invalid_options_are_refused() {
        let has_cores = usable_cpus() > 1;
        assert_eq!(plan("-o replica.ownCore=true").is_ok(), has_cores, "it needs a second core");
        for (arguments, words) in [
            ("--log-io paper", "paper"),
            ("-o log.pipelineDpth=1", "log.pipelineDepth"),
            ("-o log.sync=none", "--log-sync"),
            ("--duration 0", "--duration"),
            ("--max-duration 0", "--max-duration"),
            ("--duration 2s --max-duration 1s", "--max-duration"),
            ("--noise snapshots", "--nodes"),
            ("--p99 5ms", "--load 5000/s"),
            ("--ensemble a,b /log", "3 to 7 different hosts"),
            ("--ensemble a,b,a /log", "3 to 7 different hosts"),
            ("--ensemble a,b,c", "absolute"),
            ("--ensemble a,b,c /log --peer apache=lib", "absolute"),
            ("--ensemble a,b,c /log --peer ensemble=/log", "--peer ensemble="),
            ("--ensemble a,b,c /log --ssh-timeout 0", "--ssh-timeout"),
            ("--workload get", "set, multi or production"),
            ("--workload production --tree flat", "--tree deep"),
            ("--tree deep --nodes 0", "--nodes"),
        ] {
            let why = plan(arguments).unwrap_err();
            assert!(why.contains(words), "{why}");
            assert!(why.lines().count() == 1, "{why}");
        }
        assert!(plan("--load many").is_err());
    }

    #[test]
    fn an_explicit_duration_is_not_extended() {
        let millis = |arguments: &str| {
            let sampling = options(arguments).unwrap().sampling();
            (sampling.min.as_millis(), sampling.max.as_millis())
        };
        assert_eq!([millis(""), millis("--rounds 3")], [(400, 6_000); 2]);
        assert_eq!([millis("--duration 100ms"), millis("--max-duration 100ms")], [(100, 100); 2]);
        let first = |arguments: &str| plan(arguments).unwrap().samplings[0].min.as_millis();
        assert_eq!(
            [first(""), first("/a /b"), first("/a /b --duration 1s"), first("--steady 1s")],
            [400, 4_000, 1_000, 1_000]
        );
        assert_eq!(millis("--duration 1s --max-duration 1m"), (1_000, 60_000));
    }

    #[test]
    fn a_host_with_many_cores_gets_a_load_that_uses_them() {
        let names = |cores| default_loads(cores).iter().map(Load::to_string).collect::<Vec<_>>().join(",");
        assert_eq!(
            [7, 8, 16, 192].map(names),
            ["1x1,16x64", "1x1,16x64,64x64", "1x1,16x64,128x64", "1x1,16x64,256x64"]
        );
    }

    #[test]
    fn directories_without_a_name_are_the_question() {
        let cells = |arguments: &str| {
            let cells = plan(arguments).unwrap().cells;
            cells.iter().map(|cell| format!("{} in {}", cell.mode(), cell.log_dir.display())).collect::<Vec<_>>()
        };
        assert_eq!(cells("/a /b"), ["auto/auto in /a", "auto/auto in /b"]);
        assert_eq!(cells("/a").len(), 6, "the best way to write there");
        assert_eq!(cells("--log-dir /a --log-dir /b").len(), 12, "every mode in each");
        assert_eq!(cells("/a /b --log-io pwrite"), ["pwrite/auto in /a", "pwrite/auto in /b"]);
    }

    #[test]
    fn a_steady_run_measures_each_directory_once() {
        let of = |arguments: &str| {
            let options = options(arguments).unwrap();
            let plan = options.plan().unwrap();
            let resolved = options.resolved();
            let dirs = plan.cells.iter().map(|cell| cell.log_dir.display().to_string()).collect::<Vec<_>>();
            let load = plan.loads.iter().map(Load::to_string).collect::<Vec<_>>().join(",");
            assert!(plan.is_steady, "{resolved:?}");
            assert!(resolved.rounds == 1, "{resolved:?}");
            (dirs.join(","), load, resolved.sampling().max.as_secs())
        };
        assert_eq!(of("--steady"), (".".into(), "10x1".into(), 1_800));
        assert_eq!(of("/a --steady 10m --load 1x1"), ("/a".into(), "1x1".into(), 600));
        assert_eq!(of("--steady /a /b"), ("/a,/b".into(), "10x1".into(), 1_800));
        for wrong in ["--steady 0", "--steady soon", "--steady --rounds 3"] {
            let why = plan(wrong).unwrap_err();
            assert!(why.contains("--steady"), "{why}");
        }
    }
}
