//! Turns a client's `reconfig` request into the target configuration.
//!
//! **Invariant**: the checks run in the order of Apache's `PrepRequestProcessor`, so that a client gets the same error
//! code.
//!
//! **Not here**: the checks that need the leader's state ([`crate::ZabPeer::check_reconfig`]), and the ACL.

use crate::configuration::{Configuration, ConfigurationError, TEXT_MAX, invalid, server_id, server_spec};
use crate::ensemble::EnsembleError;
use crate::server_spec::{Endpoint, ServerSpec};
use corral_proto::ErrorCode;
use corral_proto::request::ReconfigRequest;
use std::collections::{BTreeMap, BTreeSet};

/// The reason for a refusal quotes the client's text, so it is cut to this many characters.
const WHY_MAX: usize = 300;

/// Which changes the operator allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReconfigRules {
    /// The fewest voters: two with `standaloneEnabled`, else one.
    pub voters_min: usize,
    /// A member may have several addresses (`multiAddress.enabled`).
    pub allows_multiple_addresses: bool,
}

/// Why a request changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reply to the client.
    pub code: ErrorCode,
    /// The reason, for the server's log.
    pub why: String,
}

impl Refusal {
    pub(crate) fn new(code: ErrorCode, why: impl Into<String>) -> Refusal {
        Refusal { code, why: why.into().chars().take(WHY_MAX).collect() }
    }
}

impl From<ConfigurationError> for Refusal {
    fn from(error: ConfigurationError) -> Refusal {
        let is_number = matches!(error, ConfigurationError::NotANumber(_) | ConfigurationError::PortOutOfRange(_));
        Refusal::new(if is_number { ErrorCode::MarshallingError } else { ErrorCode::BadArguments }, error.to_string())
    }
}

/// The configuration that `request` makes of `current`. It has no version yet.
pub(crate) fn requested(
    current: &Configuration,
    request: &ReconfigRequest<'_>,
    rules: ReconfigRules,
) -> Result<Configuration, Refusal> {
    if request.version != -1 && request.version != current.version().0 {
        let why = format!(
            "it expects version {:x}, but the configuration has version {:x}",
            request.version,
            current.version().0
        );
        return Err(Refusal::new(ErrorCode::BadVersion, why));
    }

    // Any client can make the leader parse this, on the thread that orders all writes.
    let len: usize = [request.joining, request.leaving, request.members].iter().flatten().map(|text| text.len()).sum();
    if len > TEXT_MAX {
        return Err(invalid(format!("the request is longer than {TEXT_MAX} bytes")).into());
    }

    let next = match request.members {
        Some(members) => match Configuration::parse(&members.replace(',', "\n")) {
            // With `standaloneEnabled=false`, Apache's parser throws before its leader counts the voters.
            Err(ConfigurationError::Quorum(error @ EnsembleError::NobodyVotes)) if rules.voters_min == 1 => {
                return Err(Refusal::new(ErrorCode::MarshallingError, error.to_string()));
            }
            parsed => parsed?,
        },
        None => incremental(current, request)?,
    };

    if !rules.allows_multiple_addresses && next.servers().values().any(|spec| spec.addresses.len() > 1) {
        return Err(invalid("a member with several addresses needs multiAddress.enabled=true".to_owned()).into());
    }
    if let Some((id, _)) = next.servers().iter().find(|(_, spec)| uses_a_port_twice(spec)) {
        return Err(invalid(format!("server.{id} has the same port for clients and for members")).into());
    }
    if next.ensemble().voters().len() < rules.voters_min {
        return Err(invalid("fewer than two participants need standaloneEnabled=false".to_owned()).into());
    }
    Ok(next)
}

/// Removes the leaving members, and then adds the joining ones. A joining member replaces one with the same id.
fn incremental(current: &Configuration, request: &ReconfigRequest<'_>) -> Result<Configuration, ConfigurationError> {
    if current.is_hierarchical() {
        return Err(invalid("a configuration with groups can only be replaced as a whole".to_owned()));
    }

    let mut servers = current.servers().clone();
    for id in items(request.leaving) {
        match server_id(id) {
            Ok(id) => {
                servers.remove(&id);
            }
            Err(error @ ConfigurationError::NotANumber(_)) => return Err(error),
            // Unknown members are ignored.
            Err(_) => {}
        }
    }

    let mut joined = BTreeSet::new();
    for line in items(request.joining) {
        let Some((key, value)) = line.split_once('=').filter(|(key, value)| !key.is_empty() && !value.is_empty())
        else {
            return Err(invalid(format!("{line:?} does not have the form server.N={}", ServerSpec::SYNTAX)));
        };
        let id = server_id(key.rsplit('.').next().unwrap_or(key))?;
        let spec = server_spec(value)?;
        if spec.client.is_none() && spec.secure_client.is_none() {
            return Err(invalid(format!("server.{id} has no client port")));
        }
        servers.insert(id, spec);
        joined.insert(id);
    }

    let mut users = BTreeMap::new();
    for (id, endpoint) in servers.iter().flat_map(|(id, spec)| spec.endpoints().map(move |endpoint| (id, endpoint))) {
        // Members on different hosts may all have the same wildcard or loopback address.
        if let Some(other) = users.insert(endpoint, id)
            && other != id
            && !endpoint.is_wildcard()
            && !endpoint.is_loopback()
            && (joined.contains(id) || joined.contains(other))
        {
            return Err(invalid(format!("server.{other} and server.{id} both have the address {endpoint}")));
        }
    }

    Configuration::new(servers, BTreeMap::new(), BTreeMap::new())
}

/// Returns true if a member could not open a port for clients beside its ports for other members.
fn uses_a_port_twice(spec: &ServerSpec) -> bool {
    let collides = |client: &Endpoint, peer: &Endpoint| {
        client.port == peer.port && (client.host == peer.host || client.is_wildcard() || peer.is_wildcard())
    };
    let mut clients = spec.client.iter().chain(&spec.secure_client);
    clients.any(|client| {
        spec.addresses.iter().any(|peer| collides(client, &peer.quorum) || collides(client, &peer.election))
    })
}

fn items(list: Option<&str>) -> impl Iterator<Item = &str> {
    list.unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(
        joining: Option<&str>,
        leaving: Option<&str>,
        members: Option<&str>,
        version: i64,
    ) -> Result<String, ErrorCode> {
        let current = Configuration::parse("server.1=a:1:2;3\nserver.2=b:1:2;3\nversion=7").unwrap();
        let rules = ReconfigRules { voters_min: 2, allows_multiple_addresses: false };
        let next = requested(&current, &ReconfigRequest { joining, leaving, members, version }, rules);
        next.map(|next| next.lines().join(" ").replace(":participant", "").replace("0.0.0.0:", ""))
            .map_err(|refusal| refusal.code)
    }

    #[test]
    fn members_leave_first_and_a_joining_one_replaces_its_id() {
        let next = change(Some("server.2=c:1:2;3, 3=a:1:2;4"), Some("1,9"), None, 7);
        assert_eq!(next.as_deref(), Ok("server.2=c:1:2;3 server.3=a:1:2;4"));
        assert_eq!(change(None, None, None, -1).as_deref(), Ok("server.1=a:1:2;3 server.2=b:1:2;3"));
        let bulk = change(Some("ignored"), None, Some("server.4=d:1:2,server.5=e:1:2"), -1);
        assert_eq!(bulk.as_deref(), Ok("server.4=d:1:2 server.5=e:1:2"));
    }

    #[test]
    fn invalid_requests_get_apaches_error_codes() {
        assert_eq!(change(Some("nonsense"), None, None, 6), Err(ErrorCode::BadVersion));
        for joining in
            ["nonsense", "3=c:1:2;2", "3=c:1:2", "3=a:2:5;6", "3=c:1:1;3", "3=c:1:2|d:1:2;3", "2=b:1:2:observer;3"]
        {
            assert_eq!(change(Some(joining), None, None, -1), Err(ErrorCode::BadArguments), "{joining}");
        }
        assert_eq!(change(Some("x=c:1:2;3"), None, None, -1), Err(ErrorCode::MarshallingError));
        assert_eq!(change(None, Some("x"), None, -1), Err(ErrorCode::MarshallingError));
        assert_eq!(change(Some(&"3=c:1:2;3,".repeat(30_000)), None, None, -1), Err(ErrorCode::BadArguments));
        assert_eq!(change(None, Some("2"), None, -1), Err(ErrorCode::BadArguments));
        assert_eq!(change(None, None, Some(""), -1), Err(ErrorCode::BadArguments));
    }
}
