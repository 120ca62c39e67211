//! Client credentials across an ensemble: ACLs must work the same, whichever member the client uses.

use crate::ensemble::Ensemble;
use crate::{connect, eventually};
use corral_net::client::{BlockingClient, ClientError};
use corral_proto::acl::{AclList, encode_acls, perms};
use corral_proto::request::{CreateRequest, PathVersion, PathWatch, Request, SetAclRequest, SetDataRequest};
use corral_proto::response::Response;
use corral_proto::{Acl, ErrorCode};

/// The client that owns all nodes here, and its id in ACLs. Another client has the same user name but a wrong
/// password. The superuser may do everything.
const OWNER: (&str, &str) = ("owner:secret", "owner:Vj++wdU3sMAbt+g9TyKj1BT+usI=");
const OTHER: &str = "owner:guess";
const SUPER: &str = "super:secret";

/// Settings that every member needs.
pub const SETTINGS: &str = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4=";

type Work<'a> = &'a dyn Fn(&mut BlockingClient) -> Result<(), ClientError>;

/// Runs `work` with a client of member `at` that has sent these credentials. Returns the error code if the request
/// was refused. It retries, because followers of Apache 3.8.0 sometimes leave a request unanswered.
fn run_as(
    ensemble: &Ensemble,
    at: usize,
    credentials: &[&str],
    work: impl Fn(&mut BlockingClient) -> Result<(), ClientError>,
) -> Option<ErrorCode> {
    eventually("a request is answered", || {
        let mut client = connect(&[ensemble.address(at)]);
        let shown = credentials.iter().try_for_each(|credential| {
            let auth = Some(credential.as_bytes());
            client.request(&Request::Auth { scheme: Some("digest"), auth }).map(drop)
        });
        // Wait until this member has applied the writes that went through other members.
        let synced = shown.and_then(|()| client.request(&Request::Sync(Some("/"))).map(drop));
        match synced.and_then(|()| work(&mut client)) {
            Ok(()) => Some(None),
            Err(error) => error.code().map(Some),
        }
    })
}

fn request(request: Request<'_>) -> impl Fn(&mut BlockingClient) -> Result<(), ClientError> {
    move |client| client.request(&request).map(drop)
}

/// Creates a node for its creator only at each member, and tries to use each node through every member.
pub fn check_identities(ensemble: &Ensemble) {
    let entry = |scheme, id| Acl { perms: perms::ALL, scheme: Some(scheme), id: Some(id) };
    let own = encode_acls([entry("auth", "")].into_iter());
    let acl = AclList::from_encoded(&own).expect("a list");
    let no_auth = Some(ErrorCode::NoAuth);

    for at in 1..=ensemble.count() {
        let path = format!("/own-{at}");
        let create = request(Request::Create(CreateRequest { path: &path, data: None, acl, flags: 0 }));
        assert_eq!(
            run_as(ensemble, at, &[], &create),
            Some(ErrorCode::InvalidAcl),
            "`auth` needs credentials: an address is not enough"
        );
        let created = run_as(ensemble, at, &[OWNER.0], create);
        assert!(matches!(created, None | Some(ErrorCode::NodeExists)), "{path}: {created:?}");

        for via in 1..=ensemble.count() {
            let get = request(Request::GetData(PathWatch { path: &path, watch: false }));
            let set = request(Request::SetData(SetDataRequest { path: &path, data: Some(b"x"), version: -1 }));
            let set_acl = request(Request::SetAcl(SetAclRequest { path: &path, acl: AclList::OPEN, version: -1 }));
            for strangers in [&[][..], &[OTHER]] {
                for work in [&get as Work<'_>, &set, &set_acl] {
                    assert_eq!(run_as(ensemble, via, strangers, work), no_auth, "{path} via {via} as {strangers:?}");
                }
            }
            for known in [&[OWNER.0][..], &[OTHER, OWNER.0], &[SUPER]] {
                for work in [&get as Work<'_>, &set] {
                    assert_eq!(run_as(ensemble, via, known, work), None, "{path} via {via} as {known:?}");
                }
            }
            // The leader replaces `auth` in the list by the id that it derived from the credentials.
            let stored = run_as(ensemble, via, &[OWNER.0], |client| {
                let Response::Acl(acl, _) = client.request(&Request::GetAcl(&path))? else {
                    panic!("unexpected reply")
                };
                assert_eq!(acl.iter().collect::<Vec<_>>(), [entry("digest", OWNER.1)], "{path} via {via}");
                Ok(())
            });
            assert_eq!(stored, None);
        }
    }

    // The client's address is an identity, too. It is known without credentials, and members forward it as
    // well.
    for (net, expected) in [("127.0.0.0/8", None), ("10.0.0.0/8", no_auth)] {
        let list = encode_acls([entry("ip", net)].into_iter());
        let acl = AclList::from_encoded(&list).expect("a list");
        let path = format!("/net-{}", net.len());
        run_as(ensemble, 1, &[], request(Request::Create(CreateRequest { path: &path, data: None, acl, flags: 0 })));
        for via in 1..=ensemble.count() {
            let set = request(Request::SetData(SetDataRequest { path: &path, data: None, version: -1 }));
            assert_eq!(run_as(ensemble, via, &[], set), expected, "{net} via {via}");
        }
    }

    // Apache's servers send and log this user name as bytes that are not valid UTF-8. All members must keep
    // running.
    let named = encode_acls([entry("digest", "\u{1f600}:x")].into_iter());
    let acl = AclList::from_encoded(&named).expect("a list");
    for at in 1..=ensemble.count() {
        let path = format!("/named-{at}");
        let create = request(Request::Create(CreateRequest { path: &path, data: None, acl, flags: 0 }));
        let created = run_as(ensemble, at, &["\u{1f600}:secret"], create);
        assert!(matches!(created, None | Some(ErrorCode::NodeExists)), "{path}: {created:?}");
        for via in 1..=ensemble.count() {
            let get = request(Request::GetData(PathWatch { path: &path, watch: false }));
            assert_eq!(run_as(ensemble, via, &[], get), no_auth, "{path} via {via}");
        }
    }

    // The ACL of the parent node decides who may delete a node.
    let end = request(Request::Delete(PathVersion { path: "/own-1", version: -1 }));
    assert_eq!(run_as(ensemble, 1, &[], end), None);
}
