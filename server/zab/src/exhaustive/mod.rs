//! Model checking of small ensembles: every order of messages, disk writes, crashes and broken links.
//!
//! The models provide a network, disks and faults. The members run the state machines of the production code
//! (whole peers in `broadcast`, the election alone in `election`). The scopes are small: two or three
//! servers, a few proposals, and one fault of each kind. Nearly every mistake that such a protocol can have
//! shows up in a scope of this size, and the search leaves nothing to chance. `tests` has the large ensembles
//! and the long runs, driven by a seed.
//!
//! The larger scopes are ignored tests. Each check prints its scope and the number of states:
//!
//! ```text
//! cargo test --workspace --profile release-test --lib larger_scope -- --ignored --nocapture --test-threads 1
//! ```
//!
//! States are identified by 64-bit hashes. Among many millions of states, a few may collide. The hash
//! function is the same in every run.
//!
//! **Invariants**: a check that passes has visited all states of its scope, unless the test's name states a bound. It
//! has also reached the states that prove that the scope is not trivial.
//!
//! **Not here**: time, except for the timeouts of a leadership transfer.

#![expect(clippy::disallowed_methods, reason = "the running time is printed")]

mod broadcast;

use stateright::{Checker, Expectation, Model};
use std::any::Any;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Instant;

#[derive(Clone, Copy, Debug)]
pub(super) enum Search {
    /// Visits all states, and finds short counterexamples.
    BreadthFirst,
    /// Visits all states, and needs less memory.
    DepthFirst,
    /// Searches depth first, and stops after this many transitions. It uses one thread, so every run visits the same
    /// states. It need not reach the `sometimes` properties in `may_miss`.
    Bounded { transitions: usize, may_miss: &'static [&'static str] },
}

pub(super) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    text.unwrap_or("an assertion failed").to_owned()
}

/// Explores a model. Each `sometimes` property must be reached, except those in `never`, which
/// must not be. If an `always` property is violated, prints the steps that lead there and the text of `why`.
pub(super) fn check<M>(search: Search, scope: &str, model: M, never: &[&str], why: impl Fn(&M::State) -> String)
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    let start = Instant::now();
    let builder = model.checker().threads(2);
    match search {
        Search::BreadthFirst => judge(builder.spawn_bfs().join(), search, scope, start, never, why),
        Search::DepthFirst => judge(builder.spawn_dfs().join(), search, scope, start, never, why),
        Search::Bounded { transitions, .. } => {
            let checker = builder.threads(1).target_state_count(transitions).spawn_dfs().join();
            judge(checker, search, scope, start, never, why);
        }
    }
}

fn judge<M>(
    checker: impl Checker<M>,
    search: Search,
    scope: &str,
    start: Instant,
    never: &[&str],
    why: impl Fn(&M::State) -> String,
) where
    M: Model,
    M::State: Clone + Debug + Hash + PartialEq,
    M::Action: Clone + Debug + PartialEq,
{
    let unique = checker.unique_state_count();
    let steps = checker.state_count();
    let depth = checker.max_depth();
    println!("{scope}: {unique} states, {steps} steps between them, depth {depth}, in {:.1?}", start.elapsed());
    assert!(checker.is_done(), "{scope}: the search has not ended");

    let may_miss = if let Search::Bounded { may_miss, .. } = search { may_miss } else { &[] };
    let mut wrong = Vec::new();
    for property in checker.model().properties() {
        let name = property.name;
        match (property.expectation, checker.discovery(name)) {
            (Expectation::Always, Some(path)) => {
                let why = why(path.last_state());
                for step in path.into_actions() {
                    println!("    {step:?}");
                }
                wrong.push(format!("violated: {name}: {why}"));
            }
            (Expectation::Sometimes, None) if may_miss.contains(&name) => println!("    not within the bound: {name}"),
            (Expectation::Sometimes, None) if !never.contains(&name) => wrong.push(format!("never reached: {name}")),
            (Expectation::Sometimes, Some(_)) if never.contains(&name) => wrong.push(format!("unexpected: {name}")),
            _ => {}
        }
    }

    assert!(wrong.is_empty(), "{scope}: {wrong:#?}");
}
