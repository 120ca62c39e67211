//! The content of the `data` field in packets between a learner and its leader, except txns.
//!
//! **Invariant**: a decoder reads only the fields of its record and ignores the bytes after them, as Apache
//! does.

use crate::ids::{ServerId, SessionId, Xid};
use crate::jute::{Decoder, Jute, JuteError};
use bytes::BufMut;

/// The version of the learner protocol. It has been the same since 3.4.
pub const PROTOCOL: i32 = 0x1_0000;
/// In `ACKEPOCH`: the learner had already promised this epoch.
pub const ALREADY_PROMISED: i32 = -1;

/// In `FOLLOWERINFO` and `OBSERVERINFO`: the identity of the learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearnerInfo {
    pub sid: ServerId,
    pub protocol: i32,
    /// The version of the learner's configuration. 0 if it was never changed.
    pub config_version: i64,
}

impl LearnerInfo {
    /// Decodes the record. Older servers omit the last fields, which are then 0. A missing or negative server id is an
    /// error.
    pub fn decode(bytes: &[u8]) -> Result<LearnerInfo, JuteError> {
        let mut d = Decoder::new(bytes);
        let sid = ServerId::introduced(d.long()?)?;
        let protocol = if d.rest().len() >= 4 { d.int()? } else { 0 };
        let config_version = if d.rest().len() >= 8 { d.long()? } else { 0 };
        Ok(LearnerInfo { sid, protocol, config_version })
    }
}

impl Jute for LearnerInfo {
    fn encoded_len(&self) -> usize {
        20
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i64(self.sid.0);
        out.put_i32(self.protocol);
        out.put_i64(self.config_version);
    }
}

/// In `REQUEST`: a client's request that a learner forwards unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardedRequest<'a> {
    pub session: SessionId,
    pub xid: Xid,
    pub op: i32,
    pub body: &'a [u8],
}

impl<'a> ForwardedRequest<'a> {
    pub fn decode(bytes: &'a [u8]) -> Result<ForwardedRequest<'a>, JuteError> {
        let mut d = Decoder::new(bytes);
        Ok(ForwardedRequest { session: SessionId(d.long()?), xid: Xid(d.int()?), op: d.int()?, body: d.rest() })
    }
}

impl Jute for ForwardedRequest<'_> {
    fn encoded_len(&self) -> usize {
        16 + self.body.len()
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i64(self.session.0);
        out.put_i32(self.xid.0);
        out.put_i32(self.op);
        out.put_slice(self.body);
    }
}

/// A session and its timeout. The reply to a `PING` lists all sessions that were active at the learner. A
/// learner's `REVALIDATE` has the one session that a client wants to continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveSession {
    pub session: SessionId,
    pub timeout_ms: i32,
}

impl ActiveSession {
    /// Decodes all complete records in `bytes`.
    pub fn list(bytes: &[u8]) -> impl Iterator<Item = ActiveSession> + '_ {
        bytes.chunks_exact(12).map(|bytes| ActiveSession::decode(bytes).expect("the chunk has the length of a record"))
    }

    pub fn decode(bytes: &[u8]) -> Result<ActiveSession, JuteError> {
        let mut d = Decoder::new(bytes);
        Ok(ActiveSession { session: SessionId(d.long()?), timeout_ms: d.int()? })
    }
}

impl Jute for ActiveSession {
    fn encoded_len(&self) -> usize {
        12
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i64(self.session.0);
        out.put_i32(self.timeout_ms);
    }
}

/// In a leader's `REVALIDATE`: whether the client may continue the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revalidated {
    pub session: SessionId,
    /// Whether the session exists and is not closing.
    pub valid: bool,
}

impl Revalidated {
    pub fn decode(bytes: &[u8]) -> Result<Revalidated, JuteError> {
        let mut d = Decoder::new(bytes);
        Ok(Revalidated { session: SessionId(d.long()?), valid: d.bool()? })
    }
}

impl Jute for Revalidated {
    fn encoded_len(&self) -> usize {
        9
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i64(self.session.0);
        out.put_u8(self.valid.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_survives_a_round_trip_and_a_part_is_an_error() {
        let info = LearnerInfo { sid: ServerId(3), protocol: PROTOCOL, config_version: 1 << 32 };
        assert_eq!(LearnerInfo::decode(&info.to_vec()), Ok(info));
        assert_eq!(LearnerInfo::decode(&info.to_vec()[..12]), Ok(LearnerInfo { config_version: 0, ..info }));
        assert_eq!(LearnerInfo::decode(&info.to_vec()[..8]).unwrap().protocol, 0);
        assert!(LearnerInfo::decode(&info.to_vec()[..7]).is_err());
        assert!(LearnerInfo::decode(&LearnerInfo { sid: ServerId(-1), ..info }.to_vec()).is_err());
        let forwarded = ForwardedRequest { session: SessionId(7), xid: Xid(9), op: 1, body: b"body" };
        assert_eq!(ForwardedRequest::decode(&forwarded.to_vec()), Ok(forwarded));
        assert!(ForwardedRequest::decode(&forwarded.to_vec()[..15]).is_err());
        let revalidated = Revalidated { session: SessionId(7), valid: true };
        assert_eq!(Revalidated::decode(&revalidated.to_vec()), Ok(revalidated));
        assert!(Revalidated::decode(&revalidated.to_vec()[..8]).is_err());
    }

    #[test]
    fn a_ping_lists_sessions_and_ignores_an_incomplete_one() {
        let touched = [1, 2].map(|id| ActiveSession { session: SessionId(id), timeout_ms: 4000 });
        let mut bytes: Vec<u8> = touched.iter().flat_map(Jute::to_vec).collect();
        bytes.push(0);
        assert!(ActiveSession::list(&bytes).eq(touched));
    }
}
