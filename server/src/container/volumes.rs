//! What the entry point knows of a container's mounts, and whether a server may start on its directories.
//!
//! **Invariants**: no I/O except through [`Container`]. A server does not start empty beside a volume that has data, or on top of one,
//! unless the operator asks for that. A directory that does not outlive the container is named in a warning.
//!
//! **Not here**: choosing the directories ([`super::layouts`]).

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

/// The variable with which the operator accepts an empty start.
pub(super) const START_EMPTY: &str = "CORRAL_START_EMPTY";
/// A volume is searched for data down to this depth, and in this many directories, because it may have anything else.
const SEARCH_DEPTH: usize = 4;
pub(super) const SEARCHED_MAX: usize = 4096;

/// The container's file system.
pub(crate) trait Container {
    /// Reads a text file.
    fn read(&self, path: &Path) -> io::Result<String>;
    /// Returns true if there is such a file or directory.
    fn exists(&self, path: &Path) -> bool;
    /// The entries of a directory. Empty for anything else.
    fn list(&self, dir: &Path) -> Vec<PathBuf>;
    /// The absolute path without symbolic links, as far as it exists.
    fn resolve(&self, path: &Path) -> PathBuf;
}

/// A mount other than the root and the kernel's file systems.
struct Mount {
    at: PathBuf,
    /// The runtime has created it because the image declares it, and discards it with the container.
    is_anonymous: bool,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`.
    fn parse(line: &str) -> Option<Mount> {
        let mut fields = line.split(' ').skip(3);
        let (root, at) = (fields.next()?, PathBuf::from(fields.next()?.replace("\\040", " ")));
        // Docker, podman and containerd name such a volume with 64 hexadecimal digits.
        let is_id = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_anonymous = matches!(
            Vec::from_iter(root.split('/'))[..],
            [.., "volumes", name] | [.., name, "_data"] if is_id(name)
        );
        let is_system = at.parent().is_none() || ["/proc", "/sys", "/dev"].iter().any(|dir| at.starts_with(dir));
        (!is_system).then_some(Mount { at, is_anonymous })
    }
}

impl dyn Container + '_ {
    /// Returns true if ZooKeeper or Corral has stored data in this directory.
    pub(super) fn has_data(&self, dir: impl AsRef<Path>) -> bool {
        let path = |name| dir.as_ref().join(name);
        // An import that was interrupted has left its staging directory.
        let is_staged = |entry: &PathBuf| has_prefix(entry, "corral-import-");
        ["corral-log", "corral-identity"].into_iter().any(|name| self.exists(&path(name)))
            || !self.list(&path("version-2")).is_empty()
            || self.list(dir.as_ref()).iter().any(is_staged)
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
        let (dir, mut mounts) = (self.resolve(dir), self.mounts());
        mounts.retain(|mount| dir.starts_with(&mount.at));
        mounts.sort_by_key(|mount| mount.at.components().count());
        mounts
    }

    /// The directories with data on the volume at `root`.
    fn search(&self, root: &Path) -> Vec<PathBuf> {
        let (mut queue, mut found) = (VecDeque::from([(root.to_owned(), 0)]), Vec::new());
        for _ in 0..SEARCHED_MAX {
            let Some((dir, depth)) = queue.pop_front() else { break };
            if self.has_data(&dir) {
                found.push(dir);
            } else if depth < SEARCH_DEPTH {
                // Storage systems show their snapshots in hidden directories.
                let visible = self.list(&dir).into_iter().filter(|entry| !has_prefix(entry, "."));
                queue.extend(visible.map(|entry| (entry, depth + 1)));
                queue.truncate(SEARCHED_MAX);
            }
        }
        found
    }
}

fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
}

/// The directories of a server that is about to start.
pub(super) struct Directories<'a> {
    pub(super) data: &'a Path,
    pub(super) log: &'a Path,
    /// The ids of the other members, whose directories may be on the same volume.
    pub(super) peers: Vec<String>,
}

impl Directories<'_> {
    /// Checks that the server would not hide data by starting empty.
    ///
    /// # Errors
    /// One line for the operator.
    pub(super) fn check_empty_start(&self, container: &dyn Container) -> Result<(), String> {
        let (data, remedy) = (self.data.display(), format!("or set {START_EMPTY}=true to start with an empty tree"));
        if container.has_data(self.data) || container.has_data(self.log) {
            return Ok(());
        }
        if let [above @ .., Mount { at, is_anonymous: true }] = &container.mounts_above(self.data)[..]
            && let Some(hidden) = above.iter().find(|mount| !mount.is_anonymous)
        {
            let (at, hidden) = (at.display(), hidden.at.display());
            return Err(format!(
                "{data}: an anonymous volume at {at} hides that part of the volume at {hidden}; mount that part at {at}, too, {remedy}"
            ));
        }
        let volumes = container.mounts().into_iter().filter(|mount| !mount.is_anonymous);
        let found: Vec<PathBuf> = volumes.flat_map(|mount| container.search(&mount.at)).collect();
        let is_of_peer = |dir: &PathBuf| {
            container.read(&dir.join("myid")).ok().map(|id| self.peers.iter().any(|peer| peer == id.trim()))
        };
        // A log directory has no `myid`.
        let is_shared = container.is_on_volume(self.data) && found.iter().any(|dir| is_of_peer(dir) == Some(true));
        match found.iter().find(|dir| !is_shared || is_of_peer(dir) == Some(false)) {
            Some(other) => Err(format!(
                "{data}: dataDir is empty, but a mounted volume has data in {}; correct dataDir, the mount or CORRAL_IMAGE, {remedy}",
                other.display()
            )),
            None => Ok(()),
        }
    }

    /// One warning for each directory that is on no volume.
    pub(super) fn warnings(&self, container: &dyn Container) -> Vec<String> {
        let warning = |(key, dir): (&str, &Path)| {
            let place = match container.mounts_above(dir).last() {
                Some(mount) => mount.is_anonymous.then_some("on an anonymous volume")?,
                None => "on no volume",
            };
            Some(format!(
                "{}: {key} is {place}, so its data is lost with this container; mount a volume there",
                dir.display()
            ))
        };
        let log = (self.log != self.data).then_some(("dataLogDir", self.log));
        std::iter::once(("dataDir", self.data)).chain(log).filter_map(warning).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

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

        fn list(&self, dir: &Path) -> Vec<PathBuf> {
            let paths = self.0.iter().flat_map(|(name, _)| Path::new(name).ancestors());
            paths.filter(|path| path.parent() == Some(dir)).map(Path::to_owned).collect()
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
