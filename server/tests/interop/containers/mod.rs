//! The container image as `.ci/image` has built it, which `runtime` runs in namespaces.
//!
//! **Not here**: the translation of each variable, which has unit tests, crashes during an import, and the chart
//! (`tests/chart`).

mod entry_point;
mod guide;
mod operator;
mod runtime;
mod volumes;
mod wrong_data;
