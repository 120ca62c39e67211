//! The container image as `.ci/image` has built it, which `runtime` runs in namespaces.
//!
//! **Not here**: the translation of each variable, which has unit tests, crashes during an import, and Docker's engine
//! and the chart (`tests/cluster`).

mod entry_point;
mod logins;
mod operator;
mod runtime;
mod volumes;
mod wrong_data;
