//! The I/O of a server: its threads, sockets and directories, and its startup. To run a server inside another program, use
//! [`embedded`].
//!
//! Each core has one thread with an event loop. `core-0` also owns the replica and the log; the other cores only serve clients.
//! The logic of an event-loop iteration does no I/O and is in [`crate::machine`]. The modules here wait, read and write.
//! Each of them imports only from those listed above it:
//!
//! | module | job |
//! |---|---|
//! | `host` | threads, CPU affinity, file descriptors, name resolution, and the log on stderr |
//! | `auth` | loads certificates and SASL settings |
//! | `shared` | the state that all threads share, and the queues between them |
//! | `storage` | opens and monitors the data directories, and runs snapshots and scrubbing |
//! | `peers` | connections to other members: handshakes, votes, and transfers to learners |
//! | `clients` | client sockets and their TLS handshakes |
//! | `admin` | the HTTP admin server |
//! | `core` | the event loop of a core |
//! | `security`, `server`, `banner`, `start`, `embedded` | startup and shutdown |
//!
//! | thread | writes | reads |
//! |---|---|---|
//! | `core-0` | the tree (under its lock), the replica, the log, the ring, its own connections | |
//! | `core-N` | its own connections and watches | the tree (under its lock), its deliveries |
//! | `prealloc` | log segments that have no name yet, or no longer | |
//! | `snapshot` | one snapshot at a time, and the record of the log's end | the tree (under its lock, a few nodes at a time) |
//! | `scrub` | nothing, except hard links to corrupt files | log and snapshots on the disk |
//! | `dir-monitor` | small files that another program has deleted | the directories, once a second |
//! | `stolen-time` | nothing | `/proc/stat`, while the log is busy |
//! | `transfer` | the data for one learner | the tree in the same way, or the log on the disk |
//! | `tls-N` | TLS clients, until their handshake completes | |
//! | `login-N` | steps of logins with Kerberos, which read and write files | |
//! | `certificates` | the certificates of the next handshakes | their files, every two seconds |
//! | `admin`, `words`, `lists` | nothing | the reports of the cores |
//! | `download` | the snapshot that an operator requests | the tree in the same way, and the log |
//! | `election`, `handshake` | votes, and new connections between members until both sides are authenticated | |
//! | `resolve` | nothing | one host name |
//! | `history` | the log and snapshots, when a leader has them replaced or truncated, while `core-0` waits | |
//! | `replay`, `clean-up` | at startup: deletes large unfinished files | at startup: snapshot and log |
//! | `log-lines` | stderr | messages of all threads |
//! | `signals` | nothing | SIGTERM and SIGINT |
//!
//! **Invariant**: the first thread that fails stops the server.

#![expect(clippy::disallowed_methods, reason = "this is where the clock is read")]

mod host;

mod auth;

mod shared;

mod storage;

mod peers;

mod clients;

mod admin;

mod core;

#[doc(hidden)]
pub mod security;

mod server;

#[doc(hidden)]
pub mod banner;

#[doc(hidden)]
pub mod start;

pub mod embedded;

pub use server::Server;
#[doc(hidden)]
pub use {
    auth::{certificates, client_options, client_security, logins},
    core::environment::replica_options,
    host::{host_defaults, logging, manuals, usage, variables},
    peers::sasl as peer_sasl,
    storage::store,
};
