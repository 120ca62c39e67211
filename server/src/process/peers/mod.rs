//! Connections to the other members of an ensemble: their ports, the handshake, the election thread, and streams to
//! learners.

mod dialing;
pub(super) mod election;
pub(super) mod handshake;
mod handshake_stream;
mod pending_handshakes;
pub(super) mod ports;
pub(super) mod sasl;
pub(super) mod socket;
pub(super) mod streams;
mod warnings;
