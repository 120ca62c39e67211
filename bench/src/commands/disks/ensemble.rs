//! The options that move a comparison to other hosts.
//!
//! **Invariant**: ssh cannot read a host's name as an option, and a shell behind `ProxyCommand` cannot read it as a
//! command.

use crate::cli::arguments::parse_duration;
use crate::results::disks::plan::{Cell, Server};
use corral_measure::statistics::once;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::{Component, Path};
use std::str::FromStr;
use std::time::Duration;

const MEMBERS: RangeInclusive<usize> = 3..=7;
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(3600);

/// The hosts of an ensemble, and how to reach them.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Ensemble on other hosts")]
pub(crate) struct EnsembleOptions {
    /// Run each configuration as an ensemble on these hosts, and generate the load here. Each host is [USER@]HOST as
    /// for ssh, optionally followed by =IP, the address to listen on [default: the one that ssh connects to]. The first
    /// host leads. The directories and ZooKeeper's jars must exist on every host. The temporary servers do not
    /// authenticate clients or peers
    #[arg(long = "ensemble", value_name = "HOSTS", value_delimiter = ',')]
    pub hosts: Vec<Destination>,

    /// Shell command that runs ssh, such as 'ssh -F lab.conf'. It must accept OpenSSH's options
    #[arg(long, value_name = "COMMAND", default_value = "ssh", requires = "hosts")]
    pub ssh: String,

    /// After this time without a heartbeat, a connection counts as lost, and the host cleans up by itself
    #[arg(long, value_name = "TIME", default_value = "30s", requires = "hosts", value_parser = parse_duration)]
    pub ssh_timeout: Duration,

    /// The first TCP port on each host. Corral needs three consecutive ports, and each configuration of ZooKeeper
    /// needs three more
    #[arg(long, value_name = "PORT", default_value = "22181", requires = "hosts",
        value_parser = clap::value_parser!(u16).range(1..))]
    pub port: u16,
}

impl EnsembleOptions {
    /// Checks that these cells can run on the hosts, if there are any.
    pub(crate) fn check(&self, cells: &[Cell]) -> Result<(), String> {
        if self.hosts.is_empty() {
            return Ok(());
        }
        if !MEMBERS.contains(&self.hosts.len()) || once(&self.hosts).len() < self.hosts.len() {
            return Err(format!("--ensemble needs {} to {} different hosts", MEMBERS.start(), MEMBERS.end()));
        }
        if !TIMEOUTS.contains(&self.ssh_timeout) {
            return Err("--ssh-timeout must be from 1s to 1h".into());
        }

        for cell in cells {
            let jars = match &cell.server {
                Server::Corral => None,
                Server::Apache(jars) => Some(jars.as_path()),
                Server::Ensemble(_) => return Err("--peer ensemble= runs locally: omit it with --ensemble".into()),
            };
            if cell.settings.iter().any(|(key, _)| key == "quorumListenOnAllIPs") {
                return Err("the test servers of --ensemble listen on one address: omit quorumListenOnAllIPs".into());
            }
            if let Some(dir) = cell.dirs().chain(jars).find(|dir| !is_portable(dir)) {
                return Err(format!(
                    "--ensemble needs directories on the hosts as absolute UTF-8 paths without \"..\", not {dir:?}"
                ));
            }
        }
        Ok(())
    }
}

/// True if the path means the same in JSON, in any working directory and in the recommended `zoo.cfg`.
fn is_portable(path: &Path) -> bool {
    path.is_absolute() && path.to_str().is_some() && path.components().all(|part| part != Component::ParentDir)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    /// The argument for ssh.
    pub name: String,
    /// The address for its servers, if the user chose one.
    pub address: Option<IpAddr>,
}

impl FromStr for Destination {
    type Err = String;

    /// Parses `[USER@]HOST[=IP]`.
    fn from_str(text: &str) -> Result<Destination, String> {
        let (name, address) = match text.split_once('=') {
            Some((name, address)) => (name, Some(address.trim())),
            None => (text, None),
        };

        let name = name.trim();
        let is_plain = |c: char| c.is_alphanumeric() || "._-+:/%[]".contains(c);
        if !name.split('@').all(|part| !part.is_empty() && !part.starts_with('-') && part.chars().all(is_plain)) {
            return Err(format!(
                "{name:?} is not [USER@]HOST; define an alias in ssh's configuration for an unusual name"
            ));
        }

        let parse = |address: &str| {
            let specific = address.parse::<IpAddr>().ok().filter(|ip| !ip.to_canonical().is_unspecified());
            specific.ok_or_else(|| format!("{address:?} is not an IP address of {name}"))
        };
        Ok(Destination { name: name.to_owned(), address: address.map(parse).transpose()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_neither_an_option_nor_a_command() {
        for name in ["zk1", "me@zk-1.example.org", "ssh://me@zk1:2222", "fd00::1"] {
            assert_eq!(name.parse(), Ok(Destination { name: name.into(), address: None }));
        }
        assert_eq!("zk1=fd00::1".parse::<Destination>().unwrap().address, "fd00::1".parse().ok());
        for wrong in ["", "-v", "me@-v", "me@", "a b", "$(id)", "a;b", "a\nb", "zk1=", "zk1=zk2", "zk1=0.0.0.0"] {
            assert!(wrong.parse::<Destination>().is_err(), "{wrong}");
        }
    }
}
