//! Predicts what a server does when it starts on a `dataDir`, by making its start plan without applying it.
//!
//! A tool has no configuration, so the role is inferred from the epochs, and the other role is mentioned if it would
//! fare differently. `log.acceptLoss` is assumed to be unset, and a member is assumed not to be a quorum by itself.
//!
//! **Invariants**: the server's files are only read, so it may be running. A write in progress or a purge can look like
//! corruption, so a problem counts only if two consecutive plans find it. The remedies of a refusal may discard data,
//! so they are never given for a running server, which still has that data in memory.
//!
//! **Not here**: the rules and their order ([`plan::decide`]).

use crate::failure::{Failure, KEEP_RUNNING};
use corral_engine::disk::thresholds::Thresholds;
use corral_engine::history::base_snapshot::Snapshots;
use corral_engine::history::start_plan::{Effect, Step};
use corral_engine::history::{DataLayout, Inventory, LocateError, Recovery, StoredHistory, epochs, log_location};
use corral_engine::txnlog::segment;
use corral_engine::{Corruption, StorageError};
use corral_proto::{ServerId, Zxid};
use corral_server::storage::plan::{self, DataPlan, Decision};
use corral_server::storage::refusal::StartRefusal;
use std::path::{Path, PathBuf};
use std::{fmt, fs, mem};

/// The most plans that are made while a running server changes its files.
const ATTEMPTS_MAX: usize = 5;

/// The remedy for a log that was not found.
pub(crate) const USE_LOG_DIR: &str = "specify the server's dataLogDir with --log-dir";

/// The directories of a server that may be running.
pub(crate) struct Server {
    pub(crate) files: StoredHistory,
    /// The snapshots when the files were located. All predictions share their cache.
    pub(crate) snapshots: Snapshots,
    /// Its id, if it last ran as a member of an ensemble.
    pub(crate) member: Option<ServerId>,
    /// Its id, if anything suggests that it could be configured as a member.
    id: Option<ServerId>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Depth {
    /// Neither snapshots nor segments, so only a refusal is certain.
    Metadata,
    /// The base snapshot and the log after it, in constant memory.
    Checksums,
    /// The same, and it builds the tree.
    Tree,
}

/// What a start does. It displays as one line, which includes the remedy for a refusal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Prediction {
    pub(crate) outcome: Outcome,
    is_member: bool,
    /// The outcome in the other role, if it is different.
    alternative: Option<Outcome>,
}

/// What a start does in one role.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The server starts with all its data.
    Starts(Start),
    /// The member starts, but needs a leader to replace its data.
    Resynchronizes(Step),
    /// The server first converts data from or to ZooKeeper's format, so these files are not what it serves.
    Converts,
    /// The server exits.
    Refuses {
        /// The problem and its remedy.
        message: String,
        /// `log.acceptLoss` overrides the refusal.
        can_accept_loss: bool,
    },
    /// The server is running, but would exit after a restart. This has the problem without its remedy.
    CannotRestart(String),
    /// A running server changed the files during every attempt.
    Running,
}

/// The details of a start that loses nothing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Start {
    /// The zxid of the base snapshot, or zero.
    pub(crate) base: Zxid,
    /// The base is a leader's snapshot that replaces the log.
    pub(crate) is_adopted: bool,
    /// The digests suggest files of two servers.
    may_be_mixed: bool,
    /// The problems that the server survives.
    warnings: Vec<String>,
}

impl Server {
    pub(crate) fn new(files: StoredHistory) -> Server {
        let inventory = files.inventory();
        let myid = read_myid(&inventory.data_dir.path);
        let owner = inventory.epochs.as_ref().ok().and_then(|epochs| epochs.owner());

        // Epochs without an owner fit any id.
        let has_epochs = inventory.data_dir.names.contains(epochs::FILE);
        let id = myid.or(owner).or(has_epochs.then_some(ServerId(1)));

        Server {
            snapshots: inventory.snapshots.clone().unwrap_or_default(),
            member: if was_member(inventory) { id } else { None },
            id,
            files,
        }
    }

    /// Finds the server with this `dataDir`, even if its log is missing or foreign.
    pub(crate) fn locate_unchecked(data_dir: &Path, log_home: Option<&Path>) -> Result<Server, Failure> {
        match StoredHistory::locate_unchecked(data_dir, log_home) {
            Ok(files) => Ok(Server::new(files)),
            Err(LocateError::Storage(error)) => Err(Failure::of_argument(error)),
            Err(error) => Err(Failure::Usage(error.to_string())),
        }
    }

    /// Finds the server and its own log, for a command that has `--log-dir`.
    pub(crate) fn locate(data_dir: &Path, log_home: Option<&Path>) -> Result<Server, Failure> {
        let server = Server::locate_unchecked(data_dir, log_home)?;
        match server.files.check_location() {
            Ok(()) => Ok(server),
            Err(error) => Err(Failure::Usage(server.explain(&error, USE_LOG_DIR)?)),
        }
    }

    /// Returns true if a server holds the lock of the `dataDir`.
    fn is_running(&self) -> bool {
        matches!(self.files.hold(), Ok(None))
    }

    /// Describes a log that is not the server's own. Either the tool looked in the wrong place, for which the command
    /// has a `remedy`, or the server has the same problem.
    pub(crate) fn explain(&self, error: &LocateError, remedy: &str) -> Result<String, Failure> {
        if let LocateError::CopyOfLog { .. } = error {
            return Ok(format!("{error}; {remedy}"));
        }

        // A running server has found its log, so the tool has most likely looked in the wrong place.
        if error.needs_log_dir() && self.is_running() {
            let recorded = log_location::read(&self.files.layout().data_dir)?;
            let location = recorded.map(|dir| format!(". The running server has opened its log in {}", dir.display()));
            return Ok(format!("{error}; {remedy}{}", location.unwrap_or_default()));
        }

        let prediction = self.predict(Depth::Checksums)?;
        if error.needs_log_dir() {
            return Ok(format!("{error}; {remedy}. If this is the configured directory, {prediction}"));
        }
        Ok(if prediction.keeps_data() { error.to_string() } else { prediction.to_string() })
    }

    pub(crate) fn predict(&self, depth: Depth) -> Result<Prediction, Failure> {
        self.predict_with(depth, &self.files.log, &[])
    }

    /// Predicts a start after `log` has replaced the log, and the snapshots in `removed` were moved away.
    pub(crate) fn predict_with(&self, depth: Depth, log: &Path, removed: &[PathBuf]) -> Result<Prediction, Failure> {
        let mut previous = None;

        for _ in 0..ATTEMPTS_MAX {
            let current = match self.predict_once(depth, log, removed) {
                Ok(prediction) if prediction.keeps_data() && prediction.warnings().is_empty() => return Ok(prediction),
                Ok(prediction) => Ok(prediction),
                Err(Failure::Missing(file)) => Err(file),
                Err(failure) => return Err(failure),
            };
            if previous.as_ref() == Some(&current) {
                return current.map_err(Failure::Missing);
            }
            previous = Some(current);
        }
        Ok(Prediction { outcome: Outcome::Running, is_member: self.member.is_some(), alternative: None })
    }

    fn predict_once(&self, depth: Depth, log: &Path, removed: &[PathBuf]) -> Result<Prediction, Failure> {
        let mut inventory = Inventory::read_with_log(&self.layout(self.member), log)?;
        for snapshots in inventory.snapshots.iter_mut().chain(&mut inventory.adopted) {
            *snapshots = snapshots.without(removed);
            snapshots.share_cache(&self.snapshots);
        }

        let is_member = self.member.is_some();
        let outcome = self.outcome(&inventory, self.member, depth)?;
        let mut prediction = Prediction { outcome, is_member, alternative: None };

        // Healthy data is not read a second time.
        if self.id.is_some() && !(prediction.keeps_data() && prediction.warnings().is_empty()) {
            let other_role = if is_member { None } else { self.id };
            let other = self.outcome(&inventory, other_role, depth)?;
            if mem::discriminant(&other) != mem::discriminant(&prediction.outcome) {
                prediction.alternative = Some(other);
            }
        }
        Ok(prediction)
    }

    /// What a start as this member, or else as a standalone server, does.
    fn outcome(&self, inventory: &Inventory, member: Option<ServerId>, depth: Depth) -> Result<Outcome, Failure> {
        let refusal = match Outcome::plan(inventory, self.layout(member), depth) {
            Ok(outcome) => return Ok(outcome),
            Err(refusal) => refusal,
        };
        let can_accept_loss = matches!(refusal, StartRefusal::AcceptableLoss(_));

        let message = match StorageError::from(refusal) {
            // The server may have permissions that the tool lacks.
            error @ StorageError::Io { .. } => return Err(error.into()),
            error if self.is_running() => return Ok(Outcome::CannotRestart(without_remedy(error))),
            // Unlike the server, a tool does not suggest discarding a log that can be salvaged.
            StorageError::Corrupt { file, offset, why } if segment::parse_name(&file).is_some() => format!(
                "{}. Restore a backup, or salvage the readable transactions with `corral-tool log repair`",
                Corruption { file, offset, why }
            ),
            error => error.to_string(),
        };
        Ok(Outcome::Refuses { message, can_accept_loss })
    }

    /// Describes the acknowledged writes that follow a log which ends with `last`, if there are any.
    pub(crate) fn loss_after(&self, last: Zxid) -> Result<Option<String>, Failure> {
        if self.files.needs_resync() {
            return Ok(None);
        }
        Ok(self.files.missing(self.snapshots.newest().unwrap_or_default(), last)?)
    }

    fn layout(&self, member: Option<ServerId>) -> DataLayout {
        DataLayout { member, has_others: member.is_some(), ..self.files.layout().clone() }
    }
}

/// The problem that an error states. Every refusal does that in its first clause, and then gives its remedies.
fn without_remedy(error: StorageError) -> String {
    match error {
        StorageError::Corrupt { file, offset, why } => Corruption { file, offset, why }.to_string(),
        StorageError::Refused { path, why } => {
            let end = [". ", "; "].into_iter().filter_map(|separator| why.find(separator)).min();
            format!("{}: {}", path.display(), &why[..end.unwrap_or(why.len())])
        }
        error => error.to_string(),
    }
}

fn read_myid(data_dir: &Path) -> Option<ServerId> {
    let text = fs::read_to_string(data_dir.join("myid")).ok()?;
    text.split_whitespace().next()?.parse().ok().map(ServerId)
}

/// Returns true if the server last ran as a member. `myid` alone proves nothing, because container images also write
/// it for a standalone server.
fn was_member(inventory: &Inventory) -> bool {
    let has = |name: &str| inventory.data_dir.names.contains(name);

    match &inventory.epochs {
        Ok(epochs) if epochs.promised().is_some() || epochs.owner().is_some() => epochs.standalone_from().is_none(),
        Ok(_) => has("epochs.spare"),
        Err(_) => has("epochs.spare") || has("myid"),
    }
}

impl Outcome {
    fn plan(inventory: &Inventory, layout: DataLayout, depth: Depth) -> Result<Outcome, StartRefusal> {
        let plan = match plan::decide(inventory, &layout, None)? {
            Decision::Start(plan) => match plan.data {
                DataPlan::Recover(plan) => *plan,
                DataPlan::Import(_) => return Ok(Outcome::Converts),
            },
            Decision::Finish(_) => return Ok(Outcome::Converts),
        };

        Ok(match depth {
            Depth::Metadata => Outcome::Starts(Start::default()),
            Depth::Checksums => Outcome::of_recovery(&plan.verify()?, |data| Some(data.selection.start())),
            Depth::Tree => Outcome::of_recovery(&plan.recover(Thresholds::PRODUCTION, 0, |_| ())?, |data| {
                let (path, _) = data.snapshot.as_ref()?;
                corral_engine::snapshot::start(path)
            }),
        })
    }

    fn of_recovery<T>(recovery: &Recovery<T>, base: fn(&T) -> Option<Zxid>) -> Outcome {
        let mut start = Start { base: recovery.data().and_then(base).unwrap_or_default(), ..Start::default() };

        for step in recovery.steps() {
            match step.effect() {
                Effect::NeedsLeader => return Outcome::Resynchronizes(step.clone()),
                Effect::LosesData => unreachable!("a prediction does not set log.acceptLoss"),
                Effect::Adopts => start.is_adopted = true,
                Effect::Survives(problem) => start.warnings.push(problem),
                Effect::MayMixFiles => {
                    start.may_be_mixed = true;
                    start.warnings.push(step.to_string());
                }
                Effect::Routine => {}
            }
        }

        let plan = recovery.plan();
        if plan.has_lost_history() {
            return Outcome::Resynchronizes(Step::RenounceVote);
        }
        if plan.inventory().snapshots.is_none() {
            start.warnings.push(format!("{} is missing", plan.layout().snapshot_dir().display()));
        }

        match &plan.inventory().epochs {
            Err(corruption) => start.warnings.push(corruption.to_string()),
            Ok(epochs) if epochs.promised().is_some_and(|promised| promised.is_incomplete) => {
                start.warnings.push("this member has not finished synchronizing with a leader".to_owned());
            }
            Ok(_) => {}
        }
        Outcome::Starts(start)
    }

    /// The words that follow "would".
    fn verb_phrase(&self) -> String {
        match self {
            Outcome::Starts(_) | Outcome::Converts | Outcome::Running => "start".to_owned(),
            Outcome::Resynchronizes(_) => "resynchronize with its leader".to_owned(),
            Outcome::Refuses { message, .. } | Outcome::CannotRestart(message) => format!("refuse: {message}"),
        }
    }
}

impl Prediction {
    /// Returns true if the server serves these files as they are.
    pub(crate) fn keeps_data(&self) -> bool {
        matches!(self.outcome, Outcome::Starts(_) | Outcome::Running)
    }

    /// Fails unless the server serves these files as they are.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.keeps_data() { Ok(()) } else { Err(Failure::Failed(self.to_string())) }
    }

    /// The details of the start, if it loses nothing.
    pub(crate) fn start(&self) -> Option<&Start> {
        match &self.outcome {
            Outcome::Starts(start) => Some(start),
            _ => None,
        }
    }

    /// One line for each problem that the server survives.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warnings = self.start().into_iter().flat_map(|start| &start.warnings);
        warnings.map(|warning| format!("{warning}, but {self}")).collect()
    }

    /// Describes the start in the conditional, for files that are not in place yet.
    pub(crate) fn hypothetical(&self) -> String {
        format!("the server would {}{}", self.outcome.verb_phrase(), self.other_role())
    }

    /// A further sentence about the other role, or nothing.
    fn other_role(&self) -> String {
        let Some(alternative) = &self.alternative else { return String::new() };

        let role = match self.outcome {
            Outcome::Resynchronizes(Step::Quarantine(_)) => "a standalone server or a sole voter",
            Outcome::Starts(Start { may_be_mixed: true, .. }) if self.is_member => {
                "a standalone server or a sole voter"
            }
            _ if self.is_member => "a standalone server",
            _ => "a member of an ensemble",
        };
        format!(". As {role}, it would {}", alternative.verb_phrase())
    }

    /// Adds the prediction to a command's own failure.
    pub(crate) fn annotate(&self, failure: Failure) -> Failure {
        match failure {
            Failure::Failed(why) => Failure::Failed(format!("{why}. With these files, {self}")),
            failure => failure,
        }
    }
}

impl fmt::Display for Prediction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            Outcome::Starts(Start { base: Zxid::ZERO, .. }) => write!(f, "the server starts")?,
            Outcome::Starts(Start { base, .. }) => write!(f, "the server starts from its snapshot of {base}")?,
            Outcome::Resynchronizes(step) => {
                write!(f, "the server starts, but must resynchronize as a member: {step}")?
            }
            Outcome::Converts => write!(
                f,
                "the server starts by converting ZooKeeper's data or finishing an interrupted conversion; start it, \
                 and then run this command again"
            )?,
            Outcome::Refuses { message, .. } => write!(f, "the server refuses to start: {message}")?,
            Outcome::CannotRestart(problem) => write!(f, "a restart would fail: {problem}; {KEEP_RUNNING}")?,
            Outcome::Running => write!(f, "the server is running")?,
        }

        f.write_str(&self.other_role())
    }
}
