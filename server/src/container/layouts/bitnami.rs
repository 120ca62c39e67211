//! The variables and directories of Bitnami's ZooKeeper image, including the JAAS file that it generates.

use super::plan::{FirstAcl, Layout, MyId, Plan, Properties, Source};
use super::variables::{Mapping, Variables};
use crate::admin::command_table::data_keys;
use crate::config::keys::{PROMETHEUS, SASL_PROVIDER, parse_bool};
use crate::config::{self, Environment, Setting};
use crate::container::volumes::Container;
use std::path::Path;

pub(super) const DATA: &str = "/bitnami/zookeeper/data";
pub(super) const FILE: &str = "/opt/bitnami/zookeeper/conf/zoo.cfg";
const CONF_DIR: &str = "/opt/bitnami/zookeeper/conf";
const LAYOUT: &str = "the bitnami layout";
/// The variable that enables logins, and the key that it sets unless the user has chosen.
pub(crate) const ENABLE_AUTH: &str = "ZOO_ENABLE_AUTH";
pub(crate) const REQUIRE_LOGIN: &str = "sessionRequireClientSASLAuth";

/// The image's defaults for `preAllocSize` and `snapCount` are ZooKeeper's. They are not written, so that Corral adapts
/// them to the volume and the tree.
const KEYS: [Mapping; 15] = [
    ("ZOO_DATA_LOG_DIR", "dataLogDir", ""),
    ("ZOO_PORT_NUMBER", "clientPort", "2181"),
    ("ZOO_TICK_TIME", "tickTime", "2000"),
    ("ZOO_INIT_LIMIT", "initLimit", "10"),
    ("ZOO_SYNC_LIMIT", "syncLimit", "5"),
    ("ZOO_PRE_ALLOC_SIZE", "preAllocSize", ""),
    ("ZOO_SNAPCOUNT", "snapCount", ""),
    ("ZOO_MAX_CNXNS", "maxCnxns", "0"),
    ("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns", "60"),
    ("ZOO_MAX_SESSION_TIMEOUT", "maxSessionTimeout", "40000"),
    ("ZOO_AUTOPURGE_INTERVAL", "autopurge.purgeInterval", "0"),
    ("ZOO_AUTOPURGE_RETAIN_COUNT", "autopurge.snapRetainCount", "3"),
    ("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist", "srvr, mntr"),
    ("ZOO_ADMIN_SERVER_ADDRESS", "admin.serverAddress", ""),
    ("ZOO_ADMIN_SERVER_PORT_NUMBER", "admin.serverPort", ""),
];
/// The booleans, and their keys.
const SWITCHES: [(&str, &str); 4] = [
    ("ZOO_RECONFIG_ENABLED", "reconfigEnabled"),
    ("ZOO_LISTEN_ALLIPS_ENABLED", "quorumListenOnAllIPs"),
    ("ZOO_ENABLE_ADMIN_SERVER", "admin.enableServer"),
    ("ZOO_FIPS_MODE", "fips-mode"),
];
/// How the other variables begin.
const OTHERS: &str = "ZOO_SERVER_ ZOO_CLIENT_ ZOO_ENABLE_ ZOO_QUORUM_ ZOO_TLS_ ZOO_PROMETHEUS_ ZOO_CFG_ ZOO_PEER_TYPE \
    ZOO_LOG_LEVEL ZOO_HEAP_SIZE";

/// Returns true if the image has this variable.
pub(super) fn is_variable(name: &str) -> bool {
    let listed = KEYS.iter().map(|(name, ..)| *name).chain(SWITCHES.iter().map(|(name, _)| *name));
    listed.chain(OTHERS.split(' ')).any(|start| name.starts_with(start))
}

pub(super) fn plan(variables: &mut Variables<'_>, container: &dyn Container) -> Result<Plan, String> {
    let id = variables.server_id("ZOO_SERVER_ID")?.unwrap_or(1);
    let allows_anonymous = variables.is_on("ALLOW_ANONYMOUS_LOGIN")? | variables.is_on("ALLOW_EMPTY_PASSWORD")?;
    let has_logins = variables.is_on(ENABLE_AUTH)?;
    if !allows_anonymous && !has_logins {
        return Err("ZOO_ENABLE_AUTH is not set; set it to yes, or set ALLOW_ANONYMOUS_LOGIN=yes".into());
    }

    let mut plan = Plan::new(Layout::Bitnami, Source::File(FILE.into()), DATA);
    let users = if has_logins { users(variables, "ZOO_SERVER_USERS", "ZOO_SERVER_PASSWORDS")? } else { Vec::new() };
    if container.exists(Path::new(FILE)) {
        if has_logins {
            variables.warn(format!(
                "ZOO_ENABLE_AUTH does not enable logins, because {FILE} exists; set sasl.jaasFile there"
            ));
        }
    } else {
        generate_files(variables, has_logins.then_some(&users), &mut plan)?;
    }

    if id == 1
        && let Some((user, password)) = users.first()
    {
        let jaas = initiating("Client", user, password);
        plan.first_acl = Some(FirstAcl { users: users.into_iter().map(|(user, _)| user).collect(), jaas });
    }

    plan.my_id = MyId::IfMissing(id);
    if let Some(role) = variables.get("ZOO_PEER_TYPE")? {
        plan.overrides.push(format!("peerType={role}"));
    }
    plan.environment.insert("ZOOCFGDIR".into(), CONF_DIR.into());
    plan.environment.insert("JVMFLAGS".into(), variables.get_or("JVMFLAGS", "")?);
    plan.log_level = variables.log_level("ZOO_LOG_LEVEL")?;
    // The health check reads it.
    variables.get("ZOO_HC_TIMEOUT")?;
    Ok(plan)
}

/// Adds the generated configuration and JAAS file to the plan. `users` is `None` unless clients log in.
fn generate_files(
    variables: &mut Variables<'_>,
    users: Option<&[(String, String)]>,
    plan: &mut Plan,
) -> Result<(), String> {
    let mut properties = properties(variables)?;
    let mut jaas = String::new();

    if let Some(users) = users {
        properties.set("authProvider.1", SASL_PROVIDER, ENABLE_AUTH);
        jaas += &accepting("Server", users);
        // Only the shell needs this login.
        client_login(variables)?;
    }

    if variables.is_on("ZOO_ENABLE_QUORUM_AUTH")? {
        for key in ["enableSasl", "learnerRequireSasl", "serverRequireSasl"] {
            properties.set(&format!("quorum.auth.{key}"), "true", "ZOO_ENABLE_QUORUM_AUTH");
        }
        jaas += &quorum_sections(variables)?;
    }

    for name in variables.names("ZOO_CFG_") {
        let key = name["ZOO_CFG_".len()..].replace('_', ".");
        properties.set(&key, &variables.get_or(name, "")?, name);
    }
    servers(variables, &mut properties)?;

    let settings = with_java_flags(variables, &properties)?;
    if users.is_some() && !has_chosen_logins(variables, &settings)? {
        properties.set(REQUIRE_LOGIN, "true", ENABLE_AUTH);
    }

    // The generation of the image that has this variable closes the plaintext port of a standalone server.
    if variables.get("ALLOW_EMPTY_PASSWORD")?.is_some()
        && variables.is_on("ZOO_TLS_CLIENT_ENABLE")?
        && !properties.has_servers()
        && variables.get("ZOO_CFG_clientPort")?.is_none()
    {
        properties.remove("clientPort");
    }

    plan.source = Source::Generated(properties);
    plan.jaas = if jaas.is_empty() { None } else { Some(jaas) };
    Ok(())
}

/// The settings that the server gets from the generated file and from Java's flags. There are none if those are
/// invalid, which the server then reports.
fn with_java_flags(variables: &mut Variables<'_>, properties: &Properties) -> Result<Vec<Setting>, String> {
    let mut flags = variables.environment.clone();
    flags.insert("JVMFLAGS".into(), variables.get_or("JVMFLAGS", "")?);

    let settings = config::parse(Path::new(FILE), &properties.text());
    Ok(settings.and_then(|settings| config::with_java_flags(settings, &flags)).unwrap_or_default())
}

/// Returns true if the operator has said whether clients without a login are served. `ALLOW_EMPTY_PASSWORD` is no
/// choice: the generation of the image that has it requires logins regardless.
fn has_chosen_logins(variables: &mut Variables<'_>, settings: &[Setting]) -> Result<bool, String> {
    let last = |key| settings.iter().rfind(|setting| setting.key == key);
    let is_enforced = last("enforce.auth.enabled").is_some_and(|setting| parse_bool(&setting.value) == Some(true));
    Ok(variables.is_on("ALLOW_ANONYMOUS_LOGIN")? || last(REQUIRE_LOGIN).is_some() || is_enforced)
}

/// Returns true if the variables enable logins, but the operator has not said whether they are required.
pub(crate) fn lacks_choice_of_logins(
    environment: &Environment,
    container: &dyn Container,
    settings: &[Setting],
) -> Result<bool, String> {
    let mut variables = Variables::new(environment, container, Layout::Bitnami);
    Ok(variables.is_on(ENABLE_AUTH)? && !has_chosen_logins(&mut variables, settings)?)
}

fn properties(variables: &mut Variables<'_>) -> Result<Properties, String> {
    let mut properties = Properties::default();
    properties.set("dataDir", DATA, LAYOUT);
    // A pod's own name may resolve only some time after its start.
    properties.set("electionPortBindRetry", "0", LAYOUT);
    variables.map(&KEYS, &mut properties)?;
    for (name, key) in SWITCHES {
        properties.set(key, &variables.is_on(name)?.to_string(), name);
    }

    if variables.is_on("ZOO_ENABLE_PROMETHEUS_METRICS")? {
        properties.set("metricsProvider.className", PROMETHEUS, "ZOO_ENABLE_PROMETHEUS_METRICS");
        variables
            .map(&[("ZOO_PROMETHEUS_METRICS_PORT_NUMBER", "metricsProvider.httpPort", "7000")], &mut properties)?;
    }

    // Older generations have the admin server on, and health checks use it. Newer ones have it off, so it must not
    // expose any data.
    if variables.get("ZOO_ENABLE_ADMIN_SERVER")?.is_none()
        && properties.get("admin.serverAddress").is_none()
        && variables.names("ZOO_CFG_admin_").is_empty()
        && !java_flags(variables)?.contains("zookeeper.admin.")
        && properties.get("metricsProvider.httpPort") != Some(properties.get("admin.serverPort").unwrap_or("8080"))
    {
        properties.set("admin.enableServer", "true", LAYOUT);
        properties.set("admin.serverAddress", "127.0.0.1", LAYOUT);
        for key in data_keys() {
            properties.set(key, "false", LAYOUT);
        }
    }

    if properties.get("clientPort") == Some("off") {
        properties.remove("clientPort");
    }

    if variables.is_on("ZOO_TLS_CLIENT_ENABLE")? {
        let keys = [("ZOO_TLS_PORT_NUMBER", "secureClientPort", "3181"), ("ZOO_TLS_CLIENT_AUTH", "ssl.clientAuth", "")];
        variables.map(&keys, &mut properties)?;
        stores(variables, "ZOO_TLS_CLIENT", "ssl", &mut properties)?;
    }
    if variables.is_on("ZOO_TLS_QUORUM_ENABLE")? {
        properties.set("sslQuorum", "true", "ZOO_TLS_QUORUM_ENABLE");
        variables.map(&[("ZOO_TLS_QUORUM_CLIENT_AUTH", "ssl.quorum.clientAuth", "")], &mut properties)?;
        stores(variables, "ZOO_TLS_QUORUM", "ssl.quorum", &mut properties)?;
    }
    Ok(properties)
}

fn java_flags(variables: &mut Variables<'_>) -> Result<String, String> {
    Ok(variables.get_or("JVMFLAGS", "")? + &variables.get_or("SERVER_JVMFLAGS", "")?)
}

/// The key store and the trust store, whose variables begin with `side` and whose keys begin with `prefix`.
fn stores(variables: &mut Variables<'_>, side: &str, prefix: &str, properties: &mut Properties) -> Result<(), String> {
    for store in ["keyStore", "trustStore"] {
        for (suffix, key) in [("FILE", "location"), ("PASSWORD", "password"), ("TYPE", "type")] {
            let name = format!("{side}_{}_{suffix}", store.to_ascii_uppercase());
            if let Some(value) = variables.get(&name)? {
                properties.set(&format!("{prefix}.{store}.{key}"), &value, &name);
            }
        }
    }
    Ok(())
}

/// The members: `host:port:port[:role][::id]`. A single one runs standalone, unless `standaloneEnabled` is false.
fn servers(variables: &mut Variables<'_>, properties: &mut Properties) -> Result<(), String> {
    let entries = list(variables, "ZOO_SERVERS")?;
    if entries.len() == 1 && properties.get("standaloneEnabled") != Some("false") {
        return Ok(());
    }

    let port = properties.get("clientPort").map_or(String::new(), |port| format!(";{port}"));
    for (position, entry) in (1..).zip(&entries) {
        let with_id = entry.rsplit_once("::").and_then(|(address, id)| Some((address, id.parse::<u64>().ok()?)));
        let (address, id) = with_id.unwrap_or((entry, position));
        let key = format!("server.{id}");
        if properties.get(&key).is_none() {
            properties.set(&key, &format!("{address}{port}"), "ZOO_SERVERS");
        }
    }
    Ok(())
}

fn list(variables: &mut Variables<'_>, name: &str) -> Result<Vec<String>, String> {
    let text = variables.get_or(name, "")?;
    Ok(text.split([';', ',', ' ', '\t', '\n']).filter(|entry| !entry.is_empty()).map(str::to_owned).collect())
}

/// Pairs a list of users with that of their passwords.
fn users(variables: &mut Variables<'_>, names: &str, passwords: &str) -> Result<Vec<(String, String)>, String> {
    let users = list(variables, names)?;
    let secrets = list(variables, passwords)?;
    if users.len() != secrets.len() {
        return Err(format!(
            "{names} has {} entries, but {passwords} has {}; give each user one password",
            users.len(),
            secrets.len()
        ));
    }
    Ok(users.into_iter().zip(secrets).collect())
}

fn quorum_sections(variables: &mut Variables<'_>) -> Result<String, String> {
    let missing = |name: &str| format!("{name} is not set; ZOO_ENABLE_QUORUM_AUTH requires it");
    let mut required = |name: &str| variables.get(name)?.ok_or_else(|| missing(name));
    let user = required("ZOO_QUORUM_LEARNER_USER")?;
    let password = required("ZOO_QUORUM_LEARNER_PASSWORD")?;

    let accepted = users(variables, "ZOO_QUORUM_SERVER_USERS", "ZOO_QUORUM_SERVER_PASSWORDS")?;
    if accepted.is_empty() {
        return Err(missing("ZOO_QUORUM_SERVER_USERS"));
    }
    Ok(initiating("QuorumLearner", &user, &password) + &accepting("QuorumServer", &accepted))
}

/// The JAAS file for clients in the container, if the variables name a user for them.
pub(crate) fn client_jaas(environment: &Environment, container: &dyn Container) -> Result<Option<String>, String> {
    let mut variables = Variables::new(environment, container, Layout::Bitnami);
    if variables.is_on(ENABLE_AUTH)? { client_login(&mut variables) } else { Ok(None) }
}

fn client_login(variables: &mut Variables<'_>) -> Result<Option<String>, String> {
    let login = variables.get("ZOO_CLIENT_USER")?.zip(variables.get("ZOO_CLIENT_PASSWORD")?);
    Ok(login.map(|(user, password)| initiating("Client", &user, &password)))
}

/// A JAAS section for the side that logs in.
fn initiating(name: &str, user: &str, password: &str) -> String {
    section(name, [("username".to_owned(), user), ("password".to_owned(), password)].into_iter())
}

/// A JAAS section for the side that checks logins.
fn accepting(name: &str, users: &[(String, String)]) -> String {
    section(name, users.iter().map(|(user, password)| (format!("user_{user}"), password.as_str())))
}

fn section<'a>(name: &str, options: impl Iterator<Item = (String, &'a str)>) -> String {
    let quoted = |text: &str| {
        format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r"))
    };
    let options: String = options.map(|(name, value)| format!("\n    {}={}", quoted(&name), quoted(value))).collect();
    format!("{name} {{\n    org.apache.zookeeper.server.auth.DigestLoginModule required{options};\n}};\n")
}
