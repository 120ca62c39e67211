//! Lists the data watches of a core a page at a time, by connection or by path, while they come and go.
//!
//! **Invariants**: only one listing runs at a time. A watch that exists from its beginning to its end is listed once,
//! and a newer one is not listed.

use super::{NONE, Number, WatchKind, Watches};

/// A page ends after this many entries, which take about 0.1 ms.
const PAGE_ENTRIES: usize = 1024;
/// It also ends when its paths have this many bytes.
const PAGE_BYTES: usize = 256 << 10;

impl Watches {
    /// Begins a listing, and abandons the previous one.
    pub fn begin_listing(&mut self) {
        // A number may be used again only when no watcher has it.
        if self.listing == u16::MAX {
            self.listing = 0;
            for number in 0..self.watchers.end() {
                if let Some(watcher) = self.watchers.get_mut(number as Number) {
                    watcher.listed = 0;
                }
            }
        }

        self.listing += 1;
        self.cursor = NONE;
    }

    /// Passes the next watches to `each`, those of one connection together. `next_slot` is zero at first. Returns its
    /// value for the next page, or `None` after the last one.
    pub fn page_by_connection(&mut self, mut next_slot: u32, mut each: impl FnMut(u32, &str)) -> Option<u32> {
        let mut bytes = 0;
        for _ in 0..PAGE_ENTRIES {
            if self.cursor == NONE {
                let (slot, newest) = self.by_conn.range(next_slot..).next()?;
                next_slot = slot + 1;
                self.cursor = *newest;
            }

            let watcher = self.watchers[self.cursor];
            if let Some(path) = self.unlisted_path(self.cursor) {
                each(watcher.slot, path);
                bytes += path.len();
            }
            self.cursor = watcher.older;
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Some(next_slot)
    }

    /// Returns paths with unlisted watches, and where the next page begins. `from` is zero at first.
    pub fn page_of_paths(&self, from: usize) -> (Vec<Box<str>>, Option<usize>) {
        let mut paths = Vec::new();
        let mut bytes = 0;
        for number in from..self.watchers.end() {
            if number - from == PAGE_ENTRIES || bytes >= PAGE_BYTES {
                return (paths, Some(number));
            }
            if let Some(path) = self.unlisted_path(number as Number) {
                bytes += path.len();
                paths.push(path.into());
            }
        }
        (paths, None)
    }

    /// Marks the watches on the first `paths` as listed, and returns their connections for each of these paths.
    pub fn take_watchers(&mut self, paths: &[Box<str>]) -> Vec<Vec<u32>> {
        let mut page = Vec::new();
        let mut entries = 0;
        for path in paths {
            let mut slots = Vec::new();
            let mut at = self.find(path).map_or(NONE, |watched| self.watched[watched].first[WatchKind::Data as usize]);
            while let Some(watcher) = self.watchers.get_mut(at) {
                if std::mem::replace(&mut watcher.listed, self.listing) != self.listing {
                    slots.push(watcher.slot);
                }
                at = watcher.older_here;
                entries += 1;
            }

            page.push(slots);
            if entries >= PAGE_ENTRIES {
                break;
            }
        }
        page
    }

    fn unlisted_path(&self, number: Number) -> Option<&str> {
        let watcher = self.watchers.get(number)?;
        (watcher.kind == WatchKind::Data && watcher.listed != self.listing)
            .then(|| &*self.watched[watcher.watched].path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_proto::request::WatcherType;

    #[test]
    fn an_old_watch_is_in_every_listing() {
        let mut watches = Watches::new(1);
        watches.begin_listing();
        watches.add(WatchKind::Data, "/old", 1);

        for listing in 0..140_000 {
            let mut listed = 0;
            watches.begin_listing();
            watches.page_by_connection(0, |_, _| listed += 1);
            assert_eq!(listed, 1, "listing {listing}");
        }
    }

    #[test]
    fn watches_that_stay_are_listed_once_while_others_come_and_go() {
        let paths = || (0..3000).map(|number| format!("/{number}"));
        let mut watches = Watches::new(1);
        for path in paths() {
            for slot in [1, 4] {
                watches.add(WatchKind::Data, &path, slot);
                watches.add(WatchKind::Data, &format!("{path}/brief"), slot);
            }
        }
        let renew_brief_ones = |watches: &mut Watches| {
            for path in paths().map(|path| path + "/brief") {
                watches.remove(1, &path, WatcherType::Data);
                watches.add(WatchKind::Data, &path, 1);
            }
        };

        let mut by_connection = Vec::new();
        let mut next = Some(0);
        watches.begin_listing();
        while let Some(slot) = next {
            next = watches.page_by_connection(slot, |slot, path| by_connection.push((slot, path.to_owned())));
            renew_brief_ones(&mut watches);
        }
        assert!(by_connection.is_sorted_by_key(|(slot, _)| *slot));

        let mut by_path = Vec::new();
        let mut next = Some(0);
        watches.begin_listing();
        while let Some(from) = next {
            let page;
            (page, next) = watches.page_of_paths(from);
            renew_brief_ones(&mut watches);
            for path in page.chunks(1) {
                by_path.extend(watches.take_watchers(path)[0].iter().map(|slot| (*slot, path[0].to_string())));
            }
        }

        let mut expected: Vec<_> = paths().flat_map(|path| [(1, path.clone()), (4, path)]).collect();
        expected.sort();
        for mut listed in [by_connection, by_path] {
            listed.retain(|(_, path)| !path.ends_with("brief"));
            listed.sort();
            assert_eq!(listed, expected);
        }
        assert_eq!([0, 1, 4, 9].map(|slot| watches.count_of(slot)), [0, 6000, 6000, 0]);
    }
}
