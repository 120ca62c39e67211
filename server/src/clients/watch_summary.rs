//! How much data is watched (`wchs`), kept up to date with each watch, so that a report does not walk over millions of them.
//!
//! Clients on several cores may watch one path, which counts once. So a report needs the paths and not only their number. Their
//! hashes lie in pages that reports share with the core. A page is copied if it changes while a report has it.
//!
//! **Not here**: the watches themselves ([`super::watch`]).

use foldhash::fast::FixedState;
use std::hash::BuildHasher;
use std::num::NonZeroU64;
use std::sync::Arc;

const PAGE: usize = 512;

/// The watches for changes of data on one core. A copy costs a pointer for 512 paths.
#[derive(Clone, Debug, Default)]
pub struct WatchSummary {
    /// Number of connections that watch data.
    pub conns: usize,
    /// Number of these watches, with one for each connection and path.
    pub watches: usize,
    /// The hash of each watched path, by the path's number. Equal paths have equal hashes on all cores.
    paths: Vec<Arc<[Option<NonZeroU64>; PAGE]>>,
}

impl WatchSummary {
    /// Notes the path that has this number, or that nobody watches its data any more.
    pub(super) fn set_path(&mut self, number: usize, path: Option<&str>) {
        if self.paths.len() <= number / PAGE {
            self.paths.resize(number / PAGE + 1, Arc::new([None; PAGE]));
        }
        let hash = path.map(|path| NonZeroU64::MIN | FixedState::with_seed(0).hash_one(path));
        Arc::make_mut(&mut self.paths[number / PAGE])[number % PAGE] = hash;
    }

    /// The number of different paths on these cores.
    pub fn count_paths<'a>(cores: impl Iterator<Item = &'a WatchSummary>) -> usize {
        let pages = cores.flat_map(|core| &core.paths);
        let mut hashes: Vec<NonZeroU64> = pages.flat_map(|page| page.iter().flatten().copied()).collect();
        hashes.sort_unstable();
        hashes.dedup();
        hashes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_counts_once_for_all_cores_and_a_report_keeps_its_moment() {
        let (mut one, mut other) = (WatchSummary::default(), WatchSummary::default());
        (0..2000).for_each(|number| one.set_path(number, Some(&format!("/{number}"))));
        (0..2000).rev().for_each(|number| other.set_path(number, Some(&format!("/{}", number + 1500))));
        assert_eq!(WatchSummary::count_paths([&one, &other].into_iter()), 3500);

        let report = one.clone();
        one.set_path(7, None);
        assert_eq!([&report, &one].map(|core| WatchSummary::count_paths([core].into_iter())), [2000, 1999]);
        let shared = report.paths.iter().zip(&one.paths).map(|(old, new)| Arc::ptr_eq(old, new));
        assert_eq!(shared.collect::<Vec<_>>(), [false, true, true, true]);
    }
}
