//! Decides which changes of the tree are kept while transactions are applied, and which cores get them.
//!
//! **Invariant**: a core gets every change that it has an [`Interest`] in.
//!
//! **Not here**: the filter itself ([`crate::clients::watch_filter`]).

use super::exchange::CoreExchange;
use crate::clients::changes::{Changes, CoreSet};
use crate::clients::watch_filter::{Interest, WatchFilter};
use crate::coverage::Probe;
use corral_engine::tree::ChangeRef;
use std::sync::Arc;

/// Collects the changes of one step, during which `core-0` holds the tree's write lock.
pub(in crate::event_loop) struct ChangeCollector<'a> {
    /// `None` if no core needs it.
    filter: Option<&'a WatchFilter>,
    /// The cores that need all changes.
    unfiltered: CoreSet,
    changes: Changes,
}

impl ChangeCollector<'_> {
    /// Returns `None` if no core needs any change. `own` is the interest of `core-0`.
    pub(in crate::event_loop) fn new(exchange: &CoreExchange, own: Interest) -> Option<ChangeCollector<'_>> {
        let mut filter = None;
        let mut unfiltered = CoreSet::NONE;

        let others = exchange.queues[1..].iter().map(|queues| queues.interest());
        for (core, interest) in std::iter::once(own).chain(others).enumerate() {
            match (interest, &exchange.watch_filter) {
                (Interest::None, _) => {}
                (Interest::Watched, Some(shared)) => filter = Some(&**shared),
                (Interest::Watched | Interest::All, _) => unfiltered = unfiltered | CoreSet::of(core),
            }
        }

        let is_needed = unfiltered != CoreSet::NONE || filter.is_some();
        is_needed.then(|| ChangeCollector { filter, unfiltered, changes: Changes::default() })
    }

    /// Keeps the change if a core may need it.
    #[inline]
    pub(in crate::event_loop) fn offer(&mut self, change: ChangeRef<'_>) {
        let ChangeRef { kind, path, .. } = change;
        let watchers = self.filter.map_or(CoreSet::NONE, |filter| filter.find_watchers(kind, path));
        let cores = watchers | self.unfiltered;
        if !Probe::ChangesFilteredOut.hit_if(cores == CoreSet::NONE) {
            self.changes.push_for(cores, change);
        }
    }

    pub(in crate::event_loop) fn finish(self) -> Option<Arc<Changes>> {
        (!self.changes.is_empty()).then(|| Arc::new(self.changes))
    }
}
