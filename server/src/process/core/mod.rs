//! The thread of one core: its event loop, and the I/O that its state machine ([`corral_machine::event_loop`])
//! requests.

mod busy_poll;
pub(super) mod environment;
pub(super) mod event_loop;
mod inspected;
pub(super) mod memory_upkeep;
mod peer_sockets;
mod poller;
mod ring_watches;
