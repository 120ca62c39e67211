//! The requests that an observer master passes between its observers and its leader (`observerMasterPort`).
//!
//! The leader takes them for this follower's own. A write comes back in the stream of transactions. The replies to
//! `sync` and to a session's revalidation come in order, so they are matched with the queues of this follower's own
//! clients.
//!
//! **Invariant**: a request is not carried out if its session has moved, also between this member and its observers,
//! which the leader cannot tell apart. (Apache's observer masters forward it.) The observer is told, so that it closes
//! the connection, and a client that is still there reconnects.
//!
//! **Not here**: relaying transactions ([`corral_zab`]).

use super::following::Requester;
use super::{Replica, Role};
use corral_proto::peer::PacketKind;
use corral_proto::peer::learner::{ActiveSession, ForwardedRequest};
use corral_proto::request::PathVersion;
use corral_proto::{Jute, OpCode, Request, SessionId};
use corral_zab::message::{Extension, Message};
use corral_zab::{Action, LinkId};
use std::time::Duration;

impl Replica {
    /// Handles an observer's packet about sessions or requests.
    pub(super) fn on_observer_request(&mut self, now: Duration, link: LinkId, message: Message) {
        let Role::Following(following) = &mut self.role else { return };
        match message.kind {
            PacketKind::Ping => {
                let active = ActiveSession::list(message.bytes()).map(|active| (active.session, active.timeout_ms));
                following.touched_sessions.extend(active);
            }
            PacketKind::Revalidate => {
                let Ok(ActiveSession { session, .. }) = ActiveSession::decode(message.bytes()) else {
                    return self.refuse(now, link, "a REVALIDATE that cannot be decoded");
                };
                following.session_links.insert(session, link);
                let former_owner = following.clients.remove(&session);
                following.renewals.entry(session).or_default().push_back(Requester::Observer(link));

                self.actions.push(Action::Send(following.link, message));
                if let Some(former_owner) = former_owner {
                    self.outbox.close(former_owner.conn);
                }
            }
            _ => self.relay_request(now, link, message),
        }
    }

    /// Passes an observer's write or `sync` to the leader. A write whose session has moved is replaced by one that
    /// fails.
    fn relay_request(&mut self, now: Duration, link: LinkId, mut message: Message) {
        let Role::Following(following) = &mut self.role else { return };
        let Ok(request) = ForwardedRequest::decode(message.bytes()) else {
            return self.refuse(now, link, "a request that cannot be decoded");
        };

        if request.op == OpCode::Sync.code() {
            following.forward_observers_sync(link);
        } else if following.session_links.get(&request.session).is_some_and(|owner| *owner != link) {
            let notice = Message::about(PacketKind::Ping, Message::NO_HEARTBEAT);
            let notice = notice.with_extension(Extension::SessionMoved, request.session.0 as u64);
            self.actions.push(Action::Send(link, notice));

            // The observer waits for a transaction. Every leader turns the deletion of an invalid path into an error.
            let body = Request::Delete(PathVersion { path: "", version: -1 }).to_vec();
            let failing = ForwardedRequest { op: OpCode::Delete.code(), body: &body, ..request }.to_vec();
            message = Message { auth: message.auth, ..Message::with(PacketKind::Request, message.zxid, failing) };
        }

        self.actions.push(Action::Send(following.link, message));
    }

    /// The master of this observer has refused a request, because its session has moved.
    pub(super) fn on_session_moved(&mut self, session: SessionId) {
        let Role::Following(following) = &mut self.role else { return };
        // A local session cannot move, but the master refuses it, too, while its client's attempt to resume it there is
        // undecided.
        let global = following.clients.remove(&session).map(|client| client.conn);
        if let Some(conn) = global.or_else(|| self.local_sessions.connection(session)) {
            self.outbox.close(conn);
        }
    }
}
