//! The options of each command, and the orchestration of its run.

pub(crate) mod capture;
pub(crate) mod compare;
pub(crate) mod disks;
pub(crate) mod doctor;
pub(crate) mod help;
pub(crate) mod load;
pub(crate) mod powercut;
pub(crate) mod predict;
pub(crate) mod probe;
pub(crate) mod report;
