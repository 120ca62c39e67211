//! A coordination server that is wire-compatible with Apache ZooKeeper.
//!
//! The API of this crate is [`process::embedded`], which runs a server inside another program. The other modules are
//! public only for the simulator, the tools and the tests. They are hidden from this documentation, and may change in
//! any release.
//!
//! # Modules
//!
//! Requests are handled by the deterministic core, [`corral_machine`]. This crate connects it to the world. Each module
//! imports only from those listed above it:
//! - `cgroup`: the memory limit of the container or service, from the kernel's files;
//! - `settings`, `membership_store`: the syntax of configuration files, and the members that are stored with the data;
//! - `config`: the configuration;
//! - `admin`: metrics, four-letter words and the admin server's pages;
//! - `progress`, `conversion`: the import and export of Apache ZooKeeper's data, with progress messages;
//! - `os`, `cli`: wrappers around the operating system, and the command-line support of all programs;
//! - `auth`, `storage`: loading certificates and logins, and opening the data directories;
//! - [`process`]: threads, sockets and startup;
//! - `container`: the container image's entry point and health checks.

#[doc(hidden)]
pub mod cgroup;

mod settings;

#[doc(hidden)]
pub mod membership_store;

#[doc(hidden)]
pub mod config;

#[doc(hidden)]
pub mod admin;

mod progress;

#[doc(hidden)]
pub mod conversion;

#[doc(hidden)]
pub mod os;

#[doc(hidden)]
pub mod cli;

#[doc(hidden)]
pub mod auth;

#[doc(hidden)]
pub mod storage;

pub mod process;

#[doc(hidden)]
pub mod container;
