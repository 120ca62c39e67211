//! When a member's fallback addresses are dialled: those at which it was seen, in case its name is stale or does not
//! resolve. As in Happy Eyeballs (RFC 8305), the name has a short head start, and then the attempts race.
//!
//! **Invariant**: a fallback never delays or fails an attempt by name. Behind NAT or a proxy, it leads nowhere.
//!
//! **Not here**: the addresses ([`super::vote_addresses`]), and the connections ([`super::votes`]).

use corral_proto::ServerId;
use corral_zab::PeerPort;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The head start of a name stops doubling after this many wins of a fallback address.
const WINS_MAX: u32 = 5;

/// The schedule for one port of one member.
struct Schedule {
    at: Duration,
    /// The pause after that attempt.
    backoff: Duration,
    /// No attempt follows one at or after this time.
    until: Duration,
    /// The name has resolved to this address, so it is not dialled twice.
    resolved: Option<IpAddr>,
}

pub(super) struct Fallbacks {
    /// [`super::votes::VoteOptions::retry`], of which the delays are fractions.
    retry: Duration,
    schedules: BTreeMap<(ServerId, PeerPort), Schedule>,
    /// The fallback address of the last link to each member that was opened at one, and how many links in a row were.
    used: BTreeMap<ServerId, (IpAddr, u32)>,
}

impl Fallbacks {
    pub(super) fn new(retry: Duration) -> Fallbacks {
        Fallbacks { retry, schedules: BTreeMap::new(), used: BTreeMap::new() }
    }

    /// Schedules one attempt at the election port of a member.
    pub(super) fn schedule_election(&mut self, now: Duration, to: ServerId) {
        self.schedule((to, PeerPort::Election), now + self.retry / 100, now);
    }

    /// Schedules attempts at a leader or an observer master in place of all earlier ones. They are repeated until
    /// `until`, because a new leader refuses connections for a moment, and the attempt by name may never be answered.
    ///
    /// A proxy may accept a connection that leads nowhere. So if one of the `addresses` has won a race before, the name
    /// gets a long head start, which doubles with each further win.
    pub(super) fn schedule_link(
        &mut self,
        now: Duration,
        target: (ServerId, PeerPort),
        addresses: &[IpAddr],
        until: Duration,
    ) {
        self.schedules.retain(|other, _| other.1 == PeerPort::Election || *other == target);
        if addresses.is_empty() {
            return;
        }

        let head_start = match self.used.get(&target.0) {
            Some((used, wins)) if addresses.contains(used) => self.retry * (1 << wins),
            _ => self.retry / 100,
        };
        self.schedule(target, now + head_start, until);
    }

    /// An attempt that is already scheduled is not postponed.
    fn schedule(&mut self, target: (ServerId, PeerPort), at: Duration, until: Duration) {
        let at = self.schedules.get(&target).map_or(at, |pending| pending.at.min(at));
        self.schedules.insert(target, Schedule { at, backoff: self.retry / 100, until, resolved: None });
    }

    /// The attempt by name goes to this address.
    pub(super) fn resolved(&mut self, target: (ServerId, PeerPort), address: IpAddr) {
        if let Some(schedule) = self.schedules.get_mut(&target) {
            schedule.resolved = Some(address);
        }
    }

    /// Ends the attempts at a port. Returns false if there were none.
    pub(super) fn cancel(&mut self, target: (ServerId, PeerPort)) -> bool {
        self.schedules.remove(&target).is_some()
    }

    /// A link to a member was opened at this fallback address.
    pub(super) fn won(&mut self, to: ServerId, address: IpAddr) {
        let before = self.used.get(&to).filter(|(used, _)| *used == address).map_or(0, |(_, wins)| *wins);
        self.used.insert(to, (address, (before + 1).min(WINS_MAX)));
    }

    /// A link to a member was opened by name.
    pub(super) fn lost(&mut self, to: ServerId) {
        if let Some((_, wins)) = self.used.get_mut(&to) {
            *wins = 1;
        }
    }

    /// Forgets a member that has left or moved.
    pub(super) fn forget(&mut self, id: ServerId) {
        self.schedules.retain(|(to, _), _| *to != id);
        self.used.remove(&id);
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.schedules.values().map(|schedule| schedule.at).min()
    }

    /// Takes the attempts that are due, each with the address that it must leave out.
    pub(super) fn take_due(&mut self, now: Duration) -> Vec<(ServerId, PeerPort, Option<IpAddr>)> {
        let mut due = Vec::new();
        self.schedules.retain(|&(to, port), schedule| {
            if now < schedule.at {
                return true;
            }
            due.push((to, port, schedule.resolved));
            schedule.at = now + schedule.backoff;
            schedule.backoff = (2 * schedule.backoff).min(self.retry / 5);
            now < schedule.until
        });
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: (ServerId, PeerPort) = (ServerId(3), PeerPort::Quorum);

    #[test]
    fn an_address_that_has_won_before_cannot_starve_the_name() {
        let ms = Duration::from_millis;
        let [proxy, moved] = [1, 2].map(|host| IpAddr::from([10, 0, 0, host]));
        let mut fallbacks = Fallbacks::new(ms(500));

        for (address, head_start) in [(proxy, 1000), (proxy, 2000), (moved, 5)] {
            fallbacks.won(LEADER.0, proxy);
            fallbacks.schedule_link(ms(0), LEADER, &[address], ms(5000));
            assert_eq!(fallbacks.deadline(), Some(ms(head_start)));
            assert!(fallbacks.cancel(LEADER));
        }
    }
}
