//! Takes memory back by closing connections, when making them wait is not enough. Their sessions live on.
//!
//! - While others need memory, a client that holds some and has *stalled* is closed.
//! - Nobody can make events, the kernel's buffers or restored watches wait. If they overdraw an account, the
//!   connections that hold the most of it are closed.
//!
//! **Invariants**: a connection that holds at most [`SMALL`] bytes is never closed here, and neither is one for
//! requests that wait for the replica. A worker with less than its part of an overdrawn account closes nothing.
//!
//! **Not here**: the charges and the waiting ([`super::charges`]).

use super::Worker;
use super::accounts::{SMALL, SocketUsage};
use super::queue::ByteQueue;
use crate::memory::Account;
use crate::requests::refusal::Refusal;
use std::cmp::Reverse;
use std::time::Duration;

/// A client has stalled if it transfers less than [`PROGRESS_BYTES`] in this time, while the server waits for it.
pub(super) const STALL: Duration = Duration::from_secs(2);
const PROGRESS_BYTES: usize = 64 << 10;
/// The client that has the exemption must transfer a quarter of what it holds, but no more than this.
const EXEMPT_PROGRESS_BYTES_MAX: usize = 8 << 20;
/// How often stalled clients are looked for.
const SCAN: Duration = Duration::from_millis(100);
/// How often a worker whose connections wait checks whether other cores have returned memory.
const POLL: Duration = Duration::from_millis(1);

/// What the owner of the sockets reports and asks.
impl Worker {
    /// Changes what is known of a connection's socket, and charges it.
    #[inline]
    pub fn update_socket(&mut self, slot: u32, update: impl FnOnce(&mut SocketUsage)) {
        update(&mut self.conns[slot].usage.socket);
        self.conns.recharge(slot);
        self.enforce_accounts();
    }

    pub fn socket_usage(&self, slot: u32) -> SocketUsage {
        self.conns[slot].usage.socket
    }

    /// The most bytes that may be read from a socket at once.
    #[inline]
    pub fn read_limit(&self, slot: u32) -> usize {
        if self.is_tight(Account::Buffers) { self.conns[slot].usage.request.max(SMALL) } else { usize::MAX }
    }

    /// Returns true if more than half of an account is in use.
    #[inline]
    pub fn is_tight(&self, account: Account) -> bool {
        self.conns.charges.is_tight(account)
    }

    /// Returns true if a connection must be reset at once, which frees its buffers in the kernel.
    #[inline]
    pub fn is_evicted(&self, slot: u32) -> bool {
        self.conns[slot].usage.is_evicted
    }
}

impl Worker {
    /// Resumes the connections that get their memory, and closes those that must give it back. Call it in every turn.
    /// Returns true if the other workers must do the same soon.
    pub fn review_memory(&mut self, now: Duration) -> bool {
        self.conns.charges.refresh();
        self.enforce_accounts();
        let is_short = self.is_tight(Account::Buffers) || self.conns.charges.exemption.is_some();
        let is_overdrawn = Account::ALL.into_iter().any(|account| self.is_overdrawn(account));

        let scans = (is_short || is_overdrawn) && now >= self.next_scan;
        if scans {
            self.next_scan = now + SCAN;
            if self.is_tight(Account::Buffers) {
                self.conns.free_spare_buffers();
            }
            self.close_stalled(now);
            for account in Account::ALL {
                self.conns.charges.account_mut(account).searched_at = 0;
            }
        }

        for slot in self.conns.grant_waiting() {
            // Its pings could not be read meanwhile.
            self.conns[slot].counters.active_at = now;
            self.conns.retries_mut().push_ready(slot);
            self.conns.mark_dirty(slot);
            self.long_lists.resume(slot);
            self.long_reads.resume(slot);
        }
        self.reviewed_at = now;
        scans && is_overdrawn
    }

    /// When [`Worker::review_memory`] must be called, even without an event.
    pub(super) fn review_deadline(&self) -> Option<Duration> {
        if self.conns.charges.has_waiting() {
            return Some(self.reviewed_at + POLL);
        }
        (self.is_tight(Account::Buffers) || self.conns.charges.exemption.is_some()).then_some(self.reviewed_at + SCAN)
    }

    /// Returns true if a client must not get further watches. Refusing them is gentler than closing its connection.
    #[inline]
    pub(super) fn has_too_many_watches(&self, slot: u32) -> bool {
        let local = self.conns.charges.account(Account::Watches);
        let own_max = if local.total() > local.max { SMALL } else { (local.max / 4).max(SMALL) };
        local.total() > local.max / 8 * 7 && self.watches.memory_of(slot) > own_max
    }

    fn is_overdrawn(&self, account: Account) -> bool {
        self.conns.charges.account(account).total() > self.conns.charges.account(account).ceiling
    }

    #[inline]
    pub(super) fn enforce_accounts(&mut self) {
        self.charge_watches();
        for account in Account::ALL {
            if self.is_overdrawn(account) {
                self.close_largest(account);
            }
        }
    }

    #[cold]
    fn close_largest(&mut self, account: Account) {
        let cores = self.conns.charges.cores;
        let local = *self.conns.charges.account(account);
        let part = local.ceiling / cores;
        if local.own <= part.max(local.searched_at + part / 16) {
            return;
        }

        let size = |slot: u32| match (account, &self.conns[slot]) {
            (Account::Buffers, conn) if conn.out.rest().len() + conn.usage.socket.unsent > SMALL => conn.usage.buffers,
            (Account::Buffers, _) => 0,
            (Account::Unread, conn) => conn.usage.unread,
            (Account::Watches, _) => self.watches.memory_of(slot).saturating_sub(SMALL),
        };
        let mut holders = Vec::from_iter(self.conns.iter().map(|(slot, _)| (size(slot), slot)));
        holders.retain(|(bytes, _)| *bytes > 0);
        holders.sort_unstable_by_key(|holder| Reverse(*holder));

        // Going a little below the bound saves a search for each further request.
        let goal = part.max(local.ceiling.saturating_sub(local.total() - local.own)) / 8 * 7;
        for (_, slot) in holders {
            if self.conns.charges.account(account).own <= goal {
                break;
            }
            self.evict(slot);
        }
        let local = self.conns.charges.account_mut(account);
        local.searched_at = local.own;
    }

    fn close_stalled(&mut self, now: Duration) {
        let was_tight = self.is_tight(Account::Buffers);
        let is_exemption_wanted = self.conns.charges.exemption.as_ref().is_some_and(|(_, ticket)| !ticket.is_alone());
        let has_charge = self.conns.iter().filter(|(_, conn)| conn.usage.buffers > 0 || conn.usage.exemption.is_some());

        let mut stalled = Vec::new();
        for slot in Vec::from_iter(has_charge.map(|(slot, _)| slot)) {
            let is_sending = self.conns[slot].usage.request > 0 && self.wants_more(slot);
            let conn = &mut self.conns[slot];
            let socket = conn.usage.socket;
            let is_reading = socket.unsent > 0 || !conn.out.rest().is_empty() && !conn.awaits_lease;

            let held = if conn.usage.exemption.is_some() { conn.memory().0 } else { 0 };
            let progress = (held / 4).clamp(PROGRESS_BYTES, EXEMPT_PROGRESS_BYTES_MAX) as u64;
            let position = socket.transferred.saturating_sub(socket.unsent as u64);
            conn.usage.stall.take_if(|(_, before)| !is_sending && !is_reading || position >= *before + progress);
            if is_sending || is_reading {
                let (since, _) = *conn.usage.stall.get_or_insert((now, position));
                stalled.extend((now >= since + STALL).then_some((since, slot)));
            }
        }

        stalled.sort_unstable();
        for (_, slot) in stalled {
            let is_exempt = self.conns[slot].usage.exemption.is_some();
            let is_needed =
                if is_exempt { is_exemption_wanted } else { was_tight && !self.conns.charges.is_plentiful() };
            if is_needed {
                if is_exempt && let Some((_, ticket)) = &self.conns.charges.exemption {
                    ticket.record_stall();
                }
                self.evict(slot);
            }
        }
    }

    fn evict(&mut self, slot: u32) {
        self.conns.record_refusal(slot, Refusal::MemoryShortage);
        self.conns[slot].out = ByteQueue::default();
        self.conns.hang_up(slot);
        self.conns.release_memory(slot);

        self.watches.write_off(slot);
        self.charge_watches();
    }

    #[inline]
    fn charge_watches(&mut self) {
        let before = self.conns.charges.account(Account::Watches).own;
        self.conns.charges.replace(Account::Watches, before, self.watches.memory());
    }
}
