//! The command-line option that configures TLS and SASL for all of Corral's client programs.
//!
//! **Not here**: reading the settings file ([`super::client_security`]), connecting ([`corral_net::client`]).

use super::client_security::client_security;
use clap::Args;
use corral_net::ClientSecurity;
use std::path::PathBuf;

/// What the option does, as the help of all programs says it.
pub const ABOUT: &str =
    "Client properties file with TLS and SASL settings, in the format of `zkCli.sh -client-configuration`";

/// How a command connects to servers.
#[derive(Clone, Debug, Default, Args)]
pub struct ClientOptions {
    /// The settings file of a client.
    #[arg(long, value_name = "FILE", help = ABOUT)]
    pub client_configuration: Option<PathBuf>,
}

impl ClientOptions {
    /// Reads the settings file, the flags of Java, and the files that they name.
    pub fn security(&self) -> Result<ClientSecurity, String> {
        client_security(self.client_configuration.as_deref())
    }
}
