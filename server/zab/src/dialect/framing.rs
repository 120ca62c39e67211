//! How ranges of transactions travel on a link. The state machines propose, acknowledge and commit ranges. Between
//! Corral members a range is one packet, and for ZooKeeper it is expanded here. In [`Dialect::Corral`]:
//!
//! - An `ACK` or a `COMMIT` covers everything up to its zxid.
//! - A proposal or an `INFORM` with the field [`RUN`] has a [`RecordRun`], and the zxid of its first record.
//!
//! **Invariant**: the packets for a single transaction are the same on all links.
//!
//! **Not here**: where a range ends ([`crate::leadership`]).

use super::Dialect;
use super::fields::{RUN, RUN_FIELDS};
use crate::coverage::Probe;
use crate::message::Message;
use bytes::Bytes;
use corral_engine::txnlog::RecordRun;
use corral_proto::Zxid;
use corral_proto::peer::PacketKind;
use std::ops::RangeInclusive;

impl Dialect {
    /// Makes the proposals or `INFORM` packets for a run.
    pub(crate) fn send_records(self, kind: PacketKind, run: &RecordRun, mut send: impl FnMut(Message)) {
        if run.is_single() {
            send(Message::carrying(kind, run));
        } else if self == Dialect::Corral {
            Probe::RunSent.hit();
            send(Message { auth: Some(Bytes::from_static(RUN_FIELDS)), ..Message::carrying(kind, run) });
        } else {
            Probe::RunExpanded.hit();
            for single in run.clone().into_singles() {
                send(Message::carrying(kind, &single));
            }
        }
    }

    /// Makes the `ACK` or `COMMIT` packets for consecutive zxids.
    pub(crate) fn send_zxids(self, kind: PacketKind, zxids: RangeInclusive<Zxid>, mut send: impl FnMut(Message)) {
        let (first, last) = zxids.into_inner();
        let first = if self == Dialect::Corral { last } else { first };
        for zxid in first.0..=last.0 {
            send(Message::about(kind, Zxid(zxid)));
        }
    }

    /// The transactions in a proposal or an `INFORM`.
    pub(crate) fn records_in(self, message: Message) -> Result<RecordRun, String> {
        let is_run = self == Dialect::Corral && message.flag(RUN);
        let (zxid, data) = (message.zxid, message.data.unwrap_or_default());
        if !is_run {
            return Ok(RecordRun::single(zxid, data));
        }
        RecordRun::parse(zxid, data).ok_or_else(|| format!("the run of transactions from {zxid} on cannot be decoded"))
    }
}

/// The records as a run that begins with `first`.
#[cfg(test)]
pub(crate) fn run_of(first: Zxid, records: impl IntoIterator<Item = Bytes>) -> RecordRun {
    use corral_engine::txnlog::format::record_head;
    let with_heads = records.into_iter().flat_map(|record| [&record_head(&record)[..], &record].concat());
    RecordRun::parse(first, with_heads.collect()).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packets(dialect: Dialect, run: &RecordRun) -> Vec<Message> {
        let mut packets = Vec::new();
        dialect.send_records(PacketKind::Proposal, run, |packet| packets.push(packet));
        dialect.send_zxids(PacketKind::Commit, run.first()..=run.last(), |packet| packets.push(packet));
        packets
    }

    /// Members of different releases exchange these bytes, so they must not follow a change of the log's format.
    #[test]
    fn a_run_is_one_proposal_and_one_commit() {
        let run = run_of(Zxid(7), ["a", "bc"].map(Bytes::from));
        let [proposal, commit] = packets(Dialect::Corral, &run).try_into().unwrap();

        assert_eq!(proposal.bytes(), b"\0\0\0\x01\xc1\xd0\x43\x30a\0\0\0\x02\x24\x2e\x02\xacbc");
        assert_eq!((proposal.zxid, proposal.field("corral-run")), (Zxid(7), Some("1")));
        assert_eq!(Dialect::Corral.records_in(proposal.with_field("of-a-later-release", "1")), Ok(run));
        assert_eq!(commit, Message::about(PacketKind::Commit, Zxid(8)));
    }

    #[test]
    fn other_peers_get_a_packet_for_each_transaction() {
        let packets = packets(Dialect::ZooKeeper, &run_of(Zxid(7), ["a", "bc"].map(Bytes::from)));
        let seen: Vec<_> = packets.iter().map(|it| (it.kind, it.zxid.0, it.bytes(), it.auth.is_some())).collect();

        let (proposal, commit) = (PacketKind::Proposal, PacketKind::Commit);
        let proposals = [(proposal, 7, &b"a"[..], false), (proposal, 8, b"bc", false)];
        assert_eq!(seen, [proposals, [(commit, 7, b"", false), (commit, 8, b"", false)]].concat());
    }
}
