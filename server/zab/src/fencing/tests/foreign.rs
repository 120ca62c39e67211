//! Servers with foreign data, and the cluster id. The harness fails if an epoch begins without a committed write.

use super::*;
use corral_engine::history::cluster_id::ClusterId;

fn cluster_id(cluster: &Cluster, host: i64) -> Option<ClusterId> {
    cluster.members[&ServerId(host)].disk.credentials.as_ref()?.cluster_id()
}

fn forget_cluster_id(cluster: &mut Cluster, hosts: &[i64]) {
    for id in hosts {
        let credentials = cluster.member(ServerId(*id)).disk.credentials.as_mut().unwrap();
        *credentials = Credentials::new(40 + *id as u64, Some(&credentials.stored()));
    }
}

/// Stopped voters with one write. The host [`RESTORED`] has a volume of another ensemble, with a later epoch.
fn with_a_foreign_volume() -> Cluster {
    let other = &mut Cluster::new(&[1, 2, 3], &[], &[], PeerOptions::new(ServerId(0), TICK));
    for id in 1..=3 {
        let disk = &mut other.member(ServerId(id)).disk;
        disk.credentials = Some(Credentials::new(20 + id as u64, None));
        disk.accepted = 7;
        disk.current = 7;
    }
    start_serving(other, &[1, 2, 3]);
    crash(other, &[1, 2, 3]);

    let mut cluster = after_a_write(&[1, 2, 3], &[]);
    cluster.members.insert(ServerId(RESTORED), other.members[&ServerId(1)].clone());
    cluster
}

#[test]
fn a_server_with_another_cluster_id_wins_no_election() {
    let cluster = &mut with_a_foreign_volume();
    start(cluster, &[2, 3, RESTORED]);

    assert_eq!(serving(cluster), 2);
    assert!(cluster.peers().all(|(_, peer)| peer.foreign_servers() > 0));
}

/// Regression: the leader resigned, and the foreign history replaced that of the quorum.
#[test]
fn a_leader_refuses_a_later_history_and_keeps_its_roster() {
    for has_credentials in [true, false] {
        let cluster = &mut with_a_foreign_volume();
        match &mut cluster.member(ServerId(RESTORED)).disk.credentials {
            Some(credentials) if has_credentials => credentials.lineage.cluster_id = None,
            credentials => *credentials = None,
        }
        start_serving(cluster, &[2, 3]);
        let disks = |cluster: &Cluster| [2, 3].map(|id| cluster.members[&ServerId(id)].disk.clone());
        let before = disks(cluster);

        assert_eq!(serving_with(cluster, &[RESTORED]), 2);
        assert_eq!(disks(cluster), before);
        assert!(cluster.peer(ServerId(3)).unwrap().foreign_servers() > 0);
    }
}

#[test]
fn a_member_that_has_only_promised_a_later_epoch_rejoins() {
    for has_credentials in [true, false] {
        let cluster = &mut after_a_write(&[1, 2, 3], &[]);
        let disk = &mut cluster.member(ServerId(1)).disk;
        disk.accepted = 7;
        if !has_credentials {
            disk.credentials = None;
        }
        start_serving(cluster, &[2, 3]);

        assert_eq!(serving_with(cluster, &[1]), 3);
        assert!(cluster.peers().all(|(_, peer)| peer.foreign_servers() == 0));
    }
}

#[test]
fn a_cluster_id_needs_all_voters_and_survives_with_the_history_of_one() {
    let cluster = &mut Cluster::new(&[1, 2, 3], &[], &[], PeerOptions::new(ServerId(0), TICK));
    cluster.identify(ServerId(2));
    cluster.identify(ServerId(3));
    start_serving(cluster, &[1, 2, 3]);
    assert_eq!(cluster_id(cluster, 3), None, "server 1 cannot store it");

    crash(cluster, &[1]);
    cluster.identify(ServerId(1));
    assert_eq!(serving_with(cluster, &[1]), 3);
    let confirmed = cluster_id(cluster, 1).expect("all voters have stored it");

    // Two members forget it in a downgrade, and return first. The write lets server 1 rejoin without a snapshot.
    take(cluster, Step::Propose(ServerId(3)));
    serving(cluster);
    crash(cluster, &[1, 2, 3]);
    forget_cluster_id(cluster, &[2, 3]);
    start_serving(cluster, &[2, 3]);
    assert_eq!(serving_with(cluster, &[1]), 3);
    assert_eq!([1, 2, 3].map(|id| cluster_id(cluster, id)), [Some(confirmed); 3]);
}

/// Regression: its roster displaced all members, so that no leader could be established any more.
#[test]
fn a_foreign_roster_without_a_cluster_id_displaces_nobody() {
    for (own_epoch, expected) in [(1, 2), (20, 3)] {
        let cluster = &mut with_a_foreign_volume();
        cluster.member(ServerId(RESTORED)).disk.credentials.as_mut().unwrap().lineage = Default::default();
        for id in [2, 3] {
            cluster.member(ServerId(id)).disk.accepted = own_epoch;
        }

        assert_eq!(
            serving_with(cluster, &[2, 3, RESTORED]),
            expected,
            "an older history is replaced, and a later one is refused"
        );
        for id in [2, 3].map(ServerId) {
            let credentials = cluster.peer(id).unwrap().credentials().unwrap();
            assert!(credentials.roster.is_holder(id, credentials.incarnation));
        }
    }
}

#[test]
fn an_observer_or_a_removed_server_takes_the_new_cluster_id_of_the_voters() {
    let options =
        PeerOptions { reconfig: Some(RECONFIG), has_observer_masters: true, ..PeerOptions::new(ServerId(0), TICK) };
    for (observers, spares) in [(&[4][..], &[][..]), (&[], &[4])] {
        let cluster = &mut identified(&[1, 2, 3], observers, spares, options);
        start_serving(cluster, &[1, 2, 3, 4]);
        // The write lets server 4 rejoin without a snapshot, which would replace its id.
        take(cluster, Step::Propose(ServerId(3)));
        assert_eq!(serving(cluster), 4);
        let old = cluster_id(cluster, 4);
        crash(cluster, &[1, 2, 3]);
        forget_cluster_id(cluster, &[1, 2, 3]);

        assert_eq!(serving_with(cluster, &[2, 3]), 3);
        crash(cluster, &[4]);
        assert_eq!(serving_with(cluster, &[1]), 3);
        assert_eq!(serving_with(cluster, &[4]), 4, "observers: {observers:?}");
        assert_ne!(cluster_id(cluster, 4), old);
        assert_eq!(cluster_id(cluster, 4), cluster_id(cluster, 3));
    }
}

/// Regression: it joined them before they had a cluster id, and its history was replaced.
#[test]
fn an_observer_keeps_its_data_when_all_voters_return_empty() {
    for (has_observer_masters, is_id_confirmed) in [(false, true), (true, true), (false, false)] {
        let cluster = &mut with_an_observer(has_observer_masters);
        take(cluster, Step::Propose(ServerId(3)));
        assert_eq!(serving(cluster), 4);
        crash(cluster, &[1, 2, 3, 4]);
        if !is_id_confirmed {
            cluster.member(ServerId(4)).disk.credentials.as_mut().unwrap().lineage.cluster_id = None;
        }
        let observer = cluster.members[&ServerId(4)].clone();

        let options = PeerOptions { has_observer_masters, ..PeerOptions::new(ServerId(0), TICK) };
        let cluster = &mut Cluster::new(&[1, 2, 3], &[4], &[], options);
        // Server 1 cannot store a cluster id, so the leader never confirms one.
        for id in [2, 3] {
            cluster.member(ServerId(id)).disk.credentials = Some(Credentials::new(40 + id as u64, None));
        }
        cluster.members.insert(ServerId(4), observer.clone());
        start(cluster, &[4, 1, 2, 3]);

        assert_eq!(serving(cluster), 3);
        assert_eq!(cluster.members[&ServerId(4)].disk, observer.disk);
        assert!(cluster.peers().any(|(_, peer)| peer.foreign_servers() > 0));
    }
}

/// Regression: it then passed for a new server, and could stand for its successor in an election of all voters.
#[test]
fn a_server_whose_roster_is_reset_remains_a_former_holder() {
    let cluster = &mut with_a_foreign_volume();
    cluster.member(ServerId(RESTORED)).disk.credentials.as_mut().unwrap().lineage = Default::default();
    cluster.member(ServerId(3)).disk.accepted = 20;
    start(cluster, &[2, 3]);
    serving(cluster);

    start(cluster, &[RESTORED]);
    let stored = |cluster: &Cluster| cluster.members[&ServerId(RESTORED)].disk.credentials.clone().unwrap();
    cluster.stabilize(TICK * 5, |cluster, _| stored(cluster).roster != Default::default(), take);
    assert_eq!(stored(cluster).roster, Default::default());
    assert!(stored(cluster).was_holder);
}

/// Regression: server 5 merged it, because it has no entry for that server.
#[test]
fn the_roster_of_a_smaller_ensemble_displaces_nobody() {
    let cluster = &mut after_a_write(&[1, 2, 3, 4, 5], &[]);
    let mut foreign = with_a_foreign_volume().members[&ServerId(RESTORED)].disk.credentials.clone().unwrap();
    foreign.lineage = Default::default();
    cluster.member(ServerId(RESTORED)).disk.credentials = Some(foreign);

    start_serving(cluster, &[RESTORED, 2, 3, 5]);
}
