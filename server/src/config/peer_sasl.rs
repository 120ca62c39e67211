//! The settings for SASL between members: `quorum.auth.*`.
//!
//! **Invariant**: a member that requires its peers to authenticate also authenticates to them.
//!
//! **Not here**: the JAAS file, the Kerberos library and keytabs ([`corral_net::sasl`]).

use super::effective::{EffectiveSettings, bad};
use super::{ConfigError, JaasFile, Members};

/// How members prove to each other who they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSaslConfig {
    /// This member proves it when it connects.
    pub dials: bool,
    /// Others must prove it when they connect. Otherwise they may.
    pub is_required: bool,
    /// The sections of the JAAS file for those who connect, and for those who accept.
    pub sections: [String; 2],
    /// With Kerberos, the name of the accepting side. `_HOST` stands for its host.
    pub service_principal: String,
    /// Kerberos names have the canonical DNS names of the hosts, not those in the server lines.
    pub canonicalizes_hosts: bool,
}

pub(super) fn peer_sasl(
    given: &EffectiveSettings,
    members: Option<&Members>,
    jaas: Option<&JaasFile>,
) -> Result<Option<PeerSaslConfig>, ConfigError> {
    let needs = |key: &str, other: &str| match given.get(key) {
        Some(setting) if given.flag(key) && !given.flag(other) => {
            Err(bad(setting, format!("{other} is not true"), &format!("true only with {other}=true")))
        }
        _ => Ok(given.flag(key)),
    };
    let dials = needs("quorum.auth.learnerRequireSasl", "quorum.auth.enableSasl")?;
    needs("quorum.auth.serverRequireSasl", "quorum.auth.enableSasl")?;
    let is_required = needs("quorum.auth.serverRequireSasl", "quorum.auth.learnerRequireSasl")?;

    let Some(enabled) = given.enabled("quorum.auth.enableSasl") else {
        return Ok(None);
    };
    if members.is_none() {
        return Ok(None);
    }
    if jaas.is_none() {
        let allowed = "true only with sasl.jaasFile, the file with the quorum login sections";
        return Err(bad(enabled, "there is no JAAS file".into(), allowed));
    }

    let section = |key: &str| given.text(key).to_owned();
    Ok(Some(PeerSaslConfig {
        dials,
        is_required,
        sections: [section("quorum.auth.learner.saslLoginContext"), section("quorum.auth.server.saslLoginContext")],
        service_principal: given.text("quorum.auth.kerberos.servicePrincipal").to_owned(),
        canonicalizes_hosts: given.flag("kerberos.canonicalizeHostNames"),
    }))
}

#[cfg(test)]
mod tests {
    use super::super::tests::member;
    use super::*;

    fn with(text: &str) -> Result<Option<PeerSaslConfig>, String> {
        let text = format!("clientPort=1\nserver.1=zk1:1:2\nserver.2=zk2:1:2\nsasl.jaasFile=/j\n{text}");
        member("1", &text).map(|(config, _)| config.peer_sasl)
    }

    #[test]
    fn members_change_to_sasl_in_steps() {
        let mut text = String::new();
        assert_eq!(with(&text), Ok(None));
        for (key, expected) in
            [("enableSasl", (false, false)), ("learnerRequireSasl", (true, false)), ("serverRequireSasl", (true, true))]
        {
            text += &format!("quorum.auth.{key}=true\n");
            let sasl = with(&text).unwrap().unwrap();
            assert_eq!((sasl.dials, sasl.is_required), expected, "{text}");
            assert_eq!(sasl.sections, ["QuorumLearner", "QuorumServer"]);
            assert_eq!(sasl.service_principal, "zkquorum/localhost");
        }
    }

    #[test]
    fn a_step_that_was_left_out_is_an_error() {
        let error = with("quorum.auth.learnerRequireSasl=true").unwrap_err();
        let expected = "quorum.auth.learnerRequireSasl: quorum.auth.enableSasl is not true; \
            allowed: true only with quorum.auth.enableSasl=true";
        assert!(error.ends_with(expected), "{error}");
        let error = with("quorum.auth.enableSasl=true\nquorum.auth.serverRequireSasl=true").unwrap_err();
        assert!(error.contains("quorum.auth.learnerRequireSasl is not true"), "{error}");
    }
}
