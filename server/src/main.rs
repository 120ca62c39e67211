//! `corral-server`: reads its configuration, starts the server, prints a banner, and runs until SIGTERM or
//! SIGINT. In the container image it is also the entry point ([`container`]).
//!
//! The exit codes are Apache ZooKeeper's: 0 after SIGTERM or SIGINT, 1 after a failure, 2 for an invalid
//! command line or configuration, 3 if the data directory cannot be used, 14 if the ports for other members
//! cannot be used.
//!
//! **Invariant**: a start exits with 2 only because of the operator's settings. The packaged unit retries other
//! failures.

#![expect(clippy::disallowed_methods, reason = "the entry point of the process: one thread waits for signals")]

use clap::{CommandFactory, Parser};
use corral_server::auth::session_secrets;
use corral_server::cli::logging::{self, Logger, LoggingOptions, warn_of_settings};
use corral_server::cli::{manuals, usage};
use corral_server::config::{self, ConfigError, Defaults, Origin};
use corral_server::container::{self, Launch};
use corral_server::membership_store::is_stored_file;
use corral_server::os::host_defaults;
use corral_server::process::embedded::local_settings;
use corral_server::process::memory_monitor::MemoryMonitor;
use corral_server::process::security;
use corral_server::process::start::{StartError, start};
use corral_server::storage::{self, risks};
use crossbeam::channel::{Receiver, Sender, after, bounded, never, select, tick};
use rustix::process::{Resource, Rlimit, WaitOptions, getrlimit, setrlimit};
use sd_notify::NotifyState;
use serde_json::json;
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;
use signal_hook::iterator::Signals;
use std::io::{ErrorKind, Write as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A coordination server that speaks the Apache ZooKeeper protocols.
///
/// Without a configuration it runs standalone on 127.0.0.1:2181 with its data in ./corral-data.
#[derive(Parser)]
#[command(name = "corral-server", version, long_version = corral_server::cli::version::long_version())]
struct Options {
    /// A configuration file in ZooKeeper's format.
    #[arg(long, short, value_name = "zoo.cfg")]
    config: Option<PathBuf>,
    /// The configuration file as a positional argument; equivalent to --config.
    #[arg(value_name = "zoo.cfg", conflicts_with = "config", value_parser = parse_file)]
    file: Option<PathBuf>,
    /// Set one configuration key, overriding the file. May be repeated.
    #[arg(short = 'o', value_name = "key=value")]
    settings: Vec<String>,
    /// Run a server for tests on free loopback ports, print its addresses as JSON, and remove its data when it exits.
    #[arg(long, conflicts_with_all = ["config", "file", "check_config", "revert"])]
    temporary: bool,
    /// Check the configuration, print each security setting with its source and what a start would do with the data,
    /// and exit: 0 if the configuration is valid, 2 if not.
    #[arg(long)]
    check_config: bool,
    /// Convert the data of this stopped server back into Apache ZooKeeper's format, in place, and exit.
    #[arg(long, conflicts_with = "check_config")]
    revert: bool,
    /// Revert even if ZooKeeper cannot verify the passwords of some sessions, which their clients then lose.
    #[arg(long, conflicts_with = "check_config")]
    end_sessions: bool,
    #[command(flatten)]
    logging: LoggingOptions,
}

/// What `--temporary` adds to the settings of an embedded server. Small segments make the start quick.
const TEMPORARY: [&str; 5] = [
    "admin.enableServer=true",
    "4lw.commands.whitelist=*,rqld,ydld",
    "extendedTypesEnabled=true",
    "preAllocSize=1024",
    "coreThreads=1",
];

const EXIT_FAILURE: u8 = 1;
const EXIT_INVALID_CONFIG: u8 = 2;
const EXIT_UNUSABLE_DATA: u8 = 3;
const EXIT_CANNOT_BIND: u8 = 14;

/// Parses the file that is named without an option.
fn parse_file(text: &str) -> Result<PathBuf, String> {
    let path = PathBuf::from(text);
    if text.contains('=') && !path.exists() { Err(format!("a setting needs -o: -o {text}")) } else { Ok(path) }
}

fn main() -> ExitCode {
    corral_net::names::need_no_plug_ins();
    if let Some(code) = manuals::write_if_requested(Options::command) {
        return code;
    }
    corral_server::cli::hide_new_files_from_others();

    let mut launch = match container::enter() {
        ControlFlow::Continue(launch) => launch,
        ControlFlow::Break(code) => return code,
    };
    let arguments = std::iter::once("corral-server".into()).chain(launch.arguments.clone());
    let Options { config, file, mut settings, temporary, check_config, revert, end_sessions, logging } =
        match Options::try_parse_from(arguments) {
            Ok(options) => options,
            Err(error) => return usage::explain("corral-server", &error),
        };

    let file = config.or(file);
    let defaults = host_defaults();
    if check_config {
        return check(&launch, file.as_deref(), &settings, &defaults);
    }

    let logger = Logger::install(logging);
    launch.begin_loading();
    warn_of_settings(&launch.warnings);

    // Install the handlers before the server becomes visible: a client that sees it running may stop it at
    // once. A start can take long and is simply broken off. A conversion that is broken off must not look successful,
    // and a temporary server must remove its data.
    let is_starting = Arc::new(AtomicBool::new(!temporary));
    let (signal_sender, signals) = bounded(1);
    let reverts = revert || launch.reverts;
    if let Err(error) = watch_signals(signal_sender, &is_starting, i32::from(reverts)) {
        return fail(&logger, EXIT_FAILURE, &format!("cannot install the signal handlers: {error}"));
    }

    let create_dir = || tempfile::Builder::new().prefix("corral-").tempdir();
    let temporary_dir = match temporary.then(create_dir).transpose() {
        Ok(dir) => dir,
        Err(error) => {
            return fail(&logger, EXIT_UNUSABLE_DATA, &format!("{error}; set TMPDIR to a writable directory"));
        }
    };
    if let Some(dir) = &temporary_dir {
        settings = local_settings(dir.path(), &[TEMPORARY.map(str::to_owned).to_vec(), settings].concat());
    }

    let (config, warnings) = match config::load_in(&launch.environment, file.as_deref(), &settings, &defaults) {
        Ok(loaded) => loaded,
        Err(error) => return fail(&logger, load_exit_code(&error, file.as_deref(), &settings), &error.to_string()),
    };
    warn_of_settings(&warnings);

    if let Err(error) = raise_descriptor_limit() {
        tracing::warn!("cannot raise the open-file limit (RLIMIT_NOFILE): {error}");
    }

    if reverts {
        warn_of_settings(session_secrets::revert_warning(&config).as_slice());
        let report = match storage::revert(&config, end_sessions) {
            Ok(report) => report,
            Err(error) => return fail(&logger, EXIT_UNUSABLE_DATA, &error.to_string()),
        };
        is_starting.store(false, Ordering::SeqCst);
        logger.end();
        logger.banner(&report);

        if !revert {
            launch.reverted();
            tracing::warn!("CORRAL_REVERT is set, so no server runs; replace this container by ZooKeeper's");
            _ = signals.recv();
        }
        logger.end();
        return ExitCode::SUCCESS;
    }

    serve(config, &mut launch, &logger, &is_starting, &signals, temporary)
}

/// Starts the server, and runs it until a signal arrives or it fails.
fn serve(
    mut config: config::Config,
    launch: &mut Launch,
    logger: &Logger,
    is_starting: &AtomicBool,
    signals: &Receiver<&'static str>,
    is_temporary: bool,
) -> ExitCode {
    // systemd sets this for a service. Someone who tries the server by hand needs no such warning.
    if launch.environment.contains_key("NOTIFY_SOCKET") && !is_temporary {
        warn_of_settings(&path_warnings(&config));
    } else {
        warn_of_settings(&package_warnings(&config));
    }
    match launch.check(&config) {
        Ok(warnings) => warn_of_settings(&warnings),
        Err(error) => return fail(logger, EXIT_UNUSABLE_DATA, &error),
    }

    launch.prepare(&mut config);
    let data_dir = config.data_dir.clone();
    let mut memory = MemoryMonitor::default();
    let (mut server, banner) = match memory.during(|| start(config)) {
        Ok(started) => started,
        Err(error @ StartError::Store(_)) => return fail(logger, EXIT_UNUSABLE_DATA, &error.to_string()),
        Err(error @ StartError::Ports(_)) => return fail(logger, EXIT_CANNOT_BIND, &error.to_string()),
        Err(error) => return fail(logger, EXIT_FAILURE, &error.to_string()),
    };

    is_starting.store(false, Ordering::SeqCst);
    if is_temporary {
        let addresses =
            json!({"client": server.address(), "secure": server.secure_address(), "admin": server.admin_address()});
        logging::print(&addresses.to_string());
    } else {
        logger.banner(&banner);
    }
    if let Err(error) = launch.started(&data_dir) {
        _ = server.stop();
        return fail(logger, EXIT_FAILURE, &error);
    }

    // Without systemd this does nothing.
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    let watchdog = sd_notify::watchdog_enabled().map_or_else(never, |limit| tick(limit / 4));
    let mut memory_check = after(memory.check());
    let failure = loop {
        select! {
            recv(signals) -> signal => {
                tracing::info!("stopping: {}", signal.unwrap_or("the signal thread ended"));
                break None;
            }
            recv(server.ended()) -> ended => break ended.ok().and_then(Result::err),
            recv(memory_check) -> _ => memory_check = after(memory.check()),
            recv(watchdog) -> _ => if server.is_alive() {
                let _ = sd_notify::notify(&[NotifyState::Watchdog]);
            }
        }
    };

    let _ = sd_notify::notify(&[NotifyState::Stopping]);
    match (failure, server.stop()) {
        (None, Ok(())) => {
            logger.end();
            ExitCode::SUCCESS
        }
        (Some(error), _) | (None, Err(error)) => fail(logger, EXIT_FAILURE, &error),
    }
}

/// The exit code for an error in loading the configuration. Only a mistake in the operator's settings is final. A file
/// that has an I/O error, or that is missing from a data directory, may be on a disk that returns.
fn load_exit_code(error: &ConfigError, config_file: Option<&Path>, settings: &[String]) -> u8 {
    let is_config_file = |path: &Path| config_file == Some(path);
    let is_final = match error {
        ConfigError::Read { path, source } => {
            use ErrorKind::{InvalidFilename, IsADirectory, NotADirectory, NotFound, PermissionDenied};
            let is_wrong_path =
                matches!(source.kind(), NotFound | InvalidFilename | IsADirectory | NotADirectory | PermissionDenied);
            let belongs_to_data = || is_stored_file(path) || config::is_in_data_directory(path, config_file, settings);
            is_wrong_path && (is_config_file(path) || !belongs_to_data())
        }
        ConfigError::Syntax { origin, .. }
        | ConfigError::UnknownKey { origin, .. }
        | ConfigError::BadValue { origin, .. }
        | ConfigError::Refused { origin, .. } => match origin {
            Origin::File { path, .. } => is_config_file(path) || !is_stored_file(path),
            Origin::CommandLine | Origin::Java(_) => true,
        },
        ConfigError::Missing { .. } => true,
    };

    if is_final { EXIT_INVALID_CONFIG } else { EXIT_UNUSABLE_DATA }
}

fn fail(logger: &Logger, code: u8, error: &str) -> ExitCode {
    // Any step of a start can be the one that finds no free descriptor.
    if error.contains(&std::io::Error::from(rustix::io::Errno::MFILE).to_string()) {
        logger.fail(&format!("{error}; raise the open-file limit (ulimit -n, LimitNOFILE), or lower coreThreads"));
    } else {
        logger.fail(error);
    }
    ExitCode::from(code)
}

/// A line for each data directory that may not survive a restart.
fn path_warnings(config: &config::Config) -> Vec<String> {
    let mut warnings = Vec::from_iter(
        config::unsafe_data_paths(&config.settings).iter().map(|(what, remedy)| format!("{what}; {remedy}")),
    );
    warnings.extend(package_warnings(config));
    warnings
}

/// A line for each data directory that ZooKeeper's package would take back or delete.
fn package_warnings(config: &config::Config) -> Vec<String> {
    if !config::old_package::is_present() {
        return Vec::new();
    }
    let owned = config::old_package::owned_data_paths(&config.settings);
    owned.iter().map(|(what, remedy)| format!("{what}; {remedy}")).collect()
}

/// Prints each problem of the configuration, and whether a server would start with it.
fn check(launch: &Launch, file: Option<&Path>, settings: &[String], defaults: &Defaults) -> ExitCode {
    let (errors, warnings) = config::check(&launch.environment, file, settings, defaults);
    print_warnings(&launch.warnings);
    print_warnings(&warnings);
    for error in &errors {
        print_line(&format!("error: {error}"));
    }

    // An error here is among those that were just printed.
    let Ok((mut config, _)) = config::load_in(&launch.environment, file, settings, defaults) else {
        return ExitCode::from(EXIT_INVALID_CONFIG);
    };
    launch.apply_defaults(&mut config);
    if let Err(error) = check_files(launch, &config) {
        print_line(&format!("error: {error}"));
        return ExitCode::from(EXIT_INVALID_CONFIG);
    }

    report_data(&config);
    print_line("ok");
    ExitCode::SUCCESS
}

/// Checks the directories and credentials that a valid configuration names, and prints its security settings.
fn check_files(launch: &Launch, config: &config::Config) -> Result<(), String> {
    print_warnings(&path_warnings(config));
    print_warnings(&launch.check(config)?);

    let summary = security::check(config).map_err(|error| error.to_string())?;
    print_warnings(&summary.warnings);
    for line in &summary.lines {
        print_line(line);
    }
    Ok(())
}

/// Prints what a start would do with the data. This does not affect the exit code, because a configuration is often
/// checked before its data is in place.
fn report_data(config: &config::Config) {
    print_warnings(&risks::storage_warnings(config));

    match storage::preview(config) {
        Ok(lines) => {
            for line in lines {
                print_line(&format!("data: {line}"));
            }
        }
        Err(refusal) => print_line(&format!("warning: a start would be refused: {refusal}")),
    }
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        print_line(&format!("warning: {warning}"));
    }
}

/// Ignores errors, because a reader such as `head` may close the pipe. The exit code still has the result.
fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Raises the soft limit of open files and connections to the hard limit of the system.
fn raise_descriptor_limit() -> rustix::io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })
}

/// Passes on SIGTERM and SIGINT. While `is_starting` is true, they end the process at once with `exit_code`. SIGHUP
/// only leads to a message.
///
/// The server starts no other processes. But as process 1 of a container it becomes the parent of those that have lost
/// theirs, such as a part of a probe that was broken off. They must be waited for, or they fill the table of processes.
fn watch_signals(
    signal_sender: Sender<&'static str>,
    is_starting: &Arc<AtomicBool>,
    exit_code: i32,
) -> std::io::Result<()> {
    for signal in [SIGTERM, SIGINT] {
        register_conditional_shutdown(signal, exit_code, is_starting.clone())?;
    }

    let mut signals = Signals::new([SIGTERM, SIGINT, SIGHUP, SIGCHLD])?;
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        for signal in signals.forever() {
            let name = match signal {
                SIGTERM => "SIGTERM",
                SIGINT => "SIGINT",
                SIGCHLD => {
                    while let Ok(Some(_)) = rustix::process::wait(WaitOptions::NOHANG) {}
                    continue;
                }
                _ => {
                    tracing::info!("SIGHUP is ignored: a changed configuration takes effect after a restart");
                    continue;
                }
            };
            let _ = signal_sender.try_send(name);
        }
    })?;
    Ok(())
}
