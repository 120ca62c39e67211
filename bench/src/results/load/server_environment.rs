//! The host of a server and the storage under its log, from its reply to the four-letter word `envi`.
//!
//! Corral reports all of it. ZooKeeper reports only the host.
//!
//! **Invariant**: a fact that the server does not report is `None`, and is shown as unknown.
//!
//! **Not here**: querying the server, and why it may refuse ([`crate::commands::load::observe`]).

use corral_table::is_terminal_control;
use serde::{Deserialize, Serialize};

/// Where a server runs. A volume on several disks has a list in each of the fields about the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(crate) struct ServerEnvironment {
    pub host_name: Option<String>,
    pub os_version: Option<String>,
    pub log_file_system: Option<String>,
    pub log_mount_options: Option<String>,
    pub log_device: Option<String>,
    pub log_disk_name: Option<String>,
    pub log_disk_model: Option<String>,
    pub log_disk_firmware: Option<String>,
    pub log_disk_write_cache: Option<String>,
    pub log_write_mode: Option<String>,
}

impl ServerEnvironment {
    pub(crate) fn parse(reply: &str) -> ServerEnvironment {
        let fact = |key: &str| {
            let value = reply.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='))?.trim();
            (!matches!(value, "" | "unknown" | "<NA>")).then(|| value.replace(is_terminal_control, " "))
        };
        ServerEnvironment {
            host_name: fact("host.name"),
            os_version: fact("os.version"),
            log_file_system: fact("log.fileSystem"),
            log_mount_options: fact("log.mountOptions"),
            log_device: fact("log.device"),
            log_disk_name: fact("log.disk.name"),
            log_disk_model: fact("log.disk.model"),
            log_disk_firmware: fact("log.disk.firmware"),
            log_disk_write_cache: fact("log.disk.writeCache"),
            log_write_mode: fact("log.writeMode"),
        }
    }

    /// The facts as labelled lines. A line without any known fact is left out.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let line = |label, facts: &[(&str, &Option<String>)]| {
            let text =
                |(name, value): &(&str, &Option<String>)| format!("{name} {}", value.as_deref().unwrap_or("unknown"));
            let is_known = facts.iter().any(|(_, value)| value.is_some());
            is_known.then(|| (label, facts.iter().map(text).collect::<Vec<_>>().join(", ")))
        };

        let log = [
            ("file system", &self.log_file_system),
            ("device", &self.log_device),
            ("write mode", &self.log_write_mode),
            ("mount options", &self.log_mount_options),
        ];
        let disk = [
            ("name", &self.log_disk_name),
            ("model", &self.log_disk_model),
            ("firmware", &self.log_disk_firmware),
            ("cache", &self.log_disk_write_cache),
        ];
        let host = [("name", &self.host_name), ("OS version", &self.os_version)];
        [line("host", &host), line("log", &log), line("log disk", &disk)].into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_facts_are_unknown_and_control_characters_are_removed() {
        let reply = "Environment:\nhost.name=zk\u{1b}1\nos.version=<NA>\nlog.disk.name=vda\nlog.disk.model=unknown\n";
        let lines = [
            ("host", "name zk 1, OS version unknown".to_owned()),
            ("log disk", "name vda, model unknown, firmware unknown, cache unknown".to_owned()),
        ];
        assert_eq!(ServerEnvironment::parse(reply).lines(), lines);
    }
}
