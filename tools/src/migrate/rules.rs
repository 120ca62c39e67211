//! Turns the servers' status and configuration into findings: what does not work with Corral, and what to do about it.
//!
//! The rules for settings are the server's own ([`corral_server::config`]).

use super::acls::AclScan;
use super::finding::{Finding, Severity};
use super::java_files;
use super::server::ServerView;
use crate::log::counted;
use crate::notation::Tally;
use corral_server::config::keys::{self, KeySupport};
use corral_server::config::{self, ConfigError, Defaults, Environment, Origin, Setting, old_package};
use corral_zab::server_spec::ServerSpec;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The releases with which a live replacement is tested.
const TESTED: (u32, u32) = (3, 8);

/// Checks the state of one server. `members` is the text of `/zookeeper/config`. `file` is the text of a configuration
/// that is checked elsewhere.
pub(super) fn of_server(server: &ServerView, members: &str, file: Option<&str>) -> Vec<Finding> {
    let mut findings = of_health(server);

    if server.has_unknown_flags {
        let what = "its Java flags could not be read, and may have security settings";
        let action = "check this server alone, as root on its host, or enable its admin server (--admin-port)";
        findings.push(Finding::new(Severity::Change, what, action));
    }
    for (name, value) in &server.properties {
        if let Some(why) = config::why_java_only(name, value, &Environment::new()) {
            findings.push(Finding::new(Severity::Note, format!("Java property {name} {why}"), ""));
        }
    }

    let check = |text, server| of_settings(Path::new("zoo.cfg"), text, server, members, None);
    match (&server.config, file) {
        (Some(text), _) => findings.extend(check(text, server)),
        (None, Some(text)) => {
            // Only its Java properties can add to the findings about the file.
            let without_properties = ServerView { id: server.id, ..ServerView::default() };
            let of_file = check(text, &without_properties);
            findings.extend(check(text, server).into_iter().filter(|finding| !of_file.contains(finding)));
        }
        (None, None) if server.mode().is_none() => {}
        (None, None) => {
            let action = "specify its file with --config, or the port of its admin server with --admin-port";
            findings.push(Finding::new(Severity::Change, "its configuration is not known", action));
        }
    }
    findings.into_iter().map(|finding| finding.at(&server.name)).collect()
}

/// Checks that the server's release and its current state allow a rolling migration.
fn of_health(server: &ServerView) -> Vec<Finding> {
    let mut findings = Vec::new();
    if server.mode().is_none() {
        let action = "start the missing members, and wait until one leads";
        findings.push(Finding::new(Severity::Blocks, "does not serve clients", action));
    }

    let mut numbers = server.version().split('.').map(|number| number.parse::<u32>().unwrap_or(0));
    let major = numbers.next().unwrap_or(0);
    let minor = numbers.next().unwrap_or(0);
    if major > 0 && (major, minor) < TESTED {
        let what = format!("runs {}; a rolling migration requires 3.8 or later", server.version());
        let action = "upgrade ZooKeeper first, or stop it and use `corral-tool import`";
        findings.push(Finding::new(Severity::Blocks, what, action));
    }

    if (major, minor) >= (3, 10) {
        let what = format!("runs {}, with which a rolling migration is not tested", server.version());
        findings.push(Finding::new(Severity::Note, what, "read how it differs in reference/compatibility.md"));
    }

    if let Some(count @ 1..) = server.metric("unrecoverable_error_count") {
        let what = format!("its data may be wrong: unrecoverable_error_count is {count}");
        let action = "replace the data of the member that differs; the four-letter word `hash` shows which one does";
        findings.push(Finding::new(Severity::Blocks, what, action));
    }

    if let Some(synced) = server.metric("synced_followers")
        && let Some(voters) = server.metric("quorum_size")
        && synced + 1 < voters
    {
        let what = format!("it leads, but only {synced} of {} followers are synchronized", voters - 1);
        findings.push(Finding::new(Severity::Blocks, what, "bring them back first: each replacement stops one member"));
    }
    findings
}

/// Checks a configuration file on this machine, with the flags of Java that a server would find beside it and in
/// `environment`.
pub(super) fn of_file(path: &Path, text: &str, members: &str, environment: &Environment) -> Vec<Finding> {
    of_settings(path, text, &ServerView::default(), members, Some(environment))
}

/// The Java properties of `server` count as settings, too. `local` is the environment, if the file is on this machine.
fn of_settings(
    path: &Path,
    text: &str,
    server: &ServerView,
    members: &str,
    local: Option<&Environment>,
) -> Vec<Finding> {
    let mut settings = match config::parse(path, text) {
        Ok(settings) => settings,
        Err(error) => return vec![Finding::new(Severity::Change, error.to_string(), "")],
    };

    let mut findings = Vec::new();
    let from_java = java_settings(server, &settings);
    for setting in &from_java {
        let key = &setting.key;
        if let Some(KeySupport::Supported { default, .. }) = keys::find(key).map(|known| known.support)
            && default != setting.value
        {
            let what = format!(
                "{key} is set on the Java command line; Corral finds it only in the scripts beside zoo.cfg or their variables"
            );
            findings.push(Finding::new(Severity::Change, what, format!("add {key}={} to zoo.cfg", setting.shown())));
        }
    }

    settings.extend(from_java);
    let local_path = local.is_some().then_some(path);
    add_members(&mut settings, local_path, members, &mut findings);

    findings.extend(of_admin_address(&settings));
    for (what, action) in config::unsafe_data_paths(&settings) {
        findings.push(Finding::new(Severity::Change, what, action));
    }
    findings.extend(of_cleanup(&settings));
    findings.extend(of_session_secrets(&settings));
    if local.is_some() && old_package::is_present() {
        for (what, action) in old_package::owned_data_paths(&settings) {
            findings.push(Finding::new(Severity::Note, what, action));
        }
    }

    let id = server.id.or_else(|| likely_id(&settings, local.is_some()));
    let read = |path: &Path| match id {
        Some(id) if path.ends_with("myid") => Ok(id.to_string()),
        _ if local.is_some() && !path.ends_with("myid") => config::text::read(path),
        _ => Err(io::Error::from(ErrorKind::NotFound)),
    };
    let environment = local.cloned().unwrap_or_default();
    let review = config::review_settings(&environment, settings, Some(path), &Defaults { cores: 1 }, read);

    if local.is_some() {
        let is_audited = last_value(&review.settings, "audit.enable").is_some_and(|on| on.eq_ignore_ascii_case("true"));
        findings.extend(java_files::beside(path, is_audited && !Path::new(java_files::DROP_IN).exists()));
    }
    findings.extend(review.errors.iter().map(problem));
    findings.extend(review.skipped_flags.into_iter().map(|warning| Finding::new(Severity::Change, warning, "")));
    findings.extend(review.warnings.into_iter().map(|warning| Finding::new(Severity::Note, warning, "")));
    findings
}

/// The default address of the admin server differs from ZooKeeper's.
fn of_admin_address(settings: &[Setting]) -> Option<Finding> {
    let has_address = settings.iter().any(|setting| setting.key == "admin.serverAddress");
    let is_disabled = settings.iter().any(|setting| setting.key == "admin.enableServer" && setting.value == "false");
    if has_address || is_disabled {
        return None;
    }

    let what = "the admin server of Corral listens on 127.0.0.1 only, not on all addresses";
    let action = "add admin.serverAddress=0.0.0.0 to zoo.cfg if other hosts need access";
    Some(Finding::new(Severity::Note, what, action))
}

/// A host that turns purging off usually leaves it to a cron job, which does not find Corral's files.
fn of_cleanup(settings: &[Setting]) -> Option<Finding> {
    if keys::is_interval_on(last_value(settings, "autopurge.purgeInterval")?) {
        return None;
    }
    let what = "purging is off, and zkCleanup.sh does not delete Corral's snapshots and logs, so the disk will fill";
    Some(Finding::new(Severity::Note, what, "set autopurge.purgeInterval=1, and remove the cron job"))
}

/// ZooKeeper ignores these keys, so the two kinds of servers would reject each other's session passwords.
fn of_session_secrets(settings: &[Setting]) -> Option<Finding> {
    let key = match last_value(settings, "sessionPassword.secretsPath") {
        Some(_) => "sessionPassword.secretsPath",
        None if last_value(settings, "sessionPassword.secrets")? == "public" => return None,
        None => "sessionPassword.secrets",
    };
    let what = format!("{key} is set, but ZooKeeper cannot verify such passwords, so clients may lose their sessions");
    Some(Finding::new(Severity::Change, what, "remove it until all members run Corral"))
}

/// Replaces `dynamicConfigFile` by the members: those in that file if the `local` configuration file leads to it, or
/// else those of the running ensemble.
fn add_members(settings: &mut Vec<Setting>, local: Option<&Path>, members: &str, findings: &mut Vec<Finding>) {
    let named = last_value(settings, "dynamicConfigFile").map(PathBuf::from);
    settings.retain(|setting| setting.key != "dynamicConfigFile");
    if settings.iter().any(|setting| setting.key.starts_with("server.")) {
        return;
    }

    let own_file = match (&named, local) {
        (Some(named), Some(local)) => read_dynamic_file(named, local),
        _ => None,
    };
    let (text, path) = own_file.unwrap_or_else(|| (members.to_owned(), "/zookeeper/config".into()));
    let mut listed = config::parse(&path, &text).unwrap_or_default();
    listed.retain(|setting| setting.key != "version");

    match (named, listed.is_empty()) {
        (Some(named), true) => {
            let what = format!("the members were not checked, because {} cannot be read here", named.display());
            findings.push(Finding::new(Severity::Note, what, "copy it beside the file of --config, or use --check"));
            // The other settings are checked as those of a standalone server, whose port is not in a line.
            settings.retain(|setting| setting.key != "standaloneEnabled");
            if !settings.iter().any(|setting| setting.key == "clientPort") {
                listed = config::parse(&named, "clientPort=2181").unwrap_or_default();
            }
        }
        (None, false) => {
            let lines: Vec<String> = listed.iter().map(|Setting { key, value, .. }| format!("{key}={value}")).collect();
            let what = "the configuration does not list the members";
            findings.push(Finding::new(Severity::Change, what, format!("add to zoo.cfg: {}", lines.join(" "))));
        }
        _ => {}
    }
    settings.extend(listed);
}

/// The text and the actual path of the dynamic file that is `named` in `config_file`.
fn read_dynamic_file(named: &Path, config_file: &Path) -> Option<(String, PathBuf)> {
    // Both files may have been copied from their host.
    let sibling = config_file.with_file_name(named.file_name().unwrap_or_default());
    for path in [sibling, named.to_owned()] {
        if let Ok(text) = config::text::read(&path) {
            return Some((text, path));
        }
    }
    None
}

/// The id of the server that has these settings: that in its `myid` if it `is_local`, that of the line with its client
/// port, or the first one.
fn likely_id(settings: &[Setting], is_local: bool) -> Option<i64> {
    let lines: Vec<(i64, &String)> = settings
        .iter()
        .filter_map(|setting| Some((setting.key.strip_prefix("server.")?.parse().ok()?, &setting.value)))
        .collect();

    if is_local
        && let Some(myid) = read_myid(settings)
        && lines.iter().any(|(id, _)| *id == myid)
    {
        return Some(myid);
    }

    let port = |line: &str| Some(ServerSpec::parse(line)?.client?.port.to_string());
    let with_port = lines.iter().find(|(_, line)| port(line).as_deref() == last_value(settings, "clientPort"));
    let (id, _) = with_port.or(lines.first())?;
    Some(*id)
}

fn read_myid(settings: &[Setting]) -> Option<i64> {
    let path = Path::new(last_value(settings, "dataDir")?).join("myid");
    config::text::read(&path).ok()?.trim().parse().ok()
}

fn last_value<'a>(settings: &'a [Setting], key: &str) -> Option<&'a str> {
    settings.iter().rfind(|setting| setting.key == key).map(|setting| setting.value.as_str())
}

/// The properties of a Java process that are settings here and are not in the file.
fn java_settings(server: &ServerView, file: &[Setting]) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (name, value) in &server.properties {
        let key = match name.as_str() {
            "java.security.auth.login.config" => "sasl.jaasFile",
            name => name.trim_start_matches("zookeeper."),
        };

        let is_used = keys::find(key).is_some_and(|known| !matches!(known.support, KeySupport::Ignored(_)));
        // ZooKeeper reads `jute.maxbuffer` only from its flags, so another value in the file does not replace it.
        let replaces = |setting: &Setting| setting.key == key && (key != "jute.maxbuffer" || setting.value == *value);
        if is_used && !file.iter().any(replaces) {
            let origin = Origin::File { path: PathBuf::from("java"), line: 0 };
            settings.push(Setting { key: key.to_owned(), value: value.clone(), origin });
        }
    }
    settings
}

fn location(origin: &Origin, key: &str) -> String {
    match origin {
        Origin::File { line: 0, .. } | Origin::CommandLine => format!("Java property {key}"),
        origin @ (Origin::File { .. } | Origin::Java(_)) => format!("{origin}: {key}"),
    }
}

/// A setting with which a Corral server does not start.
fn problem(error: &ConfigError) -> Finding {
    match error {
        ConfigError::Refused { origin, key, reason, allowed } => {
            let action = match allowed {
                Some(value) => format!("disable it: {key}={value}"),
                None => "disable it by removing the key".to_owned(),
            };
            Finding::new(Severity::Blocks, format!("{}: {reason}", location(origin, key)), action)
        }
        ConfigError::UnknownKey { origin, key, nearest } => {
            let action = nearest.map_or("remove it".to_owned(), |nearest| format!("remove it, or write {nearest}"));
            let what = format!("{}: unknown key, which ZooKeeper ignores", location(origin, key));
            Finding::new(Severity::Change, what, action)
        }
        ConfigError::BadValue { origin, key, wrong, allowed } => {
            Finding::new(Severity::Change, format!("{}: {wrong}", location(origin, key)), format!("allowed: {allowed}"))
        }
        error => Finding::new(Severity::Change, error.to_string(), ""),
    }
}

/// Observers often stand by at a second site. ZooKeeper's users fail over to them by editing `zoo.cfg`, which is not
/// enough for Corral. `texts` are lists of members or whole configuration files.
pub(super) fn of_observers<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Finding> {
    let settings = texts.flat_map(|text| config::parse(Path::new("zoo.cfg"), text).unwrap_or_default());
    let mut lines = settings.filter(|setting| setting.key.starts_with("server."));
    let has_observers = lines.any(|line| ServerSpec::parse(&line.value).is_some_and(|server| server.is_observer));

    let what =
        "the ensemble has observers; after the loss of the voters, editing zoo.cfg may not be enough to promote them";
    let action = "use `corral-tool ensemble recover` in your runbook for a failover to the observers";
    has_observers.then(|| Finding::new(Severity::Note, what, action))
}

pub(super) fn of_acls(scan: &AclScan) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (scheme, Tally { count, example: path }) in &scan.unknown {
        let nodes = counted(*count as u64, "node");
        let what =
            format!("{scheme} identities, which Corral does not support, have permissions on {nodes}: {path:?}, …");
        findings.push(Finding::new(
            Severity::Blocks,
            what,
            "grant these permissions to digest or ip identities (setAcl)",
        ));
    }

    let Tally { count, example: path } = &scan.unreadable;
    if *count > 0 {
        let nodes = counted(*count as u64, "node");
        let what = format!("the ACL of {nodes} cannot be read: {path:?}, …");
        findings.push(Finding::new(
            Severity::Note,
            what,
            "specify a user with read permission using --auth USER:PASSWORD",
        ));
    }

    if scan.has_more {
        let what = format!("the ACL check covered only the first {}", counted(scan.seen as u64, "node"));
        findings.push(Finding::new(Severity::Note, what, "check more with --nodes"));
    }
    findings
}

/// Joins equal findings of several servers. The most important ones come first.
pub(super) fn joined(all: Vec<Finding>) -> Vec<Finding> {
    let mut joined: Vec<Finding> = Vec::new();
    for finding in all {
        let same = |other: &&mut Finding| {
            other.weight == finding.weight && other.what == finding.what && other.action == finding.action
        };
        match joined.iter_mut().find(same) {
            Some(other) => other.servers.extend(finding.servers),
            None => joined.push(finding),
        }
    }

    joined.sort_by_key(|finding| finding.weight);
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str, properties: &[(&str, &str)], members: &str) -> Vec<(Severity, String, String)> {
        let properties = properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let server = ServerView { properties, ..ServerView::default() };
        let text = format!("dataDir=/d\nclientPort=2181\nadmin.serverAddress=0.0.0.0\n{text}");
        let found = of_settings(Path::new("zoo.cfg"), &text, &server, members, None);
        found.into_iter().map(|finding| (finding.weight, finding.what, finding.action)).collect()
    }

    #[test]
    fn settings_without_a_counterpart_are_found() {
        assert_eq!(findings("tickTime=2000\nserverCnxnFactory=x", &[], ""), []);
        let tls = "secureClientPort=2281\nssl.keyStore.location=/k\nssl.trustStore.location=/t\nclient.certReload=true";
        assert_eq!(findings(tls, &[], ""), []);
        let quorum = "sslQuorum=true\nssl.quorum.keyStore.location=/k\nssl.quorum.trustStore.location=/t\n\
                      sasl.jaasFile=/j\nquorum.auth.enableSasl=true\nadmin.portUnification=true";
        assert_eq!(findings(quorum, &[], ""), []);
        let found = findings("secureClientPort=2281\nssl.ocsp=true\nfoo=1", &[("file.encoding", "UTF-8")], "");
        let text = format!("{found:#?}");
        assert_eq!(found.iter().map(|(weight, ..)| *weight).max(), Some(Severity::Change), "{text}");
        for part in
            ["zoo.cfg:4: secureClientPort: there is no key store", "ssl.ocsp=false", "zoo.cfg:6: foo: unknown key"]
        {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn session_secrets_must_wait_for_the_last_member() {
        assert_eq!(findings("sessionPassword.secrets=public", &[], ""), []);
        for line in ["sessionPassword.secrets=confidential", "sessionPassword.secretsPath=/s"] {
            let found = findings(line, &[], "");
            assert_eq!((found[0].0, &*found[0].2), (Severity::Change, "remove it until all members run Corral"));
            assert!(!format!("{found:?}").contains("confidential"), "{found:?}");
        }
    }

    #[test]
    fn java_properties_must_move_into_the_file() {
        let java = [("jute.maxbuffer", "2000000"), ("zookeeper.snapCount", "100000"), ("zookeeper.ssl.ocsp", "true")];
        let found = findings("", &java, "");
        assert_eq!(found.len(), 2, "{found:#?}");
        assert_eq!((found[0].0, &*found[0].2), (Severity::Change, "add jute.maxbuffer=2000000 to zoo.cfg"));
        assert!(found[1].0 == Severity::Blocks, "{found:#?}");
        assert!(found[1].1.starts_with("Java property ssl.ocsp: "), "{found:#?}");
        let found = findings("sessionRequireClientSASLAuth=true", &[("java.security.auth.login.config", "/j")], "");
        assert_eq!((found.len(), &*found[0].2), (1, "add sasl.jaasFile=/j to zoo.cfg"), "{found:#?}");
        let found = findings("", &[("zookeeper.ssl.keyStore.password", "secret")], "");
        assert_eq!(found[0].2, "add ssl.keyStore.password=(hidden) to zoo.cfg");
    }

    #[test]
    fn the_features_of_ensembles_need_no_change() {
        let settings = "initLimit=5\nsyncLimit=2\nreconfigEnabled=true\nstandaloneEnabled=false\nobserverMasterPort=2191\n\
            localSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\nmultiAddress.enabled=true\n\
            dynamicConfigFile=/zoo.cfg.dynamic.100000000";
        // Only the second line has the client port of this server.
        let members = "server.1=a:1:2|b:1:2:observer;2182\nserver.2=c:1:2|d:1:2;2181\nversion=100000000";
        assert_eq!(findings(settings, &[], members), []);
    }

    #[test]
    fn an_ensemble_with_observers_learns_how_to_fail_over_to_them() {
        let voters = "server.1=a:1:2:participant;2181\n# server.2=b:1:2:observer\nversion=0";
        assert_eq!(of_observers([voters].into_iter()), None);
        let found = of_observers([voters, "server.2 = b:1:2:observer;2181"].into_iter()).unwrap();
        assert!(found.weight == Severity::Note && found.action.contains("ensemble recover"), "{found:?}");
    }

    #[test]
    fn client_ports_may_be_in_the_dynamic_file() {
        let dir = corral_testkit::temp_dir();
        let text = "dataDir=/d\ninitLimit=5\nsyncLimit=2\nadmin.enableServer=false\nstandaloneEnabled=false\n\
            dynamicConfigFile=/elsewhere/zoo.cfg.dynamic.100000000";
        let check = || of_file(&dir.path().join("zoo.cfg"), text, "", &Environment::new());
        let found = check();
        assert!(found[0].what.starts_with("the members were not checked"), "{found:#?}");
        assert!(found.iter().all(|finding| finding.weight == Severity::Note), "{found:#?}");
        let dynamic = dir.path().join("zoo.cfg.dynamic.100000000");
        std::fs::write(&dynamic, "server.1=a:1:2;2181").unwrap();
        assert_eq!(check(), []);
        std::fs::write(&dynamic, "server.1=a:1:2").unwrap();
        assert!(check()[0].what.contains("clientPort"), "{:#?}", check());
    }

    #[test]
    fn members_must_be_in_the_file_or_in_their_own() {
        let members = "server.1=a:1:2:participant;0.0.0.0:2181\nserver.2=b:1:2:participant;0.0.0.0:2181\nversion=0";
        let found = findings("initLimit=5\nsyncLimit=2", &[], members);
        assert!(found[0].2.contains("server.1=a:1:2:participant;0.0.0.0:2181 server.2="), "{found:#?}");
        assert!(found[1..].iter().all(|(weight, ..)| *weight == Severity::Note), "{found:#?}");
        let found = findings("dynamicConfigFile=/x.dynamic.0\ninitLimit=5\nsyncLimit=2", &[], members);
        assert!(found.iter().all(|(weight, ..)| *weight == Severity::Note), "{found:#?}");
    }

    #[test]
    fn javas_own_security_properties_are_named_without_their_values() {
        for name in ["javax.net.ssl.keyStorePassword", "jdk.tls.server.protocols", "java.security.krb5.conf"] {
            let server = ServerView { properties: [(name.into(), "secret".into())].into(), ..ServerView::default() };
            let found = format!("{:?}", of_server(&server, "", None));
            assert!(found.contains(name), "{found}");
            assert!(!found.contains("secret"), "{found}");
        }
    }
}
