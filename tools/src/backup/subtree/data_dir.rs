//! Reads the history that a server still has: each of its snapshots, and the log after the oldest. The server may be
//! running.
//!
//! **Invariants**: the files are only read. Every reading ends at the same transaction, which is a confirmed commit
//! point if the server is a running member. A reading that a purge cuts short is an error.

use super::deletions::{Deletions, Finder};
use super::history::{History, State, searcher};
use super::sequel::Sequel;
use crate::backup::restore_point::{Passes, Target, Timed, warn_of_others};
use crate::backup::source::{End, Source, is_gone};
use crate::failure::Failure;
use crate::time::format_ms;
use corral_engine::history::StoredHistory;
use corral_engine::snapshot::reader::load;
use corral_engine::{StorageError, Tree};
use corral_proto::{TxnEntry, Zxid};
use std::path::Path;

pub(in crate::backup) struct DataDir<'a> {
    source: Source<'a>,
    /// The commit point, if the server is a running member.
    confirmed: Option<Zxid>,
    /// The log is contiguous after this transaction, and up to `end`. The search for deletions finds both.
    start: Zxid,
    end: Zxid,
}

impl<'a> DataDir<'a> {
    pub(in crate::backup) fn open(
        files: &'a StoredHistory,
        warn: &mut dyn FnMut(&str),
    ) -> Result<DataDir<'a>, Failure> {
        let source = Source::new(files)?;
        if source.is_unconfirmed() {
            warn(&format!(
                "{}: this member is stopped, or cannot be asked for a commit point, so the ensemble may have later \
                 writes, and the last transactions here may be uncommitted",
                files.layout().data_dir.display()
            ));
        }

        let confirmed = source.confirm()?;
        Ok(DataDir { source, confirmed, start: Zxid::ZERO, end: Zxid::ZERO })
    }

    fn failure(&self, why: &str) -> Failure {
        Failure::Failed(format!("{}: {why}", self.source.files.layout().data_dir.display()))
    }

    /// Passes the transactions after `from` and up to `upto` to `each`.
    fn read(&self, from: Zxid, upto: Zxid, mut each: impl FnMut(&TxnEntry<'_>)) -> Result<(), Failure> {
        if from >= upto {
            return Ok(());
        }

        let end = self.source.read(None, from, Some(upto), |record| {
            each(&record.entry);
            Ok(())
        })?;
        match end {
            End::Complete => Ok(()),
            End::Gone => {
                Err(self.failure("the server has just purged the log that was being read; try another member"))
            }
            End::Incomplete(why) => Err(Failure::Failed(why)),
        }
    }

    /// The last zxid that `target` includes. One between two epochs belongs to no transaction.
    fn resolve(&self, target: Target, warn: &mut dyn FnMut(&str)) -> Result<Zxid, Failure> {
        match target {
            Target::Newest => Ok(self.end),
            Target::Upto(zxid) if zxid > self.end => {
                Err(self.failure(&format!("the history ends with transaction {}", self.end)))
            }
            Target::Upto(zxid) => Ok(zxid),
            Target::At(time_ms) => {
                let mut passes = Passes::new(time_ms);
                self.read(self.start, self.end, |entry| {
                    passes.add(Timed { zxid: entry.header.zxid, time_ms: entry.header.time_ms });
                })?;

                let (last, others) = passes.end().ok_or_else(|| self.too_early(&format_ms(time_ms)))?;
                warn_of_others(&others, warn);
                Ok(last.zxid)
            }
        }
    }

    /// Adds the oldest snapshot that the log continues, and the log up to `zxid`.
    fn read_earlier(&self, zxid: Zxid, sequel: &mut Sequel<'_>) -> Result<(), Failure> {
        let snapshots = self.source.snapshots()?;
        self.read(self.start, zxid, |entry| sequel.add_earlier(entry))?;
        match snapshots.files().iter().find(|(start, _)| *start == self.start) {
            Some((_, path)) => Ok(sequel.add_snapshot(path)?),
            None => Ok(()),
        }
    }

    fn too_early(&self, point: &str) -> Failure {
        self.failure(&format!("the server no longer has the state of {point}; try another member, or a backup"))
    }

    /// The tree of the newest intact snapshot that has nothing after `upto`, or the empty tree if the log has it all.
    fn load_before(&self, upto: Zxid, warn: &mut dyn FnMut(&str)) -> Result<Tree, Failure> {
        let snapshots = self.source.snapshots()?;
        for (_, path) in snapshots.files().iter().filter(|(start, _)| (self.start..=upto).contains(start)) {
            match load(path, 0, |_| ()) {
                // Earlier releases did not record the end of a snapshot that a leader had sent.
                Ok((tree, summary)) if summary.footer.end.max(tree.newest_write()) <= upto => return Ok(tree),
                Ok(_) => {}
                Err(StorageError::Corrupt { offset, why, .. }) => {
                    warn(&format!("{} is corrupt at offset {offset}: {why}; skipping it", path.display()));
                }
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }

        if self.start > Zxid::ZERO {
            return Err(self.too_early(&format!("transaction {upto}")));
        }
        Ok(Tree::new(0))
    }
}

impl History for DataDir<'_> {
    fn data_dir(&self) -> Option<&Path> {
        Some(&self.source.files.layout().data_dir)
    }

    /// Begins at the earliest state from which the log can be read to its end.
    fn find_deletions(&mut self, top: &str, warn: &mut dyn FnMut(&str)) -> Result<Deletions, Failure> {
        let snapshots = self.source.snapshots()?;
        let starts = snapshots.files().iter().rev().map(|(start, _)| *start);
        let starts = starts.filter(|start| *start > Zxid::ZERO && self.confirmed.is_none_or(|end| *start <= end));

        let mut damage = None;
        for start in std::iter::once(Zxid::ZERO).chain(starts) {
            let mut finder = Finder::new(top, start);
            let mut last = start;
            let mut search = searcher(&mut finder, warn);
            let end = self.source.read(None, start, self.confirmed, |record| {
                last = record.entry.header.zxid;
                search(&record.entry);
                Ok(())
            })?;
            drop(search);

            match end {
                End::Gone => {}
                End::Incomplete(why) => damage = Some(why),
                End::Complete => {
                    if let Some(why) = damage {
                        warn(&format!("only the history after transaction {start} can be used: {why}"));
                    }
                    self.start = start;
                    self.end = last;
                    return Ok(finder.finish());
                }
            }
        }
        Err(damage.map_or_else(|| self.failure("the log does not continue from any snapshot"), Failure::Failed))
    }

    fn state_at(&mut self, target: Target, warn: &mut dyn FnMut(&str)) -> Result<State, Failure> {
        let upto = self.resolve(target, warn)?;
        let mut tree = self.load_before(upto, warn)?;

        let mut time_ms = None;
        self.read(tree.last_applied(), self.end, |entry| {
            if entry.header.zxid <= upto {
                tree.apply(entry, None);
                time_ms = Some(entry.header.time_ms);
            }
        })?;

        tree.check_whole().map_err(|why| self.failure(&why.to_string()))?;
        if let Some(difference) = tree.difference() {
            let remedy = "try another member, or restore from a backup of this server with --allow-incomplete";
            return Err(self.failure(&format!("{difference}: some of this server's data is corrupt; {remedy}")));
        }
        Ok(State { tree, time: time_ms.map_or(String::new(), |time_ms| format!(" of {}", format_ms(time_ms))) })
    }

    fn read_around(&self, zxid: Zxid, sequel: &mut Sequel<'_>, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
        // The server may no longer have the point of a saved state.
        let zxid = zxid.clamp(self.start, self.end);

        // The server purges this part first, and the restore is possible without it.
        if let Err(failure) = self.read_earlier(zxid, sequel) {
            warn(&format!("{failure}; the plan may lack deletions and sequence numbers from before the restore point"));
        }
        self.read(zxid, self.end, |entry| sequel.add(entry))
    }
}
