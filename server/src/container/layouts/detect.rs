//! Chooses the layout of a container whose command does not imply one.
//!
//! Stored data decides first. Then a layout with variables or a configuration file outranks one without. Deployments
//! often also set variables of another image, which their own ignores, so a mounted volume decides next, and the number
//! of variables last.
//!
//! **Invariant**: the server never starts in an empty directory while that of another layout has data.

use super::plan::Layout;
use super::variables::{names, parse_bool};
use super::{bitnami, confluent, official};
use crate::config::{self, Environment, IMAGE_VARIABLE};
use crate::container::volumes::Container;
use std::path::Path;

const OFFICIAL_FILE: &str = "/conf/zoo.cfg";
/// The variables that both the official image and Bitnami's have.
const SHARED: &str = "ZOO_SERVERS ZOO_TICK_TIME ZOO_INIT_LIMIT ZOO_SYNC_LIMIT ZOO_MAX_CLIENT_CNXNS ZOO_DATA_LOG_DIR \
    ZOO_4LW_COMMANDS_WHITELIST";
/// The variables that only the official image has.
const OFFICIAL: &str = "ZOO_MY_ID ZOO_PORT ZOO_DATA_DIR ZOO_CONF_DIR ZOO_LOG_DIR ZOO_CFG_EXTRA ZOO_STANDALONE_ENABLED \
    ZOO_ADMINSERVER_ENABLED ZOO_AUTOPURGE_PURGEINTERVAL ZOO_AUTOPURGE_SNAPRETAINCOUNT ZOO_LOG4J_PROP";

/// The layout with the strongest evidence, and the official one if there is none. Fails if the directories of several
/// layouts have data, or a new server would ignore another layout's volume or security settings.
pub(super) fn layout(environment: &Environment, container: &dyn Container) -> Result<Layout, String> {
    let official_dir = official_data_dir(environment, container);
    let data_dir = |layout| match layout {
        Layout::Official => official_dir.as_deref().unwrap_or(official::DATA),
        Layout::Bitnami => bitnami::DATA,
        Layout::Confluent => confluent::DATA,
    };

    let with_data: Vec<Layout> =
        Layout::ALL.into_iter().filter(|layout| container.has_data(data_dir(*layout))).collect();
    // The official image's configuration may name the directory of another one.
    if let [first, .., last] = with_data[..]
        && Path::new(data_dir(first)) != Path::new(data_dir(last))
    {
        return Err(format!(
            "both {} and {} contain data; set {IMAGE_VARIABLE} to {} or {}",
            data_dir(first),
            data_dir(last),
            first.name(),
            last.name()
        ));
    }

    let has_file = |layout| match layout {
        Layout::Official => container.exists(Path::new(OFFICIAL_FILE)),
        Layout::Bitnami => container.exists(Path::new(bitnami::FILE)),
        Layout::Confluent => false,
    };
    let is_mounted = |layout| has_file(layout) || container.is_on_volume(data_dir(layout));
    let variables = |layout| names(environment).filter(|name| owner(name, &environment[*name]) == Some(layout)).count();
    let rank = |&layout: &Layout| {
        let is_configured = has_file(layout) || variables(layout) > 0;
        (with_data.contains(&layout), is_configured, is_mounted(layout), variables(layout))
    };
    // Of equal elements, the last one is the maximum.
    let best = Layout::ALL.into_iter().rev().max_by_key(rank).unwrap_or(Layout::Official);

    // Only the official image starts without any variable of its own, so this may have been its deployment.
    if with_data.is_empty() && !is_mounted(best) && is_mounted(Layout::Official) {
        let dir = data_dir(Layout::Official);
        let best = best.name();
        return Err(format!(
            "the variables are those of the {best} image, which does not use the volume at {dir}; set {IMAGE_VARIABLE} to official or {best}"
        ));
    }

    // With data, the image that has written it ignored these variables, too. Data on an anonymous volume may be a
    // leftover.
    if with_data.is_empty() || !is_mounted(best) {
        check_security_variables(environment, best)?;
    }
    Ok(best)
}

/// The data directory that the official image's configuration file or variable names.
fn official_data_dir(environment: &Environment, container: &dyn Container) -> Option<String> {
    let file = Path::new(OFFICIAL_FILE);
    if let Ok(text) = container.read(file)
        && let Ok(settings) = config::parse(file, &text)
        && let Some(setting) = settings.into_iter().rfind(|setting| setting.key == "dataDir")
    {
        return Some(setting.value);
    }

    environment.get("ZOO_DATA_DIR").filter(|dir| !dir.is_empty()).cloned()
}

/// Fails if the `best` layout would ignore a security setting of another image.
fn check_security_variables(environment: &Environment, best: Layout) -> Result<(), String> {
    for name in names(environment) {
        let value = &environment[name];
        if parse_bool(value) == Some(false) || !config::looks_like_security(name) {
            continue;
        }

        if let Some(other) = owner(name, value)
            && other != best
        {
            let name = name.escape_debug();
            let best = best.name();
            let other = other.name();
            return Err(format!(
                "{name} is a security setting of the {other} image, but the volumes or variables suggest the {best} \
                 one; remove it, or set {IMAGE_VARIABLE} to {other} or {best}"
            ));
        }
    }
    Ok(())
}

/// The image that a variable belongs to, if it belongs to only one.
fn owner(name: &str, value: &str) -> Option<Layout> {
    let is_in = |list: &str| list.split(' ').any(|known| known == name);
    match name {
        "ZOO_SERVERS" if value.contains('=') => Some(Layout::Official),
        "ZOO_SERVERS" | "ALLOW_ANONYMOUS_LOGIN" | "ALLOW_EMPTY_PASSWORD" => Some(Layout::Bitnami),
        _ if is_in(SHARED) => None,
        _ if is_in(OFFICIAL) => Some(Layout::Official),
        _ if name.starts_with("ZOO_") => bitnami::is_variable(name).then_some(Layout::Bitnami),
        _ => confluent::is_variable(name).then_some(Layout::Confluent),
    }
}
