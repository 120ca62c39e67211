//! Writes to a tree that has reached its capacity.

use super::*;

#[test]
fn a_full_tree_takes_what_does_not_grow_it_as_a_whole() {
    let mut rig = Rig::new();
    for path in ["/a", "/b", "/c"] {
        rig.request(create(path, 0));
    }
    rig.apply();
    rig.sequencer.set_capacity(rig.tree.memory());

    assert_eq!(rig.request(create("/d", 0)), "QuotaExceeded");
    assert_eq!(rig.request(create("/a", 0)), "NodeExists");
    let [delete_a, create_d, create_e] = [delete("/a", -1), create("/d", 0), create("/e", 0)].map(part);
    assert_eq!(rig.multi(&[delete_a, create_d, create_e]), "[Ok, Ok, QuotaExceeded]");
    assert!(rig.multi(&[create_d, delete_a]).ends_with("delete /a]"));

    // A deletion helps before it is applied.
    assert_eq!(rig.request(delete("/b", -1)), "delete /b");
    assert!(rig.request(create("/e", 0)).starts_with("create /e"));
    assert_eq!(rig.request(create("/f", 0)), "QuotaExceeded");
}

#[test]
fn a_session_gets_its_part_of_the_reserve_again_when_it_releases_a_lock() {
    let mut rig = Rig::new();
    rig.sequencer.set_capacity(0);
    let is_refused = |number: &u32| rig.request(create(&format!("/lock-{number:02}"), 1)) == "QuotaExceeded";
    assert_eq!((0..99).find(is_refused), Some(11));

    assert!(rig.by(SessionId(0x777), create("/another", 1)).ends_with("ephemeral"));
    rig.request(delete("/lock-01", -1));
    assert!(rig.request(create("/lock-99", 1)).ends_with("ephemeral"));
}

/// Regression: each new session got its part of the reserve, although the containers of the last one had stayed.
#[test]
fn the_parents_of_locks_get_half_of_the_reserve_however_many_sessions_create_them() {
    let mut rig = Rig::new();
    rig.sequencer.set_capacity(0);
    let before = rig.tree.memory();
    let is_refused = |number: &i64| {
        let path = format!("/{number:01000}");
        let empty = CreateRequest { data: None, ..creation(&path, AclList::OPEN, 0) };
        let answer = rig.by(SessionId(0x1000 + number), Request::Create(empty));
        rig.apply();
        answer == "QuotaExceeded"
    };
    assert!((0..1000).find(is_refused).is_some());
    assert!((250 << 10..=257 << 10).contains(&(rig.tree.memory() - before)));
    assert!(rig.request(create("/lock", 1)).ends_with("ephemeral"));
}
