//! Finds a slow member of a software RAID from the members' own counters. The array's counters only show that it waits.
//!
//! **Invariants**: reading never fails. A member is only compared with those of the same array, and only if both
//! completed enough writes.
//!
//! **Not here**: the state and the settings of an array ([`super::device`]).

use super::finding::{Finding, slow};
use super::storage::Storage;
use corral_measure::host::disk_stat::DiskStat;
use corral_measure::host::root::Root;
use corral_measure::statistics::{median_of, tenths};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// With fewer writes, a member's mean latency says too little. A spare has none.
const WRITES_MIN: f64 = 50.0;
/// A slow member takes this many times as long as the median of the others, and at least so many µs longer.
const SLOW_RATIO: f64 = 2.0;
const SLOW_US: f64 = 20.0;

/// The counters of all RAID members below a directory, at one moment.
#[derive(Debug)]
pub(crate) struct MemberCounters {
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    array: String,
    name: String,
    counter_files: Vec<PathBuf>,
    before: DiskStat,
}

/// The writes that a member completed during a measurement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct MemberWrites {
    pub array: String,
    pub member: String,
    pub writes: u64,
    pub mean_us: f64,
}

impl MemberCounters {
    pub(crate) fn read(root: &Root, storage: &Storage) -> MemberCounters {
        let mut members = Vec::new();
        for (array, _) in storage.devices().filter(|(_, settings)| settings.raid.is_some()) {
            for device in &array.below {
                let name = device.node_name().to_owned();
                let state = storage.stack.state(device);

                // The paths of a multipath disk have no counters for its partitions.
                let counter_files = if state.paths.is_empty() {
                    vec![root.path(&format!("/sys/class/block/{name}/stat"))]
                } else {
                    state.counter_files.clone()
                };
                if let Some(before) = DiskStat::read(&counter_files) {
                    members.push(Member { array: array.name.clone(), name, counter_files, before });
                }
            }
        }
        MemberCounters { members }
    }

    /// What the members have written since then. Those with too few writes are left out.
    pub(crate) fn writes_since(self) -> Vec<MemberWrites> {
        let mut results = Vec::new();
        for Member { array, name, counter_files, before } in self.members {
            let Some(now) = DiskStat::read(&counter_files) else { continue };
            let writes = now.writes - before.writes;
            let write_ms = now.write_ms - before.write_ms;
            if writes >= WRITES_MIN && write_ms >= 0.0 {
                let mean_us = tenths(write_ms * 1e3 / writes);
                results.push(MemberWrites { array, member: name, writes: writes as u64, mean_us });
            }
        }
        results
    }
}

/// A finding for each member that is much slower than the others of its array.
pub(crate) fn slow_members(members: &[MemberWrites]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for MemberWrites { array, member, mean_us, .. } in members {
        let others = members.iter().filter(|other| other.array == *array && other.member != *member);
        let Some(usual_us) = median_of(others.map(|other| other.mean_us)) else { continue };

        if *mean_us >= (usual_us * SLOW_RATIO).max(usual_us + SLOW_US) {
            findings.push(slow(
                "slow-raid-member",
                format!(
                    "{member} took {mean_us:.0} µs per write, and the other members of {array} took {usual_us:.0} µs"
                ),
                "a commit waits for the slowest member that it is written to",
                format!(
                    "check /dev/{member} with smartctl -x, and for other I/O on its disk; replace it if it stays slow"
                ),
            ));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_difference_within_an_array_is_a_finding() {
        let slow = |members: &[(&str, f64)]| {
            let member = |(index, (array, mean_us)): (usize, &(&str, f64))| MemberWrites {
                array: (*array).to_owned(),
                member: index.to_string(),
                writes: 100,
                mean_us: *mean_us,
            };
            slow_members(&members.iter().enumerate().map(member).collect::<Vec<_>>()).len()
        };
        assert_eq!(slow(&[("md0", 100.0), ("md0", 110.0), ("md0", 400.0), ("md0", 90.0)]), 1);
        assert_eq!((slow(&[("md0", 100.0), ("md0", 190.0)]), slow(&[("md0", 8.0), ("md0", 20.0)])), (0, 0));
        assert_eq!(slow(&[("md0", 100.0), ("md1", 900.0)]), 0);
    }
}
