//! Collects the properties of a machine that determine commit latency, and reports the problematic ones as findings.
//!
//! ```text
//! root ─┬─ cpu, cgroup, system, network ── machine_findings ─┐
//!       └─ storage ── device ───────────── storage_findings ─┴─ finding
//!
//! cpu_usage        how busy its CPUs are
//! idle, origin     what it does while something is measured
//! hardware, raid   the state of a disk after a measurement, and the latency of each RAID member during it
//! quota            whether a cgroup has throttled a measurement
//! placement        the NUMA node on which a server of the benchmark runs
//! scratch, volume  temporary directories, and the free space that a run leaves to live_servers
//! messages         the facts on which messages between hosts depend, which another host may learn
//! ```
//!
//! **Invariants**: collecting never fails. What cannot be found out is left empty.
//!
//! **Not here**: measuring ([`crate::commands::doctor`]), the server's own metrics (`load/observe.rs`).

#![expect(clippy::disallowed_methods, reason = "a report carries its date")]

mod cgroup;
pub(crate) mod cpu;
pub(crate) mod cpu_usage;
pub(crate) mod device;
pub(crate) mod finding;
pub(crate) mod format;
pub(crate) mod hardware;
pub(crate) mod live_servers;
mod machine_findings;
mod messages;
mod network;
pub(crate) mod placement;
pub(crate) mod quota;
pub(crate) mod raid;
pub(crate) mod storage;
mod storage_findings;
mod system;
pub(crate) mod volume;
pub(crate) mod zfs;

pub(crate) use messages::NetworkInfo;
pub(crate) use storage_findings::other_io;

use cgroup::Cgroup;
use corral_engine::disk::ring;
use corral_measure::host::origin::other_io::OtherIo;
use corral_measure::host::root::Root;
use corral_measure::messages::print_stderr;
use cpu::Cpu;
use finding::{Finding, Severity};
use network::NetworkCard;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use storage::Storage;
use system::System;

/// The machine and the build of a run. Without them, nobody else can interpret its metrics.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Machine {
    pub kernel: String,
    /// Cores that this process may use.
    pub cores: usize,
    /// Model name of the first core.
    pub cpu_model: String,
    pub memory_mib: u64,
    pub client_version: String,
    /// The commit that it was built from. It ends with `-dirty` if the sources had other changes.
    pub client_commit: Option<String>,
    /// `release` or `debug`. The metrics of a debug build are meaningless.
    pub build_profile: String,
    pub unix_seconds: u64,
    /// What makes commits slow or unsafe in the directories of the run. Empty if its servers run elsewhere.
    pub findings: Vec<Finding>,
    pub host: Host,
}

impl Machine {
    pub(crate) fn inspect() -> Machine {
        let host = Host::inspect();
        Machine {
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            cpu_model: host.cpu.model.clone().unwrap_or_else(|| std::env::consts::ARCH.to_owned()),
            memory_mib: host.system.memory_mib.unwrap_or(0),
            client_version: env!("CARGO_PKG_VERSION").to_owned(),
            client_commit: option_env!("CORRAL_COMMIT").map(str::to_owned),
            build_profile: if cfg!(debug_assertions) { "debug" } else { "release" }.to_owned(),
            unix_seconds: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()),
            findings: Vec::new(),
            host,
        }
    }

    /// Adds the findings for directories in which the run writes logs.
    pub(crate) fn with_logs_in<'a>(self, dirs: impl IntoIterator<Item = &'a Path>) -> Machine {
        self.with_logs_on(&Vec::from_iter(dirs.into_iter().map(Storage::inspect)))
    }

    /// The same for directories that are already inspected.
    pub(crate) fn with_logs_on<'a>(self, logs: impl IntoIterator<Item = &'a Storage>) -> Machine {
        let mut findings = logs.into_iter().flat_map(|log| self.host.findings(log, None)).collect();
        finding::sort(&mut findings);
        Machine { findings, ..self }
    }

    /// Adds a finding for each disk that other programs used during the run.
    pub(crate) fn with_other_io(mut self, found: impl IntoIterator<Item = OtherIo>) -> Machine {
        self.findings.extend(found.into_iter().map(|io| other_io(&io)));
        finding::sort(&mut self.findings);
        self
    }

    /// What else used the disks of the run, so that they may be faster than measured.
    pub(crate) fn disk_contention(&self) -> Vec<String> {
        let found = self.findings.iter().filter(|finding| matches!(finding.id.as_str(), "other-io" | "lazy-init"));
        found.map(|finding| finding.what.clone()).collect()
    }

    /// A warning for each finding that endangers data, or may hide such a one. Reports have their own words for a
    /// directory in memory and for ZFS.
    pub(crate) fn data_risks(&self) -> Vec<String> {
        let risks = self.findings.iter().filter(|finding| match finding.id.as_str() {
            "in-memory" => false,
            "uninspected-raid" => true,
            _ => finding.severity == Severity::Loss,
        });
        risks.map(|finding| format!("{}: {}", finding.what, finding.why)).collect()
    }
}

pub(crate) fn warn_if_debug() {
    if cfg!(debug_assertions) {
        print_stderr("WARNING: this is a debug build, so the results are meaningless (use cargo build --release)");
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct Host {
    pub cpu: Cpu,
    pub cgroup: Cgroup,
    pub system: System,
    pub network: Vec<NetworkCard>,
}

impl Host {
    pub(crate) fn inspect() -> Host {
        let root = Root::real();
        Host {
            cpu: Cpu::read(&root),
            cgroup: Cgroup::read(&root),
            system: System::read(&root, ring::supported()),
            network: network::cards(&root),
        }
    }

    /// The findings for a server on this machine that has its log here. `snapshots` is where it has its snapshots,
    /// if that is known.
    pub(crate) fn findings(&self, log: &Storage, snapshots: Option<&Storage>) -> Vec<Finding> {
        let mut found = storage_findings::durability(log);
        found.extend(storage_findings::torn_writes(log));
        found.extend(storage_findings::latency(log, self.cpu.virtual_machine.is_some()));
        if self.system.runs_lazy_init {
            found.extend(storage_findings::lazy_init(log));
        }
        found.extend(machine_findings::of(self, log));
        if let Some(snapshots) = snapshots {
            found.extend(storage_findings::durability(snapshots));
            found.extend(storage_findings::shared(log, snapshots));
        }
        finding::sort(&mut found);
        found
    }

    /// The findings about the load of the machine in the last ten seconds.
    pub(crate) fn load_findings(&self) -> Vec<Finding> {
        machine_findings::load(&self.system)
    }
}

#[cfg(test)]
mod tests;
