//! A leader's snapshot that holds parts of later transactions never becomes a state of its own.

use corral_engine::disk::files::real;
use corral_engine::history::adoption::adopt;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::restore::{derive_fuzzy_end, restore};
use corral_engine::snapshot::writer::SnapshotOptions;
use corral_engine::snapshot::{self, fuzzy_range, reader};
use corral_engine::tree::image::{Builder, NodeImage};
use corral_proto::request::{Request, SetAclRequest};
use corral_proto::{AclList, Zxid};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::{Server, assert_refused, connect, create, dump, eventually, temp_dir};
use std::fs;
use std::path::Path;

/// Replaces the history in `dir` by a snapshot that was sent while `/secret` got a new ACL.
fn receive_snapshot(dir: &Path) {
    let snapshots = dir.join("corral-snapshots");
    let log = dir.join("corral-log");
    let tree = restore(&snapshots, &log, 1, |_| ()).unwrap().tree;
    let mut image = Builder::new(1);
    tree.walk(0, usize::MAX, |path, mut node| {
        node.stat.aversion += i32::from(path == "/secret");
        image
            .node(path, &NodeImage { acl: if path == "/secret" { AclList::UNKNOWN } else { node.acl }, ..node })
            .is_ok()
    });
    let options = SnapshotOptions { files: real(), dir: snapshots, compression: Default::default(), rate_limit: 0 };
    adopt(&options, &log, &image.finish_fuzzy(tree.last_applied()).into(), 0).unwrap();
}

#[test]
fn a_member_serves_only_once_the_acl_is_known_and_then_records_the_range() {
    let mut ensemble = Ensemble::started_in_order(&[&CORRAL; 3], 0, "digest.enabled=false");
    create(&mut connect(&[ensemble.address(1)]), "/secret", b"").unwrap();
    ensemble.kill(1);
    let dir = ensemble.dir(1).to_owned();
    receive_snapshot(&dir);
    Epochs::open(real(), &dir, Zxid::ZERO).unwrap().set_incomplete(true).unwrap();
    assert_refused(&dir, &["datadir.allowStandalone=true"], 3, &["stopped before it had synchronized"]);
    ensemble.start(1, &CORRAL);
    assert!(!eventually("the member exits", || ensemble.try_wait(1)).success());
    assert!(ensemble.log_text(1).contains("lacks the ACL of the node \"/secret\""));

    let mut client = connect(&[ensemble.address(2)]);
    client.request(&Request::SetAcl(SetAclRequest { path: "/secret", acl: AclList::READ_ONLY, version: -1 })).unwrap();
    let set_at = client.session().last_zxid_seen;
    ensemble.start(1, &CORRAL);
    assert_eq!(dump(ensemble.address(1)), dump(ensemble.address(2)));
    ensemble.kill(1);
    let (_, path) = snapshot::list(&dir.join("corral-snapshots")).unwrap().remove(0);
    assert_eq!(reader::read(&path, |_| Ok(())).unwrap().footer.end, set_at);
    // Earlier releases have no record.
    fs::remove_file(path.with_file_name(fuzzy_range::FILE)).unwrap();
    assert_eq!(
        derive_fuzzy_end(corral_engine::snapshot::reader::load(&path, 0, |_| ()).unwrap().0, &dir.join("corral-log"))
            .unwrap(),
        set_at
    );
}

#[test]
fn an_acl_that_the_replay_does_not_set_is_corruption() {
    let dir = temp_dir();
    create(&mut Server::start(dir.path(), &[]).client(), "/secret", b"").unwrap();
    receive_snapshot(dir.path());
    assert_refused(dir.path(), &[], 3, &["is corrupt", "/secret"]);
}
