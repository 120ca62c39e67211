//! The system properties that ZooKeeper's scripts would pass to Java with `-Dname=value`.
//!
//! As in `zkEnv.sh`, the environment comes first, then `zookeeper-env.sh`, then `java.env`. A server gets
//! `SERVER_JVMFLAGS` and a client `CLIENT_JVMFLAGS`. `JVMFLAGS` follows and wins. The JVM adds three variables of its
//! own. The files of Debian's package are evaluated separately, so that a leftover cannot displace any of these
//! sources.
//!
//! **Invariant**: a property of ZooKeeper that is written in one of these places is returned, or is for the other side,
//! or is named in a warning or an error. No message has its value, which may be a password.
//!
//! **Not here**: the syntax of the scripts ([`super::shell`]), what the properties mean ([`super::java_settings`],
//! [`super::client`]).

use super::old_package::{self, JAVA_OPTS};
use super::shell::{OUTPUT, Shell, UNKNOWN, Unsupported, Value, Word};
use super::{ConfigError, Environment, Origin, Setting};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// The property that names the JAAS file.
pub(super) const JAAS: &str = "java.security.auth.login.config";
/// The variable for the directory of the scripts.
pub(super) const DIR: &str = "ZOOCFGDIR";
/// The scripts in that directory, in the order in which they are read.
pub(super) const SCRIPTS: [&str; 2] = ["zookeeper-env.sh", "java.env"];
/// The variables that the JVM reads by itself. The last one wins over its arguments.
const OF_JVM: [&str; 3] = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"];
/// How the properties begin that our clients read.
const OF_CLIENTS: [&str; 5] =
    ["zookeeper.client.secure", "zookeeper.ssl.", "zookeeper.sasl.client", "zookeeper.server.", JAAS];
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

    /// The first property of ZooKeeper in a text that this side reads.
    fn mentioned(self, text: &str) -> Option<String> {
        let is_read = |name: &&str| match self {
            Side::Server => is_of_zookeeper(name),
            Side::Client => OF_CLIENTS.iter().any(|start| name.starts_with(start)),
        };
        text.split("-D").skip(1).map(name_in).find(is_read).map(str::to_owned)
    }
}

/// The properties of one side.
#[derive(Debug, Default)]
pub(super) struct JavaFlags {
    /// All properties with their full names, in Java's order: the last one of several counts.
    pub(super) properties: Vec<Setting>,
    /// A JAAS file that is named only in a variable which the scripts do not pass on, such as `KAFKA_OPTS`.
    pub(super) stray_jaas: Option<Setting>,
    /// The warnings about flags of Debian's package that ZooKeeper may have applied, but that are not in `properties`.
    pub(super) skipped: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl JavaFlags {
    /// Reads the variables, and the scripts in `dir`. Fails if a line that is not understood mentions a property of
    /// ZooKeeper.
    pub(super) fn read(
        side: Side,
        dir: Option<&Path>,
        environment: &Environment,
        read: &dyn Fn(&Path) -> io::Result<String>,
    ) -> Result<JavaFlags, ConfigError> {
        let (own, other) = side.variables();
        let passed = [OF_JVM[0], OF_JVM[1], own, "JVMFLAGS", OF_JVM[2]];

        let mut shell = Shell::new(environment, read);
        for name in passed.into_iter().chain([other]) {
            shell.set(name, environment.get(name).map_or("", String::as_str));
            shell.assigned.push((name.to_owned(), shell.get(name)));
        }
        if let Some(dir) = dir {
            shell.set(DIR, &dir.to_string_lossy());
            for script in SCRIPTS {
                shell.source(&dir.join(script), true).map_err(|(location, why)| error(&location, why))?;
            }
        }

        let mut flags = JavaFlags::default();
        for construct in &shell.unsupported {
            flags.report_unsupported(side, construct)?;
        }

        let passed: Vec<&str> =
            passed.into_iter().filter(|name| !OF_JVM.contains(name) || shell.is_exported(name)).collect();
        for word in passed.iter().flat_map(|name| shell.get(name).words(OF_JVM.contains(name))) {
            flags.take(side, word, environment)?;
        }
        flags.find_unset_variables(&shell, &passed);

        // Only the package's skipped flags are kept apart.
        flags.warnings.append(&mut flags.skipped);
        flags.find_strays(side, &shell, &passed);
        Ok(flags)
    }

    /// Reads a server's flags from the files of Debian's package in `dir`. What cannot be read becomes a warning.
    pub(super) fn of_package(
        dir: &Path,
        environment: &Environment,
        read: &dyn Fn(&Path) -> io::Result<String>,
    ) -> JavaFlags {
        let side = Side::Server;
        let (own, other) = side.variables();
        // systemd exports every variable of an environment file, so the JVM's own need no `export`.
        let passed = [OF_JVM[0], OF_JVM[1], JAVA_OPTS, own, "JVMFLAGS", "ZOOMAIN", OF_JVM[2]];

        let mut shell = Shell::new(environment, read);
        for name in passed.into_iter().chain([other]) {
            shell.set(name, "");
        }
        shell.set(DIR, &dir.to_string_lossy());

        let mut files = vec![dir.join(old_package::ENVIRONMENT)];
        if old_package::owns_configuration(dir) {
            files.push(old_package::DEFAULTS.into());
        }

        let mut flags = JavaFlags::default();
        let mut errors = Vec::new();
        for file in files {
            if let Err((location, why)) = shell.source(&file, true) {
                errors.push(error(&location, why));
            }
        }
        for construct in &shell.unsupported {
            if let Err(error) = flags.report_unsupported(side, construct) {
                errors.push(error);
            }
        }

        let words = passed.iter().flat_map(|name| shell.get(name).words(*name == JAVA_OPTS || OF_JVM.contains(name)));
        for word in without_copies(words.collect()) {
            if let Err(error) = flags.take(side, word, environment) {
                errors.push(error);
            }
        }

        flags.skipped.extend(errors.iter().map(old_package::skipped));
        flags.find_unset_variables(&shell, &passed);
        flags.find_strays(side, &shell, &passed);
        flags
    }

    /// What `${name}` stands for in a JAAS file.
    pub(super) fn for_jaas(&self, environment: &Environment) -> BTreeMap<String, String> {
        let mut properties = BTreeMap::new();
        for (name, variable) in [("user.home", "HOME"), ("user.name", "USER")] {
            if let Some(value) = environment.get(variable) {
                properties.insert(name.to_owned(), value.clone());
            }
        }

        properties.extend(self.properties.iter().map(|property| (property.key.clone(), property.value.clone())));
        properties
    }

    fn report_unsupported(&mut self, side: Side, construct: &Unsupported) -> Result<(), ConfigError> {
        let advice = "the script is not executed, so write plain NAME=\"…\" lines, and full paths";
        match construct {
            Unsupported::Command(location, text) => {
                if let Some(name) = side.mentioned(text) {
                    return Err(error(location, format!("{name} is set in a line that is not understood; {advice}")));
                }
            }
            Unsupported::Opaque(location) => {
                self.skipped.push(format!("{location}: any flags that this line sets are ignored; {advice}"));
            }
            Unsupported::MissingScript(location) => {
                let why =
                    "the included script does not exist, so its flags are missing; restore it, or delete this line";
                self.skipped.push(format!("{location}: {why}"));
            }
        }
        Ok(())
    }

    /// Warns of unset variables among the flags. ZooKeeper's service may have set them.
    fn find_unset_variables(&mut self, shell: &Shell<'_>, passed: &[&str]) {
        let mut locations = BTreeSet::new();
        for name in passed {
            locations.extend(shell.get(name).unset_variables());
        }

        for location in locations {
            let why = "a variable among the flags is not set, so its flags are missing; write them here, or remove it";
            self.skipped.push(format!("{location}: {why}"));
        }
    }

    /// Takes one argument of Java.
    fn take(&mut self, side: Side, word: Word, environment: &Environment) -> Result<(), ConfigError> {
        let Some(space) = word.text.chars().find(|c| c.is_whitespace() && !c.is_ascii()) else {
            return self.parse_argument(side, word, environment);
        };

        // It looks like an ordinary space, so any other message about this argument would be misleading.
        let why =
            format!("the Unicode space U+{:04X} does not separate flags; use an ordinary space", u32::from(space));
        let problem = error(&word.location, why);
        if self.parse_argument(side, word, environment).is_err() {
            return Err(problem);
        }
        self.skipped.push(problem.to_string());
        Ok(())
    }

    fn parse_argument(&mut self, side: Side, word: Word, environment: &Environment) -> Result<(), ConfigError> {
        let Word { text, location, doubt } = word;
        let word =
            ['"', '\''].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(&text);
        let Some(flag) = word.strip_prefix("-D") else {
            return self.check_other_argument(side, word, &location);
        };

        let key = name_in(flag);
        let (_, value) = flag.split_once('=').unwrap_or_default();
        if let Some(why) = why_java_only(key, value, environment) {
            self.warnings.push(format!("{location}: {key} {why}"));
        }
        if let Some(name) = side.mentioned(value) {
            return Err(error(&location, format!("{name} is a part of the value of {key}; put a space before it")));
        }

        let is_whole = matches!(flag[key.len()..].chars().next(), None | Some('='));
        match (doubt, side.mentioned(word)) {
            (Some(doubt), Some(name)) => {
                let why = "depends on a condition, a command, or a variable that is not set; \
                           the script is not executed, so write it literally";
                return Err(error(&doubt, format!("{name} {why}")));
            }
            (None, Some(name)) if !is_whole => {
                return Err(error(&location, format!("{name} is not followed by =; correct it")));
            }
            (Some(_), None) if flag.starts_with([UNKNOWN, OUTPUT]) => {
                self.skipped
                    .push(format!("{location}: ignoring a property whose name cannot be determined; spell it out"));
            }
            (None, _) if is_whole => {
                self.properties.push(Setting {
                    key: key.into(),
                    value: value.into(),
                    origin: Origin::Java(location.to_string()),
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that an argument without `-D` neither hides a property nor was meant to be one.
    fn check_other_argument(&mut self, side: Side, word: &str, location: &str) -> Result<(), ConfigError> {
        let has_prefix = PREFIXES.iter().any(|prefix| word.starts_with(prefix));
        if has_prefix || word.contains("Dzookeeper.") || word.contains(JAAS) {
            let why = "a property does not begin with -D, or lacks a space before it; correct it";
            return Err(error(location, why.into()));
        }

        if word.starts_with([OUTPUT, '@']) || word.starts_with("-XX:VMOptionsFile") {
            self.skipped
                .push(format!("{location}: flags from a command or another file are not read; write them here"));
        } else if let Some(name) = side.mentioned(word) {
            self.skipped.push(format!("{location}: {name} is a part of another flag; put a space before it"));
        }
        Ok(())
    }

    /// Warns of properties that reach neither side: their variable is overwritten, or is not passed on.
    fn find_strays(&mut self, side: Side, shell: &Shell<'_>, passed: &[&str]) {
        let (own, other) = side.variables();
        let identify = |word: &Word| Some((side.mentioned(&word.text)?, word.location.clone()));
        let used = passed.iter().chain([&other]).flat_map(|name| shell.get(name).words(false));
        let mut seen: BTreeSet<_> = used.filter_map(|word| identify(&word)).collect();

        for (variable, value) in shell.assigned.iter().filter(|(variable, _)| variable != other) {
            for word in value.words(false) {
                let Some((name, location)) = identify(&word) else { continue };
                if !seen.insert((name.clone(), location.clone())) {
                    continue;
                }

                let why = if passed.contains(&variable.as_str()) {
                    format!("a later line replaces {variable}; add ${variable} to that line")
                } else if OF_JVM.contains(&variable.as_str()) {
                    format!("{variable} is not exported; use {own}")
                } else if let Some(path) = word.text.strip_prefix(&format!("-D{JAAS}="))
                    && side == Side::Server
                    && word.doubt.is_none()
                {
                    let origin = Origin::Java(location.to_string());
                    self.stray_jaas = Some(Setting { key: name, value: path.into(), origin });
                    continue;
                } else {
                    format!("ZooKeeper's scripts do not pass {variable} on; use {own}")
                };
                self.warnings.push(format!("{location}: {name} has no effect: {why}"));
            }
        }
    }
}

/// Keeps the last copy of a word that reaches Java through several variables, as with Puppet's
/// `SERVER_JVMFLAGS=$JAVA_OPTS`.
fn without_copies(mut words: Vec<Word>) -> Vec<Word> {
    let mut seen = BTreeSet::new();
    words.reverse();
    words.retain(|word| seen.insert((word.text.clone(), word.location.clone())));
    words.reverse();
    words
}

/// Why a property with which Java itself restricts TLS or Kerberos has no effect. `None` for any other property.
pub fn why_java_only(key: &str, value: &str, environment: &Environment) -> Option<String> {
    let advice = match key {
        // ZooKeeper sets this by itself, and Corral never renegotiates.
        "jdk.tls.rejectClientInitiatedRenegotiation" if value == "true" => return None,
        "java.security.krb5.conf"
            if value == environment.get("KRB5_CONFIG").map_or("/etc/krb5.conf", String::as_str) =>
        {
            return None;
        }
        _ if key.starts_with("java.security.krb5.") => "set the variable KRB5_CONFIG to a krb5.conf instead",
        _ if JAVA_SECURITY.iter().any(|prefix| key.starts_with(prefix)) => {
            "use ZooKeeper's own settings for TLS instead"
        }
        _ => return None,
    };
    Some(format!("is for Java only, and has no effect; {advice}"))
}

/// Splits the value of one of the JVM's own variables, such as `JAVA_TOOL_OPTIONS`, into arguments.
pub fn split_jvm_options(text: &str) -> Vec<String> {
    Value::new(text, &"".into()).words(true).into_iter().map(|word| word.text).collect()
}

fn error(location: &str, why: String) -> ConfigError {
    ConfigError::Syntax { origin: Origin::Java(location.to_owned()), why }
}

/// Returns true if a property changes what a server or client of ZooKeeper does.
pub(super) fn is_of_zookeeper(name: &str) -> bool {
    let is_logging = LOGGING.iter().any(|prefix| name.starts_with(prefix)) || name.ends_with(".threshold");
    name == JAAS || PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !is_logging
}

/// The name of the property with which a text begins.
fn name_in(text: &str) -> &str {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c)).next().unwrap_or_default()
}

/// The path in a property that may be a URL. A second `=` before it means that no other file counts, which is always so
/// here.
pub(super) fn path(value: &str) -> PathBuf {
    let value = value.strip_prefix('=').unwrap_or(value);
    let path = value.strip_prefix("file:").unwrap_or(value);
    PathBuf::from(path.strip_prefix("//").unwrap_or(path))
}

#[cfg(test)]
mod tests;
