//! Tests `corral-tool ensemble add`, `remove` and `replace` with ZooKeeper servers.
//!
//! **Not here**: what the other tools do with a history that has reconfigurations ([`crate::reconfigured`]).

use corral_testkit::local_ensemble::Kind;
use corral_testkit::member_changes;

#[test]
fn an_ensemble_grows_and_shrinks_while_a_client_writes() {
    member_changes::an_ensemble_grows_and_shrinks_while_a_client_writes(Kind::Apache);
}

#[test]
fn no_change_loses_the_quorum() {
    member_changes::no_change_loses_the_quorum(Kind::Apache);
}

#[test]
fn members_on_other_hosts_are_replaced() {
    member_changes::members_on_other_hosts_are_replaced(Kind::Apache);
}
