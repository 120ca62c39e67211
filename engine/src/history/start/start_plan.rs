//! Decides whether a server may start on its data, and what it must change first. All of the engine's rules for that
//! are here, in two phases:
//!
//! 1. [`StartPlan::new`] checks the [`Inventory`]: all parts are there, and they belong together. An unmounted disk is
//!    refused even for a member, which would otherwise replace data that is only temporarily inaccessible.
//! 2. `StartPlan::check_contents` checks what was recovered from snapshots and log against the other files.
//!
//! **Invariant**: there is no I/O here.
//!
//! **Not here**: reading snapshots and log for the second phase (`recovery`); carrying out the steps (`apply`).

use super::base_snapshot::is_before;
use super::inventory::{Directory, Inventory};
use super::provenance::Provenance;
use super::refusal::{Loss, Reason, Refusal};
use crate::error::Corruption;
use crate::history::files::epochs::Promised;
use crate::history::files::high_water_mark;
use crate::history::files::identity::Identity;
use crate::history::files::layout::{DataLayout, SNAPSHOT_DIR};
use crate::txnlog::Recovered;
use corral_proto::Zxid;
use std::path::Path;

pub use super::step::{Effect, Step};

/// What a start does with directories that have passed the first phase.
#[derive(Clone, Debug)]
pub struct StartPlan {
    pub(super) inventory: Inventory,
    pub(super) layout: DataLayout,
    /// `None` if the history gets a new identity.
    pub(super) identity: Option<Identity>,
    pub(super) steps: Vec<Step>,
}

/// What was recovered from snapshots and log, as the input of the second phase.
#[derive(Debug)]
pub(super) struct Contents<'a> {
    pub(super) log: &'a Recovered,
    /// The base snapshot, and where it comes from.
    pub(super) base: Option<&'a Path>,
    pub(super) provenance: Provenance,
    /// The corrupt files that recovery could do without.
    pub(super) unneeded: Vec<Corruption>,
    /// Why the tree is not a state that ever existed.
    pub(super) partial_tree: Option<Corruption>,
    /// The tree differed from a digest in the log.
    pub(super) has_digest_mismatch: bool,
}

impl StartPlan {
    /// The first phase, for a server with the role and the `log.acceptLoss` of `layout`. Refuses if a part of the
    /// history is missing, or belongs to another server.
    pub fn new(inventory: Inventory, layout: DataLayout) -> Result<StartPlan, Refusal> {
        if let Some(link) = &inventory.dangling_link {
            return Err(Reason::DanglingLink.at(link));
        }

        let mut plan = StartPlan { inventory, layout, identity: None, steps: Vec::new() };

        let Identities { data: data_identity, log: log_identity } = Identities::of(&plan.inventory)?;
        if !plan.is_wiped_member() {
            plan.identity = data_identity;
        }
        plan.check_log_location()?;
        plan.check_volumes(log_identity)?;
        plan.check_snapshots(data_identity.or(log_identity))?;

        if let Some(me) = plan.layout.member {
            plan.inventory.epochs.clone()?.check_owner(me)?;
        }

        match plan.identity {
            Some(identity) => plan.add_repairs(identity),
            None => plan.steps.push(Step::NewIdentity),
        }
        Ok(plan)
    }

    pub fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    pub fn layout(&self) -> &DataLayout {
        &self.layout
    }

    /// The last transaction that the log is known to have reached.
    pub fn high_water_mark(&self) -> Option<Zxid> {
        let is_own = |history| {
            self.identity.is_some_and(|own| history == own || Some(history) == self.inventory.log_dir.identity())
        };
        let marked = self.inventory.mark.filter(|mark| is_own(mark.history)).map(|mark| mark.logged);

        // Without other members, a server needs an identity to accept the loss.
        if !self.has_lost_history() && (self.layout.has_others || self.identity.is_some()) {
            return marked.max(self.inventory.committed);
        }
        marked
    }

    /// Returns true if this member will not vote until a leader has synchronized it.
    pub fn has_lost_history(&self) -> bool {
        let is_recorded = self.has_other_voters() && self.promised().is_some_and(|promised| promised.is_lost);
        is_recorded || self.steps.contains(&Step::RenounceVote)
    }

    /// Returns true if another server can lead, and so repair this one. Otherwise it is judged like a standalone one.
    fn has_other_voters(&self) -> bool {
        self.layout.member.is_some() && self.layout.has_others
    }

    fn promised(&self) -> Option<Promised> {
        self.inventory.epochs.as_ref().ok()?.promised_in_any_copy()
    }

    fn newest_snapshot(&self) -> Option<Zxid> {
        self.inventory.snapshots.as_ref()?.newest()
    }

    /// A member of which only the mark is left starts like one with an empty directory, and gets a leader's history.
    fn is_wiped_member(&self) -> bool {
        self.layout.has_others && !self.inventory.has_data() && self.promised().is_none()
    }

    /// Without any identity, a member's epochs still prove that it had a log. It must not vote for what is left under
    /// the epoch that it remembers.
    fn check_member_without_identity(&mut self) -> Result<(), Refusal> {
        let had_history = self.layout.member.is_some() && self.promised().is_some_and(|promised| promised.current > 0);
        if !had_history || self.inventory.log_dir.has_segments() {
            return Ok(());
        }

        let data_dir = self.layout.data_dir.clone();
        if !self.layout.has_others {
            return Err(Reason::LostHistory.at(data_dir));
        }

        let loss = Loss::Log { data_dir, after: self.newest_snapshot(), reached: None };
        self.steps.push(Step::Resynchronize(self.layout.log_home.clone(), loss));
        self.renounce_vote();
        Ok(())
    }

    /// The log must follow when `dataLogDir` is set or unset.
    fn check_log_location(&self) -> Result<(), Refusal> {
        if let Some(old) = self.own_old_log()
            && old.has_segments()
            && self.inventory.log_dir.names.is_empty()
        {
            let DataLayout { data_dir, log_home, .. } = &self.layout;
            let is_swapped = self.inventory.snapshots.is_none() && self.inventory.log_home.names.contains(SNAPSHOT_DIR);
            if is_swapped || old.path == *log_home {
                return Err(Reason::WrongDirectories.at(log_home));
            }

            let reason = Reason::LogNotMoved {
                data_dir: data_dir.clone(),
                old_log: old.path.clone(),
                log_home: log_home.clone(),
            };
            return Err(reason.at(log_home));
        }

        // The copy that stayed in `dataDir` was disowned, and must not get its identity back.
        let log_dir = &self.inventory.log_dir;
        if let Some(last) = &self.inventory.last_log_home
            && *last != self.layout.log_home
            && self.inventory.has_one_home()
            && log_dir.has_segments()
            && log_dir.identity == Ok(None)
        {
            return Err(Reason::StaleLog { log_home: last.clone() }.at(&log_dir.path));
        }
        Ok(())
    }

    fn own_old_log(&self) -> Option<&Directory> {
        let identity = self.identity?;
        self.inventory.old_log.as_ref().filter(|old| old.identity() == Some(identity))
    }

    /// Checks that neither `dataDir` nor `dataLogDir` is missing or belongs to another history.
    fn check_volumes(&mut self, log_identity: Option<Identity>) -> Result<(), Refusal> {
        let DataLayout { data_dir, log_home, member, .. } = self.layout.clone();
        let log_dir = &self.inventory.log_dir;

        let Some(own) = self.identity else {
            if log_identity.is_some() && log_dir.has_segments() && self.inventory.snapshots.is_none() {
                // A member has lost its promises too, so it must not go on with the log alone.
                let accepted_by = if member.is_none() { log_identity } else { None };
                return self.start_without(&data_dir, Loss::Snapshots { log_home }, accepted_by);
            }
            return self.check_member_without_identity();
        };

        if log_identity.is_some_and(|other| other != own) {
            return Err(Reason::ForeignVolume { data_dir }.at(log_home));
        }

        // It has no vote, and may have stopped in the middle of a quarantine.
        if self.has_lost_history() {
            return Ok(());
        }

        // Only a history that has never logged anything has no segments, and it has its original directory.
        let is_unused = self.newest_snapshot().is_none() && log_dir.identity != Ok(None);
        let lacks_segments = !log_dir.has_segments() && !is_unused;
        let lacks_volume = log_identity.is_none() || !log_dir.exists;
        let loss = Loss::Log { data_dir, after: self.newest_snapshot(), reached: self.high_water_mark() };

        if lacks_volume || (lacks_segments && !self.layout.has_others) {
            return self.start_without(&log_home, loss, Some(own));
        }
        if lacks_segments {
            self.steps.push(Step::Resynchronize(log_dir.path.clone(), loss));
            self.renounce_vote();
        }
        Ok(())
    }

    /// Checks that the snapshots belong to the history `own`.
    fn check_snapshots(&mut self, own: Option<Identity>) -> Result<(), Refusal> {
        let Some(found) = self.inventory.current_snapshot_identity() else { return Ok(()) };

        if own.is_some_and(|own| own != found) {
            return Err(Reason::ForeignSnapshots.at(self.layout.snapshot_dir()));
        }
        if own.is_none()
            && !self.inventory.log_dir.has_segments()
            && let Some(newest) = self.newest_snapshot()
        {
            self.steps.push(Step::Seed(newest));
        }
        Ok(())
    }

    /// Judges what the digests show. A member that is not a quorum by itself is never refused, because it compares
    /// digests with its leader, and resynchronizes if they differ.
    fn check_digests(&self, contents: &Contents<'_>) -> Result<Option<Step>, Refusal> {
        let is_alone = !self.layout.has_others;

        if let Some(base) = contents.base
            && contents.provenance == Provenance::Foreign
            && is_alone
            && self.inventory.trusts_digests
        {
            return Err(Reason::DigestMismatch.at(base));
        }

        let may_be_mixed = contents.provenance != Provenance::Own || (is_alone && contents.has_digest_mismatch);
        Ok(may_be_mixed.then_some(Step::KeepCopy))
    }

    /// Plans to go on without a volume, if the operator has accepted that.
    fn start_without(&mut self, dir: &Path, loss: Loss, accepted_by: Option<Identity>) -> Result<(), Refusal> {
        self.steps.push(self.accept(dir, loss, accepted_by)?);
        self.renounce_vote();
        self.identity = None;
        Ok(())
    }

    fn accept(&self, dir: &Path, loss: Loss, accepted_by: Option<Identity>) -> Result<Step, Refusal> {
        if accepted_by.is_none() || accepted_by != self.layout.accept_loss {
            return Err(Reason::Loss { loss, accepted_by }.at(dir));
        }
        Ok(Step::AcceptLoss(dir.to_owned(), loss))
    }

    /// A sole voter keeps its vote, because no other leader could give it back.
    fn renounce_vote(&mut self) {
        if self.layout.has_others && self.promised().is_some() {
            self.steps.push(Step::RenounceVote);
        }
    }

    fn add_repairs(&mut self, identity: Identity) {
        let Inventory { data_dir, log_home, log_dir, old_log, .. } = &self.inventory;

        for dir in [data_dir, log_home, log_dir] {
            let step = Step::RestoreIdentity { dir: dir.path.clone(), is_corrupt: dir.identity.is_err() };
            if dir.identity().is_none() && !self.steps.contains(&step) {
                self.steps.push(step);
            }
        }

        if let Some(old) = old_log
            && old.identity() == Some(identity)
            && log_dir.exists
        {
            self.steps.push(Step::DisownOldLog(old.path.clone()));
        }
    }

    /// The second phase. Returns the steps that follow those of the first. Refuses if acknowledged writes are missing,
    /// and no other members can supply them.
    pub(super) fn check_contents(&self, contents: Result<Contents<'_>, Corruption>) -> Result<Vec<Step>, Refusal> {
        let contents = match contents {
            Ok(contents) => contents,
            Err(corruption) => return self.quarantine(corruption),
        };
        let keep_copy = self.check_digests(&contents)?;

        let Contents { log, unneeded, partial_tree, .. } = contents;
        self.check_alone(log.log_last)?;

        // A leader can still complete the tree of a member that was in the middle of a synchronization.
        if let Some(corruption) = partial_tree
            && !self.promised().is_some_and(|promised| promised.is_incomplete)
        {
            return self.quarantine(corruption);
        }

        let adopted = self.inventory.adopted.as_ref().and_then(|staged| staged.newest());
        let mut steps = Vec::from_iter(adopted.map(Step::FinishAdoption));
        steps.extend(unneeded.into_iter().map(Step::KeepCorruptFile));
        steps.extend(keep_copy);

        let log_dir = &self.inventory.log_dir;
        if let Some(loss) = self.missing_end(log.last) {
            if self.has_lost_history() {
                steps.push(Step::ForgetMark);
            } else if self.layout.has_others {
                return self.quarantine(log.corruption_at_end(&log_dir.path, loss.to_string()));
            } else {
                steps.push(self.accept(&log_dir.path, loss, self.identity)?);
                steps.push(Step::NewIdentity);
            }
        }

        if self.layout.member.is_some() {
            self.inventory.epochs.clone()?.check_log(log.last)?;
        }

        let is_copied = self.identity.zip(log_dir.identity()).is_some_and(|(own, found)| own != found);
        if is_copied && !steps.contains(&Step::NewIdentity) {
            steps.push(Step::ClaimLog(log_dir.path.clone()));
        }
        Ok(steps)
    }

    /// What a history that ends with `last` lacks, according to the high-water mark.
    pub fn missing_end(&self, last: Zxid) -> Option<Loss> {
        let reached = self.high_water_mark()?;
        is_before(last, reached).then_some(Loss::LogEnd { last, reached })
    }

    /// Without other voters, there is no leader that could complete the data.
    fn check_alone(&self, last_logged: Zxid) -> Result<(), Refusal> {
        if self.has_other_voters() {
            return Ok(());
        }
        let Some(promised) = self.promised() else { return Ok(()) };

        let has_snapshot = self.newest_snapshot().is_some() || self.inventory.adopted.is_some();
        if promised.is_incomplete && has_snapshot {
            return Err(Reason::IncompleteSnapshot.at(&self.layout.data_dir));
        }

        // A standalone server never clears this flag, so one that has logged anything since must still start.
        if promised.is_lost && last_logged == Zxid::ZERO {
            return Err(Reason::LostHistory.at(&self.layout.data_dir));
        }
        Ok(())
    }

    /// A member may quarantine its history if the others form a quorum without it, and its promises are known.
    fn quarantine(&self, corruption: Corruption) -> Result<Vec<Step>, Refusal> {
        if self.layout.has_others && self.promised().is_some() {
            return Ok(vec![Step::Quarantine(corruption)]);
        }
        Err(corruption.into())
    }
}

/// The histories that the directories belong to. `None` if nothing identifies one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Identities {
    pub data: Option<Identity>,
    pub log: Option<Identity>,
}

impl Identities {
    /// Takes each identity from its file, or else from a copy:
    ///
    /// | Identity file | Missing | Corrupt |
    /// |---|---|---|
    /// | in `dataDir` | the high-water mark | the high-water mark, or else the log's identity |
    /// | in `dataLogDir` | the file among the segments, if there are segments | the file among the segments |
    ///
    /// Without a separate `dataLogDir`, the first row applies to the log before the second.
    ///
    /// Refuses if a file is corrupt and has no copy, or if the segments or the mark belong to another history.
    pub fn of(inventory: &Inventory) -> Result<Identities, Refusal> {
        let Inventory { data_dir, log_home, log_dir, mark, .. } = inventory;
        let marked = mark.map(|mark| mark.history);
        let mut data = data_dir.identity().or(marked);

        let mut log = if inventory.has_one_home() { data } else { log_home.identity() };
        if log_dir.has_segments() || log_home.identity.is_err() {
            log = log.or(log_dir.identity());
        }
        if data_dir.identity.is_err() {
            data = data.or(log);
        }

        let identities = Identities { data, log };
        identities.check(inventory)?;
        Ok(identities)
    }

    fn check(self, inventory: &Inventory) -> Result<(), Refusal> {
        let Identities { data, log } = self;
        let Inventory { data_dir, log_home, log_dir, mark, .. } = inventory;
        let marked = mark.map(|mark| mark.history);

        for (dir, identity) in [(data_dir, data), (log_home, log)] {
            if let Err(Corruption { file, why, .. }) = &dir.identity
                && identity.is_none()
            {
                let data_dir = data_dir.path.clone();
                return Err(
                    Reason::CorruptIdentity { why: why.clone(), data_dir, log_dir: log_dir.path.clone() }.at(file)
                );
            }
        }

        // The mark is all that is left of another history, or the log is not this one's.
        let is_contradicted = marked.zip(log_dir.identity()).is_some_and(|(marked, found)| marked != found);
        if data_dir.identity == Ok(None) && is_contradicted {
            return Err(Reason::ForeignMark.at(data_dir.path.join(high_water_mark::FILE)));
        }

        // Version 0.1 served a copied log under its old identity, so a mismatch counts only after it was once
        // verified. Both the mark and the snapshots' identity are written after that.
        let has_own_snapshots = data.is_some() && inventory.current_snapshot_identity() == data;
        if (inventory.is_log_identity_verified || has_own_snapshots) && log == data {
            if log_dir.identity().is_some_and(|found| Some(found) != data) {
                return Err(Reason::ForeignLog { data_dir: data_dir.path.clone() }.at(&log_dir.path));
            }
            if marked.is_some() && marked != data {
                return Err(Reason::ForeignMark.at(data_dir.path.join(high_water_mark::FILE)));
            }
        }
        Ok(())
    }
}
