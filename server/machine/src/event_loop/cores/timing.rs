//! Times the stages of a write before the log, with two clock reads per write, or one for most of the writes that come
//! together.
//!
//! **Not here**: the later stages ([`Timeline`]).

use super::host::Host;
use crate::requests::{WriteRequest, is_write};
use crate::stages::background_work::SideWorks;
use crate::stages::{LoggedBatch, Stage, Stages, TimedWrite, Timeline};
use corral_proto::{Xid, Zxid};
use std::time::Duration;

/// In a run of requests, the time to decode is measured for so many writes. For the others, it counts as a part of the
/// next stage: a clock read takes a third of that time.
const DECODES_TIMED: u32 = 4;

pub(super) struct RunTimer<'a> {
    stages: &'a mut Stages,
    pub(super) began: Duration,
    /// When the newest write of this run was handed over, or when the run began.
    pub(super) mark: Duration,
    /// Frames received since `mark`.
    pub(super) frames: u32,
    writes: u32,
}

impl RunTimer<'_> {
    pub(super) fn start(stages: &mut Stages, now: Duration) -> RunTimer<'_> {
        RunTimer { stages, began: now, mark: now, frames: 0, writes: 0 }
    }

    /// Ends the stage `decode` of a write.
    pub(super) fn decoded(&mut self, host: &dyn Host, request: &WriteRequest<'_>) -> HandOverTiming {
        // The decode time is known only for the first frame after the mark. Before a later frame, reads were
        // answered, which can take long, or they go along with this write.
        let frames = std::mem::take(&mut self.frames);
        let is_first = frames == 1;
        let were_queued = frames > 1 && !request.reads.is_empty();
        self.writes += 1;
        let is_timed = !(is_first || were_queued) || self.writes <= DECODES_TIMED;

        let at = if is_timed { host.uptime() } else { self.mark };
        let decode = (is_first && is_timed).then(|| at.saturating_sub(self.mark));
        let decoded = decode.unwrap_or_default();
        let waited = at.saturating_sub(request.received_at).saturating_sub(decoded);

        if let Some(decode) = decode {
            self.stages.record(Stage::Decode, decode, 1);
        }
        HandOverTiming { at, decode: decoded, waited }
    }
}

/// The timing of a write at a hand-over: the time of the hand-over, and before it the time to decode the write and
/// the time that it waited.
#[derive(Clone, Copy)]
pub(super) struct HandOverTiming {
    at: Duration,
    decode: Duration,
    waited: Duration,
}

/// How far the replica has come. It shows what became of a write.
#[derive(Clone, Copy)]
pub(super) struct ReplicaPosition {
    pub(super) logged: Zxid,
    pub(super) forwarded: Xid,
}

impl HandOverTiming {
    /// The timing of a write that has been queued until `now`.
    pub(super) fn dequeued(self, now: Duration) -> HandOverTiming {
        HandOverTiming { at: now, waited: self.waited + now.saturating_sub(self.at), ..self }
    }

    /// Enters a write into the `timeline`, if the replica has logged or forwarded it by the time `done`.
    #[inline]
    pub(super) fn record(
        self,
        timeline: &mut Timeline,
        request: &WriteRequest<'_>,
        [before, after]: [ReplicaPosition; 2],
        done: Duration,
    ) {
        let [sequence, log, quorum, apply, reply] = [Duration::ZERO; 5];
        let mut write = TimedWrite {
            zxid: after.logged,
            op: request.op,
            bytes: request.body.len(),
            core: request.conn.core,
            batch: LoggedBatch::default(),
            times: [self.decode, self.waited, sequence, log, quorum, apply, reply],
            received: request.received_at,
            until: self.at,
            beside: SideWorks::default(),
            origin: None,
        };

        if after.logged > before.logged {
            write.end(Stage::Sequence, done);
            timeline.sequenced(write);
        } else if after.forwarded != before.forwarded && is_write(request.op) {
            timeline.forwarded(after.forwarded, write);
        }
    }
}
