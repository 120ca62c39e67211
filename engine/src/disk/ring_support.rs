//! Explains why this process cannot use io_uring, and how to enable it.
//!
//! **Not here**: finding out whether it can ([`super::ring::supported`]).

use crate::proc;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::{fmt, fs};

/// Why io_uring does not work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RingRefusal {
    pub why: String,
    pub remedy: String,
}

impl RingRefusal {
    pub fn of(error: &io::Error) -> RingRefusal {
        RingRefusal::explain(error, |path| fs::read_to_string(path).ok())
    }

    /// Explains an error, with a function that reads the files in `/proc`.
    pub fn explain(error: &io::Error, read: impl Fn(&str) -> Option<String>) -> RingRefusal {
        const NEWER: &str = "use Linux 5.15 or newer, with io_uring";

        let sysctl = read("/proc/sys/kernel/io_uring_disabled");
        let disabled = sysctl.as_deref().map(str::trim).filter(|value| *value != "0");
        let status = read("/proc/self/status").unwrap_or_default();
        let is_filtered = proc::field(&status, "Seccomp") == Some("2");

        let (why, remedy) = match (error.kind(), disabled) {
            (ErrorKind::PermissionDenied, Some(value)) => {
                (format!("the sysctl kernel.io_uring_disabled is {value}"), "sysctl kernel.io_uring_disabled=0")
            }
            (ErrorKind::PermissionDenied, None) if is_filtered => (
                "a seccomp filter blocks it, which is the default in containers".into(),
                "allow io_uring_setup, io_uring_enter and io_uring_register in the container's seccomp profile",
            ),
            // The packaged systemd unit has a filter too, which allows io_uring.
            (ErrorKind::Unsupported, _) if is_filtered => (
                "the kernel lacks it, or a seccomp filter hides it".into(),
                "use Linux 5.15 or newer, and allow io_uring_setup, io_uring_enter and io_uring_register",
            ),
            (ErrorKind::Unsupported, _) => ("the kernel does not support it".into(), NEWER),
            (ErrorKind::InvalidInput, _) => ("the kernel is too old".into(), NEWER),
            _ => (error.to_string(), "check the resource limits and the security policy of this process"),
        };
        RingRefusal { why, remedy: remedy.to_owned() }
    }
}

impl fmt::Display for RingRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; to enable it: {}", self.why, self.remedy)
    }
}
