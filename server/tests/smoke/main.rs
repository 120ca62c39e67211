//! The smoke tests of `corral-server`, with real processes: a start, a crash, a failover and TLS.
//!
//! **Invariant**: `cargo test --workspace` runs these tests, so they stay few and short. Others go to `integration`.

mod leadership;
mod model;
mod start;
mod storm;
mod tls;
