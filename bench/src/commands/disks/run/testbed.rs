//! Where a comparison runs its servers: on this machine, or as an ensemble on other hosts.
//!
//! **Invariant**: the rounds, the ranking and the report do not depend on which it is.

use super::remote::Hosts;
use super::servers::Servers;
use super::target_dirs::TargetDirs;
use crate::host::Machine;
use crate::results::disks::directory::DirReport;
use crate::results::disks::hosts::HostReport;
use crate::results::disks::plan::{Cell, Scenario};
use crate::results::disks::ranking::CellReport;
use std::rc::Rc;

/// The machines with the directories under test.
#[derive(Debug)]
pub(crate) enum Testbed {
    Local(Box<TargetDirs>),
    Remote(Rc<Hosts>),
}

impl Testbed {
    pub(super) fn cells(&self) -> Vec<CellReport> {
        match self {
            Testbed::Local(target_dirs) => target_dirs.cells.clone(),
            Testbed::Remote(hosts) => hosts.cells(),
        }
    }

    pub(super) fn dir_reports(&self) -> Vec<DirReport> {
        match self {
            Testbed::Local(target_dirs) => target_dirs.dir_reports(),
            Testbed::Remote(hosts) => hosts.dir_reports(),
        }
    }

    /// This machine, and the other hosts.
    pub(crate) fn machines(&self) -> (Machine, Vec<HostReport>) {
        match self {
            Testbed::Local(target_dirs) => (target_dirs.machine(), Vec::new()),
            Testbed::Remote(hosts) => (Machine::inspect(), hosts.reports()),
        }
    }

    /// Says so if a directory of `cell` has been replaced. Other hosts check theirs when they connect, and whenever they start a
    /// server.
    pub(super) fn why_replaced(&self, cell: &Cell) -> Option<String> {
        match self {
            Testbed::Local(target_dirs) => target_dirs.why_replaced(cell),
            Testbed::Remote(_) => None,
        }
    }

    /// Runs the setup of `cell`, if it has one.
    pub(super) fn set_up(&mut self, cell: &Cell) -> Result<(), String> {
        match self {
            Testbed::Local(target_dirs) => target_dirs.set_up(cell),
            Testbed::Remote(hosts) => hosts.set_up(cell),
        }
    }

    pub(super) fn tear_down(&mut self) -> Result<(), String> {
        match self {
            Testbed::Local(target_dirs) => target_dirs.tear_down(),
            Testbed::Remote(hosts) => hosts.tear_down(),
        }
    }

    pub(super) fn measure_floors(&mut self, seed: u64) {
        match self {
            Testbed::Local(target_dirs) => target_dirs.measure_floors(seed),
            Testbed::Remote(hosts) => hosts.measure_floors(seed),
        }
    }

    pub(super) fn start(&self, cell: &Cell, scenario: Scenario) -> Result<Servers, String> {
        match self {
            Testbed::Local(target_dirs) => Servers::start(&target_dirs.with_mode(cell), scenario),
            Testbed::Remote(hosts) => Servers::start_on(hosts, cell, scenario),
        }
    }
}
