//! Turns the members that are stored in files into settings at startup.
//!
//! The members may be in three places: the settings, the file that `dynamicConfigFile` names, and the data directory. Of the first
//! two only one can have them, and `member_source` chooses between that and the data directory.
//!
//! **Invariant**: the data of one ensemble is never started without members, nor with those of another once it was reconfigured.
//!
//! **Not here**: writing the files ([`super::membership_files`]), and checking the members (`server_lines`).

use super::ConfigError;
use super::effective::bad;
use super::file::{Origin, Setting};
use super::foreign_members::is_foreign;
use super::keys::parse_bool;
use super::member_source::{Source, choose, configured_members, has_same_voters, is_reconfigured, is_same_list};
use super::membership_files::{self, is_member_key, read_configuration, read_optional};
use crate::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use corral_zab::configuration::{parse_version, server_id};
use corral_zab::server_spec::{Endpoint, ServerSpec};
use corral_zab::{Configuration, Membership};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What the files say about the members, apart from the settings that they add.
pub(super) struct StoredMembers {
    /// The version of the committed configuration.
    pub(super) version: Zxid,
    /// It comes from the data directory, because the configured one is older or was edited.
    pub(super) is_from_data_dir: bool,
    /// See [`Membership::edited`].
    pub(super) is_edited: bool,
    /// See [`Membership::replacing`].
    pub(super) replaces: Zxid,
    /// The pending configuration.
    pub(super) pending: Option<Arc<Configuration>>,
    /// All settings with the configured members, whichever members count.
    pub(super) given: Vec<Setting>,
    /// The line with which this server listens, if that is not the committed one.
    pub(super) own_line: Option<Setting>,
    /// See [`super::Members::rewritable_file`].
    pub(super) rewritable_file: Option<(PathBuf, Zxid)>,
}

/// Adds the members from the file that `dynamicConfigFile` names. Replaces them if those in the data directory count.
pub(super) fn with_stored_members(
    mut settings: Vec<Setting>,
    file: Option<&Path>,
    data_dir: &Path,
    read: impl Fn(&Path) -> io::Result<String>,
    warnings: &mut Vec<String>,
) -> Result<(Vec<Setting>, StoredMembers), ConfigError> {
    let is_overridden =
        settings.iter().any(|it| !it.is_from_file() && (is_member(it) || it.key == "dynamicConfigFile"));
    let (version, members) = dynamic_members(&settings, &read)?;
    insert_after_files(&mut settings, members);
    let mut stored = StoredMembers {
        version,
        is_from_data_dir: false,
        is_edited: false,
        replaces: Zxid::ZERO,
        pending: None,
        own_line: None,
        rewritable_file: file.filter(|_| !is_overridden).map(|file| (file.to_owned(), version)),
        given: settings.clone(),
    };
    let (dir, is_foreign) = (data_dir.join(membership_files::DIR), is_foreign(data_dir, &read));
    let read_own = |path: &Path| if is_foreign { Err(io::ErrorKind::NotFound.into()) } else { read(path) };
    let path = dir.join(membership_files::COMMITTED);
    let kept = read_configuration(&path, read_own)?;
    let is_data_dir_current = kept.as_ref().map_or(Zxid::ZERO, Configuration::version) >= version;
    if !settings.iter().any(is_member) && (version == Zxid::ZERO || !is_data_dir_current) {
        // A standalone server would acknowledge writes that the ensemble discards later.
        let wrong = "the data belongs to an ensemble with these members, but the configuration has none";
        return if kept.is_none() { Ok((settings, stored)) } else { Err(conflict(&dir, wrong, "to run standalone")) };
    }
    let enabled = settings.iter().rfind(|setting| setting.key == "reconfigEnabled");
    let is_reconfigurable = enabled.and_then(|setting| parse_bool(&setting.value)) == Some(true);
    // The copy beside the configuration file may have a change that was dropped or replaced when that copy could not be written.
    let beside = file.filter(|_| is_reconfigurable && !is_data_dir_current).map(membership_files::pending_beside);
    let beside = beside.map(|path| read_configuration(&path, &read)).transpose()?.flatten();
    let pending = read_configuration(&dir.join(membership_files::PENDING), read_own)?.into_iter().chain(beside);
    stored.pending = pending.max_by_key(Configuration::version).map(Arc::new);
    let lines_in = |name| {
        let path = dir.join(name);
        let text = read_optional(&path, read_own)?.unwrap_or_default();
        Ok::<_, ConfigError>((member_settings(&path, &text)?, Configuration::version_in(&text)))
    };
    let ((mut own_lines, own_version), (earlier_lines, _)) =
        (lines_in(membership_files::OWN_LINE)?, lines_in(membership_files::EARLIER_LINES)?);
    let own_line = own_lines.pop();
    if let Some(kept) = kept.filter(|_| is_data_dir_current) {
        let kept = Membership::new(Arc::new(kept), stored.pending.clone());
        let me = read(&data_dir.join("myid")).ok().and_then(|text| server_id(text.split_whitespace().next()?).ok());
        let configured = configured_members(&settings).map(|it| it.with_version(version));
        let source = match (me, &configured) {
            (Some(me), Some(configured)) => stored.follow(me, configured, &kept, is_reconfigurable),
            // The lines are checked later, with a message that names the wrong one.
            (_, None) if version == Zxid::ZERO && !is_reconfigured(&kept) => Source::Edited,
            _ => Source::Stored,
        };
        let own = own_line.iter().chain(&earlier_lines).filter_map(|line| ServerSpec::parse(&line.value));
        let is_copy = version == Zxid::ZERO && is_another_ensemble(&settings, kept.committed(), own);
        let advice = "to use the configured ones";
        match source {
            Source::Edited => {}
            // The stored line may lack the client port.
            Source::Growing => {
                stored.own_line = settings.iter().rfind(|it| server_line(it).map(|(id, _)| id) == me).cloned();
            }
            Source::Conflict if configured.as_ref().is_some_and(|it| was_edited(it, &kept, &dir, read_own)) => {
                let wrong = "a reconfiguration has left this server as the only voter, but the configuration was \
                             edited to list several, which could elect a second leader";
                return Err(conflict(&dir, wrong, advice));
            }
            // A copy of the data must not join the ensemble that it was taken from. A file with a version was not written for a
            // copy, but is one that has fallen behind.
            Source::Stored | Source::Conflict if is_copy => {
                let wrong = "the data belongs to an ensemble with other members than the configured ones";
                return Err(conflict(&dir, wrong, advice));
            }
            Source::Stored if configured.is_some_and(|it| is_same_list(&it, kept.committed())) => {}
            Source::Stored | Source::Conflict => warnings.push(format!(
                "the members are those in {}, and not the configured ones; delete {} {advice}, after all members \
                 have stopped",
                path.display(),
                dir.display()
            )),
        }
        let kept_members = member_settings(&path, &kept.committed().to_string())?;
        if source != Source::Edited && (kept.version() > version || by_key(&settings) != by_key(&kept_members)) {
            settings.retain(|setting| !is_member(setting));
            insert_after_files(&mut settings, kept_members);
            (stored.version, stored.is_from_data_dir) = (kept.version(), true);
        }
    }
    stored.own_line =
        stored.own_line.or(own_line.filter(|_| stored.version > Zxid::ZERO && own_version >= Some(stored.version)));
    Ok((settings, stored))
}

impl StoredMembers {
    /// Chooses the source of the members, and sets the version and the pending change that an edit needs.
    fn follow(
        &mut self,
        me: ServerId,
        configured: &Configuration,
        kept: &Membership,
        is_reconfigurable: bool,
    ) -> Source {
        let source = choose(me, configured, kept, is_reconfigurable);
        match source {
            Source::Edited => {
                self.pending = kept.pending().filter(|pending| is_same_list(configured, pending)).cloned();
                // A pending list that this edit discards may be active on other members.
                let replaced = if self.pending.is_some() { kept.committed() } else { kept.latest() };
                (self.version, self.replaces) = (Zxid::ZERO, replaced.version());
                self.is_edited = is_reconfigurable
                    && !(has_same_voters(configured, kept.committed()) && has_same_voters(configured, replaced))
                    && !mutation::is_on(Mutation::EditsNeedOnlyAQuorum);
            }
            Source::Growing => {
                self.pending = Some(Arc::new(configured.clone().with_version(Zxid::new(kept.version().epoch() + 1, 0))))
            }
            // An edit was undone. No other server can have activated it.
            _ if !is_reconfigured(kept) && kept.ensemble().voters().eq([me]) => self.pending = None,
            Source::Stored | Source::Conflict => {}
        }
        if matches!(source, Source::Edited | Source::Growing) {
            // Members that have not been restarted still have the stored list. It must not overwrite the edit.
            self.rewritable_file.iter_mut().for_each(|(_, version)| *version = kept.version());
        }
        source
    }
}

/// Returns true if a sole voter is known to have had other `configured` members at its last start. Earlier releases do
/// not record them, so a record counts only if it has the version of the `kept` list.
fn was_edited(
    configured: &Configuration,
    kept: &Membership,
    dir: &Path,
    read: impl Fn(&Path) -> io::Result<String>,
) -> bool {
    let Ok(Some(recorded)) = read_configuration(&dir.join(membership_files::CONFIGURED), read) else { return false };
    recorded.version() == kept.version() && !is_same_list(configured, &recorded)
}

/// The error for a stored list in `dir` that contradicts the configuration.
fn conflict(dir: &Path, wrong: &str, purpose: &str) -> ConfigError {
    ConfigError::BadValue {
        origin: Origin::File { path: dir.join(membership_files::COMMITTED), line: 1 },
        key: "server.N".into(),
        wrong: wrong.to_owned(),
        allowed: format!("the members in this file; or delete {} {purpose}", dir.display()),
    }
}

fn insert_after_files(settings: &mut Vec<Setting>, members: Vec<Setting>) {
    let end_of_files = settings.iter().take_while(|setting| setting.is_from_file()).count();
    settings.splice(end_of_files..end_of_files, members);
}

fn is_member(setting: &Setting) -> bool {
    is_member_key(&setting.key)
}

/// The values of the member settings among `settings`.
fn by_key<'a>(settings: impl IntoIterator<Item = &'a Setting>) -> BTreeMap<&'a str, &'a str> {
    settings.into_iter().filter(|setting| is_member(setting)).map(|setting| (&*setting.key, &*setting.value)).collect()
}

/// The version in the name of the file that `dynamicConfigFile` names, and the members in that file.
fn dynamic_members(
    settings: &[Setting],
    read: impl Fn(&Path) -> io::Result<String>,
) -> Result<(Zxid, Vec<Setting>), ConfigError> {
    let Some(named) = settings.iter().rfind(|setting| setting.key == "dynamicConfigFile") else {
        return Ok((Zxid::ZERO, Vec::new()));
    };
    let path = Path::new(&named.value);
    if let Some(twice) = settings.iter().find(|setting| is_member(setting) && setting.is_from_file()) {
        let wrong = format!("the members are defined in a separate file, {}", path.display());
        return Err(bad(twice, wrong, "all members there, or here without dynamicConfigFile"));
    }
    let text = read(path).map_err(|source| ConfigError::Read { path: path.into(), source })?;
    let version = named.value.rsplit_once('.').and_then(|(_, end)| parse_version(end)).unwrap_or_default();
    Ok((version, member_settings(path, &text)?))
}

/// Returns true if some `configured` line is not a `kept` one, and none has the quorum address of a kept member or of an earlier line
/// of this server (`own`).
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

/// The settings in a file of members, without the version.
fn member_settings(path: &Path, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let mut members = super::parse(path, text)?;
    members.retain(|setting| setting.key != "version");
    match members.iter().find(|setting| !is_member(setting)) {
        Some(other) => {
            Err(bad(other, "this file may only define members".to_owned(), "server.N, group.N and weight.N"))
        }
        None => Ok(members),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Defaults, file, resolve};
    use super::*;

    const MEMBERS: &str = "server.1=a:1:2;2181\nserver.2=b:1:2\nserver.3=c:1:2";

    fn versioned(version: &str) -> String {
        format!("{MEMBERS}\nversion={version}")
    }

    /// Starts server 1 with these lines in `/c/zoo.cfg`, these other files, and `/d` as its data directory.
    fn start(lines: &str, files: &[(&str, String)]) -> Result<(Option<Membership>, Vec<String>), String> {
        let path = Path::new("/c/zoo.cfg");
        let settings =
            file::parse(path, &format!("dataDir=/d\nclientPort=2181\nreconfigEnabled=true\n{lines}")).unwrap();
        let read = |path: &Path| match files.iter().find(|(name, _)| path == Path::new(name)) {
            Some((_, text)) => Ok(text.clone()),
            None if path == Path::new("/d/epochs") => Ok(String::new()),
            None if path == Path::new("/d/myid") => Ok("1".to_owned()),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        let resolved = resolve::resolve(settings, Some(path), &Defaults { cores: 1 }, read);
        let (config, warnings) = resolved.map_err(|error| error.to_string())?;
        Ok((config.members.map(|members| members.membership), warnings))
    }

    #[test]
    fn a_sole_voter_starts_if_an_earlier_release_has_stored_its_list() {
        let alone = |version| format!("server.1=a:1:2;2181\nversion={version}");
        let kept = ("/d/membership/zoo.cfg.dynamic", alone("200000005"));
        let before_downgrade = ("/d/membership/configured", alone("100000003"));

        for files in [vec![kept.clone()], vec![kept, before_downgrade]] {
            let (membership, warnings) = start(MEMBERS, &files).unwrap();
            assert_eq!(membership.unwrap().ensemble().voters().len(), 1);
            assert!(warnings[0].contains("and not the configured ones"), "{warnings:?}");
        }
    }

    /// Regression: a change that the data directory had replaced came back from the copy beside `zoo.cfg`.
    #[test]
    fn the_pending_change_beside_the_configuration_file_counts_only_if_the_data_directory_is_behind() {
        let pending = |lines: &str, kept: Option<(&str, &str)>| {
            let mut files =
                vec![("/c/zoo.cfg.dynamic.next", versioned("900000009")), ("/c/m.200000005", MEMBERS.into())];
            files.extend(kept.map(|(path, version)| (path, versioned(version))));
            start(lines, &files).unwrap().0.unwrap().pending().map(|pending| pending.version().0)
        };
        let (named, committed) = ("dynamicConfigFile=/c/m.200000005", "/d/membership/zoo.cfg.dynamic");
        assert_eq!(pending(MEMBERS, Some(("/d/membership/zoo.cfg.dynamic.next", "100000000"))), Some(0x1_0000_0000));
        assert_eq!(pending(MEMBERS, None), None, "the data was wiped, and the members are static again");
        assert_eq!(pending(named, Some((committed, "200000005"))), None);
        assert_eq!(pending(named, Some((committed, "300000005"))), None);
        // ZooKeeper has run since.
        assert_eq!(pending(named, Some((committed, "100000005"))), Some(0x9_0000_0009));
        assert_eq!(pending(named, None), Some(0x9_0000_0009));
    }

    /// Regression: the server split off, as a second leader or standalone, and acknowledged writes were lost.
    #[test]
    fn a_member_keeps_its_ensemble_if_the_configuration_has_lost_the_other_members() {
        let kept = ("/d/membership/zoo.cfg.dynamic", versioned("100000000"));
        for rest in ["server.1=a:1:2;2181", ""] {
            let files = [kept.clone(), ("/c/m.100000000", rest.to_owned())];
            let (membership, warnings) = start("dynamicConfigFile=/c/m.100000000", &files).unwrap();
            assert_eq!(membership.unwrap().ensemble().voters().len(), 3);
            assert!(warnings[0].contains("and not the configured ones; delete /d/membership"), "{warnings:?}");
        }
        let refusal = start("", &[kept]).unwrap_err();
        assert!(refusal.ends_with("or delete /d/membership to run standalone"), "{refusal}");
        assert_eq!(start("", &[]).unwrap().0, None);
    }
}
