//! `corral-tool sim`: the command line of the simulator ([`corral_sim`]).
//!
//! A violated property is a panic. This module reports it with the end of the journal and the command that reproduces
//! it, and exits with 1. `minimize` searches for fewer faults that give the same failure.

mod minimize;

use crate::failure::Failure;
use clap::Args;
use corral_sim::*;
use coverage::Coverage;
use indicatif::{ProgressBar, ProgressStyle};
use plan::{Plan, Size};
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};

/// Without a terminal, a line is printed after each so many runs.
const PROGRESS_RUNS: u64 = 100;

/// Options of `corral-tool sim`.
#[derive(Clone, Debug, Args)]
pub struct Options {
    /// First seed to run; from 1000000000 on, clients also use the extensions of ClickHouse Keeper
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of seeds to run, counting up from the first
    #[arg(long, default_value_t = 1)]
    pub seeds: u64,
    /// Number of voting servers [default: drawn from the seed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub servers: Option<u64>,
    /// Number of observers [default: drawn from the seed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(0..=9))]
    pub observers: Option<u64>,
    /// Number of clients [default: drawn from the seed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100))]
    pub clients: Option<u64>,
    /// Number of steps with faults; after them, the faults end and all servers must recover
    #[arg(long, default_value_t = DEFAULT_STEPS)]
    pub steps: u64,
    /// Faults to apply: `all`, `none`, or their numbers, separated by commas
    #[arg(long, default_value = "all", value_parser = faults)]
    pub faults: Faults,
    /// Use the default timeouts of a server (tickTime=2000, initLimit=10, syncLimit=5) instead of short ones
    #[arg(long, conflicts_with = "enumerate")]
    pub production_timeouts: bool,
    /// Number of threads that run seeds [default: one per processor]
    #[arg(long)]
    pub threads: Option<usize>,
    /// Print one line for every event
    #[arg(long)]
    pub trace: bool,
    /// Find a smaller set of faults that makes the seed fail in the same way
    #[arg(long)]
    pub minimize: bool,
    /// Print the number of hits of every coverage probe
    #[arg(long)]
    pub probes: bool,
    /// Instead of random faults, try every crash of three servers at every step of each kind of synchronization
    #[arg(long, conflicts_with_all = ["seeds", "servers", "observers", "clients", "steps", "faults", "minimize"])]
    pub enumerate: bool,
    /// Run only the case with this number
    #[arg(long, requires = "enumerate")]
    pub case: Option<u64>,
}

/// The numbers of the faults to apply; `None` means all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults(pub Option<Vec<usize>>);

fn faults(text: &str) -> Result<Faults, String> {
    match text {
        "all" => Ok(Faults(None)),
        "none" => Ok(Faults(Some(Vec::new()))),
        text => {
            let numbers: Result<Vec<usize>, _> = text.split(',').map(str::parse).collect();
            numbers
                .map(|numbers| Faults(Some(numbers)))
                .map_err(|_| "write all, none, or numbers as in 3,7,9".to_owned())
        }
    }
}

impl Options {
    /// The plan of a seed, with the selected faults.
    pub fn plan(&self, seed: u64) -> Plan {
        let drawn = Size::draw(seed, self.steps);
        let size = Size {
            servers: self.servers.map_or(drawn.servers, |servers| servers as usize),
            observers: self.observers.map_or(drawn.observers, |observers| observers as usize),
            clients: self.clients.map_or(drawn.clients, |clients| clients as usize),
            ..drawn
        };

        let plan = Plan::new(seed, size);
        let plan = if self.production_timeouts { plan.with_production_timeouts() } else { plan };
        match &self.faults {
            Faults(Some(numbers)) => plan.with_only(numbers),
            Faults(None) => plan,
        }
    }

    /// The arguments that select a seed and the size of its run.
    fn arguments(&self, seed: u64) -> String {
        let Size { servers, observers, clients, steps } = self.plan(seed).size;
        let timeouts = if self.production_timeouts { " --production-timeouts" } else { "" };
        format!(
            "--seed {seed} --servers {servers} --observers {observers} --clients {clients} --steps {steps}{timeouts}"
        )
    }
}

/// Number of journal lines that the report of a failure shows without `--trace`.
const JOURNAL_TAIL_LINES: usize = 40;

/// Runs the seeds. A seed that fails ends the process.
pub fn run(options: &Options, out: &mut impl Write) -> Result<(), Failure> {
    if options.minimize && options.seeds > 1 {
        return Err(Failure::Usage("--minimize works on one seed; leave out --seeds".to_owned()));
    }
    if options.minimize {
        return minimize::run(options, out);
    }

    let scratch = Scratch::new()
        .map_err(|error| Failure::Failed(format!("cannot create a directory for the simulated disks: {error}")))?;
    let style = ProgressStyle::with_template("{bar:30} {pos} of {len} runs, {eta} left").expect("a valid template");
    let bar = ProgressBar::new(0).with_style(style);
    report_panics(options, bar.clone());

    let cases = if options.enumerate { enumeration::cases(options.seed, scratch.path()) } else { Vec::new() };
    let numbers = match options.case {
        Some(case) if case >= cases.len() as u64 => {
            return Err(Failure::Usage(format!("the cases are numbered from 0 to {}", cases.len() - 1)));
        }
        Some(case) => case..case + 1,
        None if options.enumerate => 0..cases.len() as u64,
        None => options.seed..options.seed.saturating_add(options.seeds),
    };
    let run_one = |number: u64, keeps_journal: bool| {
        CURRENT.set(Some(number));
        if options.enumerate {
            cases[number as usize].run(scratch.path(), keeps_journal)
        } else {
            simulate(options.plan(number), scratch.path(), keeps_journal)
        }
    };

    let noun = if options.enumerate { "case" } else { "seed" };
    let coverage = if numbers.end - numbers.start == 1 {
        let counts = run_one(numbers.start, true);
        if options.trace {
            for line in journal::take() {
                writeln!(out, "{line}")?;
            }
        }
        writeln!(out, "{noun} {}: {}", numbers.start, format_counts(&counts))?;
        Coverage::take()
    } else {
        bar.set_length(numbers.end - numbers.start);
        let threads = options.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        let (counts, coverage) = in_parallel(numbers.clone(), threads, |number| {
            let counts = run_one(number, false);
            bar.inc(1);
            if bar.is_hidden() && (number - numbers.start + 1).is_multiple_of(PROGRESS_RUNS) {
                eprintln!("corral-tool: {} of {} runs are done", bar.position(), numbers.end - numbers.start);
            }
            counts
        });
        bar.finish_and_clear();

        writeln!(out, "{noun}s {} to {}: {}", numbers.start, numbers.end.saturating_sub(1), format_counts(&counts))?;
        // The cases are not meant to reach every probe.
        if !options.enumerate {
            print_unreached(&coverage, out)?;
        }
        coverage
    };

    if options.probes {
        for (name, hits) in coverage.hits() {
            writeln!(out, "{hits:>10} {name}")?;
        }
    }
    Ok(())
}

fn print_unreached(coverage: &Coverage, out: &mut impl Write) -> std::io::Result<()> {
    let unreached = coverage.unreached();
    if unreached.is_empty() {
        writeln!(out, "all {} probes were reached", coverage.hits().count())
    } else {
        writeln!(out, "probes that no seed has reached: {}", unreached.join(", "))
    }
}

fn format_counts(counts: &Counts) -> String {
    let Counts {
        steps,
        commits,
        epochs,
        changes,
        answers,
        process_crashes,
        aimed_crashes,
        truncations,
        snapshots,
        log_ranges,
        lost_histories,
        corrupted_files,
        repairs,
        faults,
        ..
    } = counts;
    let time = counts.time.as_secs_f64();
    let commit_gap = counts.longest_commit_gap.as_secs_f64();
    let election = counts.longest_election.as_secs_f64();
    let recovery = counts.longest_time_until_all_serve.as_secs_f64();

    format!(
        "{steps} steps, {time:.1} s of simulated time, {commits} commits in {epochs} epochs (longest gap \
         {commit_gap:.1} s), {changes} reconfigurations, {answers} replies; \
         {faults} faults, {process_crashes} crashes, {aimed_crashes} aimed crashes, \
         {lost_histories} histories lost, {corrupted_files} files corrupted while in use ({repairs} repaired), \
         {truncations} truncations, {snapshots} snapshots and {log_ranges} logs sent; after the last fault a leader \
         within {election:.2} s, all members within {recovery:.2} s; nothing violated"
    )
}

thread_local! {
    /// The seed or the case that this thread runs.
    static CURRENT: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// The words before the step number in the report of a failure. `minimize` looks for them.
const FAILS: &str = "fails at step";

/// Installs a panic hook that prints a report and ends the process. Release builds abort on a panic, so
/// nothing after the hook could report it.
fn report_panics(options: &Options, bar: ProgressBar) {
    let options = options.clone();
    let reporting = Mutex::new(());
    std::panic::set_hook(Box::new(move |panic| {
        // The first panic ends the process while it holds this lock. Later panics of other threads are not
        // reported.
        let _guard = reporting.lock();
        bar.finish_and_clear();
        print_failure(&options, panic);

        if let Some(dir) = SCRATCH.get() {
            let _ = fs::remove_dir_all(dir);
        }
        std::process::exit(1);
    }));
}

/// Prints the journal of the current thread's run, the panic, and how to reproduce it.
fn print_failure(options: &Options, panic: &std::panic::PanicHookInfo<'_>) {
    let lines = journal::take();
    let from = if options.trace { 0 } else { lines.len().saturating_sub(JOURNAL_TAIL_LINES) };
    for line in &lines[from..] {
        println!("{line}");
    }

    let message = panic.payload_as_str().unwrap_or("a panic without a message");
    let location =
        panic.location().map_or(String::new(), |location| format!(" ({}:{})", location.file(), location.line()));
    let (run, arguments) = match CURRENT.get() {
        Some(case) if options.enumerate => {
            let arguments = format!("--enumerate --seed {} --case {case} --trace", options.seed);
            (format!("case {case}"), options.case.is_none().then_some(arguments))
        }
        Some(seed) => (format!("seed {seed}"), (options.seeds > 1).then(|| options.arguments(seed) + " --minimize")),
        None => ("a run without a crash".to_owned(), None),
    };

    eprintln!("corral-tool: {run} {FAILS} {}: {message}{location}", journal::current_step());
    if let Some(arguments) = arguments {
        eprintln!("corral-tool: reproduce it with: corral-tool sim {arguments}");
    }
}

/// The directory of the disks, which the panic hook deletes.
static SCRATCH: OnceLock<PathBuf> = OnceLock::new();

/// The directory of the simulated disks: in memory if `/dev/shm` exists. Directories that killed processes
/// left behind are deleted first.
///
/// A directory in use is locked. The process id does not tell: containers may share the place, and have the same ids.
struct Scratch {
    path: PathBuf,
    /// Holds the lock.
    _dir: File,
}

impl Scratch {
    fn new() -> std::io::Result<Scratch> {
        let shm = Path::new("/dev/shm");
        Scratch::new_in(&if shm.is_dir() { shm.to_owned() } else { std::env::temp_dir() })
    }

    fn new_in(parent: &Path) -> std::io::Result<Scratch> {
        const NAME: &str = "corral-simulation-";
        for entry in fs::read_dir(parent)?.flatten() {
            let is_scratch = entry.file_name().as_bytes().starts_with(NAME.as_bytes());
            if is_scratch && File::open(entry.path()).is_ok_and(|dir| dir.try_lock().is_ok()) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }

        for number in 0u64.. {
            let path = parent.join(format!("{NAME}{number}"));
            match fs::create_dir(&path) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                made => made?,
            }

            // Another process may delete it before it is locked.
            if let Ok(dir) = File::open(&path)
                && dir.lock().is_ok()
                && path.exists()
            {
                let _ = SCRATCH.set(path.clone());
                return Ok(Scratch { path, _dir: dir });
            }
        }
        unreachable!("the loop has no end")
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a simulator in a container deleted the directories of those outside.
    #[test]
    fn only_directories_that_nobody_uses_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let used = Scratch::new_in(parent.path()).unwrap();
        let other = Scratch::new_in(parent.path()).unwrap();
        assert!(used.path().is_dir());
        assert!(other.path().is_dir());
        // As after a killed process: the lock is gone, and the directory is not.
        let left = parent.path().join("corral-simulation-left");
        fs::create_dir(&left).unwrap();
        let last = Scratch::new_in(parent.path()).unwrap();
        assert!(!left.exists());
        assert!(used.path().is_dir());
        assert!(other.path().is_dir());
        assert!(last.path().is_dir());
    }
}
