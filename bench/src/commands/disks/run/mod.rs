//! Runs the measurements of a comparison.
//!
//! `comparison` schedules the passes, and `live` shows their progress. `visit` measures one cell in one scene on new `servers`, each a
//! `member`. The `testbed` is this machine with its `sites`, or the `remote` hosts of `--ensemble`.

pub(crate) mod apache;
pub(crate) mod comparison;
pub(crate) mod live;
pub(crate) mod member;
pub(crate) mod neighbour;
pub(crate) mod process;
pub(crate) mod remote;
pub(crate) mod servers;
pub(crate) mod sites;
pub(crate) mod testbed;
pub(crate) mod visit;
