//! Parses the `server.N=…` lines: the members of the ensemble and their addresses, which of them this server
//! is, and where it serves clients (its own line may contain the client address).
//!
//! A configuration that lists a single server means standalone, as with Apache, unless `standaloneEnabled` is false.
//! Some deployments write such a line also for a single server, and the official container image sets the client port
//! only there.
//!
//! **Invariants**: a member of an ensemble knows its own server id, and has a line. That is in the configuration, or
//! else in the data directory ([`crate::membership_store`]).
//!
//! **Not here**: resolving host names, the definition of a quorum ([`corral_zab::ensemble`]).

use super::effective::{EffectiveSettings, bad, missing};
use super::file::{Origin, Setting};
use super::{ConfigError, Members};
use crate::membership_store::{MY_ID, MergedMembers};
use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use corral_zab::configuration::server_id;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use corral_zab::{Configuration, Membership};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct ServerLine<'a> {
    pub(super) id: ServerId,
    pub(super) setting: &'a Setting,
    spec: ServerSpec,
    /// A reconfiguration has written it, so it overrides the client ports in the other settings.
    pub(super) is_reconfigured: bool,
}

impl ServerLine<'_> {
    /// The port for clients with TLS and its address, if the line has them.
    pub(super) fn secure(&self) -> Option<(Option<String>, u16)> {
        self.spec.secure_client.as_ref().map(host_and_port)
    }
}

fn host_and_port(endpoint: &Endpoint) -> (Option<String>, u16) {
    ((endpoint.host != "0.0.0.0").then(|| endpoint.host.clone()), endpoint.port)
}

/// All listed servers, ordered by server id.
pub(super) fn listed(given: &EffectiveSettings) -> Result<Vec<ServerLine<'_>>, ConfigError> {
    let mut listed: Vec<ServerLine<'_>> = given.family("server.").map(member).collect::<Result<_, _>>()?;
    listed.sort_by_key(|member| member.id);
    Ok(listed)
}

fn member(setting: &Setting) -> Result<ServerLine<'_>, ConfigError> {
    let Ok(id) = server_id(&setting.key["server.".len()..]) else {
        return Err(bad(setting, "is not a server number".into(), "server. and a whole number of at least 0"));
    };
    match ServerSpec::parse(&setting.value) {
        Some(spec) => Ok(ServerLine { id, setting, spec, is_reconfigured: false }),
        None => Err(bad(setting, format!("{:?} is not a valid server line", setting.value), ServerSpec::SYNTAX)),
    }
}

/// The line of the server whose id is in `myid`. `None` if the file does not exist, which is valid for a standalone
/// server.
pub(super) fn own_line<'a>(
    listed: &[ServerLine<'a>],
    merged: &'a MergedMembers,
    data_dir: &Path,
    my_id: Result<Option<String>, ConfigError>,
) -> Result<Option<ServerLine<'a>>, ConfigError> {
    if listed.is_empty() {
        return Ok(None);
    }
    let Some(text) = my_id? else { return Ok(None) };

    let path = data_dir.join(MY_ID);
    let value = text.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or_default();
    let Ok(id) = server_id(value) else {
        return Err(wrong_id(path, format!("{value:?} is not a server number"), listed));
    };

    let remembered = merged.own_line.as_ref().map(member).transpose()?;
    let own = remembered.into_iter().chain(listed.iter().cloned()).find(|line| line.id == id);
    let own = own.ok_or_else(|| missing_line(id, &path, listed))?;
    Ok(Some(ServerLine { is_reconfigured: merged.is_from_data_dir, ..own }))
}

/// The error that the servers, of which there is at least one, lack the valid `id` in the file `my_id`. It is located
/// in the list, which may be the operator's or the stored one.
fn missing_line(id: ServerId, my_id: &Path, listed: &[ServerLine<'_>]) -> ConfigError {
    ConfigError::BadValue {
        origin: listed[0].setting.origin.clone(),
        key: format!("server.{id}"),
        wrong: format!("server {id} is not in the list of servers, but {} has this id", my_id.display()),
        allowed: format!("a line for it, or one of {} in that file", ids(listed)),
    }
}

fn wrong_id(path: PathBuf, wrong: String, listed: &[ServerLine<'_>]) -> ConfigError {
    ConfigError::BadValue { origin: Origin::File { path, line: 1 }, key: "myid".into(), wrong, allowed: ids(listed) }
}

fn ids(listed: &[ServerLine<'_>]) -> String {
    let numbers: Vec<String> = listed.iter().map(|member| member.id.to_string()).collect();
    numbers.join(", ")
}

/// The ensemble of the `listed` servers, in which this one has the line `own`. `None` for a standalone server.
pub(super) fn members(
    given: &EffectiveSettings,
    listed: &[ServerLine<'_>],
    own: Option<&ServerLine<'_>>,
    merged: &MergedMembers,
    data_dir: &Path,
    warnings: &mut Vec<String>,
) -> Result<Option<Members>, ConfigError> {
    let voters = listed.iter().filter(|member| !member.spec.is_observer).count();
    if voters == 0
        && let Some(setting) = given.get("standaloneEnabled")
        && !given.flag("standaloneEnabled")
    {
        if let Some(file) = given.get("dynamicConfigFile") {
            return Err(bad(file, format!("{:?} lists no participant", file.value), "a file with server.N lines"));
        }
        return Err(bad(setting, "there is no participant".to_owned(), "true, or a line server.N for this server"));
    }
    let Some(last) = listed.last() else { return Ok(None) };

    // A member that has shrunk to one voter stays a member, whatever its own setting says. Otherwise it would split
    // off.
    let is_reconfigurable = given.flag("reconfigEnabled");
    let is_established = is_reconfigurable && merged.version > Zxid::ZERO && voters > 0;
    if voters < 2 && given.flag("standaloneEnabled") && !is_established {
        if let Some(observer) = listed.iter().find(|member| member.spec.is_observer) {
            let wrong = "an observer needs an ensemble".to_owned();
            let allowed = "only with at least two participants, or with standaloneEnabled=false";
            return Err(bad(observer.setting, wrong, allowed));
        }
        warnings.push(format!(
            "only one server is configured (server.{}): running standalone, without an ensemble",
            last.id
        ));
        return Ok(None);
    }

    let Some(own) = own else {
        let wrong = "the file is missing, it must contain the number of this server".to_owned();
        return Err(wrong_id(data_dir.join(MY_ID), wrong, listed));
    };

    // What the ensemble has agreed on must not keep a member from starting.
    if !is_established {
        for member in listed {
            check_addresses(given, member, listed)?;
        }
    }
    warn_of_ensemble(given, listed, own, voters, warnings);

    // Apache's servers accept groups and weights of servers that have left.
    let may_name = |id: &ServerId| is_established || listed.iter().any(|member| member.id == *id);
    let groups = groups(given, may_name)?;
    let weights = weights(given, may_name)?;
    if groups.is_empty()
        && let Some(setting) = given.family("weight.").next()
    {
        let wrong = "a weight counts only in a group, and there is none".to_owned();
        return Err(bad(setting, wrong, "lines group.G=server:server… with all participants, or no weights"));
    }

    let servers = listed.iter().map(|member| (member.id, member.spec.clone())).collect();
    let committed = Configuration::new(servers, groups, weights).map_err(|why| {
        let setting = given.family("group.").chain(given.family("weight.")).next().unwrap_or(last.setting);
        bad(setting, why.to_string(), "each participant in one group, and weights above 0")
    })?;

    let has_pending = is_reconfigurable && !mutation::is_on(Mutation::PendingChangesAreForgottenAtStartup);
    let pending = if has_pending { merged.pending.clone() } else { None };
    let mut membership = Membership::new(Arc::new(committed.with_version(merged.version)), pending);
    if merged.is_edited {
        membership = membership.edited();
    }

    let members = Members::new(own.id, membership.replacing(merged.replaces), own.spec.clone());
    Ok(Some(Members { rewritable_file: merged.rewritable_file.clone(), ..members }))
}

/// Warns of what is valid in the list of servers, but probably not intended.
fn warn_of_ensemble(
    given: &EffectiveSettings,
    listed: &[ServerLine<'_>],
    own: &ServerLine<'_>,
    voters: usize,
    warnings: &mut Vec<String>,
) {
    if voters.is_multiple_of(2) {
        warnings.push(format!(
            "{voters} participants tolerate no more failures than {}: consider an odd number",
            voters - 1
        ));
    }

    if let Some(large) = listed.iter().find(|member| member.id.0 > 254)
        && given.flag("extendedTypesEnabled")
    {
        let key = &large.setting.key;
        warnings.push(format!("{key}: with extendedTypesEnabled, ZooKeeper accepts only server ids up to 254"));
    }

    let me = own.id;
    let role = if own.spec.is_observer { "observer" } else { "participant" };
    if listed.iter().all(|member| member.id != me) {
        warnings.push(format!(
            "server.{me} is not a member: it was removed, or is not added yet. It follows without a vote"
        ));
    } else if let Some(setting) = given.get("peerType")
        && !setting.value.eq_ignore_ascii_case(role)
    {
        warnings.push(format!("peerType={} is ignored: server.{me} is listed as {role}", setting.value));
    }
}

/// Checks the addresses of a member for other members.
fn check_addresses(
    given: &EffectiveSettings,
    member: &ServerLine<'_>,
    listed: &[ServerLine<'_>],
) -> Result<(), ConfigError> {
    let endpoints = |line: &ServerLine<'_>| [line.spec.quorum_endpoints(), line.spec.election_endpoints()].concat();
    let own = endpoints(member);
    let collides = |other: &ServerLine<'_>| endpoints(other).iter().any(|endpoint| own.contains(endpoint));
    if let Some(other) = listed.iter().find(|other| other.id < member.id && collides(other)) {
        let wrong = format!("{:?} has the same host and port as server.{}", member.setting.value, other.id);
        return Err(bad(member.setting, wrong, "different ports for servers on the same host"));
    }

    if member.spec.has_port_conflict() {
        let wrong = "the quorum port and the election port are the same".to_owned();
        return Err(bad(member.setting, wrong, "host:quorumPort:electionPort"));
    }
    if member.spec.addresses.len() > 1 && !given.flag("multiAddress.enabled") {
        let wrong = "the server has several addresses".to_owned();
        return Err(bad(member.setting, wrong, "one address, or multiAddress.enabled=true"));
    }
    Ok(())
}

/// The group of each server, from the lines `group.G=1:2:3`. Empty if there are no groups.
fn groups(
    given: &EffectiveSettings,
    may_name: impl Fn(&ServerId) -> bool,
) -> Result<BTreeMap<ServerId, u32>, ConfigError> {
    let mut groups = BTreeMap::new();
    for setting in given.family("group.") {
        let allowed = "group.G=server:server…, each server in one group";
        let Ok(group) = setting.key["group.".len()..].parse() else {
            return Err(bad(setting, "is not a group number".into(), allowed));
        };
        for text in setting.value.split(':') {
            let id = server_id(text).ok().filter(&may_name);
            let Some(id) = id else { return Err(bad(setting, format!("{text:?} is not listed"), allowed)) };
            if groups.insert(id, group).is_some() {
                return Err(bad(setting, format!("server.{id} is also in another group"), allowed));
            }
        }
    }
    Ok(groups)
}

fn weights(
    given: &EffectiveSettings,
    may_name: impl Fn(&ServerId) -> bool,
) -> Result<BTreeMap<ServerId, u32>, ConfigError> {
    let weight = |setting: &Setting| {
        let allowed = "weight.N=a whole number, of a server N that is listed";
        let id = server_id(&setting.key["weight.".len()..]);
        let id = id.ok().filter(&may_name);
        match (id, setting.value.parse()) {
            (Some(id), Ok(weight)) => Ok((id, weight)),
            _ => Err(bad(setting, format!("{:?} is not a valid weight of a listed server", setting.value), allowed)),
        }
    };
    given.family("weight.").map(weight).collect()
}

/// The setting of `key` with the host that it names, if it is set.
pub(super) fn host_setting<'a>(
    given: &'a EffectiveSettings,
    key: &str,
) -> Result<Option<(&'a Setting, String)>, ConfigError> {
    let Some(setting) = given.get(key) else { return Ok(None) };
    let Some(host) = strip_brackets(&setting.value) else {
        return Err(bad(setting, format!("{:?} is not an address", setting.value), "a host name or address"));
    };
    Ok(Some((setting, host)))
}

/// Removes the brackets around an IPv6 address.
fn strip_brackets(host: &str) -> Option<String> {
    let inner = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None => host,
    };
    (!inner.is_empty()).then(|| inner.to_owned())
}

/// Address and port for clients. As with Apache, the server's own `server.N` line may contain them (the
/// official container image writes them there). Then `clientPort` and `clientPortAddress` must have the same
/// values. `is_secure`: another port is for clients with TLS, so that there need not be one for the others.
pub(super) fn client(
    given: &EffectiveSettings,
    file: Option<&Path>,
    member: Option<&ServerLine<'_>>,
    is_secure: bool,
) -> Result<(Option<String>, Option<u16>), ConfigError> {
    let port = given.get("clientPort").map(|setting| (setting, given.int::<u16>("clientPort")));
    let address = host_setting(given, "clientPortAddress")?;

    if let Some(member) = member
        && let Some(endpoint) = &member.spec.client
    {
        let (line_host, line_port) = host_and_port(endpoint);
        if member.is_reconfigured {
            return Ok((line_host.or(address.map(|(_, host)| host)), Some(line_port)));
        }

        let differs = |setting: &Setting| {
            let wrong = format!("{:?} differs from the client address in server.{}", setting.value, member.id);
            bad(setting, wrong, "the same, or only one of the two")
        };
        let wins = |setting: &Setting| setting.origin.outranks(&member.setting.origin);
        let port = match port {
            Some((setting, port)) if port != line_port && !wins(setting) => return Err(differs(setting)),
            Some((_, port)) => port,
            None => line_port,
        };

        // As with Apache, "all addresses" does not contradict one of them.
        let is_any = |host: &str| host.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
        let address = address.filter(|(setting, host)| line_host.is_none() || !is_any(host) || wins(setting));
        let address = match (address, line_host) {
            (Some((setting, host)), Some(line_host)) if host != line_host && !wins(setting) => {
                return Err(differs(setting));
            }
            (Some((_, host)), _) => Some(host),
            (None, line_host) => line_host,
        };
        return Ok((address, Some(port)));
    }

    let host = address.map(|(_, host)| host);
    let port = port.map(|(_, port)| port);
    match file {
        Some(file) if port.is_none() && !is_secure => Err(missing(file, "clientPort")),
        Some(_) => Ok((host, port)),
        None => Ok((Some(host.unwrap_or_else(|| "127.0.0.1".to_owned())), Some(port.unwrap_or(2181)))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Choice;
    use super::super::tests::{from_arguments, from_file, member, with_data_dir};
    use super::*;
    use corral_engine::disk::LogSync;
    use corral_zab::election::ElectionTimeouts;
    use corral_zab::leadership::SyncLimits;
    use std::time::Duration;

    /// `text` follows `dataDir` in the file. With `None` there is no file.
    #[track_caller]
    fn serves(text: Option<&str>, overrides: &[&str], address: Option<&str>, port: u16) {
        let resolved = match text {
            Some(text) => from_file(&format!("dataDir=/d\n{text}"), overrides, None),
            None => from_arguments(overrides),
        };
        let (config, _) = resolved.unwrap();
        assert_eq!((config.client_address.as_deref(), config.client_port), (address, Some(port)));
    }

    #[track_caller]
    fn refused(text: &str, error: &str) {
        assert_eq!(with_data_dir(text).unwrap_err(), error);
    }

    #[test]
    fn where_clients_are_served() {
        serves(None, &["tickTime=100"], Some("127.0.0.1"), 2181);
        serves(None, &["clientPort=0"], Some("127.0.0.1"), 0);
        serves(None, &["clientPortAddress=0.0.0.0"], Some("0.0.0.0"), 2181);
        serves(Some("clientPort=2181"), &[], None, 2181);
        serves(Some(""), &["clientPort=2182"], None, 2182);
        serves(Some("clientPort=2181\nclientPortAddress=[::1]"), &[], Some("::1"), 2181);
        refused(
            "clientPort=1\nclientPortAddress=[]",
            "zoo.cfg:3: clientPortAddress: \"[]\" is not an address; allowed: a host name or address",
        );
    }

    #[test]
    fn one_server_is_standalone() {
        let (config, warnings) = with_data_dir("server.3=localhost:2888:3888;2181").unwrap();
        assert_eq!((config.client_address, config.client_port, config.server_id), (None, Some(2181), ServerId(0)));
        assert_eq!(warnings, ["only one server is configured (server.3): running standalone, without an ensemble"]);
        for line in ["h:2888:3888", "[::1]:2888:3888:participant", "10.0.0.1:2888:3888|10.0.0.2:2889:3889"] {
            serves(Some(&format!("clientPort=2181\nserver.0={line}")), &[], None, 2181);
        }
        serves(Some("server.1=h:1:2:participant;[::1]:2181"), &[], Some("::1"), 2181);
    }

    #[test]
    fn a_server_line_and_the_client_port_keys_must_agree() {
        let line = "server.1=h:2888:3888;10.0.0.1:2181";
        serves(Some(&format!("{line}\nclientPort=2181\nclientPortAddress=10.0.0.1")), &[], Some("10.0.0.1"), 2181);
        serves(Some(line), &["clientPort=0", "clientPortAddress=::1"], Some("::1"), 0);
        let error = "differs from the client address in server.1; allowed: the same, or only one of the two";
        refused(&format!("{line}\nclientPort=2182"), &format!("zoo.cfg:3: clientPort: \"2182\" {error}"));
        refused(
            &format!("clientPortAddress=10.0.0.2\n{line}"),
            &format!("zoo.cfg:2: clientPortAddress: \"10.0.0.2\" {error}"),
        );
    }

    const THREE: &str = "clientPort=2181\nserver.1=a:2888:3888\nserver.2=b:2888:3888;2182\nserver.3=[::1]:2888:3888";

    #[test]
    fn the_members_of_an_ensemble_and_which_of_them_this_is() {
        let (config, warnings) =
            member("\n 3 \n", &format!("{THREE}\nserver.9=d:2888:3888:observer\nsyncLimit=7")).unwrap();
        let members = config.members.unwrap();
        assert_eq!(
            (config.server_id, members.me, config.sync_limit, config.client_port),
            (ServerId(3), ServerId(3), 7, Some(2181))
        );
        assert_eq!(members.all[&ServerId(3)].election_address(), "[::1]:3888");
        assert!(members.ensemble.is_voter(ServerId(2)));
        assert!(!members.ensemble.is_voter(ServerId(9)));
        assert_eq!(
            members.config_text,
            "server.1=a:2888:3888:participant\nserver.2=b:2888:3888:participant;0.0.0.0:2182\n\
             server.3=[0:0:0:0:0:0:0:1]:2888:3888:participant\nserver.9=d:2888:3888:observer\nversion=0"
        );
        assert_eq!(warnings, [""; 0]);
    }

    /// What Apache's server accepts.
    #[test]
    fn lines_of_other_releases_and_in_other_spellings() {
        let two =
            "server.1=a:1:2:PARTICIPANT;2181;2281\nserver.2=b:1:2:participant;[::1]:2181\nserver.3=c:1:2:Observer";
        let (config, warnings) = member("3", &format!("clientPort=1\n{two}\npeerType=Observer")).unwrap();
        let members = config.members.unwrap();
        assert!(members.all[&ServerId(3)].is_observer);
        assert!(!members.all[&ServerId(1)].is_observer);
        assert!(
            members
                .config_text
                .contains("participant;0.0.0.0:2181\nserver.2=b:1:2:participant;[0:0:0:0:0:0:0:1]:2181\n")
        );
        assert!(warnings.iter().all(|warning| !warning.contains("peerType")), "{warnings:?}");
        let tls = "server.1: TLS clients are not served, because ssl.keyStore.location is not set";
        assert!(!warnings.iter().any(|warning| warning == tls));
        assert!(member("1", two).unwrap().1.iter().any(|warning| warning == tls));
    }

    #[test]
    fn without_standalone_mode_one_participant_is_required_and_sufficient() {
        assert!(member("1", "server.1=a:1:2;2181\nstandaloneEnabled=false").unwrap().0.members.is_some());
        let nobody = with_data_dir("clientPort=2181\nstandaloneEnabled=false").unwrap_err();
        assert!(nobody.contains("there is no participant"), "{nobody}");
    }

    #[test]
    fn a_wildcard_client_address_overrides_the_server_line_only_from_the_command_line() {
        let line = "server.1=h:2888:3888;10.0.0.1:2181";
        serves(Some(&format!("{line}\nclientPortAddress=0.0.0.0")), &[], Some("10.0.0.1"), 2181);
        serves(Some(line), &["clientPortAddress=0.0.0.0"], Some("0.0.0.0"), 2181);
    }

    #[test]
    fn groups_and_weights() {
        let text = format!("{THREE}\ngroup.1=1:2\ngroup.2=3\nweight.2=0");
        let members = member("1", &text).unwrap().0.members.unwrap();
        assert!(members.ensemble.is_quorum(|id| id != ServerId(2)));
        assert!(!members.ensemble.is_quorum(|id| id == ServerId(1)));
        assert!(
            members
                .config_text
                .contains("participant\ngroup.1=1:2\ngroup.2=3\nweight.1=1\nweight.2=0\nweight.3=1\nversion=0"),
            "{}",
            members.config_text
        );
    }

    #[test]
    fn invalid_groups_and_weights_are_refused() {
        for (line, error) in [
            ("group.1=1:2:7", "group.1: \"7\" is not listed"),
            ("group.1=1:2:3\ngroup.2=3", "group.2: server.3 is also in another group"),
            ("group.1=1:2", "group.1: server.3 is in no group, but other servers are"),
            ("group.x=1", "group.x: is not a group number"),
            ("weight.1=2", "weight.1: a weight counts only in a group, and there is none"),
            ("weight.7=1", "weight.7: \"1\" is not a valid weight of a listed server"),
            ("weight.1=-1", "weight.1: \"-1\" is not a valid weight of a listed server"),
        ] {
            let refused = member("1", &format!("{THREE}\n{line}")).unwrap_err();
            assert!(refused.contains(error), "{refused}");
        }
    }

    #[test]
    fn invalid_ensembles_are_refused() {
        let none = with_data_dir(THREE).unwrap_err();
        assert_eq!(
            none,
            "/d/myid:1: myid: the file is missing, it must contain the number of this server; allowed: 1, 2, 3"
        );
        for (id, text, error) in [
            ("", THREE, "/d/myid:1: myid: \"\" is not a server number; allowed: 1, 2, 3"),
            (
                "4",
                THREE,
                "zoo.cfg:3: server.4: server 4 is not in the list of servers, but /d/myid has this id; \
                 allowed: a line for it, or one of 1, 2, 3 in that file",
            ),
            ("one", THREE, "/d/myid:1: myid: \"one\" is not a server number; allowed: 1, 2, 3"),
            (
                "1",
                "clientPort=1\nserver.1=a:1:2\nserver.2=a:3:2",
                "zoo.cfg:4: server.2: \"a:3:2\" has the same host and port as server.1; \
                 allowed: different ports for servers on the same host",
            ),
            (
                "1",
                "clientPort=1\nserver.1=a:1:1\nserver.2=b:1:2",
                "zoo.cfg:3: server.1: the quorum port and the election port are the same; allowed: host:quorumPort:electionPort",
            ),
            (
                "1",
                "clientPort=1\nserver.1=a:1:2|b:1:2\nserver.2=b:3:4",
                "zoo.cfg:3: server.1: the server has several addresses; allowed: one address, or multiAddress.enabled=true",
            ),
            (
                "1",
                "clientPort=1\nserver.1=a:1:2:observer",
                "zoo.cfg:3: server.1: an observer needs an ensemble; allowed: only with at least two participants, or with standaloneEnabled=false",
            ),
        ] {
            assert_eq!(member(id, text).unwrap_err(), error);
        }
    }

    #[test]
    fn ignored_ensemble_keys_are_reported_only_in_an_ensemble() {
        let text = "clientPort=2181\noraclePath=/o\nmultiAddress.enabled=false";
        assert_eq!(with_data_dir(text).unwrap().1, [""; 0]);
        let (_, warnings) = member("1", &format!("{THREE}\noraclePath=/o")).unwrap();
        assert_eq!(warnings, ["not supported yet, ignored: oraclePath"]);
        let off = format!("{THREE}\nreconfigEnabled=false\nmultiAddress.enabled=False\nlocalSessionsEnabled=false");
        assert_eq!(member("1", &off).unwrap().1, [""; 0]);
    }

    /// An observer's disk holds no vote, so it may be slower than the others.
    #[test]
    fn only_an_observer_goes_on_without_its_disk() {
        let text = format!("{THREE}\nserver.9=d:2888:3888:observer\nsyncEnabled=false");
        let sync = |id: &str, text: &str| member(id, text).unwrap().0.log.sync;
        assert_eq!([sync("1", &text), sync("9", &text)], [Choice::Auto, Choice::Only(LogSync::None)]);
        assert_eq!(sync("9", &text.replace("sync", "observer.sync")), Choice::Only(LogSync::None));
        assert_eq!(sync("9", &text.replace("false", "true")), Choice::Auto);
        assert_eq!(member("9", &text).unwrap().1, [""; 0]);
    }

    #[test]
    fn ticks_and_times_between_members_have_apaches_defaults() {
        let config = member("1", &format!("{THREE}\ninitLimit=20")).unwrap().0;
        assert_eq!((config.connect_limit, config.epoch_wait, config.port_retries), (20, None, Some(3)));
        assert_eq!(config.election, ElectionTimeouts::default());
        assert_eq!((config.sync_limits, config.commit_log_count), (SyncLimits::default(), 500));
        let text = "connectToLearnerMasterLimit=2\nleader.maxTimeToWaitForEpoch=0\nelectionPortBindRetry=0";
        let config = member("1", &format!("{THREE}\n{text}")).unwrap().0;
        assert_eq!((config.connect_limit, config.epoch_wait, config.port_retries), (2, Some(Duration::ZERO), None));
    }

    #[test]
    fn invalid_server_lines_are_refused() {
        for line in
            ["", "h", "h:1", ":1:2", "h:1:2:leader", "h:1:2:observer:3", "h:0:2", "h:1:2;x", "h:1:2;:5", "::1:2:3"]
        {
            let error = with_data_dir(&format!("server.1={line}")).unwrap_err();
            assert!(
                error.starts_with(&format!("zoo.cfg:2: server.1: {line:?} is not a valid server line; allowed: ")),
                "{error}"
            );
        }
        for id in ["x", "1.5", "-1", "9223372036854775807"] {
            let error = with_data_dir(&format!("server.{id}=h:1:2")).unwrap_err();
            assert!(error.starts_with(&format!("zoo.cfg:2: server.{id}: is not a server number")), "{error}");
        }
    }
}
