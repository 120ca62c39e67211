//! Loads the TLS and SASL settings of Corral's own clients. The settings are the same as those of `zkCli.sh`.
//!
//! **Not here**: the settings file ([`crate::config::client`]), connecting ([`corral_net::client`]).

#![expect(clippy::disallowed_methods, reason = "certificates depend on the date")]

use crate::config::Environment;
use crate::config::client::{self, LoginSettings};
use corral_net::sasl::{Initiators, Names};
use corral_net::{ClientLogin, ClientSecurity};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

/// Reads the settings file of a client, if there is one, the flags of Java, and the files that they name. Prints a
/// warning for each security setting that has no effect.
pub fn client_security(file: Option<&Path>) -> Result<ClientSecurity, String> {
    client_security_in(&crate::os::variables(), file)
}

/// The same with these variables instead of the process's.
pub(crate) fn client_security_in(environment: &Environment, file: Option<&Path>) -> Result<ClientSecurity, String> {
    let (settings, warnings) = client::load_in(environment, file).map_err(|error| error.to_string())?;
    for warning in &warnings {
        eprintln!("warning: {warning}");
    }

    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64);
    let tls = settings.tls.map(|options| options.load(now)).transpose().map_err(|error| error.to_string())?;
    let login = settings.login.map(login).transpose()?.flatten();
    Ok(ClientSecurity { tls, login })
}

/// `None`: the JAAS file is there for others.
fn login(settings: LoginSettings) -> Result<Option<Arc<ClientLogin>>, String> {
    let LoginSettings { jaas, section, is_needed, server } = settings;
    let jaas = jaas.read()?;
    let login = match jaas.needs(&section) {
        Ok(login) => login,
        Err(_) if !is_needed => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let initiators = Initiators::new(login, Names::CLIENTS).map_err(|error| error.to_string())?;
    Ok(Some(Arc::new(ClientLogin { initiators, server })))
}
