//! Counts the cost of one decision: its messages, and the message delays and flushes on the critical path to the
//! client's reply.
//!
//! In this simulation a message takes one second, a flush takes one millisecond, and no heartbeats are sent. The
//! latency therefore encodes both counts: 2,001 ms means two delays and one flush. If several paths complete at the
//! same time, the one with the most delays counts.
//!
//! **Not here**: real times (`real`).

use crate::scenario::{Subject, x};
use crate::simulation::{Event, Settings, Simulation};
use serde::Serialize;

/// What one decision costs in a cluster without faults, with a leader that is already elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Cost {
    /// Messages between members until the client has its answer.
    pub messages: usize,
    /// Messages until all members know the decision.
    pub messages_until_all_know: usize,
    /// Network delays one after the other until the answer, without those of the client.
    pub delays: u64,
    /// Flushes one after the other until the answer.
    pub flushes: u64,
}

const DELAY: u64 = 1000;
const TICK: u64 = 100 * DELAY;

pub fn count<P: Subject>(members: u8) -> Cost {
    let settings = Settings { members, delay: DELAY, flush: 1, tick: TICK, ..Settings::default() };
    let mut run = Simulation::<P>::new(settings);
    let is_elected = run.run_until(1000 * TICK, |run| !run.leaders().is_empty());
    assert!(is_elected, "a leader is elected");
    let leader = run.leaders()[0];
    // All have heard of the leader, and the next tick is far away.
    run.run_for(10 * TICK + TICK / 2 - run.now() % TICK);

    let requested = run.now();
    run.request(leader, x(1));
    let is_committed = run.run_until(TICK / 4, |run| run.history.answer_for(x(1)).is_some());
    assert!(is_committed, "the write is committed");
    let answered = run.now();

    let is_learned = run.run_until(TICK / 4, |run| run.history.knowing(x(1)) == usize::from(members));
    assert!(is_learned, "all members learn of it");

    let until = |end: u64| {
        let is_counted =
            |event: &&Event| matches!(event, Event::Message { sent, .. } if (requested..end).contains(sent));
        run.events.iter().filter(is_counted).count()
    };
    Cost {
        messages: until(answered),
        messages_until_all_know: until(run.now()),
        delays: (answered - requested) / DELAY,
        flushes: (answered - requested) % DELAY,
    }
}
