//! Readers that yield the tree's lock, and multiRead and getEphemerals requests that are executed in slices.

use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

fn rig_with(paths: &[&str], limits: SliceLimits) -> Rig {
    let mut rig = Rig::with_nodes(paths);
    rig.worker.set_slice_limits(limits);
    rig
}

/// Runs slices until the long work is done, with `writes` between them. Returns the number of slices.
fn run_slices(rig: &mut Rig, mut writes: impl FnMut(&mut Rig)) -> usize {
    for slices in 1..10_000 {
        rig.list_some();
        if !rig.worker.has_long_work() {
            return slices;
        }
        writes(rig);
    }
    panic!("the read starves");
}

#[test]
fn a_pipeline_of_reads_yields_only_to_a_waiting_write_and_only_after_a_quantum() {
    let mut rig = rig_with(&["/a"], SliceLimits::PRODUCTION);
    let a = rig.connect();
    assert!((0..200).all(|xid| rig.request(a, xid, get("/a"))));
    rig.port.is_contended = true;
    let mut reads_until_yield = || (1..200).find(|xid| !rig.request(a, *xid, get("/a"))).expect("it yields");
    reads_until_yield();
    assert!((10..50).contains(&reads_until_yield()));
    assert!(rig.worker.wants_more(a));
}

#[test]
fn queued_reads_yield_in_turn_and_see_events_before_newer_state() {
    let mut rig = rig_with(&["/a"], SliceLimits::MIN);
    let a = rig.connect();
    let b = rig.connect();
    for slot in [a, b] {
        rig.request(slot, 1, set("/missing"));
        rig.request(slot, 2, watch("/a"));
        rig.request(slot, 3, get("/a"));
    }
    rig.port.is_contended = true;
    while rig.apply() {}
    rig.hand_over();
    assert_eq!(rig.received(a), ["1: NoNode @2", "2: ok new v0 @3"]);
    rig.elsewhere(set("/a"));
    rig.hand_over();
    assert_eq!(rig.received(b), ["1: NoNode @3", "2: ok set v1 @4"]);
    rig.settle();
    assert_eq!(rig.received(a), ["NodeDataChanged /a @4", "3: ok set v1 @4"]);
    assert_eq!(rig.received(b), ["3: ok set v1 @4"]);
}

#[test]
fn a_sliced_multi_read_follows_the_events_of_its_state_and_precedes_later_requests() {
    let mut rig = rig_with(&["/a", "/b"], SliceLimits::MIN);
    let a = rig.connect();
    rig.request(a, 0, watch("/a"));
    rig.multi_read(a, 1, &[ReadOp::GetData("/a"), ReadOp::GetData("/b")]);
    rig.request(a, 2, delete("/b"));
    rig.list_some();
    for write in [set("/a"), set("/b")].into_iter() {
        rig.elsewhere(write);
    }
    rig.settle();
    assert_eq!(rig.received(a), ["0: ok new v0 @2", "NodeDataChanged /a @3", "1: ok set v1 set v1 @4", "2: ok @5"]);
    assert_eq!(rig.worker.interest(), Interest::None);
}

#[test]
fn a_sliced_multi_read_equals_an_unsliced_one_at_its_last_slice_whatever_is_written() {
    const STATS: &str = "/zookeeper/quota/p/zookeeper_stats";
    const QUOTA: [&str; 3] = ["/zookeeper/quota/p", "/zookeeper/quota/p/zookeeper_limits", STATS];
    const PATHS: [&str; 9] = ["/p", "/p/a", "/p/b", "/p/c", "/q", "/q/a", "/", "", STATS];
    for seed in 0..300 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut rig = rig_with(&[&PATHS[..5], &QUOTA[..]].concat(), SliceLimits::MIN);
        let a = rig.connect();
        let op = |_| {
            let path = PATHS[random.random_range(0..PATHS.len())];
            if random.random() { ReadOp::GetData(path) } else { ReadOp::GetChildren(path) }
        };
        let ops: Vec<ReadOp<'_>> = (0..12).map(op).collect();
        rig.multi_read(a, 1, &ops);
        let slices = run_slices(&mut rig, |rig| {
            for _ in 0..random.random_range(0..=seed % 5) {
                let path = PATHS[random.random_range(0..6)];
                let acl = if random.random() { AclList::OPEN } else { AclList::READ_ONLY };
                rig.elsewhere(match random.random_range(0..10) {
                    0..3 => create(path),
                    3..6 => delete(path),
                    6..9 => set(path),
                    _ => Request::SetAcl(SetAclRequest { path, acl, version: -1 }),
                });
            }
        });
        let sliced = rig.bytes(a);
        rig.worker.set_slice_limits(SliceLimits::PRODUCTION);
        rig.multi_read(a, 1, &ops);
        assert!(slices > 1, "seed {seed}");
        assert!(sliced == rig.bytes(a), "seed {seed}");
    }
}

#[test]
fn a_sliced_multi_read_completes_although_every_slice_is_invalidated() {
    let mut rig = rig_with(&["/p"], SliceLimits { bytes: 256, ..SliceLimits::MIN });
    for number in 0..100 {
        rig.elsewhere(create(&format!("/p/{number}")));
    }
    let a = rig.connect();
    rig.multi_read(a, 1, &[ReadOp::GetChildren("/p"), ReadOp::GetData("/p")]);
    let slices = run_slices(&mut rig, |rig| {
        rig.elsewhere(create("/p/x"));
        rig.elsewhere(delete("/p/x"));
    });
    assert!((2..30).contains(&slices), "{slices}");
    assert!(rig.received(a)[0].starts_with("1: ok [0 1 2 "));
}

#[test]
fn sliced_ephemerals_are_those_of_the_last_slice() {
    let mut rig = rig_with(&[], SliceLimits::MIN);
    let a = rig.connect();
    let own = SessionId(rig.sessions);
    let create_ephemeral = |rig: &mut Rig, session, path: &str| {
        let request = Request::Create(CreateRequest { path, data: None, acl: AclList::OPEN, flags: 1 });
        rig.carry_out(session, &Identities::NOBODY, Xid(1), request.op(), &request.to_vec());
    };
    for path in ["/e1", "/e2", "/e3", "/e4", "/other"].into_iter() {
        create_ephemeral(&mut rig, own, path);
    }
    rig.request(a, 1, Request::GetEphemerals(Some("/e")));
    for _ in 0..2 {
        rig.list_some();
    }
    for write in [delete("/e4"), delete("/e2"), delete("/e1")].into_iter() {
        rig.elsewhere(write);
    }
    create_ephemeral(&mut rig, own, "/e5");
    create_ephemeral(&mut rig, SOMEBODY, "/e1");
    rig.settle();
    assert_eq!(rig.received(a), ["1: ok [/e3 /e5] @10"]);
}

#[test]
fn a_connection_that_ends_gets_no_reply_to_its_long_read() {
    let mut rig = rig_with(&["/a"], SliceLimits::MIN);
    let [closed, closing, open] = [(); 3].map(|()| rig.connect());
    for slot in [closed, closing, open].into_iter() {
        rig.multi_read(slot, 1, &[ReadOp::GetData("/a"); 2]);
    }
    rig.list_some();
    rig.close(closed);
    rig.worker.hang_up(closing);
    let next = rig.connect();
    rig.settle();
    assert!(rig.bytes(next).is_empty());
    assert!(rig.bytes(closing).is_empty());
    assert_eq!(rig.received(open), ["1: ok new v0 new v0 @1"]);
    assert_eq!(rig.worker.outstanding(), 0);
}

#[test]
fn a_sliced_set_watches_reports_each_change_once_whether_it_comes_before_or_after_the_slice() {
    let paths = ["/early", "/late", "/idle"];
    let mut rig = rig_with(&paths, SliceLimits::MIN);
    let a = rig.connect();
    rig.clients.get_mut(&a).unwrap().unaccounted = true;
    rig.set_watches(a, -8, Zxid(3), Watched { data: &paths, ..Watched::default() });
    rig.request(a, 1, get("/late"));

    rig.list_some();
    assert_eq!(rig.worker.watches().len(), 1, "a slice restores one path");
    assert_eq!(rig.worker.interest(), Interest::Watched);
    rig.elsewhere(set("/early"));
    rig.elsewhere(set("/late"));
    rig.settle();

    let expected = ["NodeDataChanged /early @4", "NodeDataChanged /late @-1", "-8: ok @5", "1: ok set v1 @5"];
    assert_eq!(rig.received(a), expected);
    assert_eq!(rig.worker.watches().len(), 1);
}

/// Regression: a client's further requests waited behind the slices of its first, and were refused as late.
#[test]
fn a_set_watches_that_has_waited_is_not_throttled() {
    let mut rig = Rig::throttled(1000, AccessOptions::default(), Some(Duration::from_millis(100)));
    rig.worker.set_slice_limits(SliceLimits::MIN);
    let a = rig.connect();
    rig.clients.get_mut(&a).unwrap().unaccounted = true;
    for paths in [["/a", "/b"], ["/c", "/d"]] {
        rig.set_watches(a, -8, Zxid(0), Watched { exist: &paths, ..Watched::default() });
    }

    rig.now += Duration::from_secs(1);
    rig.settle();
    assert_eq!(rig.worker.watches().len(), 4);
}
