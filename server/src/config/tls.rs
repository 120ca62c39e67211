//! The settings for clients with TLS: `secureClientPort`, `client.portUnification` and `ssl.*`.
//!
//! **Invariants**: without a port for TLS there is no [`TlsConfig`]; with one there are a key store and, if clients
//! have to show certificates, a trust store.
//!
//! **Not here**: reading the stores ([`corral_net::tls`]), TLS between servers (`peer_tls`).

use super::ConfigError;
use super::effective::{EffectiveSettings, bad};
use super::file::Setting;
use super::server_lines::{ServerLine, host_setting};
use corral_net::tls::{ClientAuth, Offer, Password, ServerOptions, StoreFile};

/// How many handshakes may be in progress if nothing else is configured. Each takes some 20 kB.
const HANDSHAKES_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub struct TlsConfig {
    /// Host name or address, and port, of a listener for them alone. Without an address it listens on all.
    pub port: Option<(Option<String>, u16)>,
    /// The client port takes them too.
    pub is_unified: bool,
    pub options: ServerOptions,
    pub handshakes_max: usize,
}

/// `mine` is the line of this server, which may have a port for TLS.
pub(super) fn tls(
    given: &EffectiveSettings,
    mine: Option<&ServerLine<'_>>,
    warnings: &mut Vec<String>,
) -> Result<Option<TlsConfig>, ConfigError> {
    let port = port(given, mine)?;
    let unified = given.enabled("client.portUnification");
    let set = given.get("secureClientPort").or(unified);
    if port.is_none() && unified.is_none() {
        let is_for_clients = |setting: &&Setting| !setting.key.starts_with("ssl.quorum.");
        let idle: Vec<&str> = given.family("ssl.").filter(is_for_clients).map(|setting| &*setting.key).collect();
        if !idle.is_empty() {
            let idle = idle.join(", ");
            warnings.push(format!("ignored, because secureClientPort is not set: {idle}"));
        }
        return Ok(None);
    }

    let Some(key_store) = store(given, "ssl.keyStore.location") else {
        let allowed = "only with ssl.keyStore.location, the file with this server's key and certificate";
        return match (set, mine) {
            (Some(setting), _) => Err(bad(setting, "there is no key store for TLS".into(), allowed)),
            // Members write such lines for each other.
            (None, Some(mine)) => {
                let key = &mine.setting.key;
                warnings.push(format!("{key}: TLS clients are not served, because ssl.keyStore.location is not set"));
                Ok(None)
            }
            (None, None) => Ok(None),
        };
    };

    let mut client_auth = client_auth(given, "ssl.");
    let trust_store =
        store(given, "ssl.server.trustStore.location").or_else(|| store(given, "ssl.trustStore.location"));
    if trust_store.is_none() && client_auth != ClientAuth::None {
        if client_auth == ClientAuth::Need {
            let setting = given.get("ssl.keyStore.location").expect("it was read before");
            let wrong = "client certificates are required, but there is no trust store to verify them".into();
            return Err(bad(setting, wrong, "with ssl.trustStore.location, or with ssl.clientAuth=none"));
        }
        warnings.push("ssl.clientAuth=want has no effect, because ssl.trustStore.location is not set".into());
        client_auth = ClientAuth::None;
    }

    let revoked = revoked(given, "ssl.")?;
    let handshakes_max = given.positive("netty.server.outstandingHandshake.limit");
    Ok(Some(TlsConfig {
        port,
        is_unified: unified.is_some(),
        options: ServerOptions { key_store, trust_store, revoked, client_auth, offer: offer(given, "ssl.", warnings)? },
        handshakes_max: handshakes_max.map_or(HANDSHAKES_MAX, |max| max as usize),
    }))
}

/// Address and port of the listener for TLS. They may also be in the server's own line.
fn port(
    given: &EffectiveSettings,
    mine: Option<&ServerLine<'_>>,
) -> Result<Option<(Option<String>, u16)>, ConfigError> {
    let address = host_setting(given, "secureClientPortAddress")?;
    let line = mine.and_then(|mine| mine.secure().map(|secure| (mine, secure)));

    match (given.get("secureClientPort"), line, address) {
        (_, Some((mine, (host, port))), address) if mine.is_reconfigured => {
            Ok(Some((host.or(address.map(|(_, host)| host)), port)))
        }
        (Some(setting), Some((mine, (_, port))), _)
            if port != given.int::<u16>("secureClientPort") && !setting.origin.outranks(&mine.setting.origin) =>
        {
            let wrong = format!("{:?} differs from the TLS port in server.{}", setting.value, mine.id);
            Err(bad(setting, wrong, "the same, or only one of the two"))
        }
        (Some(_), line, address) => {
            let host = address.map(|(_, host)| host).or_else(|| line.and_then(|(_, (host, _))| host));
            Ok(Some((host, given.int("secureClientPort"))))
        }
        (None, Some((_, (host, port))), address) => Ok(Some((address.map(|(_, host)| host).or(host), port))),
        (None, None, Some((setting, _))) => {
            Err(bad(setting, "secureClientPort is not set".into(), "only with secureClientPort"))
        }
        (None, None, None) => Ok(None),
    }
}

/// Whether those who connect have to show a certificate. Keys for clients begin with `ssl.`, those for other servers
/// with `ssl.quorum.`.
pub(super) fn client_auth(given: &EffectiveSettings, prefix: &str) -> ClientAuth {
    match given.text(&format!("{prefix}clientAuth")).to_ascii_lowercase().as_str() {
        "none" => ClientAuth::None,
        "want" => ClientAuth::Want,
        _ => ClientAuth::Need,
    }
}

/// The file with lists of revoked certificates.
pub(super) fn revoked(given: &EffectiveSettings, prefix: &'static str) -> Result<Option<StoreFile>, ConfigError> {
    let location = format!("{prefix}crl.location");
    let file = given.get(&location).map(|setting| StoreFile {
        setting: location.clone(),
        path: setting.value.clone().into(),
        password: Password::None,
    });

    if let Some(setting) = given.enabled(&format!("{prefix}crl"))
        && file.is_none()
    {
        let wrong = "certificate revocation lists are not downloaded".into();
        return Err(bad(setting, wrong, &format!("true only with {location}, a file with such lists")));
    }
    Ok(file)
}

/// The file that `location` names, with its password.
pub(super) fn store(given: &EffectiveSettings, location: &'static str) -> Option<StoreFile> {
    let path = given.get(location).filter(|setting| !setting.value.is_empty())?.value.clone().into();
    let prefix = location.trim_end_matches("location");
    let get = |name: &str| given.family(prefix).find(|setting| setting.key[prefix.len()..] == *name);

    let password = if let Some(setting) = get("passwordPath") {
        Password::File(setting.value.clone().into())
    } else if let Some(setting) = get("password")
        && !setting.value.is_empty()
    {
        Password::Text(setting.value.clone())
    } else {
        Password::None
    };
    Some(StoreFile { setting: location.into(), path, password })
}

/// TLS versions and cipher suites. Names that this server does not have are left out with a warning.
pub(super) fn offer(given: &EffectiveSettings, prefix: &str, warnings: &mut Vec<String>) -> Result<Offer, ConfigError> {
    let get = |key: &str| given.get(&format!("{prefix}{key}"));
    let mut offer = Offer::default();

    // `TLS` is Java's name for all versions.
    let protocol = get("protocol").filter(|setting| setting.value != "TLS");
    if let Some(setting) = get("enabledProtocols").or(protocol) {
        let unknown = offer.set_versions(&setting.value);
        check_offer(&offer, setting, &unknown, "TLSv1.3, TLSv1.2", warnings)?;
    }

    if let Some(setting) = get("ciphersuites") {
        let unknown = offer.set_suites(&setting.value);
        let allowed = "suites of the enabled TLS versions, such as TLS_AES_128_GCM_SHA256 (1.3) and \
                       TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 (1.2), or remove this key";
        check_offer(&offer, setting, &unknown, allowed, warnings)?;
    }
    Ok(offer)
}

/// Checks that `setting` has left a usable offer, and warns of the `unknown` names in it.
fn check_offer(
    offer: &Offer,
    setting: &Setting,
    unknown: &[&str],
    allowed: &str,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    if !offer.is_usable() {
        return Err(bad(setting, format!("{:?} contains nothing that this server supports", setting.value), allowed));
    }

    if !unknown.is_empty() {
        warnings.push(format!("{}: not supported, ignored: {}", setting.key, unknown.join(", ")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::tests::with_data_dir;
    use super::*;

    const STORES: &str = "ssl.keyStore.location=/k.p12\nssl.trustStore.location=/t.jks";

    #[test]
    fn the_trust_store_of_the_server_role_counts_unless_it_is_empty() {
        for (value, expected) in [("/clients.pem", "/clients.pem"), ("", "/t.jks")] {
            let (config, _) =
                with_data_dir(&format!("secureClientPort=1\n{STORES}\nssl.server.trustStore.location={value}"))
                    .unwrap();
            assert_eq!(config.tls.unwrap().options.trust_store.unwrap().path, std::path::Path::new(expected));
        }
    }

    /// The part for TLS, without warnings.
    #[track_caller]
    fn ok(text: &str) -> TlsConfig {
        let (config, warnings) = with_data_dir(&format!("{STORES}\n{text}")).unwrap();
        assert_eq!(warnings, [""; 0]);
        config.tls.unwrap()
    }

    #[track_caller]
    fn refused(text: &str, error: &str) {
        assert_eq!(with_data_dir(text).unwrap_err(), error);
    }

    #[test]
    fn an_ordinary_file_of_a_java_server_is_taken() {
        let text = "secureClientPort=2281\n\
            serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
            authProvider.1=org.apache.zookeeper.server.auth.X509AuthenticationProvider\n\
            ssl.keyStore.password=secret\nssl.keyStore.type=JKS\nssl.trustStore.passwordPath=/t.txt\n\
            ssl.hostnameVerification=false\nclient.certReload=true";
        let TlsConfig { port, is_unified, options, handshakes_max } = ok(text);
        assert_eq!((port, is_unified, handshakes_max), (Some((None, 2281)), false, HANDSHAKES_MAX));
        let file =
            |setting: &str, path: &str, password| StoreFile { setting: setting.into(), path: path.into(), password };
        let key_store = file("ssl.keyStore.location", "/k.p12", Password::Text("secret".into()));
        let trust_store = file("ssl.trustStore.location", "/t.jks", Password::File("/t.txt".into()));
        assert_eq!((options.key_store, options.trust_store), (key_store, Some(trust_store)));
        assert_eq!((options.client_auth, options.revoked), (ClientAuth::Need, None));
        // Nobody needs a port without TLS.
        assert_eq!(with_data_dir(&format!("{STORES}\n{text}")).unwrap().0.client_port, None);
    }

    #[test]
    fn both_kinds_of_clients_may_share_a_port() {
        let tls = ok("clientPort=2181\nclient.portUnification=true\nssl.clientAuth=WANT");
        assert_eq!((tls.port, tls.is_unified, tls.options.client_auth), (None, true, ClientAuth::Want));
        let more = "clientPort=2181\nclient.portUnification=true\nsecureClientPort=2281\nsecureClientPortAddress=[::1]";
        assert_eq!(ok(more).port, Some((Some("::1".into()), 2281)));
        let max = ok("secureClientPort=1\nnetty.server.outstandingHandshake.limit=7").handshakes_max;
        assert_eq!(max, 7);
    }

    #[test]
    fn a_server_line_may_name_the_port() {
        let line = "server.1=h:1:2;;10.0.0.1:2281";
        let (config, warnings) = with_data_dir(&format!("{STORES}\n{line}")).unwrap();
        assert_eq!(config.tls.unwrap().port, Some((Some("10.0.0.1".into()), 2281)));
        assert_eq!((config.client_port, warnings.len()), (None, 1));
        let (config, warnings) = with_data_dir(&format!("{line}\nclientPort=2181")).unwrap();
        let warning = "server.1: TLS clients are not served, because ssl.keyStore.location is not set";
        assert!(config.tls.is_none(), "{warnings:?}");
        assert!(warnings.iter().any(|reported| reported == warning), "{warnings:?}");
        refused(
            &format!("{line}\nsecureClientPort=2282"),
            "zoo.cfg:3: secureClientPort: \"2282\" differs from the TLS port in server.1; \
             allowed: the same, or only one of the two",
        );
    }

    #[test]
    fn what_is_missing_is_named() {
        refused(
            "secureClientPort=2281",
            "zoo.cfg:2: secureClientPort: there is no key store for TLS; \
             allowed: only with ssl.keyStore.location, the file with this server's key and certificate",
        );
        refused(
            "secureClientPort=2281\nssl.keyStore.location=/k.pem",
            "zoo.cfg:3: ssl.keyStore.location: client certificates are required, \
             but there is no trust store to verify them; \
             allowed: with ssl.trustStore.location, or with ssl.clientAuth=none",
        );
        refused(
            "clientPort=1\nsecureClientPortAddress=::1",
            "zoo.cfg:3: secureClientPortAddress: secureClientPort is not set; allowed: only with secureClientPort",
        );
        refused(
            &format!("{STORES}\nsecureClientPort=1\nssl.crl=true"),
            "zoo.cfg:5: ssl.crl: certificate revocation lists are not downloaded; \
             allowed: true only with ssl.crl.location, a file with such lists",
        );
        let (config, warnings) = with_data_dir("clientPort=1\nssl.keyStore.location=/k.pem").unwrap();
        assert!(config.tls.is_none());
        assert_eq!(warnings, ["ignored, because secureClientPort is not set: ssl.keyStore.location"]);
        let (config, warnings) =
            with_data_dir("secureClientPort=1\nssl.keyStore.location=/k.pem\nssl.clientAuth=want").unwrap();
        assert_eq!((config.tls.unwrap().options.client_auth, warnings.len()), (ClientAuth::None, 1));
    }

    #[test]
    fn versions_and_suites_that_do_not_exist_here_are_left_out() {
        let warnings_for =
            |text: &str| with_data_dir(&format!("secureClientPort=1\n{STORES}\n{text}")).map(|(_, warnings)| warnings);
        assert_eq!(warnings_for("ssl.protocol=TLS\nssl.enabledProtocols=TLSv1.2,TLSv1.3"), Ok(vec![]));
        let left_out = "ssl.enabledProtocols: not supported, ignored: TLSv1.1";
        assert_eq!(warnings_for("ssl.enabledProtocols=TLSv1.1,TLSv1.2"), Ok(vec![left_out.into()]));
        let error = warnings_for("ssl.protocol=TLSv1.1").unwrap_err();
        let expected = "\"TLSv1.1\" contains nothing that this server supports; allowed: TLSv1.3, TLSv1.2";
        assert_eq!(error, format!("zoo.cfg:5: ssl.protocol: {expected}"));
        let error = warnings_for("ssl.protocol=TLSv1.2\nssl.ciphersuites=TLS_AES_128_GCM_SHA256").unwrap_err();
        assert!(
            error.starts_with("zoo.cfg:6: ssl.ciphersuites: \"TLS_AES_128_GCM_SHA256\" contains nothing"),
            "{error}"
        );
    }
}
