//! The HTTP admin server, and the snapshots that operators download from it.

mod conn;
mod downloads;
pub(super) mod http;
mod intervention;
