//! The learner's side of a checked `TRUNC`, which removes an uncommitted tail across epochs.
//!
//! **Invariant**: it is carried out only if this log has the leader's record at that zxid, and nothing suggests that
//! the tail was committed. Every other history is replaced by a snapshot, under the rules of the quarantine.
//!
//! **Not here**: when a leader sends it ([`crate::sync`]).

use super::ZabPeer;
use crate::lineage::Loss;
use corral_engine::txnlog::RecordRun;
use corral_proto::Zxid;

impl ZabPeer {
    /// Without a cluster id, only the leader's snapshot can show that the two histories are related.
    pub(super) fn offers_checked_trunc(&self) -> bool {
        self.credentials.as_ref().is_none_or(|own| own.cluster_id().is_some())
    }

    /// Checks the leader's order to truncate the log to `upto`. The driver knows that it is `committed` up to that
    /// zxid. `read` returns the record `upto` from the log, in case it is not in memory. Returns true if this has been
    /// a checked `TRUNC`. An error is the reason for [`ZabPeer::request_snapshot`], which the driver must call instead.
    pub fn check_truncation(
        &self,
        upto: Zxid,
        committed: Zxid,
        read: impl FnOnce() -> Option<Vec<u8>>,
    ) -> Result<bool, String> {
        let Some(leaders_crc) = self.learner().and_then(|(_, learner)| learner.prefix_crc) else { return Ok(false) };

        let is_unrecognized = self.credentials.is_some() && !self.shares_cluster_id_with_leader();
        if is_unrecognized || self.loss(committed, upto) == Loss::Committed {
            return Err(format!("the leader lacks the transactions after {upto}, which may have been committed"));
        }

        let applied = self.history.iter().map(|(zxid, record)| (*zxid, &record[..]));
        let unapplied = self.unapplied.iter().flat_map(RecordRun::records);
        let in_memory = applied.chain(unapplied).find(|(zxid, _)| *zxid == upto);
        match in_memory.map(|(_, record)| record.to_vec()).or_else(read) {
            Some(record) if u64::from(crc32c::crc32c(&record)) == leaders_crc => Ok(true),
            Some(_) => Err(format!("transaction {upto} differs from the leader's")),
            None => Err(format!("the log lacks transaction {upto}, to which the leader wants it truncated")),
        }
    }
}
