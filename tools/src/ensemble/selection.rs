//! Which ensemble a command works on: the members of `--hosts`, or those in `--dir`. Without either, it is the one in
//! the default directory, or else the one of the member on this host.
//!
//! **Not here**: how a member and its admin server are reached ([`crate::discovery`]).

use super::deployment::client_address;
use super::local::{self, DEFAULT_DIR};
use super::probe::Access;
use crate::discovery::host::{Contact, DEFAULT_HOST, Host};
use crate::failure::Failure;
use corral_net::ClientSecurity;
use corral_proto::ServerId;
use corral_server::cli::client_options::ClientOptions;
use corral_table::printable;
use std::path::PathBuf;

// The options that select an ensemble.
#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// The directory of an ensemble on this machine [default: corral-ensemble, if it has one]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The client addresses of the members [default: the ensemble of localhost:2181]
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', conflicts_with = "dir")]
    pub(super) hosts: Vec<Host>,
    #[command(flatten)]
    pub(super) client: ClientOptions,
}

pub(super) enum Members {
    /// Those in this directory, which this tool starts and stops.
    Local(PathBuf),
    /// Those at these addresses.
    Remote(Vec<Host>, ClientSecurity),
}

impl Selection {
    /// Finds at least one member.
    pub(super) fn find_any(&self) -> Result<Members, Failure> {
        if self.hosts.is_empty() && (self.dir.is_some() || local::exists(DEFAULT_DIR.as_ref())) {
            return self.local();
        }

        let security = self.client.security().map_err(Failure::Usage)?;
        if !self.hosts.is_empty() {
            return Ok(Members::Remote(self.hosts.clone(), security));
        }

        if let Err(why) = Contact::new(DEFAULT_HOST, &security) {
            return Err(Failure::Usage(format!(
                "there is no ensemble in {DEFAULT_DIR}, and {DEFAULT_HOST} {}; name the members with --hosts, or \
                 create an ensemble with `corral-tool ensemble start`",
                printable(&why)
            )));
        }
        Ok(Members::Remote(vec![DEFAULT_HOST.parse().expect("it is valid")], security))
    }

    /// Finds all members. The member on this host may need `auth`, which is `user:password`, to list the others.
    pub(super) fn find_all(&self, auth: Option<&str>) -> Result<Members, Failure> {
        match self.find_any()? {
            Members::Remote(hosts, security) if self.hosts.is_empty() => {
                let access = Access { security, auth: auth.map(str::to_owned) };
                Ok(Members::Remote(with_other_members(&hosts[0], &access)?, access.security))
            }
            named => Ok(named),
        }
    }

    /// The members on this machine, whether or not there are any. They have a port without TLS.
    pub(super) fn local(&self) -> Result<Members, Failure> {
        if self.client.client_configuration.is_some() {
            return Err(Failure::Usage("--client-configuration requires --hosts".to_owned()));
        }
        Ok(Members::Local(self.dir.clone().unwrap_or_else(|| DEFAULT_DIR.into())))
    }
}

/// A member, and the others that it lists. One that grants no session, as without a quorum, lists none.
fn with_other_members(own: &Host, access: &Access) -> Result<Vec<Host>, Failure> {
    let Ok(found) = access.probe(&own.name) else { return Ok(vec![own.clone()]) };
    let unknown = |id| {
        Failure::Usage(format!(
            "{} does not say where server {id} serves clients; name the members with --hosts",
            own.name
        ))
    };

    let servers = found.configuration.servers();
    let mut hosts = Vec::new();
    for (id, spec) in servers {
        let address = client_address(spec, access.security.tls.is_some(), own.port);
        let host: Host = address.parse().map_err(|_| unknown(id))?;
        // A line without a client port gets that of `own`, which is wrong if members share a host.
        if hosts.contains(&host) {
            return Err(unknown(id));
        }
        hosts.push(host);
    }

    // It may not listen at the address in its line. Only one byte of its id is known, so that must be unique.
    let is_own = |(_, id): &(usize, &ServerId)| found.has_id(**id);
    if let [(index, _)] = Vec::from_iter(servers.keys().enumerate().filter(is_own))[..] {
        hosts[index] = own.clone();
    }
    Ok(if hosts.is_empty() { vec![own.clone()] } else { hosts })
}
