//! What ZooKeeper 3.9 changed for clients.

use super::client::RawRequest;
use corral_proto::request::WatcherType;
use corral_proto::{MultiOp, OpCode, Request};
use corral_testkit::zookeeper::Release;

/// Returns true if this release answers a request as 3.9 does.
pub(crate) fn answers_as_3_9(release: Release, (op, body): &RawRequest) -> bool {
    if release == Release::V3_9 {
        return true;
    }

    // ZOOKEEPER-4240: ACLs with IPv6 addresses were invalid.
    if body.windows(3).any(|part| part == b"::1") {
        return false;
    }

    match OpCode::from_code(*op).map(|op| Request::decode(op, body)) {
        // ZOOKEEPER-2623: a check outside of a multi was carried out.
        _ if *op == OpCode::Check.code() => false,
        // ZOOKEEPER-4575: a write that cannot be decoded used up a zxid.
        Some(Err(_)) => false,
        // ZOOKEEPER-2590: `exists` needed no permission.
        Some(Ok(Request::Exists(_))) => false,
        // ZOOKEEPER-4466, 4471, 4475: several watches of a client on one path replaced each other, and
        // checkWatches found those of other clients. So there are only one-time watches here.
        Some(Ok(Request::AddWatch(..) | Request::CheckWatches(..) | Request::SetWatches2(_))) => false,
        Some(Ok(Request::RemoveWatches(_, kind))) => !matches!(kind, WatcherType::Persistent | WatcherType::Recursive),
        // ZOOKEEPER-4026: in a multi, the reply to create2 was that to create.
        Some(Ok(Request::Multi(multi))) => !multi.iter().any(|op| matches!(op, MultiOp::Create2(_))),
        _ => true,
    }
}

/// ZOOKEEPER-4655: since 3.9, an event has the zxid of its change.
pub(crate) fn has_event_zxids(release: Release) -> bool {
    release == Release::V3_9
}
