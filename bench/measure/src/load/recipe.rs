//! Operations that take several round trips: replacing the session, and ZooKeeper's lock recipe.
//!
//! ```text
//! session   Close ─ Reconnect
//! lock      Enqueue ─ List ─┬─ Release
//!                      │    └─ Watch ─ Wait ─┐
//!                      └─────────────────────┘
//! ```
//!
//! **Invariants**: a recipe is counted once, as one operation. A lock recipe that fails replaces its session, because
//! its node may exist and would block all other contenders.
//!
//! **Not here**: sockets, and holding back other requests during a recipe ([`super::client`]).

use super::measure::{InFlight, Tally, UnexpectedReply};
use super::workload::Operation;
use corral_proto::request::{PathVersion, PathWatch};
use corral_proto::response::Response;
use corral_proto::{Decoder, ErrorCode, OpCode, ReplyHeader, Request, Xid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Enqueue,
    List,
    Watch,
    Wait,
    Release,
    Close,
    Reconnect,
    Done,
}

#[derive(Debug)]
pub(super) struct Recipe {
    /// The whole operation; `None` once it has been counted.
    operation: Option<InFlight>,
    step: Step,
    /// The xid of the step's request, if that is in flight.
    xid: Option<i32>,
    sent: u64,
    /// The paths of this contender's node, and of the one before it in the queue.
    node: String,
    predecessor: String,
}

impl Recipe {
    /// Continues an operation whose first request has been sent.
    pub(super) fn new(first: InFlight) -> Recipe {
        let step = if first.operation.kind == Operation::Lock { Step::Enqueue } else { Step::Close };
        Recipe {
            operation: Some(first),
            step,
            xid: Some(first.xid),
            sent: first.sent,
            node: String::new(),
            predecessor: String::new(),
        }
    }

    /// True while it waits for its predecessor to release the lock.
    pub(super) fn awaits_lock(&self) -> bool {
        self.step == Step::Wait
    }

    /// Sends the next request, if there is one. The connection must be ready. Returns true if the recipe is complete.
    pub(super) fn advance(&mut self, now: u64, tally: &mut Tally, send: impl FnOnce(&Request<'_>) -> Xid) -> bool {
        if self.xid.is_some() {
            return false;
        }

        let request = match self.step {
            Step::List => Request::GetChildren(PathWatch { path: self.lock_and_name().0, watch: false }),
            // Unlike exists, getData leaves no watch behind if the node is gone.
            Step::Watch => Request::GetData(PathWatch { path: &self.predecessor, watch: true }),
            Step::Release => Request::Delete(PathVersion { path: &self.node, version: -1 }),
            Step::Close => Request::CloseSession,
            Step::Enqueue | Step::Wait => return false,
            Step::Reconnect | Step::Done => {
                if let Some(operation) = self.operation.take() {
                    tally.answered(&operation, now);
                }
                return true;
            }
        };
        self.xid = Some(send(&request).0);
        self.sent = now;
        false
    }

    /// Handles a reply. Returns [`Operation::Close`] if it ends the session.
    pub(super) fn on_reply(
        &mut self,
        header: ReplyHeader,
        body: &[u8],
        now: u64,
        tally: &mut Tally,
    ) -> Result<Operation, UnexpectedReply> {
        if self.xid != Some(header.xid.0) {
            return Err(UnexpectedReply { expected_xid: self.xid });
        }
        self.end_request(now, tally);
        tally.gaps().on_reply(now);

        self.step = match self.next_step(header.error, body) {
            Ok(step) => step,
            Err(code) => {
                if let Some(operation) = self.operation.take() {
                    tally.refused(&operation, code, now);
                }
                if self.step == Step::Close { Step::Reconnect } else { Step::Close }
            }
        };
        Ok(if self.step == Step::Reconnect { Operation::Close } else { Operation::Lock })
    }

    /// Records how long the request in flight has waited for the server. There is none during the wait for the lock.
    fn end_request(&mut self, now: u64, tally: &mut Tally) {
        if self.xid.take().is_some() {
            tally.gaps().on_wait(self.sent, now);
        }
    }

    /// The step that follows a reply, or the error code with which the recipe fails.
    fn next_step(&mut self, error: i32, body: &[u8]) -> Result<Step, i32> {
        let malformed = ErrorCode::MarshallingError.code();
        match self.step {
            Step::Watch if error == ErrorCode::NoNode.code() => Ok(Step::List),
            _ if error != 0 => Err(error),
            Step::Enqueue => {
                let Ok(Response::Path(path)) = Response::decode(OpCode::Create, &mut Decoder::new(body)) else {
                    return Err(malformed);
                };
                path.clone_into(&mut self.node);
                Ok(Step::List)
            }
            Step::List => {
                let Ok(Response::Children(names)) = Response::decode(OpCode::GetChildren, &mut Decoder::new(body))
                else {
                    return Err(malformed);
                };
                // The names differ only in their zero-padded sequence numbers.
                let (lock, own) = self.lock_and_name();
                let Some(name) = names.iter().filter(|name| *name < own).max() else { return Ok(Step::Release) };
                self.predecessor = format!("{lock}/{name}");
                Ok(Step::Watch)
            }
            Step::Watch => Ok(Step::Wait),
            Step::Release => Ok(Step::Done),
            Step::Close => Ok(Step::Reconnect),
            Step::Wait | Step::Reconnect | Step::Done => Err(malformed),
        }
    }

    fn lock_and_name(&self) -> (&str, &str) {
        self.node.rsplit_once('/').unwrap_or_default()
    }

    /// Handles a watch event, which may belong to another operation of the mix.
    pub(super) fn on_event(&mut self, path: &str) {
        if self.step == Step::Wait && path == self.predecessor {
            self.step = Step::List;
        }
    }

    /// Gives up, and returns the operation unless it has been counted. The old session is closed after a reconnect.
    pub(super) fn abort(&mut self, now: u64, tally: &mut Tally) -> Option<InFlight> {
        self.end_request(now, tally);
        if !matches!(self.step, Step::Reconnect | Step::Done) {
            self.step = Step::Close;
        }
        self.operation.take()
    }
}

#[cfg(test)]
mod tests {
    use super::super::intervals::Window;
    use super::*;
    use corral_proto::Zxid;

    const SECOND: u64 = 1_000_000_000;

    fn tally() -> Tally {
        Tally::new(Window { begin: 0, from: 0, end: 20 * SECOND }, false, SECOND)
    }

    fn contender(step: Step) -> Recipe {
        let first = InFlight { intended: 0, sent: 0, xid: 1, operation: Operation::Lock.into() };
        Recipe { step, node: "/lock/c-5".to_owned(), ..Recipe::new(first) }
    }

    fn listing(names: &[&str]) -> Vec<u8> {
        let mut body = (names.len() as i32).to_be_bytes().to_vec();
        for name in names {
            body.extend((name.len() as i32).to_be_bytes());
            body.extend(name.bytes());
        }
        body
    }

    #[test]
    fn only_the_first_contender_holds_the_lock() {
        let mut recipe = contender(Step::List);
        assert_eq!(recipe.next_step(0, &listing(&["c-7", "c-3", "c-5", "c-1"])), Ok(Step::Watch));
        assert_eq!(recipe.predecessor, "/lock/c-3");
        assert_eq!(recipe.next_step(0, &listing(&["c-7", "c-5"])), Ok(Step::Release));
    }

    #[test]
    fn a_disconnected_contender_is_counted_once_and_closes_its_session() {
        let mut recipe = contender(Step::Wait);
        assert!(recipe.abort(0, &mut tally()).is_some());
        assert!(recipe.abort(0, &mut tally()).is_none());
        assert_eq!(recipe.step, Step::Close);
    }

    #[test]
    fn each_request_counts_as_a_gap_but_the_wait_for_the_lock_does_not() {
        let mut tally = tally();
        let mut recipe = contender(Step::Watch);
        let header = ReplyHeader { xid: Xid(1), zxid: Zxid(1), error: 0 };
        recipe.on_reply(header, &[], 2 * SECOND, &mut tally).unwrap();
        assert_eq!(tally.gaps().longest_ms(), 2_000);

        // The predecessor holds the lock for eight seconds, and the next request is never answered.
        recipe.step = Step::List;
        recipe.advance(10 * SECOND, &mut tally, |_| Xid(2));
        let operation = recipe.abort(13 * SECOND, &mut tally).unwrap();
        tally.unanswered(&operation, 13 * SECOND);
        assert_eq!(tally.gaps().longest_ms(), 3_000);
    }
}
