//! The variables and directories of Docker's official ZooKeeper image, and the defaults of Corral's image without any
//! of them.

use super::plan::{Layout, MyId, Plan, Properties, Source, log_dir};
use super::variables::{Mapping, Variables};
use crate::config;
use crate::container::volumes::Container;
use std::path::Path;

pub(super) const DATA: &str = "/data";
const LOG: &str = "/datalog";
/// The log volume of Corral's own image.
const OWN_LOG: &str = "/log";

const KEYS: [Mapping; 9] = [
    ("ZOO_TICK_TIME", "tickTime", "2000"),
    ("ZOO_INIT_LIMIT", "initLimit", "5"),
    ("ZOO_SYNC_LIMIT", "syncLimit", "2"),
    ("ZOO_AUTOPURGE_SNAPRETAINCOUNT", "autopurge.snapRetainCount", "3"),
    ("ZOO_AUTOPURGE_PURGEINTERVAL", "autopurge.purgeInterval", "0"),
    ("ZOO_MAX_CLIENT_CNXNS", "maxClientCnxns", "60"),
    ("ZOO_STANDALONE_ENABLED", "standaloneEnabled", "true"),
    ("ZOO_ADMINSERVER_ENABLED", "admin.enableServer", "true"),
    ("ZOO_4LW_COMMANDS_WHITELIST", "4lw.commands.whitelist", ""),
];

pub(super) fn plan(variables: &mut Variables<'_>, container: &dyn Container) -> Result<Plan, String> {
    let data_dir = variables.get_or("ZOO_DATA_DIR", DATA)?;
    let conf_dir = variables.get_or("ZOO_CONF_DIR", "/conf")?;
    let file = Path::new(&conf_dir).join("zoo.cfg");
    let has_file = container.exists(&file);
    let used_log = used_log_dir(container);

    let is_official = has_file || !variables.names("ZOO_").is_empty() || used_log == Some(LOG);
    if !is_official {
        let mut plan = Plan::new(Layout::Official, Source::Overrides, DATA);
        let log = format!("dataLogDir={}", log_dir(container, DATA, OWN_LOG));
        let settings = ["dataDir=/data", &log, "clientPort=2181", "clientPortAddress=0.0.0.0"];
        plan.overrides = settings.map(str::to_owned).into();
        return Ok(plan);
    }

    let source = if has_file {
        Source::File(file)
    } else {
        let log_dir = log_dir(container, &data_dir, used_log.unwrap_or(LOG));
        Source::Generated(properties(variables, &data_dir, log_dir)?)
    };

    let mut plan = Plan::new(Layout::Official, source, &data_dir);
    plan.my_id = MyId::IfMissing(variables.server_id("ZOO_MY_ID")?.unwrap_or(1));
    plan.environment.insert("ZOOCFGDIR".into(), variables.get_or("ZOOCFGDIR", &conf_dir)?);
    plan.log_level = variables.log_level("ZOO_LOG4J_PROP")?;
    plan.exposes_admin = true;
    if matches!(&plan.source, Source::Generated(properties) if !properties.has_client_port()) {
        plan.fallback_port = Some(port(variables)?);
    }
    Ok(plan)
}

/// The image for ZooKeeper 3.4 has this variable, because its server lines have no client port.
fn port(variables: &mut Variables<'_>) -> Result<String, String> {
    variables.get_or("ZOO_PORT", "2181")
}

/// The log directory that has data, or else a volume.
fn used_log_dir(container: &dyn Container) -> Option<&'static str> {
    if let Some(dir) = [LOG, OWN_LOG].into_iter().find(|dir| container.has_data(dir)) {
        return Some(dir);
    }
    if !container.is_empty(Path::new(DATA).join("version-2")) {
        return Some(LOG);
    }
    [LOG, OWN_LOG].into_iter().find(|dir| container.is_on_volume(dir))
}

fn properties(variables: &mut Variables<'_>, data_dir: &str, log_dir: &str) -> Result<Properties, String> {
    let mut properties = Properties::default();
    properties.set("dataDir", data_dir, "ZOO_DATA_DIR");
    properties.set("dataLogDir", &variables.get_or("ZOO_DATA_LOG_DIR", log_dir)?, "ZOO_DATA_LOG_DIR");
    variables.map(&KEYS, &mut properties)?;

    // These have whole lines of the file, separated by white space.
    for name in ["ZOO_SERVERS", "ZOO_CFG_EXTRA"] {
        let lines = variables.get_or(name, "")?.split_whitespace().collect::<Vec<_>>().join("\n");
        for setting in config::parse(Path::new(name), &lines).map_err(|error| error.to_string())? {
            properties.set(&setting.key, &setting.value, name);
        }
    }

    if !properties.has_servers() {
        if properties.get("standaloneEnabled").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
            properties.set("server.1", &format!("localhost:2888:3888;{}", port(variables)?), "ZOO_SERVERS");
        } else if properties.get("clientPort").is_none() {
            properties.set("clientPort", &port(variables)?, "ZOO_PORT");
        }
    }
    Ok(properties)
}
