//! Reads the items of a listing from the cores and the tree, a page at a time, so that no write waits for a million of
//! them.
//!
//! **Invariant**: nothing is written to the operator while the tree's lock is held, or on a core.

use super::ServerState;
use super::core_calls::CalledCore;
use crate::admin::listings::{EachPath, ListingSource, WatchSummary};
use crate::admin::report::{ConnReport, SessionLists};
use corral_engine::yielding::Yielder;
use corral_proto::SessionId;
use foldhash::fast::FixedState;
use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The entries of one page. They take about 0.1 ms.
const PAGE: usize = 1024;
/// A page of paths from the tree ends at this size.
const PAGE_BYTES: usize = 16 << 10;

impl ServerState {
    /// Passes each core's slots up to `end` to `read` on that core, and each resulting page to `each` on this thread.
    pub(super) fn read_pages<T: Send + 'static>(
        &self,
        end: fn(&mut dyn CalledCore) -> usize,
        read: impl Fn(&mut dyn CalledCore, Range<usize>) -> T + Clone + Send + 'static,
        mut each: impl FnMut(T) -> io::Result<()>,
    ) -> io::Result<()> {
        for core in 0..self.cores.len() {
            for from in (0..self.on_core(core, end)?).step_by(PAGE) {
                let read = read.clone();
                each(self.on_core(core, move |core| read(core, from..from + PAGE))?)?;
            }
        }
        Ok(())
    }

    /// Returns the cores that have watches.
    fn begin_listing_watches(&self) -> io::Result<Vec<usize>> {
        let mut watching = Vec::new();
        for core in 0..self.cores.len() {
            let has_watches = self.on_core(core, |core| {
                core.worker().watches_mut().begin_listing();
                !core.worker().watches().is_empty()
            })?;
            if has_watches {
                watching.push(core);
            }
        }
        Ok(watching)
    }

    /// Lists the watches that these `cores` have on each of the `paths`.
    fn list_watchers(&self, cores: &[usize], paths: Arc<[Box<str>]>, each: EachPath<'_>) -> io::Result<()> {
        let mut fetched: Vec<VecDeque<Vec<SessionId>>> = vec![VecDeque::new(); cores.len()];
        for (index, path) in paths.iter().enumerate() {
            let mut sessions = Vec::new();
            for (core, fetched) in cores.iter().zip(&mut fetched) {
                if fetched.is_empty() {
                    let paths = paths.clone();
                    *fetched = self.on_core(*core, move |core| {
                        let worker = core.worker();
                        let page = worker.watches_mut().take_watchers(&paths[index..]);
                        page.iter()
                            .map(|slots| slots.iter().filter_map(|slot| worker.session(*slot)).collect())
                            .collect()
                    })?;
                }
                sessions.extend(fetched.pop_front().expect("a page has at least one path"));
            }

            sessions.sort_unstable();
            for session in sessions {
                each(session, path)?;
            }
        }
        Ok(())
    }
}

impl ListingSource for ServerState {
    fn connections(&self, each: &mut dyn FnMut(&ConnReport) -> io::Result<()>) -> io::Result<()> {
        let write = |page: Vec<ConnReport>| {
            for conn in &page {
                each(conn)?;
            }
            Ok(())
        };
        self.read_pages(|core| core.slots(), |core, slots| core.connections(slots), write)
    }

    fn sessions(&self) -> io::Result<SessionLists> {
        self.on_core(0, |core| core.sessions())
    }

    fn ephemeral_counts(&self) -> Vec<(SessionId, u64)> {
        let mut counts: Vec<(SessionId, u64)> = Vec::new();
        loop {
            let before = counts.len();
            let after = counts.last().map(|(session, _)| *session);
            counts.extend(self.exchange.tree.read().ephemeral_counts_after(after).take(PAGE));
            if counts.len() < before + PAGE {
                return counts;
            }
        }
    }

    fn ephemerals(&self, each: EachPath<'_>) -> io::Result<()> {
        let mut after = None;
        let mut yielder = Yielder::default();
        loop {
            let mut page = Vec::new();
            let mut bytes = 0;
            let tree = self.exchange.tree.read();
            for (session, id) in tree.ephemerals_after(after).take(PAGE) {
                let path = tree.path(id);
                bytes += path.len();
                page.push((session, path));
                after = Some((session, id));
                if bytes >= PAGE_BYTES {
                    break;
                }
            }
            drop(tree);

            if page.is_empty() {
                return Ok(());
            }
            for (session, path) in page {
                each(session, &path)?;
            }
            yielder.yield_if_due();
        }
    }

    fn watches_by_session(&self, each: EachPath<'_>) -> io::Result<()> {
        for core in self.begin_listing_watches()? {
            let mut next = Some(0);
            while let Some(from) = next {
                let mut page: Vec<(SessionId, String)>;
                (page, next) = self.on_core(core, move |core| {
                    let worker = core.worker();
                    let mut page = Vec::new();
                    let next =
                        worker.watches_mut().page_by_connection(from, |slot, path| page.push((slot, path.to_owned())));
                    (page.into_iter().filter_map(|(slot, path)| Some((worker.session(slot)?, path))).collect(), next)
                })?;

                for of_session in page.chunk_by_mut(|(one, _), (other, _)| one == other) {
                    of_session.sort();
                }
                for (session, path) in page {
                    each(session, &path)?;
                }
            }
        }
        Ok(())
    }

    fn watches_by_path(&self, each: EachPath<'_>) -> io::Result<()> {
        let cores = self.begin_listing_watches()?;
        for (index, core) in cores.iter().enumerate() {
            let mut next = Some(0);
            while let Some(from) = next {
                let mut paths;
                (paths, next) = self.on_core(*core, move |core| core.worker().watches().page_of_paths(from))?;
                paths.sort();
                paths.dedup();
                // The earlier cores have nothing left to list.
                self.list_watchers(&cores[index..], paths.into(), each)?;
            }
        }
        Ok(())
    }

    fn watch_summary(&self) -> io::Result<WatchSummary> {
        let read = |core: &mut dyn CalledCore, slots| -> Vec<(SessionId, u64)> {
            let worker = &*core.worker();
            let hash = |path| FixedState::with_seed(0).hash_one(path);
            worker
                .watches()
                .of_data(slots)
                .filter_map(|watch| Some((worker.session(watch.slot)?, hash(watch.path))))
                .collect()
        };

        let mut sessions = BTreeSet::new();
        let mut hashes = Vec::new();
        let collect = |page: Vec<(SessionId, u64)>| {
            for (session, hash) in page {
                sessions.insert(session);
                hashes.push(hash);
            }
            Ok(())
        };
        self.read_pages(|core| core.worker().watches().slots(), read, collect)?;

        let watches = hashes.len();
        hashes.sort_unstable();
        hashes.dedup();
        Ok(WatchSummary { connections: sessions.len(), paths: hashes.len(), watches })
    }
}
