//! The packets on the link between a learner and its leader (`QuorumPacket`).
//!
//! A packet has no length in front. It ends with its last field. After a `SNAP` packet a snapshot follows in
//! the stream, before the next packet.
//!
//! **Not here**: the content of `data` ([`super::learner`], [`crate::txn`]), the snapshot
//! ([`super::snapshot`]).

use crate::identity::IdList;
use crate::ids::Zxid;
use crate::jute::{Decoder, Jute, JuteError, buffer_len, put_buffer};
use crate::peer::Parsed;
use bytes::BufMut;

/// The type of a packet, in the order of Apache's numbers, which start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i32)]
pub enum PacketKind {
    /// A type that this version does not know. Apache's learners ignore such packets.
    Unknown = 0,
    /// To the leader: a client's request.
    Request = 1,
    /// From the leader: log this txn and acknowledge it.
    Proposal = 2,
    /// To the leader: the txn is durable in the learner's log.
    Ack = 3,
    /// From the leader: a quorum has acknowledged the txn.
    Commit = 4,
    /// Both ways: keeps the link alive. The learner's reply lists the sessions active there.
    Ping = 5,
    /// Both ways: a client wants to continue its session on the learner. The leader replies whether the
    /// session is valid.
    Revalidate = 6,
    /// From the leader: the reply to a forwarded `sync`.
    Sync = 7,
    /// To an observer: proposal and commit in one packet.
    Inform = 8,
    /// From the leader: commit this txn and activate the new configuration in it.
    CommitAndActivate = 9,
    /// From the leader: the history of the new epoch is complete.
    NewLeader = 10,
    /// To the leader, first packet: the learner's id and the newest epoch that it has promised.
    FollowerInfo = 11,
    /// From the leader: the learner is synchronized and may serve clients.
    UpToDate = 12,
    /// From the leader: keep your history. The missing txns follow.
    Diff = 13,
    /// From the leader: truncate your log to this zxid.
    Trunc = 14,
    /// From the leader: a snapshot follows.
    Snap = 15,
    /// The same as `FollowerInfo`, from an observer.
    ObserverInfo = 16,
    /// From the leader: the new epoch.
    LeaderInfo = 17,
    /// To the leader: the learner promises the new epoch and sends the end of its history.
    AckEpoch = 18,
    /// The same as `CommitAndActivate`, to an observer.
    InformAndActivate = 19,
}

impl PacketKind {
    /// All known types, in the order of their numbers.
    pub const ALL: [PacketKind; 19] = [
        PacketKind::Request,
        PacketKind::Proposal,
        PacketKind::Ack,
        PacketKind::Commit,
        PacketKind::Ping,
        PacketKind::Revalidate,
        PacketKind::Sync,
        PacketKind::Inform,
        PacketKind::CommitAndActivate,
        PacketKind::NewLeader,
        PacketKind::FollowerInfo,
        PacketKind::UpToDate,
        PacketKind::Diff,
        PacketKind::Trunc,
        PacketKind::Snap,
        PacketKind::ObserverInfo,
        PacketKind::LeaderInfo,
        PacketKind::AckEpoch,
        PacketKind::InformAndActivate,
    ];

    fn from_number(number: i32) -> PacketKind {
        PacketKind::ALL.into_iter().find(|kind| *kind as i32 == number).unwrap_or(PacketKind::Unknown)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet<'a> {
    pub kind: PacketKind,
    /// The txn that the packet refers to. For some types the new epoch, or -1 if there is no txn.
    pub zxid: Zxid,
    /// The payload. Its format depends on the type.
    pub data: Option<&'a [u8]>,
    /// The identities of the client, in a forwarded request.
    pub auth: Option<IdList<'a>>,
}

impl<'a> Packet<'a> {
    pub const fn without_data(kind: PacketKind, zxid: Zxid) -> Packet<'static> {
        Packet { kind, zxid, data: None, auth: None }
    }

    pub const fn with_data(kind: PacketKind, zxid: Zxid, data: &'a [u8]) -> Packet<'a> {
        Packet { kind, zxid, data: Some(data), auth: None }
    }

    /// Parses the packet at the start of `bytes`. Data or identities of more than `data_max` bytes are an error. After
    /// an error, close the link.
    pub fn parse(bytes: &'a [u8], data_max: usize) -> Result<Parsed<Packet<'a>>, JuteError> {
        Parsed::of(Packet::decode(bytes, data_max))
    }

    /// Decodes a packet, and returns it with its length.
    fn decode(bytes: &'a [u8], data_max: usize) -> Result<(Packet<'a>, usize), JuteError> {
        let mut d = Decoder::new(bytes);
        let kind = PacketKind::from_number(d.int()?);
        let zxid = Zxid(d.long()?);

        let mut lookahead = d;
        let len = lookahead.int()?;
        if usize::try_from(len).is_ok_and(|len| len > data_max) {
            return Err(JuteError::BadLength(len));
        }
        let data = d.buffer()?;

        let left = d.rest().len();
        let auth = match IdList::decode(&mut d) {
            Err(JuteError::Truncated { .. }) if left > data_max => return Err(JuteError::BadLength(left as i32)),
            decoded => decoded?,
        };
        Ok((Packet { kind, zxid, data, auth }, bytes.len() - d.rest().len()))
    }
}

impl Jute for Packet<'_> {
    fn encoded_len(&self) -> usize {
        12 + buffer_len(self.data) + self.auth.map_or(4, |ids| ids.encoded_len())
    }

    fn encode<B: BufMut>(&self, out: &mut B) {
        out.put_i32(self.kind as i32);
        out.put_i64(self.zxid.0);
        put_buffer(out, self.data);
        out.put_slice(self.auth.map_or(&[0xff; 4], |ids| ids.encoded()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::encode_ids;

    #[test]
    fn every_kind_has_its_number() {
        for (number, kind) in (1..).zip(PacketKind::ALL) {
            assert_eq!((kind as i32, PacketKind::from_number(number)), (number, kind));
        }
        for number in [i32::MIN, -1, 0, 20, i32::MAX] {
            assert_eq!(PacketKind::from_number(number), PacketKind::Unknown);
        }
    }

    #[test]
    fn a_packet_survives_a_round_trip_and_a_part_is_incomplete() {
        let ids = encode_ids([("ip", "127.0.0.1"), ("digest", "me:secret")].into_iter());
        let ids = IdList::from_encoded(&ids).unwrap();
        for (data, auth) in [(None, None), (Some(&b""[..]), Some(IdList::EMPTY)), (Some(b"data"), Some(ids))] {
            let packet = Packet { kind: PacketKind::Request, zxid: Zxid(-1), data, auth };
            let mut bytes = packet.to_vec();
            let len = bytes.len();
            assert_eq!(len, packet.encoded_len());
            for len in 0..len {
                assert_eq!(Packet::parse(&bytes[..len], 100), Ok(Parsed::Incomplete), "{len}");
            }
            bytes.extend(b"the next one");
            assert_eq!(Packet::parse(&bytes, 100), Ok(Parsed::Complete(packet, len)));
        }
    }

    #[test]
    fn a_packet_that_is_too_long_is_refused_before_the_rest_arrives() {
        let bytes = Packet::with_data(PacketKind::Proposal, Zxid(1), b"12345").to_vec();
        assert!(Packet::parse(&bytes[..16], 4).is_err());
        // A list of identities that never ends is refused after `data_max` bytes.
        let mut bytes = Packet::without_data(PacketKind::Ack, Zxid(1)).to_vec();
        bytes[16..20].copy_from_slice(&i32::MAX.to_be_bytes());
        bytes.extend([0; 76]);
        assert_eq!(Packet::parse(&bytes, 80), Ok(Parsed::Incomplete));
        assert!(Packet::parse(&bytes, 79).is_err());
    }
}
