//! Exact counters for each namespace, which is ZooKeeper's word for the first component of a path.
//!
//! **Invariants**: the first `NAMED_MAX` namespaces keep their counters, and all others share [`OTHER`]. A name needs
//! no escaping in any output.

use crate::stages::distribution::Tally;
use corral_engine::tree::quota::Quota;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Upper bound for the namespaces with their own series.
pub(crate) const NAMED_MAX: usize = 64;
/// The series of the remaining ones.
pub const OTHER: &str = "_other";
const NAME_BYTES_MAX: usize = 64;

/// The namespaces that have a series. The cores share them, so that a count never moves to another series.
#[derive(Clone, Debug, Default)]
pub struct Names(Arc<Mutex<BTreeSet<Box<str>>>>);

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
    /// Sorted by name.
    named: Vec<(Box<str>, Tally)>,
    recent: Option<Recent>,
    other: Tally,
}

impl Namespaces {
    /// Tallies that agree on their names with all others that have these `names`.
    pub fn sharing(names: Names) -> Namespaces {
        Namespaces { names, ..Namespaces::default() }
    }

    /// Adds `value` to the tally of the namespace of `path`. The root has none.
    #[inline(always)]
    pub fn record(&mut self, path: &[u8], value: u64) {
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
        self.named.binary_search_by(|(known, _)| known.as_bytes().cmp(name))
    }

    /// Gives `name` a series if possible, and learns the names that other cores have registered.
    fn register(&mut self, name: &[u8]) -> Option<usize> {
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
        if self.named.len() == NAMED_MAX || name.len() > NAME_BYTES_MAX || !name.iter().all(is_plain) {
            return None;
        }

        let text = str::from_utf8(name).ok().filter(|text| *text != OTHER)?;
        let mut names = self.names.0.lock();
        if names.len() < NAMED_MAX {
            names.insert(text.into());
        }
        for known in names.iter() {
            if let Err(index) = self.find(known.as_bytes()) {
                self.named.insert(index, (known.clone(), Tally::default()));
            }
        }
        self.find(name).ok()
    }

    /// The tallies that are not empty.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Tally)> {
        let named = self.named.iter().map(|(name, tally)| (&**name, *tally));
        named.chain([(OTHER, self.other)]).filter(|(_, tally)| tally.count > 0)
    }
}

/// The quotas of each namespace. The sums of the tallies count.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the names say it")]
pub struct QuotaTotals {
    pub count_limits: Namespaces,
    pub bytes_limits: Namespaces,
    pub count_usage: Namespaces,
    pub bytes_usage: Namespaces,
}

impl QuotaTotals {
    /// Adds a quota. A hard limit takes the place of a soft one.
    pub fn add(&mut self, Quota { path, limits, stats }: Quota<'_>) {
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
