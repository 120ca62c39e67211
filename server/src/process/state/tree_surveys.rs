//! The `usage` thread, which measures the tree when an operator looks, and once more to learn its growth.
//!
//! **Invariants**: it holds the tree's lock for a few nodes at a time, and uses at most a fifth of a CPU after these
//! two walks. A walk during which the member has stopped serving is discarded, because the tree may have been replaced.
//!
//! **Not here**: the rankings ([`crate::admin::usage`]).

use super::ServerState;
use crate::admin::usage::{Baseline, GROWTH_WINDOW, Survey, TreeUsage};
use crate::os::spawn;
use corral_engine::tree::usage::UsageWalk;
use corral_engine::yielding::Yielder;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// The steps of the walk for which the lock is held once. A node takes two.
const STEPS: usize = 128;
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The pause after a walk is this many times as long as the walk.
const PAUSE_FACTOR: u32 = 4;
/// A request that starts a walk waits this long for it, which suffices for most trees.
const WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
struct State {
    /// The newest result, and when its walk began.
    newest: Option<(TreeUsage, Duration)>,
    is_wanted: bool,
    /// The thread neither walks nor pauses.
    is_idle: bool,
}

#[derive(Default)]
pub(crate) struct TreeSurveys {
    state: Mutex<State>,
    changed: Condvar,
}

impl TreeSurveys {
    pub(crate) fn start_thread(shared: Arc<ServerState>) -> Result<JoinHandle<()>, String> {
        shared.surveys.state.lock().is_idle = true;
        spawn("usage", move || shared.surveys.run(&shared))
    }

    fn run(&self, shared: &ServerState) {
        let mut baseline = None;
        let mut due = Duration::ZERO;
        while self.await_request(shared, due) {
            let began = shared.uptime();
            // The average since the last look would hide a leak that has just begun.
            if began > due + GROWTH_WINDOW {
                baseline = None;
            }
            let is_first = baseline.is_none();
            let (usage, next_baseline) = survey(shared, began, baseline.as_ref()).unzip();
            baseline = next_baseline;

            let ended = shared.uptime();
            due = ended + if is_first { PAUSE_MIN } else { PAUSE_MIN.max((ended - began) * PAUSE_FACTOR) };
            if let Some(usage) = usage {
                let mut state = self.state.lock();
                state.newest = Some((usage, began));
                state.is_wanted |= is_first;
                self.changed.notify_all();
            }
        }
    }

    /// Waits until a walk is `due` and wanted. Returns false if the server stops.
    fn await_request(&self, shared: &ServerState, due: Duration) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |_| !shared.stopping(), due.saturating_sub(shared.uptime()));
        state.is_idle = true;
        self.changed.wait_while(&mut state, |state| !state.is_wanted && !shared.stopping());
        state.is_idle = false;
        state.is_wanted = false;
        !shared.stopping()
    }

    /// Requests a walk, and returns the newest result.
    pub(super) fn request(&self, shared: &ServerState) -> Option<TreeUsage> {
        let now = shared.uptime();
        let mut state = self.state.lock();
        state.is_wanted = true;
        if state.is_idle {
            self.changed.notify_all();
            let is_old = |state: &mut State| state.newest.as_ref().is_none_or(|(_, began)| *began < now);
            self.changed.wait_while_for(&mut state, is_old, WAIT_MAX);
        }

        let (usage, began) = state.newest.clone()?;
        Some(TreeUsage { age_seconds: now.saturating_sub(began).as_secs(), ..usage })
    }

    /// Lets the thread see that the server stops.
    pub(super) fn wake(&self) {
        let _state = self.state.lock();
        self.changed.notify_all();
    }
}

fn survey(shared: &ServerState, began: Duration, baseline: Option<&Baseline>) -> Option<(TreeUsage, Baseline)> {
    let outages = || {
        let report = shared.wait_for_report().ok()?;
        report.replica().mode().map(|_| report.replica().counters.unavailable.count)
    };
    let outages_before = outages()?;

    let tree = &shared.exchange.tree;
    let mut survey = Survey::new(began, tree.read().last_applied(), baseline);
    let mut walk = UsageWalk::new(&tree.read(), shared.now().wall_ms - GROWTH_WINDOW.as_millis() as i64);
    let mut yielder = Yielder::default();
    while walk.step(&tree.read(), STEPS, |path, usage| survey.add(path, usage)) {
        if shared.stopping() {
            return None;
        }
        yielder.yield_if_due();
    }
    (outages()? == outages_before).then(|| survey.finish())
}
