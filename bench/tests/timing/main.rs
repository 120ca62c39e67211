//! Checks the measurements of `corral-bench` against the wall clock, disks of known latency, and other benchmarks.
//!
//! The bounds hold for an optimized build, one test at a time, on an idle machine. The tests with slow disks need root.

mod calibration;
mod disks;
mod ensemble;
mod faults;
mod floor;
mod load;
mod origins;
mod overhead;
mod predict;
mod verdicts;
