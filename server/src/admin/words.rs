//! The four-letter words and their output. The formats are Apache ZooKeeper's, because scripts parse them.
//! Times are in whole milliseconds, as there.
//!
//! **Not here**: `mntr` and `hist` ([`super::metrics`]), `slow` ([`super::slow`]), `ydld` and `rqld` (`leadership`).

use super::environment::memory;
use super::listings::{Listing, ListingSource, WatchSummary, begins_group};
use super::metrics::{average_ms, hist, mntr};
use super::report::{ConnReport, READ_ONLY, ServerInfo, ServerReport, VERSION};
use super::slow::slow;
use crate::config::FourLetterWords;
use corral_machine::requests::session::round_up;
use corral_proto::OpCode;
use corral_table::masked;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::io;
use std::time::Duration;

/// The four-letter word in the first four bytes of a connection. `None` if there is no such word.
pub(crate) fn parse(bytes: [u8; 4]) -> Option<&'static str> {
    FourLetterWords::all().find(|word| word.as_bytes() == bytes)
}

/// The reply to a word that is not in the whitelist.
pub(crate) fn not_allowed(word: &str) -> String {
    format!("{word} is not executed because it is not in the whitelist.\n")
}

/// Apache's default trace mask. This server has no traces.
pub(super) const TRACE_MASK: &str = "306";

/// Apache's reply while it looks for a leader.
pub(super) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// The reply to a four-letter word, other than a [`Listing`], `tops`, `ydld` and `rqld`.
pub(crate) fn answer(word: &str, info: &ServerInfo, report: &ServerReport) -> String {
    match (word, report.replica().mode()) {
        ("ruok", _) => "imok".to_owned(),
        ("isro", None) => "null".to_owned(),
        // Clients look for a server that they can write to. This leader serves only the other members (`leaderServes`).
        ("isro", Some(_)) if !report.replica().takes_clients => "null".to_owned(),
        ("isro", Some(READ_ONLY)) => "ro".to_owned(),
        ("isro", Some(_)) => "rw".to_owned(),
        ("envi", _) => envi(info),
        ("gtmk" | "stmk", _) => TRACE_MASK.to_owned(),
        (_, None) => NOT_SERVING.to_owned(),
        (word, Some(mode)) => answer_in(mode, word, info, report),
    }
}

/// The reply to a word while the server serves clients. `mode` is its role.
fn answer_in(mode: &str, word: &str, info: &ServerInfo, report: &ServerReport) -> String {
    match word {
        "srvr" => version_lines(mode) + &statistics(report, mode),
        "conf" => conf(info, report),
        "mntr" => mntr(info, report),
        "hist" => hist(info, report),
        "slow" => slow(report, info.words_show_clients),
        "crst" => "Connection stats reset.\n".to_owned(),
        "srst" => "Server stats reset.\n".to_owned(),
        "hash" => hash(report),
        "dirs" => {
            format!("datadir_size: {}\nlogdir_size: {}\n", report.storage.data.size, report.storage.log.size)
        }
        word => unreachable!("{word} is not a four-letter word"),
    }
}

/// Writes the reply to a word that is a listing.
pub(crate) fn write_listing(
    listing: Listing,
    info: &ServerInfo,
    report: &ServerReport,
    source: &dyn ListingSource,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    let Some(mode) = report.replica().mode() else { return write!(out, "{NOT_SERVING}") };
    match listing {
        Listing::Connections => {
            source.connections(&mut |conn| write!(out, "{}", full_line(conn)))?;
            writeln!(out)
        }
        Listing::Stats => {
            writeln!(out, "{}Clients:", version_lines(mode))?;
            source.connections(&mut |conn| write!(out, "{}", brief_line(conn)))?;
            write!(out, "\n{}", statistics(report, mode))
        }
        Listing::Dump => dump(info, report, source, out),
        Listing::WatchSummary => {
            let WatchSummary { connections, paths, watches } = source.watch_summary()?;
            writeln!(out, "{connections} connections watching {paths} paths\nTotal watches:{watches}")
        }
        Listing::WatchesBySession => {
            let mut last = None;
            source.watches_by_session(&mut |session, path| grouped(out, &mut last, session, path))?;
            writeln!(out)
        }
        Listing::WatchesByPath => {
            let mut last = None;
            source.watches_by_path(&mut |session, path| grouped(out, &mut last, path.to_owned(), session))?;
            writeln!(out)
        }
    }
}

/// Writes `item` indented, below its `heading` if that differs from the `last` one. Either can be a client's path,
/// which must not fake a line or control a terminal.
fn grouped<K: Clone + Display + PartialEq>(
    out: &mut dyn io::Write,
    last: &mut Option<K>,
    heading: K,
    item: impl Display,
) -> io::Result<()> {
    if begins_group(last, heading.clone()) {
        writeln!(out, "{}", masked(&heading.to_string()))?;
    }
    writeln!(out, "\t{}", masked(&item.to_string()))
}

fn version_lines(mode: &str) -> String {
    let read_only = if mode == READ_ONLY { "READ-ONLY mode; serving only read-only clients\n" } else { "" };
    format!("Zookeeper version: {VERSION}\n{read_only}")
}

fn statistics(report: &ServerReport, mode: &str) -> String {
    let totals = report.totals();
    let replica = report.replica();
    let latency = totals.latency();

    let mut out = String::new();
    let _ = write!(
        out,
        "Latency min/avg/max: {}/{}/{}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\nZxid: {}\n\
         Mode: {mode}\nNode count: {}\n",
        latency.min / 1000,
        average_ms(latency.sum, latency.count),
        // Rounded up: the mean next to it has decimals, and the maximum must not be below it.
        latency.max.div_ceil(1000),
        totals.received,
        totals.sent,
        report.conn_count(),
        report.outstanding(),
        replica.zxid,
        replica.nodes,
    );

    if mode == "leader" {
        let [last, min, max] = replica.proposal_sizes();
        let _ = writeln!(out, "Proposal sizes last/min/max: {last}/{min}/{max}");
    }
    out
}

/// The tree's digests after some of the newest txns, to compare with those of other members.
fn hash(report: &ServerReport) -> String {
    report.replica().digests.iter().map(|(zxid, digest)| format!("{:x}: {digest}\n", zxid.0)).collect()
}

fn dump(
    info: &ServerInfo,
    report: &ServerReport,
    source: &dyn ListingSource,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    let lists = source.sessions()?;
    writeln!(out, "SessionTracker dump:")?;
    if matches!(report.replica().mode(), Some("leader" | "standalone")) {
        expiries("Session", report, lists.expiries.into_iter().collect(), out)?;
    } else {
        writeln!(out, "Global Sessions({}):", lists.sessions.len())?;
        for (session, timeout_ms) in &lists.sessions {
            writeln!(out, "{session}\t{timeout_ms}ms")?;
        }
    }

    writeln!(out, "ephemeral nodes dump:\nSessions with Ephemerals ({}):", source.ephemeral_counts().len())?;
    let mut last = None;
    source.ephemerals(&mut |session, path| grouped(out, &mut last, format!("{session}:"), path))?;

    let mut sets: BTreeMap<Duration, Vec<String>> = BTreeMap::new();
    source.connections(&mut |conn| {
        if let Some((session, timeout_ms)) = conn.session {
            let at = round_up(conn.counters.active_at + Duration::from_millis(timeout_ms.max(0) as u64), info.tick);
            sets.entry(at).or_default().push(format!("ip: /{} sessionId: {session}", conn.remote));
        }
        Ok(())
    })?;
    writeln!(out, "Connections dump:")?;
    expiries("Connections", report, sets, out)
}

/// What expires at which time, in the format of Apache's `ExpiryQueue`. The times in `sets` count from the
/// start of the server.
fn expiries(
    what: &str,
    report: &ServerReport,
    sets: BTreeMap<Duration, Vec<impl Display>>,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    writeln!(out, "{what} Sets ({})/({}):", sets.len(), sets.values().map(Vec::len).sum::<usize>())?;
    for (at, all) in &sets {
        let date =
            Timestamp::from_millisecond(report.wall_ms_of(*at)).unwrap_or_default().to_zoned_datetime(TimeZone::UTC);
        writeln!(out, "{} expire at {}:", all.len(), date.strftime("%a %b %d %H:%M:%S UTC %Y"))?;
        for entry in all {
            writeln!(out, "\t{entry}")?;
        }
    }
    Ok(())
}

fn envi(info: &ServerInfo) -> String {
    let mut out = "Environment:\n".to_owned();
    for (key, value) in info.environment.iter().chain(&memory()) {
        let _ = writeln!(out, "{key}={value}");
    }
    out
}

fn brief_line(conn: &ConnReport) -> String {
    let interest = u8::from(conn.session.is_some());
    let waiting = conn.outstanding;
    let received = conn.counters.received;
    let sent = conn.counters.sent;
    format!(" /{}[{interest}](queued={waiting},recved={received},sent={sent})\n", conn.remote)
}

fn full_line(conn: &ConnReport) -> String {
    let Some((session, timeout_ms)) = conn.session else { return brief_line(conn) };
    let counters = &conn.counters;

    let mut out = brief_line(conn).trim_end_matches(")\n").to_owned();
    let op = counters.last_op.map_or("NA", OpCode::short_name);
    let _ = write!(out, ",sid={session},lop={op},est={},to={timeout_ms}", conn.since_ms);
    if counters.last_xid.0 >= 0 {
        let _ = write!(out, ",lcxid=0x{:x}", counters.last_xid.0);
    }
    let _ = writeln!(
        out,
        ",lzxid={},lresp={},llat={},minlat={},avglat={},maxlat={})",
        counters.last_zxid,
        counters.last_at.as_millis(),
        counters.last_us / 1000,
        counters.latency.min / 1000,
        counters.latency.sum / counters.latency.count.max(1) / 1000,
        counters.latency.max.div_ceil(1000),
    );
    out
}

fn conf(info: &ServerInfo, report: &ServerReport) -> String {
    let mut out = String::new();
    for (key, value) in &info.conf {
        let _ = writeln!(out, "{key}={value}");
        match *key {
            "dataDir" => {
                let _ = writeln!(out, "dataDirSize={}", report.storage.data.size);
            }
            "dataLogDir" => {
                let _ = writeln!(out, "dataLogSize={}", report.storage.log.size);
            }
            _ => {}
        }
    }

    if let Some(members) = &info.members {
        let _ = write!(out, "membership: \n{}", members.config_text);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::report::{CoreReport, ReplicaReport};

    #[test]
    fn a_listed_path_cannot_fake_a_line_or_control_the_terminal() {
        let mut out = Vec::new();
        grouped(&mut out, &mut None, "/a b/é\\\u{202e}", "/a\n\t0x1\u{1b}[2J\u{7}\u{90}").unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "/a b/é\\?\n\t/a??0x1?[2J??\n");
    }

    #[test]
    fn a_leader_that_serves_no_clients_is_not_for_writes() {
        let isro = |takes_clients| {
            let state = Some((corral_proto::peer::PeerState::Leading, (2, 0)));
            let replica = ReplicaReport { state, takes_clients, ..ReplicaReport::default() };
            let cores = vec![CoreReport { replica: Some(replica), ..CoreReport::default() }];
            let report = ServerReport { cores, ..ServerReport::default() };
            answer("isro", &ServerInfo::default(), &report)
        };
        assert_eq!([isro(true), isro(false)], ["rw", "null"]);
    }

    #[test]
    fn words_are_recognized_by_their_four_bytes() {
        assert_eq!(parse(*b"ruok"), Some("ruok"));
        assert_eq!(parse(*b"RUOK"), None);
        assert_eq!(parse([0, 0, 0, 44]), None);
    }
}
