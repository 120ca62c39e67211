//! Detects a member list that has lost voters without which acknowledged writes may be lost.
//!
//! Such an edit is how an operator recovers from the loss of a quorum. But it is also what a container gets if a variable is missing,
//! or if it is installed on retained volumes with fewer replicas.
//!
//! **Not here**: a list that is stored in the data directory, which outranks such an edit (`member_source`).

use corral_proto::{ServerId, Zxid};
use corral_zab::roster::Credentials;
use corral_zab::{Configuration, Ensemble, Membership};

/// Compares the `configured` voters with those under which the data was written. `credentials` is the line in the epochs file, and
/// `config_node` the restored content of `/zookeeper/config`.
///
/// # Errors
/// A description of the difference, without a remedy.
pub(crate) fn check_voters(
    configured: &Membership,
    credentials: Option<&str>,
    config_node: &[u8],
) -> Result<(), String> {
    if configured.version() > Zxid::ZERO || configured.is_edited() {
        return Ok(());
    }
    let voters = configured.ensemble();
    // With a record of the former voters, a leader waits for a quorum of them, or for all of its own. ZooKeeper and earlier releases
    // keep no record, so any majority can elect it.
    let (former, electors) = match Credentials::new(0, credentials).roster().former_voters(voters) {
        Some(recorded) => (recorded, voters.voters().len()),
        None => {
            let published = Configuration::parse(&String::from_utf8_lossy(config_node));
            (Vec::from_iter(published.map(|it| Ensemble::clone(it.ensemble()))), voters.voters().len() / 2 + 1)
        }
    };
    let has_disjoint_quorum = |former: &&Ensemble| {
        let electing: Vec<ServerId> = voters.voters().filter(|id| former.is_voter(*id)).take(electors).collect();
        former.voters().any(|id| !voters.is_voter(id)) && former.is_quorum(|id| !electing.contains(&id))
    };
    let list = |it: &Ensemble| Vec::from_iter(it.voters().map(|id| id.to_string())).join(", ");
    former.iter().find(has_disjoint_quorum).map_or(Ok(()), |former| {
        Err(format!(
            "the data was written with the voters {}, but the configuration has {}, so acknowledged writes may be lost",
            list(former),
            list(voters)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let (node, record) =
                (Configuration::without_addresses(&ensemble(former)).to_string(), format!("1.0 1 voters:1:{former}"));
            let passes = |record| check_voters(&Membership::of(&ensemble(configured)), record, node.as_bytes()).is_ok();
            assert_eq!([Some(&*record), None].map(passes), expected, "{former} to {configured}");
        }
        assert_eq!(check_voters(&Membership::of(&ensemble("1")), None, b""), Ok(()));
    }
}
