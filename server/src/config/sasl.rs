//! The settings for SASL: the JAAS file, and how clients log in.
//!
//! **Invariant**: the JAAS file is only named here, and read at the start ([`JaasFile::read`]). So a configuration can
//! be checked on another machine.
//!
//! **Not here**: the syntax of the file ([`corral_net::sasl`]), what users may do ([`super::access`]).

use super::effective::{EffectiveSettings, bad};
use super::{ConfigError, Origin, Setting, text};
use corral_net::sasl::{Jaas, NameRules};
use corral_net::tls::Password;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// The section for clients, if no other one is named.
const SERVER: &str = "Server";

/// The file that says how this process logs in, and who may log in here. Clients and members have sections of their
/// own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JaasFile {
    pub path: PathBuf,
    /// The setting that names it, for messages.
    pub setting: String,
    /// What `${name}` stands for in its values.
    pub properties: BTreeMap<String, String>,
}

impl JaasFile {
    /// Reads the file.
    pub fn read(&self) -> Result<Jaas, String> {
        let text = text::read(&self.path)
            .map_err(|why| format!("{}: {}: cannot be read: {why}", self.setting, self.path.display()))?;
        Jaas::parse(&self.path, &text, &|name| self.properties.get(name).cloned()).map_err(|error| error.to_string())
    }
}

#[derive(Clone, Debug)]
pub struct SaslConfig {
    /// The section of the JAAS file for clients.
    pub section: String,
    /// The server must not start without that section.
    pub is_needed: bool,
    /// The password of the user `super`, instead of that in the JAAS file.
    pub super_password: Password,
    /// How Kerberos principals become names.
    pub rules: Arc<NameRules>,
    /// A client whose login fails goes on without the identity.
    pub tolerates_failures: bool,
}

/// The JAAS file, without the properties that it may refer to.
pub(super) fn jaas(given: &EffectiveSettings) -> Option<JaasFile> {
    let Setting { key, value, origin } = given.get("sasl.jaasFile")?;
    let setting = if matches!(origin, Origin::Java(_)) { origin.to_string() } else { key.clone() };
    Some(JaasFile { path: value.into(), setting, properties: BTreeMap::new() })
}

/// How clients log in. `jaas` is the file with the users.
pub(super) fn sasl(given: &EffectiveSettings, jaas: Option<&JaasFile>) -> Result<SaslConfig, ConfigError> {
    let section = given.get("sasl.serverconfig");
    let required = given.enabled("sessionRequireClientSASLAuth");
    if let Some(setting) = required
        && jaas.is_none()
    {
        let wrong = "no client could log in, because there is no JAAS file with users".into();
        return Err(bad(setting, wrong, "true only with sasl.jaasFile"));
    }

    let rules = NameRules::parse(given.text("security.auth_to_local"));
    let mut rules = match (rules, given.get("security.auth_to_local")) {
        (Ok(rules), _) => rules,
        (Err(why), Some(setting)) => return Err(bad(setting, why, "DEFAULT, and RULE:[n:format](regex)s/from/to/g")),
        (Err(why), None) => unreachable!("the default is a rule: {why}"),
    };
    rules.removes_host = given.flag("kerberos.removeHostFromPrincipal");
    rules.removes_realm = given.flag("kerberos.removeRealmFromPrincipal");

    let super_password = given.get("SASLAuthenticationProvider.superPassword");
    Ok(SaslConfig {
        section: section.map_or(SERVER, |setting| &setting.value).to_owned(),
        is_needed: section.is_some() || required.is_some(),
        super_password: super_password.map_or(Password::None, |setting| Password::Text(setting.value.clone())),
        rules: Arc::new(rules),
        tolerates_failures: given.flag("allowSaslFailedClients"),
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::standalone;

    #[test]
    fn a_server_that_wants_logins_needs_users() {
        let error = standalone("sessionRequireClientSASLAuth=true").unwrap_err();
        let why =
            "no client could log in, because there is no JAAS file with users; allowed: true only with sasl.jaasFile";
        assert_eq!(error, format!("zoo.cfg:3: sessionRequireClientSASLAuth: {why}"));
        let (config, _) = standalone("sessionRequireClientSASLAuth=true\nsasl.jaasFile=/j").unwrap();
        assert!(config.sasl.is_needed);
        assert!(config.sasl.section == "Server");
        let (config, _) = standalone("sasl.serverconfig=Mine\nallowSaslFailedClients=true").unwrap();
        assert!(config.sasl.is_needed);
        assert!(config.sasl.section == "Mine");
        assert!(config.sasl.tolerates_failures);
    }

    #[test]
    fn names_of_principals_follow_the_settings() {
        let text = "sasl.jaasFile=/j\nsecurity.auth_to_local=RULE:[2:$1]\nkerberos.removeHostFromPrincipal=true";
        let (config, warnings) = standalone(text).unwrap();
        assert_eq!((config.sasl.rules.name("a/b@C", "D"), warnings), ("a@C".to_owned(), vec![]));
        let error = standalone("security.auth_to_local=RULE").unwrap_err();
        assert!(
            error.contains("security.auth_to_local: \"RULE\" does not begin with a rule; allowed: DEFAULT"),
            "{error}"
        );
    }
}
