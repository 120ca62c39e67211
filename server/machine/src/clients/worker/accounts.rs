//! A worker's part of the accounts of the server's memory budget, and what each of its connections holds.
//!
//! **Invariant**: a worker writes to the shared accounts only when its charge has changed considerably.
//!
//! **Not here**: what is charged, and who waits ([`super::charges`]).

use crate::memory::{Account, MemoryBudget, Shares, Ticket};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The bytes that a connection may hold without being charged.
pub const SMALL: usize = 4 << 10;
/// Upper bound for the data or names in the reply to a piggybacked read, when that is sent.
pub(super) const SMALL_READ_BYTES_MAX: usize = 64 << 10;
/// A long read takes this many times the memory of its request.
pub(super) const LONG_READ_FACTOR: usize = 4;
/// A worker publishes its charge at the latest when that has changed by this many bytes.
const PUBLISHED_STEP_MAX: usize = 256 << 10;

/// What the socket of a connection holds, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketUsage {
    /// Read from the kernel, and not yet passed to the worker.
    pub buffered: usize,
    /// In the kernel's receive buffer.
    pub unread: usize,
    /// In the kernel's send buffer.
    pub unsent: usize,
    /// All that was ever read and written.
    pub transferred: u64,
}

/// The memory for which a connection waits, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Request(usize),
    Reply(usize),
}

/// The state of one connection.
#[derive(Debug, Default)]
pub(super) struct MemoryUse {
    pub(super) socket: SocketUsage,
    /// Reserved for the request that is being read, and for the reply that is being built.
    pub(super) request: usize,
    pub(super) reply: usize,
    pub(super) need: Option<Need>,
    /// What it has got the exemption for.
    pub(super) exemption: Option<Need>,
    /// Its charges to [`Account::Buffers`] and [`Account::Unread`].
    pub(super) buffers: usize,
    pub(super) unread: usize,
    /// It may have only [`SMALL`] bytes of requests, and of replies.
    pub(super) is_throttled: bool,
    /// Since when its client has made no progress, and how far that had come.
    pub(super) stall: Option<(Duration, u64)>,
    pub(super) is_evicted: bool,
}

/// A worker's part of one account.
#[derive(Clone, Copy, Default)]
pub(super) struct LocalAccount {
    pub(super) own: usize,
    published: usize,
    /// The charges of the other workers, as last seen.
    others: usize,
    pub(super) max: usize,
    /// See [`Shares::ceiling`].
    pub(super) ceiling: usize,
    /// While the account is overdrawn, `own` at the last search for connections to close.
    pub(super) searched_at: usize,
}

impl LocalAccount {
    #[inline]
    pub(super) fn total(&self) -> usize {
        self.own + self.others
    }
}

/// The charges of one worker.
pub(super) struct Charges {
    pub(super) budget: Arc<MemoryBudget>,
    pub(super) cores: usize,
    pub(super) shares: Shares,
    accounts: [LocalAccount; Account::ALL.len()],
    step: usize,
    pub(super) waiting: VecDeque<(u32, Ticket)>,
    pub(super) exemption: Option<(u32, Ticket)>,
    /// Items of up to this size count against the account.
    pub(super) item_max: usize,
    /// The replies to piggybacked reads cannot wait, so a low limit allows only smaller ones.
    pub(super) piggybacked_max: usize,
}

impl Charges {
    pub(super) fn new(budget: Arc<MemoryBudget>, cores: usize) -> Charges {
        let shares = budget.shares();
        let accounts = Default::default();
        let mut charges = Charges {
            budget,
            cores,
            shares,
            accounts,
            step: 0,
            waiting: VecDeque::new(),
            exemption: None,
            item_max: 0,
            piggybacked_max: 0,
        };
        charges.divide();
        charges
    }

    fn divide(&mut self) {
        for account in Account::ALL {
            self.accounts[account as usize].max = self.shares.account(account);
            self.accounts[account as usize].ceiling = self.shares.ceiling(account);
        }
        let buffers = self.account(Account::Buffers).max;
        self.item_max = (buffers / 4).max(SMALL);
        self.piggybacked_max = self.shares.scaled(SMALL_READ_BYTES_MAX).max(SMALL);
        self.step = (buffers / 16 / self.cores).min(PUBLISHED_STEP_MAX);
    }

    /// Takes notice of the limit, and of the other workers.
    #[inline]
    pub(super) fn refresh(&mut self) {
        let shares = self.budget.shares();
        if shares != self.shares {
            self.shares = shares;
            self.divide();
        }
        for (local, account) in self.accounts.iter_mut().zip(Account::ALL) {
            local.others = self.budget.charged(account) - local.published;
        }
    }

    #[inline]
    pub(super) fn account(&self, account: Account) -> &LocalAccount {
        &self.accounts[account as usize]
    }

    pub(super) fn account_mut(&mut self, account: Account) -> &mut LocalAccount {
        &mut self.accounts[account as usize]
    }

    /// Replaces a part of this worker's charge.
    #[inline]
    pub(super) fn replace(&mut self, account: Account, before: usize, after: usize) {
        let local = &mut self.accounts[account as usize];
        local.own = local.own - before + after;
        if local.own.abs_diff(local.published) > self.step {
            self.publish(account);
        }
    }

    pub(super) fn publish(&mut self, account: Account) {
        let local = &mut self.accounts[account as usize];
        self.budget.recharge(account, local.published, local.own);
        local.published = local.own;
        local.others = self.budget.charged(account) - local.published;
    }

    #[inline]
    pub(super) fn is_tight(&self, account: Account) -> bool {
        self.account(account).total() > self.account(account).max / 2
    }

    /// Returns true if buffers may be kept for later use.
    #[inline]
    pub(super) fn is_plentiful(&self) -> bool {
        self.account(Account::Buffers).total() < self.account(Account::Buffers).max / 4
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn has_room_for(&self, (Need::Request(bytes) | Need::Reply(bytes)): Need) -> bool {
        bytes <= self.item_max && !self.is_tight(Account::Buffers)
    }
}
