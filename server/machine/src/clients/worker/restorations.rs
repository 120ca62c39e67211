//! Executes the setWatches requests that exceed one slice. Each path is compared with the tree of its own slice, as if
//! the client had sent several smaller requests, so the changes in between need no attention.
//!
//! When a member fails, all its clients send this request at once. A worker that falls behind them catches up before
//! it reads further requests, so that no client waits long, however busy the others keep the worker.
//!
//! **Invariants**: every slice restores at least one path; all missed events precede the reply; the requests behind it
//! on its connection wait.
//!
//! **Not here**: what the request does ([`super::set_watches`]), and when a slice runs ([`crate::event_loop`]).

use super::attribution::REPLY_HEADER_BYTES;
use super::conn::{Conn, Phase};
use super::connections::Connections;
use super::set_watches::{List, lists_of, restore};
use super::slices::{LOOKUP_COST, SliceLimits};
use super::withheld::{Restorer, WithheldWatches};
use crate::clients::watch::Watches;
use crate::requests::authorizer::Authorizer;
use crate::requests::refusal::Refusal;
use corral_engine::Tree;
use corral_engine::tree::child_list::Progress;
use corral_proto::jute::{Decoder, StrList};
use corral_proto::request::SetWatchesRequest;
use corral_proto::response::Response;
use corral_proto::{Jute, OpCode, ReplyHeader, Zxid};
use std::collections::VecDeque;
use std::time::Duration;

/// Upper bound for the requests that wait behind the oldest, in units of [`SliceLimits::bytes`]: 1 MiB in production.
const BACKLOG_SLICES: usize = 32;

/// A request that is executed in slices.
struct Restoration {
    slot: u32,
    op: OpCode,
    /// Each list in its encoded form, with the offset of its next path.
    lists: [(List, Vec<u8>, usize); 5],
    /// The size of the missed events so far.
    event_bytes: usize,
    /// The watches so far whose events could not be withheld.
    lost: usize,
}

impl Restoration {
    fn step(&mut self, restorer: &mut Restorer<'_>, withheld: &mut WithheldWatches, limits: SliceLimits) -> Progress {
        let mut work = 0;
        for (list, paths, next) in &mut self.lists {
            while *next < paths.len() {
                if work >= limits.bytes {
                    return Progress::Partial;
                }

                let mut rest = Decoder::new(&paths[*next..]);
                let path = rest.string("a path").expect("the request was decoded");
                *next = paths.len() - rest.rest().len();
                work += LOOKUP_COST + path.len();
                self.lost += usize::from(!restore(*list, path, restorer, withheld));
            }
        }
        Progress::Complete
    }

    fn request_bytes(&self) -> usize {
        self.lists.iter().map(|(_, paths, _)| paths.len()).sum()
    }

    fn answer(self, conns: &mut Connections, now: Duration, zxid: Zxid) {
        let Some((xid, since)) = conns.end_deferral(self.slot) else { return };

        conns.attribute_read(now, self.slot, self.op, &[], self.request_bytes() + self.event_bytes);
        conns.measure_reply(REPLY_HEADER_BYTES + self.event_bytes);
        if self.lost > 0 {
            conns.record_refusal(self.slot, Refusal::WithheldWatches);
        }
        conns.answer(now, since, self.slot, self.op, ReplyHeader { xid, zxid, error: 0 }, &Response::Empty);
    }
}

/// The requests of one worker that are executed in slices, oldest first.
#[derive(Default)]
pub(super) struct Restorations {
    queue: VecDeque<Restoration>,
    request_bytes: usize,
}

impl Restorations {
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns true if too much waits behind the oldest request.
    pub(super) fn have_backlog(&self, limits: SliceLimits) -> bool {
        let waiting = self.queue.front().map_or(0, |oldest| self.request_bytes - oldest.request_bytes());
        waiting > BACKLOG_SLICES * limits.bytes
    }

    pub(super) fn push(&mut self, slot: u32, op: OpCode, request: &SetWatchesRequest<'_>) {
        let first_path = StrList::EMPTY.encoded_len();
        let lists = lists_of(request).map(|(list, paths)| (list, paths.to_vec(), first_path));
        let restoration = Restoration { slot, op, lists, event_bytes: 0, lost: 0 };

        self.request_bytes += restoration.request_bytes();
        self.queue.push_back(restoration);
    }

    /// Removes the request of a connection, if it has one.
    pub(super) fn close(&mut self, slot: u32) {
        if let Some(index) = self.queue.iter().position(|restoration| restoration.slot == slot) {
            self.remove(index);
        }
    }

    fn remove(&mut self, index: usize) -> Restoration {
        let restoration = self.queue.remove(index).expect("it is queued");
        self.request_bytes -= restoration.request_bytes();
        restoration
    }

    /// Executes one slice of the oldest request, and answers it if that is its last.
    pub(super) fn step(
        &mut self,
        tree: &Tree,
        access: &Authorizer,
        limits: SliceLimits,
        conns: &mut Connections,
        watches: &mut Watches,
        now: Duration,
    ) {
        let Some(oldest) = self.queue.front_mut() else { return };

        let Conn { phase, identities, out, withheld, .. } = &mut conns[oldest.slot];
        if let Phase::Open(_) = phase {
            let unsent_before = out.rest().len();
            let mut restorer = Restorer::new(tree, access, identities, watches, oldest.slot, out);
            let progress = oldest.step(&mut restorer, withheld, limits);
            oldest.event_bytes += out.rest().len() - unsent_before;
            if progress == Progress::Partial {
                return;
            }
        }

        self.remove(0).answer(conns, now, tree.last_applied());
    }
}
