//! Merges a server's Java system properties with its `zoo.cfg`, with the precedence that ZooKeeper gives them.
//!
//! ZooKeeper copies most keys of the file into properties with the prefix `zookeeper.`, so the file wins over a flag. A
//! few properties have no prefix, so only the flag counts. And some keys are read from the file alone.
//!
//! **Invariant**: each property of ZooKeeper becomes a setting, or is for clients, or is named in a warning or an
//! error.
//!
//! **Not here**: where the properties are found ([`super::java_flags`]), checking their values (`resolve`).

use super::effective::bad;
use super::java_flags::{self, DIR, JAAS, JavaFlags, SCRIPTS, Side, is_of_zookeeper};
use super::{ConfigError, Environment, Origin, Setting, keys, old_package, security};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// How the keys begin that `QuorumPeerConfig` reads from the file alone.
const FILE_ONLY: &str = "dataDir dataLogDir clientPort secureClientPort localSessions observerMasterPort tickTime maxClientCnxns \
    minSessionTimeout maxSessionTimeout initLimit syncLimit connectToLearnerMasterLimit electionAlg quorumListenOnAllIPs peerType \
    syncEnabled dynamicConfigFile autopurge. standaloneEnabled reconfigEnabled sslQuorum portUnification server. group. weight. \
    quorum.auth. metricsProvider. oraclePath";
/// How the properties begin that only clients read. `JVMFLAGS` is for both sides.
const CLIENTS_ONLY: &str = "client.secure sasl.client server.principal server.realm request.timeout disableAutoWatchReset kinit \
     shuffleDnsResponse hostProvider";

pub(super) struct Merged {
    /// In the order of their precedence: the last one of several counts.
    pub(super) settings: Vec<Setting>,
    /// What `${name}` stands for in the JAAS file.
    pub(super) properties: BTreeMap<String, String>,
    /// See [`JavaFlags::skipped`].
    pub(super) skipped: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Adds the properties to `settings`. The scripts are those in `ZOOCFGDIR`, or else beside the configuration `file`.
pub(super) fn merge(
    settings: Vec<Setting>,
    file: Option<&Path>,
    environment: &Environment,
    read: &dyn Fn(&Path) -> io::Result<String>,
) -> Result<Merged, ConfigError> {
    let flags = read_flags(&settings, file, environment, read)?;
    let properties = flags.for_jaas(environment);
    let JavaFlags { properties: mut given, stray_jaas, skipped, mut warnings } = flags;

    if let Some(stray) = stray_jaas
        && !properties.contains_key(JAAS)
    {
        let why =
            "is in a variable that ZooKeeper's scripts do not pass on; it is used, but move it to SERVER_JVMFLAGS";
        warnings.push(format!("{}: {JAAS} {why}", stray.origin));
        given.push(stray);
    }

    let mut weaker = Vec::new();
    let mut stronger = Vec::new();
    for property in given {
        match effect_of(property, &settings, &mut warnings)? {
            Effect::WeakerThanFile(setting) => weaker.push(setting),
            Effect::StrongerThanFile(setting) => stronger.push(setting),
            Effect::Ignored => {}
        }
    }

    let (of_command_line, of_file): (Vec<_>, Vec<_>) =
        settings.into_iter().partition(|setting| setting.origin == Origin::CommandLine);
    Ok(Merged { settings: [weaker, of_file, stronger, of_command_line].concat(), properties, skipped, warnings })
}

/// Reads the flags in the variables, in ZooKeeper's scripts, and in the files of Debian's package.
fn read_flags(
    settings: &[Setting],
    file: Option<&Path>,
    environment: &Environment,
    read: &dyn Fn(&Path) -> io::Result<String>,
) -> Result<JavaFlags, ConfigError> {
    let scripts = |dir: &Path| SCRIPTS.map(|script| read(&dir.join(script)).map_err(|error| error.kind()));
    let has_scripts = |dir: &&Path| scripts(dir).iter().any(|text| *text != Err(io::ErrorKind::NotFound));
    let beside = file.and_then(Path::parent).map(|dir| if dir.as_os_str().is_empty() { Path::new(".") } else { dir });
    let named = environment.get(DIR).filter(|dir| !dir.is_empty()).map(Path::new);

    let preferred = named.filter(has_scripts);
    let mut flags = JavaFlags::read(Side::Server, preferred.or(beside), environment, read)?;
    if let Some(beside) = beside.filter(has_scripts)
        && let Some(preferred) = preferred
        && scripts(preferred) != scripts(beside)
    {
        flags.warnings.push(format!(
            "{}: the Java flag scripts there are not read, because {DIR} points elsewhere",
            beside.display()
        ));
    }

    for dir in beside.into_iter().chain(named.filter(|dir| Some(*dir) != beside)) {
        add_package_flags(&mut flags, JavaFlags::of_package(dir, environment, read), settings);
    }
    Ok(flags)
}

/// The setting that a system property becomes, with its precedence.
enum Effect {
    WeakerThanFile(Setting),
    StrongerThanFile(Setting),
    Ignored,
}

/// Translates a system property. `settings` are those of the file and the command line.
fn effect_of(property: Setting, settings: &[Setting], warnings: &mut Vec<String>) -> Result<Effect, ConfigError> {
    let Setting { key: name, value, origin } = property;
    if name == JAAS {
        let value = java_flags::path(&value).display().to_string();
        return Ok(Effect::WeakerThanFile(Setting { key: "sasl.jaasFile".into(), value, origin }));
    }

    let key = name.strip_prefix("zookeeper.").unwrap_or(&name);
    let has_prefix = key != name;
    let is_known = keys::find(key).is_some();
    if !is_of_zookeeper(&name) {
        if is_known && !has_prefix && security::is_security_key(key) {
            warnings.push(format!("{origin}: {name} has no effect without the prefix; write -Dzookeeper.{name}"));
        }
        return Ok(Effect::Ignored);
    }
    if is_client_only(key) {
        return Ok(Effect::Ignored);
    }

    if !is_known {
        // It is an error later, unless its value is in effect anyway.
        if is_misspelt_security_key(key) {
            return Ok(Effect::WeakerThanFile(Setting { key: key.to_owned(), value, origin }));
        }
        let hint = keys::nearest(key).map_or(String::new(), |nearest| format!("; did you mean {nearest}?"));
        warnings.push(format!("{origin}: {name} is an unknown property, and has no effect{hint}"));
        return Ok(Effect::Ignored);
    }

    let setting = Setting { key: key.to_owned(), value, origin };
    if !is_file_only(key) {
        return Ok(if has_prefix { Effect::WeakerThanFile(setting) } else { Effect::StrongerThanFile(setting) });
    }

    if !settings.iter().any(|other| other.key == key && other.value == setting.value) {
        let why = "ZooKeeper reads this key only from zoo.cfg, so the flag has no effect";
        if security::is_security_key(key) && !settings.iter().any(|other| other.key == key) {
            return Err(bad(&setting, why.into(), "a line in zoo.cfg instead of the flag"));
        }
        warnings.push(format!("{}: {key}: {why}; move it there", setting.origin));
    }
    Ok(Effect::Ignored)
}

/// Adds the flags of Debian's package as the weakest source. Its files may be stale, so they only fill in what is set
/// nowhere else, and only the keys of [`FROM_PACKAGE`].
fn add_package_flags(flags: &mut JavaFlags, package: JavaFlags, settings: &[Setting]) {
    flags.warnings.extend(package.warnings);
    flags.skipped.extend(package.skipped);

    if let Some(stray) = package.stray_jaas {
        let why = format!("{JAAS} is in a variable that does not reach Java; move it to JAVA_OPTS, or delete it");
        flags.skipped.push(old_package::skipped(&ConfigError::Syntax { origin: stray.origin, why }));
    }

    let configured = |key: &str| {
        let all_flags = flags.stray_jaas.iter().chain(&flags.properties);
        let in_flags = all_flags.filter(|flag| is_of_zookeeper(&flag.key)).rfind(|flag| key_of(flag) == key);
        settings.iter().rfind(|setting| setting.key == key).or(in_flags)
    };
    let is_on = |setting: &Setting| setting.value.eq_ignore_ascii_case("true");
    let lists_sasl = |setting: &Setting| setting.value.split(',').any(|scheme| scheme.trim() == "sasl");
    let enforces_other_schemes = configured("enforce.auth.enabled").is_some_and(is_on)
        && configured("enforce.auth.schemes").is_some_and(|schemes| !lists_sasl(schemes));

    let mut added = Vec::new();
    for flag in &package.properties {
        let key = key_of(flag);
        let origin = flag.origin.clone();

        // Which of two flags ZooKeeper has applied depends on how it was started.
        let mut all_flags = package.properties.iter().chain(&flags.properties);
        if security::is_security_key(key)
            && !settings.iter().any(|setting| setting.key == key)
            && let Some(other) = all_flags.find(|other| other.key == flag.key && other.value != flag.value)
        {
            flags.skipped.push(format!("{origin}: {key} has another value in {}; set it in zoo.cfg", other.origin));
        }

        if let Some(other) = configured(key) {
            if other.value != flag.value {
                flags.warnings.push(format!("{origin}: {key} has no effect, because {} sets it", other.origin));
            }
        } else if key == "sessionRequireClientSASLAuth" && is_on(flag) && enforces_other_schemes {
            // An old password would admit a client that needs a certificate today.
            let why = format!("{key} would override enforce.auth.schemes; if it is still wanted, set it in zoo.cfg");
            flags.skipped.push(old_package::skipped(&ConfigError::Syntax { origin, why }));
        } else if is_of_zookeeper(&flag.key) && is_misspelt_security_key(key) {
            let error = ConfigError::UnknownKey { origin, key: key.to_owned(), nearest: keys::nearest(key) };
            flags.skipped.push(old_package::skipped(&error));
        } else if must_be_in_zoo_cfg(key) {
            let why = format!("{key} is not taken from this file; if it is still wanted, set it in zoo.cfg");
            flags.skipped.push(old_package::skipped(&ConfigError::Syntax { origin, why }));
        } else if !security::is_security_key(key)
            && keys::find(key).is_some_and(|known| known.kind.wrong(&flag.value).is_some())
        {
            let why = format!("{key} has an invalid value; correct it");
            flags.skipped.push(old_package::skipped(&ConfigError::Syntax { origin, why }));
        } else {
            added.push(flag.clone());
        }
    }
    flags.properties.splice(..0, added);
}

/// The key in `zoo.cfg` that corresponds to a property.
fn key_of(flag: &Setting) -> &str {
    if flag.key == JAAS { "sasl.jaasFile" } else { flag.key.strip_prefix("zookeeper.").unwrap_or(&flag.key) }
}

/// The beginnings of the keys that the package's files may set: those that require authentication, and sizes. Any other
/// could widen access, weaken durability, or conflict with a related key.
const FROM_PACKAGE: [&str; 9] = [
    "sasl.jaasFile",
    "sessionRequireClientSASLAuth",
    "enforce.auth.",
    "authProvider.",
    "jute.maxbuffer",
    "snapCount",
    "snapSizeLimitInKb",
    "preAllocSize",
    "globalOutstandingLimit",
];

fn is_client_only(key: &str) -> bool {
    CLIENTS_ONLY.split(' ').any(|start| key.starts_with(start))
}

fn is_file_only(key: &str) -> bool {
    FILE_ONLY.split(' ').any(|start| key.starts_with(start))
}

fn is_misspelt_security_key(key: &str) -> bool {
    let is_known = keys::find(key).is_some() || is_client_only(key);
    !is_known && keys::nearest(key).is_some_and(security::is_security_key)
}

fn must_be_in_zoo_cfg(key: &str) -> bool {
    if security::is_security_key(key) && is_file_only(key) {
        return true;
    }

    let has_effect = keys::find(key).is_some_and(|known| !matches!(known.support, keys::KeySupport::Ignored(_)));
    has_effect && !FROM_PACKAGE.iter().any(|start| key.starts_with(start))
}
