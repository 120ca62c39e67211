//! A configuration: the members with their addresses and roles, their quorum system, and a version (Apache's
//! `QuorumVerifier`).
//!
//! Its text is the same in `/zookeeper/config`, in votes, in `NEWLEADER`, in a reconfig transaction and in the dynamic
//! files. Version 0 is a static file that no leader has established. Any other version is the zxid of the transaction
//! that made the configuration, or the start of the epoch whose leader established a static one.
//!
//! **Invariants**: a configuration has a member that may lead, and its text fits into a vote.
//!
//! **Not here**: one member's line ([`crate::server_spec`]), which configuration is in force ([`crate::membership`]).

use crate::ensemble::{Ensemble, EnsembleError, Voter};
use crate::server_spec::ServerSpec;
use corral_proto::peer::vote::FRAME_MAX;
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Upper bound for the text of a configuration, in bytes.
pub(crate) const TEXT_MAX: usize = FRAME_MAX / 2;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    /// An id, a weight or a version is not a number.
    #[error("{0:?} is not a number")]
    NotANumber(String),
    /// A port is a number, but not one of 16 bits.
    #[error("port {0} is out of range")]
    PortOutOfRange(i32),
    /// Something else is wrong with the text.
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Quorum(#[from] EnsembleError),
}

/// The members of an ensemble at one version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configuration {
    version: Zxid,
    servers: BTreeMap<ServerId, ServerSpec>,
    /// The group of each member. Empty if a simple majority decides.
    groups: BTreeMap<ServerId, u32>,
    /// The weight of each voter. Empty without groups.
    weights: BTreeMap<ServerId, u32>,
    ensemble: Arc<Ensemble>,
}

impl Configuration {
    /// Makes a configuration with version 0. Without `groups`, a simple majority decides. The default weight is 1.
    pub fn new(
        servers: BTreeMap<ServerId, ServerSpec>,
        groups: BTreeMap<ServerId, u32>,
        mut weights: BTreeMap<ServerId, u32>,
    ) -> Result<Configuration, ConfigurationError> {
        let voters = || servers.iter().filter(|(_, spec)| !spec.is_observer).map(|(id, _)| *id);
        let observers = servers.iter().filter(|(_, spec)| spec.is_observer).map(|(id, _)| *id);

        let needs_groups = !groups.is_empty() || !weights.is_empty();
        if needs_groups && let Some(id) = voters().find(|id| !groups.contains_key(id)) {
            return Err(EnsembleError::Ungrouped(id).into());
        }
        if let Some((id, _)) = servers.iter().find(|(_, spec)| spec.has_port_conflict()) {
            return Err(invalid(format!("server.{id} has the same quorum port and election port")));
        }

        if !groups.is_empty() {
            for id in voters() {
                weights.entry(id).or_insert(1);
            }
        }
        let voter =
            |id| (id, Voter { weight: weights.get(&id).copied().unwrap_or(1), group: groups.get(&id).copied() });
        let ensemble = Arc::new(Ensemble::new(voters().map(voter), observers)?);
        let configuration = Configuration { version: Zxid::ZERO, servers, groups, weights, ensemble };

        let len = configuration.to_string().len();
        if len > TEXT_MAX {
            return Err(invalid(format!("the configuration has {len} bytes, and the limit is {TEXT_MAX}")));
        }
        Ok(configuration)
    }

    /// A configuration of `ensemble` with made-up addresses, for members that use no real network.
    pub fn without_addresses(ensemble: &Ensemble) -> Configuration {
        let mut servers = BTreeMap::new();
        let mut groups = BTreeMap::new();
        let mut weights = BTreeMap::new();
        for id in ensemble.members() {
            let spec = ServerSpec::parse(&format!("host-{id}:2888:3888")).expect("the line is valid");
            servers.insert(id, ServerSpec { is_observer: !ensemble.is_voter(id), ..spec });
            if let Some(Voter { weight, group: Some(group) }) = ensemble.voter(id) {
                groups.insert(id, group);
                weights.insert(id, weight);
            }
        }

        Configuration::new(servers, groups, weights).expect("the ensemble is valid")
    }

    /// Parses the text of a configuration. If a key occurs twice, the last line counts.
    pub fn parse(text: &str) -> Result<Configuration, ConfigurationError> {
        let settings: BTreeMap<_, _> = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with(['#', '!']))
            .map(|line| line.split_once('=').unwrap_or((line, "")))
            .map(|(key, value)| (key.trim(), value.trim()))
            .collect();

        let mut servers = BTreeMap::new();
        let mut groups = BTreeMap::new();
        let mut weights = BTreeMap::new();
        let mut version = Zxid::ZERO;
        for (key, value) in settings {
            match key.split_once('.') {
                Some(("server", id)) => {
                    servers.insert(server_id(id)?, server_spec(value)?);
                }
                Some(("weight", id)) => {
                    weights.insert(server_id(id)?, number(value)?);
                }
                Some(("group", group)) => {
                    for id in value.split(':') {
                        if groups.insert(server_id(id)?, number(group)?).is_some() {
                            return Err(invalid(format!("server.{id} is in several groups")));
                        }
                    }
                }
                None if key == "version" => {
                    version = parse_version(value).ok_or_else(|| ConfigurationError::NotANumber(value.to_owned()))?;
                }
                _ => return Err(invalid(format!("{key:?} is not a key of a configuration"))),
            }
        }

        Ok(Configuration::new(servers, groups, weights)?.with_version(version))
    }

    /// The version in the text of a configuration. This is much cheaper than [`Configuration::parse`].
    pub fn version_in(text: &str) -> Option<Zxid> {
        parse_version(text.lines().rev().find_map(|line| line.strip_prefix("version="))?)
    }

    pub fn with_version(self, version: Zxid) -> Configuration {
        Configuration { version, ..self }
    }

    /// The same members, with another host for those for which `host` returns one.
    pub fn with_hosts(mut self, host: impl Fn(ServerId, &ServerSpec) -> Option<String>) -> Configuration {
        for (id, spec) in &mut self.servers {
            if let Some(host) = host(*id, spec) {
                *spec = spec.clone().with_host(&host);
            }
        }
        self
    }

    /// The same members without the ports for clients with TLS, which Apache 3.9 cannot parse.
    pub fn without_secure_ports(mut self) -> Configuration {
        for spec in self.servers.values_mut() {
            spec.secure_client = None;
        }
        self
    }

    pub fn version(&self) -> Zxid {
        self.version
    }

    pub fn servers(&self) -> &BTreeMap<ServerId, ServerSpec> {
        &self.servers
    }

    pub fn ensemble(&self) -> &Arc<Ensemble> {
        &self.ensemble
    }

    pub fn is_hierarchical(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Returns true if the two configurations differ at most in their versions.
    pub fn has_same_members(&self, other: &Configuration) -> bool {
        self.servers == other.servers && self.ensemble == other.ensemble
    }

    /// The lines of the text, without the version.
    pub fn lines(&self) -> Vec<String> {
        let mut groups = BTreeMap::<u32, Vec<String>>::new();
        for (id, group) in &self.groups {
            groups.entry(*group).or_default().push(id.to_string());
        }

        let servers = self.servers.iter().map(|(id, spec)| format!("server.{id}={spec}"));
        let groups = groups.iter().map(|(group, ids)| format!("group.{group}={}", ids.join(":")));
        let weights = self.weights.iter().map(|(id, weight)| format!("weight.{id}={weight}"));
        servers.chain(groups).chain(weights).collect()
    }
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\nversion={:x}", self.lines().join("\n"), self.version.0)
    }
}

/// The model checker hashes every state, and a version nearly identifies a configuration.
impl Hash for Configuration {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.version, &self.ensemble).hash(state);
    }
}

/// Parses a version, which is hexadecimal.
pub fn parse_version(text: &str) -> Option<Zxid> {
    i64::from_str_radix(text.trim(), 16).ok().filter(|version| *version >= 0).map(Zxid)
}

/// Parses a server id. The largest number that the protocol allows stands for servers without an id.
pub fn server_id(text: &str) -> Result<ServerId, ConfigurationError> {
    let id: i64 = number(text)?;
    if !(0..i64::MAX).contains(&id) {
        return Err(invalid(format!("{id} is not a server id")));
    }
    Ok(ServerId(id))
}

pub(crate) fn server_spec(text: &str) -> Result<ServerSpec, ConfigurationError> {
    ServerSpec::parse(text).ok_or_else(|| {
        let mut numbers = text.split([':', ';', '|']).filter_map(|part| part.trim().parse::<i32>().ok());
        match numbers.find(|number| u16::try_from(*number).is_err()) {
            Some(port) => ConfigurationError::PortOutOfRange(port),
            None => invalid(format!("{text:?} does not have the form {}", ServerSpec::SYNTAX)),
        }
    })
}

fn number<T: std::str::FromStr>(text: &str) -> Result<T, ConfigurationError> {
    text.trim().parse().map_err(|_| ConfigurationError::NotANumber(text.to_owned()))
}

pub(crate) fn invalid(why: String) -> ConfigurationError {
    ConfigurationError::Invalid(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_apaches() {
        let typed = "# members\r\nserver.10 = b:1:2:observer;7\r\nversion=1F\r\ngroup.1=3:2\r\nweight.3=2\r\nserver.3=c:1:2\nserver.2=a:1:2";
        let printed = "server.2=a:1:2:participant\nserver.3=c:1:2:participant\nserver.10=b:1:2:observer;0.0.0.0:7\n\
            group.1=2:3\nweight.2=1\nweight.3=2\nversion=1f";
        let configuration = Configuration::parse(typed).unwrap();
        assert_eq!(configuration.to_string(), printed);
        assert_eq!(Configuration::version_in(printed), Some(Zxid(0x1f)));
        assert!(configuration.ensemble().is_quorum_alone(ServerId(3)));
        assert_eq!(Configuration::parse(printed), Ok(configuration));
    }

    #[test]
    fn invalid_texts_are_refused() {
        let many: String = (0..20_000).map(|id| format!("server.{id}=a:1:2\n")).collect();
        for (text, expected) in [
            ("", "no participant has a weight"),
            ("server.1=a:1:2:observer", "no participant has a weight"),
            ("server.x=a:1:2", "not a number"),
            ("server.-1=a:1:2", "not a server id"),
            ("server.1=a:1:1", "the same quorum port"),
            ("server.1=a:1:2\ntickTime=1", "not a key"),
            ("server.1=a:1:2\nweight.1=2", "is in no group"),
            ("server.1=a:1:2\ngroup.1=1\ngroup.2=1", "several groups"),
            ("server.1=a:1:2\nversion=-1", "not a number"),
            (&many, "the limit is"),
        ] {
            let error = Configuration::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
