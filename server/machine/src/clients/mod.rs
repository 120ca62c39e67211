//! The clients of one core: their connections ([`worker`]), their watches ([`watch`]), and the results that
//! they get from the replica ([`delivery`]).
//!
//! **Not here**: how requests are carried out ([`crate::replica`]), sockets (`corral_server::process`).

pub mod changes;
pub mod delivery;
pub mod hold;
pub mod session_passwords;
pub mod watch;
pub mod watch_filter;
mod watch_index;
pub mod worker;
