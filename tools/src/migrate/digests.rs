//! Finds out whether a server that has counted digest mismatches has a wrong tree.
//!
//! ZooKeeper also counts the wrong digests of its own leader ([`corral_engine::tree::skew`]). A diverged learner counts
//! one for every transaction, so one transaction without a mismatch shows that it and its leader have the same tree. A
//! busy leader may have no such transaction. The digests of `hash` then decide, because they are those of the trees
//! themselves.
//!
//! **Invariant**: a server is cleared only by a comparison between a leader and its learner that is newer than its
//! mismatches.

use super::finding::{Finding, Severity};
use super::server::{ServerView, TIMEOUT};
use corral_net::Endpoint;
use corral_net::client::{BlockingClient, ClientError, Session};
use corral_net::srvr::Srvr;
use std::collections::BTreeMap;

const MISMATCHES: &str = "digest_mismatches_count";
/// Each session takes two transactions, and a server records its digest after every 128th.
const SESSIONS_MAX: usize = 64;

#[derive(Debug, Default)]
struct Evidence {
    name: String,
    mode: String,
    mismatches: u64,
    /// Its last transaction after it had counted them.
    counted_at: Option<i64>,
    /// It has applied a later transaction of another server without a mismatch.
    has_agreed: bool,
    /// The digests of `hash`, by their zxids.
    digests: BTreeMap<i64, i64>,
}

/// Returns a finding for each server that has counted mismatches.
pub(super) fn check(servers: &[(ServerView, Endpoint)]) -> Vec<Finding> {
    if servers.iter().all(|(server, _)| server.metric(MISMATCHES).unwrap_or(0) == 0) {
        return Vec::new();
    }

    let has_others = servers.len() > 1;
    let mut all: Vec<Evidence> =
        servers.iter().map(|(server, endpoint)| observe(server, endpoint, has_others)).collect();
    for (evidence, (server, endpoint)) in all.iter_mut().zip(servers) {
        // The server then has everything that the others have shown. One that is down has a finding already.
        let _ = open_and_close_session(endpoint);
        evidence.digests = server.past_digests(endpoint);
    }
    all.iter().filter(|server| server.mismatches > 0).map(|server| judge(server, &all)).collect()
}

fn open_and_close_session(endpoint: &Endpoint) -> Result<(), ClientError> {
    BlockingClient::connect(endpoint, Session::new(TIMEOUT), TIMEOUT)?.close()
}

/// Opens and closes sessions on a server, until it applies them without a mismatch, or has
/// recorded a new digest that can be compared with those of others.
fn observe(server: &ServerView, endpoint: &Endpoint, has_others: bool) -> Evidence {
    let mismatches = server.metric(MISMATCHES).unwrap_or(0);
    let mode = server.mode().unwrap_or_default().to_owned();
    let is_learner = matches!(&*mode, "follower" | "observer");
    let mut evidence = Evidence { name: server.name.clone(), mode, mismatches, ..Evidence::default() };
    if !is_learner && !has_others {
        return evidence;
    }

    let zxid = || {
        let srvr = Srvr::query(endpoint, TIMEOUT).ok()?;
        i64::from_str_radix(srvr.field("Zxid")?.trim_start_matches("0x"), 16).ok()
    };
    let count = || server.current_metrics(endpoint).remove(MISMATCHES);
    evidence.counted_at = zxid();

    for _ in 0..SESSIONS_MAX {
        let count_before = count();
        let zxid_before = zxid();
        if count_before.is_none() || zxid_before.is_none() || open_and_close_session(endpoint).is_err() {
            break;
        }

        // A local session is no transaction.
        evidence.has_agreed = is_learner && zxid() > zxid_before && count() == count_before;
        let has_new_digest = || server.past_digests(endpoint).into_keys().next_back() >= evidence.counted_at;
        if evidence.has_agreed || has_others && has_new_digest() {
            break;
        }
    }
    evidence
}

fn judge(server: &Evidence, all: &[Evidence]) -> Finding {
    let counted = format!("{MISMATCHES} is {}", server.mismatches);
    let mut differing = Vec::new();
    let is_followed = server.mode == "leader" && all.iter().any(|other| other.has_agreed);
    let mut is_equal = server.has_agreed || is_followed;
    for other in all.iter().filter(|other| other.name != server.name) {
        let common = server.digests.iter().rfind(|(zxid, _)| other.digests.contains_key(zxid));
        let Some((zxid, digest)) = common else { continue };
        if other.digests[zxid] == *digest {
            let has_leader = (server.mode == "leader") != (other.mode == "leader");
            is_equal |= has_leader && server.counted_at.is_some_and(|counted_at| *zxid >= counted_at);
        } else {
            differing.push(other.name.as_str());
        }
    }

    let finding = if !differing.is_empty() {
        let what = format!("its tree differs from that of {}, and {counted}", differing.join(" and "));
        Finding::new(Severity::Blocks, what, "replace the data of the member that differs from the others")
    } else if is_equal {
        let what = "ZooKeeper has counted digest mismatches, as after a create with the container flag, but the tree \
                    now equals that of another member";
        Finding::new(Severity::Note, what, "")
    } else if server.mode == "standalone" {
        let what = format!("{counted}, and it is unknown whether its data is wrong, because there is no other tree");
        let action = "check the data, unless clients send creates with the container flag, which also cause this";
        Finding::new(Severity::Note, what, action)
    } else {
        let what = format!("its data may be wrong: {counted}, and nothing shows that its tree is right");
        let action = "list all members, enable the admin server or the four-letter word `hash`, and check again";
        Finding::new(Severity::Blocks, what, action)
    };
    finding.at(&server.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(has_agreed: bool, own: &[(i64, i64)], others: &[(i64, i64)]) -> (Severity, String) {
        let server = |name: &str, digests: &[(i64, i64)]| Evidence {
            name: name.to_owned(),
            mode: if name == "a" { "follower" } else { "leader" }.to_owned(),
            mismatches: 3,
            counted_at: Some(200),
            has_agreed,
            digests: digests.iter().copied().collect(),
        };
        let all = [server("a", own), server("b", others)];
        let finding = judge(&all[0], &all);
        (finding.weight, finding.what.chars().take(30).collect())
    }

    /// Its digests come from its own tree, so they agree with it whatever it holds.
    #[test]
    fn a_server_is_never_cleared_by_itself() {
        let server = |mode: &str, has_agreed| Evidence {
            name: mode.to_owned(),
            mode: mode.to_owned(),
            mismatches: 3,
            has_agreed,
            counted_at: Some(100),
            digests: BTreeMap::from([(128, 1)]),
        };
        let judged = |all: &[Evidence]| judge(&all[0], all);
        assert!(judged(&[server("standalone", false)]).what.contains("it is unknown"));
        assert_eq!(judged(&[server("leader", false)]).weight, Severity::Blocks);
        let alias = Evidence { name: "localhost".to_owned(), ..server("follower", false) };
        assert_eq!(judged(&[server("follower", false), alias]).weight, Severity::Blocks);
        assert_eq!(judged(&[server("leader", false), server("follower", true)]).weight, Severity::Note);
    }

    #[test]
    fn mismatches_block_unless_newer_evidence_shows_that_the_tree_is_right() {
        let right = (Severity::Note, "ZooKeeper has counted digest m".to_owned());
        let differs = (Severity::Blocks, "its tree differs from that of ".to_owned());
        let unknown = (Severity::Blocks, "its data may be wrong: digest_".to_owned());

        assert_eq!(verdict(true, &[], &[]), right);
        assert_eq!(verdict(false, &[(128, 1), (256, 2), (384, 3)], &[(128, 1), (256, 2)]), right);
        assert_eq!(verdict(false, &[(128, 1), (256, 2)], &[(128, 1), (256, 7)]), differs);
        assert_eq!(verdict(true, &[(128, 1)], &[(128, 7)]), differs);
        assert_eq!(verdict(false, &[(128, 1)], &[(128, 1)]), unknown);
        assert_eq!(verdict(false, &[(256, 1)], &[]), unknown);
    }
}
