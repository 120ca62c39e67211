//! The busiest sessions, addresses, paths and subtrees, from the samples of one server or merged from several.
//!
//! **Invariant**: a list has whatever causes `SHARE_MIN` of a measure, up to `ROWS_MAX` rows. So merging the lists of
//! all members misses at most that share.

use super::reservoir::Second;
use crate::stages::client::Client;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SHARE_MIN: f64 = 0.002;
const ROWS_MAX: usize = 1500;
/// A list has this many rows even if the load is spread evenly.
const ROWS_MIN: usize = 10;

/// What is counted. Each operation of a multi counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// Operations that change nothing, except pings.
    Reads,
    /// Other operations, and handshakes.
    Writes,
    /// The bytes of requests, of the replies to reads, and of watch events.
    Bytes,
}

impl Measure {
    /// All measures, in order.
    pub const ALL: [Measure; 3] = [Measure::Reads, Measure::Writes, Measure::Bytes];
}

/// Each [`Measure`] per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the measures describe them")]
pub struct Rates {
    pub reads: f64,
    pub writes: f64,
    pub bytes: f64,
}

impl Rates {
    fn only(measure: Measure, rate: f64) -> Rates {
        let [reads, writes, bytes] = Measure::ALL.map(|other| if other == measure { rate } else { 0.0 });
        Rates { reads, writes, bytes }
    }

    fn add(&mut self, other: Rates) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.bytes += other.bytes;
    }

    /// The shares of `total`, in the order of [`Measure::ALL`].
    pub fn shares(&self, total: &Rates) -> [f64; 3] {
        [share(self.reads, total.reads), share(self.writes, total.writes), share(self.bytes, total.bytes)]
    }

    /// The largest of these shares.
    pub fn largest_share(&self, total: &Rates) -> f64 {
        self.shares(total).into_iter().fold(0.0, f64::max)
    }

    /// The share of all operations or of the bytes, whichever is larger.
    pub fn overall_share(&self, total: &Rates) -> f64 {
        share(self.reads + self.writes, total.reads + total.writes).max(share(self.bytes, total.bytes))
    }
}

fn share(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}

/// A client, an address or a path with its load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Busy<K> {
    /// Who or what it is.
    pub name: K,
    /// Its load.
    pub per_second: Rates,
}

/// The load of about the last minute. The lists begin with the largest share of any measure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Load {
    /// The time that it covers.
    pub seconds: f64,
    /// The whole load.
    pub per_second: Rates,
    /// By session.
    pub sessions: Vec<Busy<Client>>,
    /// By IP address, which also finds clients that keep opening sessions.
    pub addresses: Vec<Busy<String>>,
    /// By node.
    pub paths: Vec<Busy<String>>,
    /// The load on the descendants of a node.
    pub subtrees: Vec<Busy<String>>,
}

impl Load {
    pub(super) fn of(samples: &[Vec<Arc<Second>>; 3], window: Duration) -> Load {
        let seconds = window.as_secs_f64().max(1.0);
        let mut total = Rates::default();
        let mut clients: BTreeMap<&Client, Rates> = BTreeMap::new();
        let mut paths: BTreeMap<&str, Rates> = BTreeMap::new();
        for measure in Measure::ALL {
            for (client, path, weight) in samples[measure as usize].iter().flat_map(|second| second.iter()) {
                let rates = Rates::only(measure, f64::from(weight) / seconds);
                total.add(rates);
                clients.entry(client).or_default().add(rates);
                paths.entry(path).or_default().add(rates);
            }
        }
        paths.remove("");

        let paths = Vec::from_iter(paths);
        let mut subtrees = Vec::new();
        find_subtrees(&paths, 1, &total, &mut subtrees);
        let addresses = summed(clients.iter().map(|(client, rates)| (&*client.address, *rates)));
        Load {
            seconds,
            per_second: total,
            sessions: ranked(by_session(clients), &total),
            addresses: ranked(addresses, &total),
            paths: ranked(paths, &total),
            subtrees: ranked(subtrees, &total),
        }
    }

    /// Adds the load of another member.
    pub fn merge(&mut self, other: &Load) {
        fn both<'a, K: Ord>(one: &'a [Busy<K>], other: &'a [Busy<K>]) -> BTreeMap<&'a K, Rates> {
            summed(one.iter().chain(other).map(|busy| (&busy.name, busy.per_second)))
        }

        self.seconds = self.seconds.max(other.seconds);
        self.per_second.add(other.per_second);
        let total = &self.per_second;
        self.sessions = ranked(by_session(both(&self.sessions, &other.sessions)), total);
        self.addresses = ranked(both(&self.addresses, &other.addresses), total);
        self.paths = ranked(both(&self.paths, &other.paths), total);
        self.subtrees = ranked(both(&self.subtrees, &other.subtrees), total);
    }
}

fn summed<K: Ord>(rows: impl Iterator<Item = (K, Rates)>) -> BTreeMap<K, Rates> {
    let mut sums: BTreeMap<K, Rates> = BTreeMap::new();
    for (key, rates) in rows {
        sums.entry(key).or_default().add(rates);
    }
    sums
}

/// Merges the rows of a session from before and after its authentication. The latter sorts last, and gives the name.
fn by_session(clients: BTreeMap<&Client, Rates>) -> Vec<(&Client, Rates)> {
    let mut sessions: Vec<(&Client, Rates)> = Vec::new();
    for (client, mut rates) in clients {
        if let Some((_, earlier)) = sessions.pop_if(|(last, _)| last.session == client.session) {
            rates.add(earlier);
        }
        sessions.push((client, rates));
    }
    sessions
}

fn ranked<'a, K>(rows: impl IntoIterator<Item = (&'a K, Rates)>, total: &Rates) -> Vec<Busy<K::Owned>>
where
    K: ToOwned + ?Sized + 'a,
{
    let mut rows: Vec<_> = rows.into_iter().map(|(name, rates)| (rates.largest_share(total), name, rates)).collect();
    rows.sort_by(|(one, ..), (other, ..)| other.total_cmp(one));
    rows.truncate(rows.partition_point(|(share, ..)| *share >= SHARE_MIN).clamp(ROWS_MIN, ROWS_MAX));
    rows.into_iter().map(|(_, name, per_second)| Busy { name: name.to_owned(), per_second }).collect()
}

/// Finds the busy subtrees in sorted `paths` whose first `common` bytes are equal. Paths are short, which bounds the
/// recursion.
fn find_subtrees<'a>(paths: &[(&'a str, Rates)], common: usize, total: &Rates, found: &mut Vec<(&'a str, Rates)>) {
    let next_ancestor = |path: &'a str| Some(&path[..common + path.get(common..)?.find('/')?]);
    for group in paths.chunk_by(|(one, _), (other, _)| next_ancestor(one) == next_ancestor(other)) {
        let (first, _) = group[0];
        let Some(root) = next_ancestor(first) else { continue };

        let mut sum = Rates::default();
        for (_, rates) in group {
            sum.add(*rates);
        }
        if sum.largest_share(total) >= SHARE_MIN {
            found.push((root, sum));
            find_subtrees(group, root.len() + 1, total, found);
        }
    }
}
