//! Loads the SASL settings for clients: the JAAS section that lists who may log in, and the replay cache of Kerberos.
//!
//! **Not here**: the replies to a client ([`corral_machine::clients::worker`]), the tokens ([`corral_net::sasl`]).

use crate::config::{Config, SaslConfig};
use corral_machine::clients::worker::LoginOptions;
use corral_machine::options::Scheme;
use corral_net::sasl::{Acceptors, Names, fresh_nonce};
use corral_net::tls::Password;
use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

/// The user whose password a setting can replace.
const SUPER: &str = "super";

/// Reads the JAAS file and finds out who may log in. `None`: no client may.
pub(crate) fn load(config: &Config, warnings: &mut Vec<String>) -> Result<Option<LoginOptions>, String> {
    let Some(file) = &config.jaas else { return Ok(None) };
    let SaslConfig { section, is_needed, super_password, rules, tolerates_failures } = &config.sasl;

    let jaas = file.read()?;
    let mut login = match jaas.needs(section) {
        Ok(login) => login.clone(),
        // As with Apache: such a file has only the sections of others.
        Err(error) if !is_needed => {
            if config.peer_sasl.is_none() || config.access.enforced.contains(&Scheme::Sasl) {
                warnings.push(format!(
                    "no client can log in: {error}; add the section, or name another one with sasl.serverconfig"
                ));
            }
            return Ok(None);
        }
        Err(error) => return Err(error.to_string()),
    };

    if let Password::Text(password) = super_password
        && !login.set_password(SUPER, password)
    {
        let file = file.path.display();
        warnings.push(format!("SASLAuthenticationProvider.superPassword has no effect: {file} has no user {SUPER}"));
    }
    warnings.extend(login.idle_users());

    let acceptors = Acceptors::new(&login, Names::CLIENTS, Some(&replay_cache(config)));
    let acceptors = acceptors.map_err(|error| error.to_string())?;
    Ok(Some(LoginOptions {
        may_block: acceptors.uses_files(),
        acceptors,
        rules: rules.clone(),
        tolerates_failures: *tolerates_failures,
        nonce_key: fresh_nonce(),
    }))
}

/// The file in which Kerberos remembers the tickets that it has seen. The library's own choice, `/var/tmp`, is
/// read-only in many containers.
pub(crate) fn replay_cache(config: &Config) -> PathBuf {
    config.data_dir.join("kerberos-replay-cache")
}

/// Opens that file as the library will at each login.
pub(crate) fn try_replay_cache(config: &Config) -> Result<(), String> {
    let path = replay_cache(config);
    let open = || OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
    let opened = match open() {
        // A container may get another uid at each start. The entries matter for five minutes only.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && std::fs::remove_file(&path).is_ok() => open(),
        opened => opened,
    };

    let advice = "every Kerberos login would fail; give the server's user write access to it";
    opened.map(drop).map_err(|error| format!("{}: cannot write the replay cache: {error}; {advice}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::from_arguments;

    #[test]
    fn the_users_are_those_of_the_section_for_clients() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("jaas.conf");
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        std::fs::write(&path, format!("Other {{ {module} user_a=b; }};\nEmpty {{ {module}; }};")).unwrap();
        let load_summary = |more: &str| {
            let (config, _) = from_arguments(format!("sasl.jaasFile={}\n{more}", path.display()).lines())?;
            load(&config, &mut Vec::new()).map(|logins| logins.map(|logins| logins.acceptors.to_string()))
        };
        assert_eq!(load_summary(""), Ok(None));
        assert_eq!(load_summary("sasl.serverconfig=Other"), Ok(Some("DIGEST-MD5, 1 user".to_owned())));
        let file = path.display();
        let missing = format!("{file}: there is no section Server; it has Empty, Other");
        assert_eq!(load_summary("sessionRequireClientSASLAuth=true"), Err(missing));
        assert!(load_summary("sasl.serverconfig=Empty").unwrap_err().contains(":2: section Empty: it has no users"));
        std::fs::remove_file(&path).unwrap();
        assert!(load_summary("").unwrap_err().starts_with(&format!("sasl.jaasFile: {file}: cannot be read: ")));
    }
}
