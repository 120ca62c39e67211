//! Lists that are made in steps. Here a step has two children.

use super::*;

/// `/p` has the children `a` to `e`, and the last zxid is 6.
fn five_children() -> Rig {
    let mut rig = Rig::with_nodes(&["/p", "/p/a", "/p/b", "/p/c", "/p/d", "/p/e"]);
    rig.worker.set_slice_limits(SliceLimits { children: 2, ..SliceLimits::PRODUCTION });
    rig
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_long_list_shows_one_state_and_later_events_and_replies_follow_it() {
    let mut rig = five_children();
    let a = rig.connect();
    let b = rig.connect();
    rig.request(a, 1, children("/p"));
    rig.request(a, 2, get("/p/new"));
    rig.list_some();
    for write in [delete("/p/e"), delete("/p/a"), create("/p/new")].into_iter() {
        rig.elsewhere(write);
    }
    rig.request(b, 1, get("/p/new"));
    assert_eq!(rig.received(b), ["1: ok new v0 @9"]);
    assert_eq!(rig.received(a), NOTHING);
    rig.settle();
    assert_eq!(rig.received(a), ["1: ok [a b c d e] @6", "NodeChildrenChanged /p @7", "2: ok new v0 @9"]);
    assert_eq!(rig.worker.interest(), Interest::None);
}

#[test]
fn a_long_list_has_the_same_bytes_as_a_short_one() {
    let read = PathWatch { path: "/p", watch: false };
    for request in [Request::GetChildren(read), Request::GetChildren2(read)] {
        let [in_steps, at_once] = [2, 5].map(|step| {
            let mut rig = five_children();
            rig.worker.set_slice_limits(SliceLimits { children: step, ..SliceLimits::PRODUCTION });
            let a = rig.connect();
            rig.request(a, 1, get("/p"));
            rig.request(a, 2, request);
            assert_eq!(rig.worker.has_long_work(), step == 2);
            rig.settle();
            rig.bytes(a)
        });
        assert_eq!(in_steps, at_once);
    }
}

#[test]
fn connections_take_turns_and_each_list_begins_when_it_is_its_turn() {
    let mut rig = five_children();
    let a = rig.connect();
    let b = rig.connect();
    for (slot, xid) in [(a, 1), (a, 2), (b, 1)].into_iter() {
        rig.request(slot, xid, children("/p"));
    }
    for _ in 0..3 {
        rig.list_some();
    }
    assert_eq!(rig.received(a), ["1: ok [a b c d e] @6"]);
    rig.elsewhere(delete("/p/a"));
    rig.list_some();
    for path in ["/p/b", "/p/c", "/p/d", "/p/e", "/p"].into_iter() {
        rig.elsewhere(delete(path));
    }
    rig.settle();
    assert_eq!(rig.received(b), ["1: ok [b c d e] @7", "NodeChildrenChanged /p @8"]);
    assert_eq!(rig.received(a), ["NodeChildrenChanged /p @7", "2: NoNode @12"]);
}

#[test]
fn a_connection_that_ends_gets_no_list_and_neither_does_the_next_in_its_slot() {
    let mut rig = five_children();
    let slots = [(); 4].map(|()| rig.connect());
    for slot in slots.into_iter() {
        rig.request(slot, 1, children("/p"));
    }
    rig.list_some();
    for slot in &slots[..2] {
        rig.close(*slot);
    }
    let next = [rig.connect(), rig.connect()];
    rig.list_some();
    for slot in &slots[2..] {
        rig.worker.hang_up(*slot);
    }
    rig.settle();
    for slot in next.iter().chain(&slots[2..]) {
        assert_eq!(rig.received(*slot), NOTHING);
    }
    assert_eq!(rig.worker.outstanding(), 0);
}

#[test]
fn events_behind_a_list_count_as_unread() {
    let mut rig = five_children();
    rig.worker.options.bounds.events = 100;
    let a = rig.connect();
    rig.request(a, 1, Request::AddWatch("/p", corral_proto::request::AddWatchMode::Persistent));
    rig.request(a, 2, children("/p"));
    rig.list_some();
    for _ in 0..3 {
        assert!(!rig.is_closing(a));
        rig.bytes(a);
        rig.elsewhere(set("/p"));
        rig.hand_over();
    }
    assert!(rig.is_closing(a));
}

#[test]
fn a_list_above_the_largest_frame_is_refused_and_changes_no_watch() {
    let mut rig = five_children();
    rig.worker.long_lists.frame_max = 40;
    let a = rig.connect();
    let b = rig.connect();
    rig.hand_over();
    rig.worker.watches.add(WatchKind::Child, "/p", b);
    for slot in [a, b].into_iter() {
        rig.request(slot, 1, children("/p"));
    }
    rig.settle();
    for (slot, has_watch) in [(a, false), (b, true)] {
        assert_eq!(rig.received(slot), ["1: MarshallingError @6"]);
        assert_eq!(rig.worker.watches.has(slot, "/p", corral_proto::request::WatcherType::Children), has_watch);
    }
}

/// Regression: the event of the watch that the list had set for itself was sent behind the refusal.
#[test]
fn a_refused_list_sends_no_event() {
    let mut rig = five_children();
    rig.worker.long_lists.frame_max = 40;
    let a = rig.connect();
    rig.request(a, 1, children("/p"));
    rig.worker.run_long_work_slice(&rig.tree, Duration::ZERO);
    assert!(rig.worker.has_long_work());
    rig.elsewhere(create("/p/f"));
    rig.hand_over();
    rig.settle();
    assert_eq!(rig.received(a), ["1: MarshallingError @6"]);
}

/// Regression: a list of more than 64 MiB was refused, so nobody could delete the node.
#[test]
fn few_children_with_very_long_names_are_listed_in_steps() {
    let mut rig = Rig::with_nodes(&["/p"]);
    for number in 10..75 {
        rig.elsewhere(create(&format!("/p/{number}{}", "n".repeat(1 << 20))));
    }
    let a = rig.connect();
    rig.request(a, 1, children("/p"));
    assert!(rig.worker.has_long_work());
    rig.settle();
    assert_eq!(rig.bytes(a).len(), 4 + ReplyHeader::LEN + 4 + 65 * (4 + 2 + (1 << 20)));
}

/// Regression: behind unsent output, a finished list was copied under the tree's lock.
#[test]
fn a_list_follows_the_output_that_is_still_unsent() {
    let mut rig = five_children();
    let a = rig.connect();
    rig.request(a, 1, get("/p/a"));
    rig.request(a, 2, children("/p"));
    rig.list_some();
    let mut bytes = rig.some_bytes(a, 7);
    rig.settle();
    bytes.extend(rig.bytes(a));
    assert_eq!(rig.read(a, &bytes), ["1: ok new v0 @6", "2: ok [a b c d e] @6"]);
}
