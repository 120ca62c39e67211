//! The synchronization primitives that wake-ups use.
//!
//! This has a module of its own because the server's test `interleavings` compiles [`crate::wake_up`] with the
//! primitives of a model checker instead.

pub(crate) use mio::{Registry, Token, Waker};
pub(crate) use std::sync::atomic::{AtomicBool, Ordering, fence};
