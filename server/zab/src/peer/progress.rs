//! What a leader and its learners keep telling each other: their [floors](crate::floors), and the session secret.
//!
//! A leader or an observer master sends both once a tick, and each learner replies with its own. A member that has a
//! floor in the leader's epoch therefore has the leader's secret, which may be *activated* when all members do.
//!
//! **Invariants**: the driver stores a changed secret before it carries out any further action
//! ([`ZabPeer::take_secret`]). A leader's active secret is never replaced.
//!
//! **Not here**: storing the floors, and the passwords that come from the secret (the server).

use super::{Role, ZabPeer};
use crate::action::Action;
use crate::dialect::{Dialect, Notice, Progress};
use crate::floors::Floors;
use crate::leadership::LinkId;
use corral_engine::history::session_secret::SessionSecret;
use corral_proto::Zxid;
use std::time::Duration;

/// A member's side of the exchange.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct OwnProgress {
    pub(super) shared: Progress,
    /// The newest committed transaction that is synced, if the log acknowledges writes before they are.
    synced: Option<Zxid>,
    has_new_secret: bool,
    /// It is configured to issue passwords from the secret.
    issues_passwords: bool,
    next_broadcast: Duration,
}

impl OwnProgress {
    pub(super) fn set_secret(&mut self, secret: Option<SessionSecret>) {
        self.has_new_secret |= self.shared.secret != secret;
        self.shared.secret = secret;
    }

    fn has_active_secret(&self) -> bool {
        self.shared.secret.is_some_and(|secret| secret.is_active)
    }
}

impl ZabPeer {
    /// Gives a new peer the floors and the commit point that it has stored. `syncs` is false with `forceSync=no`.
    pub fn restore_floors(&mut self, floors: Floors, committed: Zxid, syncs: bool) {
        self.progress.shared.floors = floors;
        self.progress.synced = (!syncs).then_some(committed);
        self.progress.shared.floors.raise(self.options.me, (self.epochs.current, committed), !syncs);
    }

    /// The log is synced and committed up to `upto`. That is less than before if it was truncated or replaced.
    pub fn set_synced(&mut self, upto: Zxid) {
        if let Some(synced) = &mut self.progress.synced {
            *synced = upto;
        }
    }

    pub fn floors(&self) -> &Floors {
        &self.progress.shared.floors
    }

    /// Raises the floor of this member, which has its leader's history.
    pub(super) fn raise_floor(&mut self) {
        let OwnProgress { shared, synced, .. } = &mut self.progress;
        let committed = if self.serving { self.committed.min(self.durable) } else { Zxid::ZERO };
        let history = (self.epochs.current, synced.map_or(committed, |synced| synced.min(committed)));
        shared.floors.raise(self.options.me, history, synced.is_some());
    }

    /// Gives a new peer its stored secret, or a new one. It never activates one unless it `issues_passwords`.
    pub fn restore_secret(&mut self, secret: Option<SessionSecret>, issues_passwords: bool) {
        self.progress.shared.secret = secret;
        self.progress.issues_passwords = issues_passwords;
    }

    pub fn secret(&self) -> Option<SessionSecret> {
        self.progress.shared.secret
    }

    #[inline]
    pub fn has_active_secret(&self) -> bool {
        self.progress.has_active_secret()
    }

    /// The secret, if it has changed since the last call.
    pub fn take_secret(&mut self) -> Option<SessionSecret> {
        if std::mem::take(&mut self.progress.has_new_secret) { self.progress.shared.secret } else { None }
    }

    /// Returns true if this peer leads, and all members have a secret that is not active yet.
    pub fn may_activate_secret(&self) -> bool {
        let Some(leading) = self.role.leading() else { return false };
        let has_secret = |id| {
            id == self.options.me
                || self.floors().of(id).0 == self.epochs.current && !leading.without_secret.contains(&id)
        };
        !self.progress.has_active_secret()
            && self.progress.issues_passwords
            && self.accepts_proposals()
            && self.membership.configurations().all(|list| list.ensemble().members().all(has_secret))
            // A server that was removed serves clients until it is stopped.
            && leading.leadership.learners().all(|(link, ..)| leading.fencing.takes_progress(link))
    }

    pub fn activate_secret(&mut self, now: Duration, out: &mut Vec<Action>) {
        self.progress.set_secret(self.progress.shared.secret.map(|secret| SessionSecret { is_active: true, ..secret }));
        self.broadcast_progress(now, out);
    }

    /// Records whether the learner on `link`, which is about to serve, can verify automatic passwords.
    pub(super) fn check_secret_is_supported(&mut self, link: LinkId) {
        let Some(leading) = self.role.leading_mut() else { return };
        let Some(id) = leading.leadership.synchronizing(link) else { return };
        if leading.fencing.takes_progress(link) {
            leading.without_secret.remove(&id);
            return;
        }

        if self.membership.server(id).is_some() {
            leading.without_secret.insert(id);
        }
        if self.progress.issues_passwords && self.progress.has_active_secret() {
            tracing::error!(
                "server {id} is ZooKeeper or an earlier release, and cannot verify the session passwords of this \
                 ensemble, so a client that moves to it loses its session. Restart the other members with \
                 sessionPassword.secrets=public"
            );
        }
    }

    pub(super) fn broadcast_progress_if_due(&mut self, now: Duration, out: &mut Vec<Action>) {
        if self.progress.next_broadcast <= now {
            self.broadcast_progress(now, out);
        }
    }

    /// Sends the floors and the secret to the synchronized learners.
    pub(super) fn broadcast_progress(&mut self, now: Duration, out: &mut Vec<Action>) {
        if !self.serving || self.credentials.is_none() {
            return;
        }
        self.raise_floor();
        self.progress.next_broadcast = now + self.options.tick;

        let Some(leading) = self.role.leading() else { return };
        for (link, _, _, is_synchronized) in leading.leadership.learners() {
            if is_synchronized && leading.fencing.takes_progress(link) {
                self.send_progress(link, out);
            }
        }
    }

    pub(super) fn send_progress(&self, link: LinkId, out: &mut Vec<Action>) {
        if self.options.dialect == Dialect::Corral {
            out.push(Action::Send(link, Notice::Progress(self.progress.shared.clone()).to_message()));
        }
    }

    pub(super) fn on_progress(&mut self, now: Duration, link: LinkId, theirs: Progress, out: &mut Vec<Action>) {
        let is_from_leader = self.is_link_to_leader(link);
        let shares_history = match &mut self.role {
            Role::Following(following) if is_from_leader => {
                following.exchange.has_progress = true;
                following.exchange.has_leaders_history
            }
            role => role.leading().is_some_and(|leading| leading.leadership.is_synchronized(link)),
        };

        let is_admitted = self.role.leading().is_some_and(|it| it.leadership.learners().any(|(own, ..)| own == link));
        let before = self.progress.shared.secret;
        let takes_secret = match theirs.secret {
            None => false,
            Some(secret) if self.progress.has_active_secret() => is_from_leader && shares_history && secret.is_active,
            Some(secret) => is_from_leader || is_admitted && secret.is_active,
        };
        if takes_secret {
            self.progress.set_secret(theirs.secret);
        }
        if !shares_history {
            // A leader that has lost the secret must have it before it judges a password.
            if is_from_leader && self.progress.has_active_secret() && !theirs.secret.is_some_and(|it| it.is_active) {
                self.send_progress(link, out);
            }
            return;
        }

        self.progress.shared.floors.merge(&theirs.floors, |id| self.membership.server(id).is_some());
        if is_from_leader {
            self.raise_floor();
            self.send_progress(link, out);
        }
        if self.progress.shared.secret != before {
            self.broadcast_progress(now, out);
        }
    }
}
