//! Looks through the tree of a running server for access control lists (ACLs) that a Corral server cannot apply.
//!
//! **Invariants**: only reads; a bounded number of them at a time, and of nodes in total.

use corral_net::client::{BlockingClient, ClientError};
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{Decoder, ErrorCode};
use corral_server::requests::scheme::Scheme;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Nodes that are asked for at a time.
const AT_ONCE: usize = 64;

/// A number of nodes, and one of them.
pub(super) type Nodes = (usize, String);

/// What the ACLs of a tree need.
#[derive(Debug, Default)]
pub(super) struct AclScan {
    /// The nodes that give rights to identities of a scheme which Corral does not know, by scheme.
    pub(super) unknown: BTreeMap<String, Nodes>,
    /// The nodes whose ACL may not be read.
    pub(super) unreadable: Nodes,
    /// Number of nodes that were looked at.
    pub(super) seen: usize,
    /// There are more nodes.
    pub(super) has_more: bool,
}

/// Looks at up to `limit` nodes, those near the root first.
///
/// # Errors
/// Connection errors.
pub(super) fn scan(client: &mut BlockingClient, limit: usize) -> Result<AclScan, ClientError> {
    let (mut found, mut todo) = (AclScan::default(), VecDeque::from(["/".to_owned()]));
    while !todo.is_empty() && found.seen < limit {
        let paths: Vec<String> = todo.drain(..todo.len().min(AT_ONCE).min(limit - found.seen)).collect();
        found.seen += paths.len();
        let requests: Vec<Request<'_>> = paths
            .iter()
            .flat_map(|path| [Request::GetAcl(path), Request::GetChildren(PathWatch { path, watch: false })])
            .collect();
        client.pipeline(&requests, |index, header, body| {
            let path = &paths[index / 2];
            if header.error == ErrorCode::NoAuth.code() && index % 2 == 0 {
                count(&mut found.unreadable, path);
            }
            // A node may have been deleted meanwhile.
            if header.error != 0 {
                return;
            }
            match Response::decode(requests[index].op(), &mut Decoder::new(body)) {
                Ok(Response::Acl(acl, _)) => {
                    let schemes: BTreeSet<&str> = acl.iter().filter_map(|entry| entry.scheme).collect();
                    for scheme in
                        schemes.into_iter().filter(|name| *name != "world" && Scheme::from_name(name).is_none())
                    {
                        count(found.unknown.entry(scheme.to_owned()).or_default(), path);
                    }
                }
                Ok(Response::Children(names)) => {
                    let above = if path == "/" { "" } else { path };
                    // More could never be looked at.
                    let room = (limit - found.seen).saturating_sub(todo.len());
                    found.has_more |= names.len() > room;
                    todo.extend(names.iter().take(room).map(|name| format!("{above}/{name}")));
                }
                _ => {}
            }
        })?;
    }
    found.has_more |= !todo.is_empty();
    Ok(found)
}

fn count(nodes: &mut Nodes, path: &str) {
    if nodes.0 == 0 {
        path.clone_into(&mut nodes.1);
    }
    nodes.0 += 1;
}
