//! The way of a request between the cores: from a worker to the replica on `core-0`, and its results back.
//!
//! A core's [`frontend`] passes frames to its worker in a [`run`]. The [`port`] hands a write over, directly or through
//! an [`inbox`]. On `core-0`, [`admission`] decides when the [`intake`] gives it to the replica. The results return
//! through the [`exchange`].

pub(super) mod admission;
pub(super) mod exchange;
pub(super) mod frontend;
pub(super) mod host;
mod inbox;
pub(super) mod intake;
pub(super) mod port;
pub(crate) mod reader_gate;
pub(super) mod recipients;
pub(crate) mod relay;
pub(super) mod run;
mod timing;
