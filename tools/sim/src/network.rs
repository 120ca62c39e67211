//! The simulated network: streams between members, partitions and delays.
//!
//! A wire has two ends, which members read and write like a socket. Each direction is a lane, with bytes in
//! transit and bytes that have arrived. A lane has limited capacity, preserves order, adds latency, and stalls
//! while a partition separates its ends.
//!
//! When one end closes, the other end reads everything that was sent before, and then the end of the stream. If it
//! writes meanwhile, the connection is reset, and it reads only a part. It also reads only a part when the process at
//! the first end dies. During a partition, or if the whole member has lost power, it notices neither event and must
//! rely on a timeout.
//!
//! **Not here**: when anything arrives ([`super::world`]), and what it means.

use super::coverage::Probe;
use super::history::Entry;
use super::plan::{Firewall, StaleAnswer};
use corral_engine::disk::metered::Scope;
use corral_machine::event_loop::{PeerPort, PeerStream};
use corral_proto::Zxid;
use corral_proto::peer::{Packet, PacketKind, Parsed};
use corral_zab::LinkId;
use rand::RngExt;
use rand::rngs::SmallRng;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LifeId {
    pub(super) member: usize,
    /// Counts the lives of the member, from 1.
    pub(super) number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Called,
    Dialer,
}

impl Side {
    pub(super) const BOTH: [Side; 2] = [Side::Called, Side::Dialer];

    pub(super) fn other(self) -> Side {
        match self {
            Side::Called => Side::Dialer,
            Side::Dialer => Side::Called,
        }
    }
}

pub(super) type WireId = u64;

/// What a member uses its end of a wire for, and how it calls it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Votes(usize),
    Link(LinkId),
}

/// One direction of a wire: the bytes for one end.
#[derive(Default)]
struct Lane {
    sent: VecDeque<u8>,
    arrived: VecDeque<u8>,
    capacity: usize,
    /// The other end has found it full, and waits to write again.
    is_full: bool,
    /// The last write of the other end was refused.
    is_blocked: bool,
    /// This end has written to a peer that had closed, so the stream ends with an error.
    is_reset: bool,
    /// With limited bandwidth, no further bytes arrive before this time.
    busy_until: Duration,
    /// When it was last used. That is in the future during a turn that takes simulated time.
    touched_at: Duration,
    /// The other end has closed or died. `has_end`: this has arrived here.
    is_closed: bool,
    has_end: bool,
    is_planned: bool,
    /// Nothing has passed since then.
    stuck_since: Option<Duration>,
}

/// A connection between two members.
pub(super) struct Wire {
    ends: [LifeId; 2],
    addresses: [IpAddr; 2],
    pub(super) port: PeerPort,
    /// `None` while it is being opened, then the result.
    opening: Option<Result<(), ErrorKind>>,
    purposes: [Option<Purpose>; 2],
    is_open: [bool; 2],
    /// The member at one end has lost power, and the other end does not know it.
    is_silent: bool,
    lanes: [Lane; 2],
    /// The history in the snapshot that was sent over it.
    pub(super) snapshot: Option<Vec<Entry>>,
    /// What the called member has sent on a link and is not parsed yet, until `sync_order` is known.
    head: Vec<u8>,
    sync_order: Option<(PacketKind, Zxid)>,
}

impl Wire {
    pub(super) fn end(&self, side: Side) -> LifeId {
        self.ends[side as usize]
    }

    pub(super) fn purpose(&self, side: Side) -> Option<Purpose> {
        self.purposes[side as usize]
    }

    /// True if the process at an end of an open wire is gone, and the other end does not know it.
    pub(super) fn is_deserted(&self, side: Side) -> bool {
        self.is_silent && !self.is_open[side as usize]
    }

    /// The packet with which the leader has begun the synchronization on this link: `DIFF`, `TRUNC` or `SNAP`.
    pub(super) fn sync_order(&self) -> Option<(PacketKind, Zxid)> {
        self.sync_order
    }

    fn parse_sync_order(&mut self, bytes: &[u8]) {
        self.head.extend(bytes);
        while let Ok(Parsed::Complete(Packet { kind, zxid, .. }, used)) = Packet::parse(&self.head, usize::MAX) {
            if !matches!(kind, PacketKind::Ping | PacketKind::LeaderInfo) {
                self.sync_order = Some((kind, zxid));
                return;
            }
            self.head.drain(..used);
        }
    }

    fn lane(&mut self, side: Side) -> &mut Lane {
        &mut self.lanes[side as usize]
    }
}

#[derive(Default)]
pub(super) struct Wires {
    wires: BTreeMap<WireId, Wire>,
    next: WireId,
    /// Ends that need an arrival event, because bytes are in transit or the end may write again.
    touched: BTreeSet<(WireId, Side)>,
    closed_links: Vec<ClosedLink>,
    /// How often each host has moved to a new address.
    moves: BTreeMap<usize, u8>,
}

/// The host that has or had an address.
pub(super) fn host_at(address: IpAddr) -> usize {
    let IpAddr::V4(address) = address else { panic!("no host has the address {address}") };
    usize::from(address.octets()[3]) - 1
}

/// The address of a host after this number of moves.
fn address_after(host: usize, moves: u8) -> IpAddr {
    [10, 0, moves, host as u8 + 1].into()
}

/// A link between a learner and its leader that one of them has closed while the other still had it open.
pub(super) struct ClosedLink {
    pub(super) by: Side,
    pub(super) learner: usize,
}

/// What a member finds at its end after an arrival.
pub(super) struct Arrived {
    pub(super) is_readable: bool,
    pub(super) is_closed: bool,
}

impl Wires {
    pub(super) fn address(&self, host: usize) -> IpAddr {
        address_after(host, self.moves.get(&host).copied().unwrap_or_default())
    }

    /// Gives a host a new address. Returns the old one.
    fn move_host(&mut self, host: usize) -> IpAddr {
        let old = self.address(host);
        let moves = self.moves.entry(host).or_default();
        *moves = moves.wrapping_add(1);
        old
    }

    /// A wire was dialled at an address that its host has left.
    pub(super) fn misdirect(&mut self, id: WireId, address: IpAddr) {
        self.wires.get_mut(&id).expect("the dialer has it open").addresses[Side::Called as usize] = address;
    }

    /// Begins to open a wire. Returns it with the end of the dialer.
    fn dial(
        this: &Rc<RefCell<Wires>>,
        from: LifeId,
        to: usize,
        port: PeerPort,
        capacities: [usize; 2],
    ) -> (WireId, Pipe) {
        let mut wires = this.borrow_mut();
        wires.next += 1;
        let id = wires.next;

        let nobody = LifeId { member: to, number: 0 };
        let wire = Wire {
            ends: [nobody, from],
            addresses: [wires.address(to), wires.address(from.member)],
            port,
            opening: None,
            purposes: [None; 2],
            is_open: [false, true],
            is_silent: false,
            lanes: capacities.map(|capacity| Lane { capacity, ..Lane::default() }),
            snapshot: None,
            head: Vec::new(),
            sync_order: None,
        };
        wires.wires.insert(id, wire);
        (id, Pipe { wires: this.clone(), id, side: Side::Dialer })
    }

    /// A call has reached a process. Returns the end of the process that was called.
    pub(super) fn take_call(this: &Rc<RefCell<Wires>>, id: WireId, called: LifeId) -> Pipe {
        let mut wires = this.borrow_mut();
        let wire = wires.wires.get_mut(&id).expect("the caller has looked at it");
        wire.ends[Side::Called as usize] = called;
        wire.is_open[Side::Called as usize] = true;
        Pipe { wires: this.clone(), id, side: Side::Called }
    }

    /// The dialer learns how its call has ended.
    pub(super) fn opened(&mut self, id: WireId, result: Result<(), ErrorKind>) {
        if let Some(wire) = self.wires.get_mut(&id) {
            wire.opening = Some(result);
            self.touched.insert((id, Side::Dialer));
        }
    }

    pub(super) fn get(&self, id: WireId) -> Option<&Wire> {
        self.wires.get(&id)
    }

    /// The wire for which a life uses this id.
    pub(super) fn find(&mut self, life: LifeId, link: LinkId) -> Option<&mut Wire> {
        self.wires.values_mut().find(|wire| {
            let is_link = |side| wire.end(side) == life && wire.purpose(side) == Some(Purpose::Link(link));
            Side::BOTH.into_iter().any(is_link)
        })
    }

    /// The newest link that a learner has open to a leader.
    pub(super) fn link_to_leader(&mut self, learner: LifeId) -> Option<&mut Wire> {
        self.wires.values_mut().rfind(|wire| {
            let is_link = matches!(wire.purpose(Side::Dialer), Some(Purpose::Link(_)));
            is_link && wire.end(Side::Dialer) == learner && wire.is_open[Side::Dialer as usize]
        })
    }

    /// True if a leader waits for buffer space on a link to this learner.
    pub(super) fn is_blocked(&self, leader: LifeId, learner: usize) -> bool {
        let is_between = |wire: &&Wire| wire.end(Side::Called) == leader && wire.end(Side::Dialer).member == learner;
        self.wires.values().filter(is_between).any(|wire| wire.lanes[Side::Dialer as usize].is_blocked)
    }

    /// The links that were closed since the last call.
    pub(super) fn take_closed_links(&mut self) -> Vec<ClosedLink> {
        std::mem::take(&mut self.closed_links)
    }

    pub(super) fn ids(&self) -> Vec<WireId> {
        self.wires.keys().copied().collect()
    }

    /// Returns the ends that need an arrival event and have none, each with the earliest time for it. The caller
    /// plans the events.
    pub(super) fn take_touched(&mut self, now: Duration) -> Vec<(WireId, Side, Duration)> {
        let touched = std::mem::take(&mut self.touched);
        let mut planned = Vec::new();
        for (id, side) in touched {
            let Some(wire) = self.wires.get_mut(&id) else { continue };
            let has_end = wire.is_open[side as usize] || wire.is_deserted(side);
            let lane = wire.lane(side);
            lane.touched_at = lane.touched_at.max(now);

            if has_end && !lane.is_planned {
                lane.is_planned = true;
                planned.push((id, side, lane.busy_until));
            }
        }
        planned
    }

    /// The time to which an arrival must be postponed, because it would carry bytes that are written after `now`.
    pub(super) fn postponed(&self, id: WireId, side: Side, now: Duration) -> Option<Duration> {
        let touched_at = self.wires.get(&id)?.lanes[side as usize].touched_at;
        (touched_at > now).then_some(touched_at)
    }

    /// Moves up to `bytes_max` bytes from transit to their end, over a link of `bandwidth` bytes per second. `None` if
    /// the wire is gone.
    pub(super) fn arrive(
        &mut self,
        id: WireId,
        side: Side,
        bytes_max: usize,
        now: Duration,
        bandwidth: Option<u64>,
    ) -> Option<Arrived> {
        let wire = self.wires.get_mut(&id)?;
        let lane = wire.lane(side);
        lane.is_planned = false;
        lane.stuck_since = None;

        let mut count = lane.sent.len().min(bytes_max);
        lane.busy_until = now;
        if let Some(rate) = bandwidth {
            // One arrival carries at most the bytes of 5 ms.
            count = count.min(rate as usize / 200);
            lane.busy_until += Duration::from_micros(count as u64 * 1_000_000 / rate);
        }
        lane.arrived.extend(lane.sent.drain(..count));

        if lane.sent.is_empty() {
            lane.has_end |= lane.is_closed;
        } else {
            self.touched.insert((id, side));
        }
        Some(Arrived { is_readable: !lane.arrived.is_empty(), is_closed: lane.has_end })
    }

    /// Nothing passes to one end. Returns for how long. The caller plans the arrival again.
    pub(super) fn wait(&mut self, id: WireId, side: Side, now: Duration) -> Duration {
        let Some(wire) = self.wires.get_mut(&id) else { return Duration::ZERO };
        let lane = wire.lane(side);
        lane.is_planned = true;
        now - *lane.stuck_since.get_or_insert(now)
    }

    /// One end gives up, because the other one acknowledges nothing. If its process is gone, nobody is there to do
    /// that.
    pub(super) fn time_out(&mut self, id: WireId, side: Side) {
        if let Some(wire) = self.wires.get_mut(&id)
            && wire.is_open[side as usize]
        {
            let lane = wire.lane(side);
            lane.is_closed = true;
            lane.has_end = true;
        }
    }

    /// The member at one end loses power. Without a word, the other end learns of it only if it sends something.
    pub(super) fn desert(&mut self, id: WireId, side: Side) {
        if let Some(wire) = self.wires.get_mut(&id) {
            wire.is_silent = wire.opening.is_some();
            wire.lane(side.other()).sent.clear();
        }
    }

    /// Ends the stream to one end, and drops a random part of the bytes in transit.
    pub(super) fn cut(&mut self, id: WireId, to: Side, random: &mut SmallRng) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        let lane = wire.lane(to);
        lane.sent.truncate(random.random_range(0..=lane.sent.len()));
        lane.is_closed = true;
        self.touched.insert((id, to));
    }

    /// The wires of a life, each with the end that it has.
    pub(super) fn of(&self, life: LifeId) -> Vec<(WireId, Side)> {
        let of = |wire: &Wire| Side::BOTH.into_iter().find(|side| wire.end(*side) == life);
        self.wires.iter().filter_map(|(id, wire)| of(wire).map(|side| (*id, side))).collect()
    }

    fn close(&mut self, id: WireId, side: Side) {
        let Some(wire) = self.wires.get_mut(&id) else { return };
        wire.is_open[side as usize] = false;
        if !wire.is_open[side.other() as usize] {
            self.wires.remove(&id);
            return;
        }

        if matches!(wire.purpose(side), Some(Purpose::Link(_))) {
            self.closed_links.push(ClosedLink { by: side, learner: wire.end(Side::Dialer).member });
        }
        if !wire.is_silent {
            wire.lane(side.other()).is_closed = true;
            self.touched.insert((id, side.other()));
        }
    }
}

/// One end of a wire, which its member uses like a socket.
pub(super) struct Pipe {
    wires: Rc<RefCell<Wires>>,
    id: WireId,
    side: Side,
}

impl Pipe {
    pub(super) fn remote(&self) -> SocketAddr {
        (self.wires.borrow().wires[&self.id].addresses[self.side.other() as usize], 2888).into()
    }

    pub(super) fn is_for(&mut self, purpose: Purpose) {
        let wires = &mut *self.wires.borrow_mut();
        if let Some(wire) = wires.wires.get_mut(&self.id) {
            wire.purposes[self.side as usize] = Some(purpose);
            // Something may have arrived before.
            wires.touched.insert((self.id, self.side));
        }
    }
}

impl PeerStream for Pipe {
    fn is_open(&self) -> io::Result<bool> {
        match self.wires.borrow().wires[&self.id].opening {
            None => Ok(false),
            Some(result) => result.map(|()| true).map_err(io::Error::from),
        }
    }
}

impl Read for Pipe {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let _network = Scope::unmetered();
        let wires = &mut *self.wires.borrow_mut();
        let lane = wires.wires.get_mut(&self.id).expect("this end is open").lane(self.side);

        let count = lane.arrived.read(into)?;
        if count == 0 && !lane.has_end {
            return Err(ErrorKind::WouldBlock.into());
        }
        if count == 0 && lane.is_reset {
            return Err(ErrorKind::ConnectionReset.into());
        }

        if std::mem::take(&mut lane.is_full) {
            wires.touched.insert((self.id, self.side.other()));
        }
        Ok(count)
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _network = Scope::unmetered();
        let wires = &mut *self.wires.borrow_mut();
        let wire = wires.wires.get_mut(&self.id).expect("this end is open");
        if wire.lane(self.side).has_end {
            return Err(ErrorKind::BrokenPipe.into());
        }

        let to = self.side.other();
        let is_open = wire.is_open[to as usize] || wire.is_silent;
        let incoming = wire.lane(self.side);
        if !is_open && !incoming.is_reset {
            // The peer answers with a reset, and discards what it had not transmitted yet.
            Probe::ConnectionReset.hit();
            incoming.is_reset = true;
            incoming.sent.truncate(incoming.sent.len() / 2);
        }

        let lane = wire.lane(to);
        if !is_open || lane.is_closed {
            // The other end is gone, but this end does not know it yet. The bytes are lost.
            return Ok(bytes.len());
        }

        let count = lane.capacity.saturating_sub(lane.sent.len() + lane.arrived.len()).min(bytes.len());
        lane.is_blocked = count == 0;
        if count == 0 {
            lane.is_full = true;
            return Err(ErrorKind::WouldBlock.into());
        }

        lane.sent.extend(&bytes[..count]);
        if self.side == Side::Called && wire.port != PeerPort::Election && wire.sync_order.is_none() {
            wire.parse_sync_order(&bytes[..count]);
        }
        wires.touched.insert((self.id, to));
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.wires.borrow_mut().close(self.id, self.side);
    }
}

/// Partitions and delays, and all wires.
#[derive(Default)]
pub(super) struct Network {
    pub(super) wires: Rc<RefCell<Wires>>,
    /// The partitions in force, each with the time when it ends.
    partitions: Vec<(Vec<bool>, Duration)>,
    one_ways: Vec<(usize, usize, Duration)>,
    firewalls: Vec<(Firewall, Duration)>,
    /// The hosts whose names are stale, each with the answer, its old address, and the time when the cache expires.
    stale_names: BTreeMap<usize, (StaleAnswer, IpAddr, Duration)>,
    slow_until: Duration,
    /// Limits in bytes per second, each for the links of one member or of all, and with the time when it ends.
    bandwidths: Vec<(Option<usize>, u64, Duration)>,
    /// The least capacity of a lane in bytes.
    pub(super) capacity_min: usize,
}

impl Network {
    pub(super) fn divide(&mut self, sides: Vec<bool>, until: Duration) {
        self.partitions.push((sides, until));
    }

    pub(super) fn block(&mut self, from: usize, to: usize, until: Duration) {
        self.one_ways.push((from, to, until));
    }

    pub(super) fn add_firewall(&mut self, firewall: Firewall, until: Duration) {
        self.firewalls.push((firewall, until));
    }

    /// Gives a host a new address, which lookups of its name return only from `until` on.
    pub(super) fn move_host(&mut self, host: usize, answer: StaleAnswer, until: Duration) {
        let old = self.wires.borrow_mut().move_host(host);
        self.stale_names.insert(host, (answer, old, until));
    }

    /// The answer for the name of a host and its old address, if the name is stale now.
    pub(super) fn stale_name(&self, now: Duration, host: usize) -> Option<(StaleAnswer, IpAddr)> {
        self.stale_names.get(&host).filter(|(.., until)| *until > now).map(|(answer, old, _)| (*answer, *old))
    }

    /// The firewall that blocks a wire now.
    pub(super) fn firewall(&self, now: Duration, wire: WireId) -> Option<Firewall> {
        let wires = self.wires.borrow();
        let Wire { ends: [to, from], port, .. } = wires.get(wire)?;
        let mut active = self.firewalls.iter().filter(|(_, until)| *until > now).map(|(firewall, _)| *firewall);
        active.find(|rule| {
            rule.member == to.member
                && rule.from.is_none_or(|blocked| blocked == from.member)
                && rule.port.is_none_or(|blocked| blocked == *port)
        })
    }

    pub(super) fn slow_down(&mut self, until: Duration) {
        self.slow_until = self.slow_until.max(until);
    }

    /// Limits the links of one member, or of all, to `rate` bytes per second.
    pub(super) fn limit(&mut self, member: Option<usize>, rate: u64, until: Duration) {
        self.bandwidths.push((member, rate, until));
    }

    /// The bandwidth between two members in bytes per second, if it is limited.
    pub(super) fn bandwidth(&mut self, now: Duration, ends: [usize; 2]) -> Option<u64> {
        self.bandwidths.retain(|(_, _, until)| *until > now);
        let limits = self.bandwidths.iter().filter(|(member, ..)| member.is_none_or(|member| ends.contains(&member)));
        limits.map(|(_, rate, _)| *rate).min()
    }

    /// Ends all partitions, stale names, delays and bandwidth limits.
    pub(super) fn heal(&mut self) {
        self.partitions.clear();
        self.one_ways.clear();
        self.slow_until = Duration::ZERO;
        self.bandwidths.clear();
        self.firewalls.clear();
        self.stale_names.clear();
    }

    /// True if a message from one member to the other can arrive now.
    pub(super) fn passes(&mut self, now: Duration, from: usize, to: usize) -> bool {
        self.partitions.retain(|(_, until)| *until > now);
        self.one_ways.retain(|(_, _, until)| *until > now);
        self.partitions.iter().all(|(sides, _)| sides[from] == sides[to])
            && !self.one_ways.iter().any(|(a, b, _)| (*a, *b) == (from, to))
    }

    /// True while a fault delays messages.
    pub(super) fn is_slow(&self, now: Duration) -> bool {
        now < self.slow_until
    }

    pub(super) fn delay(&self, now: Duration, random: &mut SmallRng) -> Duration {
        let us = match random.random_range(0..40) {
            0 => random.random_range(500..20_000),
            _ => random.random_range(20..400),
        };

        if self.is_slow(now) {
            // What is late is sent again when the network is fast again.
            let latest = self.slow_until - now + Duration::from_micros(us);
            return latest.min(Duration::from_micros(us * random.random_range(1..200)));
        }
        Duration::from_micros(us)
    }

    /// Begins to open a wire to another member.
    pub(super) fn dial(&self, from: LifeId, to: usize, port: PeerPort, random: &mut SmallRng) -> (WireId, Pipe) {
        let capacities =
            std::array::from_fn(|_| [2 << 10, 16 << 10, 256 << 10][random.random_range(0..3)].max(self.capacity_min));
        Wires::dial(&self.wires, from, to, port, capacities)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: an acknowledgement that followed a long truncation arrived before it was sent, so a lease began too
    /// late.
    #[test]
    fn a_planned_arrival_waits_for_the_end_of_the_senders_turn() {
        let wires = Rc::default();
        let ms = Duration::from_millis;
        let (id, mut pipe) = Wires::dial(&wires, LifeId { member: 0, number: 1 }, 1, PeerPort::Election, [100; 2]);
        let _called = Wires::take_call(&wires, id, LifeId { member: 1, number: 1 });
        for (written_at, planned, postponed) in [(1, 1, None), (400, 0, Some(ms(400)))] {
            pipe.write_all(b"ack").unwrap();
            assert_eq!(wires.borrow_mut().take_touched(ms(written_at)).len(), planned);
            assert_eq!(wires.borrow().postponed(id, Side::Called, ms(2)), postponed);
        }
    }
}
