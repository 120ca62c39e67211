//! What a subtree is restored from, and the implementation for a backup.
//!
//! **Invariant**: the history is only read.
//!
//! **Not here**: the files of a server (`data_dir`).

use super::deletions::{Deletions, Finder};
use super::sequel::Sequel;
use crate::backup::base::Base;
use crate::backup::replay::Replay;
use crate::backup::restore_point::{RestorePoint, Target, apply_log, check_tree, find};
use crate::backup::verifier::Verifier;
use crate::failure::Failure;
use corral_engine::Tree;
use corral_engine::txnlog::LogRecord;
use corral_proto::{TxnEntry, Zxid};
use std::path::{Path, PathBuf};

/// The search of a log is reported after each so many transactions.
const PROGRESS_TRANSACTIONS: u64 = 1_000_000;

/// All nodes as of one transaction.
pub(in crate::backup) struct State {
    pub(super) tree: Tree,
    /// " of TIME", if the time of that transaction is known.
    pub(super) time: String,
}

/// A restore calls the methods in this order.
pub(in crate::backup) trait History {
    /// The directory that is read, if it is that of a server, which may purge it.
    fn data_dir(&self) -> Option<&Path>;

    /// Searches the log for the last run that has removed the subtree at `top`.
    fn find_deletions(&mut self, top: &str, warn: &mut dyn FnMut(&str)) -> Result<Deletions, Failure>;

    fn state_at(&mut self, target: Target, warn: &mut dyn FnMut(&str)) -> Result<State, Failure>;

    /// Adds the history before and after the state that is restored, which ends with `zxid`.
    fn read_around(&self, zxid: Zxid, sequel: &mut Sequel<'_>, warn: &mut dyn FnMut(&str)) -> Result<(), Failure>;
}

/// Returns a function that passes transactions to `finder`, and reports its progress.
pub(super) fn searcher(finder: &mut Finder<'_>, progress: &mut dyn FnMut(&str)) -> impl FnMut(&TxnEntry<'_>) {
    let mut count = 0_u64;
    move |entry| {
        finder.add(entry);
        count += 1;
        if count.is_multiple_of(PROGRESS_TRANSACTIONS) {
            progress(&format!("searched the log up to transaction {}", entry.header.zxid));
        }
    }
}

pub(in crate::backup) struct Backup<'a> {
    dir: &'a Path,
    verifier: &'a Verifier,
    /// The base of the state that was returned last.
    used: Option<PathBuf>,
}

impl<'a> Backup<'a> {
    pub(in crate::backup) fn new(dir: &'a Path, verifier: &'a Verifier) -> Backup<'a> {
        Backup { dir, verifier, used: None }
    }
}

/// Only [`History::state_at`] judges damage. It verifies the base that it uses and all later ones.
impl History for Backup<'_> {
    fn data_dir(&self) -> Option<&Path> {
        None
    }

    fn find_deletions(&mut self, top: &str, warn: &mut dyn FnMut(&str)) -> Result<Deletions, Failure> {
        let mut of_newest = None;
        for base in Base::list(self.dir)? {
            let deletions = search(&base, top, warn).unwrap_or_else(|failure| {
                warn(&format!("{failure}; this part of the backup is not searched for the deletion"));
                Deletions::default()
            });
            if deletions.removal.is_some() {
                return Ok(Deletions { precedes_gap: of_newest.is_some(), ..deletions });
            }
            of_newest.get_or_insert(deletions);
        }
        Ok(of_newest.unwrap_or_default())
    }

    fn state_at(&mut self, target: Target, warn: &mut dyn FnMut(&str)) -> Result<State, Failure> {
        let RestorePoint { base, mut tree, replay, upto, .. } = find(self.dir, target, self.verifier, warn)?;
        let time = apply_log(&base, replay, &mut tree, upto, None)?;
        check_tree(&tree, &base, self.verifier, warn)?;

        self.used = Some(base.dir);
        Ok(State { tree, time })
    }

    fn read_around(&self, zxid: Zxid, sequel: &mut Sequel<'_>, warn: &mut dyn FnMut(&str)) -> Result<(), Failure> {
        let bases = Base::list(self.dir)?;
        let mut from_used = bases.iter().rev().skip_while(|base| Some(&base.dir) != self.used.as_ref());
        if let Some(used) = from_used.next() {
            read_base(used, zxid, sequel)?;
        }

        for later in from_used {
            if let Err(failure) = read_base(later, Zxid::ZERO, sequel) {
                warn(&format!("{failure}; the sequence numbers in this part of the backup may be handed out again"));
            }
        }
        Ok(())
    }
}

fn search(base: &Base, top: &str, progress: &mut dyn FnMut(&str)) -> Result<Deletions, Failure> {
    let start = base.start()?;
    let mut finder = Finder::new(top, start);
    let mut search = searcher(&mut finder, progress);
    Replay::IntactPrefix.run(base, start, move |record| search(&record.entry))?;
    Ok(finder.finish())
}

/// Adds a whole base, whose transactions up to `point` precede the restore point.
fn read_base(base: &Base, point: Zxid, sequel: &mut Sequel<'_>) -> Result<(), Failure> {
    if let Some(snapshot) = base.snapshot()? {
        sequel.add_snapshot(&snapshot)?;
    }

    let add = |LogRecord { entry, .. }: LogRecord<'_>| {
        if entry.header.zxid <= point { sequel.add_earlier(&entry) } else { sequel.add(&entry) }
    };
    Replay::IntactPrefix.run(base, base.start()?, add).map(drop)
}
