//! Walks, changes or deletes a node and all nodes below it.
//!
//! One round trip for each node would take minutes. So whenever a listing is needed, those that come next are requested
//! with it.
//!
//! **Invariants**: only the lists of children along the current path are in memory, and at most [`IN_FLIGHT`] more
//! lists for each of its levels; a node below the top that somebody else deletes meanwhile, such as an ephemeral node
//! or a container, is no error.
//!
//! **Not here**: the requests ([`super::remote`]).

use super::error::Error;
use super::remote::{Remote, child};
use corral_proto::ErrorCode;
use std::collections::{BTreeMap, VecDeque};

/// Upper bound in bytes for the deletions in one transaction, unless it has only one. It is well below the default of
/// `jute.maxbuffer`, because a server closes the connection after a larger request.
const BATCH_BYTES: usize = 128 << 10;
/// It is below ZooKeeper's default of `globalOutstandingLimit`, so that a walk does not throttle other clients.
const IN_FLIGHT: usize = 512;

/// The paths of the children of nodes that were listed before their turn.
#[derive(Default)]
struct Listings(BTreeMap<String, Vec<String>>);

impl Listings {
    /// The children of `path`, or none if it does not exist any more. `upcoming` are the paths that will follow.
    fn take<'a>(
        &mut self,
        remote: &Remote,
        path: &'a str,
        upcoming: impl Iterator<Item = &'a str>,
        watch: bool,
    ) -> Result<Vec<String>, Error> {
        if let Some(children) = self.0.remove(path) {
            return Ok(children);
        }

        let mut wanted = vec![path];
        let mut queue = VecDeque::from_iter(upcoming.take(IN_FLIGHT - 1));
        let mut places = IN_FLIGHT - 1 - queue.len();
        while let Some(next) = queue.pop_front() {
            match self.0.get(next) {
                Some(children) => {
                    queue.extend(children.iter().take(places).map(String::as_str));
                    places = places.saturating_sub(children.len());
                }
                None => wanted.push(next),
            }
        }

        let mut listed = Vec::new();
        for (node, result) in wanted.iter().zip(remote.children_of_each(&wanted, watch)?) {
            let names = match result {
                Ok((names, _)) => names,
                // The error is reported in the node's turn.
                Err(error) if *node != path && !error.is(ErrorCode::NoNode) => continue,
                Err(error) => unless_gone(error).map(|()| Vec::new())?,
            };
            listed.push((node.to_string(), names.iter().map(|name| child(node, name)).collect()));
        }
        self.0.extend(listed);
        Ok(self.0.remove(path).expect("it was listed first"))
    }
}

/// Visits a node and all nodes below it. All children of a node come before their own children.
pub(super) fn walk(
    remote: &Remote,
    top: &str,
    watch: bool,
    mut visit: impl FnMut(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    remote.data(top, watch)?;
    visit(top)?;

    let mut listings = Listings::default();
    let mut pending = vec![top.to_owned()];
    while let Some(next) = pending.pop() {
        let children = listings.take(remote, &next, pending.iter().rev().map(String::as_str), watch)?;
        for child in &children {
            visit(child)?;
        }
        pending.extend(children.into_iter().rev());
    }
    Ok(())
}

/// Passes a node and all nodes below it to `change`, many at a time. A node is listed only after its change, so a new
/// ACL is in force by then, and no child that the old one has let in is missed.
pub(super) fn change(
    remote: &Remote,
    top: &str,
    mut change: impl FnMut(&[&str]) -> Result<(), Error>,
) -> Result<(), Error> {
    remote.data(top, false)?;
    let mut pending = vec![top.to_owned()];
    while !pending.is_empty() {
        let next = pending.split_off(pending.len().saturating_sub(IN_FLIGHT));
        let paths = Vec::from_iter(next.iter().rev().map(String::as_str));
        change(&paths)?;

        for (path, listing) in paths.iter().zip(remote.children_of_each(&paths, false)?).rev() {
            match listing {
                Ok((names, _)) => pending.extend(names.iter().rev().map(|name| child(path, name))),
                Err(error) => unless_gone(error)?,
            }
        }
    }
    Ok(())
}

/// Deletes the node at `top` and all nodes below it, children first, and at most `nodes_max` in one transaction.
pub(super) fn delete(remote: &Remote, top: &str, nodes_max: usize) -> Result<(), Error> {
    let (names, _) = remote.children(top, false)?;
    let mut listings =
        Listings(BTreeMap::from([(top.to_owned(), names.iter().map(|name| child(top, name)).collect())]));
    // Each path, and whether its children have been added.
    let mut pending = vec![(top.to_owned(), false)];
    let mut batch = Vec::new();
    let mut batch_bytes = 0;

    while let Some((path, is_listed)) = pending.pop() {
        if !is_listed {
            let upcoming = pending.iter().rev().filter(|(_, is_listed)| !is_listed).map(|(path, _)| path.as_str());
            let children = listings.take(remote, &path, upcoming, false)?;
            pending.push((path, true));
            pending.extend(children.into_iter().map(|path| (path, false)));
            continue;
        }

        let bytes = remote.deletion_bytes(&path);
        if !batch.is_empty() && (batch.len() == nodes_max || batch_bytes + bytes > BATCH_BYTES) {
            delete_batch(remote, &std::mem::take(&mut batch))?;
            batch_bytes = 0;
        }
        batch.push(path);
        batch_bytes += bytes;
    }
    delete_batch(remote, &batch)
}

fn delete_batch(remote: &Remote, paths: &[String]) -> Result<(), Error> {
    match remote.delete_together(paths) {
        Err(error) if error.is(ErrorCode::NoNode) || error.is(ErrorCode::NotEmpty) => {
            for path in paths {
                remote.delete(path, -1).or_else(unless_gone)?;
            }
            Ok(())
        }
        other => other,
    }
}

fn unless_gone(error: Error) -> Result<(), Error> {
    if error.is(ErrorCode::NoNode) { Ok(()) } else { Err(error) }
}
