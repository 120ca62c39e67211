//! The faults: each removes, corrupts, rolls back or swaps one part of a server's directories.

use super::base::Base;
use super::image::{Image, find};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};

/// Replaces some paths by those of another image, which may lack them.
pub(super) struct Fault {
    pub(super) name: String,
    paths: Vec<PathBuf>,
    source: Image,
    /// Corruption does not bring back a file that another fault has removed.
    is_corruption: bool,
}

impl Fault {
    pub(super) fn apply(&self, image: &mut Image) {
        for path in &self.paths {
            if !self.is_corruption || image.file(path).is_some() {
                image.replace(path, &self.source);
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Action {
    Remove,
    Corrupt,
    RollBack,
    RollFarBack,
    Swap,
}

/// All faults that change `base`. A directory precedes its files, so that both faults of a pair take effect.
pub(super) fn all(base: &Base, seed: u64) -> Vec<Fault> {
    use Action::{Corrupt, Remove, RollBack, RollFarBack, Swap};

    let mut list = List { base, rng: SmallRng::seed_from_u64(seed), faults: Vec::new() };
    let log = base.host.log_volume().join("corral-log");

    // If the only volume is replaced, nothing remains that could prove a loss, except for a member's id.
    if base.host.has_log_volume {
        list.add("data-volume", &["data"], &[Remove, RollBack, RollFarBack, Swap]);
        list.add("log-volume", &["log"], &[Remove, RollBack, Swap]);
    } else if base.host.id.is_some() {
        list.add("volume", &["data"], &[Remove, Swap]);
    }

    list.add("log", &[&log], &[Remove, RollBack, RollFarBack, Swap]);
    list.add("snapshot-directory", &["data/corral-snapshots"], &[Remove, RollFarBack, Swap]);
    list.add("membership", &["data/membership"], &[Remove, RollBack, Swap]);

    let segments: Vec<&Path> = base.current.files("log-").map(|(path, _)| path).collect();
    let mut used = segments.clone();
    used.retain(|path| find(base.current.file(path).unwrap(), "/node-").is_some());
    list.add("all-segments", &segments, &[Remove]);
    list.add("first-segment", &[used[0]], &[Remove, Corrupt]);
    list.add("middle-segment", &[used[used.len() - 2]], &[Remove, Corrupt]);
    list.add("last-segment", &[used[used.len() - 1]], &[Remove, Corrupt, Swap]);

    let snapshots: Vec<&Path> = base.current.files("snapshot-").map(|(path, _)| path).collect();
    list.add("newest-snapshot", &[snapshots[snapshots.len() - 1]], &[Remove, Corrupt]);
    if snapshots.len() > 1 {
        list.add("all-snapshots", &snapshots, &[Corrupt]);
    }

    list.add("fuzzy-range", &["data/corral-snapshots/fuzzy-range"], &[Remove, Corrupt]);
    list.add("data-identity", &["data/corral-identity"], &[Remove, Corrupt, Swap]);
    list.add("log-volume-identity", &["log/corral-identity"], &[Remove, Corrupt, Swap]);
    list.add("log-identity", &[log.join("corral-identity")], &[Remove, Corrupt, Swap]);
    list.add("mark", &["data/corral-log-end"], &[Remove, Corrupt, RollBack, Swap]);
    list.add("epochs", &["data/epochs"], &[Remove, Corrupt, RollBack, Swap]);
    list.add("epochs-copy", &["log/epochs"], &[Remove, Corrupt, RollBack, Swap]);
    list.add("member-list", &["data/membership/zoo.cfg.dynamic"], &[Remove, Corrupt]);
    list.add("import-record", &["data/corral-imported"], &[Remove, Corrupt]);
    list.add("lock", &["data/corral.lock"], &[Remove]);

    let fences = ["data/version-2", "log/version-2"];
    list.add("fences", &fences, &[Remove]);
    list.faults.push(Fault {
        name: "add-zookeeper-data".to_owned(),
        paths: fences.map(PathBuf::from).to_vec(),
        source: base.zookeeper.clone(),
        is_corruption: false,
    });
    list.faults
}

struct List<'a> {
    base: &'a Base,
    rng: SmallRng,
    faults: Vec<Fault>,
}

impl List<'_> {
    fn add(&mut self, part: &str, paths: &[impl AsRef<Path>], actions: &[Action]) {
        let paths: Vec<PathBuf> = paths.iter().map(|path| path.as_ref().to_owned()).collect();
        if !self.base.current.0.contains_key(&paths[0]) {
            return;
        }

        for action in actions {
            let (verb, source) = match action {
                Action::Remove => ("remove", Image::default()),
                Action::Corrupt => ("corrupt", self.corrupt(&paths)),
                Action::RollBack => ("roll-back", self.base.recent.clone()),
                Action::RollFarBack => ("roll-far-back", self.base.old.clone()),
                Action::Swap => ("swap", self.base.other.clone()),
            };
            self.faults.push(Fault {
                name: format!("{verb}-{part}"),
                paths: paths.clone(),
                source,
                is_corruption: matches!(action, Action::Corrupt),
            });
        }
    }

    /// Inverts one byte of each file. Most of a segment is padding, so there the byte belongs to the first write.
    fn corrupt(&mut self, paths: &[PathBuf]) -> Image {
        let mut image = Image::default();
        let random = self.rng.random::<u32>() as usize;

        for path in paths {
            let mut bytes = self.base.current.file(path).unwrap().to_vec();
            let offset = match find(&bytes, "/node-") {
                Some(write) if bytes.starts_with(b"CORRALTL") => write - 1 - random % 100,
                _ => random % bytes.len(),
            };
            bytes[offset] ^= 0xff;
            image.insert(path, Some(bytes.into()));
        }
        image
    }
}
