//! The configuration files of a member in a run with reconfiguration. The simulated operator writes them once. From
//! then on the production code rewrites them on the simulated disk, and reads them at each start.
//!
//! **Invariants**: a start finds the membership that was stored last, or parts of the one whose storing a crash has
//! interrupted. The directory of the run appears only in files of less than one sector, so that its name does not
//! change what a power loss tears.
//!
//! **Not here**: what may be stored ([`super::super::configurations`]).

use super::super::change::with_role;
use super::super::coverage::Probe;
use super::super::settings::{Reconfig, pick};
use super::super::start::FINE;
use super::SimulatedMember;
use corral_engine::history::layout::MEMBERSHIP_DIR;
use corral_proto::{ServerId, Zxid};
use corral_server::config::{self, Config, ConfigError, Defaults, Members};
use corral_zab::server_spec::ServerSpec;
use corral_zab::{Configuration, Membership};
use rand::RngExt;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

/// How the operator has given a server its members. That decides which files the server writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// They are in `zoo.cfg`, which the server rewrites.
    Writable,
    /// `zoo.cfg` is read-only, so the server writes only to its data directory.
    ReadOnly,
    /// `zoo.cfg` is read-only after some starts.
    SometimesReadOnly,
    /// They are on the command line, so the server writes only to its data directory.
    CommandLine,
}

/// What the simulator knows about the configuration files of a member.
pub(in super::super) struct ConfigFiles {
    layout: Layout,
    arguments: Vec<String>,
    /// The members that the operator has written last.
    installed: Option<Configuration>,
    /// The newest line of the server.
    pub(in super::super) own: ServerSpec,
    /// The membership that is durable. `None` before the first start with these disks.
    pub(in super::super) stored: Option<Membership>,
    /// The membership that it has begun to store.
    pub(in super::super) storing: Option<Membership>,
}

impl ConfigFiles {
    pub(super) fn new(id: ServerId) -> ConfigFiles {
        let own = ServerSpec::parse(&format!("host-{id}:2888:3888")).expect("the line is valid");
        ConfigFiles {
            layout: Layout::Writable,
            arguments: Vec::new(),
            installed: None,
            own,
            stored: None,
            storing: None,
        }
    }

    /// The version of the active configuration on the disk.
    pub(in super::super) fn version(&self) -> Zxid {
        self.stored.as_ref().map_or(Zxid::ZERO, Membership::version)
    }

    /// The version of the newest configuration on the disk, which may be pending.
    pub(in super::super) fn latest_version(&self) -> Zxid {
        self.stored.as_ref().map_or(Zxid::ZERO, |stored| stored.latest().version())
    }

    /// Checks what a start has found, and makes it the model.
    fn compare(&mut self, found: &Members) {
        let storing = self.storing.take();
        if let Some(stored) = self.stored.replace(found.membership.clone()) {
            self.check_recovered(&found.membership, &stored, storing.as_ref());
        }
        self.own = found.own.clone();
    }

    /// Checks that a restart has `found` what was `stored`, what the server was `storing`, or the operator's edit.
    fn check_recovered(&self, found: &Membership, stored: &Membership, storing: Option<&Membership>) {
        let known = [stored, storing.unwrap_or(stored)];
        let has_pending = known.iter().any(|known| found.with_pending(known.pending().cloned()) == *found);
        // The activation of the pending configuration may be stored along with the next one.
        let is_kept = has_pending && known.iter().any(|known| known.committed() == found.committed());

        // A server that has activated no list keeps its pending one, which may be active on the others.
        let keeps_first = has_pending && stored.version() == Zxid::ZERO;
        // Until the first change, a file with other members counts as an edit. That of a joiner has other members, too.
        let is_editable = known.iter().any(|known| known.configurations().all(|list| list.version().counter() == 0));
        let is_edit = is_editable
            && self.installed.as_ref().is_some_and(|installed| {
                let is_found = found.latest().has_same_members(installed)
                    || keeps_first && found.committed().has_same_members(installed);
                is_found && known.iter().any(|known| !known.committed().has_same_members(installed))
            });

        let versions = |view: &Membership| (view.version(), view.pending().map(|next| next.version()));
        assert!(
            is_kept || is_edit || known.iter().any(|known| has_discarded_list_again(known, found)),
            "membership: a restart finds {:?} after {:?} was stored",
            versions(found),
            versions(stored)
        );
    }
}

/// Returns true if `found` is the edit in `known` with the pending list that it has discarded after a vote. The server
/// leaves that file in place, because nothing else on its disk keeps it from going back behind that list.
fn has_discarded_list_again(known: &Membership, found: &Membership) -> bool {
    known.committed() == found.committed()
        && known.latest().version() == Zxid::ZERO
        && found.pending().is_some_and(|list| list.version() <= known.version_floor())
}

impl SimulatedMember {
    fn config_file(&self) -> PathBuf {
        self.data_dir.with_file_name("conf").join("zoo.cfg")
    }

    /// Writes new configuration files with these members. A server that is not among them gets a line of its own, as a
    /// joiner.
    pub(in super::super) fn install(&mut self, rules: Reconfig, members: &Configuration) {
        use Layout::*;

        let mut lines = members.lines();
        if !members.servers().contains_key(&self.id) {
            // A participant is safe only if the members cannot mistake it for one of them.
            let may_vote = members.version() > Zxid::ZERO && !members.is_hierarchical();
            let own = with_role(&self.config.own, !may_vote || self.random.random());
            lines.push(format!("server.{}={own}", self.id));
        }
        self.config.installed = Configuration::parse(&lines.join("\n")).ok();

        self.config.layout = pick(&mut self.random, &[Writable, Writable, ReadOnly, SometimesReadOnly, CommandLine]);
        self.config.arguments = vec![format!("dataDir={}", self.data_dir.display())];
        if self.config.layout == CommandLine {
            self.config.arguments.append(&mut lines);
        }

        lines.push(format!("reconfigEnabled=true\nstandaloneEnabled={}", rules.is_standalone_enabled));
        let has_client_port = members.servers().get(&self.id).is_none_or(|own| own.client.is_some());
        if !has_client_port {
            lines.push("clientPort=2181".to_owned());
        }

        let file = self.config_file();
        let dir = file.parent().expect("the file is in a directory");
        if dir.exists() {
            fs::remove_dir_all(dir).expect(FINE);
        }
        fs::create_dir(dir).expect(FINE);
        fs::write(&file, lines.join("\n")).expect(FINE);
        self.write_id();
    }

    fn write_id(&self) {
        fs::write(self.data_dir.join("myid"), self.id.to_string()).expect(FINE);
        self.sim_disk.settle();
    }

    /// Reads the configuration as a starting server does. The operator sets a new or wiped server up first, with the
    /// `current` members, unless it keeps the files that have survived the wipe. It does not keep files with which the
    /// server cannot start, or would elect itself.
    pub(super) fn load_config(&mut self, rules: Reconfig, current: &Configuration) -> Config {
        if self.config.stored.is_none() {
            let keeps_files = self.try_old_files();
            Probe::WipedServerHasOldMembers.hit_if(keeps_files && self.lives > 1 && current.version().counter() > 0);
            if !keeps_files {
                self.install(rules, current);
            }
            self.quarantine_old_list();
        }

        let is_read_only = match self.config.layout {
            Layout::SometimesReadOnly => self.random.random_ratio(1, 3),
            layout => layout == Layout::ReadOnly,
        };
        let permissions = Permissions::from_mode(if is_read_only { 0o444 } else { 0o644 });
        fs::set_permissions(self.config_file(), permissions).expect(FINE);

        let config =
            self.read_config().unwrap_or_else(|error| panic!("membership: server {} cannot start: {error}", self.id));
        self.config.compare(config.members.as_ref().expect("membership: a member restarts as a standalone server"));
        config
    }

    /// Returns true if the operator keeps the existing configuration files of a server without data.
    fn try_old_files(&mut self) -> bool {
        let is_first_start = self.lives == 1;
        let wants_files = self.config_file().exists() && (is_first_start || self.random.random());
        if !wants_files {
            return false;
        }

        self.write_id();
        let members = self.read_config().ok().and_then(|config| config.members);
        members.is_some_and(|members| is_first_start || !members.ensemble.is_quorum_alone(self.id))
    }

    /// Starts a server without data as far as its member list is concerned. If it refuses, the operator deletes the
    /// list.
    fn quarantine_old_list(&self) {
        let list = self.data_dir.join(MEMBERSHIP_DIR);
        if self.read_config().is_ok_and(|config| config::retire_foreign_members(&self.sim_disk, &config).is_err()) {
            fs::remove_dir_all(&list).expect(FINE);
        }
        self.sim_disk.settle();
        assert!(!list.exists(), "membership: the list of server {} outlives its history", self.id);
    }

    fn read_config(&self) -> Result<Config, ConfigError> {
        config::load(Some(&self.config_file()), &self.config.arguments, &Defaults { cores: 1 })
            .map(|(config, _)| config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_zab::Ensemble;

    #[test]
    fn only_a_list_that_an_edit_has_replaced_may_be_pending_again() {
        let [old, edit] = [3, 4].map(|id| Membership::of(&Ensemble::of_equals([1, 2, id].map(ServerId))));
        let found = edit.with_pending(Some(Configuration::clone(old.committed()).with_version(Zxid::new(2, 0)).into()));
        let may_return = |epoch| has_discarded_list_again(&edit.clone().replacing(Zxid::new(epoch, 0)), &found);
        assert_eq!([0, 1, 2].map(may_return), [false, false, true]);
    }
}
