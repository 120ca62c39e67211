//! Detects a member list that has lost voters without which acknowledged writes may be lost.
//!
//! A server gets such a list from a bad template, from a missing variable, or when a chart is installed on retained
//! volumes with fewer replicas.
//!
//! **Not here**: a list that is stored in the data directory, which outranks such an edit (`source`).

use corral_proto::ServerId;
use corral_zab::roster::Credentials;
use corral_zab::{Configuration, Ensemble};
use std::fmt;

/// The configuration lacks voters that may have the only copies of acknowledged writes. The message has no remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingVoters {
    /// The remaining voters can elect a leader without any server of a former quorum.
    #[error(
        "{evidence} was written with the voters {}, but the configuration has {}, so acknowledged writes may be lost",
        join(former),
        join(configured)
    )]
    Dropped {
        evidence: Evidence,
        /// The voters under which it was written.
        former: Vec<ServerId>,
        /// The voters in the configuration.
        configured: Vec<ServerId>,
    },
    /// The configuration has the list that a container gets without `ZOO_SERVERS`.
    #[error(
        "this is the data of an ensemble's member, but the configuration has only localhost, so acknowledged writes \
         may be lost"
    )]
    OnlyLocalhost,
}

/// The part of the data that names the former voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Corral's own record in the epochs file.
    Record,
    /// The node `/zookeeper/config`.
    Snapshot,
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Evidence::Record => "the data",
            Evidence::Snapshot => "the last snapshot",
        })
    }
}

impl MissingVoters {
    /// Returns true if Corral has recorded the former voters. A list in ZooKeeper's data may be outdated.
    pub fn is_recorded(&self) -> bool {
        matches!(self, MissingVoters::Dropped { evidence: Evidence::Record, .. })
    }
}

/// Compares the `configured` voters with those under which a member's data was written. `credentials` is the line in
/// the epochs file, and `config_node` the content of `/zookeeper/config`, once the tree is loaded.
pub(super) fn check_voters(
    configured: &Configuration,
    credentials: Option<&str>,
    config_node: Option<&[u8]>,
) -> Result<(), MissingVoters> {
    let voters = configured.ensemble();
    // With a record of the former voters, a leader waits for a quorum of them, or for all of its own.
    if let Some(recorded) = Credentials::new(0, credentials).roster().former_voters(voters) {
        let electors = voters.voters().len();
        for former in &recorded {
            compare(Evidence::Record, former, voters, electors)?;
        }
        return Ok(());
    }

    // ZooKeeper and earlier releases keep no record, so any majority of the servers with data can elect it.
    let Some(config_node) = config_node else { return Ok(()) };
    let published = Configuration::parse(&String::from_utf8_lossy(config_node)).ok();
    if let Some(published) = &published {
        if configured.version().counter() > 0 && configured.version() > published.version() {
            return Ok(());
        }

        let former = published.ensemble();
        let promoted = voters.voters().filter(|id| former.is_member(*id) && !former.is_voter(*id)).count();
        let majority = voters.voters().len() / 2 + 1;
        compare(Evidence::Snapshot, former, voters, majority.saturating_sub(promoted))?;
    }

    if is_default_list(configured) && !published.as_ref().is_some_and(is_default_list) {
        return Err(MissingVoters::OnlyLocalhost);
    }
    Ok(())
}

/// Returns true for the list that the official image generates if `ZOO_SERVERS` is missing.
fn is_default_list(list: &Configuration) -> bool {
    let addresses = list.servers().values().flat_map(|server| &server.addresses);
    addresses.map(|address| &address.quorum.host).eq(["localhost"])
}

/// Fails if voters were dropped, and `electors` of the remaining ones need not intersect a `former` quorum.
fn compare(evidence: Evidence, former: &Ensemble, voters: &Ensemble, electors: usize) -> Result<(), MissingVoters> {
    let electing: Vec<ServerId> = voters.voters().filter(|id| former.is_voter(*id)).take(electors).collect();
    if former.voters().all(|id| voters.is_voter(id)) || !former.is_quorum(|id| !electing.contains(&id)) {
        return Ok(());
    }

    Err(MissingVoters::Dropped { evidence, former: former.voters().collect(), configured: voters.voters().collect() })
}

fn join(ids: &[ServerId]) -> String {
    ids.iter().map(ServerId::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_without_a_record_is_judged_by_its_snapshot() {
        let three = "server.1=a:1:2 server.2=b:1:2 server.3=c:1:2";
        let local = "server.1=localhost:2888:3888";
        for (node, configured, passes) in [
            ("", local, false),
            ("server.1=a:1:2", local, false),
            (local, local, true),
            ("", "server.1=a:1:2", true),
            (three, "server.1=a:1:2 version=100000000", false),
            (three, "server.1=a:1:2 version=100000007", true),
            (&format!("{three} server.4=d:1:2:observer"), "server.1=a:1:2 server.2=b:1:2 server.4=d:1:2", false),
        ] {
            let list = Configuration::parse(&configured.replace(' ', "\n")).unwrap();
            assert_eq!(
                check_voters(&list, None, Some(node.replace(' ', "\n").as_bytes())).is_ok(),
                passes,
                "{node} to {configured}"
            );
        }
    }

    #[test]
    fn voters_may_be_dropped_if_the_next_leader_has_every_write() {
        let ensemble = |ids: &str| Ensemble::of_equals(ids.split(',').map(|id| ServerId(id.parse().unwrap())));
        // The former and the configured voters, and whether they pass with a record and without one.
        for (former, configured, expected) in [
            ("1,2,3", "1,2,3", [true, true]),
            ("1", "1,2,3", [true, true]),
            ("1,2,3", "1,2,4", [true, true]),
            ("1,2,3", "1,2", [true, true]),
            ("1,2", "1", [true, true]),
            ("1,2,3,4,5", "1,2,3", [true, false]),
            ("1,2,3,4,5", "1,2", [false, false]),
            ("1,2,3", "1", [false, false]),
            ("1,2,3", "1,4,5", [false, false]),
        ] {
            let node = Configuration::without_addresses(&ensemble(former)).to_string();
            let record = format!("1.0 1 voters:1:{former}");
            let list = Configuration::without_addresses(&ensemble(configured));
            let passes = |record: Option<&str>| {
                let checked = check_voters(&list, record, Some(node.as_bytes()));
                checked.inspect_err(|missing| assert_eq!(missing.is_recorded(), record.is_some())).is_ok()
            };
            assert_eq!([Some(&*record), None].map(passes), expected, "{former} to {configured}");
        }
    }
}
