//! The system properties that ZooKeeper's scripts would pass to Java with `-Dname=value`.
//!
//! As in `zkEnv.sh`, the environment comes first, then `zookeeper-env.sh`, then `java.env`. A server gets `SERVER_JVMFLAGS` and a
//! client `CLIENT_JVMFLAGS`. `JVMFLAGS` follows and wins. The JVM adds three variables of its own.
//!
//! **Invariant**: a property of ZooKeeper that is written in one of these places is returned, or is for the other side, or is named
//! in a warning or an error. No message has its value, which may be a password.
//!
//! **Not here**: the syntax of the scripts ([`super::shell`]), what the properties mean ([`super::java_settings`],
//! [`super::client`]).

use super::shell::{Doubt, OUTPUT, Shell, UNKNOWN, Value};
use super::{ConfigError, Environment, Origin, Setting};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The property that names the JAAS file.
pub(super) const JAAS: &str = "java.security.auth.login.config";
/// The variable for the directory of the scripts.
pub(super) const DIR: &str = "ZOOCFGDIR";
/// The scripts in that directory, in the order in which they are read.
const SCRIPTS: [&str; 2] = ["zookeeper-env.sh", "java.env"];
/// How ZooKeeper's own properties begin.
const PREFIXES: [&str; 5] = ["zookeeper.", "jute.", "znode.", "readonlymode.", "fsync."];
/// How those begin that only configure Java's logging and JMX.
const LOGGING: [&str; 5] =
    ["zookeeper.log.", "zookeeper.root.", "zookeeper.jmx.", "zookeeper.tracelog.", "zookeeper.auditlog."];
/// How the properties begin with which Java itself restricts TLS and Kerberos.
const JAVA_SECURITY: [&str; 7] = [
    "javax.net.ssl.",
    "jdk.tls.",
    "jdk.certpath.",
    "com.sun.net.ssl.",
    "com.sun.security.",
    "java.security.krb5.",
    "java.security.properties",
];

/// Whose flags are wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Server,
    Client,
}

impl Side {
    /// Its own variable, and that of the other side.
    fn variables(self) -> (&'static str, &'static str) {
        match self {
            Side::Server => ("SERVER_JVMFLAGS", "CLIENT_JVMFLAGS"),
            Side::Client => ("CLIENT_JVMFLAGS", "SERVER_JVMFLAGS"),
        }
    }
}

/// The properties of one side.
#[derive(Debug, Default)]
pub(super) struct JavaFlags {
    /// All properties with their full names, in Java's order: the last one of several counts.
    pub(super) properties: Vec<Setting>,
    /// A JAAS file that is named only in a variable which the scripts do not pass on, such as Debian's `JAVA_OPTS`.
    pub(super) stray_jaas: Option<Setting>,
    pub(super) warnings: Vec<String>,
}

impl JavaFlags {
    /// Reads the variables, and the scripts in each of `dirs`.
    ///
    /// # Errors
    /// A script cannot be read, or a line that is not understood mentions a property of ZooKeeper.
    pub(super) fn read(
        side: Side,
        dirs: &[&Path],
        environment: &Environment,
        read: &dyn Fn(&Path) -> io::Result<String>,
    ) -> Result<JavaFlags, ConfigError> {
        let (own, other) = side.variables();
        let passed = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", own, "JVMFLAGS", "_JAVA_OPTIONS"];
        let mut shell = Shell::new(environment, read);
        for name in passed.into_iter().chain([other]) {
            shell.set(name, environment.get(name).map_or("", String::as_str));
            shell.assigned.push((name.to_owned(), shell.get(name)));
        }
        for dir in dirs {
            shell.set(DIR, &dir.to_string_lossy());
            for script in SCRIPTS {
                shell.source(&dir.join(script), true).map_err(|(place, why)| error(&place, why))?;
            }
        }
        let mut flags = JavaFlags::default();
        shell.doubts.iter().try_for_each(|doubt| flags.judge(doubt, other))?;
        passed.iter().flat_map(|name| Vec::from_iter(shell.get(name).words())).try_for_each(|word| flags.take(word))?;
        flags.find_strays(&shell, &passed, (own, other));
        flags.warn_of_java_security(environment);
        Ok(flags)
    }

    /// What `${name}` stands for in a JAAS file.
    pub(super) fn for_jaas(&self, environment: &Environment) -> BTreeMap<String, String> {
        let built_in = [("user.home", "HOME"), ("user.name", "USER")].into_iter();
        let built_in =
            built_in.filter_map(|(name, variable)| Some((name.to_owned(), environment.get(variable)?.clone())));
        built_in.chain(self.properties.iter().map(|it| (it.key.clone(), it.value.clone()))).collect()
    }

    fn judge(&mut self, doubt: &Doubt, other_side: &str) -> Result<(), ConfigError> {
        let (place, name, why) = match doubt {
            Doubt::Command { place, text } => (place, mentioned(text), "in a line that is not understood"),
            Doubt::Assignment { name, .. } if name == other_side => return Ok(()),
            Doubt::Assignment { place, old, new, .. } => {
                let [old, new] = [old, new].map(|value| Vec::from_iter(flags_in(value).map(|(word, _)| word)));
                let changed =
                    new.iter().find(|it| !old.contains(it)).or_else(|| old.iter().find(|it| !new.contains(it)));
                (
                    place,
                    changed.or(new.first().filter(|_| old != new)).and_then(|it| mentioned(it)),
                    "under a condition",
                )
            }
            Doubt::Source { place } => {
                self.warnings.push(format!(
                    "{place}: the script that is read here is not known, and is left out; write its whole path"
                ));
                return Ok(());
            }
        };
        let advice = "the script is not executed, so write a plain NAME=\"…\" line, or move the setting into the configuration file";
        name.map_or(Ok(()), |name| Err(error(place, format!("{name} is set {why}; {advice}"))))
    }

    /// Takes one argument of Java.
    fn take(&mut self, (word, place): (String, Rc<str>)) -> Result<(), ConfigError> {
        let word =
            ['"', '\''].iter().find_map(|quote| word.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(&word);
        let property = word.strip_prefix("-D").map(|flag| flag.split_once('=').unwrap_or((flag, "")));
        match (property, mentioned(word)) {
            (Some(_), Some(name)) if word.contains([UNKNOWN, OUTPUT]) => {
                let why = "depends on a command, on a condition, or on a variable that is not set; write its value";
                return Err(error(&place, format!("{name} {why}")));
            }
            (Some((key, value)), _) if !word.contains([UNKNOWN, OUTPUT]) => {
                self.properties.push(Setting {
                    key: key.into(),
                    value: value.into(),
                    origin: Origin::Java(place.to_string()),
                });
            }
            _ if word.starts_with([OUTPUT, '@']) || word.starts_with("-XX:VMOptionsFile") => {
                self.warnings
                    .push(format!("{place}: flags from a command or another file are not read; write them here"));
            }
            (Some((key, _)), _) if key.starts_with([UNKNOWN, OUTPUT]) => {
                self.warnings.push(format!("{place}: a property whose name is not known is left out; write its name"));
            }
            (None, _)
                if PREFIXES.iter().any(|it| word.starts_with(it))
                    || word.contains("Dzookeeper.")
                    || word.contains(JAAS) =>
            {
                return Err(error(
                    &place,
                    "a property does not begin with -D, so Java would not start; correct it".into(),
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// Warns of properties that reach neither side: their variable is overwritten, or is not passed on.
    fn find_strays(&mut self, shell: &Shell<'_>, passed: &[&str], (own, other): (&str, &str)) {
        let mut seen: BTreeSet<_> =
            passed.iter().chain([&other]).flat_map(|name| Vec::from_iter(flags_in(&shell.get(name)))).collect();
        for (variable, value) in shell.assigned.iter().filter(|(variable, _)| variable != other) {
            for (word, place) in flags_in(value).filter(|flag| seen.insert(flag.clone())) {
                let (name, origin) = (mentioned(&word).unwrap_or_default(), Origin::Java(place.to_string()));
                let is_passed = passed.contains(&variable.as_str());
                let path =
                    word.strip_prefix(&format!("-D{JAAS}=")).filter(|it| !is_passed && !it.contains([UNKNOWN, OUTPUT]));
                if let Some(path) = path.filter(|_| own == Side::Server.variables().0) {
                    self.stray_jaas = Some(Setting { key: name, value: path.into(), origin });
                    continue;
                }
                self.warnings.push(match is_passed {
                    true => format!(
                        "{origin}: {name} has no effect: a later line replaces {variable}; add ${variable} to that line"
                    ),
                    false => format!(
                        "{origin}: {name} has no effect: ZooKeeper's scripts do not pass {variable} on; use {own}"
                    ),
                });
            }
        }
    }

    fn warn_of_java_security(&mut self, environment: &Environment) {
        let kerberos = environment.get("KRB5_CONFIG").map_or("/etc/krb5.conf", String::as_str);
        for Setting { key, value, origin } in &self.properties {
            let advice = match key.as_str() {
                "java.security.krb5.conf" if value == kerberos => continue,
                _ if key.starts_with("java.security.krb5.") => "set the variable KRB5_CONFIG to a krb5.conf instead",
                _ if JAVA_SECURITY.iter().any(|prefix| key.starts_with(prefix)) => {
                    "use ZooKeeper's own settings for TLS instead"
                }
                _ => continue,
            };
            self.warnings.push(format!("{origin}: {key} is for Java only, and has no effect; {advice}"));
        }
    }
}

fn error(place: &str, why: String) -> ConfigError {
    ConfigError::Syntax { origin: Origin::Java(place.to_owned()), why }
}

/// Returns true if a property changes what a server or client of ZooKeeper does.
pub(super) fn is_of_zookeeper(name: &str) -> bool {
    let is_logging = LOGGING.iter().any(|it| name.starts_with(it)) || name.ends_with(".threshold");
    name == JAAS || PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !is_logging
}

/// The first such property in a text.
fn mentioned(text: &str) -> Option<String> {
    let names = text
        .split("-D")
        .skip(1)
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).next());
    names.into_iter().find(|name| is_of_zookeeper(name)).map(str::to_owned)
}

/// The words of a value that mention such a property.
fn flags_in(value: &Value) -> impl Iterator<Item = (String, Rc<str>)> {
    value.words().filter(|(word, _)| mentioned(word).is_some())
}

/// The path in a property that may be a URL. A second `=` before it means that no other file counts, which is always so here.
pub(super) fn path(value: &str) -> PathBuf {
    let value = value.strip_prefix('=').unwrap_or(value);
    let path = value.strip_prefix("file:").unwrap_or(value);
    PathBuf::from(path.strip_prefix("//").unwrap_or(path))
}

#[cfg(test)]
#[path = "java_flags_tests.rs"]
mod tests;
