//! Queues the actions of ZAB between the step that emits them and their execution, by the replica or by its caller.
//!
//! **Invariants**: the caller gets its actions in the order in which they were queued;
//! [`ActionQueue::has_unstored_membership`] is true exactly while an [`Action::StoreMembership`] is among them.
//!
//! **Not here**: which actions the replica executes itself ([`super::protocol`]).

use corral_engine::txnlog::RecordRun;
use corral_zab::message::Message;
use corral_zab::{Action, LinkId, ZabPeer};

#[derive(Default)]
pub(super) struct ActionQueue {
    /// The output of the current step, which the replica has yet to dispatch.
    step_output: Vec<Action>,
    /// The packet about sessions or requests that the current step has delivered. It is handled after the step.
    delivered: Option<(LinkId, Message)>,
    /// The actions that need sockets or files.
    for_caller: Vec<Action>,
    has_unstored_membership: bool,
}

impl ActionQueue {
    /// The buffer to which a step of ZAB appends its actions. All steps reuse its allocation.
    pub(super) fn step_output(&mut self) -> &mut Vec<Action> {
        &mut self.step_output
    }

    /// Keeps the packet of an [`Action::Deliver`] until the step has ended.
    pub(super) fn set_delivered(&mut self, link: LinkId, message: Message) {
        debug_assert!(self.delivered.is_none(), "a delivered packet is handled before the next one");
        self.delivered = Some((link, message));
    }

    pub(super) fn take_delivered(&mut self) -> Option<(LinkId, Message)> {
        self.delivered.take()
    }

    pub(super) fn push(&mut self, action: Action) {
        if matches!(action, Action::StoreMembership(_)) {
            self.has_unstored_membership = true;
        }
        self.for_caller.push(action);
    }

    pub(super) fn send(&mut self, link: LinkId, message: Message) {
        self.for_caller.push(Action::Send(link, message));
    }

    /// Reports logged records to ZAB. The resulting actions only send proposals, so they need no dispatch.
    pub(super) fn broadcast(&mut self, zab: &mut ZabPeer, run: RecordRun) {
        zab.logged(run, &mut self.for_caller);
    }

    pub(super) fn discard_notifications(&mut self) {
        self.for_caller.retain(|action| !matches!(action, Action::Notify(..)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.for_caller.is_empty()
    }

    pub(super) fn has_unstored_membership(&self) -> bool {
        self.has_unstored_membership
    }

    pub(super) fn take(&mut self) -> Vec<Action> {
        debug_assert_eq!(
            self.has_unstored_membership,
            self.for_caller.iter().any(|action| matches!(action, Action::StoreMembership(_))),
            "a membership is unstored exactly while its action is queued"
        );

        self.has_unstored_membership = false;
        std::mem::take(&mut self.for_caller)
    }
}
