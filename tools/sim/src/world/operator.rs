//! The operator of a run with reconfiguration: it sends the requests for the planned changes through a client of its
//! own, and after the faults it helps servers that can find no member any more.
//!
//! **Not here**: the content of a request ([`super::super::change`]), and the checks of its effect (`membership`).

use super::super::aim::Step;
use super::super::change::{Change, Situation};
use super::super::client::Phase;
use super::super::coverage::Probe;
use super::*;

/// The most changes that wait for the operator's client, and the most that wait for a step. Further ones are ignored.
const WAITING_MAX: usize = 3;
/// The interval between two checks for stranded servers.
const INSPECTION: Duration = Duration::from_millis(200);

/// The changes that the operator has yet to request.
#[derive(Default)]
pub(super) struct Operator {
    due: VecDeque<Change>,
    aimed: Vec<(Step, Change)>,
}

impl World {
    /// Requests a change now, or right after any member has taken a step.
    pub(super) fn plan_change(&mut self, change: Change, after: Option<Step>) {
        match after {
            Some(step) if self.operator.aimed.len() < WAITING_MAX => self.operator.aimed.push((step, change)),
            None if self.operator.due.len() < WAITING_MAX => {
                self.operator.due.push_back(change);
                self.client_acts(self.plan.size.clients);
            }
            _ => {}
        }
    }

    /// A turn has taken these steps.
    pub(super) fn trigger_changes(&mut self, steps: &[Step]) {
        if let Some(at) = self.operator.aimed.iter().position(|(step, _)| steps.contains(step)) {
            let (_, change) = self.operator.aimed.remove(at);
            self.at(self.now, Event::Change(change));
        }
    }

    /// If this client is the operator's, checks its replies and gives it the next request. It does not wait for the
    /// last one.
    pub(super) fn instruct(&mut self, index: usize) {
        let Some(rules) = self.plan.settings.reconfig else { return };
        if index != self.plan.size.clients {
            return;
        }

        let client = &mut self.clients[index].client;
        for reported in client.take_configurations() {
            let is_active = **self.configurations.after(reported.version()) == reported;
            assert!(
                is_active,
                "membership: a client was told of configuration {}, which is not active",
                reported.version()
            );
        }

        if client.phase != Phase::Open || client.planned() > 0 || client.retires {
            return;
        }
        let Some(change) = self.operator.due.pop_front() else { return };

        let current = self.configurations.current();
        let others = self.members.iter().filter(|member| !current.servers().contains_key(&member.id));
        let others = others.map(|member| (member.id, member.config.own.clone())).collect();
        let leader = self.members.iter().find(|member| member.leads()).map(|member| member.id);
        let situation = Situation { rules, current, leader, others };
        if let Some(request) = situation.request(change, &mut self.random) {
            self.trace(None, || format!("the operator asks for {change:?}: {:?}", request.body()));
            self.clients[index].client.plan_change(request);
        }
    }

    /// Restarts each stranded server with the current configuration. A server is stranded if it has missed a change,
    /// and no voter that it knows can tell it, because they have moved or are stranded, too. Members that have a leader
    /// do not call it.
    pub(super) fn help_stranded_servers(&mut self) {
        self.at(self.now + self.plan.settings.scaled(INSPECTION), Event::Inspection);

        let current = self.configurations.current().clone();
        for index in self.stranded_servers(&current) {
            Probe::StrandedServerRestarted.hit();
            self.trace(Some(index), || "is stranded, so the operator gives it the current configuration".to_owned());

            let SimulatedMember { life, config, .. } = &mut self.members[index];
            let process = &mut life.as_mut().expect("a server that is down is not stranded").process;
            let membership = process.members.membership.activated(&current);
            process.membership_files.store(&process.members.changed_to(&membership)).expect("the faults have ended");
            config.stored = Some(membership);

            self.disturb(self.now);
            self.die(index, false, self.now);
        }
    }

    fn stranded_servers(&self, current: &Configuration) -> Vec<usize> {
        let is_current = |member: &SimulatedMember| member.config.version() == current.version();
        let has_leader = self.members.iter().any(|member| member.leads() && is_current(member));
        // Members that look for a leader do call it, unless it has missed the move of its own port.
        let is_called = |SimulatedMember { id, config, .. }: &SimulatedMember| {
            let has_moved = current
                .servers()
                .get(id)
                .is_some_and(|line| line.election_endpoints() != config.own.election_endpoints());
            !has_leader && (!has_moved || config.latest_version() >= current.version())
        };

        let mut is_informed: Vec<bool> = self.members.iter().map(is_current).collect();
        for _ in 0..self.members.len() {
            for (index, member) in self.members.iter().enumerate() {
                let Some(view) = member.life.as_ref().map(|life| life.replica().zab().membership()) else {
                    is_informed[index] = true;
                    continue;
                };
                is_informed[index] |= member.serves()
                    || view.voters().any(|voter| {
                        let other = voter.0 as usize - 1;
                        let known = view.server(voter).map(|spec| spec.election_endpoints());
                        is_informed[other] && known == Some(self.members[other].config.own.election_endpoints())
                    });
            }
        }

        (0..self.members.len()).filter(|index| !is_informed[*index] && !is_called(&self.members[*index])).collect()
    }
}
