//! A notification: a member's current vote and state, sent to the other members.
//!
//! **Not here**: which vote wins, and when an election ends.

use crate::ids::{ServerId, Zxid};
use crate::jute::{Decoder, Jute, JuteError};
use bytes::BufMut;
use std::cmp::Ordering;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i32)]
pub enum PeerState {
    Looking = 0,
    Following = 1,
    Leading = 2,
    Observing = 3,
}

impl PeerState {
    const ALL: [PeerState; 4] = [PeerState::Looking, PeerState::Following, PeerState::Leading, PeerState::Observing];
}

/// A proposed leader. The member with the newest history should win.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    pub leader: ServerId,
    /// The newest txn in the history of the proposed leader.
    pub zxid: Zxid,
    /// The epoch of that history (`currentEpoch`).
    pub epoch: i64,
}

impl Vote {
    /// The vote of a member that cannot vote.
    pub const NONE: Vote = Vote { leader: ServerId(i64::MIN), zxid: Zxid(i64::MIN), epoch: i64::MIN };
}

impl Ord for Vote {
    /// The later epoch wins, then the newer zxid, then the larger server id (`totalOrderPredicate`).
    fn cmp(&self, other: &Vote) -> Ordering {
        (self.epoch, self.zxid, self.leader).cmp(&(other.epoch, other.zxid, other.leader))
    }
}

impl PartialOrd for Vote {
    fn partial_cmp(&self, other: &Vote) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// One message of the election. It is the body of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Notification<'a> {
    pub state: PeerState,
    /// The current vote of the sender. A leader or follower sends the vote that won.
    pub vote: Vote,
    /// The sender's election round (`electionEpoch`).
    pub round: i64,
    /// The format of the message as received: 0 and 1 come from servers before 3.5. Messages are always sent
    /// in format 2.
    pub version: i32,
    /// The sender's configuration. Only in format 2.
    pub config: Option<&'a str>,
}

/// The format of sent messages.
pub const VERSION: i32 = 2;
/// The upper bound of a frame on an election connection, in bytes.
pub const FRAME_MAX: usize = 524_288;
/// Length of the oldest format, which has no epoch.
const LEN_OLDEST: usize = 28;
/// Length of the old format, which has no version.
const LEN_OLD: usize = 40;

impl<'a> Notification<'a> {
    /// Decodes the body of a frame. An invalid message can be skipped, and the connection stays usable.
    pub fn decode(body: &'a [u8]) -> Result<Notification<'a>, JuteError> {
        let mut d = Decoder::new(body);
        let state = d.int()?;
        let state = PeerState::ALL
            .into_iter()
            .find(|known| *known as i32 == state)
            .ok_or(JuteError::Unknown { what: "peer state", value: state })?;
        let leader = ServerId(d.long()?);
        let zxid = Zxid(d.long()?);
        let round = d.long()?;

        let epoch = if body.len() == LEN_OLDEST { i64::from(zxid.epoch()) } else { d.long()? };
        let version = if body.len() == LEN_OLDEST || body.len() == LEN_OLD { 0 } else { d.int()? };
        let config = match version {
            VERSION.. => {
                let len = d.int()?;
                let len = usize::try_from(len).map_err(|_| JuteError::BadLength(len))?;
                Some(str::from_utf8(d.bytes(len)?).map_err(|_| JuteError::NotUtf8)?)
            }
            _ => None,
        };
        Ok(Notification { state, vote: Vote { leader, zxid, epoch }, round, version, config })
    }
}

impl Jute for Notification<'_> {
    fn encoded_len(&self) -> usize {
        44 + self.config.map_or(0, str::len)
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i32(self.state as i32);
        out.put_i64(self.vote.leader.0);
        out.put_i64(self.vote.zxid.0);
        out.put_i64(self.round);
        out.put_i64(self.vote.epoch);
        out.put_i32(VERSION);
        let config = self.config.unwrap_or("");
        out.put_i32(config.len() as i32);
        out.put_slice(config.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notification() -> Notification<'static> {
        let vote = Vote { leader: ServerId(3), zxid: Zxid::new(2, 7), epoch: 1 };
        Notification { state: PeerState::Leading, vote, round: 5, version: VERSION, config: Some("version=0") }
    }

    #[test]
    fn older_formats_are_decoded() {
        let bytes = notification().to_vec();
        let old = |len: usize| Notification::decode(&bytes[..len]);
        let epoch = |epoch| Vote { epoch, ..notification().vote };
        assert_eq!(old(28), Ok(Notification { version: 0, config: None, vote: epoch(2), ..notification() }));
        assert_eq!(old(40), Ok(Notification { version: 0, config: None, ..notification() }));
        assert_eq!(Notification::decode(&bytes), Ok(notification()));
        let mut one = bytes.clone();
        one[39] = 1;
        assert_eq!(Notification::decode(&one), Ok(Notification { version: 1, config: None, ..notification() }));
        for len in (0..28).chain(29..40).chain(41..bytes.len()) {
            assert!(old(len).is_err(), "{len} bytes");
        }
    }

    #[test]
    fn votes_are_ordered_by_epoch_then_zxid_then_id() {
        let ordered = [
            Vote::NONE,
            Vote { epoch: 1, zxid: Zxid(9), leader: ServerId(9) },
            Vote { epoch: 2, zxid: Zxid(1), leader: ServerId(9) },
            Vote { epoch: 2, zxid: Zxid(2), leader: ServerId(1) },
            Vote { epoch: 2, zxid: Zxid(2), leader: ServerId(2) },
        ];
        assert!(ordered.is_sorted_by(|a, b| a < b));
    }
}
