//! Charges the memory of a worker's connections to the server's budget, and makes large requests and replies wait.
//!
//! A connection may always hold [`SMALL`] bytes, so small requests and pings wait only behind a large one of their own
//! connection. A larger request is *reserved* before it is read, and a larger reply before it is built. Memory is
//! *tight* from half of the account on, because sending a reply can double it for a moment. Then nothing more is
//! reserved, and pipelines shrink to [`SMALL`].
//!
//! The waiting connections of all cores form one queue. One of them at a time gets *the exemption*, with which its
//! request or reply is outside of the account. That serves an item that is too large for the account, and guarantees
//! progress whatever holds the memory.
//!
//! **Invariant**: at most one connection of the server has the exemption, and it waits for no further memory.
//!
//! **Not here**: closing connections when waiting is not enough ([`super::eviction`]).

use super::accounts::{LONG_READ_FACTOR, MemoryUse, Need, SMALL};
use super::conn::{Conn, PendingRequest};
use super::connections::Connections;
use crate::budget::BudgetState;
use crate::memory::{Account, Ticket};

impl Conn {
    /// The size of its unanswered requests.
    #[inline]
    pub(super) fn request_bytes(&self) -> usize {
        let deferred = if let Some(PendingRequest::Deferred { bytes, .. }) = self.waiting.front() { *bytes } else { 0 };
        self.budget.charged()
            + self.writes_in_flight.bytes
            + LONG_READ_FACTOR * deferred
            + size_of::<PendingRequest>() * self.waiting.len()
    }

    /// Returns true if its output must be charged now. The next flush charges a smaller growth.
    #[inline]
    pub(super) fn has_outgrown_charge(&self) -> bool {
        self.out.capacity() > self.usage.buffers + SMALL
    }

    /// Its memory for [`Account::Buffers`] and for [`Account::Unread`].
    #[inline]
    pub(super) fn memory(&self) -> (usize, usize) {
        let MemoryUse { socket, request, reply, need, .. } = self.usage;
        let copies = usize::from(!self.audited.is_empty()) + usize::from(!self.extended_writes.is_empty());
        let requests = self.request_bytes() - self.budget.charged() + copies * self.writes_in_flight.bytes;
        let held = self.buffer_bytes() + requests + reply + socket.unsent + self.withheld.bytes();

        // What waits for memory must not take the memory that it waits for.
        match need {
            Some(Need::Request(_)) => (held, socket.unread + socket.buffered),
            _ => (held + request.max(socket.buffered), socket.unread),
        }
    }

    /// Returns true if the item for which it has got the exemption is out of the way.
    fn has_used_exemption(&self) -> bool {
        let MemoryUse { socket, request, reply, exemption, .. } = self.usage;
        let has_requests = matches!(exemption, Some(Need::Request(_))) && (request > 0 || self.request_bytes() > SMALL);
        !has_requests && reply == 0 && self.out.rest().len() < SMALL && socket.unsent <= SMALL
    }
}

impl Connections {
    /// The item that has the exemption is shown with the buffers.
    pub(super) fn account_states(&self) -> [BudgetState; Account::ALL.len()] {
        Account::ALL.map(|account| {
            let local = self.charges.account(account);
            let exemption = self.charges.exemption.as_ref().filter(|_| account == Account::Buffers);
            let oversized = exemption.map_or(0, |(slot, _)| self[*slot].memory().0);
            BudgetState { what: account.name(), bytes: local.total() + oversized, max: local.ceiling + oversized }
        })
    }

    /// Brings the charges of a connection up to date.
    #[inline]
    pub(super) fn recharge(&mut self, slot: u32) {
        if self[slot].usage.exemption.is_some() && self[slot].has_used_exemption() {
            self.end_exemption(slot);
        }

        let (conn, charges) = self.with_charges(slot);
        let (buffers, unread) = if conn.usage.is_evicted { (0, 0) } else { conn.memory() };
        let buffers = if conn.usage.exemption.is_some() { 0 } else { buffers.saturating_sub(SMALL) };
        let unread = unread.saturating_sub(SMALL);

        let usage = &mut conn.usage;
        if (buffers, unread) != (usage.buffers, usage.unread) {
            charges.replace(Account::Buffers, std::mem::replace(&mut usage.buffers, buffers), buffers);
            charges.replace(Account::Unread, std::mem::replace(&mut usage.unread, unread), unread);
        }
        usage.is_throttled = usage.exemption.is_some() || charges.is_tight(Account::Buffers);
    }

    #[cold]
    fn end_exemption(&mut self, slot: u32) {
        let (conn, charges) = self.with_charges(slot);
        conn.usage.exemption = None;
        conn.shrink();
        charges.exemption = None;
        if conn.usage.need.is_some() {
            charges.waiting.push_back((slot, Ticket::take(&charges.budget)));
        }
    }

    /// Reserves memory, or makes the connection wait for it and returns false.
    pub(super) fn reserve(&mut self, slot: u32, need: Need) -> bool {
        let (Conn { usage, .. }, charges) = self.with_charges(slot);
        let is_covered = match (need, usage.exemption) {
            (Need::Request(bytes) | Need::Reply(bytes), _) if bytes <= SMALL => return true,
            (Need::Reply(bytes), _) if bytes <= usage.reply => return true,
            (Need::Reply(_), Some(Need::Request(_))) => true,
            (Need::Reply(_), Some(Need::Reply(_))) => usage.reply > 0,
            _ => false,
        };

        let is_next = usage.need.is_none() && usage.exemption.is_none() && charges.waiting.is_empty();
        if is_covered || is_next && charges.has_room_for(need) {
            self.grant(slot, need);
            return true;
        }

        if usage.need.is_none() {
            usage.need = Some(need);
            // A connection that has the exemption queues up when it has used it.
            if usage.exemption.is_none() {
                charges.waiting.push_back((slot, Ticket::take(&charges.budget)));
            }
        }
        false
    }

    /// Like [`Connections::reserve`], for a reply that has grown to `bytes`. After false, the caller discards it.
    pub(super) fn grow_reply(&mut self, slot: u32, bytes: usize) -> bool {
        // Doubling keeps the number of new beginnings small.
        let needed = if bytes <= self[slot].usage.reply.max(SMALL) { bytes } else { 2 * bytes };
        if self.reserve(slot, Need::Reply(needed))
            || self.grant_if_first(slot) && self.reserve(slot, Need::Reply(needed))
        {
            return true;
        }

        self[slot].usage.reply = 0;
        self.recharge(slot);
        false
    }

    /// Grants a connection what it waits for, if nobody is ahead of it.
    fn grant_if_first(&mut self, slot: u32) -> bool {
        let is_first = self.charges.waiting.front().is_some_and(|(first, _)| *first == slot);
        is_first && matches!(self[slot].usage.need, Some(Need::Reply(_))) && self.try_grant(0).is_some()
    }

    fn grant(&mut self, slot: u32, need: Need) {
        match need {
            Need::Request(bytes) => self[slot].usage.request = bytes,
            Need::Reply(bytes) => self[slot].usage.reply = bytes,
        }
        self.recharge(slot);
    }

    /// Grants the need of the waiting connection at `index`, if that is possible.
    fn try_grant(&mut self, index: usize) -> Option<u32> {
        let (slot, ticket) = self.charges.waiting.get(index)?;
        let slot = *slot;
        let need = self[slot].usage.need.expect("a waiting connection has a need");
        let has_room = self.charges.has_room_for(need);
        let is_at_an_end = index == 0 || index + 1 == self.charges.waiting.len();
        if !(has_room || is_at_an_end && ticket.take_exemption()) {
            return None;
        }

        let place = self.charges.waiting.remove(index);
        if !has_room {
            self.charges.exemption = place;
            self[slot].usage.exemption = Some(need);
        }
        self[slot].usage.need = None;
        self.grant(slot, need);
        Some(slot)
    }

    /// Grants as many needs as possible, in their order. Returns the connections that may continue.
    pub(super) fn grant_waiting(&mut self) -> Vec<u32> {
        let mut granted = Vec::new();
        let mut index = 0;
        while index < self.charges.waiting.len() {
            match self.try_grant(index) {
                Some(slot) => granted.push(slot),
                // Only the last one may still get the exemption.
                None if self.charges.is_tight(Account::Buffers) => {
                    index = (index + 1).max(self.charges.waiting.len() - 1)
                }
                None => index += 1,
            }
        }
        granted
    }

    /// Takes back everything that a connection holds or waits for.
    pub(super) fn release_memory(&mut self, slot: u32) {
        let (conn, charges) = self.with_charges(slot);
        let usage = std::mem::replace(&mut conn.usage, MemoryUse { is_evicted: true, ..MemoryUse::default() });
        charges.replace(Account::Buffers, usage.buffers, 0);
        charges.replace(Account::Unread, usage.unread, 0);
        charges.exemption.take_if(|(holder, _)| *holder == slot);
        if usage.need.is_some() {
            charges.waiting.retain(|(waiting, _)| *waiting != slot);
        }
    }
}
