//! Client connections: the listening sockets, TLS handshakes, and the reads and writes of a core.

pub(super) mod conns;
mod kernel_memory;
pub(super) mod listening;
pub(super) mod rebinding;
mod sockets;
pub(super) mod tls_acceptor;
