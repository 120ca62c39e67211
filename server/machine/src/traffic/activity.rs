//! What a client does: its current rate, its main operation and the path of that.

use corral_proto::OpCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    Request(OpCode),
    Event,
    NewSession,
    Reconnection,
}

impl Activity {
    /// Requests have the names of the Java client's methods.
    fn name(self) -> String {
        use OpCode::*;
        match self {
            Activity::Event => "watch events".to_owned(),
            Activity::NewSession => "new sessions".to_owned(),
            Activity::Reconnection => "reconnections".to_owned(),
            Activity::Request(Create2 | CreateContainer | CreateTtl) => "create".to_owned(),
            Activity::Request(GetChildren2) => "getChildren".to_owned(),
            Activity::Request(SetWatches2) => "setWatches".to_owned(),
            Activity::Request(op) => {
                let mut name = format!("{op:?}");
                name[..1].make_ascii_lowercase();
                name
            }
        }
    }
}

/// What a session or an address does now, or else what it did last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Doing {
    /// Its operations, handshakes and watch events per second, in the last few seconds.
    pub per_second: f64,
    /// What causes most of its load.
    pub operation: String,
    /// The node, or the subtree as `/a/**`, that has most of these operations. Empty if there is none.
    pub path: String,
    pub has_ended: bool,
}

impl Doing {
    /// Finds the main operation among samples, each of which has a path and a share of the load.
    pub(super) fn of<'a>(per_second: f64, samples: impl Iterator<Item = (Activity, &'a str, f64)>) -> Doing {
        let mut by_activity: BTreeMap<Activity, Vec<(&str, f64)>> = BTreeMap::new();
        for (activity, path, share) in samples {
            by_activity.entry(activity).or_default().push((path, share));
        }

        // A client that opens a session for each request has as many of those as it has requests.
        let weigh = |(activity, paths): &(Activity, Vec<(&str, f64)>)| {
            sum(paths) * if *activity == Activity::NewSession && paths.len() > 1 { 4.0 } else { 1.0 }
        };
        let main = by_activity.into_iter().max_by(|one, other| weigh(one).total_cmp(&weigh(other)));
        let Some((activity, paths)) = main else { return Doing::default() };
        Doing { per_second, operation: activity.name(), path: main_path(paths), has_ended: false }
    }

    /// Adds what another member has seen of the same client.
    pub(super) fn merge(&mut self, other: &Doing) {
        let per_second = self.per_second + other.per_second;
        let has_ended = self.has_ended && other.has_ended;
        if other.per_second > self.per_second {
            self.clone_from(other);
        }
        self.per_second = per_second;
        self.has_ended = has_ended;
    }
}

fn sum(paths: &[(&str, f64)]) -> f64 {
    paths.iter().map(|(_, share)| share).sum()
}

/// The node or the deepest subtree that has more than half of the shares.
fn main_path(mut paths: Vec<(&str, f64)>) -> String {
    paths.sort_by_key(|(path, _)| *path);
    let half = sum(&paths) / 2.0;

    // Paths with a common prefix are neighbours, so a majority includes the weighted median.
    let mut below = 0.0;
    let median = paths.iter().find(|(_, share)| {
        below += share;
        below >= half
    });
    let median = median.map_or("", |(path, _)| path);
    let has_majority = |matches: &dyn Fn(&str) -> bool| {
        paths.iter().filter(|(path, _)| matches(path)).map(|(_, share)| share).sum::<f64>() > half
    };

    if has_majority(&|path| path == median) {
        return median.to_owned();
    }
    let mut subtrees = median.rmatch_indices('/').map(|(end, _)| &median[..=end]);
    subtrees
        .find(|prefix| has_majority(&|path| path.starts_with(*prefix)))
        .map_or(String::new(), |it| format!("{it}**"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_main_path_is_the_deepest_one_with_a_majority() {
        let main = |paths: &[&str]| main_path(paths.iter().map(|path| (*path, 1.0)).collect());
        assert_eq!(main(&["/a", "/hot", "/hot"]), "/hot");
        assert_eq!(main(&["/a/locks/1", "/a/locks/2", "/a/locks/3", "/a/other", "/z"]), "/a/locks/**");
        assert_eq!(main(&["/a", "/b", "/c"]), "/**");
        assert_eq!(main(&["", "", "/c"]), "");
    }
}
