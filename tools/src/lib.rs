//! The library behind `corral-tool` and `corral-cli`.
//!
//! - [`shell`] is `corral-cli`.
//! - [`log`] prints, checks and repairs transaction logs.
//! - [`snapshot`] prints, checks and compares snapshots.
//! - [`mod@import`] and [`export`] exchange data with Apache ZooKeeper.
//! - [`migrate`] says what must change before Corral replaces the servers of a running ensemble.
//! - [`backup`] copies the log and snapshots of a running server, and restores them to a point in time.
//! - [`ensemble`] runs several servers on this machine, and restarts or changes the members of any ensemble.
//! - [`top`] shows the health, the load and the tree of a running ensemble, and ends a session.
//! - [`sim`] runs the simulator, [`corral_sim`].
//! - [`notices`] prints the licences of all linked libraries, for packages.
//!
//! Each subcommand of `corral-tool` is a module here, with its options and a `run` function. (`lab` is a crate of its
//! own, [`corral_lab`].) They share their errors and exit codes ([`failure`]) and their output formats ([`notation`],
//! [`time`]).

mod discovery;
pub mod failure;
mod http;
pub mod notation;
mod prediction;
pub mod time;

pub mod backup;
pub mod export;
pub mod import;
pub mod migrate;

pub mod ensemble;
pub mod log;
pub mod shell;
pub mod sim;
pub mod snapshot;
pub mod top;

pub mod notices;
