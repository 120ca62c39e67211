//! What a leader needs if its voters come from an edited configuration file, and are not those of the [last
//! leader](crate::last_voters).
//!
//! It needs one voter from every quorum of the former voters. These prove that the leader has every committed write.
//! The leader then announces its own voters, and waits until they have stored them, so that the former voters cannot
//! elect a second leader. If the edit removes a single voter, any quorum of the new voters is enough for that. Without
//! them it needs all of its own voters, as in a recovery from the loss of the others.
//!
//! **Invariant**: a leader that was deposed does not replace the record of its successor.

use super::{Claim, Context, Decision, Fencing};
use crate::ensemble::{Ensemble, list};
use crate::leadership::LinkId;
use corral_proto::{ServerId, Zxid};
use std::collections::BTreeMap;

impl Context<'_> {
    /// The other lists of voters that this leader has to respect.
    fn former_voters(&self) -> Vec<Ensemble> {
        if self.membership.version() != Zxid::ZERO || self.leadership.is_established() {
            return Vec::new();
        }
        self.roster().voters.other_than(self.membership.ensemble())
    }
}

impl Fencing {
    /// Announces or establishes the voters of a leader to which a quorum of them is connected.
    pub(super) fn record_voters(&mut self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) {
        let voters = context.membership.ensemble();
        let (epoch, _) = context.own.history;
        let former_voters = context.former_voters();
        let may_announce = !former_voters.is_empty()
            && self.can_establish(context, incumbents)
            && former_voters.iter().all(|former| self.may_take_over(context, incumbents, former, |_| true));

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

    /// Returns false if the quorum needs empty servers, which count only when all voters take part. An announcement
    /// would then only keep the operator from undoing the edit.
    fn can_establish(&self, context: &Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) -> bool {
        let are_all_connected = context.membership.voters().all(|id| id == context.me || incumbents.contains_key(&id));
        let counts = |claim: &Claim| claim.history.0 > 0 || claim.is_declared_new;
        are_all_connected || context.membership.is_quorum(|id| self.is_connected_with(context, incumbents, id, counts))
    }

    /// The former voters, if this leader has to wait because of them.
    pub(super) fn awaited_voters(
        &self,
        context: &Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
    ) -> Option<Ensemble> {
        let knows = |claim: &Claim| claim.credentials.roster.voters.contains(context.membership.ensemble());
        context.former_voters().into_iter().find(|former| !self.may_take_over(context, incumbents, former, knows))
    }

    /// A server that has yet to be restarted with the edit cannot follow a leader that the edit adds. So if such a
    /// leader lacks the former voters, one of those should lead.
    pub(super) fn yield_to_former_voters(&self, context: &mut Context<'_>, incumbents: &BTreeMap<ServerId, LinkId>) {
        let is_blocking = |former: &Ensemble| {
            !former.is_voter(context.me)
                && former.is_quorum(|id| context.membership.is_voter(id))
                && !self.may_take_over(context, incumbents, former, |_| true)
        };
        if let Some(former) = context.former_voters().into_iter().find(is_blocking) {
            context.decisions.push(Decision::Yield(format!(
                "the participants were edited, so the first leader needs a quorum of {}, which may not know this \
                 server yet. One of them should lead; start those that are down",
                list(former.voters(), ", ")
            )));
        }
    }

    /// Returns true if a voter of every `former` quorum, or else all of its own, are connected, not ahead of this
    /// leader, and `agree`.
    fn may_take_over(
        &self,
        context: &Context<'_>,
        incumbents: &BTreeMap<ServerId, LinkId>,
        former: &Ensemble,
        agree: impl Fn(&Claim) -> bool,
    ) -> bool {
        let voters = context.membership.ensemble();
        let is_ready = |claim: &Claim| claim.history <= context.own.history && agree(claim);
        let supports = |id| self.is_connected_with(context, incumbents, id, is_ready);
        // A voter whose weight was edited to 0 may be the only one with a committed write.
        let is_needed = |id: &ServerId| voters.may_lead(*id) || former.may_lead(*id);
        let is_witness = |id| voters.is_voter(id) && supports(id) && self.may_witness(context, incumbents, id);
        !former.is_quorum(|id| !is_witness(id)) || voters.voters().filter(is_needed).all(supports)
    }
}
