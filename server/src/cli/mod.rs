//! The command-line support that Corral's programs share: help and errors, man pages, logging, and a client's TLS and
//! SASL options.

pub mod client_options;
pub mod client_security;
mod log_targets;
pub mod logging;
pub mod manuals;
mod output;
pub mod usage;
pub mod version;

use rustix::fs::Mode;
use rustix::process::umask;

/// Adds all permissions of others to the umask, so that no file of this process needs a mode of its own to be private.
/// A program that handles node data or secrets calls this before it starts a thread.
pub fn hide_new_files_from_others() {
    umask(umask(Mode::RWXO) | Mode::RWXO);
}
