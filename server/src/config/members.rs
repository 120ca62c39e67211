//! The ensemble as one member sees it, at startup or after a reconfiguration.
//!
//! **Not here**: reading the members (`server_lines`), and changing them ([`corral_zab::membership`]).

use corral_proto::ServerId;
use corral_zab::server_spec::ServerSpec;
use corral_zab::{Configuration, Ensemble, Membership};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The ensemble, from the view of one member.
#[derive(Clone, Debug)]
pub struct Members {
    /// The server id of this member.
    pub me: ServerId,
    /// The first address of each member of the committed configuration. This server is missing if it was removed, or is not added yet.
    pub all: BTreeMap<ServerId, MemberAddress>,
    /// The voters, their weights and groups, and the observers.
    pub ensemble: Arc<Ensemble>,
    /// The committed configuration as text.
    pub config_text: String,
    /// The committed and the pending configuration.
    pub membership: Membership,
    /// The line of this server. If it is not a member, the last one that it had.
    pub own: ServerSpec,
    /// The configuration file, if the members come from it or from its dynamic file, so that a reconfiguration can rewrite it.
    pub rewritable_file: Option<PathBuf>,
}

impl Members {
    /// The view of member `me`. `own` is its line if `membership` has none.
    pub fn new(me: ServerId, membership: Membership, own: ServerSpec) -> Members {
        let committed = membership.committed();
        Members {
            me,
            all: committed.servers().iter().map(|(id, spec)| (*id, MemberAddress::of(spec))).collect(),
            ensemble: committed.ensemble().clone(),
            config_text: Configuration::clone(committed).without_secure_ports().to_string(),
            own: committed.servers().get(&me).cloned().unwrap_or(own),
            membership,
            rewritable_file: None,
        }
    }

    /// This member's view after a change.
    pub fn changed_to(&self, membership: &Membership) -> Members {
        Members {
            rewritable_file: self.rewritable_file.clone(),
            ..Members::new(self.me, membership.clone(), self.own.clone())
        }
    }

    /// The first address of this server.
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

/// The address of a member for the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAddress {
    /// Host name or address, IPv6 without brackets.
    pub host: String,
    /// Port on which the leader accepts learners.
    pub quorum_port: u16,
    /// Port for votes.
    pub election_port: u16,
    /// Whether it is an observer, and does not vote.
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
        self.with_port(self.election_port)
    }

    /// Host and quorum port, IPv6 in brackets.
    pub fn quorum_address(&self) -> String {
        self.with_port(self.quorum_port)
    }

    fn with_port(&self, port: u16) -> String {
        let host = &self.host;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}
