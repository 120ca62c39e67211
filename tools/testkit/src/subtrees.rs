//! A backup with every kind of node, for tests that put a subtree back into a running server.

use crate::backups::back_up;
use crate::ensemble::Ensemble;
use crate::output::{Run, run};
use crate::sequences::restore_command;
use crate::{connect, create_many, temp_dir};
use corral_net::client::BlockingClient;
use corral_proto::acl::{encode_acls, perms};
use corral_proto::request::{CreateRequest, PathWatch};
use corral_proto::response::Response;
use corral_proto::{Acl, AclList, Request};
use std::net::SocketAddr;
use tempfile::TempDir;

/// The credentials of the user who owns the protected nodes.
pub const OWNER: &str = "owner:secret";

const OPEN: &[Acl<'_>] = &[Acl { perms: perms::ALL, scheme: Some("world"), id: Some("anyone") }];
const PRIVATE: &[Acl<'_>] = &[Acl { perms: perms::ALL, scheme: Some("auth"), id: Some("") }];

/// A path, its data and its ACL.
pub type Node = (&'static str, Option<&'static [u8]>, &'static [Acl<'static>]);

/// The persistent nodes, parents first.
pub const NODES: [Node; 7] = [
    ("/apps", Some(b"above"), OPEN),
    ("/apps/a", None, OPEN),
    ("/apps/a/config", Some(b"line\n\0\xff\n"), OPEN),
    ("/apps/a/empty", Some(b""), OPEN),
    ("/apps/a/private", Some(b"secret"), PRIVATE),
    ("/apps/a/private/key", Some(b"key"), PRIVATE),
    ("/apps/a/queue-0000000007", Some(b"item"), OPEN),
];
pub const EPHEMERAL: &str = "/apps/a/lock";
/// A node beside the subtree `/apps/a`.
pub const SIBLING: &str = "/apps/b";

/// A backup of [`NODES`], [`EPHEMERAL`] and [`SIBLING`], and the server from which it was made.
pub struct Sample {
    source: Ensemble,
    backup: TempDir,
}

impl Sample {
    /// The subtree has `more` further nodes below `/apps/a/config`.
    pub fn new(more: usize) -> Sample {
        let paths = Vec::from_iter((0..more).map(|nth| format!("/apps/a/config/{nth}")));
        Sample::changed(|client| create_many(client, &paths, 0))
    }

    /// `change` is applied to the source before the backup.
    pub fn changed(change: impl FnOnce(&mut BlockingClient)) -> Sample {
        let source = Ensemble::started(1, 0, "forceSync=no\nsnapCount=10000000");
        let mut client = owner(source.address(1));
        for (path, data, acl) in NODES {
            let acl = encode_acls(acl.iter().copied());
            let acl = AclList::from_encoded(&acl).expect("it was just encoded");
            client.request(&Request::Create(CreateRequest { path, data, acl, flags: 0 })).expect("the node is new");
        }
        create_many(&mut client, &[EPHEMERAL.to_owned()], 1);
        create_many(&mut client, &[SIBLING.to_owned()], 0);
        change(&mut client);

        let backup = temp_dir();
        back_up(source.dir(1), backup.path()).expect_success();
        Sample { source, backup }
    }

    /// Runs the restore of `/apps/a` with these further options.
    pub fn restore(&self, target: SocketAddr, options: &str) -> Run {
        run(&mut restore_command(self.backup.path(), "/apps/a", target, options))
    }

    /// Checks that the target has the bytes and the ACLs of the source, and no other nodes of it.
    pub fn assert_restored(&self, target: SocketAddr) {
        let [mut source, mut target] = [self.source.address(1), target].map(owner);
        for (path, ..) in NODES {
            assert_eq!(contents(&mut target, path), contents(&mut source, path), "{path}");
        }
        for path in [EPHEMERAL, SIBLING] {
            assert_eq!(crate::get(&mut target, path), None, "{path}");
        }
    }
}

/// A session of [`OWNER`].
pub fn owner(server: SocketAddr) -> BlockingClient {
    let mut client = connect(&[server]);
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(OWNER.as_bytes()) }).expect("any digest works");
    client
}

/// The data of a node, and its ACL as text.
fn contents(client: &mut BlockingClient, path: &str) -> (Option<Vec<u8>>, String) {
    let data = match client.request(&Request::GetData(PathWatch { path, watch: false })) {
        Ok(Response::Data(data, _)) => data.map(<[u8]>::to_vec),
        other => panic!("{path}: {other:?}"),
    };
    match client.request(&Request::GetAcl(path)) {
        Ok(Response::Acl(acl, _)) => (data, format!("{:?}", Vec::from_iter(acl.iter()))),
        other => panic!("{path}: {other:?}"),
    }
}
