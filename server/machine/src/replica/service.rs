//! Whether this member serves its clients ([`Service`]), and every transition between these states.
//!
//! | From | To | When | The workers are told |
//! |---|---|---|---|
//! | `Down` | `Serving` | the epoch is established | |
//! | `Serving` | `Holding` | the role ends | `Hold` |
//! | `Serving` | `Down` | the role ends, and no hold is possible | `Release`, or `CloseAll` without failover |
//! | `Holding` | `Serving` | the next epoch is established | what was withheld and `Resume`, or `Release` |
//! | `Holding` | `Down` | the hold cannot succeed | `Release` |
//! | `Down` | `ReadOnly` | there has been no quorum for some time | `CloseAll` |
//! | `ReadOnly` | `Down` | the tree is about to change | `CloseAll` |
//!
//! **Invariants**: during a hold, nothing for a single connection reaches a worker. A connection continues after a hold
//! only on the tree that it has seen, changed by nothing but transactions. A member that is down has no clients.
//!
//! **Not here**: how long a hold lasts ([`super::hold`]), when read-only service begins ([`super::read_only`]), and
//! the requests that a change of leader interrupts ([`super::failover`]).

use super::hold::{Decision, Event, FormerRole, Hold};
use super::outbox::Outbox;
use super::proposals::Proposals;
use super::read_only::ReadOnlyTimer;
use super::sessions::attachments::Attachments;
use super::unanswered::Unanswered;
use super::{CLOSING_TIMEOUT_MS, ReplicaOptions};
use crate::clients::changes::Changes;
use crate::clients::delivery::Delivery;
use crate::clients::hold::{HoldLimits, ReleaseReason};
use crate::options::HoldOptions;
use crate::requests::session::{ConnId, Renewal, Sessions};
use crate::requests::session_mark::{is_marked, with_mark};
use corral_engine::Tree;
use corral_engine::mutation::{self, Mutation};
use corral_engine::tree::Generation;
use corral_proto::keeper::Features;
use corral_proto::{SessionId, Zxid};
use corral_zab::ZabPeer;
use corral_zab::dialect::Dialect;
use std::collections::VecDeque;
use std::time::Duration;

/// What a member does for its clients.
enum Service {
    /// It refuses them.
    Down,
    /// It has no quorum, and answers the reads of those that accept a read-only server.
    ReadOnly,
    /// It keeps their connections through a change of leader, and answers nothing.
    Holding(Box<Hold>),
    /// It leads or follows an established epoch, and serves a tree of this generation.
    Serving(Generation),
}

/// The clients that are connected to this member: whether they are served, their sessions, and their output.
pub struct LocalClients {
    service: Service,
    hold_options: HoldOptions,
    read_only: ReadOnlyTimer,
    outbox: Outbox,
    /// The changes of a hold that has just ended. They go with the next delivery.
    pub(super) resumed_changes: Changes,
    pub(super) attachments: Attachments,
    pub(super) local_sessions: Sessions,
    /// The handshakes that are answered when this transaction is applied, and whether they succeed.
    pub(super) resuming: VecDeque<(Zxid, Renewal, bool)>,
    /// The most slack that a lease gets. `None` for a member that imitates ZooKeeper.
    pub(super) lease_slack: Option<Duration>,
    tick: Duration,
}

impl LocalClients {
    pub(super) fn new(options: &ReplicaOptions, zab: &ZabPeer, now: Duration) -> LocalClients {
        LocalClients {
            service: Service::Down,
            hold_options: options.hold,
            read_only: ReadOnlyTimer::new(options.read_only_after, zab, now),
            outbox: Outbox::new(options.cores),
            resumed_changes: Changes::default(),
            attachments: Attachments::default(),
            local_sessions: Sessions::new(options.peer.tick),
            resuming: VecDeque::new(),
            lease_slack: (options.peer.dialect == Dialect::Corral).then(|| options.peer.tick / 2),
            tick: options.peer.tick,
        }
    }

    /// Returns true while clients are served. Read-only clients do not count.
    pub(super) fn is_serving(&self) -> bool {
        matches!(self.service, Service::Serving(_))
    }

    pub fn is_read_only(&self) -> bool {
        matches!(self.service, Service::ReadOnly)
    }

    pub(super) fn is_holding(&self) -> bool {
        matches!(self.service, Service::Holding(_))
    }

    pub(super) fn hold_mut(&mut self) -> Option<&mut Hold> {
        if let Service::Holding(hold) = &mut self.service { Some(hold) } else { None }
    }

    /// The time of the next transition that needs no other event.
    pub(super) fn deadline(&self, zab: &ZabPeer) -> Option<Duration> {
        let hold = if let Service::Holding(hold) = &self.service { Some(hold.deadline()) } else { None };
        hold.into_iter().chain(self.read_only.deadline(zab)).min()
    }

    /// Where replies and other items for single connections go. A hold withholds them.
    pub(super) fn output(&mut self) -> &mut Outbox {
        if let Service::Holding(hold) = &mut self.service { &mut hold.withheld } else { &mut self.outbox }
    }

    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub(super) fn take_delivery(&mut self, core: usize) -> Delivery {
        self.outbox.take(core)
    }

    pub(super) fn publish_features(&mut self, features: Features) {
        self.outbox.publish_features(features);
    }
}

/// The transitions of a member that has a quorum, or is changing its leader.
impl LocalClients {
    /// Begins to serve. Returns the hold that this ends, which must go to [`LocalClients::resume`].
    #[must_use]
    pub(super) fn serve(&mut self, tree: &Tree) -> Option<Hold> {
        match std::mem::replace(&mut self.service, Service::Serving(tree.generation())) {
            Service::Down => None,
            Service::Holding(hold) => Some(*hold),
            Service::ReadOnly => panic!("read-only service ends before full service begins"),
            Service::Serving(_) => panic!("a member begins to serve once in each role"),
        }
    }

    /// Stops serving, because the `former` role has ended and left these requests `unanswered`. Holds the clients, or
    /// closes their connections.
    pub(super) fn stop(
        &mut self,
        zab: &ZabPeer,
        former: FormerRole,
        mut unanswered: Unanswered,
        proposals: &mut Proposals,
        now: Duration,
    ) {
        let Service::Serving(generation) = std::mem::replace(&mut self.service, Service::Down) else {
            panic!("only a member that serves stops serving");
        };
        self.read_only.schedule(zab, now);
        unanswered.renewals.splice(..0, self.resuming.drain(..).map(|(_, renewal, _)| renewal));

        let options = self.hold_options;
        if !zab.options().has_failover() || options.timeout.is_zero() {
            self.outbox.close_all(false);
            self.forget_all(proposals);
        } else if zab.has_diverged() {
            self.release_all(ReleaseReason::TreeReplaced, proposals);
        } else {
            let last_contact = zab.last_contact().expect("it is recorded when a role ends");
            let limits = HoldLimits { until: now + options.timeout, last_contact };
            let withheld = self.outbox.begin_hold(limits);
            self.service =
                Service::Holding(Box::new(Hold::new(options, limits, former, generation, unanswered, withheld)));
        }
    }

    /// Closes all connections, because the lease has ended. The role continues, and so do the sessions.
    pub(super) fn close_stale(&mut self) {
        self.outbox.close_all(false);
    }

    /// Ends a hold, if there is one, that cannot succeed after this `event`.
    pub(super) fn check_hold(&mut self, event: Event, proposals: &mut Proposals) {
        let Service::Holding(hold) = &mut self.service else { return };
        match hold.decide(event) {
            Decision::Wait => hold.record(event),
            Decision::Resume => unreachable!("only a member that serves resumes its clients"),
            Decision::Release(reason) => {
                self.service = Service::Down;
                self.release_all(reason, proposals);
            }
        }
    }

    /// Ends a `hold` at the `event` that this member serves again. If the connections continue, this returns the
    /// requests that must be sent again.
    pub(super) fn resume(
        &mut self,
        hold: Hold,
        event: Event,
        tree: &Tree,
        proposals: &mut Proposals,
        now: Duration,
    ) -> Option<Unanswered> {
        assert!(self.is_serving() && !tree.is_tentative(), "held clients see only committed transactions");
        match hold.decide(event) {
            Decision::Wait => unreachable!("a hold does not outlast the change of leader"),
            Decision::Resume => assert_eq!(tree.generation(), hold.generation, "watches would miss changes"),
            Decision::Release(reason) => {
                self.release_all(reason, proposals);
                return None;
            }
        }

        self.outbox.append(hold.withheld);
        self.release_lost_sessions(tree, hold.limits, now);
        self.outbox.resume();
        if !mutation::is_on(Mutation::HeldWatchesMissChanges) {
            for change in hold.changes.iter() {
                self.resumed_changes.push(change);
            }
        }
        Some(hold.unanswered)
    }

    /// Closes the connections whose hold has ended, or whose sessions the new leader does not have as their clients
    /// know them.
    fn release_lost_sessions(&mut self, tree: &Tree, limits: HoldLimits, now: Duration) {
        let mut lost: Vec<(ConnId, SessionId, ReleaseReason)> = Vec::new();
        for (session, attachment) in self.attachments.iter_mut() {
            let has_moved = attachment.has_moved && !mutation::is_on(Mutation::MovedSessionsAreResumed);
            let negotiated_ms = attachment.client.timeout_ms;
            let reason = match tree.sessions().get(&session) {
                None | Some(&CLOSING_TIMEOUT_MS) => ReleaseReason::SessionEnded,
                // Its worker has closed the connection, and its client may have given up its writes long ago.
                Some(_) if limits.end_for(negotiated_ms) <= now => ReleaseReason::Timeout,
                Some(_) if has_moved => ReleaseReason::SessionMoved,
                // A ZooKeeper leader does not log a timeout from a resumption. A missing mark is requested again.
                Some(&ms) if with_mark(ms, is_marked(negotiated_ms)) < negotiated_ms => ReleaseReason::Incompatible,
                Some(_) => continue,
            };
            lost.push((attachment.client.conn, session, reason));
        }

        for (conn, session, reason) in lost {
            self.release(conn, session, reason);
        }
    }

    fn release_all(&mut self, reason: ReleaseReason, proposals: &mut Proposals) {
        tracing::info!("the connections of the clients are closed: {reason}");
        self.outbox.release_all(reason);
        self.forget_all(proposals);
    }

    fn forget_all(&mut self, proposals: &mut Proposals) {
        proposals.detach_clients();
        self.attachments = Attachments::default();
        self.local_sessions = Sessions::new(self.tick);
    }
}

/// The transitions of a member without a quorum.
impl LocalClients {
    pub(super) fn begin_read_only_if_due(&mut self, zab: &ZabPeer, proposals: &mut Proposals, now: Duration) -> bool {
        if !self.read_only.fires(zab, now) {
            return false;
        }

        self.check_hold(Event::ReadOnlyServiceIsDue, proposals);
        assert!(matches!(self.service, Service::Down), "read-only service begins only without a quorum");
        self.service = Service::ReadOnly;
        self.outbox.close_all(true);
        true
    }

    /// Ends or postpones the read-only service, because the tree is about to change.
    pub(super) fn suspend_read_only(&mut self) {
        self.read_only.suspend(self.is_read_only());
        if self.is_read_only() {
            self.service = Service::Down;
            self.local_sessions = Sessions::new(self.tick);
            if !mutation::is_on(Mutation::ReadOnlySessionsStay) {
                self.outbox.close_all(false);
            }
        }
    }

    /// The tree has stopped changing, although this member does not serve.
    pub(super) fn allow_read_only(&mut self, now: Duration) {
        self.read_only.resume(now);
    }

    /// No client may see the tree until this member has served with it.
    pub(super) fn withhold_tree(&mut self, proposals: &mut Proposals) {
        self.suspend_read_only();
        self.read_only.disable();
        self.check_hold(Event::TreeReplaced, proposals);
    }
}
