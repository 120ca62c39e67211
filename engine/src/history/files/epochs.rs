//! The two epoch numbers that a member must never forget: the newest epoch that it promised to a leader, and
//! the epoch of the last leader whose history it took over (Zab's `f.p` and `f.a`; Apache keeps them in
//! `acceptedEpoch` and `currentEpoch`).
//!
//! Both are in one small text file with a checksum, which is replaced as a whole. So no crash leaves one number
//! new and the other old. (ZOOKEEPER-2307 and ZOOKEEPER-4269: Apache has two files, and the server does not
//! start after a crash between them.)
//!
//! A member must be able to promise an epoch when its data disk is full: otherwise it could not take part in an
//! election, although its log disk has free space. So the file has a spare ([`crate::disk::replace_file`]).
//!
//! The file also says whether this member has lost its history, because its log was corrupt and quarantined. Such a
//! member no longer knows what it has acknowledged. It must not vote or count for a quorum until it has taken over a
//! leader's history. And it says whether the history is a leader's snapshot that was not completed.
//!
//! After a disaster recovery, it names the survivors until this member has taken over their first leader's history.
//!
//! Promises belong to one member, so the file names it. If the log is on another disk, a copy of the file is there.
//! Each file has a change counter, and the newer file wins. So a member whose data directory is an old copy still knows
//! its promises. If one of the files is corrupt, the other one is used.
//!
//! **Invariants**: neither number decreases once the member has had a leader; `current` ≤ `accepted`; a change is
//! durable when the call returns; a copy has the newest promise, or it is deleted.
//!
//! **Not here**: when an epoch is promised or taken over.

use super::cluster_id::Origin;
use super::from_backup;
use super::high_water_mark::HighWaterMark;
use crate::disk::files::Files;
use crate::disk::metadata_file::MetadataFile;
use crate::disk::opened_dir::OpenedDir;
use crate::disk::replace_file::sync_dir;
use crate::error::{Corruption, StorageError};
use crate::history::start::refusal::{Reason, Refusal};
use crate::snapshot::fuzzy_range::{FuzzyRange, parse_zxid};
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const FILE: &str = "epochs";

/// The epoch with which a standalone server becomes a member. Its transactions have epoch 0. But a member with
/// epoch 0 never had a complete history. No leader has established this epoch, so ZooKeeper must not be given it
/// ([`StoredEpochs::promised_to_leaders`]).
const FIRST_AS_MEMBER: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Record {
    accepted: u32,
    current: u32,
    is_lost: bool,
    is_incomplete: bool,
    fuzzy_ranges: Vec<FuzzyRange>,
    /// See [`Epochs::is_founding`]. `None` if the numbers decide ([`Record::is_standalone_history`]).
    founding: Option<bool>,
    /// The member that made the promises. `None` in files of older versions and from `corral-tool`.
    member: Option<ServerId>,
    credentials: Option<String>,
    origin: Origin,
    standalone_from: Option<Zxid>,
    survivors: BTreeSet<ServerId>,
    former_ensemble: Option<String>,
    configured_members: Vec<String>,
    /// How often the file has changed.
    change: u64,
}

/// The epochs file and its copy, as they were read.
#[derive(Clone, Debug, Default)]
pub struct StoredEpochs {
    dir: PathBuf,
    copy_dir: Option<PathBuf>,
    own: Option<Record>,
    copy: Option<Record>,
    /// The file is corrupt. Then `own` has what the copy has.
    corruption: Option<Corruption>,
}

/// What a member has promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promised {
    pub accepted: u32,
    pub current: u32,
    pub is_lost: bool,
    pub is_incomplete: bool,
}

/// The epoch numbers of this member, backed by the file.
#[derive(Debug)]
pub struct Epochs {
    files: Arc<dyn Files>,
    dir: OpenedDir,
    copy_dir: Option<PathBuf>,
    record: Record,
}

impl Epochs {
    /// Reads the file in `dir`. If there is none, creates it with the epoch of `last`, the newest transaction in the
    /// log, as both numbers. Fails if the file is corrupt and has no copy, or if the log holds an epoch above
    /// `accepted`.
    pub fn open(files: Arc<dyn Files>, dir: &Path, last: Zxid) -> Result<Epochs, StorageError> {
        Epochs::open_with_copy(files, dir, dir, last)
    }

    /// The same as [`Epochs::open`], with a copy of the file in `copy_dir`. If both are the same directory,
    /// there is no copy.
    pub fn open_with_copy(
        files: Arc<dyn Files>,
        dir: &Path,
        copy_dir: &Path,
        last: Zxid,
    ) -> Result<Epochs, StorageError> {
        let stored = StoredEpochs::read(dir, copy_dir)?;
        stored.check_log(last)?;

        let first = if last > Zxid::ZERO { last.epoch().max(FIRST_AS_MEMBER) } else { 0 };
        let was_standalone = first > last.epoch() || (first > 0 && HighWaterMark::is_standalone(dir));
        let mut record = stored.newest().unwrap_or_else(|| Record {
            accepted: first,
            current: first,
            founding: was_standalone.then_some(true),
            origin: from_backup::origin(dir),
            ..Record::default()
        });
        // Only the copy is left, and no transactions: the data directory was emptied.
        if stored.own.is_none() && last == Zxid::ZERO && record.current > 0 {
            record.is_lost = true;
        }

        if stored.own.is_some() {
            // The process that made the promise may have ended before it was durable. From now on others may rely on
            // it.
            sync_dir(&*files, dir)?;
        }

        let epochs = Epochs { files, dir: OpenedDir::new(dir)?, copy_dir: stored.copy_dir.clone(), record };
        epochs.repair(&stored)?;
        for dir in epochs.dirs() {
            MetadataFile::keep_spare(&*epochs.files, dir, FILE, &epochs.record.lines());
        }
        Ok(epochs)
    }

    /// Rewrites the file or its copy if it was missing, outdated or corrupt.
    fn repair(&self, stored: &StoredEpochs) -> Result<(), StorageError> {
        if stored.corruption.is_none() && stored.own.as_ref() == Some(&self.record) {
            if stored.copy != stored.own {
                self.store_copy();
            }
            return Ok(());
        }

        if let Some(corruption) = &stored.corruption {
            tracing::warn!("{corruption}; restoring it from its copy in the log directory");
        } else if stored.own.is_some() {
            tracing::warn!(
                "{}: this file is older than its copy in the log directory; using the copy",
                self.path().display()
            );
        }
        self.store()
    }

    /// Returns true if `dir` has an epochs file.
    pub fn are_in(dir: &Path) -> Result<bool, StorageError> {
        let path = dir.join(FILE);
        path.try_exists().map_err(StorageError::io("check for", &path))
    }

    /// Checks that no other member than `me` has made the promises in `dir`, or in their copy. Changes nothing.
    pub fn check_owner(dir: &Path, copy_dir: &Path, me: ServerId) -> Result<(), StorageError> {
        Ok(StoredEpochs::read(dir, copy_dir)?.check_owner(me)?)
    }

    /// What the member has promised whose file is in `dir`. `None` if there is no file. Changes nothing.
    pub fn peek(dir: &Path, copy_dir: &Path) -> Result<Option<Promised>, StorageError> {
        Ok(StoredEpochs::read(dir, copy_dir)?.promised())
    }

    /// Returns true if the member that made the promises in `dir` has lost its history. Changes nothing.
    pub fn say_lost(dir: &Path, copy_dir: &Path) -> Result<bool, StorageError> {
        Ok(Epochs::peek(dir, copy_dir)?.is_some_and(|promised| promised.is_lost))
    }

    /// Records that member `me` makes these promises, unless it is known. A disk that takes no writes does not matter:
    /// the name is only a help.
    pub fn claim(&mut self, me: ServerId) {
        if self.record.member.is_none()
            && let Err(error) = self.replace(Record { member: Some(me), ..self.record.clone() })
        {
            tracing::warn!("cannot record that this is the data of server {me}: {error}");
        }
    }

    /// Records the `server.N` lines of this member's ensemble, for a tool that has no configuration. A disk that takes
    /// no writes does not matter, and neither do lines with white space, which are left out. The lines from before a
    /// recovery stay for as long as its list of survivors can be corrected.
    pub fn record_configured_members(&mut self, mut lines: Vec<String>) {
        if !self.record.survivors.is_empty() {
            return;
        }

        lines.retain(|line| !line.contains(char::is_whitespace));
        if let Err(error) = self.replace(Record { configured_members: lines, ..self.record.clone() }) {
            tracing::warn!("cannot record the configured members: {error}");
        }
    }

    /// The servers with which this member was recovered from the loss of a quorum, including itself. It is empty from
    /// the next [`Epochs::take_over`] on. Earlier releases ignore and drop it.
    pub fn survivors(&self) -> &BTreeSet<ServerId> {
        &self.record.survivors
    }

    /// The ensemble that this member has left in its last recovery, as a line that only the protocol interprets.
    pub fn former_ensemble(&self) -> Option<&str> {
        self.record.former_ensemble.as_deref()
    }

    /// Stores the [survivors](Epochs::survivors) and the [former ensemble](Epochs::former_ensemble), promises `epoch`,
    /// and replaces the origin, all atomically.
    pub fn recover(
        &mut self,
        survivors: BTreeSet<ServerId>,
        former_ensemble: Option<String>,
        epoch: u32,
        origin: Origin,
    ) -> Result<(), StorageError> {
        assert!(epoch >= self.accepted(), "epoch {epoch} is promised after {}", self.accepted());
        self.replace(Record { accepted: epoch, survivors, former_ensemble, origin, ..self.record.clone() })
    }

    /// The member's incarnation, and the incarnations that it knows for the other server ids. They are promises, too,
    /// so they are kept here, as a line that only the protocol interprets. Earlier releases ignore and drop it.
    pub fn credentials(&self) -> Option<&str> {
        self.record.credentials.as_deref()
    }

    /// The cluster id and the recent epochs of this member's history.
    pub fn origin(&self) -> &Origin {
        &self.record.origin
    }

    /// The same for the member whose file is in `dir`. Changes nothing.
    pub(crate) fn peek_origin(dir: &Path, copy_dir: &Path) -> Result<Origin, StorageError> {
        match StoredEpochs::read(dir, copy_dir)?.newest() {
            Some(record) => Ok(record.origin),
            None => Ok(from_backup::origin(dir)),
        }
    }

    /// The [`Origin::epoch_starts`] that hold for the log of the member whose file is in `dir`. Changes nothing.
    pub fn peek_starts(dir: &Path, copy_dir: &Path) -> Vec<(u32, Zxid)> {
        let Ok(Some(record)) = StoredEpochs::read(dir, copy_dir).map(|stored| stored.newest()) else {
            return Vec::new();
        };

        // A standalone server continues the last epoch of its log, even if that has ended for its former ensemble.
        let newest = record.standalone_from.map_or(u32::MAX, Zxid::epoch);
        record.origin.epoch_starts().filter(|(epoch, _)| *epoch <= newest).collect()
    }

    /// Stores the [credentials](Epochs::credentials) and the [origin](Epochs::origin) atomically.
    pub fn set_identity(&mut self, credentials: &str, origin: Origin) -> Result<(), StorageError> {
        assert!(!credentials.contains('\n'), "the credentials are one line");
        self.replace(Record {
            credentials: Some(credentials.to_owned()),
            origin,
            standalone_from: None,
            ..self.record.clone()
        })
    }

    /// Where the log ended when this member began to run as a standalone server, if it has done so since it stored its
    /// origin. The ensemble may have used the later zxids for other transactions.
    pub fn standalone_from(&self) -> Option<Zxid> {
        self.record.standalone_from
    }

    /// Records that this member starts as a standalone server, with a log that ends with `last`.
    pub fn mark_standalone(&mut self, last: Zxid) -> Result<(), StorageError> {
        // The log is shorter than before if the operator has accepted a loss.
        let from = self.standalone_from().map_or(last, |earlier| earlier.min(last));
        let founding = if self.current() == 0 { Some(true) } else { self.record.founding };
        self.replace(Record { standalone_from: Some(from), founding, ..self.record.clone() })
    }

    pub fn is_lost(&self) -> bool {
        self.record.is_lost
    }

    /// Records that the history is lost. The promised epoch still holds.
    pub fn mark_history_lost(&mut self) -> Result<(), StorageError> {
        self.replace(Record { is_lost: true, ..self.record.clone() })
    }

    /// Returns true if the history is a leader's snapshot without all that belongs to it. The tree in it may hold parts
    /// of transactions that are yet to come, so clients must not see it.
    pub fn is_incomplete(&self) -> bool {
        self.record.is_incomplete
    }

    /// Records whether the history is incomplete ([`Epochs::is_incomplete`]).
    pub fn set_incomplete(&mut self, is_incomplete: bool) -> Result<(), StorageError> {
        let fuzzy_ranges = if is_incomplete { self.record.fuzzy_ranges.clone() } else { Vec::new() };
        self.replace(Record { is_incomplete, fuzzy_ranges, ..self.record.clone() })
    }

    /// The fuzzy range of an incomplete history, unless it is empty. While one snapshot replaces another, there is a
    /// range for each.
    pub fn fuzzy_ranges(&self) -> &[FuzzyRange] {
        &self.record.fuzzy_ranges
    }

    /// Records that the history is incomplete, with these [`Epochs::fuzzy_ranges`].
    pub fn set_fuzzy_ranges(&mut self, ranges: &[FuzzyRange]) -> Result<(), StorageError> {
        self.replace(Record { is_incomplete: true, fuzzy_ranges: ranges.to_vec(), ..self.record.clone() })
    }

    /// Returns true if this member has the data of a standalone server, and has not had a leader yet. The numbers do
    /// not show that, because an ensemble that ZooKeeper has founded on such data has the same ones.
    pub fn is_founding(&self) -> bool {
        self.record.founding == Some(true)
    }

    /// Records that this member is founding, if the history that ends with `last` has never been in an ensemble.
    /// Sessions advance the zxid, too, so a history without writes gets the epoch of an empty one.
    pub(crate) fn rank_founder(&mut self, last: Zxid, has_writes: impl FnOnce() -> bool) -> Result<(), StorageError> {
        if !self.record.is_standalone_history(last) {
            return Ok(());
        }

        let accepted = self.accepted().max(FIRST_AS_MEMBER);
        let current = if has_writes() { FIRST_AS_MEMBER } else { 0 };
        self.replace(Record { accepted, current, founding: Some(true), ..self.record.clone() })
    }

    /// The newest epoch that this member promised.
    pub fn accepted(&self) -> u32 {
        self.record.accepted
    }

    /// The epoch of the last leader whose history this member took over.
    pub fn current(&self) -> u32 {
        self.record.current
    }

    /// Promises not to follow a leader of an earlier epoch any more. After an error, such as another disk mounted over
    /// the directory, the promise is not made.
    pub fn promise(&mut self, epoch: u32) -> Result<(), StorageError> {
        assert!(epoch >= self.accepted(), "epoch {epoch} is promised after {}", self.accepted());
        self.replace(Record { accepted: epoch, ..self.record.clone() })
    }

    /// Records that this member has taken over the history of the leader of `epoch`, which it promised before. A lost
    /// history is thereby replaced. After an error, the previous epoch stays current.
    pub fn take_over(&mut self, epoch: u32) -> Result<(), StorageError> {
        let is_promised = epoch >= self.current() && epoch <= self.accepted();
        assert!(is_promised, "epoch {epoch} was promised before it is taken over");

        let founding = (epoch == FIRST_AS_MEMBER).then_some(false);
        let survivors = BTreeSet::new();
        self.replace(Record { current: epoch, is_lost: false, founding, survivors, ..self.record.clone() })
    }

    /// Writes the file again if another program has deleted it.
    pub fn keep(&self) {
        // A full disk is tried again with the next call.
        if matches!(self.path().try_exists(), Ok(false)) && self.store().is_ok() {
            tracing::warn!("{} was deleted by another program; recreating it", self.path().display());
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join(FILE)
    }

    fn dirs(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(self.dir.path()).chain(self.copy_dir.as_deref())
    }

    /// Makes a change durable. A member that joins the leader of its epoch again changes nothing, and writes nothing.
    fn replace(&mut self, record: Record) -> Result<(), StorageError> {
        if record == self.record {
            return Ok(());
        }

        let next = Record { change: self.record.change + 1, ..record };
        let before = std::mem::replace(&mut self.record, next);
        if let Err(error) = self.store() {
            self.record = before;
            return Err(error);
        }
        Ok(())
    }

    fn store(&self) -> Result<(), StorageError> {
        self.dir.check()?;
        MetadataFile::write_in_turn(&*self.files, self.dir.path(), FILE, &self.record.lines())?;
        self.store_copy();
        Ok(())
    }

    /// Writes the copy, if there is one. The first file is enough, because the disk of the log may be full. But an old
    /// copy must not count when the first file is corrupt, so it is deleted.
    fn store_copy(&self) {
        if let Some(copy_dir) = &self.copy_dir
            && let Err(error) = MetadataFile::write_in_turn(&*self.files, copy_dir, FILE, &self.record.lines())
        {
            tracing::warn!("cannot update the copy of {}: {error}", self.path().display());
            let _ = self.files.remove(&copy_dir.join(FILE)).and_then(|()| self.files.sync_dir(copy_dir));
        }
    }
}

impl StoredEpochs {
    /// Reads the file in `dir`, and its copy. A corrupt copy counts as none.
    pub(crate) fn read(dir: &Path, copy_dir: &Path) -> Result<StoredEpochs, StorageError> {
        let copy_dir = (copy_dir != dir).then(|| copy_dir.to_owned());
        let copy = match &copy_dir {
            Some(copy_dir) => Corruption::catch(read(copy_dir))?.unwrap_or_default(),
            None => None,
        };

        let (own, corruption) = match Corruption::catch(read(dir))? {
            Err(corruption) if copy.is_some() => (copy.clone(), Some(corruption)),
            own => (own?, None),
        };
        Ok(StoredEpochs { dir: dir.to_owned(), copy_dir, own, copy, corruption })
    }

    /// What the member has promised. `None` if `dataDir` has no epochs file.
    pub fn promised(&self) -> Option<Promised> {
        self.own.as_ref()?;
        self.promised_in_any_copy()
    }

    /// The same, also if only the copy beside the log is left.
    pub(crate) fn promised_in_any_copy(&self) -> Option<Promised> {
        let Record { accepted, current, is_lost, is_incomplete, .. } = self.newest()?;
        Some(Promised { accepted, current, is_lost, is_incomplete })
    }

    /// Like [`StoredEpochs::promised`], but with the `currentEpoch` that ZooKeeper has for the history that ends with
    /// `last`. With `FIRST_AS_MEMBER`, an older copy of a standalone server would outrank the server itself.
    pub fn promised_to_leaders(&self, last: Zxid) -> Option<Promised> {
        let mut promised = self.promised()?;
        if self.newest()?.is_standalone_history(last) {
            promised.current = 0;
        }
        Some(promised)
    }

    /// Returns true if the member has the data of a standalone server, and has promised nothing to any leader.
    pub fn is_standalone_without_promise(&self) -> bool {
        self.newest().is_some_and(|record| record.founding == Some(true) && record.accepted <= FIRST_AS_MEMBER)
    }

    /// The member that made the promises, if the file names it.
    pub fn owner(&self) -> Option<ServerId> {
        self.newest()?.member
    }

    pub fn credentials(&self) -> Option<String> {
        self.newest()?.credentials
    }

    pub fn standalone_from(&self) -> Option<Zxid> {
        self.newest()?.standalone_from
    }

    pub fn fuzzy_ranges(&self) -> Vec<FuzzyRange> {
        self.newest().unwrap_or_default().fuzzy_ranges
    }

    pub fn survivors(&self) -> BTreeSet<ServerId> {
        self.newest().unwrap_or_default().survivors
    }

    pub fn configured_members(&self) -> Vec<String> {
        self.newest().unwrap_or_default().configured_members
    }

    /// A transaction that the history must hold, unless it is being replaced.
    pub(crate) fn committed(&self) -> Option<Zxid> {
        let record = self.newest()?;
        if record.is_lost || record.is_incomplete {
            return None;
        }

        // Restored data may have the lineage of a later epoch.
        let committed = record.origin.committed_before(record.current)?;
        Some(record.standalone_from.map_or(committed, |from| committed.min(from)))
    }

    /// Checks that no other member than `me` has made the promises.
    pub(crate) fn check_owner(&self, me: ServerId) -> Result<(), Refusal> {
        let Some(owner) = self.owner().filter(|owner| *owner != me) else { return Ok(()) };
        let epochs_files = [&self.dir].into_iter().chain(&self.copy_dir).map(|dir| dir.join(FILE)).collect();
        Err(Reason::OtherMember { owner, me, epochs_files }.at(&self.dir))
    }

    /// Checks that the epoch of the transaction `last` was accepted. It need not be `current` yet, because taking over
    /// an epoch is the last step.
    pub(crate) fn check_log(&self, last: Zxid) -> Result<(), Corruption> {
        if let Some(Record { accepted, .. }) = self.newest()
            && last.epoch() > accepted
        {
            let why = format!(
                "it records that this server accepted epoch {accepted}, but the log holds transaction {last} from a \
                 later epoch"
            );
            return Err(Corruption { file: self.dir.join(FILE), offset: 0, why });
        }
        Ok(())
    }

    /// The one of the two files that counts.
    fn newest(&self) -> Option<Record> {
        self.copy.iter().chain(&self.own).max_by_key(|record| record.change).cloned()
    }
}

fn read(dir: &Path) -> Result<Option<Record>, StorageError> {
    let Some(file) = MetadataFile::read(dir, FILE)? else { return Ok(None) };
    let accepted = file.required("accepted", |epoch| epoch.parse::<u32>().ok())?;
    let ranges = |text: &str| text.split(' ').map(FuzzyRange::parse).collect();
    let ids = |text: &str| text.split(' ').map(|id| id.parse().ok().map(ServerId)).collect();
    let words = |text: &str| Some(text.split(' ').map(str::to_owned).collect());

    Ok(Some(Record {
        accepted,
        current: file.required("current", |epoch| epoch.parse().ok().filter(|current| *current <= accepted))?,
        is_lost: file.optional("history", |state| (state == "lost").then_some(()))?.is_some(),
        is_incomplete: file.optional("incomplete", |state| (state == "yes").then_some(()))?.is_some(),
        fuzzy_ranges: file.optional("fuzzy", ranges)?.unwrap_or_default(),
        founding: file.optional("founding", |state| matches!(state, "yes" | "no").then_some(state == "yes"))?,
        member: file.optional("member", |id| id.parse().ok().map(ServerId))?,
        credentials: file.optional("credentials", |text| Some(text.to_owned()))?,
        origin: Origin::parse(&file)?,
        standalone_from: file.optional("standalone", parse_zxid)?,
        survivors: file.optional("survivors", ids)?.unwrap_or_default(),
        former_ensemble: file.optional("former", |text| Some(text.to_owned()))?,
        configured_members: file.optional("members", words)?.unwrap_or_default(),
        change: file.optional("change", |count| count.parse().ok())?.unwrap_or_default(),
    }))
}

impl Record {
    /// Returns true if the history that ends with `last` has never been in an ensemble.
    ///
    /// Corral 0.2.0 does not record this. Its numbers are the same in an ensemble that ZooKeeper has founded on such a
    /// history, until the first transaction. To mistake that for founding costs a snapshot or one election with all
    /// voters, while the opposite mistake loses writes.
    fn is_standalone_history(&self, last: Zxid) -> bool {
        let by_numbers = self.current == FIRST_AS_MEMBER || (self.current == 0 && self.standalone_from.is_some());
        last > Zxid::ZERO && last.epoch() == 0 && self.founding.unwrap_or(by_numbers)
    }

    fn lines(&self) -> String {
        let mut lines = format!("accepted={}\ncurrent={}\n", self.accepted, self.current);
        if self.is_lost {
            lines += "history=lost\n";
        }
        if self.is_incomplete {
            lines += "incomplete=yes\n";
        }
        if !self.fuzzy_ranges.is_empty() {
            let ranges: Vec<_> = self.fuzzy_ranges.iter().map(FuzzyRange::encode).collect();
            lines += &format!("fuzzy={}\n", ranges.join(" "));
        }
        if let Some(is_founding) = self.founding {
            lines += if is_founding { "founding=yes\n" } else { "founding=no\n" };
        }
        if let Some(member) = self.member {
            lines += &format!("member={member}\n");
        }
        if let Some(credentials) = &self.credentials {
            lines += &format!("credentials={credentials}\n");
        }
        lines += &self.origin.lines();
        if let Some(Zxid(zxid)) = self.standalone_from {
            lines += &format!("standalone={zxid:016x}\n");
        }
        if !self.survivors.is_empty() {
            let ids: Vec<_> = self.survivors.iter().map(ServerId::to_string).collect();
            lines += &format!("survivors={}\n", ids.join(" "));
        }
        if let Some(former_ensemble) = &self.former_ensemble {
            lines += &format!("former={former_ensemble}\n");
        }
        if !self.configured_members.is_empty() {
            lines += &format!("members={}\n", self.configured_members.join(" "));
        }
        if self.change > 0 {
            lines += &format!("change={}\n", self.change);
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::files::real;
    use crate::snapshot::fuzzy_range::FuzzyEnd;
    use std::fs;

    fn numbers(epochs: &Epochs) -> (u32, u32) {
        (epochs.accepted(), epochs.current())
    }

    #[test]
    fn a_standalone_server_becomes_a_member_that_has_a_history() {
        let first = |last| {
            let dir = crate::temp_dir();
            numbers(&Epochs::open(real(), dir.path(), last).unwrap())
        };
        assert_eq!([Zxid::ZERO, Zxid::new(0, 1), Zxid::new(3, 9)].map(first), [(0, 0), (1, 1), (3, 3)]);
    }

    #[test]
    fn a_member_is_founding_until_it_has_had_a_leader_whichever_release_wrote_the_file() {
        let standalone = Zxid(9);
        for (lines, last, is_founding, for_zookeeper) in [
            ("current=1\nfounding=yes", standalone, true, 0),
            ("current=1", standalone, true, 0),
            ("current=0\nstandalone=0", standalone, true, 0),
            ("current=0", standalone, false, 0),
            ("current=1\nfounding=no", standalone, false, 1),
            ("current=1", Zxid::new(1, 1), false, 1),
            ("current=1", Zxid::ZERO, false, 1),
            ("current=2", standalone, false, 2),
        ] {
            let home = crate::temp_dir();
            let dir = home.path();
            let start = || {
                let mut epochs = Epochs::open(real(), dir, last).unwrap();
                epochs.rank_founder(last, || true).unwrap();
                epochs
            };
            MetadataFile::write(&*real(), dir, FILE, &format!("accepted=2\n{lines}\n")).unwrap();

            let promised = StoredEpochs::read(dir, dir).unwrap().promised_to_leaders(last).unwrap();
            assert_eq!(promised.current, for_zookeeper, "{lines}");
            assert_eq!(start().is_founding(), is_founding, "{lines}");
            start().take_over(for_zookeeper.max(1)).unwrap();
            assert!(!start().is_founding(), "{lines}");
        }
    }

    #[test]
    fn a_lost_history_is_remembered_until_another_is_taken_over() {
        let dir = crate::temp_dir();
        assert!(!Epochs::are_in(dir.path()).unwrap());
        let mut epochs = Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap();
        epochs.mark_history_lost().unwrap();
        assert!(Epochs::are_in(dir.path()).unwrap());
        let mut epochs = Epochs::open(real(), dir.path(), Zxid::ZERO).unwrap();
        assert_eq!((numbers(&epochs), epochs.is_lost()), ((3, 3), true));
        epochs.promise(4).unwrap();
        assert!(
            Epochs::open(real(), dir.path(), Zxid::ZERO).unwrap().is_lost(),
            "a promise does not restore the history"
        );
        epochs.take_over(4).unwrap();
        let epochs = Epochs::open(real(), dir.path(), Zxid::new(4, 1)).unwrap();
        assert_eq!((numbers(&epochs), epochs.is_lost()), ((4, 4), false));
    }

    #[test]
    fn a_history_stays_incomplete_until_it_is_marked_as_complete() {
        let dir = crate::temp_dir();
        let open = || Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap();
        let ranges = [FuzzyEnd::At(Zxid(26)), FuzzyEnd::InEpoch(12)].map(|end| FuzzyRange { start: Zxid(20), end });
        open().set_fuzzy_ranges(&ranges).unwrap();
        let mut epochs = open();
        epochs.promise(4).unwrap();
        epochs.take_over(4).unwrap();
        assert!(open().is_incomplete(), "the transactions that complete it may not be there yet");
        assert_eq!(open().fuzzy_ranges(), ranges);
        epochs.set_incomplete(false).unwrap();
        assert_eq!(open().fuzzy_ranges(), []);
        assert!(!open().is_incomplete());
    }

    /// The data directory is put back to an old copy, or a member gets the directory of another one.
    #[test]
    fn the_newer_of_two_files_counts_and_only_its_own_member_may_use_it() {
        let dir = crate::temp_dir();
        let log = crate::temp_dir();
        let open = || Epochs::open_with_copy(real(), dir.path(), log.path(), Zxid::new(3, 9));
        let mut epochs = open().unwrap();
        epochs.claim(ServerId(2));
        let [path, copy] = [dir.path(), log.path()].map(|dir| dir.join(FILE));
        let old = fs::read(&path).unwrap();
        epochs.promise(7).unwrap();
        epochs.mark_history_lost().unwrap();
        let new = fs::read(&path).unwrap();
        assert_eq!(new, fs::read(&copy).unwrap());
        let corrupt = b"damaged".to_vec();
        for (one, other) in [(&old, &new), (&new, &old), (&new, &corrupt), (&corrupt, &new)] {
            fs::write(&path, one).unwrap();
            fs::write(&copy, other).unwrap();
            let epochs = open().unwrap();
            assert_eq!((numbers(&epochs), epochs.is_lost()), ((7, 3), true));
            assert_eq!(fs::read(&path).unwrap(), new);
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(numbers(&open().unwrap()), (7, 3), "the copy is enough");
        open().unwrap().take_over(7).unwrap();
        fs::remove_file(&path).unwrap();
        let emptied = Epochs::open_with_copy(real(), dir.path(), log.path(), Zxid::ZERO).unwrap();
        assert_eq!((numbers(&emptied), emptied.is_lost()), ((7, 7), true));
        let owner = |me| Epochs::check_owner(dir.path(), log.path(), ServerId(me));
        let refused = owner(1).unwrap_err().to_string();
        assert!(refused.contains("the data of server 2"), "{refused}");
        assert!(refused.contains(copy.to_str().unwrap()), "{refused}");
        owner(2).unwrap();
    }

    /// Otherwise a promise would be forgotten when the file beside it is corrupt.
    #[test]
    fn a_copy_that_cannot_be_written_is_deleted() {
        let dir = crate::temp_dir();
        let log = crate::temp_dir();
        let open = || Epochs::open_with_copy(real(), dir.path(), log.path(), Zxid::new(3, 9));
        let mut epochs = open().unwrap();
        let copy = log.path().join(FILE);
        assert!(copy.exists());
        // There is no usable spare, and no place for a new file.
        fs::remove_file(log.path().join("epochs.spare")).unwrap();
        fs::create_dir(log.path().join("epochs.new")).unwrap();
        epochs.promise(7).unwrap();
        assert!(!copy.exists());
        fs::write(dir.path().join(FILE), "damaged").unwrap();
        assert!(matches!(open(), Err(StorageError::Corrupt { .. })));
    }

    #[test]
    fn nothing_is_promised_on_a_disk_that_was_mounted_over_the_directory() {
        let home = crate::temp_dir();
        let dir = home.path().join("data");
        fs::create_dir(&dir).unwrap();
        let mut epochs = Epochs::open(real(), &dir, Zxid::new(3, 9)).unwrap();
        fs::rename(&dir, home.path().join("covered")).unwrap();
        fs::create_dir(&dir).unwrap();
        assert!(matches!(epochs.promise(4), Err(StorageError::Refused { .. })));
        assert_eq!((epochs.accepted(), fs::read_dir(&dir).unwrap().count()), (3, 0));
    }

    /// ZOOKEEPER-2307 and ZOOKEEPER-4269.
    #[test]
    fn the_promised_and_the_current_epoch_survive_a_restart() {
        let dir = crate::temp_dir();
        let mut epochs = Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap();
        assert_eq!(numbers(&epochs), (3, 3), "an older server's data");
        epochs.promise(7).unwrap();
        assert_eq!(numbers(&Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap()), (7, 3));
        epochs.take_over(7).unwrap();
        assert_eq!(numbers(&Epochs::open(real(), dir.path(), Zxid::new(7, 1)).unwrap()), (7, 7));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2, "the file and its spare");
    }

    #[test]
    fn a_log_of_a_later_epoch_is_refused() {
        let dir = crate::temp_dir();
        Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap();
        assert!(Epochs::open(real(), dir.path(), Zxid::new(4, 1)).unwrap_err().to_string().contains("epoch 3"));
        Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap().promise(4).unwrap();
        let stopped = Epochs::open(real(), dir.path(), Zxid::new(4, 1)).expect("stopped before it was taken over");
        assert_eq!(numbers(&stopped), (4, 3));
    }

    #[test]
    fn a_corrupt_file_without_a_copy_is_refused() {
        let dir = crate::temp_dir();
        Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap().promise(4).unwrap();
        Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap().mark_history_lost().unwrap();
        fs::write(dir.path().join(FILE), "damaged").unwrap();
        let refused = Epochs::open(real(), dir.path(), Zxid::ZERO).unwrap_err();
        assert!(matches!(refused, StorageError::Corrupt { .. }), "{refused}");
    }

    #[test]
    #[should_panic(expected = "is promised after")]
    fn a_promise_is_never_taken_back() {
        let dir = crate::temp_dir();
        let mut epochs = Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap();
        epochs.promise(2).unwrap();
    }

    #[test]
    #[should_panic(expected = "was promised before")]
    fn only_a_promised_epoch_is_taken_over() {
        let dir = crate::temp_dir();
        let mut epochs = Epochs::open(real(), dir.path(), Zxid::new(3, 9)).unwrap();
        epochs.take_over(4).unwrap();
    }
}
