//! Where the members of a changing ensemble run: on this machine, where the tool starts and stops them, or on other
//! hosts, where the operator does.
//!
//! **Not here**: the order of the steps ([`super::change`]), the files of a local member ([`super::local`]).

use super::local::{self, LocalMember};
use super::probe::Access;
use crate::discovery::host::Host;
use crate::failure::Failure;
use corral_proto::ServerId;
use corral_zab::Configuration;
use corral_zab::server_spec::{Endpoint, ServerSpec};
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(super) enum Deployment {
    /// In this directory. `server` is the program for a new member, if it is not the one beside the tool.
    Local { dir: PathBuf, server: Option<PathBuf> },
    /// At the addresses in their lines, except for those that are `known` to be elsewhere. `port` is for lines without
    /// one.
    Remote { known: BTreeMap<ServerId, String>, port: u16, has_tls: bool, new_host: Option<Host> },
}

impl Deployment {
    /// The members in `dir`, and their configuration.
    pub(super) fn local(
        dir: PathBuf,
        server: Option<PathBuf>,
        access: &Access,
    ) -> Result<(Deployment, Configuration), Failure> {
        let mut errors = Vec::new();
        for member in local::members(&dir)? {
            match member.address().and_then(|address| access.probe(&address)) {
                Ok(found) => return Ok((Deployment::Local { dir, server }, found.configuration)),
                Err(what) => errors.push(format!("member {} {what}", member.id)),
            }
        }
        Err(nobody_serves(&errors, "start a quorum with `corral-tool ensemble start`"))
    }

    /// The ensemble to which `hosts` belong, and its configuration.
    pub(super) fn remote(
        hosts: &[Host],
        new_host: Option<Host>,
        access: &Access,
    ) -> Result<(Deployment, Configuration), Failure> {
        let mut first = None;
        let mut known = BTreeMap::new();
        let mut errors = Vec::new();
        for host in hosts {
            match access.probe(&host.name) {
                Ok(found) => {
                    let configuration: &Configuration = first.get_or_insert_with(|| found.configuration.clone());
                    if let Some(id) = configuration.servers().keys().find(|id| found.has_id(**id)) {
                        known.insert(*id, host.name.clone());
                    }
                }
                Err(what) => errors.push(format!("{} {what}", host.name)),
            }
        }

        let deployment =
            Deployment::Remote { known, port: hosts[0].port, has_tls: access.security.tls.is_some(), new_host };
        let configuration =
            first.ok_or_else(|| nobody_serves(&errors, "check --hosts, and that a quorum is running"))?;
        Ok((deployment, configuration))
    }

    /// Where the member with this line serves clients. The error is a phrase that follows its name.
    pub(super) fn address(&self, id: ServerId, spec: &ServerSpec) -> Result<String, String> {
        match self {
            Deployment::Local { .. } => self.find(id).ok_or("has no directory here")?.address(),
            Deployment::Remote { known, port, has_tls, .. } => {
                Ok(known.get(&id).cloned().unwrap_or_else(|| client_address(spec, *has_tls, *port)))
            }
        }
    }

    /// Where a server on another host that is about to join serves clients.
    pub(super) fn new_address(&self, spec: &ServerSpec) -> Option<String> {
        let Deployment::Remote { port, has_tls, new_host, .. } = self else { return None };
        Some(new_host.as_ref().map_or_else(|| client_address(spec, *has_tls, *port), |host| host.name.clone()))
    }

    /// The line that a member on this machine gets.
    pub(super) fn line(&self, id: ServerId) -> Result<ServerSpec, Failure> {
        match (self, u8::try_from(id.0)) {
            (Deployment::Local { dir, .. }, Ok(id @ 1..)) => {
                Ok(local::line(local::first_port(&local::members(dir)?), id))
            }
            (Deployment::Local { .. }, _) => {
                Err(Failure::Usage(format!("{id} is no id for a member on this machine; choose one from 1 to 255")))
            }
            (Deployment::Remote { .. }, _) => Err(Failure::Usage(format!(
                "the addresses of member {id} are not known; give its line, like '{id}=HOST:2888:3888;2181'"
            ))),
        }
    }

    /// Starts a server that follows the members of `current` without a vote, or has the operator start it. Returns what
    /// to say.
    pub(super) fn start(
        &mut self,
        id: ServerId,
        spec: &ServerSpec,
        current: &Configuration,
    ) -> Result<String, Failure> {
        let mut lines = current.lines();
        if !current.servers().contains_key(&id) {
            // Servers that call themselves observers cannot form a quorum of their own.
            lines.push(format!("server.{id}={}", ServerSpec { is_observer: true, ..spec.clone() }));
        }

        let address = self.new_address(spec);
        let is_running = self.find(id).is_some_and(|member| member.pid().is_some());
        match self {
            // An earlier run has started it.
            Deployment::Local { .. } if is_running => Ok(format!("member {id} is already running")),
            Deployment::Local { dir, server } => {
                let server = local::server_program(server.as_deref())?;
                let member = local::create_joiner(dir, id.0 as u8, &lines)?;
                member.launch(&server)?;
                Ok(format!("started member {id} at {}", member.client))
            }
            Deployment::Remote { known, .. } => {
                if let Some(address) = address {
                    known.insert(id, address);
                }
                Ok(format!(
                    "if server {id} is not running yet, start it with a dataDir that contains only myid, and with these \
                     lines in its zoo.cfg:\n    reconfigEnabled=true\n    standaloneEnabled=false\n    {}",
                    lines.join("\n    ")
                ))
            }
        }
    }

    /// Stops a server that is no member any more, or has the operator stop it. Returns what to say.
    pub(super) fn retire(&self, id: ServerId) -> Result<String, Failure> {
        match self.find(id) {
            Some(member) => Ok(format!("stopped member {id}; its files are in {}", member.retire()?.display())),
            None => Ok(format!(
                "stop the old server {id} if it is still running: it serves clients until then. Disable its service and delete its \
                 data, or do so before its host boots again, so that it cannot return as a second server {id}"
            )),
        }
    }

    /// The member on this machine with this id.
    pub(super) fn find(&self, id: ServerId) -> Option<LocalMember> {
        let Deployment::Local { dir, .. } = self else { return None };
        local::members(dir).ok()?.into_iter().find(|member| i64::from(member.id) == id.0)
    }
}

fn nobody_serves(errors: &[String], remedy: &str) -> Failure {
    Failure::Failed(format!("nothing was changed, because no member serves: {}; {remedy}", errors.join(", ")))
}

/// Where other hosts reach the client port of a line. `port` is used if the line has none of that kind.
pub(super) fn client_address(spec: &ServerSpec, has_tls: bool, port: u16) -> String {
    let client = if has_tls { &spec.secure_client } else { &spec.client };
    let named = client.as_ref().filter(|client| !client.is_wildcard());
    let peer = &spec.addresses[0].quorum;
    // The loopback address of another host is not that of this one.
    let host = named.filter(|client| !client.is_loopback() || peer.is_loopback()).unwrap_or(peer).host.clone();
    Endpoint { host, port: client.as_ref().map_or(port, |client| client.port) }.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_where_its_member_serves_clients() {
        for (line, has_tls, address) in [
            ("zk1:1:2;3", false, "zk1:3"),
            ("zk1:1:2;front:3", false, "front:3"),
            ("zk1:1:2;127.0.0.1:3", false, "zk1:3"),
            ("zk1:1:2", false, "zk1:9"),
            ("zk1:1:2;3", true, "zk1:9"),
            ("zk1:1:2;3;4", true, "zk1:4"),
        ] {
            assert_eq!(client_address(&ServerSpec::parse(line).unwrap(), has_tls, 9), address, "{line}");
        }
    }
}
