//! Operations that change neither the member list nor a data directory.

use super::trial::{Outcome, Trial};
use corral_proto::request::{PathWatch, Request, SetDataRequest};
use corral_testkit::ensemble::{Ensemble, Implementation};
use corral_testkit::{connect, create};

pub(super) fn rolling_restart(implementation: Implementation) -> Outcome {
    let mut trial = Trial::with_three_voters(implementation);

    for id in trial.leader_last() {
        trial.take_down(id);
        trial.join(id);
    }

    trial.finish()
}

/// The leader and the reconnecting follower are a quorum, so they must not wait for the stalled follower.
pub(super) fn reconnect_beside_stalled_follower(implementation: Implementation, settings: &str) -> Outcome {
    let mut trial = Trial::new(implementation, Ensemble::with_cuttable_network(3));
    trial.ensemble.set(settings);
    trial.bootstrap(&[1, 2, 3]);
    let [stalled, healthy, leader] = trial.roles();

    trial.ensemble.network().drop_packets(&[stalled], &[leader]);
    trial.await_writes_at(&[leader, healthy]);

    // A proposal that the follower logs now stays uncommitted at the leader, because its acknowledgement is lost.
    trial.ensemble.network().reset_connection(healthy, trial.ensemble.port(leader, 2888));
    trial.await_writes_at(&[leader, healthy]);

    trial.ensemble.network().heal();
    trial.finish()
}

/// The replies add up to more than a connection may buffer. Every member must still answer all requests.
pub(super) fn pipeline_large_reads(implementation: Implementation) -> Outcome {
    let trial = Trial::with_three_voters(implementation);
    let value = vec![0; 900_000];

    for id in trial.ensemble.running() {
        let path = &format!("/large-{id}");
        let mut client = connect(&[trial.ensemble.address(id)]);
        create(&mut client, path, b"").unwrap();

        let mut requests = vec![Request::SetData(SetDataRequest { path, data: Some(&value), version: -1 })];
        requests.extend((0..24).map(|_| Request::GetData(PathWatch { path, watch: true })));
        requests.push(Request::SetData(SetDataRequest { path, data: Some(b""), version: -1 }));

        let result = client.pipeline(&requests, |index, header, _| assert_eq!(header.error, 0, "request {index}"));
        result.expect("the whole pipeline is answered");
    }

    trial.finish()
}
