//! `corral-tool export`: writes the data of a stopped Corral server into a new `dataDir` for an Apache server.
//!
//! **Not here**: the conversion itself ([`corral_server::conversion::export`]).

use crate::backup::base::Base;
use crate::failure::Failure;
use crate::log::repair::refuse_inside;
use crate::prediction::{Depth, Server};
use corral_engine::StorageError;
use corral_engine::disk::files::{Files, RealFiles};
use corral_engine::disk::replace_file::{replace_file, sync_dir};
use corral_engine::shell::quoted_path;
use corral_server::conversion::apache::directory::LEVEL;
use corral_server::conversion::error::ConversionError;
use corral_server::conversion::export::{Export, members_reminder};
use corral_server::conversion::new_dir::NewDir;
use corral_server::conversion::summary;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// What to export, and where to.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The dataDir of the stopped server
    #[arg(value_name = "CORRAL_DIR")]
    from: PathBuf,
    /// The dataDir of the ZooKeeper server, which must be empty or not exist yet
    #[arg(value_name = "APACHE_DIR")]
    to: PathBuf,
    /// The server's dataLogDir, if it has one
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Export even if ZooKeeper cannot verify the passwords of some sessions, which their clients then lose
    #[arg(long)]
    end_sessions: bool,
}

/// Leaves nothing new if it fails.
pub fn run(options: &Options, out: &mut dyn Write, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let Options { from, to, log_dir, end_sessions } = options;
    refuse_inside(to, from)?;
    if let Some(log_dir) = log_dir {
        refuse_inside(to, log_dir)?;
    }
    if Base::list(from).is_ok_and(|bases| !bases.is_empty()) {
        let from = quoted_path(from);
        let why = format!("{from}: this is a backup; run `corral-tool restore {from} COPY` first, and export the copy");
        return Err(Failure::Usage(why));
    }

    let server = Server::locate(from, log_dir.as_deref())?;
    let Some(_hold) = server.files.hold()? else {
        let from = quoted_path(from);
        let to = quoted_path(to);
        return Err(Failure::Failed(format!(
            "{from}: a server is running here; stop it, or export a copy: `corral-tool backup {from} BACKUP`, `corral-tool \
             restore BACKUP COPY`, `corral-tool export COPY {to}`"
        )));
    };
    let export = read(&server, warn)?;
    if !end_sessions {
        export.check_sessions(from)?;
    }

    let target = NewDir::create(to)?;
    let unfinished = to.join("version-2.new");
    let exported = summary(&export.tree);
    let is_member = export.is_member();
    if is_member {
        export.write_with_log(&unfinished, &unfinished)?;
    } else {
        export.write(&unfinished)?;
    }
    copy_myid(from, to)?;

    let final_path = to.join(LEVEL);
    RealFiles.rename(&unfinished, &final_path).map_err(StorageError::io("rename the data to", &final_path))?;
    sync_dir(&RealFiles, to)?;
    target.keep();

    writeln!(out, "{}: {exported}", to.display())?;
    if is_member {
        writeln!(
            out,
            "The last transactions are in {LEVEL}/log.*. If ZooKeeper has a dataLogDir, move that file to {LEVEL} there"
        )?;
    }
    if let Some(reminder) = members_reminder(from) {
        writeln!(out, "{reminder}")?;
    }
    Ok(())
}

/// Copies `myid` between two data directories, if the server has one.
fn copy_myid(from: &Path, to: &Path) -> Result<(), StorageError> {
    let path = from.join("myid");
    match fs::read(&path) {
        Ok(id) => replace_file(&RealFiles, to, "myid", &id),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StorageError::io("read", &path)(error)),
    }
}

/// Recovers the server's state. A failure says what the server itself would do.
fn read(server: &Server, warn: &mut dyn FnMut(&str)) -> Result<Export, Failure> {
    server.predict(Depth::Metadata)?.check()?;

    let error = match Export::read(&server.files, server.member, None, |_| (), warn) {
        Ok(export) => return Ok(export),
        Err(error) => error,
    };

    let prediction = server.predict(Depth::Tree)?;
    if let ConversionError::Storage(_) = error {
        // The prediction reports the same refusal.
        prediction.check()?;
    }
    Err(prediction.annotate(error.into()))
}
