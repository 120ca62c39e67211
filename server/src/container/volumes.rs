//! What the entry point knows of a container's mounts, and of the data on them.
//!
//! **Invariants**: no I/O except through [`Container`]. A server does not start empty beside a volume that has data, or
//! on top of one, unless the operator requests that. A directory that does not outlive the container is named in a
//! warning.
//!
//! **Not here**: choosing the directories ([`super::layouts`]); the rules for an empty start ([`policy`]).

use crate::conversion::apache::directory::{self, LEVEL};
use crate::conversion::in_place::import::STAGED;
use crate::storage::policy::{self, MountedVolumes, Owner};
use crate::storage::refusal::StartRefusal;
use corral_engine::disk::filesystem::MountEntry;
use corral_engine::history::inventory;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

/// The variable with which the operator accepts an empty start.
pub(super) const START_EMPTY: &str = "CORRAL_START_EMPTY";
/// A volume is searched for data down to this depth, and in this many directories, because it may have anything else.
const SEARCH_DEPTH: usize = 4;
const SEARCHED_MAX: usize = 100_000;

pub(crate) struct Entry {
    pub(super) path: PathBuf,
    /// False for a symbolic link.
    pub(super) is_dir: bool,
}

impl Entry {
    /// Empty if it is not UTF-8.
    pub(super) fn name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }
}

pub(crate) trait Container {
    fn read(&self, path: &Path) -> io::Result<String>;
    fn exists(&self, path: &Path) -> bool;
    /// The entries of a directory. Empty for anything else.
    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>>;
    /// The absolute path without symbolic links, as far as it exists.
    fn resolve(&self, path: &Path) -> PathBuf;
}

/// A mount other than the root and the kernel's file systems.
struct Mount {
    at: PathBuf,
    /// The runtime has created it because the image declares it, and discards it with the container.
    is_anonymous: bool,
    is_writable: bool,
}

#[derive(Default)]
struct Search {
    /// The directories with data.
    found: Vec<PathBuf>,
    /// The writable volumes that may have more of them.
    gaps: Vec<Gap>,
}

/// A volume that could not be searched completely.
struct Gap {
    volume: PathBuf,
    reason: String,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`.
    fn parse(line: &str) -> Option<Mount> {
        let MountEntry { root, point: at, options, .. } = MountEntry::parse(line)?;
        let is_writable = options.starts_with("rw");

        // Docker, podman and containerd name such a volume with 64 hexadecimal digits.
        let is_id = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_anonymous = matches!(
            Vec::from_iter(root.split('/'))[..],
            [.., "volumes", name] | [.., name, "_data"] if is_id(name)
        );

        let is_system = at.parent().is_none() || ["/proc", "/sys", "/dev"].iter().any(|dir| at.starts_with(dir));
        (!is_system).then_some(Mount { at, is_anonymous, is_writable })
    }
}

impl dyn Container + '_ {
    /// Returns true if ZooKeeper or Corral has stored data in this directory.
    pub(super) fn has_data(&self, dir: impl AsRef<Path>) -> bool {
        self.list(dir.as_ref()).is_ok_and(|entries| entries.iter().any(|entry| self.is_data(entry)))
    }

    fn is_data(&self, entry: &Entry) -> bool {
        match entry.name() {
            // A directory that cannot be listed may have data.
            LEVEL => {
                self.list(&entry.path).ok().is_none_or(|files| files.iter().any(|file| directory::is_data(file.name())))
            }
            // An import that was interrupted has left its staging directory.
            name => inventory::is_data(name) || name.starts_with(STAGED),
        }
    }

    /// Returns true if `dir` is known to have no entries.
    pub(super) fn is_empty(&self, dir: impl AsRef<Path>) -> bool {
        self.list(dir.as_ref()).is_ok_and(|entries| entries.is_empty())
    }

    /// Returns true if something is mounted exactly at `dir`.
    pub(super) fn is_mount_point(&self, dir: impl AsRef<Path>) -> bool {
        self.mounts().iter().any(|mount| mount.at == dir.as_ref())
    }

    /// Returns true if `dir` is on a volume that the user has mounted.
    pub(super) fn is_on_volume(&self, dir: impl AsRef<Path>) -> bool {
        self.mounts_above(dir.as_ref()).last().is_some_and(|mount| !mount.is_anonymous)
    }

    fn mounts(&self) -> Vec<Mount> {
        self.read(Path::new("/proc/self/mountinfo")).unwrap_or_default().lines().filter_map(Mount::parse).collect()
    }

    /// The mounts at `dir` and above it. The last one has the directory.
    fn mounts_above(&self, dir: &Path) -> Vec<Mount> {
        let dir = self.resolve(dir);
        let mut mounts = self.mounts();
        mounts.retain(|mount| dir.starts_with(&mount.at));
        mounts.sort_by_key(|mount| mount.at.components().count());
        mounts
    }

    fn search_volumes(&self) -> Search {
        let mut search = Search::default();
        let volumes: Vec<Mount> = self.mounts().into_iter().filter(|mount| !mount.is_anonymous).collect();
        for volume in &volumes {
            let gap = self.search(&volume.at, &volumes, &mut search.found);
            // Keys and secrets are often unreadable.
            let may_have_data = volume.is_writable && !["/etc", "/run"].iter().any(|dir| volume.at.starts_with(dir));
            if may_have_data && let Some(reason) = gap {
                search.gaps.push(Gap { volume: volume.at.clone(), reason });
            }
        }
        search
    }

    /// Adds the directories with data on the volume at `root`, without entering other `volumes`. Returns why there
    /// may be more.
    fn search(&self, root: &Path, volumes: &[Mount], found: &mut Vec<PathBuf>) -> Option<String> {
        // Storage systems show their snapshots in hidden directories.
        let is_searched = |entry: &Entry| {
            entry.is_dir
                && !entry.name().starts_with('.')
                && entry.name() != "lost+found"
                && volumes.iter().all(|volume| volume.at != entry.path)
        };

        let mut queue = VecDeque::from([(root.to_owned(), 0)]);
        let mut gap = None;
        for _ in 0..SEARCHED_MAX {
            let Some((dir, depth)) = queue.pop_front() else { return gap };
            match self.list(&dir) {
                Err(error) => gap = Some(format!("{} cannot be searched for data: {error}", dir.display())),
                Ok(entries) if entries.iter().any(|entry| self.is_data(entry)) => found.push(dir),
                Ok(entries) if depth < SEARCH_DEPTH => {
                    queue.extend(entries.into_iter().filter(is_searched).map(|entry| (entry.path, depth + 1)));
                    queue.truncate(SEARCHED_MAX);
                }
                Ok(_) => {}
            }
        }
        Some(format!("{} has too many directories to be searched for data", root.display()))
    }
}

pub(super) struct Directories<'a> {
    pub(super) data: &'a Path,
    pub(super) log: &'a Path,
    /// The ids of the other members, whose directories may be on the same volume.
    pub(super) peers: Vec<String>,
}

impl Directories<'_> {
    /// Applies [`policy::check_empty_start`] if the server would start empty.
    pub(super) fn check_empty_start(&self, container: &dyn Container) -> Result<Vec<String>, StartRefusal> {
        if container.has_data(self.data) || container.has_data(self.log) {
            return Ok(Vec::new());
        }
        policy::check_empty_start(self.data, self.read_volumes(container))
    }

    fn read_volumes(&self, container: &dyn Container) -> MountedVolumes {
        let hidden = match &container.mounts_above(self.data)[..] {
            [above @ .., Mount { at, is_anonymous: true, .. }] => {
                above.iter().find(|mount| !mount.is_anonymous).map(|hidden| (at.clone(), hidden.at.clone()))
            }
            _ => None,
        };

        let Search { found, gaps } = container.search_volumes();
        let own_volumes = [self.data, self.log].map(|dir| container.mounts_above(dir).pop());
        let (own_gaps, other_gaps): (Vec<_>, Vec<_>) =
            gaps.into_iter().partition(|gap| own_volumes.iter().flatten().any(|own| own.at == gap.volume));

        MountedVolumes {
            hidden,
            has_data_dir: container.is_on_volume(self.data),
            data: found.iter().map(|dir| (dir.clone(), self.owner(container, dir))).collect(),
            own_gaps: own_gaps.into_iter().map(|gap| gap.reason).collect(),
            other_gaps: other_gaps.into_iter().map(|gap| gap.reason).collect(),
        }
    }

    fn owner(&self, container: &dyn Container, dir: &Path) -> Owner {
        match container.read(&dir.join("myid")) {
            Ok(id) if self.peers.iter().any(|peer| peer == id.trim()) => Owner::Peer,
            Ok(_) => Owner::NoPeer,
            Err(_) => Owner::Unknown,
        }
    }

    /// One warning for each directory that is on no volume, and one for the data on a volume that such a `dataDir` may
    /// hide.
    pub(super) fn warnings(&self, container: &dyn Container) -> Vec<String> {
        let mut dirs = vec![("dataDir", self.data)];
        if self.log != self.data {
            dirs.push(("dataLogDir", self.log));
        }

        let mut warnings = Vec::new();
        for (key, dir) in dirs {
            let place = match container.mounts_above(dir).last() {
                Some(mount) if mount.is_anonymous => "on an anonymous volume",
                Some(_) => continue,
                None => "on no volume",
            };
            warnings.push(format!(
                "{}: {key} is {place}, so its data is lost with this container; mount a volume there",
                dir.display()
            ));
        }

        let is_unused = |dir: &&PathBuf| [self.data, self.log].iter().all(|own| container.resolve(own) != **dir);
        if !container.is_on_volume(self.data)
            && let Some(other) = container.search_volumes().found.iter().find(is_unused)
        {
            warnings
                .push(format!("{}: this volume has data that the server does not use; check dataDir", other.display()));
        }
        warnings
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The contents that make a path a directory that cannot be listed.
    const UNREADABLE: &str = "unreadable directory";

    /// Paths and their contents.
    pub(crate) struct Files<'a>(pub(crate) &'a [(&'a str, &'a str)]);

    impl Container for Files<'_> {
        fn read(&self, path: &Path) -> io::Result<String> {
            let found = self.0.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned()).ok_or(io::ErrorKind::NotFound.into())
        }

        fn exists(&self, path: &Path) -> bool {
            self.0.iter().any(|(name, _)| Path::new(name).starts_with(path))
        }

        fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
            if self.read(dir).is_ok_and(|text| text == UNREADABLE) {
                return Err(io::ErrorKind::PermissionDenied.into());
            }

            let is_file = |path: &Path| self.read(path).is_ok_and(|text| text != UNREADABLE);
            let paths = self.0.iter().flat_map(|(name, _)| Path::new(name).ancestors());
            let entry = |path: &Path| Entry { path: path.to_owned(), is_dir: !is_file(path) };
            Ok(paths.filter(|path| path.parent() == Some(dir)).map(entry).collect())
        }

        fn resolve(&self, path: &Path) -> PathBuf {
            path.to_owned()
        }
    }

    #[test]
    fn the_anonymous_volumes_of_each_runtime_are_recognized() {
        for (root, expected) in [
            ("/var/lib/docker/volumes/ID/_data", true),
            ("/ID/_data", true),
            ("/var/lib/containerd/io.containerd.grpc.v1.cri/containers/ID/volumes/ID", true),
            ("/var/lib/docker/volumes/zk/_data", false),
            ("/var/lib/kubelet/plugins/kubernetes.io/csi/disk/ID/globalmount", false),
            // A claim on a node that is itself a container.
            ("/var/lib/docker/volumes/ID/_data/local-path-provisioner/claim", false),
        ] {
            let line = format!("1 2 0:3 {} /data rw", root.replace("ID", &"0f".repeat(32)));
            assert_eq!(Mount::parse(&line).unwrap().is_anonymous, expected, "{root}");
        }
    }

    /// Regression: an unreadable directory on any writable volume prevented the first start.
    #[test]
    fn an_unreadable_directory_prevents_an_empty_start_only_on_the_servers_own_volumes() {
        let mounts = ["/data", "/log", "/backup", "/data/keys"].map(|at| format!("1 2 0:3 /srv {at} rw\n")).concat();
        let directories = Directories { data: Path::new("/data/zk"), log: Path::new("/log"), peers: Vec::new() };
        let check =
            |dir| directories.check_empty_start(&Files(&[("/proc/self/mountinfo", &mounts), (dir, UNREADABLE)]));

        for dir in ["/backup", "/backup/private", "/data/keys/private"] {
            let warnings = check(dir).unwrap();
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].contains(&format!("{dir} cannot be searched")), "{warnings:?}");
        }
        for dir in ["/data/zk", "/data/old", "/log"] {
            let error = check(dir).unwrap_err().to_string();
            assert!(error.contains(&format!("{dir} cannot be searched")), "{error}");
        }
    }

    #[test]
    fn a_new_member_may_share_a_volume_only_with_its_peers() {
        let starts = |data: &str, id| {
            let files = [
                ("/proc/self/mountinfo", "1 2 0:3 /srv /v rw"),
                ("/v/a/myid", id),
                ("/v/a/corral-identity", ""),
                ("/v/b/corral-log", ""),
            ];
            let directories = Directories { data: Path::new(data), log: Path::new(data), peers: vec!["2".into()] };
            directories.check_empty_start(&Files(&files)).is_ok()
        };
        assert_eq!(
            [starts("/v/new", "2\n"), starts("/v/new", "1"), starts("/new", "2"), starts("/v/a", "1")],
            [true, false, false, true]
        );
    }
}
