//! Selects what a learner is sent from the log on disk, when it lacks more than the leader has in memory.
//!
//! From memory alone, the leader cannot tell whether the learner's last transaction is in the leader's own
//! log. The thread that reads the log checks this. It passes each transaction to a [`LogRangeWalk`]. The
//! [`LogRangeWalk`] returns what to send, starting with `DIFF` or `TRUNC`. The rules are those of [`super::sync`].
//!
//! **Invariants**: the last transaction sent from the log is the one after which the transactions in memory
//! continue ([`LogRange::upto`]). This transaction must itself be in the log. If the log ends before it or
//! skips it, there is a gap and the stream fails. The learner then discards what it was sent so far,
//! because no `NEWLEADER` follows.
//!
//! **Not here**: reading the log ([`corral_engine::txnlog::LiveLogReader`]), sending, and the transactions in
//! memory.

use super::message::Message;
use super::sync::{Sync, checked_trunc};
use corral_proto::peer::PacketKind;
use corral_proto::{ServerId, Zxid};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LogRange {
    pub sid: ServerId,
    /// The learner's last transaction.
    pub have: Zxid,
    /// The CRC-32C of that transaction's record. `None` if the learner did not send it.
    pub have_crc: Option<u32>,
    /// The last transaction to send from the log. The leader has later ones in memory.
    pub upto: Zxid,
    /// The newest transaction in memory. The `DIFF` packet carries its zxid.
    pub newest: Zxid,
    /// True if the learner was sent everything up to `have` over the same link, so no `DIFF` or `TRUNC` is due.
    pub continues: bool,
}

/// What to do with one transaction of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The `DIFF` or `TRUNC` packet to send first, if it was not sent yet.
    pub first: Option<Message>,
    /// True if the transaction must be sent.
    pub send: bool,
}

#[derive(Clone, Debug)]
pub struct LogRangeWalk {
    log_range: LogRange,
    /// The last transaction that was read.
    at: Zxid,
    /// True if `at` was itself read. False if it is only known as the predecessor of the first transaction
    /// read.
    has_read_any: bool,
    /// The learner verifies a checked `TRUNC`, which needs the checksum of the record `at`.
    checks_trunc: bool,
    crc: Option<u32>,
    sync_mode: Option<Sync>,
    sent: u64,
}

impl LogRangeWalk {
    /// Starts with a log that is read from the transaction after `after` on. `after` must not be newer than
    /// the learner's last transaction.
    pub fn new(log_range: LogRange, after: Zxid) -> LogRangeWalk {
        LogRangeWalk {
            log_range,
            at: after,
            has_read_any: false,
            checks_trunc: false,
            crc: None,
            sync_mode: None,
            sent: 0,
        }
    }

    /// Sets whether the learner may be sent a checked `TRUNC` ([`crate::leadership::Leadership::checks_trunc`]).
    pub fn with_checked_trunc(self, checks_trunc: bool) -> LogRangeWalk {
        LogRangeWalk { checks_trunc, ..self }
    }

    /// Takes the next transaction of the log.
    pub fn next(&mut self, zxid: Zxid, record: &[u8]) -> Result<Step, String> {
        let LogRange { have, have_crc, upto, .. } = self.log_range;
        if zxid == have && have_crc.is_some_and(|theirs| theirs != crc32c::crc32c(record)) {
            return Err(format!("transaction {have} of the learner differs from transaction {have} in this log"));
        }
        if self.is_complete() {
            return Ok(Step { first: None, send: false });
        }
        if zxid > upto {
            return Err(format!(
                "gap in the log: {zxid} follows {}, but {upto}, the oldest transaction in memory, is missing",
                self.at
            ));
        }

        if zxid <= have {
            self.at = zxid;
            self.has_read_any = true;
            self.crc = self.checks_trunc.then(|| crc32c::crc32c(record));
            return Ok(Step { first: None, send: false });
        }

        let first = match self.sync_mode {
            None => self.begin(zxid)?,
            Some(_) => None,
        };
        assert!(self.sync_mode.is_some(), "DIFF or TRUNC is chosen before a transaction is sent");

        self.at = zxid;
        self.sent += 1;
        Ok(Step { first, send: true })
    }

    /// Ends the range. Call this when the range is complete or the log has no more transactions. Returns the
    /// `DIFF` to send if the learner lacks nothing from this range.
    pub fn end(&mut self) -> Result<Option<Message>, String> {
        let LogRange { have, upto, .. } = self.log_range;
        if !self.is_complete() {
            return Err(format!("the log ends at {}, before {upto}, the oldest transaction in memory", self.at));
        }

        match self.sync_mode {
            None if have == upto => self.begin(upto),
            None => Err(format!("the log starts after {have}")),
            Some(_) => Ok(None),
        }
    }

    pub fn is_complete(&self) -> bool {
        self.at == self.log_range.upto
    }

    /// The sync mode that was sent to the learner. `None` if none was sent yet.
    pub fn sync_mode(&self) -> Option<Sync> {
        self.sync_mode
    }

    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Chooses `DIFF` or `TRUNC`, unless the learner has begun already. `next` is the first transaction that it may
    /// lack.
    fn begin(&mut self, next: Zxid) -> Result<Option<Message>, String> {
        assert_eq!(self.sent, 0, "no transaction precedes DIFF or TRUNC");

        let LogRange { have, newest, continues, .. } = self.log_range;
        // No log contains an epoch start.
        if self.at == have || have.counter() == 0 {
            self.sync_mode = Some(Sync::Diff { have });
            return Ok((!continues).then(|| Message::about(PacketKind::Diff, newest)));
        }

        // Same rule as in memory: the learner's last transaction was never committed. If the epochs differ,
        // the leader cannot tell where the learner's uncommitted tail begins.
        if !continues && self.has_read_any && self.at.counter() > 0 && next.epoch() == have.epoch() {
            assert!(self.at < have, "TRUNC names a transaction before the last one of the learner");
            self.sync_mode = Some(Sync::Trunc { to: self.at });
            return Ok(Some(Message::about(PacketKind::Trunc, self.at)));
        }
        if !continues && let Some(trunc) = self.crc.and_then(|crc| checked_trunc(have, self.at, crc)) {
            self.sync_mode = Some(Sync::Trunc { to: self.at });
            return Ok(Some(trunc));
        }
        Err(format!("transaction {have} is not in the log, where {next} follows {}", self.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn z(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(epoch, counter)
    }

    fn log_range(have: Zxid, upto: Zxid) -> LogRange {
        LogRange { sid: ServerId(1), have, have_crc: None, upto, newest: z(9, 9), continues: false }
    }

    /// Returns what a learner with the last transaction `have` is sent from a log that starts after `after`.
    fn walk(have: Zxid, upto: Zxid, after: Zxid, log: &[Zxid]) -> Result<(Message, Vec<Zxid>), String> {
        let mut walk = LogRangeWalk::new(log_range(have, upto), after);
        let mut sync_mode = None;
        let mut sent = vec![];
        for zxid in log {
            let step = walk.next(*zxid, &[])?;
            assert!(step.first.is_none() || (sync_mode.is_none() && sent.is_empty()), "DIFF or TRUNC is sent first");
            sync_mode = sync_mode.or(step.first);
            sent.extend(step.send.then_some(*zxid));
        }
        sync_mode = sync_mode.or(walk.end()?);
        assert_eq!(walk.sent(), sent.len() as u64);
        Ok((sync_mode.expect("DIFF or TRUNC is sent at the end at the latest"), sent))
    }

    const DIFF: Message =
        Message { kind: PacketKind::Diff, zxid: Zxid((9 << 32) + 9), data: None, auth: None, charge: 0 };

    #[test]
    fn a_learner_is_sent_the_log_from_its_last_transaction_up_to_the_oldest_in_memory() {
        let log = [z(1, 5), z(1, 6), z(3, 1), z(3, 2), z(3, 3)];
        let sent = |have, upto| walk(have, upto, z(1, 4), &log).unwrap();
        assert_eq!(sent(z(1, 5), z(3, 2)), (DIFF, vec![z(1, 6), z(3, 1), z(3, 2)]));
        assert_eq!(sent(z(1, 6), z(3, 3)), (DIFF, vec![z(3, 1), z(3, 2), z(3, 3)]));
        assert_eq!(sent(z(1, 4), z(1, 6)), (DIFF, vec![z(1, 5), z(1, 6)]), "the log names the predecessor");
        assert_eq!(sent(z(3, 2), z(3, 2)), (DIFF, vec![]));
        assert_eq!(walk(z(1, 4), z(1, 4), z(1, 4), &[]).unwrap(), (DIFF, vec![]));
        assert_eq!(sent(z(2, 0), z(3, 1)), (DIFF, vec![z(3, 1)]), "nothing was proposed in that epoch");
    }

    #[test]
    fn an_uncommitted_tail_is_truncated_only_within_an_epoch() {
        let log = [z(1, 5), z(1, 7), z(3, 1)];
        let trunc = Message::about(PacketKind::Trunc, z(1, 5));
        assert_eq!(walk(z(1, 6), z(3, 1), z(1, 4), &log).unwrap(), (trunc, vec![z(1, 7), z(3, 1)]));
        walk(z(1, 8), z(3, 1), z(1, 4), &log).expect_err("the tail cannot be cut across epochs");
        walk(z(2, 1), z(3, 1), z(1, 4), &log).expect_err("the log has no transaction of this epoch");
        walk(z(1, 6), z(3, 1), z(1, 5), &log[1..]).expect_err("transaction 5 was not read");
        walk(z(3, 1), z(3, 3), z(3, 0), &[z(3, 2), z(3, 3)]).expect_err("no log contains an epoch start");
    }

    /// A learner that has taken a snapshot cannot be told to truncate its log any more.
    #[test]
    fn what_follows_a_snapshot_is_sent_as_it_is_or_not_at_all() {
        let log = [z(1, 5), z(1, 7), z(3, 1)];
        let sent = |have| {
            let range = LogRange { continues: true, ..log_range(have, z(3, 1)) };
            let mut walk = LogRangeWalk::new(range, z(1, 4));
            let steps: Result<Vec<Step>, String> = log.iter().map(|zxid| walk.next(*zxid, &[])).collect();
            let steps = steps?;
            assert!(steps.iter().all(|step| step.first.is_none()));
            assert!(walk.end() == Ok(None));
            Ok::<_, String>(steps.iter().map(|step| step.send).collect::<Vec<_>>())
        };
        assert_eq!(sent(z(1, 5)), Ok(vec![false, true, true]));
        assert_eq!(sent(z(3, 0)), Ok(vec![false, false, true]), "a snapshot from the start of an epoch");
        sent(z(1, 6)).expect_err("the snapshot is of a transaction that the log does not have");
    }

    /// Apache's leader sent what the log had and then what memory had. It did not check for a gap between
    /// them.
    #[test]
    fn zookeeper_2418_a_log_that_ends_before_the_memory_begins_is_never_sent_as_if_it_were_whole() {
        let upto = z(1, 9);
        let log: Vec<Zxid> = (5..=9).map(|counter| z(1, counter)).collect();
        assert_eq!(walk(z(1, 5), upto, z(1, 4), &log).unwrap().1.len(), 4);
        for end in 0..log.len() {
            walk(z(1, 5), upto, z(1, 4), &log[..end]).expect_err("the log ends too early");
        }
        let without = [z(1, 5), z(1, 6), z(1, 10)];
        walk(z(1, 5), upto, z(1, 4), &without).expect_err("the log skips the end of the range");
    }

    #[test]
    fn a_log_with_a_different_transaction_under_the_learners_zxid_is_not_sent() {
        for (theirs, is_same) in [(&b"one"[..], true), (b"another", false)] {
            let have_crc = Some(crc32c::crc32c(theirs));
            let log_range = LogRange { have_crc, ..log_range(z(1, 5), z(1, 6)) };
            assert_eq!(LogRangeWalk::new(log_range, z(1, 4)).next(z(1, 5), b"one").is_ok(), is_same);
        }
    }
}
