//! `corral-tool export`: writes the data of a Corral server for an Apache server.
//!
//! The snapshots and the log are restored as at a start of the server. The resulting tree becomes one snapshot in
//! Apache's format, without a log.
//!
//! **Invariants**: the server's files are only read. The Apache server starts with the same nodes, access control
//! lists, sessions, epochs and last transaction, and checks the digest of the tree.

use crate::apache::{directory::LEVEL, snapshot};
use crate::backup::base::Base;
use crate::failure::Failure;
use crate::log::counted;
use crate::log::repair::refuse_inside;
use crate::new_dir::NewDir;
use corral_engine::StorageError;
use corral_engine::disk::files::{Files, RealFiles};
use corral_engine::disk::replace_file::{make_dir, replace_file, sync_dir};
use corral_engine::history::History;
use corral_engine::history::epochs::Promised;
use corral_engine::history::restore;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;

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
}

/// Exports, and reports what the ZooKeeper server will have.
///
/// # Errors
/// See [`Failure`]. Nothing new is left then.
pub fn run(options: &Options, out: &mut dyn Write, notes: &mut dyn FnMut(&str)) -> Result<(), Failure> {
    let Options { from, to, log_dir: logs } = options;
    [from].into_iter().chain(logs).try_for_each(|old| refuse_inside(to, old))?;
    if Base::list(from).is_ok_and(|bases| !bases.is_empty()) {
        let from = from.display();
        let why = format!("{from}: this is a backup; run `corral-tool restore {from} COPY` first, and export the copy");
        return Err(Failure::Usage(why));
    }
    let files = History::read(from, logs.as_deref()).map_err(Failure::of_argument)?;
    let Some(_hold) = files.hold()? else {
        let (from, to) = (from.display(), to.display());
        return Err(Failure::Failed(format!(
            "{from}: a server is running here; stop it, or export a copy: `corral-tool backup {from} BACKUP`, `corral-tool \
             restore BACKUP COPY`, `corral-tool export COPY {to}`"
        )));
    };
    let restored = restore::restore(&files.snapshots, &files.log, 0, |_| ())?;
    restored.unusable.iter().for_each(|damage| notes(&format!("{damage}; falling back to the previous snapshot")));
    if let Some(why) = files.missing(restored.recovered.last, restored.recovered.log_last)? {
        return Err(Failure::Failed(format!(
            "{why}; if the server has a separate dataLogDir, specify it with --log-dir"
        )));
    }
    let (tree, last) = (&restored.tree, restored.tree.last_applied());

    let target = NewDir::create(to)?;
    let unfinished = to.join("version-2.new");
    make_dir(&RealFiles, &unfinished)?;
    let promised = files.promised()?;
    if files.is_given_up() || promised.is_some_and(|promised| promised.current < last.epoch()) {
        let why = "this member has not finished synchronizing with its leader; export another member";
        return Err(Failure::Failed(format!("{}: {why}", from.display())));
    }
    if let Some(Promised { accepted, current, .. }) = promised {
        for (name, epoch) in [("acceptedEpoch", accepted), ("currentEpoch", current)] {
            replace_file(&RealFiles, &unfinished, name, epoch.to_string().as_bytes())?;
        }
    }
    let accepted = promised.map_or(0, |promised| promised.accepted);
    let id = from.join("myid");
    match fs::read(&id) {
        Ok(id) => replace_file(&RealFiles, to, "myid", &id)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(StorageError::io("read", &id)(error).into()),
    }
    snapshot::write(&RealFiles, &unfinished, tree, accepted)?;
    let final_path = to.join(LEVEL);
    RealFiles.rename(&unfinished, &final_path).map_err(StorageError::io("rename the data to", &final_path))?;
    sync_dir(&RealFiles, to)?;
    target.keep();
    let (nodes, sessions) = (counted(tree.len() as u64, "node"), counted(tree.sessions().len() as u64, "session"));
    writeln!(out, "{}: {nodes} and {sessions}, up to transaction {last}", to.display())?;
    // The server's zoo.cfg may be read-only, and have older members.
    let members = from.join("membership/zoo.cfg.dynamic");
    if members.exists() {
        writeln!(out, "ZooKeeper's configuration must list the members in {}", members.display())?;
    }
    Ok(())
}
