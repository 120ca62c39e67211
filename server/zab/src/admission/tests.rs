//! Transfers of an id while the only server with a committed write is down. The harness fails if an epoch begins without that write.

use crate::PeerOptions;
use crate::harness::{Cluster, Run, Step, TICK};
use corral_proto::ServerId;
use corral_proto::peer::PacketKind;

/// The host that has the id of server 1, and its data from before the write.
const RESTORED: i64 = 9;

fn take(cluster: &mut Cluster, step: Step) {
    cluster.take(step, &mut Run::default());
    cluster.check();
}

fn crash(cluster: &mut Cluster, ids: &[i64]) {
    ids.iter().for_each(|id| take(cluster, Step::Crash(ServerId(*id), cluster.members[&ServerId(*id)].disk.durable)));
}

fn start(cluster: &mut Cluster, ids: &[i64]) {
    ids.iter().for_each(|id| take(cluster, Step::Start(ServerId(*id), usize::MAX)));
}

/// Lets time pass, and returns the number of members that serve.
fn serving(cluster: &mut Cluster) -> usize {
    cluster.stabilize(TICK * 40, |_, _| true, take);
    cluster.peers().filter(|(_, peer)| peer.serves()).count()
}

/// Returns true if a learner begins its synchronization with this step.
fn is_history(cluster: &Cluster, step: Step) -> bool {
    let Step::Deliver(link, end) = step else { return false };
    matches!(cluster.links[&link].ends[end as usize].inbox[0].kind, PacketKind::Diff | PacketKind::Snap)
}

/// Stopped voters, of which only `current` have the last write. The highest id is among them.
fn after_a_write(current: &[i64], behind: &[i64]) -> Cluster {
    let all = [current, behind].concat();
    let mut cluster = Cluster::new(&all, &[], &[], PeerOptions::new(ServerId(0), TICK));
    all.iter().for_each(|id| cluster.identify(ServerId(*id)));
    start(&mut cluster, &all);
    assert_eq!(serving(&mut cluster), all.len());
    cluster.duplicate(ServerId(1), ServerId(RESTORED));
    crash(&mut cluster, behind);
    take(&mut cluster, Step::Propose(ServerId(all.len() as i64)));
    assert_eq!((serving(&mut cluster), cluster.committed.len()), (current.len(), 1));
    crash(&mut cluster, current);
    cluster
}

#[test]
fn a_new_holder_gives_no_quorum_before_it_is_synchronized() {
    let cluster = &mut after_a_write(&[1, 3], &[2]);
    start(cluster, &[3, 2, RESTORED]);
    let is_holder =
        |cluster: &Cluster| cluster.members[&ServerId(RESTORED)].disk.credentials.as_ref().unwrap().was_holder;
    cluster.stabilize(TICK * 40, |cluster, step| !is_holder(cluster) && !is_history(cluster, step), take);
    crash(cluster, &[3, 2, RESTORED]);
    assert!(is_holder(cluster));
    assert_eq!([2, RESTORED].map(|id| cluster.members[&ServerId(id)].disk.log.len()), [0, 0]);
    start(cluster, &[2, RESTORED]);
    assert_eq!(serving(cluster), 0);
    start(cluster, &[3]);
    assert_eq!(serving(cluster), 3);
}

#[test]
fn a_server_that_has_lost_writes_does_not_witness_a_transfer() {
    let cluster = &mut after_a_write(&[1, 4, 5], &[2, 3]);
    cluster.duplicate(ServerId(2), ServerId(8));
    cluster.member(ServerId(8)).options.me = ServerId(4);
    start(cluster, &[2, 3, 8, RESTORED]);
    assert_eq!(serving(cluster), 0);
    start(cluster, &[5]);
    assert_eq!(serving(cluster), 5);
}

#[test]
fn a_replaced_host_does_not_stand_for_its_successor_when_all_ids_are_connected() {
    let cluster = &mut after_a_write(&[1, 3], &[2]);
    start(cluster, &[3, 2, RESTORED]);
    assert_eq!(serving(cluster), 3);
    crash(cluster, &[2]);
    take(cluster, Step::Propose(ServerId(3)));
    assert_eq!((serving(cluster), cluster.committed.len()), (2, 2));
    crash(cluster, &[3, RESTORED]);
    cluster.duplicate(ServerId(2), ServerId(8));
    cluster.member(ServerId(8)).options.me = ServerId(3);
    start(cluster, &[1, 2, 8]);
    assert_eq!(serving(cluster), 0);
}

#[test]
fn two_restored_members_join_after_an_interrupted_synchronization() {
    let cluster = &mut after_a_write(&[1, 3], &[2]);
    cluster.duplicate(ServerId(2), ServerId(8));
    start(cluster, &[3, 8, RESTORED]);
    cluster.stabilize(TICK * 5, |cluster, step| !is_history(cluster, step), take);
    crash(cluster, &[3, 8, RESTORED]);
    start(cluster, &[3, 8, RESTORED]);
    assert_eq!(serving(cluster), 3);
}
