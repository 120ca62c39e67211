//! Keeps what this server has found out about its own health, for its reports and for the other members.
//!
//! **Invariant**: the other members never get conditions that have not been checked for long.

use crate::admin::checks::{Checks, SAMPLE_EVERY};
use crate::admin::conditions::to_bits;
use crate::admin::report::{ServerInfo, ServerReport};
use corral_proto::ServerId;
use parking_lot::Mutex;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Health {
    checks: Mutex<Checks>,
    /// The result of the last check, and its time.
    conditions: Mutex<(u64, Duration)>,
    unreachable: Mutex<Vec<ServerId>>,
}

impl Health {
    /// Completes a full report.
    pub(super) fn assess(&self, info: &ServerInfo, report: &mut ServerReport) {
        report.unreachable = self.unreachable.lock().clone();
        report.findings = self.checks.lock().assess(info, report);
        *self.conditions.lock() = (to_bits(&report.findings), Duration::from_millis(report.uptime_ms));
    }

    /// The conditions to tell the other members.
    pub(crate) fn conditions(&self, now: Duration) -> u64 {
        let (bits, at) = *self.conditions.lock();
        if now <= at + 3 * SAMPLE_EVERY { bits } else { 0 }
    }

    pub(crate) fn set_unreachable(&self, members: Vec<ServerId>) {
        *self.unreachable.lock() = members;
    }
}
