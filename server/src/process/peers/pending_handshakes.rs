//! Inbound connections from members whose handshake is in progress. Each has its own thread.
//!
//! **Invariants**: the number of threads is bounded per address, and also in total for addresses that belong to no
//! member, so unknown hosts never displace a member. At a limit, the oldest handshake under that limit is cancelled, so
//! idle connections cannot lock anyone out for long.
//!
//! **Not here**: the handshake protocol ([`super::handshake`]), how the connection is used afterwards
//! ([`super::election`]).

use super::handshake::PeerHandshake;
use super::socket::PeerSocket;
use crate::config::Members;
use crate::os::spawn;
use crate::process::resolver::Resolver;
use corral_machine::event_loop::PeerPort;
use mio::net::TcpStream;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Upper bound for the pending handshakes from one address. An ensemble needs a handful.
const PER_ADDRESS: usize = 16;
/// The same for all addresses that belong to no member. A member behind a NAT has such an address.
const MAX_NON_MEMBER_HANDSHAKES: usize = 64;
/// A handshake is not cancelled before it is this old.
const GRACE: Duration = Duration::from_millis(250);
/// The members' names are looked up again at most this often, when an unknown host connects.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct PendingHandshakes {
    handshake: Arc<PeerHandshake>,
    pending: Pending,
    hosts: Vec<String>,
    /// The addresses of these hosts by their index, as far as they are known.
    addresses: BTreeMap<usize, Vec<IpAddr>>,
    resolver: Resolver<usize, Vec<IpAddr>>,
    next_lookup: Duration,
}

/// The pending handshakes, the oldest first.
#[derive(Default)]
struct Pending(Vec<Handshake>);

struct Handshake {
    since: Duration,
    address: IpAddr,
    is_of_member: bool,
    /// It is gone with the handshake's thread.
    is_cancelled: Weak<AtomicBool>,
}

impl Pending {
    /// Admits a handshake, and returns the flag that cancels it. `None` if it is refused.
    fn admit(&mut self, now: Duration, address: IpAddr, is_of_member: bool) -> Option<Arc<AtomicBool>> {
        self.0.retain(|handshake| handshake.is_cancelled.strong_count() > 0);
        if !self.try_free_slot(now, PER_ADDRESS, |handshake| handshake.address == address) {
            return None;
        }
        if !is_of_member && !self.try_free_slot(now, MAX_NON_MEMBER_HANDSHAKES, |handshake| !handshake.is_of_member) {
            return None;
        }

        let flag = Arc::new(AtomicBool::new(false));
        self.0.push(Handshake { since: now, address, is_of_member, is_cancelled: Arc::downgrade(&flag) });
        Some(flag)
    }

    /// Returns true if fewer than `max` matching handshakes are running, after the oldest one was cancelled if
    /// necessary.
    fn try_free_slot(&self, now: Duration, max: usize, is_match: impl Fn(&Handshake) -> bool) -> bool {
        let matching = || self.0.iter().filter(|handshake| is_match(handshake));
        let flags = matching().filter_map(|handshake| Some((handshake.since, handshake.is_cancelled.upgrade()?)));
        let running: Vec<_> = flags.filter(|(_, flag)| !flag.load(Ordering::Relaxed)).collect();

        // The threads of cancelled handshakes need a moment to end.
        if matching().count() >= 2 * max {
            return false;
        }
        if running.len() < max {
            return true;
        }

        let (oldest_since, cancel_oldest) = &running[0];
        if now < *oldest_since + GRACE {
            return false;
        }
        cancel_oldest.store(true, Ordering::Relaxed);
        true
    }
}

impl PendingHandshakes {
    pub(crate) fn new(handshake: Arc<PeerHandshake>, members: &Members) -> PendingHandshakes {
        let mut pending_handshakes = PendingHandshakes {
            handshake,
            pending: Pending::default(),
            hosts: Vec::new(),
            addresses: BTreeMap::new(),
            resolver: Resolver::new(Arc::new(|| ())),
            next_lookup: Duration::ZERO,
        };
        pending_handshakes.set_members(members);
        pending_handshakes
    }

    pub(crate) fn set_members(&mut self, members: &Members) {
        self.hosts = members.hosts();
        self.next_lookup = Duration::ZERO;
        self.addresses.retain(|index, _| *index < self.hosts.len());
        self.look_up(Duration::ZERO);
    }

    fn look_up(&mut self, now: Duration) {
        if now >= self.next_lookup {
            self.next_lookup = now + LOOKUP_INTERVAL;
            for (index, host) in self.hosts.iter().enumerate() {
                let name = (host.clone(), 0);
                self.resolver.resolve(index, host, move || {
                    let addresses = name.to_socket_addrs()?.map(|address| address.ip().to_canonical());
                    Ok(Some(addresses.collect()))
                });
            }
        }
    }

    /// Returns true if the address is known to be a member's. If not, a member may have moved.
    fn is_of_member(&mut self, now: Duration, address: IpAddr) -> bool {
        while let Some((id, found)) = self.resolver.next() {
            if let Ok(addresses) = found {
                self.addresses.insert(id, addresses);
            }
        }

        let is_known = self.addresses.values().any(|addresses| addresses.contains(&address));
        if !is_known {
            self.look_up(now);
        }
        is_known
    }

    /// Starts the handshake with a member that has connected to this `port`. `on_success` is called in another thread,
    /// if the connection can be used.
    pub(crate) fn start(
        &mut self,
        now: Duration,
        socket: TcpStream,
        remote: SocketAddr,
        port: PeerPort,
        on_success: impl FnOnce(PeerSocket) + Send + 'static,
    ) {
        let address = remote.ip().to_canonical();
        let is_of_member = self.is_of_member(now, address);
        let Some(is_cancelled) = self.pending.admit(now, address, is_of_member) else {
            tracing::warn!("{remote} is refused on the election or quorum port: too many handshakes are pending");
            return;
        };

        let handshake = self.handshake.clone();
        let body = move || {
            let is_wanted = || !is_cancelled.load(Ordering::Relaxed);
            if let Ok(member) = handshake.accepted(socket, remote, port, &is_wanted) {
                on_success(member);
            }
        };
        if let Err(error) = spawn("handshake", body) {
            tracing::warn!("{remote} is refused: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    #[test]
    fn one_address_displaces_only_its_own_handshakes() {
        let mut pending = Pending::default();
        let other = pending.admit(Duration::ZERO, host(1), false).unwrap();
        let mut flood = |now| Vec::from_iter((0..100).filter_map(|_| pending.admit(now, host(2), false)));
        let first = flood(Duration::ZERO);
        let second = flood(GRACE);
        let third = flood(2 * GRACE);
        assert_eq!([first.len(), second.len(), third.len()], [PER_ADDRESS, PER_ADDRESS, 0]);
        assert!(first.iter().all(|flag| flag.load(Ordering::Relaxed)));
        assert!(!other.load(Ordering::Relaxed));
        // The cancelled threads end.
        drop(first);
        assert_eq!(flood(2 * GRACE).len(), PER_ADDRESS);
    }

    /// Regression: a few hundred silent connections a second kept the members out.
    #[test]
    fn strangers_neither_keep_a_member_out_nor_cancel_its_handshake() {
        let mut pending = Pending::default();
        let early = pending.admit(Duration::ZERO, host(1), true).unwrap();
        let mut flood = |now| Vec::from_iter((10..250).filter_map(|number| pending.admit(now, host(number), false)));
        let strangers = [flood(Duration::ZERO), flood(GRACE), flood(2 * GRACE)];
        assert_eq!(strangers.each_ref().map(Vec::len), [MAX_NON_MEMBER_HANDSHAKES, MAX_NON_MEMBER_HANDSHAKES, 0]);
        assert!(pending.admit(2 * GRACE, host(2), true).is_some());
        assert!(!early.load(Ordering::Relaxed));
    }
}
