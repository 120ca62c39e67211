//! Client settings, from the same sources as in `zkCli.sh`: the `-client-configuration` file and Java system
//! properties. Only TLS and SASL are of interest.
//!
//! **Invariant**: a TLS setting that cannot be honored is an error, wherever it is set. The file overrides the
//! properties.
//!
//! **Not here**: reading the stores and the JAAS file ([`corral_net`]).

use super::effective::{EffectiveSettings, bad};
use super::file::{Origin, Setting};
use super::java_flags::{self, DIR, JAAS, JavaFlags, SCRIPTS, Side};
use super::tls::{offer, store};
use super::{ConfigError, Environment, JaasFile, file, keys, text};
use corral_net::tls::ClientOptions;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The section of a JAAS file for clients, if no other one is named.
const CLIENT: &str = "Client";
/// The directory of the scripts with Java's flags, if no other one is named.
const DEFAULT_DIR: &str = "/etc/corral";
const SECURE: &str = "zookeeper.client.secure";

#[derive(Clone, Debug, Default)]
pub struct ClientSettings {
    /// `None`: without TLS.
    pub tls: Option<ClientOptions>,
    /// `None`: without a login.
    pub login: Option<LoginSettings>,
}

/// As whom a client logs in with SASL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginSettings {
    pub jaas: JaasFile,
    pub section: String,
    /// Without that section, the client must not connect.
    pub is_needed: bool,
    /// The Kerberos name of the servers ([`corral_net::ClientLogin`]).
    pub server: String,
}

/// Reads only the settings file, without any flags of Java.
pub(crate) fn load(path: &Path) -> Result<ClientSettings, ConfigError> {
    from_sources(Some(path), None, &Environment::new()).map(|(settings, _)| settings)
}

/// Reads the settings file, if there is one, and the flags that `zkCli.sh` would get in this environment. Also returns
/// warnings, one line each.
pub fn load_in(environment: &Environment, path: Option<&Path>) -> Result<(ClientSettings, Vec<String>), ConfigError> {
    if let Some(dir) = environment.get(DIR).filter(|dir| !dir.is_empty()) {
        return from_sources(path, Some(Path::new(dir)), environment);
    }

    // The scripts of a server may have passwords, and be readable only for its user.
    let is_denied =
        |script: &PathBuf| File::open(script).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
    let denied = SCRIPTS.map(|script| Path::new(DEFAULT_DIR).join(script)).into_iter().find(is_denied);
    let Some(script) = denied else { return from_sources(path, Some(Path::new(DEFAULT_DIR)), environment) };

    let (settings, mut warnings) = from_sources(path, None, environment)?;
    let advice = format!("so its client flags are ignored; set {DIR} to a directory of your own");
    warnings.push(format!("{}: this user may not read it, {advice}", script.display()));
    Ok((settings, warnings))
}

fn from_sources(
    path: Option<&Path>,
    dir: Option<&Path>,
    environment: &Environment,
) -> Result<(ClientSettings, Vec<String>), ConfigError> {
    let flags = JavaFlags::read(Side::Client, dir, environment, &text::read)?;
    let mut settings = Vec::new();
    if let Some(path) = path {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Read { path: path.into(), source })?;
        settings = file::parse(path, &text::decode(&bytes))?;
    }
    resolve(settings, flags, environment)
}

fn resolve(
    of_file: Vec<Setting>,
    flags: JavaFlags,
    environment: &Environment,
) -> Result<(ClientSettings, Vec<String>), ConfigError> {
    let login = login(&of_file, flags.for_jaas(environment));
    let JavaFlags { properties, mut warnings, .. } = flags;
    let tls = tls([properties, of_file].concat(), &mut warnings)?;
    Ok((ClientSettings { tls, login }, warnings))
}

/// The names are those of Java's properties, in the file as well as in the flags.
fn login(settings: &[Setting], flags: BTreeMap<String, String>) -> Option<LoginSettings> {
    let in_file =
        |name: &str| settings.iter().rfind(|setting| setting.key == name).map(|setting| setting.value.clone());
    let value = |name: &str| in_file(name).or_else(|| flags.get(name).cloned());
    let is_off = |name: &str| value(name).is_some_and(|value| value.eq_ignore_ascii_case("false"));
    if is_off("zookeeper.sasl.client") {
        return None;
    }

    let path = java_flags::path(&value(JAAS)?);
    let section = value("zookeeper.sasl.clientconfig");
    let service = value("zookeeper.sasl.client.username").unwrap_or_else(|| "zookeeper".to_owned());
    let mut server = value("zookeeper.server.principal").unwrap_or_else(|| format!("{service}/_HOST"));
    if !server.contains('@') {
        match value("zookeeper.server.realm") {
            Some(realm) => server.extend(["@", &realm]),
            // Only a name without a realm becomes that of the canonical host.
            None if is_off("zookeeper.sasl.client.canonicalize.hostname") => server.push('@'),
            None => {}
        }
    }

    Some(LoginSettings {
        is_needed: section.is_some() || in_file(JAAS).is_some(),
        section: section.unwrap_or_else(|| CLIENT.to_owned()),
        server,
        jaas: JaasFile { path, setting: JAAS.to_owned(), properties: flags },
    })
}

/// Reports TLS keys in another letter case, which Java ignores. It is an error if the connection would be plaintext as
/// a result.
fn check_letter_case(settings: &[Setting], warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    let secure = settings.iter().rfind(|setting| setting.key == SECURE);
    let secure = secure.and_then(|setting| keys::parse_bool(&setting.value));

    for Setting { key, value, origin } in settings {
        let lower = key.to_ascii_lowercase();
        let (expected, is_fatal) = if lower == SECURE && key != SECURE {
            (SECURE, secure != Some(true) && keys::parse_bool(value) != Some(false))
        } else if lower.starts_with("zookeeper.ssl.") && !key.starts_with("zookeeper.ssl.") {
            ("zookeeper.ssl.", secure.is_none())
        } else {
            continue;
        };

        let why = format!("{key} has no effect, because keys are case-sensitive; write {expected:?} in lower case");
        if is_fatal {
            return Err(ConfigError::Syntax { origin: origin.clone(), why });
        }
        warnings.push(format!("{origin}: {why}"));
    }
    Ok(())
}

fn tls(settings: Vec<Setting>, warnings: &mut Vec<String>) -> Result<Option<ClientOptions>, ConfigError> {
    check_letter_case(&settings, warnings)?;

    let Some(secure) = settings.iter().rfind(|setting| setting.key == SECURE).cloned() else {
        // In `JVMFLAGS` the stores may be those of a server.
        let is_for_tls = |setting: &&Setting| {
            setting.key.to_ascii_lowercase().ends_with("client.secure")
                || setting.key.starts_with("zookeeper.ssl.") && !setting.key.starts_with("zookeeper.ssl.quorum.")
        };
        if let Some(Setting { key, origin, .. }) = settings.iter().find(is_for_tls) {
            let why = format!("has no effect, and the connection is not encrypted; set {SECURE}=true");
            warnings.push(format!("{origin}: {key} {why}"));
        }
        return Ok(None);
    };
    match keys::parse_bool(&secure.value) {
        None => return Err(bad(&secure, format!("{:?} is invalid", secure.value), "true or false")),
        Some(false) => return Ok(None),
        Some(true) => {}
    }

    // The rest has the same names as the settings of a server.
    let mut tls_settings = Vec::new();
    for setting in settings {
        if let Some(key) = setting.key.strip_prefix("zookeeper.")
            && key.starts_with("ssl.")
            && !key.starts_with("ssl.quorum.")
        {
            tls_settings.push(Setting { key: key.to_owned(), ..setting });
        }
    }

    let given = EffectiveSettings::new(tls_settings);
    given.check(false)?;
    if let Some(setting) = given.enabled("ssl.crl") {
        return Err(bad(setting, "only servers check certificate revocation".into(), "false"));
    }
    if let Some(Setting { origin, key, .. }) = given.get("ssl.crl.location") {
        warnings.push(format!("{origin}: {key} has no effect: only servers check certificate revocation"));
    }

    let named = |location: &'static str| {
        let mut store = store(&given, location)?;
        store.setting.insert_str(0, "zookeeper.");
        Some(store)
    };
    let trust_store = named("ssl.trustStore.location").ok_or_else(|| ConfigError::Missing {
        path: match &secure.origin {
            Origin::File { path, .. } => path.clone(),
            origin => origin.to_string().into(),
        },
        key: "zookeeper.ssl.trustStore.location",
        allowed: "a file with the server's certificate, or with that of its CA".into(),
    })?;

    let verification = given.get("ssl.hostnameVerification").and_then(|setting| keys::parse_bool(&setting.value));
    Ok(Some(ClientOptions {
        key_store: named("ssl.client.keyStore.location").or_else(|| named("ssl.keyStore.location")),
        trust_store,
        checks_name: verification != Some(false),
        offer: offer(&given, "ssl.", warnings)?,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_net::tls::Password;

    fn with(text: &str, flags: &str) -> Result<(ClientSettings, Vec<String>), String> {
        let environment = Environment::from([("CLIENT_JVMFLAGS".to_owned(), flags.to_owned())]);
        let flags = JavaFlags::read(Side::Client, None, &environment, &text::read).unwrap();
        resolve(file::parse(Path::new("client.cfg"), text).unwrap(), flags, &environment)
            .map_err(|error| error.to_string())
    }

    fn read(text: &str) -> Result<Option<ClientOptions>, String> {
        with(text, "").map(|(settings, _)| settings.tls)
    }

    /// Regression: the login was taken from the flags, but TLS was not.
    #[test]
    fn the_flags_of_java_turn_tls_on() {
        let flags = "-Dzookeeper.client.secure=true -Dzookeeper.ssl.trustStore.location=/flags";
        let store = |text| with(text, flags).unwrap().0.tls.map(|tls| tls.trust_store.path);
        assert_eq!([store(""), store(SECURE)], [Some("/flags".into()), Some("/t.jks".into())]);
        let error = with("", "-Dzookeeper.client.secure=yes").unwrap_err();
        assert_eq!(error, "$CLIENT_JVMFLAGS: zookeeper.client.secure: \"yes\" is invalid; allowed: true or false");
        let (settings, warnings) = with("zookeeper.ssl.trustStore.location=/t", "").unwrap();
        assert!(settings.tls.is_none(), "{warnings:?}");
        assert!(warnings[0].contains("the connection is not encrypted"), "{warnings:?}");
    }

    const SECURE: &str = "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location=/t.jks\n";

    #[test]
    fn a_file_for_java_clients_is_understood() {
        let text = format!(
            "{SECURE}zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\n\
             zookeeper.ssl.keyStore.location=/k.jks\nzookeeper.ssl.keyStore.password=secret\n\
             zookeeper.ssl.hostnameVerification=false\nzookeeper.request.timeout=5000\n"
        );
        let options = read(&text).unwrap().unwrap();
        let key_store = options.key_store.unwrap();
        assert_eq!(key_store.setting, "zookeeper.ssl.keyStore.location");
        assert_eq!((key_store.password, options.checks_name), (Password::Text("secret".into()), false));
        assert!(read(SECURE).unwrap().unwrap().checks_name);
        assert!(read("zookeeper.ssl.trustStore.location=/t.jks").unwrap().is_none());
    }

    #[test]
    fn the_file_wins_over_the_flags_of_java() {
        let login = |text: &str, flags: &str| {
            let login = with(text, flags).unwrap().0.login?;
            Some((login.jaas.path.display().to_string(), login.section, login.is_needed, login.server))
        };
        let expected = |path: &str, section: &str, is_needed, server: &str| {
            Some((path.to_owned(), section.to_owned(), is_needed, server.to_owned()))
        };
        let flags = format!("-Xmx1g -D{JAAS}=/flags");
        assert_eq!(login("", &flags), expected("/flags", "Client", false, "zookeeper/_HOST"));
        assert_eq!(login(&format!("{JAAS}=/file"), &flags), expected("/file", "Client", true, "zookeeper/_HOST"));
        let text = "zookeeper.sasl.clientconfig=Me\nzookeeper.server.realm=R\nzookeeper.sasl.client.username=zk";
        assert_eq!(login(text, &flags), expected("/flags", "Me", true, "zk/_HOST@R"));
        let text = "zookeeper.server.principal=a/b\nzookeeper.sasl.client.canonicalize.hostname=false";
        assert_eq!(login(text, &flags), expected("/flags", "Client", false, "a/b@"));
        assert_eq!((login("", ""), login("zookeeper.sasl.client=false", &flags)), (None, None));
    }

    #[test]
    fn what_cannot_be_followed_is_an_error() {
        for (text, expected) in [
            ("zookeeper.client.secure=true", "client.cfg: zookeeper.ssl.trustStore.location: is not set"),
            (&format!("{SECURE}zookeeper.ssl.trustStore.path=/t"), "client.cfg:3: ssl.trustStore.path: unknown key"),
            (&format!("{SECURE}zookeeper.ssl.crl=true"), "client.cfg:3: ssl.crl: only servers check"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
