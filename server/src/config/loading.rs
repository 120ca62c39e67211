//! Reads a configuration from its sources: the file, Java's system properties, and the command line.
//!
//! **Not here**: their precedence ([`super::java_settings`]), what the settings mean (`resolve`).

use super::{
    Config, ConfigError, Defaults, Environment, Setting, data_paths, file, java_settings, resolve, text, unknown_keys,
};
use std::io;
use std::path::Path;

/// Reads the configuration. `path` is the argument of `--config`, `overrides` are the arguments of `-o`. Also returns
/// warnings for the operator, one line each. The error is the first problem, in the order of the settings.
pub fn load(
    path: Option<&Path>,
    overrides: &[String],
    defaults: &Defaults,
) -> Result<(Config, Vec<String>), ConfigError> {
    load_in(&Environment::new(), path, overrides, defaults)
}

/// The same for a process whose variables may have flags of Java.
pub fn load_in(
    environment: &Environment,
    path: Option<&Path>,
    overrides: &[String],
    defaults: &Defaults,
) -> Result<(Config, Vec<String>), ConfigError> {
    let mut settings = settings(path, overrides)?;
    let dropped = unknown_keys::drop_harmless(&mut settings, environment);
    let mut merged = java_settings::merge(settings, path, environment, &text::read)?;
    let redundant = unknown_keys::drop_redundant(&mut merged.settings);
    let (mut config, warnings) = resolve::resolve(merged.settings, path, defaults, text::read)?;
    if let Some(jaas) = &mut config.jaas {
        jaas.properties = merged.properties;
    }
    Ok((config, [dropped, redundant, merged.skipped, merged.warnings, warnings].concat()))
}

/// Merges `settings` with the flags of Java in these variables, and reads no script. Of several settings with the same
/// key, the last one counts.
pub(crate) fn with_java_flags(settings: Vec<Setting>, environment: &Environment) -> Result<Vec<Setting>, ConfigError> {
    let no_file = |_: &Path| Err(io::ErrorKind::NotFound.into());
    Ok(java_settings::merge(settings, None, environment, &no_file)?.settings)
}

/// Returns true if `file` is in the `dataDir` or `dataLogDir` of this configuration. None of them needs to exist.
pub fn is_in_data_directory(file: &Path, path: Option<&Path>, overrides: &[String]) -> bool {
    settings(path, overrides).is_ok_and(|settings| data_paths::contains(&settings, file))
}

/// All settings, those of the command line last.
fn settings(path: Option<&Path>, overrides: &[String]) -> Result<Vec<Setting>, ConfigError> {
    let mut settings = Vec::new();
    if let Some(path) = path {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Read { path: path.into(), source })?;
        let text = text::decode(&bytes);
        settings = file::parse(path, &text)?;
        super::generated::attribute(&mut settings, &text);
    }
    for argument in overrides {
        settings.push(file::parse_override(argument)?);
    }
    Ok(settings)
}

/// Reads the configuration and returns all its problems, and the warnings. After an error the rest is checked
/// without that setting.
pub fn check(
    environment: &Environment,
    path: Option<&Path>,
    overrides: &[String],
    defaults: &Defaults,
) -> (Vec<ConfigError>, Vec<String>) {
    match settings(path, overrides) {
        Ok(mut settings) => {
            let dropped = unknown_keys::drop_harmless(&mut settings, environment);
            let review = review_settings(environment, settings, path, defaults, text::read);
            (review.errors, [dropped, review.skipped_flags, review.warnings].concat())
        }
        Err(error) => (vec![error], Vec::new()),
    }
}

#[derive(Debug, Default)]
pub struct Review {
    /// A server does not start with these.
    pub errors: Vec<ConfigError>,
    /// Warnings about flags in the files of Debian's package that ZooKeeper may have applied, but Corral does not.
    pub skipped_flags: Vec<String>,
    pub warnings: Vec<String>,
    /// The settings of all sources.
    pub settings: Vec<Setting>,
}

/// Like [`check`], for settings that may be those of another machine. `path` is their file, and `read` reads `myid`,
/// the file of members, and the scripts with Java's flags.
pub fn review_settings(
    environment: &Environment,
    mut settings: Vec<Setting>,
    path: Option<&Path>,
    defaults: &Defaults,
    read: impl Fn(&Path) -> io::Result<String>,
) -> Review {
    let mut review = Review::default();
    match java_settings::merge(settings.clone(), path, environment, &read) {
        Ok(merged) => {
            settings = merged.settings;
            review.skipped_flags = merged.skipped;
            review.warnings = merged.warnings;
        }
        Err(error) => review.errors.push(error),
    }
    review.warnings.extend(unknown_keys::drop_redundant(&mut settings));
    review.settings = settings.clone();

    loop {
        let error = match resolve::resolve(settings.clone(), path, defaults, &read) {
            Ok((_, warnings)) => {
                review.warnings.extend(warnings);
                return review;
            }
            Err(error) => error,
        };

        // A key that was removed here is not missing, whatever its spelling.
        let was_removed = match &error {
            ConfigError::Missing { key, .. } => review.errors.iter().any(|earlier| earlier.means(key)),
            _ => false,
        };
        let count = settings.len();
        settings.retain(|setting| error.key() != Some(&setting.key));
        if !was_removed {
            review.errors.push(error);
        }
        if settings.len() == count {
            return review;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::FourLetterWords;
    use super::super::tests::DEFAULTS;
    use super::*;
    use crate::membership_store::MembershipStore;
    use corral_engine::disk::files::{self, RealFiles};
    use corral_engine::history::identity::Identity;
    use corral_proto::ServerId;
    use corral_testkit::editors;
    use corral_zab::{Configuration, Membership};
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    fn write(dir: &Path, name: &str, text: impl AsRef<[u8]>) -> PathBuf {
        let path = dir.join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    #[test]
    fn nothing_configured() {
        let (config, warnings) = load(None, &[], &DEFAULTS).unwrap();
        assert_eq!(warnings, [""; 0]);
        assert_eq!((config.client_address.as_deref(), config.client_port), (Some("127.0.0.1"), Some(2181)));
        assert_eq!(config.data_dir, Path::new("./corral-data"));
        assert_eq!((config.server_id, config.host.core_threads), (ServerId(0), 4));
    }

    #[test]
    fn the_file_is_read_and_the_command_line_wins() {
        let dir = tempfile::tempdir().unwrap();
        let path = write(dir.path(), "zoo.cfg", "dataDir=/d\nclientPort=2181\ntickTime=2000\ntickTime=1000\n");
        let overrides = ["clientPort=0".to_owned(), "log.pipelineDepth=2".into(), "log.pipelineDepth=4".into()];
        let (config, warnings) = load(Some(&path), &overrides, &DEFAULTS).unwrap();
        assert_eq!(warnings, [format!("{0}:3: tickTime has no effect here: it is set again in {0}:4", path.display())]);
        assert_eq!((config.tick_ms, config.client_port, config.log.pipeline_depth), (1000, Some(0), 4));
        assert_eq!(config.client_address, None);
    }

    /// Files from all editors mean the same, and so does `myid`.
    #[test]
    fn files_as_people_save_them() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!(
            "# für Server 2\ndataDir={0}\n\n  clientPort = 2181\nserver.1=a:1:2\n\tserver.2=b:1:2 \nserver.3=c:1:2",
            dir.path().display()
        );
        for (config, id) in editors::saved(&text).into_iter().zip(editors::saved("2\n")) {
            let path = write(dir.path(), "zoo.cfg", &config);
            write(dir.path(), "myid", &id);
            let (config, warnings) = load(Some(&path), &[], &DEFAULTS).unwrap();
            assert_eq!((config.server_id, config.data_dir.as_path(), warnings), (ServerId(2), dir.path(), vec![]));
        }
    }

    /// Regression: the server started with defaults, beside its data. A failed export leaves such a file.
    #[test]
    fn a_file_without_settings_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["", "\n", "\u{feff}", "# dataDir=/d\r\nclientPort=2181\r\n"] {
            let path = write(dir.path(), "zoo.cfg", text);
            let error = load(Some(&path), &[], &DEFAULTS).unwrap_err().to_string();
            assert_eq!(error, format!("{}: dataDir: is not set; allowed: a path", path.display()), "{text:?}");
        }
    }

    #[test]
    fn a_misspelt_key_is_one_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = write(dir.path(), "zoo.cfg", "datadir=/d\nclientport=2181\n");
        let (errors, _) = check(&Environment::new(), Some(&path), &[], &DEFAULTS);
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        let expected = [("1: datadir", "dataDir"), ("2: clientport", "clientPort")];
        let expected = expected.map(|(at, key)| format!("{}:{at}: unknown key; did you mean {key}?", path.display()));
        assert_eq!(errors, expected);
    }

    /// Apache's server moves the members into such a file by itself.
    #[test]
    fn members_may_be_in_a_file_of_their_own() {
        let dir = tempfile::tempdir().unwrap();
        let members = write(dir.path(), "zoo.cfg.dynamic.1f0", "server.1=a:1:2:participant;2181\nserver.2=b:1:2\n");
        write(dir.path(), "myid", "1");
        let base = format!("dataDir={}\ndynamicConfigFile={}\n", dir.path().display(), members.display());
        let load = |more: &str| {
            let path = write(dir.path(), "zoo.cfg", format!("{base}{more}"));
            load(Some(&path), &[], &DEFAULTS).map_err(|error| error.to_string())
        };
        let (config, _) = load("").unwrap();
        assert_eq!((config.client_port, config.members.as_ref().unwrap().all.len()), (Some(2181), 2));
        assert!(config.members.unwrap().config_text.ends_with("\nversion=1f0"));
        let twice = load("server.3=c:1:2").unwrap_err();
        assert!(twice.contains(":3: server.3: the members are defined in a separate file"), "{twice}");
        write(dir.path(), "zoo.cfg.dynamic.1f0", "server.1=a:1:2\ntickTime=2000\n");
        let other = load("clientPort=1").unwrap_err();
        assert!(other.contains("zoo.cfg.dynamic.1f0:2: tickTime: this file may only define members"), "{other}");
        std::fs::remove_file(&members).unwrap();
        assert!(load("clientPort=1").unwrap_err().contains("zoo.cfg.dynamic.1f0: cannot be read"));
    }

    #[test]
    fn a_file_that_cannot_be_read() {
        let dir = tempfile::tempdir().unwrap();
        for path in [dir.path().join("none"), dir.path().into()] {
            let error = load(Some(&path), &[], &DEFAULTS).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{}: cannot be read: ", path.display())), "{error}");
        }
    }

    #[test]
    fn myid_is_read_when_a_server_is_listed() {
        let dir = tempfile::tempdir().unwrap();
        let base = format!("dataDir={}\nclientPort=2181\n", dir.path().display());
        let alone = write(dir.path(), "alone.cfg", &base);
        let listed = write(dir.path(), "listed.cfg", format!("{base}server.7=host:2888:3888\n"));
        let id = |path: &Path| load(Some(path), &[], &DEFAULTS).map(|(config, _)| config.server_id.0);

        assert_eq!(id(&listed).unwrap(), 0);
        write(dir.path(), "myid", "7\n");
        assert_eq!((id(&listed).unwrap(), id(&alone).unwrap()), (7, 0));
        write(dir.path(), "myid", "8\n");
        let error = id(&listed).unwrap_err().to_string();
        let expected = format!("{}:3: server.8: server 8 is not in the list", listed.display());
        assert!(error.starts_with(&expected), "{error}");
        assert_eq!(id(&alone).unwrap(), 0);
    }

    #[test]
    fn srvr_is_always_answered() {
        let listed = FourLetterWords::Listed(BTreeSet::from(["ruok".to_owned()]));
        assert!(listed.allows("ruok"));
        assert!(listed.allows("srvr"));
        assert!(!listed.allows("stat"));
        assert!(FourLetterWords::All.allows("stat"));
    }

    /// Regression: with a `zoo.cfg` that was generated anew, the first server of a grown ensemble elected itself.
    #[test]
    fn the_stored_members_override_older_ones_unless_they_are_another_ensembles() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("zoo.cfg");
        let start_with = |line: &str| {
            let text =
                format!("dataDir={}\nreconfigEnabled=true\nstandaloneEnabled=false\n{line}", dir.path().display());
            std::fs::write(&file, text).unwrap();
            load(Some(&file), &[], &DEFAULTS).map(|(config, _)| config)
        };
        write(dir.path(), "myid", "1");
        Identity(1).write(&RealFiles, dir.path()).unwrap();
        let first = start_with("server.1=a:1:2;3").unwrap().members.unwrap();
        // The new line of this server has no client port, and a group names a server that has left.
        let grown = Configuration::parse("server.1=a:1:2\nserver.2=b:1:2\ngroup.1=1:2:7\nversion=5").unwrap();
        let grown = Membership::new(grown.into(), None);
        let mut store = MembershipStore::new(files::real(), &first, dir.path());
        store.store(&first.changed_to(&grown)).unwrap();
        let rewritten = load(Some(&file), &[], &DEFAULTS).unwrap().0;
        for config in [rewritten, start_with("server.1=a:1:2;3").unwrap()] {
            assert_eq!((config.members.unwrap().membership, config.client_port), (grown.clone(), Some(3)));
        }
        // The operator may have copied any of the lines that the server has had.
        for (host, version) in [("c", 6), ("d", 7)] {
            let moved = Configuration::parse(&format!("server.1={host}:1:2;3\nversion={version}")).unwrap();
            store.store(&first.changed_to(&Membership::new(moved.into(), None))).unwrap();
        }
        for line in ["server.1=a:1:2;3", "server.1=c:1:2;3"] {
            assert_eq!(start_with(line).unwrap().members.unwrap().own.addresses[0].quorum.host, "d");
        }
        let error = start_with("server.1=elsewhere:1:2;3").unwrap_err().to_string();
        assert!(error.contains("the data belongs to an ensemble with other members"), "{error}");
    }
}
