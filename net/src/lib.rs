//! The network layer: frames, listening sockets, TLS, SASL, host names, wake-ups between threads, and the small client
//! that bench and tools share.
//!
//! **Not here**: the tree, the log, ZAB. This crate does not know what a request means.
//!
//! # Example
//!
//! [`Frames`] reassembles length-prefixed frames, wherever the reads from a socket have split them:
//!
//! ```
//! use corral_net::{Frames, put_frame};
//! use std::ops::ControlFlow;
//!
//! let mut stream = Vec::new();
//! put_frame(&mut stream, |body| body.extend_from_slice(b"first"));
//! put_frame(&mut stream, |body| body.extend_from_slice(b"second"));
//!
//! let mut frames = Frames::new(1024);
//! let mut received = Vec::new();
//! for chunk in stream.chunks(7) {
//!     let flow = frames.feed(chunk, |frame| {
//!         received.push(frame.to_vec());
//!         ControlFlow::Continue(())
//!     })?;
//!     assert!(flow.is_continue());
//! }
//! assert_eq!(received, [b"first".to_vec(), b"second".to_vec()]);
//! # Ok::<(), corral_net::FrameError>(())
//! ```

pub mod frame;
pub mod listener;
pub mod names;
pub mod retransmission;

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
