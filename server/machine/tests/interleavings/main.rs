//! The steps of several cores in every order. A step is an access to a lock, a queue or an atomic that cores share.
//!
//! The model checker `loom` runs a small scenario again and again, each time in another order, and lets atomics return
//! the old values that weak memory allows. Scenarios with a whole server are limited to orders with few preemptions,
//! because most bugs need only one or two. `CORRAL_PREEMPTIONS=1` allows one more, as in `.ci/run`.
//!
//! The server's own files are under test: `src/event_loop` and `net/src/wake_up.rs` are compiled into this test,
//! with the primitives from [`sync`]. A feature or a `cfg` would need a second build of the whole server instead.
//!
//! **Not here**: the logic of a turn (the simulator), real threads and sockets (`realtime.rs`).

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "each case runs in a process of its own")]

#[path = "../../src/event_loop/mod.rs"]
#[expect(dead_code, unreachable_pub, unused_imports, reason = "only the server uses all of it")]
mod event_loop;
#[path = "../../../../net/src/wake_up.rs"]
#[expect(unreachable_pub, unused_imports, reason = "only the server uses all of it")]
mod wake_up;

mod client;
mod relay;
mod server;
mod sync;

use client::Operation::{Get, GetAll, Ping, Set, SetAll, Sync, Watch};
use corral_engine::mutation::Mutation::{self, *};
// `event_loop` uses these modules by their paths in the library.
use corral_machine::{
    budget, clients, coverage, memory, options, replica, requests, stages, status, streaming, tree_transfer,
};
use libtest_mimic::{Arguments, Failed, Trial};
use loom::sync::atomic::AtomicBool;
use loom::thread;
use server::Setup::{self, Backpressure, Contended, Hold, Usual};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use sync::{FENCES_ARE_MISSING, Poll, Token};
use wake_up::WakeUp;

/// A scenario, perhaps with a deliberate bug.
struct Case {
    name: &'static str,
    scenario: fn(),
    bug: fn(),
    /// What the checker must say about the bug.
    finds: Option<&'static str>,
}

const fn passes(name: &'static str, scenario: fn()) -> Case {
    Case { name, scenario, bug: || (), finds: None }
}

const fn finds(finds: &'static str, name: &'static str, scenario: fn(), bug: fn()) -> Case {
    Case { name, scenario, bug, finds: Some(finds) }
}

static CASES: [Case; 26] = [
    passes("a_thread_with_a_message_does_not_sleep", messages::<false>),
    passes("a_polling_thread_with_a_message_does_not_sleep", messages::<true>),
    passes("events_come_first_and_multis_are_whole", one_multi),
    passes("requests_of_several_cores_are_not_lost", many_requests),
    passes("requests_that_share_a_batch_keep_their_order", || explore_server(1, Usual, PIPELINE)),
    passes("requests_are_not_lost_when_the_replica_has_no_room", full_mailbox),
    passes("events_come_before_the_zxid_in_a_ping", ping),
    passes("a_piggybacked_watch_loses_no_event", piggybacked_watch),
    passes("no_relayed_wake_up_is_lost", || explore(Some(1), relay::two_rounds)),
    passes("no_reader_stays_at_the_gate", waiting_readers),
    passes("deliveries_are_not_lost_when_a_core_has_no_room", many_deliveries),
    passes("events_come_first_when_readers_yield", yielding_reads),
    passes("the_watch_filter_loses_no_event", filtered_watch),
    passes("a_multi_read_in_slices_is_atomic", || sliced_multi_read(1)),
    passes("a_hold_loses_no_request_and_no_event", hold),
    finds("R3: ", "changes_that_a_hold_drops", hold, || turn_on(HeldWatchesMissChanges)),
    finds("R3: ", "reads_before_the_news_of_a_hold", hold, || turn_on(CoresReadBeforeTheyAreTold)),
    finds("R4: ", "slices_that_ignore_changes", || sliced_multi_read(2), || turn_on(SlicedReadsIgnoreChanges)),
    finds("deadlock", "wake_ups_without_fences", messages::<false>, || FENCES_ARE_MISSING.set(true)),
    finds("R1: ", "reads_that_overtake_writes", many_requests, || turn_on(ReadsOvertakeWrites)),
    finds("R3: ", "reads_before_deliveries", one_multi, || turn_on(CoresReadBeforeTheyAreTold)),
    finds("R3: ", "deliveries_that_come_too_late", one_multi, || turn_on(TheTreeIsFreeBeforeCoresAreTold)),
    // The server cannot split a multi: one call applies it, and has the lock. So here the client splits it.
    finds("R4: ", "multis_in_two_parts", two_writes, || ()),
    finds("deadlock", "refused_requests_that_are_dropped", full_mailbox, || turn_on(RefusedRequestsAreDropped)),
    finds("deadlock", "requests_that_never_ask_for_room", full_mailbox, || turn_on(NobodyWaitsForCapacity)),
    finds("deadlock", "deliveries_that_never_ask_for_room", many_deliveries, || turn_on(NobodyWaitsForCapacity)),
];

fn turn_on(mutation: Mutation) {
    corral_engine::mutation::set(Some(mutation));
}

/// The argument with which this program starts itself for one case. The checker may abort the process when it has
/// found something.
const ALONE: &str = "--alone";

fn main() {
    let args: Vec<String> = std::env::args().collect();
    if let [_, alone, name] = &args[..]
        && alone == ALONE
    {
        let case = CASES.iter().find(|case| case.name == name).expect("the name of a case");
        (case.bug)();
        return (case.scenario)();
    }
    let trial = |case: &'static Case| match case.finds {
        Some(_) => Trial::test(format!("the_checker_finds_{}", case.name), || case.run()),
        None => Trial::test(case.name, || case.run()),
    };
    libtest_mimic::run(&Arguments::from_args(), CASES.iter().map(trial).collect()).exit();
}

impl Case {
    fn run(&self) -> Result<(), Failed> {
        let memory = Path::new("/dev/shm");
        let scratch =
            tempfile::tempdir_in(if memory.is_dir() { memory } else { Path::new(env!("CARGO_TARGET_TMPDIR")) })?;
        let mut alone = Command::new(std::env::current_exe()?);
        if self.finds.is_some() {
            // The search ends at the bug, so the larger scope costs little.
            alone.env("CORRAL_PREEMPTIONS", "1");
        }
        let output = alone.args([ALONE, self.name]).env("TMPDIR", scratch.path()).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        match self.finds {
            None if !output.status.success() => Err(format!("{}: {stderr}", output.status).into()),
            Some(finds) if output.status.success() || !stderr.contains(finds) => {
                Err(format!("expected `{finds}`, but got {}: {stderr}", output.status).into())
            }
            _ => Ok(()),
        }
    }
}

/// Runs a scenario in every order, or in every order with up to this many preemptions.
fn explore(preemptions: Option<usize>, scenario: impl Fn() + Copy + Send + std::marker::Sync + 'static) {
    let more = std::env::var("CORRAL_PREEMPTIONS").map_or(0, |more| more.parse().expect("a number"));
    let mut model = loom::model::Builder::new();
    model.preemption_bound = preemptions.map(|few| few + more);
    model.max_branches = 100_000;
    model.check(move || _ = thread::Builder::new().stack_size(server::STACK).spawn(scenario));
}

fn explore_server(preemptions: usize, setup: Setup, plan: server::Plan) {
    explore(Some(preemptions), move || server::serve(setup, plan));
}

/// A thread sends two messages to another one, which perhaps busy-polls before it sleeps.
fn messages<const POLLS: bool>() {
    explore(POLLS.then_some(2), || {
        let poll = Poll::default();
        let wake_up = Arc::new(WakeUp::new(&poll, Token).expect("it cannot fail"));
        let messages = Arc::new([AtomicBool::new(false), AtomicBool::new(false)]);
        let sender = wake_up.clone();
        let sent = messages.clone();
        thread::spawn(move || {
            for message in &*sent {
                message.store(true, Ordering::Relaxed);
                sender.wake();
            }
        });
        let mut received = 0;
        loop {
            if POLLS {
                wake_up.about_to_poll();
            } else {
                wake_up.about_to_sleep();
            }
            let sent = messages.iter().filter(|message| message.load(Ordering::Relaxed)).count();
            let may_sleep = !POLLS || wake_up.stop_polling();
            match sent {
                2 => return,
                _ if sent == received && may_sleep => poll.sleep(),
                _ => received = sent,
            }
            wake_up.awake();
        }
    });
}

/// A client of one core changes what a client of another core watches and reads.
fn one_multi() {
    explore_server(2, Usual, &[&[&[SetAll]], &[&[Watch("/left"), GetAll]]]);
}

/// The same without a multi.
fn two_writes() {
    explore_server(2, Usual, &[&[&[Set("/left")]], &[&[Set("/right")], &[GetAll]]]);
}

/// Reads that waited behind a write release the lock one by one, while another core changes the node that they watch.
fn yielding_reads() {
    explore_server(1, Contended, &[&[&[Set("/left")]], &[&[Set("/right"), Watch("/left"), Get("/left")]]]);
}

/// A core that the filter excludes from a change adds a watch for it, before or after the change is applied.
fn filtered_watch() {
    explore_server(1, Usual, &[&[&[Set("/left"), Set("/right")]], &[&[Watch("/right"), Watch("/left"), Get("/left")]]]);
}

/// A multi can be applied between the slices of a multiRead.
fn sliced_multi_read(preemptions: usize) {
    explore_server(preemptions, Contended, &[&[&[SetAll]], &[&[GetAll]]]);
}

/// The client of another core sends two writes and a read.
const PIPELINE: server::Plan = &[&[&[]], &[&[Set("/left"), Set("/right"), Get("/right")]]];

/// A core has more requests than its mailbox has capacity for.
fn full_mailbox() {
    explore_server(1, Backpressure, PIPELINE);
}

/// A ping is answered without the lock, while the watched node changes.
fn ping() {
    explore_server(2, Usual, &[&[&[Set("/left")]], &[&[Watch("/left"), Ping]]]);
}

/// A watch arrives in a delivery, while its node changes.
fn piggybacked_watch() {
    explore_server(1, Usual, &[&[&[Sync, Set("/left")]], &[&[Set("/right"), Watch("/left"), Set("/right")]]]);
}

/// A write is applied tentatively during a hold, while the client of another core watches its node, writes and reads.
fn hold() {
    explore_server(1, Hold, &[&[&[Set("/left")]], &[&[Watch("/left"), Set("/right"), Get("/left")]]]);
}

/// Two readers meet a writer that takes the lock twice.
fn waiting_readers() {
    explore(Some(2), || {
        let shared = Arc::new((event_loop::cores::reader_gate::ReaderGate::default(), sync::RwLock::new(0)));
        for shared in [shared.clone(), shared.clone()] {
            thread::spawn(move || assert_eq!(*shared.0.read(&shared.1) % 2, 0, "a reader sees half of a write"));
        }

        for _ in 0..2 {
            let mut value = shared.1.write();
            *value += 1;
            thread::yield_now();
            *value += 1;
        }
    });
}

/// Two cores send requests to the replica.
fn many_requests() {
    explore_server(0, Usual, &[&[&[]], &[&[Set("/left"), Get("/left")]], &[&[Set("/right")]]]);
}

/// The second write of `core-0` has to wait until the other core has taken its delivery. The `sync` can be answered
/// only late in a turn.
fn many_deliveries() {
    explore_server(2, Usual, &[&[&[Set("/left"), Set("/right"), Get("/right"), Sync]], &[&[Watch("/left")]]]);
}
