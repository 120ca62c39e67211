//! Checks that the servers have lost no acknowledged write.
//!
//! ```text
//! tracker × connections ─ ledger ─ the nodes, read at the end of the run
//! ```
//!
//! A later write would hide a lost one from that read. But it reuses the lost write's version, which the ledger notices
//! during the run.
//!
//! **Invariant**: a loss is reported only if the servers' own replies contradict each other. A write whose outcome is
//! unknown proves nothing.
//!
//! **Not here**: the verdict (`results::load` in the program).

mod ledger;
mod tracker;

pub use ledger::Ledger;
pub(super) use tracker::Tracker;

use super::hosts::ControlSession;
use super::workload::Workload;
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use corral_proto::{Decoder, ErrorCode, OpCode, Request, Stat};
use serde::{Deserialize, Serialize};
use std::sync::atomic::AtomicBool;

/// So many reads and their replies fit into the socket buffers.
const BATCH: usize = 256;

/// The result of the check. It includes the writes of the warm-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WriteCheck {
    /// The writes that succeeded, other than the steps of locks and sessions.
    pub acknowledged: u64,
    /// A lower bound for those of them that the check covers.
    pub checked: u64,
    /// A lower bound for the number of lost changes to nodes. A multi makes several.
    pub lost: u64,
    pub first_loss: Option<Loss>,
    /// Why the nodes could not be read at the end.
    pub why_incomplete: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Loss {
    pub path: String,
    /// In hexadecimal, as the servers log it.
    pub zxid: String,
    /// What contradicts the write, as a clause.
    pub evidence: String,
}

impl WriteCheck {
    pub fn add(&mut self, other: &WriteCheck) {
        self.acknowledged += other.acknowledged;
        self.checked += other.checked;
        self.lost += other.lost;
        self.first_loss = self.first_loss.take().or_else(|| other.first_loss.clone());
        self.why_incomplete = self.why_incomplete.take().or_else(|| other.why_incomplete.clone());
    }
}

impl Ledger {
    /// Reads the recorded nodes, and compares them with the acknowledged writes. Once `give_up` is set, a lost
    /// connection is an error.
    pub fn verify(
        &self,
        session: &mut ControlSession,
        workload: &Workload,
        give_up: &AtomicBool,
    ) -> Result<(), ClientError> {
        let root = workload.root();
        let transient = workload.recording().map(|recording| recording.transient_nodes()).unwrap_or_default();
        let may_vanish = |path: &str| path.strip_prefix(root).is_some_and(|path| transient.contains(path));

        // The session then never reads an older state, also on another server.
        session.retry(give_up, |client| client.request(&Request::Sync(Some(root))).map(drop))?;

        for paths in self.paths().chunks(BATCH) {
            let stats = session.retry(give_up, |client| stats(client, paths))?;
            for (path, stat) in paths.iter().zip(stats) {
                self.compare(path, stat.as_ref(), may_vanish(path));
            }
        }
        Ok(())
    }
}

/// The metadata of each node; `None` if it does not exist.
fn stats(client: &mut BlockingClient, paths: &[Box<str>]) -> Result<Vec<Option<Stat>>, ClientError> {
    let requests: Vec<_> = paths.iter().map(|path| Request::Exists(PathWatch { path, watch: false })).collect();
    let mut results = Vec::new();
    client.pipeline(&requests, |_, header, body| {
        results.push(match (header.error, Response::decode(OpCode::Exists, &mut Decoder::new(body))) {
            (0, Ok(Response::Stat(stat))) => Ok(Some(stat)),
            (0, _) => Err(ErrorCode::MarshallingError.code()),
            (code, _) if code == ErrorCode::NoNode.code() => Ok(None),
            (code, _) => Err(code),
        });
    })?;

    let refused = |code| ClientError::Refused { address: client.address(), op: OpCode::Exists, code };
    results.into_iter().map(|result| result.map_err(refused)).collect()
}
