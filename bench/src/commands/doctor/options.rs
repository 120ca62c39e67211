//! The options of `doctor`, and the server that they describe.
//!
//! **Invariant**: a [`Config`] from these options has directories that exist and can be written to.

use crate::cli::arguments;
use clap::Args;
use corral_server::config::{self, Config, Defaults};
use std::path::{Path, PathBuf};

/// Finds out what makes a server's commits slow or unsafe on this machine, and what to do about it.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Exit codes: 0 if there are no serious findings, 1 if there are or the measurement fails, 2 for \
                        invalid options. The command writes to new directories inside DIR for about ten seconds, and \
                        then removes them. Run it as the same user and in the same container as the server."
)]
pub(crate) struct DoctorOptions {
    /// The server's log directory, followed by its snapshot directory if that is different
    #[arg(value_name = "DIR", conflicts_with = "config")]
    pub dirs: Vec<PathBuf>,

    /// Read the directories and the log settings from a server's configuration file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Also write the report to this file as JSON. With -, the JSON goes to stdout and the table to stderr
    #[arg(long, value_name = "FILE|-")]
    pub json: Option<PathBuf>,
}

impl DoctorOptions {
    pub(crate) fn server(&self) -> Result<Config, String> {
        let set = |key: &str, dir: &Path| format!("{key}={}", dir.display());
        let settings = match &self.dirs[..] {
            [] if self.config.is_none() => {
                return Err("specify the directories of a server, or its configuration file with --config".into());
            }
            [] => vec![],
            [both] => vec![set("dataDir", both)],
            [log, snapshots] => vec![set("dataLogDir", log), set("dataDir", snapshots)],
            more => {
                return Err(format!("a server has at most two directories, for log and snapshots, not {}", more.len()));
            }
        };

        let (config, _) = config::load(self.config.as_deref(), &settings, &Defaults { cores: 1 })
            .map_err(|error| error.to_string())?;
        check_dir(&config.log_dir)?;
        check_dir(&config.data_dir)?;
        Ok(config)
    }

    /// What to know before the run: two directories may have been meant as two candidates for the log.
    pub(crate) fn notice(&self) -> Option<String> {
        let [log, snapshots] = &self.dirs[..] else { return None };
        let log = log.display();
        let snapshots = snapshots.display();
        Some(format!(
            "checking one server with its log in {log} and its snapshots in {snapshots}. To compare two disks, run: \
             corral-bench disks --log-dir {log} --log-dir {snapshots} --log-io auto --log-sync auto"
        ))
    }
}

fn check_dir(dir: &Path) -> Result<(), String> {
    arguments::check_dir(dir)?;
    // Rights alone do not say whether a file system can be written to.
    tempfile::tempdir_in(dir).map(drop).map_err(|error| format!("cannot write to {}: {error}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::fs;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        doctor: DoctorOptions,
    }

    fn server(arguments: &[&str]) -> Result<Config, String> {
        Cli::try_parse_from([&["doctor"], arguments].concat()).map_err(|error| error.to_string())?.doctor.server()
    }

    #[test]
    fn directories_come_from_the_arguments_or_a_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let data = dir.path().join("data");
        fs::create_dir(&log).unwrap();
        fs::create_dir(&data).unwrap();
        let log = log.to_str().unwrap();
        let data = data.to_str().unwrap();
        let dirs = |config: Config| (config.log_dir.display().to_string(), config.data_dir.display().to_string());
        assert_eq!(dirs(server(&[log]).unwrap()), (log.into(), log.into()));
        assert_eq!(dirs(server(&[log, data]).unwrap()), (log.into(), data.into()));
        let notice = |dirs: &[&str]| Cli::parse_from([&["doctor"], dirs].concat()).doctor.notice();
        let message = notice(&[log, data]).unwrap();
        assert!(message.contains(&format!("its log in {log} and its snapshots in {data}")), "{message}");
        assert!(message.contains(&format!("disks --log-dir {log} --log-dir {data} ")), "{message}");
        assert_eq!(notice(&[log]), None);
        let file = dir.path().join("zoo.cfg");
        fs::write(&file, format!("clientPort=2181\ndataDir={data}\ndataLogDir={log}\n")).unwrap();
        let file = file.to_str().unwrap();
        assert_eq!(dirs(server(&["--config", file]).unwrap()), (log.into(), data.into()));

        for (arguments, words) in [
            (&[][..], "--config"),
            (&[log, data, log], "at most two directories"),
            (&["/no/such/dir"], "cannot access /no/such/dir"),
            (&[log, file], "is not a directory"),
            (&["/proc"], "cannot write to /proc"),
            (&["--config", "/no/zoo.cfg"], "/no/zoo.cfg"),
            (&["--config", file, log], "cannot be used with"),
        ] {
            let why = server(arguments).unwrap_err();
            assert!(why.contains(words), "{why}");
        }
    }
}
