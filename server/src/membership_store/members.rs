//! The ensemble as one member sees it, at startup or after a reconfiguration.
//!
//! **Not here**: reading the members (`server_lines`), and changing them ([`corral_zab::membership`]).

use corral_proto::{ServerId, Zxid};
use corral_zab::server_spec::ServerSpec;
use corral_zab::{Configuration, Ensemble, Membership};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The ensemble, from the view of one member.
#[derive(Clone, Debug)]
pub struct Members {
    pub me: ServerId,
    /// The first address of each member of the committed configuration. This server is missing if it was removed, or is
    /// not added yet.
    pub all: BTreeMap<ServerId, MemberAddress>,
    /// The voters, their weights and groups, and the observers.
    pub ensemble: Arc<Ensemble>,
    /// The committed configuration as text.
    pub config_text: String,
    /// The committed and the pending configuration.
    pub membership: Membership,
    /// The line with which this server listens ([`Members::changed_on_host`]).
    pub own: ServerSpec,
    /// The configuration file and the version of its members. `None` if they are given on the command line.
    pub rewritable_file: Option<(PathBuf, Zxid)>,
}

impl Members {
    /// The view of member `me`. It listens as `own` says.
    pub fn new(me: ServerId, membership: Membership, own: ServerSpec) -> Members {
        let committed = membership.committed();
        Members {
            me,
            all: committed.servers().iter().map(|(id, spec)| (*id, MemberAddress::of(spec))).collect(),
            ensemble: committed.ensemble().clone(),
            config_text: Configuration::clone(committed).without_secure_ports().to_string(),
            own,
            membership,
            rewritable_file: None,
        }
    }

    /// This member's view after a change, if every host in its line is its own.
    pub fn changed_to(&self, membership: &Membership) -> Members {
        self.changed_on_host(membership, |_| true)
    }

    /// This member's view after a change. `is_local` says whether a host name or address belongs to this machine.
    ///
    /// The server keeps its line if it is not listed, or if the new one has only other machines: it may be about to
    /// replace the member with its id. It also keeps a client port that the new line leaves out.
    ///
    /// In containers, each member's own line may have a wildcard, and a leader may publish its own. So a member keeps
    /// its own wildcard, and the hosts under which it knows the others.
    pub fn changed_on_host(&self, membership: &Membership, is_local: impl Fn(&str) -> bool) -> Members {
        let membership = membership.with_hosts(|id, spec| {
            if !spec.is_wildcard() {
                return None;
            }
            let known = if id == self.me { &self.own } else { self.membership.server(id)? };
            Some(known.addresses[0].quorum.host.clone())
        });

        let mut own = match membership.committed().servers().get(&self.me) {
            Some(listed) if self.own.is_wildcard() => listed.clone().with_host(&self.own.addresses[0].quorum.host),
            Some(listed) if self.is_own(listed, is_local) => listed.clone(),
            Some(listed) => {
                tracing::warn!(
                    "server.{}={listed} is not on this host, so this server keeps listening as {}",
                    self.me,
                    self.own
                );
                self.own.clone()
            }
            None => self.own.clone(),
        };
        own.client = own.client.or_else(|| self.own.client.clone());
        own.secure_client = own.secure_client.or_else(|| self.own.secure_client.clone());
        Members { rewritable_file: self.rewritable_file.clone(), ..Members::new(self.me, membership, own) }
    }

    /// Returns true if `next` has moved this server's id to another machine, so that it must stop.
    ///
    /// A line that does not name this machine proves little: the server may be about to replace the member with its id,
    /// or be behind NAT. So the line must have changed, and either have left the address on which this server listens,
    /// or another server must have taken the id (`is_displaced`).
    pub(crate) fn is_replaced_in(
        &self,
        next: &Membership,
        is_local: impl Fn(&str) -> bool,
        listens_on_all: bool,
        is_displaced: bool,
    ) -> bool {
        let Some(after) = next.committed().servers().get(&self.me) else { return false };
        let before = self.membership.committed().servers().get(&self.me);

        let had_host_of = |line: &ServerSpec| before.is_some_and(|before| shares_host(before, line));
        let has_moved = self.membership.version() > Zxid::ZERO && !had_host_of(after);
        let was_own = !listens_on_all && !self.own.is_wildcard() && had_host_of(&self.own);
        has_moved && (was_own || is_displaced) && !after.is_wildcard() && !self.is_own(after, is_local)
    }

    /// Returns true if a line names this machine.
    fn is_own(&self, line: &ServerSpec, is_local: impl Fn(&str) -> bool) -> bool {
        shares_host(line, &self.own) || line.addresses.iter().any(|address| is_local(&address.quorum.host))
    }

    pub fn own_address(&self) -> MemberAddress {
        MemberAddress { is_observer: self.membership.is_observer(self.me), ..MemberAddress::of(&self.own) }
    }

    /// The hosts of all members of the committed and the pending configuration.
    pub fn hosts(&self) -> Vec<String> {
        let specs = self.membership.configurations().flat_map(|configuration| configuration.servers().values());
        let mut hosts: Vec<String> = Vec::new();
        for address in specs.flat_map(|spec| &spec.addresses) {
            if !hosts.contains(&address.quorum.host) {
                hosts.push(address.quorum.host.clone());
            }
        }
        hosts
    }
}

fn shares_host(one: &ServerSpec, other: &ServerSpec) -> bool {
    one.addresses.iter().any(|one| other.addresses.iter().any(|other| one.quorum.host == other.quorum.host))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// Host name or address, IPv6 without brackets.
    pub host: String,
    /// Port on which the leader accepts learners.
    pub quorum_port: u16,
    pub election_port: u16,
    pub is_observer: bool,
}

impl MemberAddress {
    fn of(spec: &ServerSpec) -> MemberAddress {
        let first = &spec.addresses[0];
        MemberAddress {
            host: first.quorum.host.clone(),
            quorum_port: first.quorum.port,
            election_port: first.election.port,
            is_observer: spec.is_observer,
        }
    }

    /// Host and election port, IPv6 in brackets.
    pub fn election_address(&self) -> String {
        let MemberAddress { host, election_port: port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The line of server 1 and the committed lines after a change.
    fn changed(before: &str, after: &str) -> (String, String) {
        let membership =
            |text: &str| Membership::new(Arc::new(Configuration::parse(&text.replace(' ', "\n")).unwrap()), None);
        let own = membership(before).server(ServerId(1)).unwrap().clone();
        let members = Members::new(ServerId(1), membership(before), own)
            .changed_on_host(&membership(after), |host| host == "here");
        let short = |text: String| text.replace(":participant", "");
        (short(members.own.to_string()), short(members.membership.committed().lines().join(" ")))
    }

    #[test]
    fn a_server_listens_only_where_it_can() {
        for (after, own) in [
            ("server.1=here:4:5;a:6", "here:4:5;a:6"),
            ("server.1=a:4:5", "a:4:5;a:3"),
            ("server.1=dead:1:2;dead:3", "a:1:2;a:3"),
            ("server.2=b:1:2", "a:1:2;a:3"),
        ] {
            assert_eq!(changed("server.1=a:1:2;a:3", after).0, own, "{after}");
        }
    }

    #[test]
    fn a_server_stops_only_if_its_id_has_moved_to_another_machine() {
        let membership = |host: &str, version| {
            let line = if host.is_empty() { String::new() } else { format!("server.1={host}:1:2") };
            let text = format!("{line}\nserver.2=b:1:2\nversion={version}");
            Membership::new(Arc::new(Configuration::parse(&text).unwrap()), None)
        };
        // Its own host, the version and the host of its line, the new host, and whether it stops as the holder and when
        // displaced.
        for (own, version, before, after, expected) in [
            ("old", 1, "old", "new", [true, true]),
            ("old", 1, "old", "here", [false, false]),
            ("old", 1, "old", "", [false, false]),
            ("old", 1, "", "new", [false, true]),
            ("new", 0, "new", "old", [false, false]),
            ("0.0.0.0", 1, "old", "new", [false, true]),
            ("private", 1, "public", "public", [false, false]),
        ] {
            let members = Members::new(
                ServerId(1),
                membership(before, version),
                ServerSpec::parse(&format!("{own}:1:2")).unwrap(),
            );
            let stops = |is_displaced| {
                members.is_replaced_in(&membership(after, 2), |host| host == "here", false, is_displaced)
            };
            assert_eq!([false, true].map(stops), expected, "{own}: {before} to {after}");
        }
    }

    /// Regression: the followers stored the leader's wildcard, and could not reach it after a restart.
    #[test]
    fn wildcards_stay_with_their_own_server() {
        let (own, lines) = changed("server.1=0.0.0.0:1:2 server.2=b:1:2", "server.1=a:1:4 server.2=0.0.0.0:1:5");
        assert_eq!((&*own, &*lines), ("0.0.0.0:1:4", "server.1=a:1:4 server.2=b:1:5"));
    }
}
