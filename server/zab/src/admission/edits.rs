//! What a leader needs if its voters come from an edited configuration file, and are not those of the [last leader](crate::last_voters).
//!
//! A quorum of the former voters proves that the leader has every committed write and every transfer of an id. The leader then announces
//! its own voters, and waits until that quorum has stored them, so that the former voters cannot elect a second leader. Without such
//! a quorum it needs all of its own voters, as in a recovery from the loss of the others.
//!
//! **Invariant**: a leader that was deposed does not replace the record of its successor.

use super::{Admission, Claim, Context};
use crate::ensemble::Ensemble;
use crate::leadership::LinkId;
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeMap;

impl Context<'_> {
    /// The other lists of voters that this leader has to respect.
    fn former_voters(&self) -> Vec<Ensemble> {
        match self.membership.version() == Zxid::ZERO && !self.leadership.is_established() {
            true => self.roster().voters.other_than(self.membership.ensemble()),
            false => Vec::new(),
        }
    }
}

impl Admission {
    /// Announces or establishes the voters of a leader to which a quorum of them is connected.
    pub(super) fn record_voters(&mut self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) {
        let (voters, epoch, former) = (context.membership.ensemble(), context.own.history.0, context.former_voters());
        let may_announce =
            !former.is_empty() && former.iter().all(|it| self.may_succeed(context, incumbents, it, |_| true));
        let record = &mut context.own.credentials.roster.voters;
        if may_announce {
            record.announce(voters, epoch);
        } else if context.leadership.is_established() {
            // A new leader also replaces a record that is left over from an earlier installation.
            let is_new = !std::mem::replace(&mut self.has_recorded_voters, true);
            if is_new || !record.is_after(epoch) {
                record.establish(voters, epoch);
            }
        }
    }

    /// The former voters, if this leader has to wait because of them.
    pub(super) fn awaited_voters(
        &self,
        context: &Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
    ) -> Option<Ensemble> {
        let knows = |claim: &Claim| claim.credentials.roster.voters.contains(context.membership.ensemble());
        context.former_voters().into_iter().find(|former| !self.may_succeed(context, incumbents, former, knows))
    }

    /// Returns true if a quorum of the `former` voters, or all present ones, are connected, not ahead of this leader, and `agree`.
    fn may_succeed(
        &self,
        context: &Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
        former: &Ensemble,
        agree: impl Fn(&Claim) -> bool,
    ) -> bool {
        let voters = context.membership.ensemble();
        let is_ready = |claim: &Claim| claim.history <= context.own.history && agree(claim);
        let supports = |id| match incumbents.get(&id) {
            Some(link) => self.applicants[link].claim.as_ref().is_none_or(is_ready),
            None => id == context.me && is_ready(context.own),
        };
        // The weight 0 may declare a former voter lost. But if it runs, it may be the only one with a committed write.
        let is_needed = |id: &ServerId| voters.may_lead(*id) || former.may_lead(*id) && incumbents.contains_key(id);
        former.is_quorum(|id| voters.is_voter(id) && supports(id) && self.may_witness(context, incumbents, id))
            || voters.voters().filter(is_needed).all(supports)
    }
}
