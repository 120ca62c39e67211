//! The properties that are checked at the end of a turn: memory bounds, staleness and backpressure.
//!
//! **Not here**: the properties of ZAB (`history`), the guarantees to clients (`client`), session expiry (`sessions`),
//! and promptness (`clients`, `streams`).

use super::super::network::{ClosedLink, Pipe};
use super::super::settings::Settings;
use super::*;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_machine::budget::BudgetState;
use corral_machine::event_loop::CoreMachine;

/// The largest items, in bytes, that may go beyond a bound, without the padding of a value: a request or an event of
/// the simulated clients, a record with the memory block that it holds, and the data of one read from a link.
const ITEM_MAX: usize = 1 << 10;
pub(super) const RECORD_MAX: usize = 5 << 10;
pub(super) const READ_MAX: usize = 256 << 10;

/// For how many ticks beyond `syncLimit` a member may serve without a committed transaction: one for the lease of a
/// learner, and one for the interval of the timers and for clocks that are 5 % slow.
const STALENESS_SLACK: u32 = 2;
/// The same for a leader that was replaced. As in Apache's server, it counts the silence of a follower from the arrival
/// of its last packet, which may be late, and checks its quorum only once a tick.
const DEPOSED_LEADER_SLACK: u32 = 4;

impl World {
    /// Checks that a core holds no more than each bound and its last items.
    pub(super) fn check_bounds(&self, machine: &CoreMachine<SimulatedDisk, Pipe>) {
        let Settings { bounds, value_max, .. } = self.plan.settings;
        for BudgetState { what, bytes, max } in machine.budgets() {
            let last = match what {
                // A learner that is joining logs a proposal when it is committed, and one commit may cover a whole
                // window. The batches of one read are padded to whole blocks, which adds up to half in the simulator's
                // small chunks.
                "backlog" => READ_MAX + READ_MAX / 2 + bounds.window() + 2 * (RECORD_MAX + value_max),
                // The bound is enforced when a packet is queued. What was in flight then may have been committed since.
                "learner" => bounds.window() + 2 * (RECORD_MAX + value_max),
                // A buffer that doubles is charged afterwards, and each core may grant one item before it sees that.
                "client_buffers" => max / 2 + 8 * (ITEM_MAX + value_max),
                _ => ITEM_MAX + value_max,
            };
            assert!(bytes <= max + last, "bounds: {what} holds {bytes} bytes; the bound is {max}");
        }
    }

    /// Checks that a member that serves is at most `syncLimit` and [`STALENESS_SLACK`] behind. The time during which
    /// its process was paused does not count. An observer may be that far behind an observer master that is itself that
    /// far behind.
    pub(super) fn check_staleness(&self, index: usize) {
        let member = &self.members[index];
        let Some(life) = &member.life else { return };
        if !member.serves() || !life.replica().takes_clients() {
            return;
        }
        let Some(committed_at) = self.committed_at.get(member.applied) else { return };

        let behind = self.now.saturating_sub(member.paused_until.max(*committed_at));
        let slack = if member.leads() { DEPOSED_LEADER_SLACK } else { STALENESS_SLACK };
        let observes = matches!(life.replica().state(), Some((PeerState::Observing, _)));
        let hops = if observes && self.plan.settings.has_observer_masters { 2 } else { 1 };
        assert!(
            behind
                <= self.plan.settings.tick()
                    * self.plan.settings.first_tick_factor
                    * hops
                    * (self.plan.settings.sync_limit + slack),
            "staleness: server {} serves without {}, which was committed {} ms ago",
            member.id,
            self.history.committed[member.applied].0,
            (self.now - *committed_at).as_millis()
        );
    }

    /// Checks that load alone closes no link between members that serve: clients must wait instead. The exception is a
    /// learner that lags behind the quorum. Its leader may drop it, and goes on leading. If it was an observer master,
    /// its observers go, too.
    pub(super) fn check_backpressure(&mut self, index: usize, has_served: bool, has_led: bool) {
        let closed = self.network.wires.borrow_mut().take_closed_links();
        if !self.is_undisturbed || !has_served {
            return;
        }

        let member = &self.members[index];
        for ClosedLink { by, learner } in closed {
            let learner = &self.members[learner];
            // A learner also closes the connection of an earlier attempt that completes late.
            if by == Side::Dialer {
                assert!(member.serves(), "backpressure: without a fault, server {} leaves its leader", member.id);
                continue;
            }
            if !has_led && !member.serves() {
                continue;
            }

            assert!(member.serves(), "backpressure: without a fault, server {} stops leading", member.id);
            assert!(
                !learner.serves() || learner.applied < self.history.committed.len(),
                "backpressure: without a fault, server {} is dropped although it has everything that is committed",
                learner.id
            );
        }
    }
}
