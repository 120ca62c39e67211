//! Where a comparison runs its servers: on this machine, or as an ensemble on other hosts.
//!
//! **Invariant**: the rounds, the ranking and the report do not depend on which it is.

use crate::host::Machine;
use crate::results::disks::directory::DirReport;
use crate::results::disks::hosts::HostReport;
use crate::results::disks::plan::Cell;
use crate::results::disks::ranking::CellReport;
use std::fmt::Debug;

/// The machines with the directories under test.
pub(crate) trait Testbed: Debug {
    fn cells(&self) -> Vec<CellReport>;
    fn dir_reports(&self) -> Vec<DirReport>;
    /// This machine.
    fn machine(&self) -> Machine;
    /// The other hosts, without the results of their members.
    fn hosts(&self) -> Vec<HostReport>;
    /// One line if a directory of `cell` is on another file system now.
    fn why_replaced(&self, cell: &Cell) -> Option<String>;
    /// Runs the setup of `cell`, if it has one. [`Testbed::tear_down`] must follow, also after an error.
    fn set_up(&mut self, cell: &Cell) -> Result<(), String>;
    fn tear_down(&mut self) -> Result<(), String>;
    /// Measures the logs of the configuration that is set up, or else those that belong to none.
    fn measure_floors(&mut self, seed: u64);
}
