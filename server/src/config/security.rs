//! The security settings as a whole: which keys they are, and which of them have no effect in their combination.
//!
//! **Invariants**: a security setting that provides no protection gets a warning that says how to make it effective. A
//! setting that would protect a port in ZooKeeper, and is not supported here, keeps that port closed.
//!
//! **Not here**: checks that need the stores or the JAAS file ([`crate::process`]).

use super::effective::EffectiveSettings;
use super::{Config, Https, Setting, keys};
use corral_machine::options::Scheme;
use corral_net::tls::ClientAuth;
use corral_table::printable;

/// How the keys begin that decide who may connect, who is who, and who may do what.
const KEYS: &str = "ssl sasl. secureClientPort client.portUnification portUnification quorum.auth. kerberos. security. enforce.auth. \
    sessionRequireClientSASLAuth allowSaslFailedClients requireClientAuthScheme letAnySaslUserDoX superUser zookeeper.superUser \
    authProvider DigestAuthenticationProvider. SASLAuthenticationProvider. X509AuthenticationProvider. IPAuthenticationProvider. \
    skipACL admin.forceHttps admin.portUnification admin.needClientAuth admin.snapshot.enabled admin.trustOpenAcl \
    audit. fips-mode sessionPassword.";
/// The audit loggers that come with ZooKeeper. They write what this server writes.
const AUDIT_LOGGERS: &str = "org.apache.zookeeper.audit.";

pub(super) fn is_security_key(key: &str) -> bool {
    KEYS.split(' ').any(|start| key.starts_with(start))
}

impl Config {
    /// The security settings that are in effect, each key once. Those that are not listed have their defaults.
    pub fn security_settings(&self) -> Vec<&Setting> {
        let mut effective = Vec::new();
        for (index, setting) in self.settings.iter().enumerate() {
            let is_last = self.settings[index + 1..].iter().all(|later| later.key != setting.key);
            if is_last && is_security_key(&setting.key) {
                effective.push(setting);
            }
        }
        effective
    }

    /// Returns true if no client can connect without a trusted certificate.
    pub(crate) fn needs_client_certificate(&self) -> bool {
        self.client_port.is_none() && self.tls.as_ref().is_some_and(|tls| tls.options.client_auth == ClientAuth::Need)
    }

    /// Returns true if clients must log in or show a certificate.
    pub(crate) fn authenticates_clients(&self) -> bool {
        !self.access.enforced.is_empty() || self.needs_client_certificate()
    }

    /// The value of a boolean key, or its default.
    pub(crate) fn is_on(&self, key: &str) -> bool {
        EffectiveSettings::new(self.settings.clone()).flag(key)
    }
}

/// The setting that asks for metrics over TLS, which is not supported, unless a plaintext port is requested too.
pub(super) fn metrics_tls_only(given: &EffectiveSettings) -> Option<&Setting> {
    if given.text("metricsProvider.className") != keys::PROMETHEUS || given.get("metricsProvider.httpPort").is_some() {
        return None;
    }

    // Any key of this family is accepted, so a misspelled one is not reported as a typo.
    given.family("metricsProvider.").find(|Setting { key, value, .. }| {
        let key = key.to_ascii_lowercase();
        (key.starts_with("metricsprovider.https") && value != "-1") || key.starts_with("metricsprovider.ssl.")
    })
}

/// One warning for each setting without effect.
pub(super) fn without_effect(given: &EffectiveSettings, config: &Config) -> Vec<String> {
    let Config { access, tls, peer_tls, http, jaas, .. } = config;
    let is_on = |key: &str| given.get(key).is_some_and(|setting| setting.value.eq_ignore_ascii_case("true"));
    let requests_client_certs = tls.as_ref().is_some_and(|tls| tls.options.client_auth != ClientAuth::None);
    let requests_admin_certs = http.admin.is_some() && http.https != Https::Off && is_on("admin.needClientAuth");
    let of_members = peer_tls.as_ref().filter(|tls| tls.members.is_some()).map(|tls| &tls.options);
    let needs_login = is_on("sessionRequireClientSASLAuth");
    let enforces = |scheme| access.enforced.contains(&scheme);
    let has_own_logger = given.get("audit.impl.class").is_some_and(|class| !class.value.starts_with(AUDIT_LOGGERS));

    #[rustfmt::skip] // One rule in each row: the keys, when they are without effect, and why.
    let rules = [
        ("admin.needClientAuth", http.admin.is_some() && http.https == Https::Off,
            "has no effect without HTTPS; set admin.forceHttps=true"),
        ("admin.needClientAuth", http.admin.is_some() && http.https == Https::Also,
            "has no effect on plain HTTP, which is served too; set admin.forceHttps=true"),
        ("enforce.auth.schemes", !is_on("enforce.auth.enabled") && !needs_login,
            "has no effect; set enforce.auth.enabled=true"),
        ("enforce.auth.schemes", needs_login && given.text("enforce.auth.schemes") != "sasl",
            "has no effect, because sessionRequireClientSASLAuth=true overrides it; remove one of the two"),
        ("enforce.auth.schemes", enforces(Scheme::Ip),
            "rejects no client, because every client has an ip identity; remove ip"),
        ("enforce.auth.schemes", enforces(Scheme::X509) && !requests_client_certs,
            "lists x509, but no client is asked for a certificate; set secureClientPort and ssl.clientAuth=need"),
        ("enforce.auth.schemes", enforces(Scheme::Sasl) && jaas.is_none(), "lists sasl, but nobody can log in; set sasl.jaasFile"),
        ("requireClientAuthScheme", !needs_login && access.enforced != [Scheme::Sasl],
            "has no effect, as in ZooKeeper; set sessionRequireClientSASLAuth=true to require logins"),
        ("allowSaslFailedClients", enforces(Scheme::Sasl), "has no effect while logins are required; remove it"),
        ("client.secure", tls.is_none(), "is a client's setting, and does not enable TLS on a server; set secureClientPort"),
        ("sessionPassword.secrets", given.get("sessionPassword.secretsPath").is_some(),
            "has no effect, because sessionPassword.secretsPath overrides it; remove one of the two"),
        ("fips-mode", true, "has no effect: this server is not FIPS validated, and accepts DIGEST-MD5 logins; remove it"),
        ("audit.impl.class", has_own_logger,
            "has no effect: Java classes are not loaded; with audit.enable=true, the audit trail is in the server's log"),
        ("ssl.crl ssl.crl.location ssl.trustStore.location ssl.server.trustStore.location", tls.is_some() && !requests_client_certs,
            "has no effect, because clients are not asked for certificates; set a trust store and ssl.clientAuth=need"),
        ("X509AuthenticationProvider.superUser", !requests_client_certs && !requests_admin_certs,
            "has no effect, because nobody is asked for a certificate; set secureClientPort and ssl.clientAuth=need"),
        ("DigestAuthenticationProvider.superDigest", access.digest.is_none(),
            "has no effect; set DigestAuthenticationProvider.enabled=true"),
        ("superUser superUser.1 zookeeper.superUser letAnySaslUserDoX", access.sasl.is_none(),
            "has no effect without logins; set sasl.jaasFile"),
        ("allowSaslFailedClients SASLAuthenticationProvider.superPassword sasl.serverconfig security.auth_to_local", jaas.is_none(),
            "has no effect without logins; set sasl.jaasFile"),
        ("zookeeper.superUser", true, "makes a superuser here, although ZooKeeper ignores it in zoo.cfg; write superUser, or remove it"),
        ("ssl.quorum.clientHostnameVerification",
            of_members.is_some_and(|options| !options.checks_name || options.client_auth == ClientAuth::None),
            "has no effect; it needs ssl.quorum.hostnameVerification=true and ssl.quorum.clientAuth=need"),
        ("ssl.quorum.clientAuth", peer_tls.is_some() && of_members.is_none() && !requests_admin_certs && config.members.is_some(),
            "has no effect; set sslQuorum=true for members, or admin.needClientAuth=true for operators"),
        ("ssl.quorum.crl ssl.quorum.crl.location", peer_tls.is_some() && of_members.is_none() && !requests_admin_certs,
            "has no effect, because nobody is asked for a certificate; set sslQuorum=true or admin.needClientAuth=true"),
        ("quorum.auth.kerberos.servicePrincipal quorum.auth.learner.saslLoginContext quorum.auth.server.saslLoginContext",
            config.members.is_some() && config.peer_sasl.is_none(), "has no effect; set quorum.auth.enableSasl=true"),
        ("secureClientPort", given.get("clientPort").is_none() && config.members.is_none() && config.client_port == Some(2181),
            "does not close the plain port 2181, which is the default without a configuration file; use a file without clientPort"),
    ];

    let mut warnings = Vec::new();
    for (keys, _, why) in rules.into_iter().filter(|(_, applies, _)| *applies) {
        for Setting { key, value, origin } in keys.split(' ').filter_map(|key| given.get(key)) {
            if !value.is_empty() && !value.eq_ignore_ascii_case("false") {
                warnings.push(format!("{origin}: {key} {why}"));
            }
        }
    }

    if let Some(Setting { key, origin, .. }) = metrics_tls_only(given) {
        warnings.push(format!(
            "{origin}: {} is not supported, so the metrics port stays closed; scrape /metrics of the admin server with \
             admin.forceHttps=true, or set metricsProvider.httpPort to serve metrics without TLS",
            printable(key)
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::super::tests::from_arguments;

    fn warnings(settings: &str) -> Vec<String> {
        let settings = format!("clientPort=1 {settings}").replace("TLS", "secureClientPort=2 ssl.keyStore.location=/k");
        let settings = settings.replace("STORES", "ssl.quorum.keyStore.location=/k ssl.quorum.trustStore.location=/t");
        from_arguments(settings.split(' ')).unwrap().1
    }

    /// The first key of each row is the one without effect.
    #[test]
    fn a_guard_without_effect_is_named() {
        for settings in [
            "admin.needClientAuth=true",
            "admin.needClientAuth=true admin.portUnification=true STORES",
            "enforce.auth.schemes=sasl sasl.jaasFile=/j",
            "enforce.auth.schemes=digest sasl.jaasFile=/j sessionRequireClientSASLAuth=true",
            "enforce.auth.schemes=ip,digest enforce.auth.enabled=true",
            "enforce.auth.schemes=x509 enforce.auth.enabled=true",
            "requireClientAuthScheme=sasl",
            "allowSaslFailedClients=true sasl.jaasFile=/j sessionRequireClientSASLAuth=true",
            "fips-mode=true",
            "sessionPassword.secrets=public sessionPassword.secretsPath=/s",
            "audit.impl.class=com.example.Audit",
            "ssl.crl.location=/missing ssl.clientAuth=none TLS",
            "ssl.trustStore.location=/t ssl.clientAuth=none TLS",
            "X509AuthenticationProvider.superUser=CN=root",
            "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4= DigestAuthenticationProvider.enabled=false",
            "superUser=ann",
            "sasl.serverconfig=Mine",
            "zookeeper.superUser=ann sasl.jaasFile=/j",
            "ssl.quorum.crl.location=/c admin.forceHttps=true STORES",
        ] {
            let key = settings.split('=').next().unwrap();
            let reported = warnings(settings);
            assert!(
                matches!(&reported[..], [only] if only.starts_with(&format!("-o: {key} "))),
                "{settings}: {reported:?}"
            );
        }
        let settings = ["secureClientPort=2", "ssl.keyStore.location=/k", "ssl.clientAuth=none"];
        let (_, reported) = from_arguments(settings).unwrap();
        assert!(reported[0].contains("does not close the plain port 2181"), "{reported:?}");
    }

    #[test]
    fn unsupported_tls_for_metrics_keeps_the_plaintext_port_closed() {
        for (settings, expected) in [
            ("httpsPort=7443", None),
            ("httpsport=7443", None),
            ("https.port=7443", None),
            ("ssl.keyStore.location=/k", None),
            ("httpsPort=7443 httpPort=7001", Some(7001)),
            ("httpsPort=-1", Some(7000)),
        ] {
            let settings = format!("className={} {settings}", super::keys::PROMETHEUS);
            let arguments = settings.split(' ').map(|setting| format!("metricsProvider.{setting}"));
            let (config, warnings) = from_arguments(arguments).unwrap();

            assert_eq!(config.http.metrics.map(|(_, port)| port), expected, "{settings:?}");
            let is_reported = warnings.iter().any(|warning| warning.contains("the metrics port stays closed"));
            assert_eq!(is_reported, expected.is_none(), "{warnings:?}");
        }
    }

    #[test]
    fn guards_that_work_and_those_that_are_off_get_no_warning() {
        for settings in [
            "admin.needClientAuth=true admin.forceHttps=true X509AuthenticationProvider.superUser=CN=root STORES",
            "admin.needClientAuth=false fips-mode=false audit.impl.class=org.apache.zookeeper.audit.Slf4jAuditLogger",
            "requireClientAuthScheme=sasl sessionRequireClientSASLAuth=true sasl.jaasFile=/j superUser=ann",
            "enforce.auth.schemes=x509 enforce.auth.enabled=true ssl.trustStore.location=/t ssl.crl.location=/c TLS",
        ] {
            assert_eq!(warnings(settings), [""; 0], "{settings}");
        }
    }
}
