//! The operations on a server that commands are made of, one round trip each.
//!
//! Paths are those of the user. If the hosts were given with a root (`host:2181/app`), it is put in front of each path
//! that is sent, and removed from each path that is received.

use super::error::Error;
use super::session::watches::Kind;
use super::session::{LiveSession, Reply, without_root};
use corral_engine::tree::path::is_valid;
use corral_proto::request::{
    AddWatchMode, CreateRequest, PathVersion, PathWatch, ReconfigRequest, SetAclRequest, SetDataRequest, WatcherType,
};
use corral_proto::response::Response;
use corral_proto::{AclList, ErrorCode, MultiOp, MultiRequest, MultiResult, Request, Stat};
use std::collections::BTreeSet;

/// The node with the members of the ensemble. It is the same for every root.
const CONFIG: &str = "/zookeeper/config";

/// The sorted names of the children of a node, and its metadata.
type Listing = (Vec<String>, Stat);

/// A server, or an ensemble of them.
pub struct Remote {
    pub session: LiveSession,
    /// Empty, or a path without a slash at its end.
    root: String,
}

fn mismatch() -> ! {
    unreachable!("the variant of a reply follows from the operation")
}

impl Remote {
    /// A server on which all paths are below `root`.
    pub fn new(session: LiveSession, root: String) -> Remote {
        Remote { session, root }
    }

    /// The path that the server knows.
    fn server_path(&self, path: &str) -> Result<String, Error> {
        check(path)?;
        let is_root = path == "/" && !self.root.is_empty();
        Ok(format!("{}{}", self.root, if is_root { "" } else { path }))
    }

    /// Returns true if the user's paths are not those of the server.
    pub(crate) fn has_root(&self) -> bool {
        !self.root.is_empty()
    }

    fn request(&self, path: &str, request: impl FnOnce(&str) -> Request<'_>) -> Result<Reply, Error> {
        self.session.request(&request(&self.server_path(path)?), path)
    }

    /// Remembers a watch that the server has accepted.
    fn record_watch(&self, path: &str, kind: Kind) -> Result<(), Error> {
        let server_path = self.server_path(path)?;
        self.session.watches(|watches| watches.add(kind, &server_path));
        Ok(())
    }

    /// The metadata of a node. `None` if there is no such node.
    pub fn stat(&self, path: &str, watch: bool) -> Result<Option<Stat>, Error> {
        let reply = match self.request(path, |path| Request::Exists(PathWatch { path, watch })) {
            Err(error) if error.is(ErrorCode::NoNode) => None,
            other => Some(other?),
        };
        if watch {
            self.record_watch(path, if reply.is_some() { Kind::Data } else { Kind::Exist })?;
        }

        let Some(reply) = reply else { return Ok(None) };
        let Response::Stat(stat) = reply.decode()? else { mismatch() };
        Ok(Some(stat))
    }

    pub fn data(&self, path: &str, watch: bool) -> Result<(Option<Vec<u8>>, Stat), Error> {
        let reply = self.request(path, |path| Request::GetData(PathWatch { path, watch }))?;
        if watch {
            self.record_watch(path, Kind::Data)?;
        }
        let Response::Data(data, stat) = reply.decode()? else { mismatch() };
        Ok((data.map(<[u8]>::to_vec), stat))
    }

    pub fn children(&self, path: &str, watch: bool) -> Result<Listing, Error> {
        self.children_of_each(&[path], watch)?.pop().expect("each path has a result")
    }

    fn server_paths(&self, paths: &[&str]) -> Result<Vec<String>, Error> {
        paths.iter().map(|path| self.server_path(path)).collect()
    }

    /// The same for several nodes, in one round trip.
    pub(super) fn children_of_each(&self, paths: &[&str], watch: bool) -> Result<Vec<Result<Listing, Error>>, Error> {
        let server_paths = self.server_paths(paths)?;
        let requests = server_paths.iter().map(|path| Request::GetChildren2(PathWatch { path, watch }));
        let replies = self.session.pipeline(&Vec::from_iter(requests.zip(paths.iter().copied())))?;

        let listings = replies.into_iter().zip(paths).map(|(reply, path)| {
            let reply = reply?;
            if watch {
                self.record_watch(path, Kind::Child)?;
            }
            let Response::ChildrenStat(names, stat) = reply.decode()? else { mismatch() };
            let mut names: Vec<String> = names.iter().map(str::to_owned).collect();
            names.sort_unstable();
            Ok((names, stat))
        });
        Ok(listings.collect())
    }

    /// Creates a node and returns its path. For `flags` see [`corral_proto::CreateMode::from_flags`].
    pub fn create(
        &self,
        path: &str,
        data: Option<&[u8]>,
        acl: AclList<'_>,
        flags: i32,
        ttl_ms: Option<i64>,
    ) -> Result<String, Error> {
        let node = CreateRequest { path: &self.server_path(path)?, data, acl, flags };
        let request = match (ttl_ms, flags) {
            (Some(ttl_ms), _) => Request::CreateTtl(node, ttl_ms),
            (None, 4) => Request::CreateContainer(node),
            (None, _) => Request::Create(node),
        };

        let reply = self.session.request(&request, path)?;
        let (Response::Path(path) | Response::PathStat(path, _)) = reply.decode()? else { mismatch() };
        Ok(without_root(&self.root, path).to_owned())
    }

    /// Replaces the data of a node. Version -1 means any version, here and below.
    pub fn set(&self, path: &str, data: &[u8], version: i32) -> Result<Stat, Error> {
        let request = SetDataRequest { path: &self.server_path(path)?, data: Some(data), version };
        let reply = self.session.request(&Request::SetData(request), path)?;
        let Response::Stat(stat) = reply.decode()? else { mismatch() };
        Ok(stat)
    }

    pub fn delete(&self, path: &str, version: i32) -> Result<(), Error> {
        self.request(path, |path| Request::Delete(PathVersion { path, version })).map(drop)
    }

    /// The bytes that a node adds to the request of [`Remote::delete_together`].
    pub(crate) fn deletion_bytes(&self, path: &str) -> usize {
        // The header of the operation, the length of the path, and the version.
        const OVERHEAD: usize = 9 + 4 + 4;
        OVERHEAD + self.root.len() + path.len()
    }

    /// Deletes all these nodes in one transaction, or none of them.
    pub(crate) fn delete_together(&self, paths: &[String]) -> Result<(), Error> {
        // A plain deletion is smaller than the request that created the node, so it is accepted whatever the length of
        // the path.
        if let [path] = paths {
            return self.delete(path, -1);
        }

        let mut encoded = Vec::new();
        for path in paths {
            MultiOp::Delete(PathVersion { path: &self.server_path(path)?, version: -1 }).encode_into(&mut encoded);
        }
        let request = Request::Multi(MultiRequest::from_encoded(paths.len(), &encoded));
        let reply = self.session.request(&request, "")?;

        let Response::Multi(results) = reply.decode()? else { mismatch() };
        // The first operation with a code is the one that failed.
        for (result, path) in results.iter().zip(paths) {
            if let MultiResult::Error(Some(error)) = result {
                return Err(Error::Refused { code: error.code(), path: path.clone() });
            }
        }
        Ok(())
    }

    /// The encoded access control list of a node.
    pub fn acl(&self, path: &str) -> Result<(Vec<u8>, Stat), Error> {
        let reply = self.session.request(&Request::GetAcl(&self.server_path(path)?), path)?;
        let Response::Acl(acl, stat) = reply.decode()? else { mismatch() };
        Ok((acl.encoded().to_vec(), stat))
    }

    pub fn set_acl(&self, path: &str, acl: AclList<'_>, version: i32) -> Result<Stat, Error> {
        let request = SetAclRequest { path: &self.server_path(path)?, acl, version };
        let reply = self.session.request(&Request::SetAcl(request), path)?;
        let Response::Stat(stat) = reply.decode()? else { mismatch() };
        Ok(stat)
    }

    /// The same for several nodes, in one round trip. Returns the errors.
    pub(super) fn set_acl_of_each(&self, paths: &[&str], acl: AclList<'_>, version: i32) -> Result<Vec<Error>, Error> {
        let server_paths = self.server_paths(paths)?;
        let requests = server_paths.iter().map(|path| Request::SetAcl(SetAclRequest { path, acl, version }));
        let replies = self.session.pipeline(&Vec::from_iter(requests.zip(paths.iter().copied())))?;
        Ok(replies.into_iter().filter_map(Result::err).collect())
    }

    /// Scheme and name of each identity of this session.
    pub fn identities(&self) -> Result<Vec<(String, String)>, Error> {
        let reply = self.session.request(&Request::WhoAmI, "")?;
        let Response::WhoAmI(ids) = reply.decode()? else { mismatch() };
        Ok(ids.iter().map(|(scheme, name)| (scheme.to_owned(), name.to_owned())).collect())
    }

    /// Sets a watch that stays.
    pub fn add_watch(&self, path: &str, mode: AddWatchMode) -> Result<(), Error> {
        self.request(path, |path| Request::AddWatch(path, mode))?;
        self.record_watch(path, if mode == AddWatchMode::Recursive { Kind::Recursive } else { Kind::Persistent })
    }

    /// Removes the watches of this session on a node. Returns ZooKeeper's names for the events about it. With
    /// `force` it also removes them if no server answers.
    pub(crate) fn remove_watches(
        &self,
        path: &str,
        which: WatcherType,
        force: bool,
    ) -> Result<BTreeSet<&'static str>, Error> {
        match self.request(path, |path| Request::RemoveWatches(path, which)) {
            Err(Error::Unavailable(_)) if force => {}
            other => drop(other?),
        }
        let server_path = self.server_path(path)?;
        Ok(self.session.watches(|watches| watches.remove(&server_path, which)))
    }

    /// Waits until the server has all transactions that the leader had committed.
    pub fn sync(&self, path: &str) -> Result<(), Error> {
        self.request(path, |path| Request::Sync(Some(path))).map(drop)
    }

    /// The number of nodes below a node.
    pub fn count(&self, path: &str) -> Result<i32, Error> {
        let reply = self.session.request(&Request::GetAllChildrenNumber(&self.server_path(path)?), path)?;
        let Response::Number(count) = reply.decode()? else { mismatch() };
        Ok(count)
    }

    /// The ephemeral nodes of this session whose paths start with `path`.
    pub fn ephemerals(&self, path: &str) -> Result<Vec<String>, Error> {
        let reply = self.request(path, |path| Request::GetEphemerals(Some(path)))?;
        let Response::Children(paths) = reply.decode()? else { mismatch() };
        Ok(paths.iter().map(|path| without_root(&self.root, path).to_owned()).collect())
    }

    /// The members of the ensemble, in the format of the configuration file.
    pub fn config(&self, watch: bool) -> Result<(Option<Vec<u8>>, Stat), Error> {
        let reply = self.session.request(&Request::GetData(PathWatch { path: CONFIG, watch }), CONFIG)?;
        if watch {
            self.session.watches(|watches| watches.add(Kind::Data, CONFIG));
        }
        let Response::Data(data, stat) = reply.decode()? else { mismatch() };
        Ok((data.map(<[u8]>::to_vec), stat))
    }

    /// Changes the members of the ensemble. Returns the new configuration.
    pub fn reconfigure(&self, request: ReconfigRequest<'_>) -> Result<(Vec<u8>, Stat), Error> {
        let reply = self.session.request(&Request::Reconfig(request), "")?;
        let Response::Data(data, stat) = reply.decode()? else { mismatch() };
        Ok((data.unwrap_or_default().to_vec(), stat))
    }
}

pub fn child(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// Refuses an invalid path and says what is wrong with it, in the words of ZooKeeper's own client.
fn check(path: &str) -> Result<(), Error> {
    if is_valid(path) {
        return Ok(());
    }
    let Some(names) = path.strip_prefix('/') else {
        return Err(Error::usage("Path must start with / character"));
    };
    if names.ends_with('/') {
        return Err(Error::usage("Path must not end with / character"));
    }

    let mut at = 1;
    for name in names.split('/') {
        let fault = match name {
            "" => Some((0, "empty node name specified")),
            "." | ".." => Some((name.len() - 1, "relative paths not allowed")),
            _ => {
                name.char_indices().find(|(_, c)| !is_valid(&format!("/x{c}"))).map(|(at, _)| (at, "invalid character"))
            }
        };
        if let Some((offset, why)) = fault {
            return Err(Error::usage(format!("Invalid path string {path:?} caused by {why} @{}", at + offset)));
        }
        at += name.len() + 1;
    }
    unreachable!("an invalid path has an invalid name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_path_is_explained() {
        for (path, why) in [
            ("", "Path must start with / character"),
            ("a", "Path must start with / character"),
            ("/a/", "Path must not end with / character"),
            ("/a//b", "Invalid path string \"/a//b\" caused by empty node name specified @3"),
            ("/a/../b", "Invalid path string \"/a/../b\" caused by relative paths not allowed @4"),
            ("/.", "Invalid path string \"/.\" caused by relative paths not allowed @1"),
            ("/ab\u{7}", "Invalid path string \"/ab\\u{7}\" caused by invalid character @3"),
        ] {
            assert_eq!(check(path).unwrap_err().to_string(), why);
        }
        assert!(check("/").is_ok());
        assert!(check("/a b/é").is_ok());
    }

    #[test]
    fn the_root_has_only_one_slash() {
        assert_eq!((child("/", "a"), child("/a", "b")), ("/a".to_owned(), "/a/b".to_owned()));
    }
}
