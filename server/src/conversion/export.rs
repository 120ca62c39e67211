//! Writes the data of a Corral server for an Apache server.
//!
//! The snapshots and the log are restored as at a start of the server. The result becomes one snapshot in Apache's
//! format ([`Export::write`]), or a snapshot and a log ([`Export::write_with_log`]).
//!
//! **Invariants**: the server's files are only read. The Apache server starts with the same nodes, access control
//! lists, sessions, epochs and last transaction.

use super::apache::log::LogWriter;
use super::apache::snapshot;
use super::error::ConversionError;
use corral_engine::disk::files::RealFiles;
use corral_engine::disk::replace_file::{make_dir, replace_file};
use corral_engine::disk::thresholds::Thresholds;
use corral_engine::history::epochs::Promised;
use corral_engine::history::restore::Progress;
use corral_engine::history::session_secret;
use corral_engine::history::start_plan::Effect;
use corral_engine::history::{StartPlan, StoredHistory};
use corral_engine::snapshot::reader;
use corral_engine::txnlog::recover_after;
use corral_engine::{StorageError, Tree};
use corral_machine::requests::session_mark::marked_sessions;
use corral_proto::{ErrorCode, Jute, SessionId, Txn, TxnEntry, TxnHeader, Xid, Zxid};
use std::path::{Path, PathBuf};

/// The complete state of a stopped server.
#[derive(Debug)]
pub struct Export {
    pub tree: Tree,
    /// ZooKeeper expects the ephemeral nodes in the transaction that closes a session (`closeSessionTxn.enabled`).
    pub(super) lists_ephemerals: bool,
    promised: Option<Promised>,
    /// The snapshot from which the tree was restored, and the directory of the log.
    snapshot: Option<PathBuf>,
    log: PathBuf,
}

impl Export {
    /// Recovers the state that `plan` leads to, for [`Export::read`].
    pub(crate) fn recover(
        plan: StartPlan,
        files: &StoredHistory,
        progress: impl FnMut(Progress<'_>),
        warn: &mut dyn FnMut(&str),
    ) -> Result<Export, ConversionError> {
        let epochs = plan.inventory().epochs.clone().unwrap_or_default();
        let recovery = plan.recover(Thresholds::PRODUCTION, 0, progress).map_err(StorageError::from)?;
        for step in recovery.steps() {
            match step.effect() {
                Effect::LosesData | Effect::NeedsLeader => return Err(unsynchronized(files)),
                Effect::MayMixFiles => warn(&step.to_string()),
                Effect::Routine | Effect::Adopts | Effect::Survives(_) => {}
            }
        }

        let restored = recovery.into_data().ok_or_else(|| unsynchronized(files))?;
        let promised = epochs.promised_to_leaders(restored.recovered.last);
        if promised.is_some_and(|promised| promised.current < restored.tree.last_applied().epoch()) {
            return Err(unsynchronized(files));
        }
        for corruption in &restored.unusable {
            warn(&format!("{corruption}; falling back to the previous snapshot, as when the server starts"));
        }

        Ok(Export {
            tree: restored.tree,
            lists_ephemerals: true,
            promised,
            snapshot: restored.snapshot.map(|(path, _)| path),
            log: files.log.clone(),
        })
    }

    /// Fails if ZooKeeper would end sessions of the server in `data_dir`, because it cannot verify their passwords.
    pub fn check_sessions(&self, data_dir: &Path) -> Result<(), ConversionError> {
        let count = marked_sessions(&self.tree).count();
        if count == 0 || !data_dir.join(session_secret::FILE).exists() {
            return Ok(());
        }
        Err(ConversionError::Failed(format!(
            "{}: ZooKeeper cannot verify the passwords of {count} of the sessions, so their clients would lose them. \
             First run all members with sessionPassword.secrets=public until the clients have reconnected, or add \
             --end-sessions",
            data_dir.display()
        )))
    }

    /// Returns true for a member of an ensemble, whose last transactions may be uncommitted.
    pub fn is_member(&self) -> bool {
        self.promised.is_some()
    }

    /// Creates the directory `dir` with what ZooKeeper keeps in `version-2`, durably.
    pub fn write(&self, dir: &Path) -> Result<(), StorageError> {
        self.write_epochs_and_snapshot(dir, true)
    }

    fn write_epochs_and_snapshot(&self, dir: &Path, is_complete: bool) -> Result<(), StorageError> {
        make_dir(&RealFiles, dir)?;
        if let Some(Promised { accepted, current, .. }) = self.promised {
            for (name, epoch) in [("acceptedEpoch", accepted), ("currentEpoch", current)] {
                replace_file(&RealFiles, dir, name, epoch.to_string().as_bytes())?;
            }
        }

        let accepted = self.promised.map_or(0, |promised| promised.accepted);
        snapshot::write(&RealFiles, dir, &self.tree, is_complete.then_some(accepted))?;
        Ok(())
    }

    /// An upper bound in bytes for the log of [`Export::write_with_log`].
    pub fn log_bytes(&self) -> Result<u64, StorageError> {
        let mut bytes = 0;
        if self.promised.is_some() {
            let start = self.snapshot.as_deref().and_then(corral_engine::snapshot::start).unwrap_or_default();
            recover_after(&self.log, start, |record| bytes += LogWriter::record_bytes(record.bytes))?;
        }
        Ok(bytes)
    }

    /// Like [`Export::write`], with a log in the directory `log_dir`, which may be `dir`.
    ///
    /// A member's last transactions may be uncommitted, and ZooKeeper can truncate only its log. So the snapshot is of
    /// the first exact state after the member's own snapshot, which is committed, and the log has the rest.
    pub fn write_with_log(mut self, dir: &Path, log_dir: &Path) -> Result<(), StorageError> {
        if self.promised.is_none() {
            self.write(dir)?;
            return begin_log(log_dir, self.tree.last_applied())?.finish();
        }

        let exact_from = self.tree.exact_from();
        // Free the restored tree first, so that only one tree is in memory at a time.
        self.tree = Tree::new(0);
        if let Some(path) = &self.snapshot {
            self.tree = reader::load(path, 0, |_| ())?.0;
        }

        let start = self.tree.last_applied();
        let exact_from = exact_from.max(self.tree.newest_write());
        let mut base = start;
        recover_after(&self.log, start, |record| {
            if base < exact_from || self.tree.is_partial() {
                self.tree.apply(&record.entry, None);
                base = record.entry.header.zxid;
            }
        })?;
        // Even if the log stays empty here, a follower continues it without touching the snapshot or its epochs.
        self.write_epochs_and_snapshot(dir, false)?;

        let mut log = begin_log(log_dir, base)?;
        let mut written = Ok(());
        recover_after(&self.log, start, |record| {
            if written.is_ok() && record.entry.header.zxid > base {
                written = match record.entry.txn {
                    // ZooKeeper would read the list as a digest.
                    Txn::CloseSession { .. } if !self.lists_ephemerals => log.append(
                        &TxnEntry { txn: Txn::CloseSession { paths: None }, digest: None, ..record.entry }.to_vec(),
                    ),
                    _ => log.append(record.bytes),
                };
            }
        })?;
        written?;
        log.finish()
    }
}

/// The error for a member whose data only a leader can complete.
pub(crate) fn unsynchronized(files: &StoredHistory) -> ConversionError {
    ConversionError::Failed(format!(
        "{}: this member has not finished synchronizing with its leader; start it until it has, export another \
         member, or start ZooKeeper with empty directories, so that its leader sends it the data",
        files.layout().data_dir.display()
    ))
}

/// Begins a log with a placeholder for the snapshot's last transaction. ZooKeeper truncates its log after the first
/// record from the leader's zxid on, so without this one it would keep an uncommitted transaction that follows the
/// snapshot.
fn begin_log(dir: &Path, last: Zxid) -> Result<LogWriter, StorageError> {
    make_dir(&RealFiles, dir)?;
    let header = TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: last, time_ms: 0 };
    LogWriter::create(dir, &TxnEntry { header, txn: Txn::Error(ErrorCode::RuntimeInconsistency.code()), digest: None })
}

/// A reminder for a member whose ensemble was reconfigured. Its `zoo.cfg` may be read-only, and have older members.
pub fn members_reminder(data_dir: &Path) -> Option<String> {
    let members = data_dir.join("membership/zoo.cfg.dynamic");
    members.exists().then(|| format!("ZooKeeper's configuration must list the members in {}", members.display()))
}
