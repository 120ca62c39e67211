//! The settings for access control and authentication: `skipACL`, `enableEagerACLCheck`,
//! `DigestAuthenticationProvider.*`, `X509AuthenticationProvider.superUser`, `superUser`, `letAnySaslUserDoX`,
//! `enforce.auth.*`, `sessionRequireClientSASLAuth`, `audit.enable`.
//!
//! **Not here**: the access checks ([`corral_machine::requests::acl`]), how clients log in ([`super::sasl`]).

use super::ConfigError;
use super::effective::{EffectiveSettings, bad};
use super::keys;
use corral_machine::options::{AccessOptions, DigestOptions, Hash, SaslOptions, Scheme};
use std::sync::Arc;

const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";
const SUPER_SUBJECT: &str = "X509AuthenticationProvider.superUser";

/// `is_member`: the server belongs to an ensemble. `has_jaas`: there may be users who log in with SASL.
pub(super) fn access(
    given: &EffectiveSettings,
    is_member: bool,
    has_jaas: bool,
    warnings: &mut Vec<String>,
) -> Result<AccessOptions, ConfigError> {
    // As with Apache, a standalone server has no leader that these checks could relieve.
    let checks_early = is_member && given.flag("enableEagerACLCheck");
    let skip = given.flag("skipACL");
    if skip {
        warnings.push("skipACL is yes: everybody who can connect may read and change everything".into());
    }

    let name = given.text("DigestAuthenticationProvider.digestAlg");
    let hash = Hash::ALL.into_iter().find(|known| known.name() == name).expect("the table lists the same names");
    let super_digest = given.get(SUPER_DIGEST).map(|setting| setting.value.clone());
    if super_digest.as_ref().is_some_and(|digest| !hash.is_valid_id(digest)) {
        warnings.push(format!("{SUPER_DIGEST}: not a valid digest; allowed: user:base64({name} of user:password)"));
    }
    let has_digest = given.flag("DigestAuthenticationProvider.enabled");
    let digest = has_digest.then_some(DigestOptions { hash, super_digest });

    // The start replaces the name: looking it up reads a file.
    let audited_by = given.flag("audit.enable").then(|| "unknown".into());
    let super_subject = given.get(SUPER_SUBJECT).map(|setting| Arc::from(setting.value.as_str()));

    // As with Apache, a member without logins of its own knows the scheme if it is told to. It may lead others.
    let has_provider = given.family("authProvider").any(|setting| setting.value == keys::SASL_PROVIDER);
    let sasl = (has_jaas || has_provider).then(|| SaslOptions {
        super_users: super_users(given),
        any_user: given.get("letAnySaslUserDoX").map(|setting| setting.value.clone()),
    });

    let enforced = enforced(given, has_digest, sasl.is_some())?;
    Ok(AccessOptions { skip, digest, super_subject, sasl, enforced, checks_early, audited_by })
}

/// The values of `superUser`, and of `superUser.1` and so on. Apache's guide has them with the prefix of system
/// properties.
fn super_users(given: &EffectiveSettings) -> Vec<String> {
    let settings = given.family("superUser").chain(given.family("zookeeper.superUser"));
    settings.filter(|setting| !setting.value.is_empty()).map(|setting| setting.value.clone()).collect()
}

/// The schemes of `enforce.auth.schemes`. Clients must authenticate with one of them. As with Apache, the
/// server does not start if the list is missing or contains an unknown or disabled scheme.
fn enforced(given: &EffectiveSettings, has_digest: bool, has_sasl: bool) -> Result<Vec<Scheme>, ConfigError> {
    // As with Apache, this wins.
    if given.flag("sessionRequireClientSASLAuth") {
        return Ok(vec![Scheme::Sasl]);
    }
    let Some(by) = given.enabled("enforce.auth.enabled") else {
        return Ok(Vec::new());
    };
    let Some(setting) = given.get("enforce.auth.schemes") else {
        return Err(bad(by, "enforce.auth.schemes is not set".into(), "true only with enforce.auth.schemes"));
    };

    let scheme = |name: &str| {
        let known = Scheme::from_name(name).filter(|scheme| match scheme {
            Scheme::Digest => has_digest,
            Scheme::Sasl => has_sasl,
            Scheme::Ip | Scheme::X509 => true,
        });
        let allowed = "ip, x509, digest if enabled, and sasl with sasl.jaasFile";
        known.ok_or_else(|| bad(setting, format!("unknown scheme {name:?}"), allowed))
    };
    setting.value.split(',').map(|name| scheme(name.trim())).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::standalone;
    use super::*;

    fn with(text: &str) -> Result<(AccessOptions, Vec<String>), String> {
        standalone(text).map(|(config, warnings)| (config.access, warnings))
    }

    #[test]
    fn access_control_has_apaches_defaults() {
        assert_eq!(with(""), Ok((AccessOptions::default(), vec![])));
        let (access, warnings) = with("skipACL=yes").unwrap();
        assert!(access.skip);
        assert!(warnings[0].starts_with("skipACL is yes: everybody"));
        assert_eq!(with("DigestAuthenticationProvider.enabled=false").unwrap().0.digest, None);
        let text = format!("{SUPER_DIGEST}=super:lK75jTNcA+U9vtVEw5vB51mj/w4=");
        let digest = DigestOptions { hash: Hash::Sha1, super_digest: Some(text[SUPER_DIGEST.len() + 1..].to_owned()) };
        assert_eq!(with(&text), Ok((AccessOptions { digest: Some(digest), ..AccessOptions::default() }, vec![])));
        let (access, _) = with(&format!("{SUPER_SUBJECT}=CN=root,O=Lab")).unwrap();
        assert_eq!(access.super_subject.as_deref(), Some("CN=root,O=Lab"));
        let (access, warnings) = with(&format!("{text}\nDigestAuthenticationProvider.digestAlg=SHA-256")).unwrap();
        assert_eq!(access.digest.map(|digest| digest.hash), Some(Hash::Sha256));
        let warning = "not a valid digest; allowed: user:base64(SHA-256 of user:password)";
        assert_eq!(warnings, [format!("{SUPER_DIGEST}: {warning}")]);
    }

    #[test]
    fn an_enforced_scheme_must_be_enabled() {
        let on = |text: &str| with(&format!("enforce.auth.enabled=true\n{text}")).map(|(access, _)| access.enforced);
        assert_eq!(on("enforce.auth.schemes=digest"), Ok(vec![Scheme::Digest]));
        assert_eq!(on("enforce.auth.schemes=ip, digest"), Ok(vec![Scheme::Ip, Scheme::Digest]));
        assert_eq!(on("enforce.auth.schemes=x509"), Ok(vec![Scheme::X509]));
        assert_eq!(on("enforce.auth.schemes=digest,sasl\nsasl.jaasFile=/j"), Ok(vec![Scheme::Digest, Scheme::Sasl]));
        let only_sasl = with("sasl.jaasFile=/j\nsessionRequireClientSASLAuth=true").unwrap().0.enforced;
        assert_eq!(only_sasl, [Scheme::Sasl]);
        assert_eq!(with("enforce.auth.schemes=digest").unwrap().0.enforced, []);
        let error = "zoo.cfg:3: enforce.auth.enabled: enforce.auth.schemes is not set; allowed: true only with \
                     enforce.auth.schemes";
        assert_eq!(on(""), Err(error.to_owned()));
        for (text, missing) in [
            ("enforce.auth.schemes=digest,sasl", "sasl"),
            ("enforce.auth.schemes=", ""),
            ("enforce.auth.schemes=digest\nDigestAuthenticationProvider.enabled=false", "digest"),
        ] {
            let why = format!(
                "unknown scheme {missing:?}; allowed: ip, x509, digest if enabled, and sasl with sasl.jaasFile"
            );
            assert_eq!(on(text), Err(format!("zoo.cfg:4: enforce.auth.schemes: {why}")));
        }
    }

    #[test]
    fn sasl_users_exist_with_a_file_or_a_provider() {
        let sasl = |text: &str| with(text).unwrap().0.sasl;
        let options = sasl("sasl.jaasFile=/j\nsuperUser=a\nsuperUser.1=b\nzookeeper.superUser=c\nletAnySaslUserDoX=x");
        let super_users = ["a", "b", "c"].map(str::to_owned).to_vec();
        assert_eq!(options, Some(SaslOptions { super_users, any_user: Some("x".into()) }));
        let provider = format!("authProvider.1={}", keys::SASL_PROVIDER);
        assert_eq!((sasl(""), sasl(&provider)), (None, Some(SaslOptions::default())));
    }

    #[test]
    fn the_table_lists_the_same_hashes() {
        let allowed = keys::find("DigestAuthenticationProvider.digestAlg").unwrap().kind.to_string();
        assert_eq!(allowed, Hash::ALL.map(Hash::name).join(", "));
    }
}
