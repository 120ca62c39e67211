//! A worker with a memory limit of 1 MiB, which leaves about 160 kB for each account.

use super::*;
use crate::clients::worker::eviction::STALL;
use corral_proto::request::AddWatchMode;

fn limited() -> Rig {
    with_budget().0
}

/// `/large` has a value that is served only with the exemption.
fn with_budget() -> (Rig, Arc<MemoryBudget>) {
    let mut rig = Rig::new();
    let budget = Arc::new(MemoryBudget::default());
    budget.set_limit(1 << 20);
    rig.worker.share_memory(budget.clone(), 1);
    rig.elsewhere(create("/small"));
    rig.elsewhere(Request::Create(CreateRequest {
        path: "/large",
        data: Some(&[b'x'; 100_000]),
        acl: AclList::OPEN,
        flags: 0,
    }));
    (rig, budget)
}

fn outlast_a_stall(rig: &mut Rig) {
    for _ in 0..2 {
        rig.now += STALL;
        rig.settle();
    }
}

#[test]
fn large_replies_take_turns_and_small_requests_pass_them() {
    let mut rig = limited();
    let [a, b, c, other] = [(); 4].map(|()| rig.connect());
    for (slot, xid) in [(a, 1), (a, 2), (b, 1), (c, 1)] {
        rig.request(slot, xid, get("/large"));
    }
    rig.request(other, 1, get("/small"));
    rig.request(other, 2, Request::Ping);
    rig.request(other, 3, set("/small"));
    rig.settle();
    assert_eq!(rig.received(other), ["1: ok new v0 @2", "-2: ok @2", "3: ok v1 @3"]);

    // A client that pipelines does not keep the exemption.
    for next in [a, b, c, a] {
        let has_output = [a, b, c].map(|slot| rig.worker.has_output(slot));
        assert_eq!(has_output, [a, b, c].map(|slot| slot == next));
        assert_eq!(rig.received(next).len(), 1);
        rig.settle();
    }
}

#[test]
fn a_client_that_does_not_read_is_closed_only_when_another_waits() {
    let mut rig = limited();
    let [slow, other] = [(); 2].map(|()| rig.connect());
    rig.request(slow, 1, get("/large"));
    rig.settle();
    outlast_a_stall(&mut rig);
    assert!(!rig.is_closing(slow));

    rig.request(other, 1, get("/large"));
    outlast_a_stall(&mut rig);
    assert!(rig.worker.is_evicted(slow));
    assert_eq!(rig.received(other).len(), 1);
    assert_eq!(rig.zxid, 2, "its session lives on");
    assert_eq!(rig.worker.counters().refusals.count(Refusal::MemoryShortage), 1);
}

/// Regression: a reader waited for seconds behind each of a thousand clients that never read.
#[test]
fn after_each_stall_the_other_end_of_the_queue_is_served() {
    let mut rig = limited();
    let slots = [(); 5].map(|()| rig.connect());
    for slot in slots {
        rig.request(slot, 1, get("/large"));
    }
    rig.settle();
    outlast_a_stall(&mut rig);
    assert_eq!(slots.map(|slot| rig.worker.has_output(slot)), [false, false, false, false, true]);

    // Clients that stall and come back must not starve the oldest.
    outlast_a_stall(&mut rig);
    assert_eq!(rig.received(slots[1]).len(), 1);
}

#[test]
fn requests_are_read_only_while_there_is_memory_and_stalled_senders_give_it_back() {
    let mut rig = limited();
    let slots = [(); 12].map(|()| rig.connect());
    for slot in slots {
        rig.worker.receives(slot, 15_000);
    }
    let (read, waiting): (Vec<u32>, Vec<u32>) = slots.iter().partition(|slot| rig.worker.wants_more(**slot));
    assert_eq!((read.len(), waiting.len()), (8, 4));

    outlast_a_stall(&mut rig);
    assert!(rig.worker.is_evicted(read[0]));
    assert!(waiting[1..].iter().all(|slot| rig.worker.wants_more(*slot)));
}

#[test]
fn a_leak_of_watches_is_refused_and_others_still_get_theirs() {
    let mut rig = limited();
    let [leaker, other] = [(); 2].map(|()| rig.connect());
    let is_refused = |number: &i32| {
        rig.request(leaker, *number, exists(&format!("/missing-{number}")));
        rig.settle();
        rig.received(leaker)[0].contains("QuotaExceeded")
    };
    let granted = (0..10_000).find(is_refused).unwrap();
    assert!((1000..1400).contains(&granted), "{granted}");

    rig.request(leaker, 1, get("/small"));
    rig.request(other, 1, watch("/small"));
    for slot in [leaker, other] {
        assert_eq!(rig.received(slot), ["1: ok new v0 @2"]);
    }
}

/// Regression: the account shrank as the tree grew, and the client was closed on each attempt to restore its watches.
#[test]
fn watches_stay_when_the_tree_fills_up() {
    let (mut rig, budget) = with_budget();
    let a = rig.connect();
    for number in 0..1000 {
        rig.request(a, number, exists(&format!("/missing-{number}")));
        rig.received(a);
    }

    budget.set_tree(budget.shares().tree_capacity());
    rig.settle();
    rig.request(a, 1, watch("/small"));
    assert_eq!((rig.received(a), rig.is_closing(a)), (vec!["1: QuotaExceeded @2".to_owned()], false));
}

#[test]
fn unread_events_close_the_clients_that_have_the_most() {
    let mut rig = limited();
    let path = format!("/{}", "long".repeat(500));
    rig.elsewhere(create(&path));
    let [slow, prompt] = [(); 2].map(|()| rig.connect());
    for slot in [slow, prompt] {
        rig.request(slot, 1, Request::AddWatch(&path, AddWatchMode::Persistent));
    }
    for count in 0..400 {
        rig.elsewhere(set(&path));
        rig.hand_over();
        rig.bytes(prompt);
        assert!(count > 200 || !rig.is_closing(slow), "a burst may take the memory that is free");
    }
    assert_eq!([slow, prompt].map(|slot| rig.is_closing(slot)), [true, false]);
}

/// Regressions: a list that waited kept the worker from making any other, and the watch of its abandoned attempt fired
/// before the reply.
#[test]
fn a_list_that_waits_begins_again_and_short_lists_pass_it() {
    let mut rig = limited();
    rig.worker.set_slice_limits(SliceLimits { children: 2, ..SliceLimits::PRODUCTION });
    for (parent, length) in [("/large", 10_000), ("/small", 1)] {
        for letter in ["a", "b", "c", "d", "e"] {
            rig.elsewhere(create(&format!("{parent}/{}", letter.repeat(length))));
        }
    }
    let [a, b, c] = [(); 3].map(|()| rig.connect());
    for (slot, path) in [(a, "/large"), (b, "/large"), (c, "/small")] {
        rig.request(slot, 1, children(path));
    }
    rig.settle();
    assert_eq!(rig.received(c), ["1: ok [a b c d e] @12"]);

    rig.elsewhere(create("/large/f"));
    rig.settle();
    assert!(rig.received(b).is_empty(), "the client has no watch before its reply");
    assert_eq!(rig.received(a)[1], "NodeChildrenChanged /large @13");
    rig.settle();
    assert!(matches!(&rig.received(b)[..], [list] if list.ends_with("eee f] @13")));
}
