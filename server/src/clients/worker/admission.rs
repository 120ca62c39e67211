//! Requests that a worker rejects before they are ordered: large requests when their memory budget is exhausted, and writes that
//! fail the early ACL check.
//!
//! **Not here**: the reply to a rejected write, which is still sent in request order ([`Worker::frame`]).

use super::Worker;
use super::incoming::Incoming;
use crate::requests::early_check::early_refusal;
use corral_engine::Tree;
use corral_proto::ErrorCode;

impl Worker {
    /// A part of a frame of this length has arrived. The connection is closed if it is a large request and there is no
    /// room for another one.
    pub fn receives(&mut self, slot: u32, len: usize) {
        if self.conns[slot as usize].receiving == 0 && self.has_capacity_for(slot, len) {
            self.conns[slot as usize].receiving = len;
            self.unanswered.large.hold(len);
        }
    }

    /// Closes the connection and returns false if there is no room for a request of this length.
    pub(super) fn has_capacity_for(&mut self, slot: u32, len: usize) -> bool {
        let has_capacity = self.unanswered.large.has_capacity(len);
        if !has_capacity {
            self.counters.large_requests_rejected += 1;
            self.hang_up(slot);
        }
        has_capacity
    }

    /// The error with which this server refuses a write without asking the leader.
    pub(super) fn refusal(&self, tree: &Tree, slot: u32, request: Incoming<'_>) -> Option<ErrorCode> {
        let access = &self.options.access;
        let op = request.op.filter(|_| access.checks_early)?;
        early_refusal(access, &self.conns[slot as usize].identities, tree, op, request.body())
    }
}
