//! The load generator. Its threads share no changing data, except for the writes that can trigger [`watches`], and
//! the ledger of the [`write_check`].
//!
//! ```text
//! worker_pool ─ worker × threads
//!                 └ client × connections
//!                    ├ source    which request, and when: a workload or a replay
//!                    └ measure   the result
//! ```

pub mod client;
pub mod epochs;
pub mod hdr;
pub mod hosts;
pub mod intensity;
pub mod intervals;
pub mod latency;
pub mod measure;
pub mod plan;

pub mod replay;
pub mod result;
pub mod server_tally;
pub mod setup;
pub mod source;
pub mod stalls;
pub mod watches;
pub mod worker;
pub mod worker_pool;
pub mod workload;
pub mod write_check;

pub(crate) mod alarm;
pub(crate) mod answer_gaps;

pub(crate) mod recipe;
pub(crate) mod timers;
