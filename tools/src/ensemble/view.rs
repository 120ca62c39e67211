//! A member's status, as reported by the four-letter words `srvr` and `mntr`.
//!
//! `srvr` is always allowed. Few servers whitelist `mntr`, so nothing here depends on it: without it, its values are
//! `None`. Apache's older releases lack some of its lines.
//!
//! **Not here**: what follows from it ([`super::roll`]).

use corral_net::Endpoint;
use corral_net::client::{BlockingClient, Session, four_letter_word};
use corral_net::srvr::Srvr;
use std::time::Duration;

/// Timeout of a four-letter word.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Opening a session takes longer, because it needs a commit.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A member that serves clients as a part of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    /// `leader`, `follower` or `observer`.
    pub(super) mode: String,
    /// The newest zxid that it has applied.
    pub(super) zxid: u64,
    pub(super) clients: u64,
    pub(super) is_corral: bool,
}

impl View {
    /// The error says why the server is no serving member, as a phrase that follows its name.
    pub(super) fn query(server: impl Into<Endpoint>) -> Result<View, String> {
        let reply = Srvr::query(server, QUERY_TIMEOUT).map_err(|error| format!("does not answer: {error}"))?;
        View::parse(&reply)
    }

    fn parse(reply: &Srvr) -> Result<View, String> {
        let Some((mode, zxid)) = reply.mode().zip(reply.field("Zxid")) else {
            return Err(match reply.first_line() {
                Some(line) if line.ends_with("is not currently serving requests") => "does not serve".to_owned(),
                Some(line) => format!("does not serve: {line}"),
                None => "closes the connection without an answer".to_owned(),
            });
        };
        match mode {
            "leader" | "follower" | "observer" => {}
            "standalone" => return Err("runs standalone, not as a part of an ensemble".to_owned()),
            _ => return Err(format!("does not serve writes: its mode is {mode}")),
        }

        let digits = zxid.trim_start_matches("0x");
        let zxid = u64::from_str_radix(digits, 16).map_err(|_| format!("reports an invalid zxid: {zxid:?}"))?;
        let clients = reply.field("Connections").and_then(|count| count.parse().ok());
        // The connection over which it was queried is one of them.
        let clients = clients.unwrap_or(0u64).saturating_sub(1);
        let is_corral = reply.first_line().is_some_and(|version| version.contains("-corral-"));
        Ok(View { mode: mode.to_owned(), zxid, clients, is_corral })
    }

    /// The newest txn that it surely had, or 0. Each epoch begins with a zxid that ends in 32 zero bits and belongs to
    /// no txn. Apache's leaders show it, and their followers do not.
    pub(super) fn last_txn(&self) -> u64 {
        if self.zxid.trailing_zeros() >= 32 { 0 } else { self.zxid }
    }
}

/// Opens a session and closes it. No four-letter word that is allowed by default shows `leaderServes=no`.
pub(super) fn try_session(server: impl Into<Endpoint>) -> Result<(), String> {
    let client = BlockingClient::connect(server, Session::new(SESSION_TIMEOUT), SESSION_TIMEOUT)
        .map_err(|error| error.to_string())?;
    // If closing fails, the session expires.
    let _ = client.close();
    Ok(())
}

/// What `mntr` says about the members. Only a leader counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// Members that vote, also those that are down.
    pub(super) voters: Option<u64>,
    synced_followers: Option<u64>,
    synced_observers: Option<u64>,
    is_member_list_stale: bool,
}

impl Counts {
    /// Queries the member there. All is `None` if it does not say.
    pub(super) fn query(member: impl Into<Endpoint>) -> Counts {
        four_letter_word(member, "mntr", QUERY_TIMEOUT)
            .map_or_else(|_| Counts::default(), |reply| Counts::parse(&reply))
    }

    fn parse(reply: &str) -> Counts {
        let value = |name: &str| reply.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        Counts {
            voters: value("zk_quorum_size\t"),
            synced_followers: value("zk_synced_followers\t"),
            synced_observers: value("zk_synced_observers\t"),
            is_member_list_stale: value("zk_member_list_mismatch\t") == Some(1),
        }
    }

    /// A line for the operator if the configuration of this member is not in force.
    pub(super) fn mismatch(&self, name: &str) -> Option<String> {
        if !self.is_member_list_stale {
            return None;
        }
        Some(format!(
            "member {name} is configured with other members than the ensemble has; compare its server lines \
             with /zookeeper/config"
        ))
    }

    /// False if the leader does not say which members are synchronized.
    pub(super) fn are_known(&self) -> bool {
        self.synced_followers.is_some()
    }

    /// Which of the members are not synchronized, as a phrase that follows the leader's name. `members` are those that
    /// are known to serve. There may be more that vote.
    pub(super) fn missing(&self, members: &[View]) -> Option<String> {
        let serving = |mode| members.iter().filter(|member| member.mode == mode).count() as u64;
        let followers = serving("follower").max(self.voters.unwrap_or(0).saturating_sub(1));
        let kinds = [
            ("followers", self.synced_followers, followers),
            ("observers", self.synced_observers, serving("observer")),
        ];

        kinds.into_iter().find_map(|(kind, synced, all)| {
            let synced = synced.filter(|synced| *synced < all)?;
            Some(format!("leads, and only {synced} of its {all} {kind} are synchronized"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(mode: &str, zxid: u64) -> View {
        View { mode: mode.to_owned(), zxid, clients: 0, is_corral: false }
    }

    #[test]
    fn only_members_of_an_ensemble_that_serve_writes_count() {
        let reply = |mode: &str| {
            format!("Zookeeper version: 3.8.0\nConnections: 8\nZxid: 0x10000000a\nMode: {mode}\nNode count: 5\n")
        };
        let observer = View { clients: 7, ..view("observer", 0x1_0000_000a) };
        assert_eq!(View::parse(&Srvr(reply("observer"))), Ok(observer));
        for (reply, why) in [
            (reply("standalone"), "runs standalone, not as a part of an ensemble"),
            (reply("read-only"), "does not serve writes: its mode is read-only"),
            ("This ZooKeeper instance is not currently serving requests\n".to_owned(), "does not serve"),
            ("HTTP/1.1 400 Bad Request\r\n".to_owned(), "does not serve: HTTP/1.1 400 Bad Request"),
            (String::new(), "closes the connection without an answer"),
        ] {
            assert_eq!(View::parse(&Srvr(reply)), Err(why.to_owned()));
        }
    }

    #[test]
    fn the_beginning_of_an_epoch_is_no_txn() {
        let last = [0, 0x1_0000_0000, 0x1_0000_0001, 0x7_ffff_ffff].map(|zxid| view("leader", zxid).last_txn());
        assert_eq!(last, [0, 0, 0x1_0000_0001, 0x7_ffff_ffff]);
    }

    #[test]
    fn a_leader_must_count_every_voter_and_the_observers_that_serve() {
        let members = [view("leader", 0), view("follower", 0), view("observer", 0)];
        let missing = |mntr: &str| Counts::parse(mntr).missing(&members);
        assert_eq!(missing("zk_synced_followers\t1\nzk_synced_observers\t1\nzk_quorum_size\t2\n"), None);
        // A voter that was not named is down.
        let why = missing("zk_synced_followers\t1\nzk_synced_observers\t1\nzk_quorum_size\t3\n").unwrap();
        assert_eq!(why, "leads, and only 1 of its 2 followers are synchronized");
        let why = missing("zk_synced_followers\t1\nzk_synced_observers\t0\n").unwrap();
        assert_eq!(why, "leads, and only 0 of its 1 observers are synchronized");
        let refused = Counts::parse("mntr is not executed because it is not in the whitelist.\n");
        assert!(!refused.are_known());
        assert!(refused.missing(&members).is_none());
    }
}
