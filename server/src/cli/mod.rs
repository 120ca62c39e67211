//! The command-line support that Corral's programs share: help and errors, man pages, logging, and a client's TLS and
//! SASL options.

pub mod client_options;
pub mod client_security;
pub mod log_targets;
pub mod logging;
pub mod manuals;
mod stderr;
pub mod usage;
pub mod version;
