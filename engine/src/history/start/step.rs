//! The steps of a start plan, what each means for the data, and its message.
//!
//! **Not here**: choosing them (`start_plan`); carrying them out (`apply`).

use super::refusal::Loss;
use crate::error::Corruption;
use crate::history::files::identity;
use corral_proto::Zxid;
use std::fmt;
use std::path::PathBuf;

/// A change that a start makes to the directories. It displays as one line for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reports that `log.acceptLoss` accepts a loss in this directory.
    AcceptLoss(PathBuf, Loss),
    /// Reports a loss in this directory that a leader can make good.
    Resynchronize(PathBuf, Loss),
    /// Reports that a new server starts from a copied snapshot of this zxid, without the log that followed it.
    Seed(Zxid),
    /// Records that this member no longer knows what it has acknowledged.
    RenounceVote,
    /// Gives the history a new identity. `log.acceptLoss` names the old one, so it cannot accept a second loss.
    NewIdentity,
    /// Rewrites the identity file of a directory.
    RestoreIdentity { dir: PathBuf, is_corrupt: bool },
    /// Deletes the identity of a stale copy of the log, which could otherwise be mistaken for the log.
    DisownOldLog(PathBuf),
    /// Gives this history's identity to a log that was copied from another server.
    ClaimLog(PathBuf),
    /// Completes the installation of the leader's snapshot of this zxid.
    FinishAdoption(Zxid),
    /// Quarantines a corrupt file that recovery does not need.
    KeepCorruptFile(Corruption),
    /// Keeps a copy of a history whose replay found a digest mismatch, before purging deletes what could correct it.
    KeepCopy,
    /// Quarantines the log and the snapshots, so that a leader replaces them.
    Quarantine(Corruption),
    /// Deletes the high-water mark of a history whose loss is already recorded.
    ForgetMark,
}

/// What a step means for a program that predicts a start. Unlike [`Step`], other crates can match it exhaustively.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The server has all its data, and there is nothing to report.
    Routine,
    /// A leader's snapshot replaces the log.
    Adopts,
    /// The server starts in spite of this problem.
    Survives(String),
    /// The server starts, but the digests suggest files of two servers.
    MayMixFiles,
    /// The member needs a leader to replace its data.
    NeedsLeader,
    /// The server starts without acknowledged writes, which the operator has accepted.
    LosesData,
}

impl Step {
    pub fn effect(&self) -> Effect {
        match self {
            Step::NewIdentity | Step::DisownOldLog(_) | Step::ForgetMark => Effect::Routine,
            Step::FinishAdoption(_) => Effect::Adopts,
            Step::KeepCorruptFile(corruption) => Effect::Survives(corruption.to_string()),
            Step::RestoreIdentity { dir, is_corrupt } => {
                let state = if *is_corrupt { "corrupt" } else { "missing" };
                Effect::Survives(format!("the identity file in {} is {state}", dir.display()))
            }
            Step::Seed(_) => Effect::Survives(self.to_string()),
            Step::ClaimLog(dir) => Effect::Survives(format!("{} was copied from another server", dir.display())),
            Step::KeepCopy => Effect::MayMixFiles,
            Step::Quarantine(_) | Step::Resynchronize(..) | Step::RenounceVote => Effect::NeedsLeader,
            Step::AcceptLoss(..) => Effect::LosesData,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NO_VOTE: &str = "does not vote until it has synchronized with a leader";

        match self {
            Step::AcceptLoss(dir, loss) => {
                let stop = loss.full_stop();
                write!(f, "{}: {loss}{stop} Starting anyway, because log.acceptLoss accepts the loss", dir.display())
            }
            Step::Resynchronize(dir, loss) => {
                write!(f, "{}: {loss}{} This server {NO_VOTE}", dir.display(), loss.full_stop())
            }
            Step::Seed(zxid) => write!(
                f,
                "the snapshots are here without their log, so any writes that their server acknowledged after {zxid} \
                 are missing"
            ),
            Step::RenounceVote => write!(f, "the member has lost its history, and {NO_VOTE}"),
            Step::NewIdentity => write!(f, "the data gets a new identity"),
            Step::RestoreIdentity { dir, is_corrupt } => {
                let state = if *is_corrupt { "corrupt" } else { "missing" };
                write!(f, "{} was {state}; restoring it from its copy", dir.join(identity::FILE).display())
            }
            Step::DisownOldLog(old) => write!(f, "{} is an old copy that this server does not use", old.display()),
            Step::ClaimLog(dir) => write!(
                f,
                "{}: this log was copied from another server, and now belongs to this one; if its snapshots were not \
                 copied with it, stop the server and put its own log back",
                dir.display()
            ),
            Step::FinishAdoption(zxid) => {
                write!(f, "finishing the interrupted installation of the leader's snapshot of {zxid}")
            }
            Step::KeepCorruptFile(corruption) => write!(f, "{corruption}; the server does not need that part"),
            Step::KeepCopy => write!(
                f,
                "the tree differs from the log's digests, so the log was salvaged, or files of two servers are mixed"
            ),
            Step::Quarantine(corruption) => write!(
                f,
                "{corruption}. The member quarantines its log and snapshots, and {NO_VOTE}, which requires a quorum of \
                 the other members"
            ),
            Step::ForgetMark => write!(f, "the high-water mark of the lost history is deleted"),
        }
    }
}
