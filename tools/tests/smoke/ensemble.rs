//! Tests `corral-tool ensemble start`, `status`, `kill` and `stop` with the default settings.

use corral_testkit::local_ensemble::{Kind, LocalEnsemble, tool};
use corral_testkit::wait_until;

#[test]
fn an_ensemble_elects_a_new_leader_after_a_kill() {
    let ensemble = LocalEnsemble::new(Kind::Corral);
    let missing = tool(&["status"], &ensemble.dir).unwrap_err();
    assert!(missing.contains("there is no ensemble here; create one with"), "{missing}");
    let port = ensemble.address(1).port().to_string();
    let table = tool(&["start", "--port", &port], &ensemble.dir).unwrap();
    let leader = |table: &str| {
        let line = table.lines().find(|line| line.contains(" leader ")).unwrap_or_else(|| panic!("{table}"));
        line.split_whitespace().next().expect("a number").to_owned()
    };
    let first = leader(&table);
    assert_eq!(table.matches("follower").count(), 2, "{table}");
    let table = tool(&["kill", &first], &ensemble.dir).unwrap();
    assert_eq!(table.matches(" down ").count(), 1, "{table}");
    // If the old leader came back before the others have elected, it might lead again.
    wait_until("two of three members elect a leader", || !ensemble.with_mode("leader").is_empty());
    let table = tool(&["start"], &ensemble.dir).unwrap();
    assert!(leader(&table) != first, "{table}");
    assert!(!table.contains("down"), "{table}");
    let refused = tool(&["stop", "7"], &ensemble.dir).unwrap_err();
    assert_eq!(refused, "corral-tool: there is no member 7; the ensemble has 1, 2, 3\n");
    let table = tool(&["stop"], &ensemble.dir).unwrap();
    assert_eq!(table.matches(" down ").count(), 3, "{table}");
}
