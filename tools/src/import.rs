//! `corral-tool import`: turns the data of a stopped Apache server into that of a new Corral server.
//!
//! **Not here**: the conversion itself ([`corral_server::conversion::import`]).

use crate::failure::Failure;
use crate::log::repair::refuse_inside;
use corral_server::conversion::import::{self, Source, Target};
use corral_server::conversion::log_writer::SEGMENT_BYTES;
use std::io::Write;
use std::path::PathBuf;

/// What to import, and where to.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The dataDir of the stopped ZooKeeper server, or a single snapshot
    #[arg(value_name = "APACHE_DIR|SNAPSHOT")]
    from: PathBuf,
    /// The dataDir of the new server, which must be empty or not exist yet
    #[arg(value_name = "CORRAL_DIR")]
    to: PathBuf,
    /// The ZooKeeper server's dataLogDir, if it has one
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// The new server's dataLogDir, if it is separate from the dataDir
    #[arg(long, value_name = "DIR")]
    corral_log_dir: Option<PathBuf>,
    /// Import the newest snapshot even though the log after it is missing; all later writes are lost
    #[arg(long, conflicts_with = "log_dir")]
    without_log: bool,
}

/// Leaves nothing new if it fails.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let Options { from, to, log_dir, corral_log_dir, without_log } = options;
    for new in [to].into_iter().chain(corral_log_dir) {
        refuse_inside(new, from)?;
        if let Some(log_dir) = log_dir {
            refuse_inside(new, log_dir)?;
        }
    }

    let source = Source { path: from, log: log_dir.as_deref(), without_log: *without_log };
    let target = Target { data: to, log: corral_log_dir.as_deref(), segment_bytes: SEGMENT_BYTES };
    let report = import::run(source, target, warn)?;
    Ok(writeln!(out, "{}: {report}", to.display())?)
}
