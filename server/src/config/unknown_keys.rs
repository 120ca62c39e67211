//! Decides which unknown keys of a configuration file are dropped with a warning, and which stop the server.
//!
//! ZooKeeper ignores every unknown key, so files that it has run with may have some. A key that resembles no known one
//! is dropped. A likely typo is an error, except in a container, where changing the image must be enough, and except
//! where the key that it resembles has that value anyway.
//!
//! **Invariants**: a dropped key is named in a warning. A key that looks like a security setting is dropped only if
//! correcting its name would change nothing. A key on the command line is never dropped.
//!
//! **Not here**: the error for the keys that remain ([`super::effective`]).

use super::effective::EffectiveSettings;
use super::file::Origin;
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

/// Removes the misnamed keys whose value is the effective one of the key that was meant. `settings` are those of all
/// sources. Returns a warning for each.
pub(super) fn drop_redundant(settings: &mut Vec<Setting>) -> Vec<String> {
    let effective = EffectiveSettings::new(settings.clone());
    let mut warnings = Vec::new();
    for setting in std::mem::take(settings) {
        match warning_if_redundant(&setting, &effective) {
            Some(warning) => warnings.push(warning),
            None => settings.push(setting),
        }
    }
    warnings
}

fn warning_if_redundant(Setting { key, value, origin }: &Setting, effective: &EffectiveSettings) -> Option<String> {
    // A line without a value may be the rest of a secret.
    if *origin == Origin::CommandLine || value.is_empty() || keys::find(key).is_some() {
        return None;
    }

    let meant = keys::nearest(key).filter(|meant| effective.has_value(meant, value))?;

    // `admin.enableSsl` resembles `admin.enableServer`, but asks for a protection that it does not give.
    if looks_like_security(key) && !keys::says_no_more_than(key, meant) {
        return None;
    }

    let key = printable(key);
    Some(format!("{origin}: {key}: unknown key, ignored as in ZooKeeper; {meant} has this value anyway, so remove it"))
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
    use super::super::{Defaults, check, load_in};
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
        let (errors, warnings) = check(&environment, Some(&path), &[], &defaults);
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
    fn a_misnamed_key_with_the_effective_value_gets_a_warning() {
        for (lines, meant) in [
            ("quorum.auth.learner.loginContext=QuorumLearner", "quorum.auth.learner.saslLoginContext"),
            ("quorum.auth.server.loginContext=QuorumServer", "quorum.auth.server.saslLoginContext"),
            (
                "quorum.auth.server.loginContext=Peers\nquorum.auth.server.saslLoginContext=Peers",
                "quorum.auth.server.saslLoginContext",
            ),
            ("portUnifcation=FALSE", "portUnification"),
            ("TICKTIME=0xbb8", "tickTime"),
        ] {
            let warnings = start(lines, false).unwrap();
            assert!(warnings.contains(&format!("ignored as in ZooKeeper; {meant} has this value")), "{warnings}");
        }
    }

    #[test]
    fn a_misnamed_key_with_another_value_or_another_meaning_is_an_error() {
        for lines in [
            "quorum.auth.learner.loginContext=Peers",
            "quorum.auth.learner.loginContext=quorumlearner",
            "quorum.auth.server.loginContext=QuorumServer\nquorum.auth.server.saslLoginContext=Peers",
            "secureClientport=(none)",
            "admin.enableSsl=true",
            "quorum.auth.enableSsl=false",
        ] {
            assert!(start(lines, true).unwrap_err().contains("unknown key; did you mean"), "{lines}");
        }
    }

    #[test]
    fn java_flags_count_for_the_effective_value_and_may_be_misnamed_themselves() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zoo.cfg");
        let load = |line: &str, flag: &str| {
            std::fs::write(&path, format!("dataDir=/d\nclientPort=2181\n{line}\n")).unwrap();
            let environment = [("SERVER_JVMFLAGS".to_owned(), format!("-Dzookeeper.{flag}"))].into();
            load_in(&environment, Some(&path), &[], &Defaults { cores: 1 })
        };

        assert!(load("skipAcl=yes", "skipACL=yes").is_ok());
        assert!(load("skipAcl=no", "skipACL=yes").is_err());
        assert!(load("", "skipAcl=no").is_ok());
        assert!(load("skipACL=yes", "skipAcl=no").is_err());
    }

    #[test]
    fn a_misspelt_security_setting_is_an_error_even_in_a_container() {
        for line in
            ["SSL.QUORUM=true", "requireTls=true", "portUnifcation=true", "SKIPACL=yes", "my.auth=1", "sessionSecret=a"]
        {
            assert!(start(line, true).unwrap_err().contains("unknown key"), "{line}");
        }
    }
}
