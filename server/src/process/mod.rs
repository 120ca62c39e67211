//! The I/O of a server: its threads, sockets and directories, and its startup. To run a server inside another program, use
//! [`embedded`].
//!
//! Each core has one thread with an event loop. `core-0` also owns the log and the replica, which is the ZAB state machine (the
//! counterpart of ZooKeeper's `QuorumPeer`). The other cores only serve clients.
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
//! | `core-0` | the tree (under its lock), the replica, the log, the io_uring instance, its own connections | |
//! | `core-N` | its own connections and watches | the tree (under its lock), its queue of replies and events from `core-0` |
//! | `prealloc` | new log segments under a temporary name, and retired ones that it recycles or deletes | |
//! | `snapshot` | one snapshot at a time, and the log's high-water mark | the tree (under its lock, a few nodes at a time) |
//! | `scrub` | hard links named `damaged-…`, which preserve corrupt files for analysis | log and snapshots on the disk |
//! | `compact` | the compacted form of full segments, if purging is disabled | those segments |
//! | `dir-monitor` | metadata files, such as `corral-identity`, if another program deletes them | the directories, once a second |
//! | `heap-trim` | nothing; it returns free heap memory to the kernel after the tree has shrunk | |
//! | `transfer` | a snapshot or log range for one learner | the tree (like `snapshot`), or the log on the disk |
//! | `tls-N` | TLS client connections, until their handshake completes | |
//! | `login-N` | the results of SASL steps with Kerberos, which block on file I/O | |
//! | `certificates` | the TLS configuration for new connections (hot reload) | key and trust stores, every two seconds |
//! | `admin` | nothing; it serves HTTP | the statistics that each core publishes (its *report*) |
//! | `words`, `lists` | nothing; they answer four-letter words, `lists` those with long listings such as `cons` | the reports |
//! | `download` | the snapshot that an operator requests | the tree (like `snapshot`), and the log |
//! | `election`, `handshake` | votes, and new connections between members until both sides are authenticated | |
//! | `resolve` | nothing | one host name |
//! | `history` | a learner's log and snapshots (its *history*), to carry out a `SNAP` or `TRUNC` while `core-0` waits | |
//! | `replay` | nothing | the snapshot and the log, ahead of the thread that rebuilds the tree at startup |
//! | `clean-up` | at startup, deletes large temporary files that a crash left incomplete | |
//! | `first-acl` | in a container, the root's ACL of a new ensemble, as a client | |
//! | `log-lines` | stderr | log messages of all threads |
//! | `signals` | nothing | SIGTERM and SIGINT |
//!
//! **Invariant**: the first thread that fails stops the server.

#![expect(clippy::disallowed_methods, reason = "this is where the clock is read")]

mod host;

mod auth;

// Its former path.
#[doc(hidden)]
pub use crate::conversion;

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

pub(crate) use host::spawn;
pub use server::Server;
// These are shared with the workspace's binaries. `manuals` generates man pages and shell completions, `usage` prints help text
// and command-line errors, and `variables` returns the environment variables. `logins` loads the server's SASL (JAAS) settings for
// authenticating clients. `client_options` and `client_security` are the TLS and SASL option and settings of Corral's own client
// programs.
#[doc(hidden)]
pub use {
    auth::{certificates, client_options, client_security, logins},
    core::environment::replica_options,
    host::{host_defaults, logging, manuals, usage, variables},
    peers::sasl as peer_sasl,
    storage::{revert::revert, store},
};
