//! A copy of a server's volumes in memory. Its paths begin with `data` or `log`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The contents of each file, and `None` for each directory.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Image(pub(super) BTreeMap<PathBuf, Option<Rc<[u8]>>>);

impl Image {
    pub(super) fn read(root: &Path) -> Image {
        let mut image = Image::default();
        let mut pending = vec![root.to_owned()];

        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                let contents = path.is_file().then(|| fs::read(&path).unwrap().into());
                image.0.insert(path.strip_prefix(root).unwrap().to_owned(), contents);
                if path.is_dir() {
                    pending.push(path);
                }
            }
        }
        image
    }

    /// Replaces everything in `root`.
    pub(super) fn write(&self, root: &Path) {
        delete(root);
        fs::create_dir_all(root).unwrap();

        for (path, contents) in &self.0 {
            match contents {
                Some(bytes) => fs::write(root.join(path), bytes).unwrap(),
                None => fs::create_dir(root.join(path)).unwrap(),
            }
        }
    }

    pub(super) fn file(&self, path: &Path) -> Option<&[u8]> {
        self.0.get(path)?.as_deref()
    }

    /// The files whose names begin with `prefix`, in the order of their paths.
    pub(super) fn files<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Path, &'a [u8])> {
        let named = self.0.iter().filter(move |(path, _)| name(path).starts_with(prefix));
        named.filter_map(|(path, contents)| Some((path.as_path(), contents.as_deref()?)))
    }

    /// Adds an entry, and the directories above it.
    pub(super) fn insert(&mut self, path: &Path, contents: Option<Rc<[u8]>>) {
        for parent in path.ancestors().skip(1).filter(|parent| parent.file_name().is_some()) {
            self.0.insert(parent.to_owned(), None);
        }
        self.0.insert(path.to_owned(), contents);
    }

    pub(super) fn remove(&mut self, part: &Path) {
        self.0.retain(|path, _| !path.starts_with(part));
    }

    /// Replaces a file or a directory by that of `source`.
    pub(super) fn replace(&mut self, part: &Path, source: &Image) {
        self.remove(part);
        for (path, contents) in source.0.iter().filter(|(path, _)| path.starts_with(part)) {
            self.insert(path, contents.clone());
        }
    }

    /// A path at which the images differ. The lock file holds no data, and a server needs it before it reads any.
    pub(super) fn difference<'a>(&'a self, other: &'a Image) -> Option<&'a PathBuf> {
        let mut paths = self.0.keys().chain(other.0.keys());
        paths.find(|path| name(path) != "corral.lock" && self.0.get(*path) != other.0.get(*path))
    }
}

pub(super) fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

/// The offset of `text` in a file.
pub(super) fn find(bytes: &[u8], text: &str) -> Option<usize> {
    bytes.windows(text.len()).position(|window| window == text.as_bytes())
}

/// Deletes a file or a directory, if it exists.
pub(super) fn delete(path: &Path) {
    if path.is_dir() {
        fs::remove_dir_all(path).unwrap();
    } else if path.exists() {
        fs::remove_file(path).unwrap();
    }
}
