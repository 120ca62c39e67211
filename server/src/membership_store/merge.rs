//! Merges the configured members with the stored ones.
//!
//! **Invariants**: there is no I/O here; the data of one ensemble is never started without members, nor with those of
//! another once it was reconfigured.
//!
//! **Not here**: which list wins (`source`), and validating the result ([`crate::config`]).

use super::layout::COMMITTED;
use super::refusal::Conflict;
use super::source::{Source, choose, has_same_voters, is_reconfigured, is_same_list};
use super::stored::StoredMembers;
use crate::settings::file::Setting;
use crate::settings::parsed::{ParsedConfig, configured_members, insert_after_files, is_member};
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use corral_zab::configuration::server_id;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use corral_zab::{Configuration, Membership};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

pub(crate) struct MergedMembers {
    /// All settings, with these members in the place of the configured ones.
    pub(crate) settings: Vec<Setting>,
    /// The version of the committed configuration.
    pub(crate) version: Zxid,
    /// It comes from the data directory, because the configured one is older or was edited.
    pub(crate) is_from_data_dir: bool,
    /// See [`Membership::edited`].
    pub(crate) is_edited: bool,
    /// See [`Membership::replacing`].
    pub(crate) replaces: Zxid,
    pub(crate) pending: Option<Arc<Configuration>>,
    /// The line with which this server listens, if that is not the committed one.
    pub(crate) own_line: Option<Setting>,
    /// See [`super::Members::rewritable_file`].
    pub(crate) rewritable_file: Option<(PathBuf, Zxid)>,
    /// Tells the operator that the configured members are not used.
    pub(crate) warning: Option<String>,
}

pub(crate) fn merge(parsed: &ParsedConfig, stored: &StoredMembers) -> Result<MergedMembers, Conflict> {
    if stored.committed.is_some() && !stored.applies_to(parsed) {
        return Err(Conflict::NoMembers);
    }

    let mut merged = MergedMembers {
        settings: parsed.settings.clone(),
        version: parsed.version,
        is_from_data_dir: false,
        is_edited: false,
        replaces: Zxid::ZERO,
        pending: stored.pending.clone(),
        own_line: None,
        rewritable_file: match &parsed.file {
            Some(file) if !parsed.overrides_members => Some((file.clone(), parsed.version)),
            _ => None,
        },
        warning: None,
    };

    if let Some(committed) = &stored.committed
        && stored.is_current(parsed)
    {
        let kept = Membership::new(Arc::new(committed.clone()), stored.pending.clone());
        merged.reconcile(parsed, stored, &kept)?;
    }

    let is_own_line_current = merged.version > Zxid::ZERO && stored.own_version >= Some(merged.version);
    if merged.own_line.is_none() && is_own_line_current {
        merged.own_line = stored.own_line.clone();
    }
    Ok(merged)
}

impl MergedMembers {
    /// Chooses between the configured members and the `kept` ones, which are at least as new.
    fn reconcile(&mut self, parsed: &ParsedConfig, stored: &StoredMembers, kept: &Membership) -> Result<(), Conflict> {
        let Some(configured) = configured_members(&parsed.settings) else {
            // An invalid edit is rejected later, with a message that names the wrong line.
            if parsed.version == Zxid::ZERO && !is_reconfigured(kept) {
                return Ok(());
            }
            return self.prefer_stored(parsed, stored, kept, None);
        };
        let configured = configured.with_version(parsed.version);

        let Some(me) = stored.me() else {
            return self.prefer_stored(parsed, stored, kept, Some(&configured));
        };

        match choose(me, &configured, kept, parsed.is_reconfigurable) {
            Source::Edited => self.accept_edit(&configured, kept, parsed.is_reconfigurable),
            Source::Growing => {
                self.propose_edit(me, configured, kept);
                self.use_stored_lines(stored, kept);
            }
            Source::Conflict if was_edited(&configured, stored, kept) => return Err(Conflict::SoleVoterEdited),
            Source::Stored | Source::Conflict => {
                // An edit was undone. No other server can have activated it.
                if !is_reconfigured(kept) && kept.ensemble().voters().eq([me]) {
                    self.pending = None;
                }
                self.prefer_stored(parsed, stored, kept, Some(&configured))?;
            }
        }
        Ok(())
    }

    /// Starts with the configured members, which the next leader gives a new version.
    fn accept_edit(&mut self, configured: &Configuration, kept: &Membership, is_reconfigurable: bool) {
        self.pending = kept.pending().filter(|pending| is_same_list(configured, pending)).cloned();

        // A pending list that this edit discards may be active on other members.
        let replaced = if self.pending.is_some() { kept.committed() } else { kept.latest() };
        self.version = Zxid::ZERO;
        self.replaces = replaced.version();

        let keeps_voters = has_same_voters(configured, kept.committed()) && has_same_voters(configured, replaced);
        self.is_edited = is_reconfigurable && !keeps_voters && !mutation::is_on(Mutation::EditsNeedOnlyAQuorum);
        self.protect_edited_file(kept);
    }

    /// Makes the configured members the pending change of a sole voter.
    fn propose_edit(&mut self, me: ServerId, configured: Configuration, kept: &Membership) {
        let next_epoch = Zxid::new(kept.version().epoch() + 1, 0);
        self.pending = Some(Arc::new(configured.with_version(next_epoch)));

        // The stored line may lack the client port.
        let is_own = |setting: &&Setting| server_line(setting).is_some_and(|(id, _)| id == me);
        self.own_line = self.settings.iter().rfind(is_own).cloned();
        self.protect_edited_file(kept);
    }

    /// Members that have not been restarted still have the stored list. It must not overwrite the edit.
    fn protect_edited_file(&mut self, kept: &Membership) {
        if let Some((_, version)) = &mut self.rewritable_file {
            *version = kept.version();
        }
    }

    /// Starts with the stored members, unless the data is a copy that was configured for another ensemble.
    fn prefer_stored(
        &mut self,
        parsed: &ParsedConfig,
        stored: &StoredMembers,
        kept: &Membership,
        configured: Option<&Configuration>,
    ) -> Result<(), Conflict> {
        // A file with a version was not written for a copy, but is one that has fallen behind.
        let own_lines = stored.own_line.iter().chain(&stored.earlier_lines);
        let own = own_lines.filter_map(|line| ServerSpec::parse(&line.value));
        if parsed.version == Zxid::ZERO && is_another_ensemble(&parsed.settings, kept.committed(), own) {
            return Err(Conflict::OtherEnsemble);
        }

        if !configured.is_some_and(|configured| is_same_list(configured, kept.committed())) {
            self.warning = Some(format!(
                "the members are those in {}, and not the configured ones; delete {} to use the configured ones, \
                 after all members have stopped",
                stored.dir.join(COMMITTED).display(),
                stored.dir.display()
            ));
        }

        self.use_stored_lines(stored, kept);
        Ok(())
    }

    /// Replaces the configured lines with the stored ones, unless they are identical and have the same version.
    fn use_stored_lines(&mut self, stored: &StoredMembers, kept: &Membership) {
        if kept.version() == self.version && by_key(&self.settings) == by_key(&stored.committed_lines) {
            return;
        }

        self.settings.retain(|setting| !is_member(setting));
        insert_after_files(&mut self.settings, stored.committed_lines.clone());
        self.version = kept.version();
        self.is_from_data_dir = true;
    }
}

/// Returns true if a sole voter is known to have had other `configured` members at its last start. Earlier releases do
/// not record them, so a record counts only if it has the version of the `kept` list.
fn was_edited(configured: &Configuration, stored: &StoredMembers, kept: &Membership) -> bool {
    let Some(recorded) = &stored.last_configured else { return false };
    recorded.version() == kept.version() && !is_same_list(configured, recorded)
}

/// The values of the member settings among `settings`.
fn by_key<'a>(settings: impl IntoIterator<Item = &'a Setting>) -> BTreeMap<&'a str, &'a str> {
    settings.into_iter().filter(|setting| is_member(setting)).map(|setting| (&*setting.key, &*setting.value)).collect()
}

/// Returns true if some `configured` line is not a `kept` one, and none has the quorum address of a kept member or of
/// an earlier line of this server (`own`).
fn is_another_ensemble(configured: &[Setting], kept: &Configuration, own: impl Iterator<Item = ServerSpec>) -> bool {
    let configured: BTreeMap<ServerId, ServerSpec> = configured.iter().filter_map(server_line).collect();
    let known: Vec<Endpoint> =
        kept.servers().values().cloned().chain(own).flat_map(|spec| spec.quorum_endpoints()).collect();
    let mut addresses = configured.values().flat_map(ServerSpec::quorum_endpoints);
    let shares_an_address = addresses.any(|address| !address.is_wildcard() && known.contains(&address));
    !shares_an_address && configured.iter().any(|(id, spec)| kept.servers().get(id) != Some(spec))
}

/// The server that a setting defines, if it is a valid `server.N` line.
fn server_line(setting: &Setting) -> Option<(ServerId, ServerSpec)> {
    Some((server_id(setting.key.strip_prefix("server.")?).ok()?, ServerSpec::parse(&setting.value)?))
}
