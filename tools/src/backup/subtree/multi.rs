//! Builds the multis that advance a counter or test a permission, and reads their results.
//!
//! **Invariant**: the temporary child exists only within a multi, so no client can read or list it.

use corral_net::client::error_name;
use corral_proto::acl::encode_acls;
use corral_proto::multi::{MultiOp, MultiRequest, MultiResult};
use corral_proto::request::{CreateRequest, PathVersion};
use corral_proto::{Acl, AclList, Decoder, ErrorCode, Request};

/// The increments of one multi take at most this many bytes. ZooKeeper keeps its last 500 transactions in memory, and
/// with a heap of 400 MB, it stops answering after several hundred multis of 128 KiB.
pub(super) const INCREMENT_BYTES_MAX: usize = 16 << 10;

pub(super) const TEMPORARY_CHILD: &str = ".corral-restore";
/// A server sends a watch event only to clients that may read the node, so a recursive watch skips the child, too.
const UNREADABLE: Acl<'static> = Acl { perms: 0, scheme: Some("world"), id: Some("anyone") };

pub(super) fn temporary_child(parent: &str) -> String {
    format!("{}/{TEMPORARY_CHILD}", parent.trim_end_matches('/'))
}

/// The size of one increment of the node at `path`.
pub(super) fn increment_bytes(path: &str) -> usize {
    Multi::default().increment(path, 1).encoded.len()
}

#[derive(Default)]
pub(super) struct Multi {
    count: usize,
    encoded: Vec<u8>,
}

impl Multi {
    pub(super) fn with(mut self, op: MultiOp<'_>) -> Multi {
        op.encode_into(&mut self.encoded);
        self.count += 1;
        self
    }

    pub(super) fn create(self, path: &str, acl: AclList<'_>) -> Multi {
        self.with(MultiOp::Create(CreateRequest { path, data: None, acl, flags: 0 }))
    }

    /// Creates and deletes the temporary child of the node at `path`, so many times.
    pub(super) fn increment(mut self, path: &str, times: u32) -> Multi {
        let child = temporary_child(path);
        let acl = encode_acls([UNREADABLE].into_iter());
        let acl = AclList::from_encoded(&acl).expect("it was just encoded");

        for _ in 0..times {
            self = self.create(&child, acl).with(MultiOp::Delete(PathVersion { path: &child, version: -1 }));
        }
        self
    }

    pub(super) fn op_count(&self) -> usize {
        self.count
    }

    pub(super) fn request(&self) -> Request<'_> {
        Request::Multi(MultiRequest::from_encoded(self.count, &self.encoded))
    }
}

/// Takes the error code and the body of a multi's reply. Returns the index and the error of the operation that failed.
/// Fails if the reply has no results, for example because the request was throttled.
pub(super) fn failed_op(error: i32, body: &[u8]) -> Result<Option<(usize, ErrorCode)>, String> {
    let Ok(results) = MultiResult::decode_all(&mut Decoder::new(body)) else {
        return Err(if error == 0 {
            "the reply to a multi is invalid".to_owned()
        } else {
            format!("a multi was refused with {}", error_name(error))
        });
    };

    Ok(results.iter().enumerate().find_map(|(index, result)| match result {
        MultiResult::Error(Some(error)) => Some((index, *error)),
        _ => None,
    }))
}
