//! Charges the memory of a worker's connections to the server's budget, and makes large requests and replies wait.
//!
//! A connection may always hold [`SMALL`] bytes, so small requests and pings wait only behind a large one of their own
//! connection. A larger request is *reserved* before it is read, and a larger reply before it is built. Memory is
//! *tight* from half of the account on, because sending a reply can double it for a moment. Then nothing more is
//! reserved, and pipelines shrink to [`SMALL`].
//!
//! The waiting connections of all cores form one queue. The first of them gets *the turn*, with which its request or
//! reply is outside of the account. That serves an item that is too large for the account, and guarantees progress
//! whatever holds the memory.
//!
//! **Invariant**: at most one connection of the server has the turn, and it waits for no further memory.
//!
//! **Not here**: closing connections when waiting is not enough ([`super::eviction`]).

use super::accounts::{Holdings, LONG_READ_FACTOR, Need, SMALL};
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
        self.out.capacity() > self.holdings.buffers + SMALL
    }

    /// Its memory for [`Account::Buffers`] and for [`Account::Unread`].
    #[inline]
    pub(super) fn memory(&self) -> (usize, usize) {
        let Holdings { socket, request, reply, need, .. } = self.holdings;
        let copies = usize::from(!self.audited.is_empty()) + usize::from(!self.extended_writes.is_empty());
        let requests = self.request_bytes() - self.budget.charged() + copies * self.writes_in_flight.bytes;
        let held = self.buffer_bytes() + requests + reply + socket.unsent + self.withheld.bytes();

        // What waits for memory must not take the memory that it waits for.
        match need {
            Some(Need::Request(_)) => (held, socket.unread + socket.buffered),
            _ => (held + request.max(socket.buffered), socket.unread),
        }
    }

    /// Returns true if the item for which it has got the turn is out of the way.
    fn has_used_turn(&self) -> bool {
        let Holdings { socket, request, reply, turn, .. } = self.holdings;
        let has_requests = matches!(turn, Some(Need::Request(_))) && (request > 0 || self.request_bytes() > SMALL);
        !has_requests && reply == 0 && self.out.rest().len() < SMALL && socket.unsent <= SMALL
    }
}

impl Connections {
    /// The item that has the turn is shown with the buffers.
    pub(super) fn account_states(&self) -> [BudgetState; Account::ALL.len()] {
        Account::ALL.map(|account| {
            let tab = self.charges.tab(account);
            let turn = self.charges.turn.as_ref().filter(|_| account == Account::Buffers);
            let oversized = turn.map_or(0, |(slot, _)| self[*slot].memory().0);
            BudgetState { what: account.name(), bytes: tab.total() + oversized, max: tab.ceiling + oversized }
        })
    }

    /// Brings the charges of a connection up to date.
    #[inline]
    pub(super) fn recharge(&mut self, slot: u32) {
        if self[slot].holdings.turn.is_some() && self[slot].has_used_turn() {
            self.end_turn(slot);
        }

        let (conn, charges) = self.with_charges(slot);
        let (buffers, unread) = if conn.holdings.is_evicted { (0, 0) } else { conn.memory() };
        let buffers = if conn.holdings.turn.is_some() { 0 } else { buffers.saturating_sub(SMALL) };
        let unread = unread.saturating_sub(SMALL);

        let holdings = &mut conn.holdings;
        if (buffers, unread) != (holdings.buffers, holdings.unread) {
            charges.replace(Account::Buffers, std::mem::replace(&mut holdings.buffers, buffers), buffers);
            charges.replace(Account::Unread, std::mem::replace(&mut holdings.unread, unread), unread);
        }
        holdings.is_throttled = holdings.turn.is_some() || charges.is_tight(Account::Buffers);
    }

    #[cold]
    fn end_turn(&mut self, slot: u32) {
        let (conn, charges) = self.with_charges(slot);
        conn.holdings.turn = None;
        conn.shrink();
        charges.turn = None;
        if conn.holdings.need.is_some() {
            charges.waiting.push_back((slot, Ticket::take(&charges.budget)));
        }
    }

    /// Reserves memory, or makes the connection wait for it and returns false.
    pub(super) fn reserve(&mut self, slot: u32, need: Need) -> bool {
        let (Conn { holdings, .. }, charges) = self.with_charges(slot);
        let is_covered = match (need, holdings.turn) {
            (Need::Request(bytes) | Need::Reply(bytes), _) if bytes <= SMALL => return true,
            (Need::Reply(bytes), _) if bytes <= holdings.reply => return true,
            (Need::Reply(_), Some(Need::Request(_))) => true,
            (Need::Reply(_), Some(Need::Reply(_))) => holdings.reply > 0,
            _ => false,
        };

        let is_next = holdings.need.is_none() && holdings.turn.is_none() && charges.waiting.is_empty();
        if is_covered || is_next && charges.has_room_for(need) {
            self.grant(slot, need);
            return true;
        }

        if holdings.need.is_none() {
            holdings.need = Some(need);
            // A connection that has the turn queues up when it has used it.
            if holdings.turn.is_none() {
                charges.waiting.push_back((slot, Ticket::take(&charges.budget)));
            }
        }
        false
    }

    /// Like [`Connections::reserve`], for a reply that has grown to `bytes`. After false, the caller discards it.
    pub(super) fn grow_reply(&mut self, slot: u32, bytes: usize) -> bool {
        // Doubling keeps the number of new beginnings small.
        let needed = if bytes <= self[slot].holdings.reply.max(SMALL) { bytes } else { 2 * bytes };
        if self.reserve(slot, Need::Reply(needed))
            || self.grant_if_first(slot) && self.reserve(slot, Need::Reply(needed))
        {
            return true;
        }

        self[slot].holdings.reply = 0;
        self.recharge(slot);
        false
    }

    /// Grants a connection what it waits for, if nobody is ahead of it.
    fn grant_if_first(&mut self, slot: u32) -> bool {
        let is_first = self.charges.waiting.front().is_some_and(|(first, _)| *first == slot);
        is_first && matches!(self[slot].holdings.need, Some(Need::Reply(_))) && self.try_grant(0).is_some()
    }

    fn grant(&mut self, slot: u32, need: Need) {
        match need {
            Need::Request(bytes) => self[slot].holdings.request = bytes,
            Need::Reply(bytes) => self[slot].holdings.reply = bytes,
        }
        self.recharge(slot);
    }

    /// Grants the need of the waiting connection at `index`, if that is possible.
    fn try_grant(&mut self, index: usize) -> Option<u32> {
        let (slot, ticket) = self.charges.waiting.get(index)?;
        let slot = *slot;
        let need = self[slot].holdings.need.expect("a waiting connection has a need");
        let has_room = self.charges.has_room_for(need);
        if !has_room && (index > 0 || !ticket.is_first()) {
            return None;
        }

        let place = self.charges.waiting.remove(index);
        if !has_room {
            self.charges.turn = place;
            self[slot].holdings.turn = Some(need);
        }
        self[slot].holdings.need = None;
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
                None if self.charges.is_tight(Account::Buffers) => break,
                None => index += 1,
            }
        }
        granted
    }

    /// Takes back everything that a connection holds or waits for.
    pub(super) fn release_memory(&mut self, slot: u32) {
        let (conn, charges) = self.with_charges(slot);
        let holdings = std::mem::replace(&mut conn.holdings, Holdings { is_evicted: true, ..Holdings::default() });
        charges.replace(Account::Buffers, holdings.buffers, 0);
        charges.replace(Account::Unread, holdings.unread, 0);
        charges.turn.take_if(|(holder, _)| *holder == slot);
        if holdings.need.is_some() {
            charges.waiting.retain(|(waiting, _)| *waiting != slot);
        }
    }
}
