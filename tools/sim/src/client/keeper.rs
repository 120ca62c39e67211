//! The requests of a client that use the extensions of ClickHouse Keeper, and the checks of their replies.
//!
//! All clients work on one subtree. Its three persistent nodes, [`SUBTREE`], are only created and removed together, and
//! [`BRANCH`] also has ephemeral children. So every reply and every tree must show all three or none (R4), and a multi
//! that begins with a recursive removal must succeed whatever is outstanding.
//!
//! **Not here**: when a client sends them (`requests`).

use super::super::settings::pick;
use corral_proto::keeper::{Batch, ListFilter, OpResult, Operation, Read, ReadKind, Write};
use corral_proto::request::{CreateRequest, PathVersion};
use corral_proto::response::Response;
use corral_proto::{AclList, Decoder, ErrorCode, MultiOp, OpCode};
use rand::rngs::SmallRng;

const ROOT: &str = "/subtree";
const BRANCH: &str = "/subtree/branch";
const LEAF: &str = "/subtree/branch/leaf";
/// The persistent nodes, each before its child.
pub(in super::super) const SUBTREE: [&str; 3] = [ROOT, BRANCH, LEAF];
const EPHEMERALS: [&str; 3] = ["/subtree/branch/0", "/subtree/branch/1", "/subtree/branch/2"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Extended {
    /// Creates the persistent nodes unless they exist.
    Ensure,
    /// Creates this ephemeral node unless it exists.
    EnsureEphemeral(&'static str),
    /// Removes the subtree, with this limit of nodes.
    Remove(u32),
    /// Removes the subtree, checks that it is gone, and creates it again.
    Replace,
    /// Removes the subtree in a multi that then fails.
    FailingRemoval,
    /// Reads the subtree with a multiRead.
    Survey,
    /// Lists the persistent children of [`BRANCH`].
    ListPersistent,
}

impl Extended {
    /// Draws a request. A read-only server offers no write extensions.
    pub(super) fn draw(random: &mut SmallRng, is_read_only: bool) -> Extended {
        use Extended::*;

        let ephemeral = EnsureEphemeral(pick(random, &EPHEMERALS));
        let limit = pick(random, &[2, 4, u32::MAX]);
        let all =
            [Survey, ListPersistent, Survey, Ensure, ephemeral, ephemeral, Remove(limit), Replace, FailingRemoval];
        pick(random, if is_read_only { &all[..2] } else { &all })
    }

    /// The operation number and the body.
    pub(super) fn encode(self) -> (i32, Vec<u8>) {
        let node = |path, flags| CreateRequest { path, data: None, acl: AclList::OPEN, flags };
        let remove = |limit| Write::RemoveRecursive { path: ROOT, limit };
        let absent = |path| Write::CheckNotExists(PathVersion { path, version: -1 });
        let multi = |writes: &[Write<'_>]| (OpCode::Multi.code(), Batch::encode(writes));
        let read = |kind, path| Read { kind, path, watch: false };
        let list = |filter| read(ReadKind::FilteredList(filter), BRANCH);

        match self {
            Extended::Ensure => multi(&SUBTREE.map(|path| Write::CreateIfNotExists(node(path, 0)))),
            Extended::EnsureEphemeral(path) => single(&Write::CreateIfNotExists(node(path, 1))),
            Extended::Remove(limit) => single(&remove(limit)),
            Extended::Replace => {
                let creations = SUBTREE.map(|path| Write::Standard(MultiOp::Create(node(path, 0))));
                multi(&[&[remove(u32::MAX), absent(LEAF)][..], &creations].concat())
            }
            Extended::FailingRemoval => multi(&[remove(u32::MAX), absent("/")]),
            Extended::Survey => {
                let reads = [
                    read(ReadKind::Exists, ROOT),
                    list(ListFilter::Ephemeral),
                    list(ListFilter::All),
                    read(ReadKind::GetData, LEAF),
                ];
                (OpCode::MultiRead.code(), Batch::encode(&reads))
            }
            Extended::ListPersistent => single(&list(ListFilter::Persistent)),
        }
    }

    /// Checks the error in the header of the reply, and its body.
    pub(super) fn check(self, error: Option<ErrorCode>, body: &mut Decoder<'_>) {
        match (self, error) {
            (_, Some(ErrorCode::ThrottledOp))
            | (Extended::EnsureEphemeral(_) | Extended::ListPersistent, Some(ErrorCode::NoNode))
            | (Extended::Remove(2 | 4), Some(ErrorCode::NotEmpty))
            | (Extended::Remove(_), None) => {}
            (_, Some(error)) => panic!("R1: {self:?} has failed with {error:?}"),
            (Extended::EnsureEphemeral(path), None) => {
                assert!(
                    Response::decode(OpCode::Create, body) == Ok(Response::Path(path)),
                    "R1: the reply is not about {path}"
                );
            }
            (Extended::ListPersistent, None) => {
                let list = Response::decode(OpCode::GetChildren2, body);
                let is_right = matches!(&list, Ok(Response::ChildrenStat(names, _)) if names.iter().eq(["leaf"]));
                assert!(is_right, "R4: the persistent children of {BRANCH} are {list:?}");
            }
            (_, None) => self.check_results(&OpResult::decode_all(body).expect("R1: the results of a multi")),
        }
        assert!(body.is_empty(), "R1: the reply to {self:?} is too long");
    }

    fn check_results(self, results: &[OpResult<'_>]) {
        let codes: Vec<(i32, i32)> = results.iter().map(|result| (result.op, result.error)).collect();
        let is_right = match (self, results) {
            (Extended::Ensure, _) => results == SUBTREE.map(|path| OpResult::success(502, Response::Path(path))),
            (Extended::Replace, _) => codes == [(503, 0), (501, 0), (1, 0), (1, 0), (1, 0)],
            (Extended::FailingRemoval, _) => codes == [(-1, 0), (-1, ErrorCode::NodeExists.code())],
            (_, [_, OpResult { body: Response::ChildrenStat(some, stat), .. }, all, _]) => {
                let Response::ChildrenStat(names, same) = &all.body else { panic!("R4: {results:?}") };
                codes == [(3, 0), (12, 0), (12, 0), (4, 0)]
                    && stat == same
                    && names.iter().count() == stat.num_children as usize
                    && names.iter().filter(|name| *name != "leaf").eq(some.iter())
            }
            _ => codes == [3, 12, 12, 4].map(|op| (op, ErrorCode::NoNode.code())),
        };
        assert!(is_right, "R4: {self:?} has the results {results:?}");
    }
}

fn single<'a>(operation: &impl Operation<'a>) -> (i32, Vec<u8>) {
    let mut body = Vec::new();
    operation.encode_body(&mut body);
    (operation.number(), body)
}
