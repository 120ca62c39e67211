//! The variables and directories of Confluent's ZooKeeper image.

use super::plan::{Layout, MyId, Plan, Properties, Source, log_dir};
use super::variables::Variables;
use crate::container::volumes::{Container, START_EMPTY};
use std::path::Path;

pub(super) const DATA: &str = "/var/lib/zookeeper/data";
const LOG: &str = "/var/lib/zookeeper/log";
/// A new named volume above these directories is a copy of the image's, and so has this file.
const NEW_VOLUME: &str = "/var/lib/zookeeper/.from-corral-image";
const PREFIX: &str = "ZOOKEEPER_";

/// The keys that a variable sets. Its name has the letters and digits of the key. The image ignores other variables, so
/// they must not gain an effect here: `ZOOKEEPER_DATA_DIR` would move the server away from its data.
const KEYS: &str = "clientPort clientPortAddress secureClientPort tickTime initLimit syncLimit globalOutstandingLimit preAllocSize \
    snapCount traceFile maxClientCnxns minSessionTimeout maxSessionTimeout fsync.warningthresholdms autopurge.snapRetainCount \
    autopurge.purgeInterval syncEnabled electionAlg leaderServes cnxTimeout forceSync jute.maxbuffer skipACL quorumListenOnAllIPs \
    clientCnxnSocket serverCnxnSocket serverCnxnFactory X509AuthenticationProvider.superUser ssl.authProvider sslQuorum \
    authProvider.x509 authProvider.sasl client.portUnification admin.enableServer admin.serverAddress admin.serverPort \
    admin.idleTimeout admin.commandURL 4lw.commands.whitelist";
/// The same for the keys that exist after both `ssl.` and `ssl.quorum.`.
const TLS_KEYS: &str = "clientAuth keyStore.location keyStore.password keyStore.type trustStore.location trustStore.password \
    trustStore.type enabledProtocols context.supplier.class ciphersuites hostnameVerification crl ocsp \
    handshakeDetectionTimeoutMillis";
/// The lists, whose entries are numbered from 1.
const LISTS: [(&str, &str); 3] =
    [("ZOOKEEPER_SERVERS", "server"), ("ZOOKEEPER_GROUPS", "group"), ("ZOOKEEPER_WEIGHTS", "weight")];
const ID: &str = "ZOOKEEPER_SERVER_ID";
/// Kafka's start script passes these to Java, in this order.
pub(super) const JAVA_FLAGS: [&str; 4] = ["SERVER_JVMFLAGS", "KAFKA_JVM_PERFORMANCE_OPTS", "KAFKA_OPTS", "EXTRA_ARGS"];

/// The key that a variable sets.
fn key(variable: &str) -> Option<String> {
    // The image spells OCSP like this.
    let name = variable.strip_prefix(PREFIX)?.replace("OCPS", "OCSP").replace('_', "");
    let of_tls = TLS_KEYS.split(' ').flat_map(|key| [format!("ssl.{key}"), format!("ssl.quorum.{key}")]);
    KEYS.split(' ').map(str::to_owned).chain(of_tls).find(|key| key.replace('.', "").to_ascii_uppercase() == name)
}

/// Returns true if the image has this variable.
pub(super) fn is_variable(name: &str) -> bool {
    name == ID || LISTS.iter().any(|(list, _)| *list == name) || key(name).is_some()
}

pub(super) fn plan(variables: &mut Variables<'_>, container: &dyn Container) -> Result<Plan, String> {
    let mut properties = Properties::default();
    properties.set("dataDir", DATA, "the confluent layout");
    properties.set("dataLogDir", log_dir(container, DATA, LOG), "the confluent layout");
    for name in variables.names(PREFIX) {
        if let Some(key) = key(name) {
            properties.set(&key, &variables.get_or(name, "")?, name);
        }
    }
    if properties.get("clientPort").or(properties.get("secureClientPort")).is_none() {
        return Err("ZOOKEEPER_CLIENT_PORT is not set; set it, or ZOOKEEPER_SECURE_CLIENT_PORT".into());
    }

    for (name, family) in LISTS {
        let list = variables.get_or(name, "")?;
        for (number, entry) in (1..).zip(list.split(';').map(str::trim).filter(|entry| !entry.is_empty())) {
            properties.set(&format!("{family}.{number}"), entry, name);
        }
    }

    let my_id = match variables.server_id(ID)? {
        Some(id) => MyId::Always(id),
        None if properties.has_servers() => return Err(format!("{ID} is not set; ZOOKEEPER_SERVERS requires it")),
        None => MyId::Untouched,
    };
    let mut plan = Plan::new(Layout::Confluent, Source::Generated(properties), DATA);
    plan.my_id = my_id;
    check_anonymous_volumes(variables, container)?;

    let flags: Result<Vec<String>, String> = JAVA_FLAGS.iter().map(|name| variables.get_or(name, "")).collect();
    plan.environment.insert("SERVER_JVMFLAGS".into(), flags?.join(" "));
    plan.log_level = variables.log_level("ZOOKEEPER_LOG4J_ROOT_LOGLEVEL")?;
    plan.exposes_admin = true;
    Ok(plan)
}

/// Confluent's image declares both directories as volumes. Unless the user mounts each, its data is in anonymous
/// volumes, and a volume above them has only their mount points.
fn check_anonymous_volumes(variables: &mut Variables<'_>, container: &dyn Container) -> Result<(), String> {
    if container.has_data(DATA) || container.is_mount_point(DATA) || variables.is_on(START_EMPTY)? {
        return Ok(());
    }

    let advice = format!(
        "{DATA} is empty; if Confluent's image has kept data in anonymous volumes, mount them at {DATA} and {LOG}"
    );
    if !container.is_on_volume(DATA) {
        variables.warn(advice);
    } else if container.exists(Path::new(DATA)) && container.is_empty(DATA) && !container.exists(Path::new(NEW_VOLUME))
    {
        return Err(format!("{advice}, or else set {START_EMPTY}=true to start with an empty tree"));
    }
    Ok(())
}
