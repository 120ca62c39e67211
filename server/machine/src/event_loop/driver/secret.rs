//! The automatic secret for session passwords: loads and stores it, and passes it to the cores.
//!
//! **Invariant**: the cores have a secret, and its file was written, before this member tells another that it has it.
//!
//! **Not here**: how the members agree on it ([`corral_zab`]), and the passwords
//! ([`crate::clients::session_passwords`]).

use super::ReplicaDriver;
use crate::clients::session_passwords::SessionPasswords;
use crate::replica::Now;
use corral_engine::disk::Disk;
use corral_engine::history::session_secret::SessionSecret;
use std::io::{Read, Write};
use std::time::Duration;

impl<D: Disk, S: Read + Write> ReplicaDriver<D, S> {
    /// Lets the cores that have these `passwords` use the stored secret. Without one, `random` may become the secret.
    pub fn load_secret(&mut self, passwords: &SessionPasswords, random: u128) {
        let stored = SessionSecret::read(&self.history.files.layout().data_dir).unwrap_or_else(|error| {
            tracing::warn!("{error}; unless another member has the secret, clients lose their sessions");
            None
        });
        self.session_passwords = passwords.clone();
        if let Some(stored) = stored {
            self.session_passwords.set_secret(stored);
            self.keep_secret();
        }

        let is_automatic = passwords.is_automatic();
        let secret = stored.or(is_automatic.then_some(SessionSecret { key: random, is_active: false }));
        self.replica.on_zab_event(Duration::ZERO, |peer, _| peer.restore_secret(secret, is_automatic));
    }

    #[inline]
    pub(super) fn activate_secret_if_due(&mut self, now: Now) {
        if !self.replica.zab().has_active_secret() && self.replica.zab().may_activate_secret() {
            self.replica.activate_secret(&self.exchange.tree.read(), &mut self.history.log_mut().group, now);
            self.store_secret();
        }
    }

    /// Stores the secret if it has changed.
    pub(super) fn store_secret(&mut self) {
        let Some(secret) = self.replica.take_secret() else { return };
        self.session_passwords.set_secret(secret);
        self.keep_secret();
    }

    /// Writes the file unless it is up to date. A full disk is tried again with the next call.
    pub(super) fn keep_secret(&self) {
        let Some(mut secret) = self.session_passwords.secret() else { return };
        // The next server on this directory may be one that knows no secret, so all members must agree again later.
        secret.is_active &= self.session_passwords.is_automatic();

        let data_dir = &self.history.files.layout().data_dir;
        if SessionSecret::read(data_dir).ok().flatten() != Some(secret)
            && let Err(error) = secret.write(&*self.options.log.files, data_dir)
        {
            tracing::warn!("cannot store the secret for session passwords: {error}; will retry");
        }
    }
}
