//! Counts the errors in the replies of one core exactly, and remembers when it has rejected requests.
//!
//! Most errors are results that applications expect, such as NoNode for an `exists` or NodeExists for a lock. A
//! *rejection* is one of [`REJECTIONS`]: the server has not let the client do what it asked for.
//!
//! **Invariant**: the recent rejections do not depend on when or how often somebody reads them.
//!
//! **Not here**: whose requests fail ([`super::ranking`]), and when that is a problem (`corral_server::admin`).

use corral_proto::{ErrorCode, OpCode};
use std::time::Duration;

/// The errors with which a server rejects a request because of permissions, a quota or overload.
pub const REJECTIONS: [ErrorCode; 5] = [
    ErrorCode::NoAuth,
    ErrorCode::AuthFailed,
    ErrorCode::SessionClosedRequireSaslAuth,
    ErrorCode::QuotaExceeded,
    ErrorCode::ThrottledOp,
];
/// The rejections are kept for this many periods, including the current one. Together they last a minute.
pub const PERIODS: usize = 12;
const PERIOD_SECONDS: u64 = 5;

/// The header of a reply is an xid, a zxid and the error code.
const HEADER_BYTES: usize = 16;
/// A result of a failed multi is an operation number, a flag, and the error code twice.
const FAILED_PART_BYTES: usize = 13;

/// The error in the header and the body of a reply. That of a multi is the one of the operation that has failed it.
#[inline]
pub(crate) fn in_reply(op: OpCode, reply: &[u8]) -> Option<ErrorCode> {
    let (header, body) = reply.split_at_checked(HEADER_BYTES)?;
    let last_int = |bytes: &[u8]| bytes.last_chunk().map_or(0, |int| i32::from_be_bytes(*int));
    let code = last_int(header);
    if code != 0 {
        return ErrorCode::from_code(code);
    }
    if op != OpCode::Multi {
        return None;
    }

    let is_failure = |part: &&[u8]| part.starts_with(&OpCode::Error.code().to_be_bytes());
    let mut codes = body.chunks_exact(FAILED_PART_BYTES).take_while(is_failure).map(last_int);
    codes.find(|code| *code != 0).and_then(ErrorCode::from_code)
}

/// The rejections of one period, for each of [`REJECTIONS`].
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    number: u64,
    counts: [u64; REJECTIONS.len()],
}

/// The errors of one core.
#[derive(Clone, Debug, Default)]
pub struct Errors {
    /// For each of [`ErrorCode::ALL`], since the start.
    totals: [u64; ErrorCode::ALL.len()],
    /// A ring, indexed by the number of the period.
    periods: [Period; PERIODS],
}

impl Errors {
    #[inline]
    pub fn record(&mut self, now: Duration, error: ErrorCode) {
        if let Some(index) = ErrorCode::ALL.iter().position(|known| *known == error) {
            self.totals[index] += 1;
        }

        let Some(index) = REJECTIONS.iter().position(|rejection| *rejection == error) else { return };
        let number = now.as_secs() / PERIOD_SECONDS;
        let period = &mut self.periods[number as usize % PERIODS];
        if period.number != number {
            *period = Period { number, ..Period::default() };
        }
        period.counts[index] += 1;
    }

    /// How often an error has occurred since the start.
    pub fn count(&self, error: ErrorCode) -> u64 {
        ErrorCode::ALL.iter().position(|known| *known == error).map_or(0, |index| self.totals[index])
    }

    /// The count for each of [`REJECTIONS`] in a recent period. The one that contains `now` has the `age` 0.
    pub fn rejections(&self, now: Duration, age: usize) -> [u64; REJECTIONS.len()] {
        let number = (now.as_secs() / PERIOD_SECONDS).checked_sub(age as u64);
        self.periods.iter().find(|period| Some(period.number) == number).copied().unwrap_or_default().counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::{Jute, MultiResult, ReplyHeader, Xid, Zxid};

    fn reply(error: i32, results: &[MultiResult<'_>]) -> Vec<u8> {
        let mut reply = ReplyHeader { xid: Xid(1), zxid: Zxid(1), error }.to_vec();
        MultiResult::encode_all(results, &mut reply);
        reply
    }

    #[test]
    fn a_multi_has_the_error_of_the_operation_that_failed() {
        let parts = [None, Some(ErrorCode::BadVersion), Some(ErrorCode::RuntimeInconsistency)].map(MultiResult::Error);
        assert_eq!(in_reply(OpCode::Multi, &reply(0, &parts)), Some(ErrorCode::BadVersion));
        assert_eq!(in_reply(OpCode::GetData, &reply(0, &parts)), None, "its body is the user's data");
        assert_eq!(in_reply(OpCode::Multi, &reply(0, &[MultiResult::Check, MultiResult::Delete])), None);
        assert_eq!(in_reply(OpCode::Multi, &reply(0, &[])), None);
        assert_eq!(in_reply(OpCode::Multi, &reply(ErrorCode::NoAuth.code(), &[])), Some(ErrorCode::NoAuth));
        assert_eq!(in_reply(OpCode::Multi, &[0; 3]), None);
    }

    #[test]
    fn rejections_are_remembered_for_a_minute() {
        let mut errors = Errors::default();
        for (seconds, error) in [(1, ErrorCode::NoAuth), (7, ErrorCode::NoAuth), (8, ErrorCode::NoNode)] {
            errors.record(Duration::from_secs(seconds), error);
        }
        errors.record(Duration::from_secs(61), ErrorCode::ThrottledOp);

        let at = |age| errors.rejections(Duration::from_secs(62), age);
        assert_eq!([0, 1, 11, 12].map(at), [[0, 0, 0, 0, 1], [0; 5], [1, 0, 0, 0, 0], [0; 5]]);
        assert_eq!([ErrorCode::NoAuth, ErrorCode::NoNode].map(|error| errors.count(error)), [2, 1]);
    }
}
