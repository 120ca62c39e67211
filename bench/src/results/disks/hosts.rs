//! What a comparison found on each host of an ensemble, and which of their disks are slow.
//!
//! A quorum hides one slow disk from the clients, so the ranking of the cells cannot reveal it. The floors of the hosts
//! and the members' own device latencies can.
//!
//! **Invariants**: no I/O. Scripts rely on the names in the JSON.

use super::directory::{DirReport, Place};
use super::noise::Noise;
use super::plan::Scenario;
use crate::host::Machine;
use crate::numbers::time;
use crate::results::load::server::Server;
use crate::results::probe::floors::{self, DiskFloor};
use corral_measure::host::origin::Origin;
use corral_measure::load::intensity::Load;
use corral_measure::statistics::{median_of, tally, tenths};
use corral_table::printable;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

/// A disk is slow if its floor is this many times that of the same directory on the fastest host.
const SLOW_RATIO: f64 = 2.0;
/// A few rounds give no confidence interval, or a very wide one. Then each of at least two must show this ratio.
const OBVIOUS_RATIO: f64 = 5.0;

/// A member's log write of this length is a stall, and stalls recur if so many measurements have one.
const STALL_US: f64 = 50_000.0;
const RECURRENCES: usize = 3;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct HostReport {
    /// The host as the user named it.
    pub name: String,
    pub address: IpAddr,
    pub environment: Machine,
    #[serde(rename = "places")]
    pub dir_reports: Vec<DirReport>,
    /// Its member of each cell, in each scenario and under each load.
    pub members: Vec<MemberReport>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct MemberReport {
    /// Index into the report's cells.
    pub cell: usize,
    /// The scenario and the load, as in a table.
    pub nodes: usize,
    pub noise: String,
    pub load: String,
    /// The fraction of the measurements in which it was the leader.
    pub leader_share: f64,
    /// The device latency of a log write with its flush, as the server measured it. ZooKeeper does not report it.
    pub device_p50_us: Option<f64>,
    /// The longest write or flush.
    pub device_max_us: Option<f64>,
    /// The longest write or flush that three measurements have reached. `None` if there were fewer.
    pub device_recurring_max_us: Option<f64>,
    /// What this host was waiting for during the longest stalls that the clients saw.
    pub stall_origins: BTreeMap<Origin, u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct MemberSample {
    host: usize,
    pub(crate) is_leader: bool,
    device: Option<DeviceLatency>,
    /// The origin of each stall, according to this host's counters.
    origins: Vec<Origin>,
}

/// The device latency of a log write with its flush.
#[derive(Clone, Copy, Debug)]
struct DeviceLatency {
    p50_us: f64,
    max_us: f64,
}

impl MemberSample {
    /// `server` is what the member reported about the measurement.
    pub(crate) fn new(host: usize, server: Option<&Server>, origins: Vec<Origin>) -> MemberSample {
        let timings = server.iter().flat_map(|server| &server.timings.other);
        let device = timings
            .filter(|timing| timing.unit == "us" && ["log_write", "log_flush"].contains(&timing.name.as_str()))
            .map(|timing| DeviceLatency { p50_us: timing.p50, max_us: timing.max })
            .reduce(|a, b| DeviceLatency { p50_us: a.p50_us + b.p50_us, max_us: a.max_us.max(b.max_us) });

        let is_leader = server.is_some_and(|server| server.mode.as_deref() == Some("leader"));
        MemberSample { host, is_leader, device, origins }
    }
}

impl HostReport {
    /// Adds the results of this host, which has the index `host`, from the `samples` of all hosts.
    pub(crate) fn add_member<'a>(
        &mut self,
        host: usize,
        cell: usize,
        scenario: Scenario,
        load: Load,
        samples: impl IntoIterator<Item = &'a MemberSample>,
    ) {
        let own: Vec<&MemberSample> = samples.into_iter().filter(|sample| sample.host == host).collect();
        if own.is_empty() {
            return;
        }

        let mut maxima: Vec<f64> = own.iter().filter_map(|sample| Some(sample.device?.max_us)).collect();
        maxima.sort_by(|a, b| b.total_cmp(a));

        self.members.push(MemberReport {
            cell,
            nodes: scenario.nodes,
            noise: scenario.noise.to_string(),
            load: load.to_string(),
            leader_share: own.iter().filter(|sample| sample.is_leader).count() as f64 / own.len() as f64,
            device_p50_us: median_of(own.iter().filter_map(|sample| Some(sample.device?.p50_us))).map(tenths),
            device_max_us: maxima.first().copied().map(tenths),
            device_recurring_max_us: maxima.get(RECURRENCES - 1).copied().map(tenths),
            stall_origins: tally(own.iter().flat_map(|sample| &sample.origins)),
        });
    }

    /// One line about the machine, and one about each directory.
    pub(crate) fn lines(&self) -> Vec<String> {
        let Machine { kernel, cores, cpu_model, memory_mib, .. } = &self.environment;
        let memory = *memory_mib as f64 / 1024.0;
        let machine = format!("{}: Linux {kernel}, {cores} x {cpu_model}, {memory:.1} GiB", self.address);
        [machine].into_iter().chain(self.dir_reports.iter().map(DirReport::line)).map(|line| printable(&line)).collect()
    }
}

impl MemberReport {
    /// Its role: `leader`, `follower`, or `both` if the leader changed.
    pub(crate) fn role(&self) -> &'static str {
        match self.leader_share {
            1.0 => "leader",
            0.0 => "follower",
            _ => "both",
        }
    }

    /// The load with its scenario, such as `1x1, 1000 nodes, writer`.
    pub(crate) fn title(&self) -> String {
        let mut parts = vec![self.load.clone()];
        if self.nodes > 0 {
            parts.push(format!("{} nodes", self.nodes));
        }
        if self.noise != Noise::None.to_string() {
            parts.push(self.noise.clone());
        }
        parts.join(", ")
    }

    /// The origins of the stalls, such as `3 x device, 1 x unknown`.
    pub(crate) fn stalls(&self) -> Option<String> {
        let counts: Vec<String> =
            self.stall_origins.iter().map(|(origin, count)| format!("{count} x {origin}")).collect();
        (!counts.is_empty()).then(|| counts.join(", "))
    }
}

/// The members of all hosts, grouped by cell and load.
pub(crate) fn members(hosts: &[HostReport]) -> Vec<(&HostReport, &MemberReport)> {
    let mut all = Vec::new();
    for host in hosts {
        all.extend(host.members.iter().enumerate().map(|(nth, member)| (nth, host, member)));
    }

    all.sort_by_key(|(nth, ..)| *nth);
    all.into_iter().map(|(_, host, member)| (host, member)).collect()
}

/// For each directory, the report of the host that completes the fastest quorum. It has no echo, because a loopback
/// round trip is no bound for an ensemble.
pub(crate) fn of_quorum(hosts: &[HostReport]) -> Vec<DirReport> {
    let Some(first_host) = hosts.first() else { return Vec::new() };

    let floor_us = |report: &DirReport| report.floor.as_ref().map_or(f64::INFINITY, |floor| floor.p50_us);
    let deciding = |first: &DirReport| {
        let mut all: Vec<&DirReport> = hosts.iter().filter_map(|host| first.place().among(&host.dir_reports)).collect();
        all.sort_by(|a, b| floor_us(a).total_cmp(&floor_us(b)));
        let why_volatile = all.iter().find_map(|report| report.why_volatile.clone());
        DirReport { echo_p50_us: None, why_volatile, ..all[all.len() / 2].clone() }
    };
    first_host.dir_reports.iter().map(deciding).collect()
}

/// One line for each disk that is much slower than the same directory on another host.
pub(crate) fn slow_disks(hosts: &[HostReport]) -> Vec<String> {
    let Some(first_host) = hosts.first() else { return Vec::new() };
    first_host.dir_reports.iter().flat_map(|report| slow_disks_of(hosts, report.place())).collect()
}

/// The highest floor of a directory among the hosts, which determines the latency once other members have failed.
fn slowest_us(hosts: &[HostReport], dir: Place<'_>) -> Option<f64> {
    hosts.iter().filter_map(|host| Some(dir.among(&host.dir_reports)?.floor.as_ref()?.p50_us)).reduce(f64::max)
}

/// One line if `dir` has a slow disk on some host, and all disks of one of the `others` are much faster than that one.
pub(crate) fn avoidable_slow_disk<'a>(
    hosts: &[HostReport],
    dir: Place<'_>,
    others: impl Iterator<Item = Place<'a>>,
) -> Option<String> {
    let best_us = others.filter_map(|other| slowest_us(hosts, other)).reduce(f64::min)?;
    if slowest_us(hosts, dir)? >= best_us * SLOW_RATIO { slow_disks_of(hosts, dir).into_iter().next() } else { None }
}

/// One line for each host on which the disk of `place` is slow.
pub(crate) fn slow_disks_of(hosts: &[HostReport], place: Place<'_>) -> Vec<String> {
    let report_of = |name: &Path| place.among(&hosts.iter().find(|host| name == Path::new(&host.name))?.dir_reports);
    let floor_of = |name: &Path| report_of(name).filter(|report| report.why_volatile.is_none())?.floor.as_ref();
    let names = hosts.iter().map(|host| Path::new(&host.name));
    let disks = floors::compare(&Vec::from_iter(names.filter_map(|name| Some((name, floor_of(name)?)))));
    let Some(fastest) = disks.first() else { return Vec::new() };

    let rounds = |disk: &DiskFloor| floor_of(&disk.dir).into_iter().flat_map(|floor| &floor.rounds_p50_us);
    let is_slow = |disk: &&DiskFloor| {
        let pairs = || rounds(disk).zip(rounds(fastest));
        let is_obvious = pairs().all(|(own, best)| *own >= best * OBVIOUS_RATIO);
        pairs().count() >= 2 && disk.to_fastest.ratio >= SLOW_RATIO && (disk.to_fastest.is_slower() || is_obvious)
    };
    let slow: Vec<&DiskFloor> = disks.iter().filter(is_slow).collect();

    let effect = if slow.len() * 2 < hosts.len() {
        "the quorum can hide this until another member fails"
    } else {
        "every quorum includes a slow disk"
    };
    let line = |disk: &&DiskFloor| {
        let system = report_of(&disk.dir).and_then(|report| report.file_system.as_ref());
        let device = system.map_or(String::new(), |system| format!(" ({})", system.device));
        let [own, best] = [disk.p50_us, fastest.p50_us].map(time);
        printable(&format!(
            "host {} has a slow disk in {place}{device}: a durable append takes {own}, against {best} on {}; {effect}",
            disk.dir.display(),
            fastest.dir.display()
        ))
    };
    slow.iter().map(line).collect()
}

/// The best and the worst host by the latency of its slowest log write, each with that latency in µs.
pub(crate) struct LongestWrites<'a> {
    best_host: &'a str,
    best_us: f64,
    worst_host: &'a str,
    worst_us: f64,
}

impl<'a> LongestWrites<'a> {
    /// `longest_us` selects the members and their metric.
    pub(crate) fn of(hosts: &'a [HostReport], longest_us: impl Fn(&MemberReport) -> Option<f64>) -> Option<Self> {
        let of_host =
            |host: &'a HostReport| Some((&*host.name, host.members.iter().filter_map(&longest_us).reduce(f64::max)?));
        let mut all: Vec<_> = hosts.iter().filter_map(of_host).collect();
        all.sort_by(|a, b| a.1.total_cmp(&b.1));

        let (best_host, best_us) = *all.first()?;
        let (worst_host, worst_us) = *all.last()?;
        Some(LongestWrites { best_host, best_us, worst_host, worst_us })
    }

    /// One line if the log stalls on some hosts only, which a quorum can hide.
    pub(crate) fn stalling_host(&self) -> Option<String> {
        let LongestWrites { best_host, best_us, worst_host, worst_us } = *self;
        let has_stalled = worst_us >= STALL_US.max(best_us * SLOW_RATIO);
        if !has_stalled {
            return None;
        }

        let worst = time(worst_us);
        let best = time(best_us);
        Some(printable(&format!("the log of host {worst_host} stalled for {worst}, against {best} on {best_host}")))
    }

    /// True if all hosts of `other` are much steadier than the worst of these.
    pub(crate) fn is_much_worse_than(&self, other: &Self) -> bool {
        self.worst_us >= other.worst_us * OBVIOUS_RATIO
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::host::storage::Storage;
    use crate::results::probe::metrics::Floor;

    /// A directory whose floor has these rounds.
    pub(crate) fn with_floor(dir: &str, rounds_us: &[f64]) -> DirReport {
        let p50_us = median_of(rounds_us.iter().copied()).unwrap();
        let floor = Floor { p50_us, rounds_p50_us: rounds_us.to_vec(), ..Floor::default() };
        DirReport { floor: Some(floor), ..DirReport::new(dir.as_ref(), Storage::default()) }
    }

    /// Adds a member to each host, with the longest log write of each of its measurements.
    pub(crate) fn add_members(hosts: &mut [HostReport], cell: usize, maxima_us: [[f64; 4]; 3]) {
        for (host, (report, maxima)) in hosts.iter_mut().zip(maxima_us).enumerate() {
            let samples = maxima.map(|us| MemberSample {
                device: Some(DeviceLatency { p50_us: 100.0, max_us: us }),
                ..MemberSample::new(host, None, Vec::new())
            });
            report.add_member(host, cell, Scenario { nodes: 0, noise: Noise::None }, "1x1".parse().unwrap(), &samples);
        }
    }

    pub(crate) fn hosts(floors: [&[f64]; 3]) -> Vec<HostReport> {
        let host = |(at, rounds): (usize, &[f64])| HostReport {
            name: format!("zk{}", at + 1),
            address: [192, 0, 2, at as u8].into(),
            environment: Machine::default(),
            dir_reports: vec![with_floor("/log", rounds)],
            members: Vec::new(),
        };
        floors.into_iter().enumerate().map(host).collect()
    }

    #[test]
    fn a_disk_is_slow_only_if_the_difference_is_large_and_consistent() {
        let fast: &[f64] = &[100.0, 110.0, 90.0];
        let slow: &[f64] = &[900.0, 800.0, 950.0];
        assert!(slow_disks(&hosts([fast, &[150.0, 165.0, 135.0], &[100.0, 900.0, 300.0]])).is_empty());
        assert!(slow_disks(&hosts([&[150.0], &[3400.0], &[310.0]])).is_empty(), "one round proves little");
        let one = hosts([fast, slow, fast]);
        let two = hosts([slow, slow, fast]);
        let lines = slow_disks(&one);
        assert!(lines.len() == 1, "{lines:?}");
        assert!(lines[0].starts_with("host zk2 has a slow disk in /log"), "{lines:?}");
        assert!(lines[0].contains("900 µs, against 100 µs"), "{lines:?}");
        assert!(lines[0].contains("can hide"), "{lines:?}");
        assert_eq!(slow_disks(&two).iter().filter(|line| line.contains("every quorum")).count(), 2);
        assert_eq!([one, two].map(|hosts| of_quorum(&hosts)[0].floor.as_ref().unwrap().p50_us), [100.0, 900.0]);
    }
}
