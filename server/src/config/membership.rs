//! Connects the configuration with the membership store, which is in a lower layer and knows no [`Config`].
//!
//! **Not here**: every rule about the stored members ([`crate::membership_store`]).

use super::Config;
use crate::membership_store::{MembershipPlan, MembershipRefusal, MembershipStore, read_inventory};
use corral_engine::StorageError;
use corral_engine::disk::files::Files;
use corral_engine::history::Inventory;
use corral_engine::history::layout::MEMBERSHIP_DIR;

impl MembershipStore {
    /// Decides what a start does with the stored membership. It changes nothing.
    pub fn plan(inventory: &Inventory, config: &Config) -> Result<MembershipPlan, MembershipRefusal> {
        MembershipPlan::read(inventory, config.members.as_ref())
    }

    /// Also stores the members in `config` while this server is the only voter, so that startup can detect an edit.
    pub fn with_config(self, config: &Config) -> MembershipStore {
        self.with_settings(&config.settings)
    }
}

/// Quarantines a member list that does not belong to the data in `dataDir`. Call this at startup, with the directory
/// locked. Fails if a `reconfig` request has made the list, and the configuration has other members of an older
/// version. Either may be the current ones.
pub fn retire_foreign_members(files: &dyn Files, config: &Config) -> Result<(), StorageError> {
    if !config.data_dir.join(MEMBERSHIP_DIR).is_dir() {
        return Ok(());
    }

    let inventory = read_inventory(&config.data_dir, &config.log_dir)?;
    MembershipStore::plan(&inventory, config)?.apply(files)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{DEFAULTS, from_arguments};
    use super::super::{file, resolve};
    use super::*;
    use corral_engine::disk::files::RealFiles;
    use corral_engine::history::high_water_mark::HighWaterMark;
    use corral_engine::history::identity::Identity;
    use corral_proto::Zxid;
    use corral_zab::Membership;
    use std::path::Path;
    use std::{fs, io};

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
        let resolved = resolve::resolve(settings, Some(path), &DEFAULTS, read);
        let (config, warnings) = resolved.map_err(|error| error.to_string())?;
        Ok((config.members.map(|members| members.membership), warnings))
    }

    #[test]
    fn without_an_identity_file_the_list_follows_the_high_water_mark() {
        struct Case {
            marked: Option<u64>,
            has_snapshots: bool,
            has_epochs: bool,
            is_used: bool,
        }

        // The list has the identity 1.
        let cases = [
            Case { marked: Some(1), has_snapshots: true, has_epochs: true, is_used: true },
            Case { marked: Some(1), has_snapshots: true, has_epochs: false, is_used: true },
            Case { marked: Some(2), has_snapshots: true, has_epochs: true, is_used: false },
            Case { marked: Some(1), has_snapshots: false, has_epochs: false, is_used: false },
            Case { marked: None, has_snapshots: true, has_epochs: true, is_used: true },
            Case { marked: None, has_snapshots: false, has_epochs: true, is_used: true },
            Case { marked: None, has_snapshots: true, has_epochs: false, is_used: false },
        ];
        for Case { marked, has_snapshots, has_epochs, is_used } in cases {
            let case = format!("mark {marked:?}, snapshots {has_snapshots}, epochs {has_epochs}");
            let temporary = tempfile::tempdir().unwrap();
            let data_dir = temporary.path();
            let dir = data_dir.join(MEMBERSHIP_DIR);

            fs::create_dir(&dir).unwrap();
            fs::write(dir.join("zoo.cfg.dynamic"), versioned("100000005")).unwrap();
            Identity(1).write(&RealFiles, &dir).unwrap();
            fs::write(data_dir.join("myid"), "1").unwrap();
            if let Some(history) = marked.map(Identity) {
                HighWaterMark { history, logged: Zxid(5) }.write(&RealFiles, data_dir).unwrap();
            }
            if has_snapshots {
                fs::create_dir(data_dir.join("corral-snapshots")).unwrap();
            }
            if has_epochs {
                fs::write(data_dir.join("epochs"), "").unwrap();
            }

            let mut settings = vec![format!("dataDir={}", data_dir.display())];
            settings.extend(MEMBERS.lines().map(str::to_owned));
            let (config, _) = from_arguments(settings).unwrap();
            assert_eq!(config.members.as_ref().unwrap().membership.version() > Zxid::ZERO, is_used, "{case}");

            let plan = MembershipStore::plan(&read_inventory(data_dir, data_dir).unwrap(), &config).unwrap();
            assert!(dir.exists(), "{case}");

            plan.apply(&RealFiles).unwrap();
            assert_eq!(dir.exists(), is_used, "{case}");
        }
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
        let named = "dynamicConfigFile=/c/m.200000005";
        let committed = "/d/membership/zoo.cfg.dynamic";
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
