//! Replies with so many children that writes would notice it if the tree were held for the whole list.
//!
//! Such a list is made in steps, one in each turn of the core. It still shows one state of the tree: that of its first
//! step.
//!
//! **Invariants**: a worker makes one list at a time, and the connections take turns; the requests behind a list wait
//! for it; so do the events of later changes, because a client must know of a watch before it fires; a list that
//! must wait for memory begins again afterwards.
//!
//! **Not here**: which names belong into the list ([`corral_engine::tree::child_list`]), shorter lists
//! ([`super::reads`]), and those in a multiRead ([`super::multi_read`]).

use super::attribution::REPLY_HEADER_BYTES;
use super::conn::Phase;
use super::connections::Connections;
use super::queue::ByteQueue;
use super::reads::View;
use super::slices::SliceLimits;
use crate::clients::watch::{WatchKind, Watches};
use crate::requests::authorizer::Authorizer;
use crate::requests::refusal::Refusal;
use corral_engine::Tree;
use corral_engine::tree::ChangeRef;
use corral_engine::tree::child_list::{ChildList, Progress};
use corral_net::{end_frame, put_frame, split_frames};
use corral_proto::acl::perms;
use corral_proto::request::{PathWatch, WatcherType};
use corral_proto::{ErrorCode, EventType, Jute, OpCode, ReplyHeader, Stat, WatcherEvent, Xid, Zxid};
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper bound in bytes for a reply without its stat. The protocol encodes the length of a frame as a signed 32-bit
/// number.
const FRAME_MAX: usize = i32::MAX as usize - Stat::LEN;

struct ListRequest {
    xid: Xid,
    op: OpCode,
    path: String,
    watch: bool,
}

/// The list that is being made.
struct Listing {
    slot: u32,
    request: ListRequest,
    zxid: Zxid,
    stat: Stat,
    children: ChildList,
    /// The request has set a watch that the connection did not have.
    has_new_watch: bool,
    /// The reply as far as it is made, behind `headroom` bytes for the connection's unsent output
    /// ([`ByteQueue::append`]).
    frame: Vec<u8>,
    headroom: usize,
    /// The events for the connection since the list began.
    events: ByteQueue,
}

impl Listing {
    /// The path of the watch that the request has set, unless the connection already had it.
    fn new_watch(&self) -> Option<&str> {
        self.has_new_watch.then_some(&self.request.path)
    }

    /// Sends the events that waited behind an abandoned list, except for that of the child watch which the list had
    /// set.
    fn release_events(&self, conns: &mut Connections, watches: &Watches) {
        let slot = self.slot;
        let conn = &mut conns[slot];
        if !matches!(conn.phase, Phase::Open(_)) {
            return;
        }

        let watched = self.new_watch().filter(|path| !watches.has(slot, path, WatcherType::Persistent));
        let suppressed = watched.map(|path| WatcherEvent { kind: EventType::NodeChildrenChanged, path }.to_vec());
        for event in split_frames(self.events.rest()) {
            if suppressed.as_deref() != Some(&event[ReplyHeader::LEN..]) {
                conn.out.put_frame(|out| out.extend_from_slice(event));
            }
        }
        conns.mark_dirty(slot);
    }
}

pub(super) struct LongLists {
    waiting: BTreeMap<u32, ListRequest>,
    /// The requests that wait for memory.
    blocked: BTreeMap<u32, ListRequest>,
    /// The slot at which the search for the next request begins.
    next_slot: u32,
    listing: Option<Listing>,
    /// [`FRAME_MAX`], which tests lower.
    pub(super) frame_max: usize,
}

impl LongLists {
    pub(super) fn new() -> LongLists {
        LongLists {
            waiting: BTreeMap::new(),
            blocked: BTreeMap::new(),
            next_slot: 0,
            listing: None,
            frame_max: FRAME_MAX,
        }
    }

    /// Returns true if no step can be taken now.
    pub(super) fn is_idle(&self) -> bool {
        self.listing.is_none() && self.waiting.is_empty()
    }

    /// Returns true if a request waits for memory.
    pub(super) fn has_blocked(&self) -> bool {
        !self.blocked.is_empty()
    }

    /// A connection has got the memory for which it has waited.
    pub(super) fn resume(&mut self, slot: u32) {
        self.waiting.extend(self.blocked.remove_entry(&slot));
    }

    /// Lets the request of a connection wait for its turn.
    pub(super) fn push(&mut self, slot: u32, xid: Xid, op: OpCode, read: PathWatch<'_>) {
        let request = ListRequest { xid, op, path: read.path.to_owned(), watch: read.watch };
        let previous = self.waiting.insert(slot, request);
        assert!(previous.is_none(), "nothing passes a long list");
    }

    fn pop(&mut self) -> Option<(u32, ListRequest)> {
        let (&slot, _) = self.waiting.range(self.next_slot..).chain(&self.waiting).next()?;
        self.next_slot = slot + 1;
        self.waiting.remove_entry(&slot)
    }

    /// Forgets the list of a connection that is gone.
    pub(super) fn close(&mut self, slot: u32) {
        self.waiting.remove(&slot);
        self.blocked.remove(&slot);
        self.listing.take_if(|listing| listing.slot == slot);
    }

    pub(super) fn on_change(&mut self, change: ChangeRef<'_>) {
        if let Some(listing) = &mut self.listing {
            listing.children.observe(change, &mut listing.frame);
        }
    }

    /// The events that wait behind the list of this connection. `None` if none is being made for it.
    pub(super) fn events_of(&mut self, slot: u32) -> Option<&mut ByteQueue> {
        self.listing.as_mut().filter(|listing| listing.slot == slot).map(|listing| &mut listing.events)
    }

    /// Takes one step of a long list, if there is one.
    pub(super) fn step(
        &mut self,
        tree: &Tree,
        access: &Authorizer,
        limits: SliceLimits,
        conns: &mut Connections,
        watches: &mut Watches,
        now: Duration,
    ) {
        let Some(mut listing) = self.listing.take().or_else(|| self.begin_listing(tree, access, conns, watches, now))
        else {
            return;
        };
        let progress = listing.children.step(tree, limits.children, &mut listing.frame);

        let bytes = listing.frame.len() - listing.headroom;
        let is_too_long = bytes > self.frame_max.min(conns.charges.shares.oversized());
        let is_open = matches!(conns[listing.slot].phase, Phase::Open(_));
        let is_blocked = is_open && !is_too_long && !conns.grow_reply(listing.slot, bytes);
        if progress == Progress::Partial && is_open && !is_too_long && !is_blocked {
            self.listing = Some(listing);
            return;
        }

        let slot = listing.slot;
        if (is_too_long || is_blocked)
            && let Some(path) = listing.new_watch()
        {
            watches.remove(slot, path, WatcherType::Children);
        }
        if is_blocked {
            // The other lists of this worker must not wait with it.
            listing.release_events(conns, watches);
            self.blocked.insert(slot, listing.request);
            return;
        }

        let Some((xid, since)) = conns.end_deferral(slot) else { return };
        if progress == Progress::Lost {
            return conns.hang_up(slot);
        }
        if is_too_long {
            conns.record_refusal(slot, Refusal::ReplyTooLong);
            let header = ReplyHeader { xid, zxid: listing.zxid, error: ErrorCode::MarshallingError.code() };
            let ListRequest { op, ref path, .. } = listing.request;
            conns.attribute_read(now, slot, op, path.as_bytes(), 0);
            conns.fail(now, since, slot, op, path.as_bytes(), header);
            return listing.release_events(conns, watches);
        }

        let Listing { request, zxid, stat, mut frame, headroom, events, .. } = listing;
        if request.op == OpCode::GetChildren2 {
            stat.encode(&mut frame);
        }
        end_frame(&mut frame[headroom..]);

        conns.attribute_read(
            now,
            slot,
            request.op,
            request.path.as_bytes(),
            frame.len() - headroom - REPLY_HEADER_BYTES,
        );
        conns.measure_reply(frame.len() - headroom);
        conns[slot].out.append(frame, headroom);
        conns.count_answer(now, since, slot, request.op, xid, zxid);
        conns[slot].out.extend(events.rest());
    }

    /// Begins the list whose turn it is. `None` if there is none, or if its request needs no list any more.
    fn begin_listing(
        &mut self,
        tree: &Tree,
        access: &Authorizer,
        conns: &mut Connections,
        watches: &mut Watches,
        now: Duration,
    ) -> Option<Listing> {
        let (slot, request) = self.pop()?;
        let ListRequest { xid, op, ref path, watch, .. } = request;
        let zxid = tree.last_applied();
        let conn = &conns[slot];
        let Phase::Open(session) = conn.phase else {
            conns.end_deferral(slot);
            return None;
        };

        let view = View { tree, access, who: &conn.identities, session };
        let id = match view.readable(path, perms::READ) {
            Ok(id) => id,
            Err(error) => {
                let (_, since) = conns.end_deferral(slot)?;
                conns.attribute_read(now, slot, op, path.as_bytes(), 0);
                conns.fail(now, since, slot, op, path.as_bytes(), ReplyHeader { xid, zxid, error: error.code() });
                return None;
            }
        };

        let has_new_watch = watch && !watches.has(slot, path, WatcherType::Children);
        if has_new_watch {
            watches.add(WatchKind::Child, path, slot);
        }

        let stat = tree.stat(id);
        let headroom = conn.out.rest().len();
        let mut frame = vec![0; headroom];
        put_frame(&mut frame, |frame| {
            ReplyHeader { xid, zxid: conn.withheld.shown(zxid), error: 0 }.encode(frame);
            frame.extend(stat.num_children.to_be_bytes());
        });

        let children = ChildList::new(tree, id);
        let events = ByteQueue::default();
        Some(Listing { slot, request, zxid, stat, children, has_new_watch, frame, headroom, events })
    }
}
