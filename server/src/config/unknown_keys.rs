//! Decides which unknown keys of a configuration file are dropped with a warning, and which stop the server.
//!
//! ZooKeeper ignores every unknown key, so files that it has run with may have some. A key that resembles no known one
//! is dropped. A likely typo is an error, except in a container, where changing the image must be enough.
//!
//! **Invariants**: a dropped key is named in a warning. A key that looks like a security setting is never dropped, and
//! neither is one on the command line.
//!
//! **Not here**: the error for the keys that remain ([`super::effective`]).

use super::security::is_security_key;
use super::{Environment, Setting, keys};
use corral_table::printable;

/// The variable that names the image whose conventions apply. The container's entry point sets it.
pub(crate) const IMAGE_VARIABLE: &str = "CORRAL_IMAGE";
/// Parts of a key, in lower case, that suggest a security setting.
const SECURITY_WORDS: &str = "ssl tls auth acl secur sasl jaas kerberos passw cert super audit whitelist allowlist";
const SECRETS_KEY: &str = "sessionPassword.secrets";

/// Removes the unknown keys that need not stop the server. Returns a warning for each.
pub(super) fn drop_harmless(settings: &mut Vec<Setting>, environment: &Environment) -> Vec<String> {
    let mut warnings = Vec::new();
    for mut setting in std::mem::take(settings) {
        if settings.last().is_some_and(|previous| continues_secrets(previous, &setting)) {
            setting.key = format!("{SECRETS_KEY}, continued on another line");
        }

        match warning_if_harmless(&setting, environment) {
            Some(warning) => warnings.push(warning),
            None => settings.push(setting),
        }
    }
    warnings
}

/// Returns true if the key of `setting` is probably a secret, which no message may quote.
fn continues_secrets(previous: &Setting, Setting { key, .. }: &Setting) -> bool {
    let is_entry = key.starts_with("public") || (key.len() >= 32 && !key.contains('.'));
    is_entry && previous.key.starts_with(SECRETS_KEY) && keys::find(key).is_none()
}

fn warning_if_harmless(setting: &Setting, environment: &Environment) -> Option<String> {
    let Setting { key, origin, .. } = setting;
    if !setting.is_from_file() || keys::find(key).is_some() || looks_like_security(key) {
        return None;
    }

    let advice = match keys::nearest(key) {
        None => "remove it".to_owned(),
        Some(nearest) if environment.contains_key(IMAGE_VARIABLE) && !is_security_key(nearest) => {
            format!("THIS LOOKS LIKE A TYPO: did you mean {nearest}?")
        }
        Some(_) => return None,
    };
    Some(format!("{origin}: {}: unknown key, ignored as in ZooKeeper; {advice}", printable(key)))
}

/// Returns true if the name of a key or a variable suggests a security setting.
pub(crate) fn looks_like_security(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let names_session_secret = key.contains("session") && key.contains("secret");
    names_session_secret || SECURITY_WORDS.split(' ').any(|word| key.contains(word))
}

#[cfg(test)]
mod tests {
    use super::super::{Defaults, check_in, load_in};
    use super::*;

    /// The warnings of a start with this line, or its error.
    fn start(line: &str, is_in_container: bool) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zoo.cfg");
        let defaults = Defaults { cores: 1 };
        std::fs::write(&path, format!("dataDir=/d\nclientPort=2181\n{line}\n")).unwrap();
        let environment = is_in_container.then(|| (IMAGE_VARIABLE.to_owned(), "bitnami".to_owned()));
        let environment = environment.into_iter().collect();
        let loaded = load_in(&environment, Some(&path), &[], &defaults);
        let loaded = loaded.map(|(_, warnings)| warnings.join("\n")).map_err(|error| error.to_string());
        let (errors, warnings) = check_in(&environment, Some(&path), &[], &defaults);
        assert_eq!(loaded, errors.first().map_or(Ok(warnings.join("\n")), |error| Err(error.to_string())));
        loaded
    }

    #[test]
    fn keys_that_images_write_do_not_stop_the_server() {
        assert_eq!(start("serverCnxnSocket=a.B\ntraceFile=/t\nclient.secure=false", false).unwrap(), "");
        let stray = start("LISTEN.PORT=2181", false).unwrap();
        assert!(stray.ends_with("zoo.cfg:3: LISTEN.PORT: unknown key, ignored as in ZooKeeper; remove it"), "{stray}");
        let without_tls = start("client.secure=true", false).unwrap();
        assert!(without_tls.ends_with("set secureClientPort"), "{without_tls}");
    }

    #[test]
    fn a_typo_is_an_error_except_in_a_container() {
        assert!(start("TICKTIME=1", false).unwrap_err().ends_with("did you mean tickTime?"));
        assert!(start("TICKTIME=1", true).unwrap().ends_with("TYPO: did you mean tickTime?"));
    }

    #[test]
    fn a_secret_on_a_line_of_its_own_is_an_error_that_does_not_quote_it() {
        for rest in ["", "==", ", public", " # old"].map(|end| "0ddba11".repeat(5) + end) {
            let error = start(&format!("{SECRETS_KEY}=public\n{rest}"), true).unwrap_err();
            assert!(error.contains("continued on another line"), "{error}");
            assert!(!error.contains("0ddba11"), "{error}");
        }
    }

    #[test]
    fn a_misspelt_security_setting_is_always_an_error() {
        for line in
            ["SSL.QUORUM=true", "requireTls=true", "portUnifcation=true", "SKIPACL=no", "my.auth=1", "sessionSecret=a"]
        {
            assert!(start(line, true).unwrap_err().contains("unknown key"), "{line}");
        }
    }
}
