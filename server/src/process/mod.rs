//! A server's threads, its sockets and its startup. To run a server inside another program, use [`embedded`].
//!
//! Each core has one thread with an event loop. `core-0` also owns the log and the replica, which orders and applies
//! the writes, and drives the ZAB state machine in [`corral_zab`]. The other cores only serve clients. The logic of an
//! event-loop iteration does no I/O and is in [`corral_machine::event_loop`]. The modules here wait, read and write.
//! Each of them imports only from those listed above it:
//!
//! | module | job |
//! |---|---|
//! | `pinning`, `dedicated` | CPU affinity, and the other tuning for a dedicated host |
//! | `resolver`, `moving_port` | name resolution and rebinding, which must not block a core |
//! | `state` | the state that all threads share, and the queues between them |
//! | `backups`, `directory_monitor`, `storage_jobs` | the threads that answer backups, monitor the directories, take snapshots and scrub |
//! | `memory_monitor` | the warning before the memory limit of the cgroup is reached |
//! | `peers` | connections to other members: handshakes, votes, and streams to learners |
//! | `client_ports` | client sockets and their TLS handshakes |
//! | `admin` | the HTTP admin server |
//! | `core` | the event loop of a core |
//! | `security`, `server`, `banner`, `start`, `embedded` | startup and shutdown |
//!
//! | thread | writes | reads |
//! |---|---|---|
//! | `core-0` | the tree (under its lock), the replica, the log, the io_uring instance, its own connections | |
//! | `core-N` | its own connections and watches | the tree (under its lock), its queue of replies and events from `core-0` |
//! | `log-writer` | the log of a member that uses `pwrite`, so that `core-0` does not block | |
//! | `prealloc` | new log segments under a temporary name, and retired ones that it recycles or deletes | |
//! | `snapshot` | one snapshot at a time, and the log's high-water mark | the tree (under its lock, a few nodes at a time) |
//! | `scrub` | hard links named `damaged-…`, which preserve corrupt files for analysis | log and snapshots on the disk |
//! | `compact` | the compacted form of full segments, if purging is disabled | those segments |
//! | `dir-monitor` | metadata files, such as `corral-identity`, if another program deletes them | the directories, once a second |
//! | `backups` | a member's commit point, for a backup that requests one | the requests, ten times a second |
//! | `heap-trim` | nothing; it follows the memory limit, and returns free heap memory to the kernel | |
//! | `transfer` | a snapshot or log range for one learner | the tree (like `snapshot`), or the log on the disk |
//! | `tls-N` | TLS client connections, until their handshake completes | |
//! | `login-N` | the results of SASL steps with Kerberos, which block on file I/O | |
//! | `certificates` | the TLS configuration for new connections (hot reload) | key and trust stores, every two seconds |
//! | `admin` | nothing; it serves HTTP | the statistics that each core publishes (its *report*) |
//! | `words`, `lists`, `dumps`, `interventions` | nothing; they answer operators' commands that take long | the reports, the cores |
//! | `usage` | the sizes of the subtrees at its last walk | the tree |
//! | `download` | the snapshot that an operator requests | the tree (like `snapshot`), and the log |
//! | `election`, `handshake` | votes, and new connections between members until both sides are authenticated | |
//! | `dial`, `rebind` | a connection to one address of a member; a listener whose address has changed | |
//! | `resolve` | nothing | one host name |
//! | `history` | a learner's log and snapshots (its *history*), to carry out a `SNAP` or `TRUNC` while `core-0` waits | |
//! | `replay` | nothing | the snapshot and the log, ahead of the thread that rebuilds the tree at startup |
//! | `load-N`, `prefault` | nothing; they decode the blocks of a snapshot, index its nodes, and map memory for its tree | |
//! | `compress-N` | nothing; they compress the blocks of a snapshot, for the disk or for a learner | |
//! | `memory` | nothing | the cgroup's memory usage at startup; later the main thread reads it |
//! | `clean-up` | at startup, deletes large temporary files that a crash left incomplete | |
//! | `first-acl` | in a container, the root's ACL of a new ensemble, as a client | |
//! | `log-lines` | stderr | log messages of all threads |
//! | `signals` | nothing | SIGTERM and SIGINT |
//!
//! **Invariant**: the first thread that fails stops the server.

#![expect(clippy::disallowed_methods, reason = "this is where the clock is read")]

mod dedicated;
mod pinning;

mod moving_port;
mod resolver;

mod state;

mod backups;
mod directory_monitor;
#[doc(hidden)]
pub mod memory_monitor;
mod storage_jobs;

mod peers;

mod client_ports;

mod admin;

mod core;

#[doc(hidden)]
pub mod security;

mod server;

mod banner;

#[doc(hidden)]
pub mod start;

pub mod embedded;

#[doc(hidden)]
pub use core::environment::replica_options;
