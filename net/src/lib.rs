//! The network layer: frames, listening sockets, TLS, SASL, host names, wake-ups between threads, and the small client that
//! bench and tools share.
//!
//! **Not here**: the tree, the log, ZAB. This crate does not know what a request means.

pub mod frame;
pub mod listener;
pub mod names;

mod sync;
pub mod wake_up;

pub mod client;
pub mod endpoint;
pub mod sasl;
pub mod srvr;
pub mod tls;

pub use endpoint::{ClientLogin, ClientSecurity, Endpoint};
pub use frame::{FrameError, Frames, end_frame, put_frame, split_frames};
pub use wake_up::WakeUp;
