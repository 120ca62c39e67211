//! What a replica does about sessions. `docs/internals/sessions.md` says why it is safe.
//!
//! - `life_cycle` opens and expires them, and `expiry` says when a leader may do the latter;
//! - `activity` keeps them alive, and confirms the reports on which their leases rest;
//! - `resumption` moves one to another connection;
//! - `closing` ends those with many nodes, `intervention` ends one for an operator, and `restore` those of a backup;
//! - `local_clients` and `attachments` have the sessions of this member's own clients.
//!
//! **Not here**: their deadlines ([`crate::requests::session`]), and their leases ([`crate::clients::worker`]).

pub(super) mod activity;
pub(super) mod attachments;
pub(super) mod closing;
pub(super) mod expiry;
pub(super) mod intervention;
pub(super) mod life_cycle;
mod local_clients;
mod restore;
pub(super) mod resumption;
