//! What a report says about the acknowledged writes of a load.
//!
//! **Not here**: checking them ([`corral_measure::load::write_check`]).

use super::LoadReport;
use crate::numbers::grouped;
use corral_measure::load::write_check::{Loss, WriteCheck};

/// A replay resembles its capture if the number of committed writes differs by at most this share.
const COMMITS_TOLERANCE: f64 = 0.02;

fn number(count: u64) -> String {
    grouped(count as f64, 0)
}

impl LoadReport {
    /// Names a write that the servers have acknowledged and lost.
    pub(crate) fn lost_write(&self) -> Option<String> {
        let check = self.write_check.as_ref()?;
        let Loss { path, zxid, evidence } = check.first_loss.as_ref()?;
        let others = match check.lost {
            0 | 1 => String::new(),
            lost => format!("; at least {} changes to nodes are lost", number(lost)),
        };
        Some(format!("the acknowledged write {zxid} to {path} is lost: {evidence}{others}"))
    }

    /// True if the servers have acknowledged a write. Without one, the replies of ZooKeeper show no new epoch.
    pub(crate) fn has_written(&self) -> bool {
        self.write_check.as_ref().is_some_and(|check| check.acknowledged > 0)
    }

    /// Says so if there were writes to check, but their nodes could not be read.
    pub(crate) fn why_unchecked(&self) -> Option<String> {
        let why = self.write_check.as_ref()?.why_incomplete.as_ref()?;
        Some(format!("the acknowledged writes could not be checked: {why}"))
    }

    /// What the check covers, if it has found no loss.
    pub(crate) fn checked_writes(&self) -> Option<String> {
        let &WriteCheck { acknowledged, checked, lost, .. } = self.write_check.as_ref()?;
        if acknowledged == 0 || lost > 0 || self.why_unchecked().is_some() {
            return None;
        }

        let [all, part] = [acknowledged, checked].map(number);
        Some(match checked {
            0 => format!("{all} were acknowledged; writes of these kinds cannot be checked for losses"),
            _ if checked == acknowledged => format!("all {all} acknowledged writes were checked, and none is lost"),
            _ => format!("{part} of {all} acknowledged writes could be checked, and none of them is lost"),
        })
    }

    /// The number of writes that succeeded in a replay, and in its capture.
    fn commits(&self) -> Option<(u64, u64)> {
        let captured = self.environment.parameters.replay.as_ref()?.committed_writes?;
        Some((self.write_check.as_ref()?.acknowledged, captured))
    }

    pub(crate) fn compared_commits(&self) -> Option<String> {
        let (replayed, captured) = self.commits().filter(|commits| *commits != (0, 0))?;
        Some(format!("{} writes succeeded in the replay, and {} in the capture", number(replayed), number(captured)))
    }

    /// A warning if a replay has committed clearly more or fewer writes than its capture.
    pub(crate) fn commits_warning(&self) -> Option<String> {
        if self.interrupted {
            return None;
        }

        let (replayed, captured) = self.commits()?;
        let how = if replayed > captured { "more" } else { "fewer" };
        (replayed.abs_diff(captured) as f64 > COMMITS_TOLERANCE * captured as f64)
            .then(|| format!("{how} writes succeeded than in the capture, so the servers had other work to do"))
    }
}
