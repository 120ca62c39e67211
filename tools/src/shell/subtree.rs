//! Deletes a node and all nodes below it, children first, in transactions of bounded size.
//!
//! Listing every leaf would cost a round trip for each node. So once the first children of a node have turned out to be
//! leaves, the others are presumed to be leaves too. A transaction that fails because of this is repeated node by node.
//!
//! **Invariants**: only the lists of children along the current path are in memory; a node below the top that somebody
//! else deletes meanwhile, such as an ephemeral node or a container, is no error.
//!
//! **Not here**: the requests ([`super::remote`]).

use super::error::Error;
use super::remote::{Remote, child};
use corral_proto::ErrorCode;

/// Upper bound in bytes for the deletions in one transaction, unless it has only one. It is well below the default of
/// `jute.maxbuffer`, because a server closes the connection after a larger request.
const BATCH_BYTES: usize = 128 << 10;
/// If this many children of a node are leaves before any other is found, the rest is not listed.
const LEAF_SAMPLE: usize = 8;

/// A node on the current path.
struct Level {
    path_len: usize,
    /// The children that are still to be visited.
    names: Vec<String>,
    /// How many children were listed. `None` once one of them had children.
    leaves: Option<usize>,
}

/// The deletions of the next transaction.
struct Batch<'a> {
    remote: &'a Remote,
    nodes_max: usize,
    paths: Vec<String>,
    /// For each path, whether it is only presumed to be a leaf.
    presumed: Vec<bool>,
    bytes: usize,
}

/// Deletes the node at `top` and all nodes below it, at most `nodes_max` in one transaction.
pub(super) fn delete(remote: &Remote, top: &str, nodes_max: usize) -> Result<(), Error> {
    let mut batch = Batch { remote, nodes_max, paths: Vec::new(), presumed: Vec::new(), bytes: 0 };
    let (names, _) = remote.children(top, false)?;
    let mut levels = vec![Level { path_len: top.len(), names, leaves: Some(0) }];
    let mut path = top.to_owned();

    while let Some(level) = levels.last_mut() {
        path.truncate(level.path_len);
        let Some(name) = level.names.pop() else {
            batch.push(&path, false)?;
            levels.pop();
            continue;
        };

        path = child(&path, &name);
        if level.leaves == Some(LEAF_SAMPLE) {
            batch.push(&path, true)?;
        } else if let Some((names, _)) = unless_gone(remote.children(&path, false))? {
            level.leaves = if names.is_empty() { level.leaves.map(|leaves| leaves + 1) } else { None };
            levels.push(Level { path_len: path.len(), names, leaves: Some(0) });
        }
    }
    batch.flush()
}

impl Batch<'_> {
    fn push(&mut self, path: &str, is_presumed: bool) -> Result<(), Error> {
        let bytes = self.remote.deletion_bytes(path);
        if !self.paths.is_empty() && (self.paths.len() == self.nodes_max || self.bytes + bytes > BATCH_BYTES) {
            self.flush()?;
        }

        self.paths.push(path.to_owned());
        self.presumed.push(is_presumed);
        self.bytes += bytes;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Error> {
        let paths = std::mem::take(&mut self.paths);
        let presumed = std::mem::take(&mut self.presumed);
        self.bytes = 0;

        match self.remote.delete_together(&paths) {
            Err(error) if error.is(ErrorCode::NoNode) || error.is(ErrorCode::NotEmpty) => {}
            other => return other,
        }

        for (path, is_presumed) in paths.iter().zip(presumed) {
            let deleted = match self.remote.delete(path, -1) {
                Err(error) if is_presumed && error.is(ErrorCode::NotEmpty) => delete(self.remote, path, self.nodes_max),
                other => other,
            };
            unless_gone(deleted)?;
        }
        Ok(())
    }
}

/// `None` if the node does not exist any more.
fn unless_gone<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is(ErrorCode::NoNode) => Ok(None),
        other => other.map(Some),
    }
}
