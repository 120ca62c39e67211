//! The watches of this session. A server forgets them when the connection ends, so the client sets them again on
//! the next one.
//!
//! **Not here**: which requests set a watch (`super::super::remote`).

use corral_proto::jute::{StrList, put_string};
use corral_proto::request::{SetWatchesRequest, WatcherType};
use corral_proto::{EventType, Zxid};
use std::collections::BTreeSet;

/// How a watch was set. This decides which events it gets, and whether it stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Data,
    Exist,
    Child,
    Persistent,
    Recursive,
}

/// Upper bound for the paths in one request. A server refuses requests above 1 MiB by default.
const REQUEST_BYTES_MAX: usize = 128 << 10;

#[derive(Debug, Default)]
pub struct Watches(BTreeSet<(Kind, String)>);

impl Watches {
    /// Adds a watch that the server has accepted.
    pub fn add(&mut self, kind: Kind, path: &str) {
        self.0.insert((kind, path.to_owned()));
    }

    /// Removes the one-time watches that this event has used up.
    pub fn fire(&mut self, event: EventType, path: &str) {
        let used: &[Kind] = match event {
            EventType::NodeCreated | EventType::NodeDataChanged => &[Kind::Data, Kind::Exist],
            EventType::NodeChildrenChanged => &[Kind::Child],
            EventType::NodeDeleted => &[Kind::Data, Kind::Exist, Kind::Child],
        };
        for kind in used {
            self.0.remove(&(*kind, path.to_owned()));
        }
    }

    /// Removes the watches of this type, and returns ZooKeeper's names for the events about it.
    pub fn remove(&mut self, path: &str, which: WatcherType) -> BTreeSet<&'static str> {
        let kinds: &[Kind] = match which {
            WatcherType::Children => &[Kind::Child],
            WatcherType::Data => &[Kind::Data, Kind::Exist],
            WatcherType::Persistent => &[Kind::Persistent],
            WatcherType::Recursive => &[Kind::Recursive],
            WatcherType::Any => &[Kind::Data, Kind::Exist, Kind::Child, Kind::Persistent, Kind::Recursive],
        };

        let mut events = BTreeSet::new();
        for kind in kinds {
            if self.0.remove(&(*kind, path.to_owned())) {
                events.insert(match kind {
                    Kind::Child => "ChildWatchRemoved",
                    Kind::Data | Kind::Exist => "DataWatchRemoved",
                    Kind::Persistent | Kind::Recursive => "PersistentWatchRemoved",
                });
            }
        }
        events
    }

    /// Passes requests that set all watches again to `send`. The server compares them with `seen`, the newest zxid
    /// that this client has seen, and sends the events that the client has missed.
    pub(crate) fn set_again(&self, seen: Zxid, mut send: impl FnMut(SetWatchesRequest<'_>)) {
        let mut watches = self.0.iter().peekable();
        while watches.peek().is_some() {
            let mut lists: [(u32, Vec<u8>); 5] = Default::default();
            let mut bytes = 0;
            while bytes < REQUEST_BYTES_MAX
                && let Some((kind, path)) = watches.next()
            {
                let (count, encoded) = &mut lists[*kind as usize];
                *count += 1;
                put_string(encoded, path);
                bytes += path.len();
            }

            let [data, exist, child, persistent, recursive] =
                lists.each_ref().map(|(count, encoded)| StrList::from_encoded(*count, encoded));
            send(SetWatchesRequest { relative_zxid: seen, data, exist, child, persistent, recursive });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(watches: &Watches) -> Vec<String> {
        let mut all = Vec::new();
        watches.set_again(Zxid(7), |request| {
            assert_eq!(request.relative_zxid, Zxid(7));
            let lists = [request.data, request.exist, request.child, request.persistent, request.recursive];
            for (kind, list) in "dxcpr".chars().zip(lists) {
                all.extend(list.iter().map(|path| format!("{kind}{path}")));
            }
        });
        all
    }

    #[test]
    fn an_event_uses_up_one_time_watches_only() {
        let mut watches = Watches::default();
        let kinds = [Kind::Data, Kind::Exist, Kind::Child, Kind::Persistent, Kind::Recursive];
        for kind in kinds {
            watches.add(kind, "/a");
        }
        watches.fire(EventType::NodeDeleted, "/b");
        assert_eq!(set(&watches), ["d/a", "x/a", "c/a", "p/a", "r/a"]);
        watches.fire(EventType::NodeDataChanged, "/a");
        assert_eq!(set(&watches), ["c/a", "p/a", "r/a"]);
        assert_eq!(watches.remove("/a", WatcherType::Any).len(), 2);
        assert!(set(&watches).is_empty());
        assert!(watches.remove("/a", WatcherType::Any).is_empty());
    }

    #[test]
    fn many_watches_need_several_requests() {
        let mut watches = Watches::default();
        let long = "x".repeat(1000);
        for number in 0..1000 {
            watches.add(Kind::Data, &format!("/{long}{number}"));
        }
        let mut sizes = Vec::new();
        watches.set_again(Zxid::ZERO, |request| sizes.push(request.data.len()));
        assert_eq!(sizes.iter().sum::<usize>(), 1000);
        assert!(sizes.len() > 5, "{sizes:?}");
    }
}
