//! What the translation of an image's variables returns.
//!
//! **Invariant**: a generated file reads back as the keys and values that were put in, whatever characters they have.

use crate::config::Environment;
use crate::config::generated::source_comment;
use crate::container::volumes::Container;
use crate::conversion::apache::directory::log_zxid;
use corral_table::is_terminal_control;
use std::path::{Path, PathBuf};

/// The image whose variables and directories apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Docker's official image. Corral's own volumes, `/data` and `/log`, are a variant of it.
    Official,
    Bitnami,
    Confluent,
}

impl Layout {
    pub(super) const ALL: [Layout; 3] = [Layout::Official, Layout::Bitnami, Layout::Confluent];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Layout::Official => "official",
            Layout::Bitnami => "bitnami",
            Layout::Confluent => "confluent",
        }
    }
}

#[derive(Debug)]
pub(crate) enum Source {
    File(PathBuf),
    Generated(Properties),
    /// [`Plan::overrides`] has all settings.
    Overrides,
}

/// The contents of `myid`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum MyId {
    Untouched,
    IfMissing(u64),
    Always(u64),
}

/// The ACL that a new ensemble gets on its first nodes.
#[derive(Debug)]
pub(crate) struct FirstAcl {
    /// The SASL users, who get all permissions.
    pub(crate) users: Vec<String>,
    /// A JAAS file with which one of them logs in.
    pub(crate) jaas: String,
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) layout: Layout,
    pub(crate) source: Source,
    /// Arguments for `-o`.
    pub(crate) overrides: Vec<String>,
    /// The directory of `myid`.
    pub(crate) data_dir: PathBuf,
    pub(crate) my_id: MyId,
    /// The contents of a JAAS file that must be written.
    pub(crate) jaas: Option<String>,
    pub(crate) first_acl: Option<FirstAcl>,
    /// Variables that the configuration is read with, in addition to the process's.
    pub(crate) environment: Environment,
    /// The argument for `--log`.
    pub(crate) log_level: Option<&'static str>,
    /// The admin server listens on all addresses, unless the configuration names one.
    pub(crate) exposes_admin: bool,
    /// The client port if nothing else sets one, not even for TLS.
    pub(crate) fallback_port: Option<String>,
    pub(crate) warnings: Vec<String>,
}

impl Plan {
    pub(super) fn new(layout: Layout, source: Source, data_dir: &str) -> Plan {
        Plan {
            layout,
            source,
            overrides: Vec::new(),
            data_dir: data_dir.into(),
            my_id: MyId::Untouched,
            jaas: None,
            first_acl: None,
            environment: Environment::new(),
            log_level: None,
            exposes_admin: false,
            fallback_port: None,
            warnings: Vec::new(),
        }
    }
}

/// The lines of a properties file, each with the variable that it comes from.
#[derive(Clone, Debug, Default)]
pub(crate) struct Properties(Vec<Line>);

#[derive(Clone, Debug)]
struct Line {
    key: String,
    value: String,
    variable: String,
}

impl Properties {
    /// Sets a key, and replaces its earlier value.
    pub(crate) fn set(&mut self, key: &str, value: &str, variable: &str) {
        self.remove(key);
        self.0.push(Line { key: key.into(), value: value.into(), variable: variable.into() });
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.0.retain(|line| line.key != key);
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|line| line.key == key).map(|line| line.value.as_str())
    }

    pub(super) fn has_servers(&self) -> bool {
        self.0.iter().any(|line| line.key.starts_with("server.") || line.key == "dynamicConfigFile")
    }

    /// Returns true if a line sets a client port, or names a file that may.
    pub(super) fn has_client_port(&self) -> bool {
        self.0.iter().any(|Line { key, value, .. }| {
            ["clientPort", "secureClientPort", "dynamicConfigFile"].contains(&key.as_str())
                || key.starts_with("server.") && value.contains(';')
        })
    }

    pub(crate) fn text(&self) -> String {
        let escape = |text: &str, special: &str| -> String {
            let escaped = |c: char| match c {
                c if is_terminal_control(c) => format!("\\u{:04x}", u32::from(c)),
                c if c == '\\' || special.contains(c) => format!("\\{c}"),
                c => c.into(),
            };
            text.chars().map(escaped).collect()
        };

        let mut text = String::new();
        for Line { key, value, variable } in &self.0 {
            if !variable.is_empty() {
                text.push_str(&source_comment(variable));
            }
            text.push_str(&format!("{}={}\n", escape(key, " =:#!"), escape(value, "")));
        }
        text
    }
}

/// The log directory if no variable names one. It is the image's `default`, unless that would put a new log off the
/// user's only volume.
pub(super) fn log_dir<'a>(container: &dyn Container, data_dir: &'a str, default: &'a str) -> &'a str {
    let is_in_data_dir = if container.has_data(data_dir) {
        let files = container.list(&Path::new(data_dir).join("version-2")).unwrap_or_default();
        container.exists(&Path::new(data_dir).join("corral-log"))
            || files.iter().any(|file| log_zxid(file.name()).is_some())
    } else {
        container.is_on_volume(data_dir) && !container.is_on_volume(default)
    };

    if is_in_data_dir && !container.has_data(default) { data_dir } else { default }
}
