//! Reads an image's variables, and remembers which of them were used.
//!
//! An empty variable counts as not set, and so do those that Kubernetes defines for each service in the namespace.
//!
//! **Not here**: what the variables mean.

use super::plan::{Layout, Properties};
use crate::config::Environment;
use crate::container::volumes::Container;
use std::collections::BTreeSet;
use std::path::Path;

/// How the variables of ZooKeeper's images begin.
const PREFIXES: [&str; 6] = ["ZOO_", "ZOOKEEPER_", "KAFKA_", "JMX", "ALLOW_ANONYMOUS_LOGIN", "CORRAL_SUPER_PASSWORD"];

/// A variable, the key that it sets, and the image's default. The key is not written if both are empty.
pub(super) type Mapping = (&'static str, &'static str, &'static str);

pub(super) struct Variables<'a> {
    pub(super) environment: &'a Environment,
    container: &'a dyn Container,
    layout: Layout,
    used: BTreeSet<String>,
    warnings: Vec<String>,
}

impl<'a> Variables<'a> {
    pub(super) fn new(environment: &'a Environment, container: &'a dyn Container, layout: Layout) -> Variables<'a> {
        Variables { environment, container, layout, used: BTreeSet::new(), warnings: Vec::new() }
    }

    /// The names of the variables that are set and begin with `prefix`.
    pub(super) fn names(&self, prefix: &str) -> Vec<&'a str> {
        names(self.environment).filter(|name| name.starts_with(prefix)).collect()
    }

    /// The value of a variable. In Bitnami's layout, a variable with the suffix `_FILE` may name a file that contains
    /// it.
    pub(super) fn get(&mut self, name: &str) -> Result<Option<String>, String> {
        let by_file = format!("{name}_FILE");
        let path = if self.layout == Layout::Bitnami { self.take(&by_file) } else { None };

        let value = match path {
            Some(path) => {
                let text = self.container.read(Path::new(&path));
                let text = text.map_err(|error| format!("{by_file}: {path:?} cannot be read: {error}"))?;
                Some(text.trim_end_matches('\n').to_owned())
            }
            None => self.take(name),
        };
        Ok(value.filter(|value| !value.is_empty()))
    }

    fn take(&mut self, name: &str) -> Option<String> {
        self.used.insert(name.to_owned());
        self.environment.get(name).filter(|value| is_set(name, value)).cloned()
    }

    pub(super) fn get_or(&mut self, name: &str, default: &str) -> Result<String, String> {
        Ok(self.get(name)?.unwrap_or_else(|| default.to_owned()))
    }

    /// A boolean that is off by default. As in Bitnami's image, an unknown word means off.
    pub(super) fn is_on(&mut self, name: &str) -> Result<bool, String> {
        let value = self.get_or(name, "no")?;
        let Some(is_on) = parse_bool(&value) else {
            self.warnings.push(format!("{name}: {value:?} is treated as no; allowed: yes or no"));
            return Ok(false);
        };
        Ok(is_on)
    }

    pub(super) fn server_id(&mut self, name: &str) -> Result<Option<u64>, String> {
        let parse =
            |id: String| id.trim().parse().map_err(|_| format!("{name}: {id:?} is invalid; allowed: a server id"));
        self.get(name)?.map(parse).transpose()
    }

    /// Corral's log level for a level of Log4j, which may be followed by appenders. Warnings are always logged, because
    /// they name the settings without effect.
    pub(super) fn log_level(&mut self, name: &str) -> Result<Option<&'static str>, String> {
        let Some(value) = self.get(name)? else { return Ok(None) };
        Ok(match value.split(',').next().unwrap_or_default().trim().to_ascii_uppercase().as_str() {
            "OFF" | "FATAL" | "ERROR" | "WARN" => Some("warn"),
            "INFO" => Some("info"),
            "DEBUG" => Some("debug"),
            "TRACE" | "ALL" => Some("trace"),
            _ => {
                self.warnings.push(format!("{name}: {value:?} is ignored; allowed: ERROR, WARN, INFO, DEBUG, TRACE"));
                None
            }
        })
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Sets the keys of a table.
    pub(super) fn map(&mut self, table: &[Mapping], properties: &mut Properties) -> Result<(), String> {
        for (name, key, default) in table {
            let value = self.get_or(name, default)?;
            if !value.is_empty() {
                properties.set(key, &value, name);
            }
        }
        Ok(())
    }

    /// The warnings so far, and one that names the unused variables. `reason` completes the phrase "have no effect".
    pub(super) fn into_warnings(mut self, reason: &str) -> Vec<String> {
        let is_unused =
            |name: &&str| PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !self.used.contains(*name);
        let unused: Vec<String> =
            names(self.environment).filter(is_unused).map(|name| name.escape_debug().to_string()).collect();
        if !unused.is_empty() {
            self.warnings.push(format!("these variables have no effect {reason}: {}", unused.join(", ")));
        }
        self.warnings
    }
}

pub(super) fn names(environment: &Environment) -> impl Iterator<Item = &str> {
    environment.iter().filter(|(name, value)| is_set(name, value)).map(|(name, _)| name.as_str())
}

fn is_set(name: &str, value: &str) -> bool {
    let is_of_service = ["_SERVICE_HOST", "_SERVICE_PORT"].iter().any(|part| name.contains(part))
        || name.contains("_PORT") && (name.contains("_TCP") || value.starts_with("tcp://"));
    !value.is_empty() && !is_of_service
}

pub(super) fn parse_bool(value: &str) -> Option<bool> {
    match value.trim().to_ascii_lowercase().as_str() {
        "yes" | "true" | "1" => Some(true),
        "no" | "false" | "0" => Some(false),
        _ => None,
    }
}
