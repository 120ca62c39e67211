//! The slowest writes of a run, with their time in each stage of the server.
//!
//! The four-letter word `slow` returns the slowest writes of the last hour. What only the second of two readings has
//! are the slowest writes between them. Only Corral knows the word. For other servers this part of the report is
//! missing.
//!
//! **Not here**: the distribution of the same times ([`super::server_timings`]).

use super::server_timings::STAGES;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const COUNT: usize = 20;

/// A write as the server saw it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(crate) struct SlowWrite {
    /// When the server sent the reply, in UTC.
    pub answered: String,
    /// From reading the request to sending the reply.
    pub total_us: f64,
    /// The parts of `total_us`.
    pub stages_us: BTreeMap<String, f64>,
    pub op: String,
    /// Size of the request.
    pub bytes: u64,
    pub zxid: String,
    /// Txns and bytes that went to the disk together with this write.
    pub batch_txns: u64,
    pub batch_bytes: u64,
    /// What else the server did meanwhile. Earlier servers do not tell.
    pub beside: Option<String>,
}

impl SlowWrite {
    /// The time of the reply without its date. Other programs may have rewritten it in any form of RFC 3339.
    pub(crate) fn time_of_day(&self) -> &str {
        self.answered.split(['T', 't', ' ', 'Z', 'z']).nth(1).unwrap_or(&self.answered)
    }
}

/// Reads the reply to `slow`. Empty for anything else.
pub(crate) fn parse(reply: &str) -> Vec<SlowWrite> {
    let mut lines = reply.lines();
    let names: Vec<&str> = lines.next().unwrap_or_default().split('\t').collect();
    lines.filter_map(|line| parse_row(&names, line)).collect()
}

fn parse_row(names: &[&str], line: &str) -> Option<SlowWrite> {
    let cells: BTreeMap<&str, &str> = names.iter().copied().zip(line.split('\t')).collect();
    let text = |name: &str| cells.get(name).map(|cell| (*cell).to_owned());
    let count = |name: &str| cells.get(name)?.parse::<u64>().ok();
    let us = |name: &str| cells.get(format!("{name}_us").as_str())?.parse().ok().filter(|us: &f64| us.is_finite());

    Some(SlowWrite {
        answered: text("answered")?,
        total_us: us("total")?,
        stages_us: STAGES.iter().map(|stage| Some(((*stage).to_owned(), us(stage)?))).collect::<Option<_>>()?,
        op: text("op")?,
        bytes: count("bytes")?,
        zxid: text("zxid")?,
        batch_txns: count("batch_txns")?,
        batch_bytes: count("batch_bytes")?,
        beside: text("beside"),
    })
}

/// The slowest writes between two readings, slowest first.
pub(crate) fn between(before: &[SlowWrite], after: &[SlowWrite]) -> Vec<SlowWrite> {
    slowest(after.iter().filter(|write| before.iter().all(|old| old.zxid != write.zxid)).cloned())
}

/// The slowest of these writes, slowest first.
pub(crate) fn slowest(writes: impl IntoIterator<Item = SlowWrite>) -> Vec<SlowWrite> {
    let mut writes: Vec<SlowWrite> = writes.into_iter().collect();
    writes.sort_by(|a, b| b.total_us.total_cmp(&a.total_us));
    writes.truncate(COUNT);
    writes
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const HEAD: &str = "answered\ttotal_us\tdecode_us\tqueue_us\tsequence_us\tlog_us\tquorum_us\tapply_us\treply_us\top\tbytes\t\
                        zxid\tbatch_txns\tbatch_bytes\tbeside\n";

    fn line(zxid: u32, log_us: f64) -> String {
        let total_us = log_us + 20.5;
        format!(
            "2026-01-02T03:04:05.678Z\t{total_us}\t0.5\t10.0\t1.0\t{log_us}\t0.0\t2.0\t7.0\tSetData\t110\t0x{zxid:x}\t3\t4096\tsegment\n"
        )
    }

    /// Two slow writes of a run.
    pub(crate) fn example() -> Vec<SlowWrite> {
        parse(&(HEAD.to_owned() + &line(7, 9_000.0) + &line(9, 400.0)))
    }

    #[test]
    fn writes_of_the_first_reading_do_not_count() {
        let before = parse(&(HEAD.to_owned() + &line(1, 5_000.0)));
        let after: String = (1..=30).map(|zxid| line(zxid, f64::from(zxid) * 100.0)).collect();
        let found = between(&before, &parse(&(HEAD.to_owned() + &after)));
        assert_eq!((found.len(), found[0].total_us, found[0].stages_us["log"]), (COUNT, 3_020.5, 3_000.0));
        assert!(found.iter().all(|write| write.zxid != "0x1" && write.batch_txns == 3));
    }

    #[test]
    fn a_server_without_the_word_has_no_slow_writes() {
        for reply in ["", "slow is not executed because it is not in the whitelist.\n", "a\tb\n1\t2\n"] {
            assert!(between(&[], &parse(reply)).is_empty());
        }
        assert!(parse(&(HEAD.to_owned() + "2026\tNaN\n")).is_empty());
    }

    #[test]
    fn a_space_may_separate_date_and_time() {
        for answered in ["2026-01-02T03:04:05.6Z", "2026-01-02 03:04:05.6Z", "03:04:05.6"] {
            let json = serde_json::json!({"answered": answered, "total_us": 1, "stages_us": {}, "op": "", "bytes": 1,
            "zxid": "", "batch_txns": 1, "batch_bytes": 1});
            let write: SlowWrite = serde_json::from_value(json).unwrap();
            assert_eq!(write.time_of_day(), "03:04:05.6");
        }
    }
}
