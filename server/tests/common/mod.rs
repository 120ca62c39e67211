//! Setup that the test programs of the server share.

#![allow(dead_code, reason = "each test binary uses its part")]

use corral_net::client::BlockingClient;
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{Server, create, get};
use std::net::SocketAddr;
use std::path::Path;

pub(crate) const CORRAL: Implementation = Implementation::Corral;

/// Starts a standalone server with an admin server, and also returns the address of the latter.
pub(crate) fn start_with_admin(dir: &Path, settings: &[&str]) -> (Server, SocketAddr) {
    let server = Server::start(dir, &[&["admin.enableServer=true", "admin.serverPort=0"], settings].concat());
    let admin = server.admin.expect("the banner has the address");
    (server, admin)
}

/// Starts `voters` Corral members with these settings, and waits until all of them serve.
pub(crate) fn start_ensemble(voters: usize, settings: &str) -> Ensemble {
    let mut ensemble = Ensemble::new(voters, 0);
    ensemble.set(settings);
    ensemble.start_all(&CORRAL);
    ensemble
}

/// Starts one voter of each of these kinds with these settings, so that the last one leads.
pub(crate) fn start_in_order(kinds: &[&Implementation], settings: &str) -> Ensemble {
    let mut ensemble = Ensemble::new(kinds.len(), 0);
    ensemble.set(settings);
    ensemble.start_each(kinds);
    ensemble
}

/// Operations on several members, in the given order.
pub(crate) trait EnsembleExt {
    /// Does not wait until the members serve.
    fn start_members(&mut self, ids: impl IntoIterator<Item = usize>, kind: &Implementation);
    fn kill_members(&mut self, ids: impl IntoIterator<Item = usize>);
}

impl EnsembleExt for Ensemble {
    fn start_members(&mut self, ids: impl IntoIterator<Item = usize>, kind: &Implementation) {
        for id in ids {
            self.start(id, kind);
        }
    }

    fn kill_members(&mut self, ids: impl IntoIterator<Item = usize>) {
        for id in ids {
            self.kill(id);
        }
    }
}

/// Creates the nodes `{prefix}0`, `{prefix}1` and so on. Each write waits for the previous one.
#[track_caller]
pub(crate) fn create_nodes(client: &mut BlockingClient, prefix: &str, count: usize, data: &[u8]) {
    for number in 0..count {
        create(client, &format!("{prefix}{number}"), data).expect("the node is created");
    }
}

/// Checks that the nodes of [`create_nodes`] exist.
#[track_caller]
pub(crate) fn assert_nodes(client: &mut BlockingClient, prefix: &str, count: usize) {
    for number in 0..count {
        let path = format!("{prefix}{number}");
        assert!(get(client, &path).is_some(), "{path} is lost");
    }
}
