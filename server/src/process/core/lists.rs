//! Builds the listings that operators request from a core: its connections, their watches, the sessions and their
//! nodes.
//!
//! A listing is built incrementally, one step after each turn, so that no write waits for a million lines.
//!
//! **Invariant**: an item that exists from the first step to the last is listed exactly once. An item that is added or
//! removed in the meantime may or may not be listed.
//!
//! **Not here**: who gets the lists ([`crate::process::state::reports`]), their text ([`crate::admin`]), lists for
//! clients ([`crate::clients::worker`]).

use crate::admin::report::{CoreLists, Extra};
use crate::process::clients::conns::Conns;
use crate::process::clients::conns::ProductionMachine;
use crate::process::state::ServerState;
use crate::stages::background_work::BackgroundWork;
use corral_engine::tree::NodeId;
use corral_proto::SessionId;
use foldhash::fast::FixedState;
use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::sync::Arc;

/// The entries of one step. That takes about 0.1 ms.
const STEP: usize = 1024;

/// A part of the lists that is still to be made, and where it goes on.
enum Part {
    Sessions,
    Ephemerals { after: Option<(SessionId, NodeId)> },
    Connections { from: usize },
    Watches { from: usize },
    WatchSummary { from: usize, slots: BTreeSet<u32> },
}

/// The lists of one core.
#[derive(Default)]
pub(crate) struct ListingBuilder {
    /// The lists are for the requests after this number.
    requests_after: u64,
    /// The last request that they are for.
    requests_upto: u64,
    parts: Vec<Part>,
    lists: CoreLists,
}

impl ListingBuilder {
    /// Returns true if [`ListingBuilder::advance`] has work. `reported` is the number of the last request that has a
    /// report.
    pub(crate) fn has_work(&self, reported: u64) -> bool {
        self.is_begun() || reported > self.requests_upto
    }

    /// Returns true between the first step and the last.
    pub(crate) fn is_begun(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Takes one step, and publishes the lists after the last one.
    pub(crate) fn advance(
        &mut self,
        shared: &ServerState,
        core: usize,
        reported: u64,
        machine: &ProductionMachine,
        conns: &Conns,
    ) {
        if !self.is_begun() && reported > self.requests_upto {
            self.requests_after = self.requests_upto;
            self.requests_upto = reported;
            let parts = [
                (Extra::Sessions, Part::Sessions),
                (Extra::Connections, Part::Connections { from: 0 }),
                (Extra::Watches, Part::Watches { from: 0 }),
                (Extra::WatchSummary, Part::WatchSummary { from: 0, slots: BTreeSet::new() }),
            ];
            for (extra, part) in parts {
                if shared.reports.is_wanted(extra, self.requests_after) {
                    self.parts.push(part);
                }
            }
        }

        let Some(part) = self.parts.pop() else { return };
        let rest =
            shared.background_activity.track(BackgroundWork::LongReply, || self.step(part, shared, machine, conns));
        if let Some(rest) = rest {
            self.parts.push(rest);
        }

        if !self.is_begun() {
            let lists = std::mem::take(&mut self.lists);
            shared.publish_lists(core, self.requests_after, self.requests_upto, &lists);
        }
    }

    /// Returns what is left of `part`.
    fn step(&mut self, part: Part, shared: &ServerState, machine: &ProductionMachine, conns: &Conns) -> Option<Part> {
        let worker = &machine.clients.worker;
        let watches = worker.watches();
        let next = |from: usize, end: usize| Some(from + STEP).filter(|next| *next < end);

        match part {
            Part::Sessions => {
                self.lists.sessions = Arc::new(machine.driver.as_ref()?.sessions());
                Some(Part::Ephemerals { after: None })
            }
            Part::Ephemerals { after } => {
                let tree = shared.exchange.tree.read();
                let ephemerals = &mut Arc::make_mut(&mut self.lists.sessions).ephemerals;
                let mut last = None;
                for (session, id) in tree.ephemerals_after(after).take(STEP) {
                    match ephemerals.last_mut() {
                        Some((owner, paths)) if *owner == session => paths.push(tree.path(id)),
                        _ => ephemerals.push((session, vec![tree.path(id)])),
                    }
                    last = Some((session, id));
                }
                last.map(|last| Part::Ephemerals { after: Some(last) })
            }
            Part::Connections { from } => {
                Arc::make_mut(&mut self.lists.conns).extend(conns.list(worker, from..from + STEP));
                next(from, conns.slots()).map(|from| Part::Connections { from })
            }
            Part::Watches { from } => {
                let watched = Arc::make_mut(&mut self.lists.watched);
                // Doubling a long list would stall the core.
                if from == 0 {
                    watched.reserve(watches.len());
                }
                for watch in watches.of_data(from..from + STEP) {
                    if let (Some((session, _)), ..) = worker.describe(watch.slot) {
                        watched.push((session, watch.path.into()));
                    }
                }
                next(from, watches.slots()).map(|from| Part::Watches { from })
            }
            Part::WatchSummary { from, mut slots } => {
                let summary = Arc::make_mut(&mut self.lists.watch_summary);
                if from == 0 {
                    summary.paths.reserve(watches.len());
                }
                for watch in watches.of_data(from..from + STEP) {
                    if slots.insert(watch.slot) {
                        summary.conns += 1;
                    }
                    summary.paths.push(FixedState::with_seed(0).hash_one(watch.path));
                }
                next(from, watches.slots()).map(|from| Part::WatchSummary { from, slots })
            }
        }
    }
}
