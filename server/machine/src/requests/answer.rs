//! Builds the reply to a client from its applied txn.

use corral_engine::tree::Applied;
use corral_proto::response::Response;
use corral_proto::{ErrorCode, MultiResult, Txn};

/// Returns the error code for the reply header, and the reply body, for the client that requested `txn`. `parts` are
/// those of a multi. Panics if the result of the tree does not fit the txn. Then the sequencer worked with another
/// state than the tree has, and no reply of this server can be trusted.
pub fn build_reply<'a>(txn: &Txn<'a>, parts: &[Txn<'a>], applied: &Applied) -> (i32, Response<'a>) {
    match (txn, applied) {
        (Txn::Error(code), _) => (*code, Response::Empty),
        (Txn::Create(create), Applied::Stat(_)) => (0, Response::Path(create.path)),
        (Txn::Create2(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _), Applied::Stat(stat)) => {
            (0, Response::PathStat(create.path, *stat))
        }
        (Txn::SetData { .. } | Txn::SetAcl { .. }, Applied::Stat(stat)) => (0, Response::Stat(*stat)),
        (Txn::Reconfig { data, .. }, Applied::Stat(stat)) => (0, Response::Data(*data, *stat)),
        (Txn::Delete { .. } | Txn::CloseSession { .. } | Txn::CreateSession { .. }, Applied::Done) => {
            (0, Response::Empty)
        }
        (Txn::Multi(_), Applied::Multi(applied)) => {
            let results = parts.iter().zip(applied).map(|(part, applied)| part_result(part, applied));
            (0, Response::Multi(results.collect()))
        }
        (Txn::Multi(_), Applied::Nothing) => {
            let codes = parts.iter().map(|part| match part {
                Txn::Error(code) => MultiResult::Error(ErrorCode::from_code(*code)),
                _ => MultiResult::Error(None),
            });
            (0, Response::Multi(codes.collect()))
        }
        (txn, applied) => panic!("the tree returned {applied:?} for {txn:?}"),
    }
}

fn part_result<'a>(part: &Txn<'a>, applied: &Applied) -> MultiResult<'a> {
    match (part, applied) {
        (Txn::Create(create), Applied::Stat(_)) => MultiResult::Create { path: create.path },
        (Txn::Create2(create) | Txn::CreateContainer(create) | Txn::CreateTtl(create, _), Applied::Stat(stat)) => {
            MultiResult::Create2 { path: create.path, stat: *stat }
        }
        (Txn::Delete { .. }, Applied::Done) => MultiResult::Delete,
        (Txn::SetData { .. }, Applied::Stat(stat)) => MultiResult::SetData { stat: *stat },
        (Txn::Check(_), Applied::Done) => MultiResult::Check,
        (part, applied) => panic!("the tree returned {applied:?} for {part:?} in a multi"),
    }
}
