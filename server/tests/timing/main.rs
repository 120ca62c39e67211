//! Assertions about latency and CPU time. They hold in release mode, one test at a time, on an idle machine:
//! `.ci/full timing`.

mod clients;
mod crowds;
mod snapshots;
