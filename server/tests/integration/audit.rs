//! The audit log. The expected lines are those of Apache ZooKeeper 3.9.5 for the same requests.

use corral_net::client::BlockingClient;
use corral_proto::AclList;
use corral_proto::request::{CreateRequest, PathVersion, Request, SetAclRequest, SetDataRequest};
use corral_proto::{MultiOp, MultiRequest};
use corral_testkit::{Server, create, set, temp_dir};

fn new(path: &str, flags: i32) -> CreateRequest<'_> {
    CreateRequest { path, data: Some(b"x"), acl: AclList::OPEN, flags }
}

fn multi(client: &mut BlockingClient, parts: &[MultiOp<'_>]) {
    client.request(&Request::Multi(MultiRequest::of(parts, &mut Vec::new()))).unwrap();
}

#[test]
fn each_change_is_logged_as_by_apache() {
    let dir = temp_dir();
    let server = Server::start(dir.path(), &["audit.enable=true"]);
    let mut client = server.client();
    create(&mut client, "/a", b"x").unwrap();
    create(&mut client, "/a", b"x").unwrap_err();
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(b"bob:secret") }).unwrap();
    client.request(&Request::Create(new("/e", 1))).unwrap();
    client.request(&Request::Create2(new("/s-", 2))).unwrap();
    create(&mut client, "/none/x", b"x").unwrap_err();
    create(&mut client, "/tab\tresult=success", b"x").unwrap_err();
    set(&mut client, "/a", b"y").unwrap();
    set(&mut client, "/nope", b"y").unwrap_err();
    client.request(&Request::SetAcl(SetAclRequest { path: "/a", acl: AclList::OPEN, version: -1 })).unwrap();
    let m = PathVersion { path: "/m", version: -1 };
    let change = SetDataRequest { path: "/m", data: None, version: -1 };
    let parts = [MultiOp::Create(new("/m", 0)), MultiOp::SetData(change), MultiOp::Check(m), MultiOp::Delete(m)];
    multi(&mut client, &parts);
    multi(&mut client, &[MultiOp::Create(new("/m", 0)), MultiOp::Delete(PathVersion { path: "/nope", version: -1 })]);
    client.request(&Request::Delete(PathVersion { path: "/a", version: -1 })).unwrap();
    let session = client.session().id;
    client.request(&Request::CloseSession).unwrap();
    let log = server.await_log("OnSessionClose");

    let lines = log.lines().filter_map(|line| line.split_once(" audit: "));
    let lines: Vec<(bool, &str)> = lines.map(|(before, line)| (before.ends_with("ERROR"), line)).collect();
    let user =
        lines[0].1.strip_prefix("user=").and_then(|line| line.strip_suffix("\toperation=serverStart\tresult=success"));
    let own = format!("session={session}\tuser=");
    let expected = [
        "127.0.0.1	ip=127.0.0.1	operation=create	znode=/a	znode_type=persistent	result=success",
        "127.0.0.1	ip=127.0.0.1	operation=create	znode=/a	znode_type=persistent	result=failure",
        "127.0.0.1,bob	ip=127.0.0.1	operation=create	znode=/e	znode_type=ephemeral	result=success",
        "127.0.0.1,bob	ip=127.0.0.1	operation=create	znode=/s-0000000002	znode_type=persistent_sequential	result=success",
        "127.0.0.1,bob	ip=127.0.0.1	operation=create	znode=/none/x	znode_type=persistent	result=failure",
        "127.0.0.1,bob	ip=127.0.0.1	operation=create	znode=/tab?result=success	znode_type=persistent	result=failure",
        "127.0.0.1,bob	ip=127.0.0.1	operation=setData	znode=/a	result=success",
        "127.0.0.1,bob	ip=127.0.0.1	operation=setData	znode=/nope	result=failure",
        "127.0.0.1,bob	ip=127.0.0.1	operation=setAcl	znode=/a	acl=world:anyone:cdrwa	result=success",
        "127.0.0.1,bob	ip=127.0.0.1	operation=create	znode=/m	znode_type=persistent	result=success",
        "127.0.0.1,bob	ip=127.0.0.1	operation=setData	znode=/m	result=success",
        "127.0.0.1,bob	ip=127.0.0.1	operation=delete	znode=/m	result=success",
        "127.0.0.1,bob	ip=127.0.0.1	operation=multiOperation	result=failure",
        "127.0.0.1,bob	ip=127.0.0.1	operation=delete	znode=/a	result=success",
    ];
    let mut expected: Vec<String> = expected.iter().map(|line| format!("{own}{line}")).collect();
    let user = user.expect("the first line is about the start");
    expected
        .push(format!("{own}{user}	operation=ephemeralZNodeDeletionOnSessionCloseOrExpire	znode=/e	result=success"));
    assert_eq!(lines[1..].iter().map(|(_, line)| *line).collect::<Vec<_>>(), expected);
    assert!(lines.iter().all(|(is_error, line)| *is_error == line.ends_with("failure")), "{log}");
}
