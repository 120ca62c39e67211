//! The container image's entry point: `corral-server` under the names of the scripts in ZooKeeper's images.
//!
//! [`enter`] either runs a command to its end, or prepares the files for a server and returns its [`Launch`].
//!
//! **Invariant**: it writes only into the data directory and the `runtime_dir`, so it works with any uid and a
//! read-only root file system.
//!
//! The decisions do no I/O: `command` interprets the command line, `layouts` the variables, and `volumes` the mounts.

mod command;
mod first_acl;
mod layouts;
mod logins;
mod pravega;
mod probes;
mod runtime_dir;
mod volumes;

use crate::admin::command_table::data_keys;
use crate::cli::logging::warn_of_settings;
use crate::config::{self, Config, Environment, IMAGE_VARIABLE};
use crate::os::variables;
use crate::storage::directories::real_path;
use command::Command;
use layouts::bitnami;
use layouts::plan::{FirstAcl, Layout, MyId, Plan, Source};
use pravega::Script;
use runtime_dir::{RuntimeDir, write_durably};
use std::ffi::OsString;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};
use volumes::{Container, Directories, Entry, START_EMPTY};

/// This is a link to `corral-server` in the image, and nowhere else.
const ENTRY_POINT: &str = "/docker-entrypoint.sh";

#[derive(Default)]
pub struct Launch {
    /// The command line of `corral-server`, without the program.
    pub arguments: Vec<OsString>,
    /// The variables that the configuration is read with.
    pub environment: Environment,
    /// Warnings about variables.
    pub warnings: Vec<String>,
    /// Convert the data back to ZooKeeper's format, and then wait to be stopped.
    pub reverts: bool,
    is_in_container: bool,
    /// `None` outside a container, or if no such directory is writable.
    runtime_dir: Option<RuntimeDir>,
    /// The lock that tells the health checks that the data is being loaded.
    loading: Option<fs::File>,
    /// The configuration file was generated from variables.
    is_generated: bool,
    exposes_admin: bool,
    may_start_empty: bool,
    may_drop_voters: bool,
    first_acl: Option<FirstAcl>,
}

/// Why a command has failed: its exit code, and one line.
struct Failure {
    code: u8,
    why: String,
}

/// An invalid command line or configuration.
fn invalid(why: String) -> Failure {
    Failure { code: 2, why }
}

struct RealContainer;

impl Container for RealContainer {
    fn read(&self, path: &Path) -> io::Result<String> {
        config::text::read(path)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let convert = |entry: fs::DirEntry| Entry {
            is_dir: entry.file_type().is_ok_and(|kind| kind.is_dir()),
            path: entry.path(),
        };
        match fs::read_dir(dir) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                Ok(Vec::new())
            }
            entries => entries?.map(|entry| entry.map(convert)).collect(),
        }
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        real_path(path)
    }
}

/// Interprets the command line of this process. Breaks with the exit code if there is no server to start.
pub fn enter() -> ControlFlow<ExitCode, Launch> {
    let words: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let environment = variables();
    let launch = match words.split_first().and_then(|(program, arguments)| command::parse(program, arguments)) {
        Some(Ok(command)) => run(command, layouts::without_image_defaults(environment)),
        Some(Err(why)) => Err(invalid(why)),
        None => Launch::direct(environment).map(Some),
    };

    match launch {
        Ok(Some(mut launch)) => {
            // Helm does not show the notes of a dependency, so the chart passes its warnings on.
            let of_chart = launch.environment.get("CORRAL_CHART_WARNINGS").map_or("", String::as_str);
            launch.warnings.extend(of_chart.lines().map(|line| format!("the Helm chart: {line}")));
            ControlFlow::Continue(launch)
        }
        Ok(None) => ControlFlow::Break(ExitCode::SUCCESS),
        Err(Failure { code, why }) => {
            eprintln!("corral-server: {why}");
            ControlFlow::Break(ExitCode::from(code))
        }
    }
}

fn run(command: Command, environment: Environment) -> Result<Option<Launch>, Failure> {
    let finished = |result: Result<(), String>| result.map(|()| None).map_err(|why| Failure { code: 1, why });

    match command {
        Command::Serve(layout, arguments) => {
            let plan = layouts::translate(&environment, &RealContainer, layout).map_err(invalid)?;
            Launch::planned(plan, arguments, environment).map(Some)
        }
        Command::ServeConfigured(arguments) => Launch::configured(arguments, environment).map(Some),
        Command::ServeAsKafka(arguments) => {
            Launch::configured(arguments, layouts::with_kafka_flags(environment)).map(Some)
        }
        // A configuration file as the first argument of the entry point.
        Command::Execute(file, rest) if is_config_file(&file) => {
            Launch::configured([vec![file], rest].concat(), environment).map(Some)
        }
        Command::Execute(program, arguments) => Err(execute(&program, &arguments, &environment)),
        Command::Live => finished(probes::live(&environment)),
        Command::Answers => finished(probes::answers(&environment)),
        Command::Ready => finished(probes::ready(&environment)),
        Command::Status => finished(probes::status(&environment)),
        Command::AwaitReady(hosts, timeout) => finished(probes::await_ready(&hosts, timeout)),
        Command::Pravega(Script::Start) => {
            let file = pravega::prepare().map_err(|why| Failure { code: 1, why })?;
            let launch = Launch::configured(vec!["--config".into(), file.into()], environment)?;
            Ok(Some(Launch { exposes_admin: true, ..launch }))
        }
        Command::Pravega(Script::Ready) => finished(pravega::ready()),
        Command::Pravega(Script::Teardown) => finished(pravega::tear_down()),
    }
}

/// Mounted configuration files often have all permissions, so their names count too.
fn is_config_file(path: &str) -> bool {
    let Ok(metadata) = fs::metadata(path) else { return false };
    let is_executable = metadata.mode() & 0o111 != 0;
    metadata.is_file() && (!is_executable || path.ends_with(".cfg") || path.ends_with(".properties"))
}

/// Replaces this process. Clients get the login that Bitnami's variables define. Returns only after a failure.
fn execute(program: &str, arguments: &[String], environment: &Environment) -> Failure {
    let mut command = std::process::Command::new(program);
    match write_client_jaas(environment) {
        Err(why) => return invalid(why),
        Ok(None) => {}
        Ok(Some(path)) => {
            let flags = environment.get("CLIENT_JVMFLAGS").map_or("", String::as_str);
            command.env("CLIENT_JVMFLAGS", format!("{} {flags}", runtime_dir::jaas_flag(&path)));
        }
    }

    let error = command.args(arguments).exec();
    Failure { code: 127, why: format!("{program}: cannot be run, and is no configuration file: {error}") }
}

/// Writes the JAAS file for clients if the variables define a login, and returns its path.
fn write_client_jaas(environment: &Environment) -> Result<Option<PathBuf>, String> {
    let Some(jaas) = bitnami::client_jaas(environment, &RealContainer)? else { return Ok(None) };
    let path = RuntimeDir::create()?.write("client-jaas.conf", &jaas)?;
    Ok(Some(path))
}

impl Launch {
    /// A server that was called under its own name. In the image, it gets the checks of a container, but none of its
    /// defaults.
    fn direct(environment: Environment) -> Result<Launch, Failure> {
        let is_in_image = std::env::current_exe().is_ok_and(|program| real_path(Path::new(ENTRY_POINT)) == program);
        let base = if is_in_image || environment.contains_key(IMAGE_VARIABLE) {
            // A second server in a running container must not attract the health checks of the first.
            let is_first = std::process::id() == 1 || !probes::is_published();
            let runtime_dir = if is_in_image && is_first { RuntimeDir::create().ok() } else { None };
            Launch { runtime_dir, ..Launch::in_container(environment)? }
        } else {
            Launch { environment, ..Launch::default() }
        };
        Ok(Launch { arguments: std::env::args_os().skip(1).collect(), ..base })
    }

    /// Enables the checks against a start on the wrong data, as far as the variables do not waive them.
    fn in_container(environment: Environment) -> Result<Launch, Failure> {
        let is_on = |name| layouts::is_on(&environment, name).map_err(invalid);
        Ok(Launch {
            is_in_container: true,
            may_start_empty: is_on(START_EMPTY)?,
            may_drop_voters: is_on("CORRAL_DROP_VOTERS")?,
            environment,
            ..Launch::default()
        })
    }

    /// A server whose configuration is in its arguments.
    fn configured(arguments: Vec<String>, mut environment: Environment) -> Result<Launch, Failure> {
        environment.entry(IMAGE_VARIABLE.into()).or_default();
        let warnings = layouts::ignored_variables(&environment, &RealContainer);
        let reverts = layouts::is_on(&environment, "CORRAL_REVERT").map_err(invalid)?;

        let runtime_dir = RuntimeDir::create().ok();
        if let Some(dir) = &runtime_dir {
            dir.forget_last_run();
        }

        Ok(Launch {
            arguments: arguments.into_iter().map(OsString::from).collect(),
            warnings,
            reverts,
            runtime_dir,
            ..Launch::in_container(environment)?
        })
    }

    /// Writes the files of a plan. The user's `arguments` override it.
    fn planned(mut plan: Plan, arguments: Vec<String>, mut environment: Environment) -> Result<Launch, Failure> {
        write_my_id(&plan).map_err(|why| Failure { code: 3, why })?;
        let is_generated = matches!(plan.source, Source::Generated(_));

        let mut own = Vec::new();
        let write = |name, text: &str| RuntimeDir::create().and_then(|dir| dir.write(name, text)).map_err(invalid);
        match plan.source {
            Source::File(path) => own.extend(["--config".into(), path.display().to_string()]),
            Source::Generated(mut properties) => {
                if let Some(jaas) = &plan.jaas {
                    let path = write("jaas.conf", jaas)?;
                    properties.set("sasl.jaasFile", &path.display().to_string(), "the generated JAAS file");
                }
                if let Some(port) = plan.fallback_port
                    && !arguments.iter().any(|word| word.contains("secureClientPort="))
                {
                    properties.set("clientPort", &port, "ZOO_PORT");
                }
                let path = write("zoo.cfg", &properties.text())?;
                own.extend(["--config".into(), path.display().to_string()]);
            }
            Source::Overrides => {}
        }
        own.extend(plan.overrides.into_iter().flat_map(|setting| ["-o".into(), setting]));

        let has_level = environment.contains_key("CORRAL_LOG")
            || arguments.iter().any(|word| word == "--log" || word.starts_with("--log="));
        if !has_level && let Some(level) = plan.log_level {
            own.push(format!("--log={level}"));
        }

        environment.append(&mut plan.environment);
        environment.insert(IMAGE_VARIABLE.into(), Layout::name(plan.layout).into());
        Ok(Launch {
            warnings: plan.warnings,
            is_generated,
            exposes_admin: plan.exposes_admin,
            first_acl: plan.first_acl,
            ..Launch::configured([own, arguments].concat(), environment)?
        })
    }

    /// Checks the directories and the ports of a server in a container, and returns warnings. Fails if the server would
    /// start on the wrong data.
    pub fn check(&self, config: &Config) -> Result<Vec<String>, String> {
        if !self.is_in_container {
            return Ok(Vec::new());
        }

        let peers = config.members.iter().flat_map(|members| members.all.keys().filter(|id| **id != members.me));
        let directories = Directories {
            data: &config.data_dir,
            log: &config.log_dir,
            peers: peers.map(ToString::to_string).collect(),
        };

        let mut warnings = Vec::new();
        if !self.may_start_empty {
            warnings.extend(directories.check_empty_start(&RealContainer).map_err(|refusal| refusal.to_string())?);
        }

        if self.is_bitnami() && !self.is_generated {
            logins::check_own_file(&self.environment, config)?;
        }
        logins::check(config)?;
        warnings.extend(directories.warnings(&RealContainer));
        if let Some(port) = config.client_port
            && self.is_bitnami()
            && self.is_generated
            && config.tls.as_ref().is_some_and(|tls| tls.port.is_some())
        {
            warnings.push(format!(
                "port {port} accepts plaintext clients although TLS is on; set ZOO_PORT_NUMBER=off to close it, and \
                 remove it from the server lines of a reconfigured ensemble"
            ));
        }
        Ok(warnings)
    }

    fn is_bitnami(&self) -> bool {
        self.environment.get(IMAGE_VARIABLE).is_some_and(|layout| layout == Layout::Bitnami.name())
    }

    pub fn apply_defaults(&self, config: &mut Config) {
        config.is_in_container = self.is_in_container;
        config.may_drop_voters = self.may_drop_voters;
        // The layout has put the log where ZooKeeper's image has it.
        config.is_log_dir_set |= self.is_generated;

        // The operator has not chosen to open the port, so it must not give other hosts more than statistics.
        if self.exposes_admin
            && config.http.admin.is_some()
            && config.set_admin_default("admin.serverAddress", "0.0.0.0")
        {
            for key in data_keys() {
                config.set_admin_default(key, "false");
            }
        }
    }

    /// Lets the liveness check pass while the data is loaded or converted. [`Launch::started`] ends that.
    pub fn begin_loading(&mut self) {
        let Some(dir) = &self.runtime_dir else { return };
        match dir.lock(runtime_dir::LOADING) {
            Ok(lock) => self.loading = Some(lock),
            Err(why) => tracing::warn!("{why}; health checks will fail until the data is loaded"),
        }
    }

    /// Applies the image's defaults, and tells the health checks where the server will listen.
    pub fn prepare(&self, config: &mut Config) {
        self.warn_of_replaced_digest(config);
        self.apply_defaults(config);

        if self.is_bitnami()
            && let Err(error) = logins::record(config)
        {
            tracing::warn!("{}", explain_write_error(&config.data_dir, &error));
        }

        if let Some(dir) = &self.runtime_dir
            && let Err(why) = probes::publish(dir, config)
        {
            tracing::warn!("{why}; health checks assume port 2181");
        }
    }

    fn warn_of_replaced_digest(&self, config: &Config) {
        let key = layouts::SUPER_DIGEST;
        let variable = layouts::SUPER_PASSWORD;

        let mut digests = config.settings.iter().rev().filter(|setting| setting.key == key);
        if self.environment.contains_key(variable)
            && let Some(last) = digests.next()
            && digests.any(|other| other.value != last.value)
        {
            warn_of_settings(&[format!("{key} has no effect, because {variable} replaces it; remove one of the two")]);
        }
    }

    /// Starts what has to be done while the server runs.
    pub fn started(&mut self, data_dir: &Path) -> Result<(), String> {
        self.loading = None;

        let Some(acl) = self.first_acl.take() else { return Ok(()) };
        first_acl::start(acl, data_dir)
    }

    /// Lets the health checks pass although no server runs, so that a rollout continues with the next pod.
    pub fn reverted(&self) {
        if let Some(dir) = &self.runtime_dir
            && let Err(why) = dir.write(runtime_dir::REVERTED, "")
        {
            tracing::warn!("{why}; health checks will fail");
        }
    }
}

/// Writes `myid`, and records that a new data directory needs its first ACL.
fn write_my_id(plan: &Plan) -> Result<(), String> {
    let dir = &plan.data_dir;
    let path = dir.join("myid");
    let explain = |error: io::Error| explain_write_error(dir, &error);

    let has_data = (&RealContainer as &dyn Container).has_data(dir);
    if has_data {
        rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).map_err(|error| explain(error.into()))?;
    }

    let id = match plan.my_id {
        MyId::IfMissing(id) if !path.exists() => id,
        MyId::Always(id) if !config::text::read(&path).is_ok_and(|text| text.trim() == id.to_string()) => id,
        _ => return Ok(()),
    };

    fs::create_dir_all(dir).map_err(explain)?;
    if plan.first_acl.is_some() && !has_data {
        write_durably(&dir.join(first_acl::PENDING), "").map_err(explain)?;
    }
    write_durably(&path, &format!("{id}\n")).map_err(explain)
}

fn explain_write_error(dir: &Path, error: &io::Error) -> String {
    let owner = dir.ancestors().find_map(|dir| fs::metadata(dir).ok()).map_or(0, |found| found.uid());
    let uid = rustix::process::geteuid().as_raw();
    let advice = match error.kind() {
        io::ErrorKind::PermissionDenied => format!("run the container as its owner, uid {owner}, or chown it"),
        _ => "mount a writable volume there".to_owned(),
    };
    format!("{}: uid {uid} cannot write there: {error}; {advice}", dir.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_the_image_opens_serves_no_snapshots() {
        for (setting, host, has_snapshots) in [
            ("tickTime=1", "0.0.0.0", false),
            ("admin.snapshot.enabled=true", "0.0.0.0", true),
            ("admin.serverAddress=::", "::", true),
        ] {
            let (mut config, _) = config::tests::from_arguments([setting]).unwrap();
            Launch { exposes_admin: true, ..Launch::default() }.apply_defaults(&mut config);

            assert_eq!(config.http.admin, Some((host.to_owned(), 8080)), "{setting}");
            assert_eq!(config.http.snapshot_interval.is_some(), has_snapshots, "{setting}");
        }
    }
}
