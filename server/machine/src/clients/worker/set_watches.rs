//! The setWatches request, which registers the watches that a client had on its former connection, and sends the events
//! that it has missed. Unlike Apache, it withholds the events for nodes that the client may not read.
//!
//! **Not here**: the rules for one watch ([`super::withheld`]), and requests that exceed one slice
//! ([`super::restorations`]).

use super::slices::LOOKUP_COST;
use super::withheld::{Awaited, Restored, Restorer, WithheldWatches};
use corral_proto::Jute;
use corral_proto::jute::StrList;
use corral_proto::request::SetWatchesRequest;

/// The kind of the watches in one list of the request.
#[derive(Clone, Copy)]
pub(super) enum List {
    OneShot(Awaited),
    Persistent,
    Recursive,
}

pub(super) fn lists_of<'a>(request: &SetWatchesRequest<'a>) -> [(List, StrList<'a>); 5] {
    let seen = request.relative_zxid;
    [
        (List::OneShot(Awaited::Data(seen)), request.data),
        (List::OneShot(Awaited::Creation), request.exist),
        (List::OneShot(Awaited::Children(seen)), request.child),
        (List::Persistent, request.persistent),
        (List::Recursive, request.recursive),
    ]
}

/// Restores one watch. Returns false if its events could not be withheld.
pub(super) fn restore(list: List, path: &str, restorer: &mut Restorer<'_>, withheld: &mut WithheldWatches) -> bool {
    match list {
        List::OneShot(awaited) => {
            return restorer.restore(awaited, path) == Restored::Done || withheld.insert(awaited, path);
        }
        // Persistent and recursive watches are not told what they missed, as their design says.
        List::Persistent => restorer.watches.add_persistent(path, restorer.slot),
        List::Recursive => restorer.watches.add_recursive(path, restorer.slot),
    }
    true
}

/// The work of a request, in the unit of [`SliceLimits::bytes`](super::SliceLimits::bytes).
pub(super) fn work_of(request: &SetWatchesRequest<'_>) -> usize {
    let lists = lists_of(request).into_iter().filter(|(_, paths)| !paths.is_empty());
    lists.map(|(_, paths)| LOOKUP_COST * paths.len() + paths.encoded_len()).sum()
}

/// Executes a whole request. Returns the number of watches whose events could not be withheld.
pub(super) fn restore_all(
    request: &SetWatchesRequest<'_>,
    restorer: &mut Restorer<'_>,
    withheld: &mut WithheldWatches,
) -> usize {
    let mut lost = 0;
    for (list, paths) in lists_of(request) {
        for path in paths.iter() {
            lost += usize::from(!restore(list, path, restorer, withheld));
        }
    }
    lost
}
