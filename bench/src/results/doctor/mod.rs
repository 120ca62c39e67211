//! The report of `doctor`: a table for people, and JSON for programs. Both come from one [`DoctorReport`].
//!
//! **Invariants**: scripts rely on the names in the JSON.
//!
//! **Not here**: which facts are findings ([`crate::host`]), and what they cost ([`super::doctor::verdict`]).

pub(crate) mod verdict;

use crate::host::finding::{Finding, Severity};
use crate::host::hardware::Hardware;
use crate::host::raid::MemberWrites;
use crate::host::storage::Storage;
use crate::host::{Host, Machine};
use serde::{Deserialize, Serialize};
use verdict::Measured;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct DoctorReport {
    /// Always `doctor`.
    pub benchmark: String,
    /// The version of the names below.
    #[serde(default)]
    pub schema: u64,
    /// The findings: possible losses first, then by cost.
    pub findings: Vec<Finding>,
    pub measured: Measured,
    pub log: Storage,
    /// The state of the log's disks after the measurement.
    #[serde(default)]
    pub hardware: Vec<Hardware>,
    /// The writes of each member during the measurement, if the log is on a software RAID.
    #[serde(default)]
    pub raid_members: Vec<MemberWrites>,
    /// Where the snapshots are, if that is another directory.
    pub snapshots: Option<Storage>,
    pub host: Host,
    pub environment: Machine,
}

impl DoctorReport {
    pub(crate) fn is_serious(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity != Severity::Info)
    }
}
