//! The server beside things from elsewhere: Apache's servers, clients and programs of other projects, file systems, networks
//! that are cut, a browser. What this machine lacks is ignored. `.ci/run` installs everything.
//!
//! The program runs in its own network and with its own mounts, so nothing of them is left, even after a panic.

#[path = "../../../bench/tests/outside/browser.rs"]
mod browser;
#[path = "../common/mod.rs"]
mod common;

mod addresses;
mod certificates;
mod clickhouse;
mod clients;
mod containers;
mod disks;
mod kerberos_members;
mod learners;
mod mixed;
mod mounts;
mod oracle;
mod partition;
mod programs;
mod reconfig;
mod reconfig_clients;
mod reconfig_oracle;
mod released_program;
mod replacement;
mod rust_client;
mod sasl;
mod status_page;
mod swap;
mod tls;

use common::image::with_own_mounts;
use common::network::with_own_network;
use common::trials::run;
use std::process::ExitCode;

fn main() -> ExitCode {
    // Each of them starts this program again.
    let network = with_own_network().err();
    let mounts = with_own_mounts().err();
    // The longest ones first, so that none of them runs alone at the end.
    let modules = [
        ("oracle", oracle::tests()),
        ("programs", programs::tests()),
        ("mixed", mixed::tests()),
        ("swap", swap::tests()),
        ("clickhouse", clickhouse::tests()),
        ("reconfig", reconfig::tests(mounts.as_ref())),
        ("reconfig_clients", reconfig_clients::tests()),
        ("reconfig_oracle", reconfig_oracle::tests()),
        ("replacement", replacement::tests()),
        ("disks", disks::tests(mounts.as_ref())),
        ("learners", learners::tests(mounts.as_ref())),
        ("partition", partition::tests(network.as_ref())),
        ("mounts", mounts::tests(mounts.as_ref())),
        ("addresses", addresses::tests(network.as_ref(), mounts.as_ref())),
        ("containers", containers::tests(network.as_ref().or(mounts.as_ref()))),
        ("tls", tls::tests()),
        ("certificates", certificates::tests()),
        ("kerberos_members", kerberos_members::tests()),
        ("sasl", sasl::tests()),
        ("clients", clients::tests()),
        ("status_page", status_page::tests()),
        ("released_program", released_program::tests()),
    ];
    run(None, modules)
}
