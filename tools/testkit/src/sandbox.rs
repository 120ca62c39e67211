//! Runs scripts that use default ports or leave servers running. It needs root or user namespaces.

use crate::{external, succeed};
use std::process::Command;

/// A command with its own network, processes and mounts. All of them end with it.
pub fn isolated(command: &[&str]) -> Command {
    succeed(external("ip").arg("-V"));
    let mut unshare = external("unshare");
    if !rustix::process::geteuid().is_root() {
        unshare.arg("--map-root-user");
    }
    unshare.args(["--net", "--pid", "--mount-proc", "--fork", "--kill-child", "--", "sh", "-c"]);
    unshare.args(["ip link set lo up && exec \"$@\"", "sh"]).args(command);
    unshare
}
