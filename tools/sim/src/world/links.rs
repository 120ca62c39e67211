//! Connections between members: how they are opened, and when bytes arrive.
//!
//! **Not here**: who opens one, and why (`votes`).

use super::super::aim::Step;
use super::super::network::{Purpose, Side, WireId, Wires};
use super::super::votes::CONNECT_TIMEOUT;
use super::steps::Cause;
use super::*;
use corral_machine::event_loop::PeerPort;
use std::io::ErrorKind;

/// The pause after which TCP repeats an attempt to open a connection that nobody has answered. It doubles each time.
/// (In production it is 1 s, and all limits are 40 times as long.)
const CALL_AGAIN: Duration = Duration::from_millis(25);

impl World {
    /// Schedules the arrival of a message after the network's delay.
    pub(super) fn transmit(&mut self, arrival: Event) {
        self.transmit_not_before(self.now, arrival);
    }

    fn transmit_not_before(&mut self, earliest: Duration, arrival: Event) {
        let at = earliest.max(self.now + self.network.delay(self.now, &mut self.random));
        self.at(at, arrival);
        if self.network.is_slow(self.now) {
            self.delayed.insert((at, self.number));
        }
    }

    /// Ends all network faults, and delivers the delayed messages at once, so that the liveness deadlines can count
    /// from now. Each connection keeps its order, because its bytes wait in a queue and an arrival takes them from the
    /// front.
    pub(super) fn heal_network(&mut self) {
        self.network.heal();
        for key in std::mem::take(&mut self.delayed) {
            if let Some(arrival) = self.events.remove(&key) {
                self.at(self.now, arrival);
            }
        }
    }

    /// A call from one member to another arrives, for the `tries`th time. It is answered on any of the ports with these
    /// `numbers`.
    pub(super) fn call(&mut self, wire: WireId, numbers: Vec<u16>, tries: u32) {
        let (from, to, port) = match self.network.wires.borrow().get(wire) {
            Some(wire) => (wire.end(Side::Dialer).member, wire.end(Side::Called).member, wire.port),
            None => return,
        };

        let firewall = self.network.firewall(self.now, wire);
        let is_dropped = firewall.is_some_and(|rule| !rule.refuses);
        if !self.passes_both_ways(from, to) || is_dropped || self.members[to].is_dark {
            let backoff = self.plan.settings.scaled(CALL_AGAIN) * (1 << tries.min(8));
            self.at(self.now + backoff, Event::Call(wire, numbers, tries + 1));
            return;
        }

        let is_listening = self.listening_port(to, port).is_some_and(|number| numbers.contains(&number));
        if firewall.is_some() || !is_listening {
            self.transmit(Event::Opened(wire, Err(ErrorKind::ConnectionRefused)));
            return;
        }

        let process = &mut self.members[to].life.as_mut().expect("checked above").process;
        let id = process.id;
        let pipe = Wires::take_call(&self.network.wires, wire, id);
        match port {
            PeerPort::Election => {
                process.votes.as_mut().expect("checked above").called.push(pipe);
                self.at(self.now, Event::Votes(id));
            }
            PeerPort::Quorum | PeerPort::Observer => {
                process.connected_learners.push_back(pipe);
                self.at(self.now, Event::LearnerConnected(id));
            }
        }
        self.transmit(Event::Opened(wire, Ok(())));
    }

    /// The number of the port on which a member accepts this kind of connection now.
    fn listening_port(&self, member: usize, port: PeerPort) -> Option<u16> {
        let process = &self.members[member].life.as_ref()?.process;
        match port {
            PeerPort::Election => process.votes.as_ref().map(|votes| votes.members.own.addresses[0].election.port),
            PeerPort::Quorum | PeerPort::Observer => process.learner_port,
        }
    }

    fn passes_both_ways(&mut self, one: usize, other: usize) -> bool {
        self.network.passes(self.now, one, other) && self.network.passes(self.now, other, one)
    }

    /// Plans arrival events for what was written to wires.
    pub(super) fn plan_wires(&mut self) {
        let touched = self.network.wires.borrow_mut().take_touched(self.now);
        for (id, side, earliest) in touched {
            self.transmit_not_before(earliest, Event::Wire(id, side));
        }
    }

    /// Bytes, or the end of the stream, arrive at one end of a wire.
    pub(super) fn arrive(&mut self, id: WireId, side: Side) {
        let wires = self.network.wires.clone();
        let ends = wires.borrow().get(id).map(|wire| (wire.end(side), wire.end(side.other()), wire.is_deserted(side)));
        let Some((to, from, is_deserted)) = ends else { return };
        if let Some(at) = wires.borrow().postponed(id, side, self.now) {
            return self.at(at, Event::Wire(id, side));
        }

        let is_dropped = self.network.firewall(self.now, id).is_some_and(|rule| !rule.refuses);
        if !self.network.passes(self.now, from.member, to.member)
            || is_dropped
            || (is_deserted && self.members[to.member].is_dark)
        {
            let stuck = wires.borrow_mut().wait(id, side, self.now);
            let purpose = wires.borrow().get(id).and_then(|wire| wire.purpose(side.other()));
            let is_for_votes = matches!(purpose, Some(Purpose::Votes(_)));
            if is_for_votes && stuck > self.plan.settings.scaled(CONNECT_TIMEOUT) {
                wires.borrow_mut().time_out(id, side.other());
                self.notify_readiness(id, side.other(), false, true);
            }

            let at = self.within(self.plan.settings.tick().as_micros() as u64 * 2 / 5);
            return self.at(at, Event::Wire(id, side));
        }

        if is_deserted {
            // The member runs again, and knows nothing of this wire.
            wires.borrow_mut().cut(id, side.other(), &mut self.random);
            return self.plan_wires();
        }

        let bytes_max = [100, 4096, usize::MAX][self.random.random_range(0..3)];
        let bandwidth = self.network.bandwidth(self.now, [from.member, to.member]);
        let arrived = wires.borrow_mut().arrive(id, side, bytes_max, self.now, bandwidth);
        if let Some(arrived) = arrived {
            self.expiries.heard.insert((to.member, from.member), self.now);
            self.notify_readiness(id, side, arrived.is_readable, arrived.is_closed);
        }
        self.plan_wires();
    }

    /// Tells the thread that uses one end of a wire that it can go on.
    fn notify_readiness(&mut self, id: WireId, side: Side, is_readable: bool, is_closed: bool) {
        let wires = self.network.wires.clone();
        let user = wires.borrow().get(id).map(|wire| (wire.end(side), wire.purpose(side)));
        let Some((life, Some(purpose))) = user else { return };
        if !self.is_alive(life) {
            return;
        }

        match purpose {
            Purpose::Votes(conn) => {
                let process = &mut self.members[life.member].life.as_mut().expect("checked above").process;
                process.votes.as_mut().expect("it has made this wire").events.push(conn);
                self.votes_turn(life);
            }
            Purpose::Link(link) => self.on_core(life.member, 0, Cause::Event, |world, machine, _| {
                let serves = machine.driver.as_ref().is_some_and(|member| member.replica.is_serving());
                if is_readable && side == Side::Dialer && !serves {
                    world.crashes.steps.push(Step::Received);
                }
                machine.link_event(link, is_readable, is_closed);
            }),
        }
    }

    /// Breaks a wire. A part of the bytes in transit still arrives.
    pub(super) fn break_wire(&mut self, id: WireId) {
        for side in Side::BOTH {
            self.network.wires.borrow_mut().cut(id, side, &mut self.random);
        }
        self.plan_wires();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Size;
    use crate::settings::Settings;

    /// The pending arrivals on connections between members, in order, each with its time.
    fn arrivals(world: &World) -> Vec<(Duration, WireId, Side)> {
        let events = world.events.iter().filter_map(|((at, _), event)| match event {
            Event::Wire(id, side) => Some((*at, *id, *side)),
            _ => None,
        });
        events.collect()
    }

    #[test]
    fn healing_delivers_messages_that_were_delayed_past_the_liveness_deadline() {
        let size = Size { servers: 3, observers: 0, clients: 3, steps: 0 };
        let plan = Plan { seed: 1, size, grows: false, settings: Settings::PLAIN, faults: Vec::new() };
        let scratch = tempfile::tempdir().unwrap();
        let mut world = World::new(plan, scratch.path());
        let slow_until = Duration::from_secs(600);
        world.network.slow_down(slow_until);
        world.is_undisturbed = false;
        while !matches!(arrivals(&world)[..], [_, .., (last, ..)] if last > world.now + LEADER) {
            assert!(world.now < slow_until, "no message was delayed past the deadline");
            world.step();
        }
        let expected: Vec<_> = arrivals(&world).into_iter().map(|(_, id, side)| (world.now, id, side)).collect();
        world.end_faults();
        assert_eq!(arrivals(&world), expected);
        world.settle();
    }
}
