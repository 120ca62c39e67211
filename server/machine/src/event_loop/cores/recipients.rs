//! Decides which changes of the tree are kept while transactions are applied, and which cores get them.
//!
//! **Invariant**: a core gets every change that it has an [`Interest`] in. It may get others, too, because all cores
//! share one list.
//!
//! **Not here**: the filter itself ([`crate::clients::watch_filter`]).

use super::exchange::CoreExchange;
use crate::clients::changes::Changes;
use crate::clients::watch_filter::{CoreSet, Interest, WatchFilter};
use crate::coverage::Probe;
use corral_engine::tree::ChangeRef;
use std::sync::Arc;

/// Collects the changes of one step, during which `core-0` holds the tree's write lock.
pub(in crate::event_loop) struct ChangeCollector<'a> {
    /// `None` if no core needs it.
    filter: Option<&'a WatchFilter>,
    /// A core needs all changes.
    keeps_all: bool,
    changes: Changes,
    recipients: CoreSet,
}

impl ChangeCollector<'_> {
    /// Returns `None` if no core needs any change. `own` is the interest of `core-0`.
    pub(in crate::event_loop) fn new(exchange: &CoreExchange, own: Interest) -> Option<ChangeCollector<'_>> {
        let mut filter = None;
        let mut keeps_all = false;
        let mut recipients = CoreSet::new(exchange.cores());

        let others = exchange.queues[1..].iter().map(|queues| queues.interest());
        for (core, interest) in std::iter::once(own).chain(others).enumerate() {
            match (interest, &exchange.watch_filter) {
                (Interest::None, _) => {}
                (Interest::Watched, Some(shared)) => filter = Some(&**shared),
                (Interest::Watched | Interest::All, _) => {
                    keeps_all = true;
                    recipients.insert(core);
                }
            }
        }

        let is_needed = keeps_all || filter.is_some();
        is_needed.then(|| ChangeCollector { filter, keeps_all, changes: Changes::default(), recipients })
    }

    /// Keeps the change if a core may need it.
    #[inline]
    pub(in crate::event_loop) fn offer(&mut self, change: ChangeRef<'_>) {
        let ChangeRef { kind, path, .. } = change;
        let is_watched = self.filter.is_some_and(|filter| filter.find_watchers(kind, path, &mut self.recipients));
        if is_watched || self.keeps_all {
            self.changes.push(change);
        } else {
            Probe::ChangesFilteredOut.hit();
        }
    }

    /// The changes and the cores that get them. `None` if no change was kept.
    pub(in crate::event_loop) fn finish(self) -> Option<(Arc<Changes>, CoreSet)> {
        (!self.changes.is_empty()).then(|| (Arc::new(self.changes), self.recipients))
    }
}
