//! The smoke tests of `corral-tool` and `corral-cli`, with real processes: a local ensemble, backups, the shell, and a
//! few seeds of the simulator.
//!
//! **Invariant**: `cargo test --workspace` runs these tests, so they stay few and short. Others go to `integration`.

mod ensemble;
mod member_backups;
mod shell;
mod sim;
