//! The settings for TLS between members (`sslQuorum`, `portUnification`), for HTTPS (`admin.*`), and for both
//! (`ssl.quorum.*`).
//!
//! **Invariant**: without a connection that may use TLS there is no [`PeerTlsConfig`]; with one there are both stores.
//!
//! **Not here**: reading the stores ([`corral_net::tls`]), TLS for clients (`tls`).

use super::effective::{EffectiveSettings, bad};
use super::tls::{client_auth, offer, revoked, store};
use super::{ConfigError, Members};
use corral_net::tls::{ClientAuth, Hosts, MemberHosts, PeerOptions};
use corral_zab::server_spec::is_loopback;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct PeerTlsConfig {
    pub options: PeerOptions,
    /// How members use it. `None`: only the admin server does.
    pub members: Option<MemberTls>,
}

/// How members use TLS with each other. A member that uses it in any way accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberTls {
    /// Use it to connect to others.
    pub dials: bool,
    /// Accept others without it, too.
    pub takes_plain: bool,
    /// How long the first bytes of a connection may take. They tell whether it uses TLS.
    pub detection: Duration,
}

/// Which protocols the admin server speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Https {
    /// HTTP.
    Off,
    /// HTTP and HTTPS on the same port.
    Also,
    /// HTTPS.
    Only,
}

/// `hosts` are those of the members.
pub(super) fn peer_tls(
    given: &EffectiveSettings,
    members: Option<&Members>,
    hosts: &Arc<Hosts>,
    warnings: &mut Vec<String>,
) -> Result<Option<PeerTlsConfig>, ConfigError> {
    let of_members = given.enabled("sslQuorum").or(given.enabled("portUnification"));
    let of_operators = given.enabled("admin.forceHttps").or(given.enabled("admin.portUnification"));
    let used_by_members = members.and(of_members);
    let used_by_operators = if given.flag("admin.enableServer") { of_operators } else { None };

    let Some(reason) = used_by_members.or(used_by_operators) else {
        let idle: Vec<&str> = given.family("ssl.quorum.").map(|setting| &*setting.key).collect();
        if !idle.is_empty() && of_members.or(of_operators).is_none() {
            let idle = idle.join(", ");
            warnings.push(format!("ignored, because neither sslQuorum nor portUnification is true: {idle}"));
        }
        return Ok(None);
    };

    let file = |location: &'static str, what: &str| {
        let wrong = "there is no key store or no trust store for it";
        store(given, location).ok_or_else(|| bad(reason, wrong.into(), &format!("only with {location}, {what}")))
    };
    let key_store = file("ssl.quorum.keyStore.location", "the file with this server's key and certificate")?;
    let trust_store =
        file("ssl.quorum.trustStore.location", "the file with the certificates of the other members or of their CA")?;

    let checks_name = given.flag("ssl.quorum.hostnameVerification");
    let checks_callers = checks_name && given.flag("ssl.quorum.clientHostnameVerification");
    let needs_operators = given.flag("admin.needClientAuth");
    Ok(Some(PeerTlsConfig {
        options: PeerOptions {
            key_store,
            trust_store,
            client_key_store: store(given, "ssl.quorum.client.keyStore.location"),
            server_trust_store: store(given, "ssl.quorum.server.trustStore.location"),
            revoked: revoked(given, "ssl.quorum.")?,
            offer: offer(given, "ssl.quorum.", warnings)?,
            checks_name,
            client_auth: client_auth(given, "ssl.quorum."),
            hosts: checks_callers.then(|| hosts.clone()),
            operator_auth: if needs_operators { ClientAuth::Need } else { ClientAuth::None },
            member: used_by_members.and(members).map(member_hosts),
        },
        members: used_by_members.is_some().then(|| MemberTls {
            dials: given.flag("sslQuorum"),
            takes_plain: given.flag("portUnification"),
            detection: given.millis("ssl.quorum.handshakeDetectionTimeoutMillis"),
        }),
    }))
}

/// In containers and behind a NAT, a member's own server line often has the address on which it listens, and the others
/// dial something else.
fn member_hosts(members: &Members) -> MemberHosts {
    let others: Vec<String> =
        members.all.iter().filter(|(id, _)| **id != members.me).map(|(_, member)| member.host.clone()).collect();
    let own = &members.own_address().host;

    let are_names = others.iter().all(|other| other.parse::<IpAddr>().is_err());
    let is_only_local = own.parse().is_ok_and(|address: IpAddr| address.is_unspecified() || are_names)
        || is_loopback(own) && !others.iter().all(|other| is_loopback(other));
    MemberHosts { own: (!is_only_local).then(|| own.clone()), others }
}

pub(super) fn https(given: &EffectiveSettings) -> Https {
    if given.flag("admin.forceHttps") {
        Https::Only
    } else if given.flag("admin.portUnification") {
        Https::Also
    } else {
        Https::Off
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Resolved, member};
    use super::*;
    use corral_net::tls::Password;

    const STORES: &str = "ssl.quorum.keyStore.location=/k.p12\nssl.quorum.trustStore.location=/t.jks\n";
    const MEMBERS: &str = "server.1=zk1:1:2\nserver.2=zk2:1:2\nserver.3=10.0.0.3:1:2\n";

    fn with(text: &str) -> Resolved {
        member("1", &format!("clientPort=1\n{text}"))
    }

    /// The part for TLS between servers, without warnings.
    #[track_caller]
    fn ok(text: &str) -> Option<PeerTlsConfig> {
        let (config, warnings) = with(text).unwrap();
        assert_eq!(warnings, [""; 0]);
        config.peer_tls
    }

    #[test]
    fn members_change_to_tls_in_steps() {
        for (settings, expected) in [
            ("", None),
            ("portUnification=true", Some((false, true))),
            ("sslQuorum=true\nportUnification=true", Some((true, true))),
            ("sslQuorum=true", Some((true, false))),
        ] {
            let stores = if expected.is_some() { STORES } else { "" };
            let mode = ok(&format!("{MEMBERS}{stores}{settings}")).map(|tls| tls.members.unwrap());
            assert_eq!(mode.map(|mode| (mode.dials, mode.takes_plain)), expected, "{settings}");
            assert!(mode.is_none_or(|mode| mode.detection == Duration::from_secs(5)));
        }
    }

    #[test]
    fn an_ordinary_file_of_a_java_member_is_taken() {
        let text = "sslQuorum=true\nssl.quorum.keyStore.password=secret\nssl.quorum.keyStore.type=PKCS12\n\
            ssl.quorum.trustStore.passwordPath=/t.txt\nssl.quorum.enabledProtocols=TLSv1.2,TLSv1.3\n\
            ssl.quorum.allowReverseDnsLookup=false\nssl.quorum.clientAuth=need\nsslQuorumReloadCertFiles=true";
        let options = ok(&format!("{MEMBERS}{STORES}{text}")).unwrap().options;
        assert_eq!(options.key_store.password, Password::Text("secret".into()));
        assert_eq!(options.trust_store.password, Password::File("/t.txt".into()));
        assert!(options.checks_name);
        assert!(options.client_auth == ClientAuth::Need);
        let hosts = options.hosts.unwrap();
        assert!(hosts.contains("zk2"));
        assert!(hosts.contains("10.0.0.3"));
        assert!(!hosts.contains("zk4"));
    }

    #[test]
    fn a_member_does_not_take_its_listening_address_for_what_others_dial() {
        for (own, other, is_dialed) in [
            ("zk1", "zk2", true),
            ("10.0.0.1", "10.0.0.2", true),
            ("localhost", "localhost", true),
            ("0.0.0.0", "10.0.0.2", false),
            ("10.0.0.1", "zk2", false),
            ("localhost", "zk2", false),
        ] {
            let (config, _) =
                with(&format!("server.1={own}:1:2\nserver.2={other}:3:4\n{STORES}sslQuorum=true")).unwrap();
            assert_eq!(config.peer_tls.unwrap().options.member.unwrap().own.is_some(), is_dialed, "{own} {other}");
        }
    }

    #[test]
    fn names_are_checked_unless_that_is_turned_off() {
        let checks = |key: &str| {
            let options = ok(&format!("{MEMBERS}{STORES}sslQuorum=true\nssl.quorum.{key}=false")).unwrap().options;
            (options.checks_name, options.hosts.is_some())
        };
        assert_eq!(checks("clientHostnameVerification"), (true, false));
        assert_eq!(checks("hostnameVerification"), (false, false));
    }

    #[test]
    fn the_admin_server_needs_the_same_stores() {
        let of = |text: &str| with(text).map(|(config, _)| (config.http.https, config.peer_tls.map(|tls| tls.options)));
        assert!(matches!(of(""), Ok((Https::Off, None))));
        let (https, options) = of(&format!("{STORES}admin.portUnification=true")).unwrap();
        assert_eq!((https, options.unwrap().operator_auth), (Https::Also, ClientAuth::None));
        let text = format!("{STORES}admin.forceHttps=true\nadmin.portUnification=true\nadmin.needClientAuth=true");
        let (https, options) = of(&text).unwrap();
        assert_eq!((https, options.unwrap().operator_auth), (Https::Only, ClientAuth::Need));
        // Nobody connects to an admin server that is off.
        assert!(matches!(of("admin.forceHttps=true\nadmin.enableServer=false"), Ok((_, None))));
    }

    #[test]
    fn what_is_missing_is_named() {
        let error = with(&format!("{MEMBERS}sslQuorum=true")).unwrap_err();
        let expected = "zoo.cfg:6: sslQuorum: there is no key store or no trust store for it; allowed: only with \
            ssl.quorum.keyStore.location, the file with this server's key and certificate";
        assert_eq!(error, expected);
        let error = with("admin.forceHttps=true\nssl.quorum.keyStore.location=/k").unwrap_err();
        assert!(error.starts_with("zoo.cfg:3: admin.forceHttps: "));
        assert!(error.contains("ssl.quorum.trustStore.location"));
        let (config, warnings) = with(&format!("{MEMBERS}{STORES}")).unwrap();
        assert!(config.peer_tls.is_none());
        let expected = "ignored, because neither sslQuorum nor portUnification is true: \
            ssl.quorum.keyStore.location, ssl.quorum.trustStore.location";
        assert_eq!(warnings, [expected]);
        // A standalone server has no other members.
        assert!(ok("sslQuorum=true").is_none());
        let error = with(&format!("{MEMBERS}{STORES}sslQuorum=true\nssl.quorum.crl=true")).unwrap_err();
        assert!(error.contains("ssl.quorum.crl.location"), "{error}");
    }
}
