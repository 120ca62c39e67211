//! Every error in a reply is counted once, and attributed to the paths of its request.

use super::*;

fn with_samples(mut rig: Rig) -> (Rig, Samples) {
    let samples = Samples::new(Samples::CAPACITY);
    rig.worker.share_load(samples.clone(), Names::default());
    (rig, samples)
}

fn counted(rig: &Rig) -> Vec<(ErrorCode, u64)> {
    let counts = ErrorCode::ALL.map(|error| (error, rig.worker.errors().count(error)));
    counts.into_iter().filter(|(_, count)| *count > 0).collect()
}

/// Each path that has errors, with their share of its operations and the main one.
fn failing_paths(rig: &Rig, samples: &Samples) -> Vec<String> {
    let load = samples.load(rig.now);
    let lines = load.paths.iter().filter_map(|row| {
        let main = row.errors.first()?;
        Some(format!("{} {:.0} % {}", row.name, 100.0 * row.per_second.failed_share(), main.name))
    });
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    lines
}

#[test]
fn failed_writes_and_reads_count_also_in_a_pipeline() {
    let (mut rig, samples) = with_samples(Rig::new());
    let a = rig.connect();
    let requests = [get("/direct"), create("/lock"), get("/piggybacked"), create("/lock"), delete("/gone")];
    for (xid, request) in (1..).zip(requests) {
        rig.request(a, xid, request);
    }
    rig.settle();

    assert_eq!(counted(&rig), [(ErrorCode::NoNode, 3), (ErrorCode::NodeExists, 1)]);
    assert_eq!(
        failing_paths(&rig, &samples),
        ["/direct 100 % NoNode", "/gone 100 % NoNode", "/lock 50 % NodeExists", "/piggybacked 100 % NoNode"]
    );
}

#[test]
fn a_failed_multi_is_one_error_and_fails_on_all_of_its_paths() {
    let (mut rig, samples) = with_samples(Rig::new());
    let a = rig.connect();
    rig.elsewhere(create("/a"));
    rig.elsewhere(create("/b"));

    for (xid, version) in [(1, -1), (2, 7), (3, -1), (4, -1)] {
        let set = MultiOp::SetData(SetDataRequest { path: "/a", data: None, version: -1 });
        rig.multi(a, xid, &[set, MultiOp::Check(PathVersion { path: "/b", version })]);
    }
    rig.settle();

    assert_eq!(counted(&rig), [(ErrorCode::BadVersion, 1)]);
    assert_eq!(failing_paths(&rig, &samples), ["/a 25 % BadVersion", "/b 25 % BadVersion"]);
    assert_eq!(rig.worker.conns[a].sampled_multis.0.rest(), b"");
}

#[test]
fn each_failed_read_of_a_multi_read_counts_whether_or_not_it_is_sliced() {
    for limits in [SliceLimits::PRODUCTION, SliceLimits { bytes: 1, ..SliceLimits::PRODUCTION }] {
        let (mut rig, samples) = with_samples(Rig::new());
        rig.worker.set_slice_limits(limits);
        let a = rig.connect();
        rig.multi_read(a, 1, &[ReadOp::GetData("/x"), ReadOp::GetData("/"), ReadOp::GetChildren("/y")]);
        rig.settle();

        assert_eq!(counted(&rig), [(ErrorCode::NoNode, 2)]);
        assert_eq!(failing_paths(&rig, &samples), ["/x 100 % NoNode", "/y 100 % NoNode"]);
    }
}

#[test]
fn requests_that_are_never_executed_count() {
    let (mut rig, samples) =
        with_samples(Rig::throttled(1000, AccessOptions::default(), Some(Duration::from_millis(5))));
    let [a, b] = [rig.connect(), rig.connect()];
    rig.request(a, 1, create("/a"));
    rig.request(a, 2, get("/late"));
    rig.now += Duration::from_millis(8);
    rig.settle();
    rig.request(a, 3, Request::Auth { scheme: Some("unknown"), auth: Some(b"secret") });
    rig.raw(b, &frame(1, 4711, b""));

    assert_eq!(counted(&rig), [(ErrorCode::Unimplemented, 1), (ErrorCode::AuthFailed, 1), (ErrorCode::ThrottledOp, 1)]);
    assert_eq!(failing_paths(&rig, &samples), ["/late 100 % ThrottledOp"]);
}
