//! The smoke tests of `corral-bench`, with real processes: `disks` and `load`.
//!
//! **Invariant**: `cargo test --workspace` runs these tests, so they stay few and short. Others go to `integration`.

mod disks;
mod load;
