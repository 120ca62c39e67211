//! Exact counters for each namespace, which is ZooKeeper's word for the first component of a path.
//!
//! **Invariants**: all metrics share one set of at most `NAMED_MAX` [`Names`], and the other namespaces count as
//! [`OTHER`]. A namespace keeps its series until its node is deleted. A name needs no escaping in any output.

use crate::stages::distribution::Tally;
use corral_engine::Tree;
use corral_engine::tree::quota::Quota;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Upper bound for the namespaces with their own series.
pub const NAMED_MAX: usize = 64;
/// The series of the remaining ones.
pub const OTHER: &str = "_other";
const NAME_BYTES_MAX: usize = 64;

/// The series of a namespace. If its node is deleted and created again, it gets a new one.
#[derive(Debug)]
struct Series {
    name: Box<str>,
    is_deleted: AtomicBool,
}

impl Series {
    fn is_live(&self) -> bool {
        !self.is_deleted.load(Ordering::Relaxed)
    }
}

/// The namespaces that have a series. A clone shares them.
#[derive(Clone, Debug, Default)]
pub struct Names(Arc<SharedNames>);

#[derive(Debug, Default)]
struct SharedNames {
    series: Mutex<Vec<Arc<Series>>>,
    /// Counts the deleted series, so that a core notices them without the lock.
    deletions: AtomicU64,
}

impl Names {
    /// Releases the series of the deleted node at `path`, if it is a namespace.
    pub(crate) fn on_deleted(&self, path: &str) {
        if let Some(deleted) = path.strip_prefix('/').filter(|name| !name.contains('/')) {
            self.retain(|name| name != deleted);
        }
    }

    /// Releases the series of all nodes that `tree` lacks. That covers the nodes that went with their session or with a
    /// snapshot from the leader, and a read that another core has recorded just after the deletion.
    pub(crate) fn retain_existing(&self, tree: &Tree) {
        self.retain(|name| exists(tree, name));
    }

    fn retain(&self, keeps: impl Fn(&str) -> bool) {
        for series in self.0.series.lock().extract_if(.., |series| !keeps(&series.name)) {
            series.is_deleted.store(true, Ordering::Relaxed);
            self.0.deletions.fetch_add(1, Ordering::Release);
        }
    }
}

fn exists(tree: &Tree, namespace: &str) -> bool {
    tree.find(&format!("/{namespace}")).is_some()
}

/// Recognizes the namespace that was used last, with both slashes, by one comparison.
#[derive(Clone, Copy, Debug)]
struct Recent {
    index: usize,
    prefix: u128,
    mask: u128,
}

/// A tally for each namespace.
#[derive(Clone, Debug, Default)]
pub struct Namespaces {
    names: Names,
    /// The number of deleted series when `named` was last compared with `names`.
    deletions: u64,
    /// Sorted by name.
    named: Vec<(Arc<Series>, Tally)>,
    recent: Option<Recent>,
    other: Tally,
}

impl Namespaces {
    /// Tallies that agree on their names with all others that have these `names`.
    pub fn sharing(names: Names) -> Namespaces {
        Namespaces { names, ..Namespaces::default() }
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    /// Adds `value` to the tally of the namespace of `path`. The root has none.
    #[inline(always)]
    pub fn record(&mut self, path: &[u8], value: u64) {
        if self.deletions != self.names.0.deletions.load(Ordering::Relaxed) {
            self.forget_deleted();
        }

        if let Some(Recent { index, prefix, mask }) = self.recent
            && let Some(beginning) = path.first_chunk()
            && u128::from_be_bytes(*beginning) & mask == prefix
        {
            let (_, tally) = &mut self.named[index];
            return tally.add(value);
        }
        self.look_up_and_record(path, value);
    }

    fn look_up_and_record(&mut self, path: &[u8], value: u64) {
        let [b'/', rest @ ..] = path else { return };
        let name = rest.split(|byte| *byte == b'/').next().unwrap_or_default();
        if name.is_empty() {
            return;
        }

        self.recent = None;
        let Some(index) = self.find(name).ok().or_else(|| self.register(name)) else { return self.other.add(value) };
        let (_, tally) = &mut self.named[index];
        tally.add(value);

        if let Some(beginning) = path.first_chunk()
            && let Some(unused) = size_of::<u128>().checked_sub(name.len() + 2)
        {
            let mask = u128::MAX << (8 * unused);
            self.recent = Some(Recent { index, prefix: u128::from_be_bytes(*beginning) & mask, mask });
        }
    }

    fn find(&self, name: &[u8]) -> Result<usize, usize> {
        self.named.binary_search_by(|(known, _)| known.name.as_bytes().cmp(name))
    }

    #[cold]
    fn forget_deleted(&mut self) {
        self.deletions = self.names.0.deletions.load(Ordering::Acquire);
        self.named.retain(|(series, _)| series.is_live());
        self.recent = None;
    }

    /// Finds the shared series of `name`, or creates it if there is room.
    fn register(&mut self, name: &[u8]) -> Option<usize> {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
        if self.named.len() == NAMED_MAX || name.len() > NAME_BYTES_MAX || !name.iter().all(is_plain) {
            return None;
        }

        let text = str::from_utf8(name).ok().filter(|text| *text != OTHER)?;
        let names = self.names.clone();
        let mut all = names.0.series.lock();
        self.forget_deleted();
        if all.len() < NAMED_MAX && all.iter().all(|series| *series.name != *text) {
            all.push(Arc::new(Series { name: text.into(), is_deleted: AtomicBool::new(false) }));
        }

        // A copy of a full set tells without the lock that another name has no series.
        for series in all.iter().filter(|series| all.len() == NAMED_MAX || *series.name == *text) {
            if let Err(index) = self.find(series.name.as_bytes()) {
                self.named.insert(index, (series.clone(), Tally::default()));
            }
        }
        self.find(name).ok()
    }

    /// The tallies that are not empty, without those of deleted namespaces.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Tally)> {
        let live = self.named.iter().filter(|(series, _)| series.is_live());
        let named = live.map(|(series, tally)| (&*series.name, *tally));
        named.chain([(OTHER, self.other)]).filter(|(_, tally)| tally.count > 0)
    }
}

/// The quotas of each namespace. The sums of the tallies count.
#[derive(Clone, Debug, Default)]
pub struct QuotaTotals {
    pub count_limits: Namespaces,
    pub bytes_limits: Namespaces,
    pub count_usage: Namespaces,
    pub bytes_usage: Namespaces,
}

impl QuotaTotals {
    pub fn sharing(names: &Names) -> QuotaTotals {
        let empty = || Namespaces::sharing(names.clone());
        QuotaTotals { count_limits: empty(), bytes_limits: empty(), count_usage: empty(), bytes_usage: empty() }
    }

    /// Adds a quota, unless it has outlived its namespace in `tree`. A hard limit takes the place of a soft one.
    pub fn add(&mut self, tree: &Tree, Quota { path, limits, stats }: Quota<'_>) {
        if !path.split('/').nth(1).is_some_and(|namespace| exists(tree, namespace)) {
            return;
        }

        let in_force = |hard: i64, soft: i64| if hard >= 0 { hard } else { soft };
        for (totals, value) in [
            (&mut self.count_limits, in_force(limits.count_hard, limits.count)),
            (&mut self.bytes_limits, in_force(limits.bytes_hard, limits.bytes)),
            (&mut self.count_usage, stats.count),
            (&mut self.bytes_usage, stats.bytes),
        ] {
            if let Ok(value) = u64::try_from(value) {
                totals.record(path.as_bytes(), value);
            }
        }
    }
}
