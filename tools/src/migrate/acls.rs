//! Looks through the tree of a running server for access control lists (ACLs) that a Corral server cannot apply.
//!
//! **Invariants**: only reads; a bounded number of them at a time, and of nodes in total.

use crate::notation::Tally;
use corral_machine::options::Scheme;
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::request::{PathWatch, Request};
use corral_proto::response::Response;
use corral_proto::{Decoder, ErrorCode};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The number of nodes that are requested at a time.
const BATCH_NODES: usize = 64;

/// What the ACLs of a tree need.
#[derive(Debug, Default)]
pub(super) struct AclScan {
    /// The nodes that give rights to identities of a scheme which Corral does not know, by scheme.
    pub(super) unknown: BTreeMap<String, Tally>,
    /// The nodes whose ACL may not be read.
    pub(super) unreadable: Tally,
    pub(super) seen: usize,
    pub(super) has_more: bool,
}

/// Looks at up to `limit` nodes, those near the root first.
pub(super) fn scan(client: &mut BlockingClient, limit: usize) -> Result<AclScan, ClientError> {
    let mut found = AclScan::default();
    let mut queue = VecDeque::from(["/".to_owned()]);

    while !queue.is_empty() && found.seen < limit {
        let batch_len = queue.len().min(BATCH_NODES).min(limit - found.seen);
        let paths: Vec<String> = queue.drain(..batch_len).collect();
        found.seen += paths.len();
        let requests: Vec<Request<'_>> = paths
            .iter()
            .flat_map(|path| [Request::GetAcl(path), Request::GetChildren(PathWatch { path, watch: false })])
            .collect();

        client.pipeline(&requests, |index, header, body| {
            let path = &paths[index / 2];
            if header.error == ErrorCode::NoAuth.code() && index % 2 == 0 {
                found.unreadable.add(path);
            }
            // A node may have been deleted meanwhile.
            if header.error != 0 {
                return;
            }

            match Response::decode(requests[index].op(), &mut Decoder::new(body)) {
                Ok(Response::Acl(acl, _)) => {
                    let schemes: BTreeSet<&str> = acl.iter().filter_map(|entry| entry.scheme).collect();
                    for scheme in schemes {
                        if scheme != "world" && Scheme::from_name(scheme).is_none() {
                            found.unknown.entry(scheme.to_owned()).or_default().add(path);
                        }
                    }
                }
                Ok(Response::Children(names)) => {
                    let parent = if path == "/" { "" } else { path };
                    // The scan would reach its limit before any further children.
                    let capacity = (limit - found.seen).saturating_sub(queue.len());
                    found.has_more |= names.len() > capacity;
                    queue.extend(names.iter().take(capacity).map(|name| format!("{parent}/{name}")));
                }
                _ => {}
            }
        })?;
    }

    found.has_more |= !queue.is_empty();
    Ok(found)
}
