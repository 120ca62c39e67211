//! The busiest sessions, addresses, paths and subtrees, from the samples of one server or merged from several.
//!
//! **Invariant**: a list has whatever causes `SHARE_MIN` of a measure, up to `ROWS_MAX` rows. So merging the lists of
//! all members misses at most that share.

use super::activity::{Activity, Doing};
use super::errors::REJECTIONS;
use super::reservoir::{self, Sample, Second};
use crate::stages::client::Client;
use corral_proto::{ErrorCode, SessionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SHARE_MIN: f64 = 0.002;
const ROWS_MAX: usize = 1500;
/// A list has this many rows even if the load is spread evenly.
const ROWS_MIN: usize = 10;
/// The recent window moves in steps of this length, and is between one and two steps long.
pub const RECENT_STEP: Duration = Duration::from_secs(5);
/// The size of a watch event without its path.
const EVENT_BYTES: usize = 32;

/// When the recent window that ends `now` has begun. Every rate that an operator sees is measured over this window.
pub fn recent_start(now: Duration) -> Duration {
    let step = RECENT_STEP.as_secs();
    Duration::from_secs((now.as_secs() / step).saturating_sub(1) * step)
}

/// What is counted. Each operation of a multi counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// Operations that change nothing, except pings.
    Reads,
    /// Other operations, and handshakes.
    Writes,
    /// The bytes of requests, of the replies to reads, and of watch events.
    Bytes,
    /// Operations that have failed without being rejected.
    Errors,
    /// Operations that were rejected. They have their own samples, so that a flood of other errors cannot hide them.
    Rejections,
}

impl Measure {
    /// All measures, in order.
    pub const ALL: [Measure; 5] =
        [Measure::Reads, Measure::Writes, Measure::Bytes, Measure::Errors, Measure::Rejections];

    #[inline]
    pub(super) fn of_failure(error: ErrorCode) -> Measure {
        if REJECTIONS.contains(&error) { Measure::Rejections } else { Measure::Errors }
    }
}

/// Each [`Measure`] per second, and what is a part of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    pub reads: f64,
    pub writes: f64,
    pub bytes: f64,
    /// Watch events, which otherwise count only as bytes.
    pub events: f64,
    /// The writes that are handshakes for a new session.
    pub new_sessions: f64,
    /// The writes that are other handshakes.
    pub reconnections: f64,
    /// The operations that have failed. All those of a multi fail together.
    pub errors: f64,
    /// The errors that are [`REJECTIONS`].
    pub rejections: f64,
}

impl Rates {
    fn of_sample(measure: Measure, activity: Activity, path: &str, rate: f64) -> Rates {
        let [reads, writes, bytes, errors, rejections] =
            Measure::ALL.map(|other| if other == measure { rate } else { 0.0 });
        Rates {
            reads,
            writes,
            bytes,
            events: if activity == Activity::Event { bytes / (EVENT_BYTES + path.len()) as f64 } else { 0.0 },
            new_sessions: if activity == Activity::NewSession { writes } else { 0.0 },
            reconnections: if activity == Activity::Reconnection { writes } else { 0.0 },
            errors: errors + rejections,
            rejections,
        }
    }

    fn add(&mut self, other: Rates) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.bytes += other.bytes;
        self.events += other.events;
        self.new_sessions += other.new_sessions;
        self.reconnections += other.reconnections;
        self.errors += other.errors;
        self.rejections += other.rejections;
    }

    /// A small client may have samples of its failures, and none of its requests.
    fn requests(&self) -> f64 {
        (self.reads + self.writes).max(self.errors)
    }

    fn operations(&self) -> f64 {
        self.requests() + self.events
    }

    /// The writes that are no handshakes.
    pub fn write_requests(&self) -> f64 {
        (self.writes - self.new_sessions - self.reconnections).max(0.0)
    }

    /// The share of its own operations that have failed.
    pub fn failed_share(&self) -> f64 {
        share(self.errors, self.requests())
    }

    /// The shares of `total`, in the order of [`Measure::ALL`].
    pub fn shares(&self, total: &Rates) -> [f64; Measure::ALL.len()] {
        [
            share(self.reads, total.reads),
            share(self.writes, total.writes),
            share(self.bytes, total.bytes),
            share(self.errors, total.errors),
            share(self.rejections, total.rejections),
        ]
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

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ErrorRate {
    /// The protocol's name of the error.
    pub name: String,
    /// The operations that fail with it.
    pub per_second: f64,
}

/// Adds up the rates of each error. The most frequent one comes first.
fn by_error<'a>(rates: impl Iterator<Item = (&'a str, f64)>) -> Vec<ErrorRate> {
    let mut sums: BTreeMap<&str, f64> = BTreeMap::new();
    for (name, rate) in rates {
        *sums.entry(name).or_default() += rate;
    }

    let sums = sums.into_iter().map(|(name, per_second)| ErrorRate { name: name.to_owned(), per_second });
    let mut errors = Vec::from_iter(sums);
    errors.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
    errors
}

/// A client, an address or a path with its load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Busy<K> {
    pub name: K,
    pub per_second: Rates,
    /// What it does now. `None` for a path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub now: Option<Doing>,
    /// Its errors, the most frequent one first.
    pub errors: Vec<ErrorRate>,
}

impl<K> Busy<K> {
    /// Adds what another member has seen of it.
    fn merge(&mut self, other: &Busy<K>) {
        self.per_second.add(other.per_second);
        match (&mut self.now, &other.now) {
            (Some(now), Some(other)) => now.merge(other),
            (None, other) => self.now.clone_from(other),
            (Some(_), None) => {}
        }

        let all = self.errors.iter().chain(&other.errors);
        self.errors = by_error(all.map(|error| (&*error.name, error.per_second)));
    }
}

/// One sample, as a rate over the whole window.
#[derive(Clone, Copy)]
struct Observation<'a> {
    client: &'a Client,
    activity: Activity,
    error: Option<ErrorCode>,
    path: &'a str,
    rates: Rates,
    is_recent: bool,
}

fn errors_of(observations: &[Observation<'_>]) -> Vec<ErrorRate> {
    by_error(observations.iter().filter_map(|it| Some((it.error?.name(), it.rates.errors))))
}

/// The whole load of the [recent window](recent_start).
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct RecentLoad {
    /// The time that it covers.
    pub seconds: f64,
    pub per_second: Rates,
}

/// The load of about the last minute. The lists begin with the largest share of any measure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Load {
    /// The time that it covers.
    pub seconds: f64,
    pub per_second: Rates,
    pub recent: RecentLoad,
    pub sessions: Vec<Busy<Client>>,
    /// By IP address, which also finds clients that keep opening sessions.
    pub addresses: Vec<Busy<String>>,
    pub paths: Vec<Busy<String>>,
    /// The load on the descendants of a node.
    pub subtrees: Vec<Busy<String>>,
}

impl Load {
    pub(super) fn of(samples: &[Vec<(u64, Arc<Second>)>; Measure::ALL.len()], now: Duration) -> Load {
        let seconds = reservoir::window(now).as_secs_f64().max(1.0);
        let first_recent = recent_start(now).as_secs();
        let recent_seconds = (now - recent_start(now)).as_secs_f64().max(1.0);

        let mut all = Vec::new();
        let mut total = Rates::default();
        let mut recent = RecentLoad { seconds: recent_seconds, ..RecentLoad::default() };
        for measure in Measure::ALL {
            for (at, second) in &samples[measure as usize] {
                let is_recent = *at >= first_recent;
                for (sample, path, weight) in second.iter() {
                    let Sample { activity, error, ref client, .. } = *sample;
                    let over = |seconds: f64| Rates::of_sample(measure, activity, path, f64::from(weight) / seconds);
                    let rates = over(seconds);
                    total.add(rates);
                    if is_recent {
                        recent.per_second.add(over(recent_seconds));
                    }
                    all.push(Observation { client, activity, error, path, rates, is_recent });
                }
            }
        }

        let (paths, subtrees) = rank_paths(&all, &total);
        let clients = Clients { total, recent_scale: seconds / recent_seconds };
        let addresses = clients.rank(&mut all, |client| &client.address, |client| client.address.clone());
        // A refused handshake has no session.
        let no_session = SessionId::NONE.to_string();
        all.retain(|observation| observation.client.session != no_session);
        let sessions = clients.rank(&mut all, |client| &client.session, Client::clone);

        Load { seconds, per_second: total, recent, sessions, addresses, paths, subtrees }
    }

    /// Adds the load of another member.
    pub fn merge(&mut self, other: &Load) {
        self.seconds = self.seconds.max(other.seconds);
        self.per_second.add(other.per_second);
        self.recent.seconds = self.recent.seconds.max(other.recent.seconds);
        self.recent.per_second.add(other.recent.per_second);

        let total = &self.per_second;
        merge_rows(&mut self.sessions, &other.sessions, |client| &client.session, total);
        merge_rows(&mut self.addresses, &other.addresses, String::as_str, total);
        merge_rows(&mut self.paths, &other.paths, String::as_str, total);
        merge_rows(&mut self.subtrees, &other.subtrees, String::as_str, total);
    }
}

fn rank_paths(all: &[Observation<'_>], total: &Rates) -> (Vec<Busy<String>>, Vec<Busy<String>>) {
    let mut paths: BTreeMap<&str, Rates> = BTreeMap::new();
    for observation in all.iter().filter(|it| !it.path.is_empty()) {
        paths.entry(observation.path).or_default().add(observation.rates);
    }
    let paths = Vec::from_iter(paths);
    let mut subtrees = Vec::new();
    find_subtrees(&paths, 1, total, &mut subtrees);

    let mut failures = Vec::from_iter(all.iter().filter(|it| it.error.is_some()).copied());
    failures.sort_by_key(|failure| failure.path);
    let row = |name: &str, per_second, first: &str, belongs: &dyn Fn(&str) -> bool| {
        let from_first = &failures[failures.partition_point(|failure| failure.path < first)..];
        let own = &from_first[..from_first.partition_point(|failure| belongs(failure.path))];
        Busy { name: name.to_owned(), per_second, now: None, errors: errors_of(own) }
    };
    let node_row = |(node, rates): (&str, Rates)| row(node, rates, node, &|path| path == node);
    let subtree_row = |(root, rates): (&str, Rates)| {
        let prefix = format!("{root}/");
        row(root, rates, &prefix, &|path| path.starts_with(&prefix))
    };

    let nodes = ranked(paths, |(_, rates)| rates, total).into_iter().map(node_row).collect();
    let subtrees = ranked(subtrees, |(_, rates)| rates, total).into_iter().map(subtree_row).collect();
    (nodes, subtrees)
}

struct Clients {
    total: Rates,
    /// Turns the rate of recent samples over the whole window into their current rate.
    recent_scale: f64,
}

impl Clients {
    /// A session has a description from before and one from after its authentication. The latter sorts last, and is
    /// the one that `name` gets.
    fn rank<K>(&self, all: &mut [Observation<'_>], key: fn(&Client) -> &str, name: fn(&Client) -> K) -> Vec<Busy<K>> {
        all.sort_by_key(|observation| (key(observation.client), observation.client));
        let groups = all.chunk_by(|one, other| key(one.client) == key(other.client));
        let groups = Vec::from_iter(groups.map(|group| (group, summed(group.iter().map(|it| it.rates)))));

        let row = |(group, per_second): (&[Observation<'_>], Rates)| Busy {
            name: name(group[group.len() - 1].client),
            per_second,
            now: Some(self.doing(group)),
            errors: errors_of(group),
        };
        ranked(groups, |(_, rates)| rates, &self.total).into_iter().map(row).collect()
    }

    fn doing(&self, group: &[Observation<'_>]) -> Doing {
        let recent = summed(group.iter().filter(|it| it.is_recent).map(|it| it.rates)).operations();
        // Writes count extra, because they are what makes a tree grow.
        let share_of = |rates: Rates| {
            share(rates.operations(), self.total.operations())
                + share(rates.bytes, self.total.bytes)
                + share(rates.writes, self.total.writes) / 4.0
        };
        let considered = group.iter().filter(|it| it.is_recent || recent == 0.0);
        // A failure repeats its request, so it counts only if no request was sampled.
        let has_requests = considered.clone().any(|it| it.error.is_none());
        let considered = considered.filter(|it| it.error.is_none() || !has_requests);
        Doing::of(recent * self.recent_scale, considered.map(|it| (it.activity, it.path, share_of(it.rates))))
    }
}

fn summed(all: impl Iterator<Item = Rates>) -> Rates {
    let mut sum = Rates::default();
    for rates in all {
        sum.add(rates);
    }
    sum
}

/// Of two names with the same key, the one that sorts last is kept.
fn merge_rows<K: Ord + Clone>(rows: &mut Vec<Busy<K>>, more: &[Busy<K>], key: fn(&K) -> &str, total: &Rates) {
    let mut all = std::mem::take(rows);
    all.extend_from_slice(more);
    all.sort_by(|one, other| (key(&one.name), &other.name).cmp(&(key(&other.name), &one.name)));

    all.dedup_by(|later, kept| {
        if key(&later.name) != key(&kept.name) {
            return false;
        }

        kept.merge(later);
        true
    });
    *rows = ranked(all, |busy| &busy.per_second, total);
}

/// Sorts rows by their largest share, and drops the negligible ones.
fn ranked<R>(mut rows: Vec<R>, rates: impl Fn(&R) -> &Rates, total: &Rates) -> Vec<R> {
    let share = |row: &R| rates(row).largest_share(total);
    rows.sort_by(|one, other| share(other).total_cmp(&share(one)));
    rows.truncate(rows.partition_point(|row| share(row) >= SHARE_MIN).clamp(ROWS_MIN, ROWS_MAX));
    rows
}

/// Finds the busy subtrees in sorted `paths` whose first `common` bytes are equal. Paths are short, which bounds the
/// recursion.
fn find_subtrees<'a>(paths: &[(&'a str, Rates)], common: usize, total: &Rates, found: &mut Vec<(&'a str, Rates)>) {
    let next_ancestor = |path: &'a str| Some(&path[..common + path.get(common..)?.find('/')?]);
    for group in paths.chunk_by(|(one, _), (other, _)| next_ancestor(one) == next_ancestor(other)) {
        let (first, _) = group[0];
        let Some(root) = next_ancestor(first) else { continue };

        let sum = summed(group.iter().map(|(_, rates)| *rates));
        if sum.largest_share(total) >= SHARE_MIN {
            found.push((root, sum));
            find_subtrees(group, root.len() + 1, total, found);
        }
    }
}
