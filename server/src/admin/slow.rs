//! The output of `slow`: the slowest writes of the last hour, with their time in each stage.
//!
//! The first line names the columns, and each other line is a write, the slowest first. Tabs separate the cells.
//! `beside` lists the server's own background I/O during the write ([`corral_machine::stages::background_work`]).
//!
//! The first 20 writes are the slowest of the hour. The others follow because a program may be interested in a part
//! of it: what is new in the second of two readings contains the 20 slowest writes between them.
//!
//! **Not here**: which writes are remembered ([`corral_machine::stages::slowest`]).

use super::report::ServerReport;
use corral_machine::stages::{Stage, TimedWrite, WriteOrigin};
use corral_table::masked;
use jiff::Timestamp;
use std::fmt::Write;

/// The output of `slow`. The last columns are empty unless it `shows_clients`.
pub(super) fn slow(report: &ServerReport, shows_clients: bool) -> String {
    let stages = Stage::ALL.map(|stage| format!("{}_us", stage.name())).join("\t");
    let mut out = format!(
        "answered\ttotal_us\t{stages}\top\tbytes\tzxid\tbatch_txns\tbatch_bytes\tbeside\tsession\taddress\tpath\n"
    );
    for write in &report.slowest_writes() {
        let WriteOrigin { client, path } =
            if shows_clients { write.origin.clone().unwrap_or_default() } else { Default::default() };
        let _ = writeln!(out, "{}\t{}\t{}\t{}", line(write, report), client.session, client.address, masked(&path));
    }
    out
}

fn line(write: &TimedWrite, report: &ServerReport) -> String {
    let us = |time: std::time::Duration| format!("{:.1}", time.as_nanos() as f64 / 1e3);
    let answered = Timestamp::from_millisecond(report.wall_ms_of(write.until)).unwrap_or_default();
    let total = us(write.total());
    let stages = write.times.map(us).join("\t");

    let TimedWrite { zxid, op, bytes, batch, beside, .. } = write;
    format!("{answered:.3}\t{total}\t{stages}\t{op:?}\t{bytes}\t{zxid}\t{}\t{}\t{beside}", batch.txns, batch.bytes)
}
