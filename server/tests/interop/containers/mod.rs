//! The container image and the Helm chart, without a container engine: `runtime` runs the image's file tree in namespaces.
//!
//! **Not here**: the translation of each variable, which has unit tests, and crashes during an import.

mod chart;
mod entry_point;
mod operator;
mod runtime;
mod volumes;
