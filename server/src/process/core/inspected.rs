//! A core as the calls of other threads see it ([`crate::process::state::core_calls`]).

use crate::admin::leadership::LeaderView;
use crate::admin::report::{ConnReport, SessionLists};
use crate::process::client_ports::conns::{Conns, ProductionMachine};
use crate::process::state::core_calls::CalledCore;
use corral_machine::clients::worker::Worker;
use corral_machine::event_loop::ReplicaDriver;
use corral_machine::replica::{Confirmation, Intervention, Now};
use corral_proto::{ServerId, SessionId};
use corral_zab::TransferError;
use std::ops::Range;

pub(super) struct Inspected<'a> {
    pub(super) machine: &'a mut ProductionMachine,
    pub(super) conns: &'a Conns,
    pub(super) now: Now,
}

impl CalledCore for Inspected<'_> {
    fn worker(&mut self) -> &mut Worker {
        &mut self.machine.clients.worker
    }

    fn slots(&self) -> usize {
        self.conns.slots()
    }

    fn connections(&self, slots: Range<usize>) -> Vec<ConnReport> {
        self.conns.list(&self.machine.clients.worker, slots).collect()
    }

    fn sessions(&self) -> SessionLists {
        self.machine.driver.as_ref().map(ReplicaDriver::sessions).unwrap_or_default()
    }

    fn intervene(&mut self, what: Intervention, session: SessionId) {
        if let Some(driver) = &mut self.machine.driver {
            driver.intervene(self.now, what, session);
        }
    }

    fn confirm_disconnection(&mut self, session: SessionId) {
        if let Some(driver) = &mut self.machine.driver {
            driver.confirm_disconnection(self.now, session);
        }
    }

    fn is_intervention_confirmed(&self) -> bool {
        self.machine.driver.as_ref().is_some_and(ReplicaDriver::is_intervention_confirmed)
    }

    fn has_global_session(&self, session: SessionId) -> Option<bool> {
        self.machine.driver.as_ref()?.has_global_session(session)
    }

    fn has_ended(&self, session: SessionId) -> bool {
        let is_local = self
            .machine
            .driver
            .as_ref()
            .is_some_and(|driver| driver.replica.clients().local_sessions().timeout(session).is_some());
        self.has_global_session(session) == Some(false) && !is_local
    }

    fn confirm_commit_point(&mut self, request: u64) -> Confirmation {
        match &mut self.machine.driver {
            Some(driver) => driver.confirm_commit_point(self.now, request),
            None => Confirmation::NotServing,
        }
    }

    fn leader_view(&self) -> Option<LeaderView> {
        let replica = &self.machine.driver.as_ref()?.replica;
        let zab = replica.zab();
        let leader = if replica.is_serving() { zab.leader() } else { None };
        let view = LeaderView { me: zab.options().me, leader, transfer: zab.transfer_status() };
        (!zab.options().is_standalone).then_some(view)
    }

    fn transfer_leadership(&mut self, target: Option<ServerId>) -> Result<ServerId, TransferError> {
        let driver = self.machine.driver.as_mut().ok_or(TransferError::NotLeader)?;
        driver.replica.transfer_leadership(self.now.uptime, target)
    }

    fn request_leadership(&mut self) -> bool {
        self.machine.driver.as_mut().is_some_and(|driver| driver.replica.request_leadership(self.now.uptime))
    }
}
