//! Compares the estimates with exact counts.

use super::activity::Activity;
use super::namespaces::{NAMED_MAX, Names, Namespaces, OTHER};
use super::ranking::{Busy, Load, Measure};
use super::sampler::{Operation, PATH_BYTES_MAX, Sampler, Samples};
use crate::stages::client::Client;
use corral_proto::{ErrorCode, OpCode, SessionId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SECONDS: u64 = 100;
/// The window that ends with the run begins here.
const WINDOW_FROM: u64 = 40;

/// Runs reads on two members with two cores each. `draw` gets the second, and returns the number of a subtree with a
/// million nodes. Returns the largest relative error among the shares of at least 2 %.
fn worst_error(rate: impl Fn(u64) -> usize, draw: impl Fn(u64, &mut SmallRng) -> u64) -> f64 {
    let members = [Samples::new(Samples::CAPACITY), Samples::new(Samples::CAPACITY)];
    let mut cores: Vec<_> = (0..4).map(|core| Sampler::new(members[core / 2].clone(), core as u64)).collect();
    let mut random = SmallRng::seed_from_u64(7);
    let mut exact: [BTreeMap<u64, usize>; 3] = Default::default();

    for second in 0..SECONDS {
        for _ in 0..rate(second) {
            let subtree = draw(second, &mut random);
            // Nearly all clients are on the first member, so that the second one adds little accuracy.
            let core = &mut cores[random.random_range(0..2) + 2 * usize::from(random.random_ratio(1, 20))];
            for (measure, weight) in [(Measure::Reads, 1), (Measure::Bytes, 100 << (subtree % 3))] {
                if second >= WINDOW_FROM {
                    *exact[measure as usize].entry(subtree).or_default() += weight;
                }
                if let Some(selected) = core.select(Duration::from_secs(second), measure, weight) {
                    let client = Client::new(SessionId(random.random()), [("ip", &*subtree.to_string())]);
                    let path = format!("/a/b/c/{subtree}/{}", random.random_range(0..1_000_000));
                    core.offer(
                        selected,
                        weight,
                        &Arc::new(client),
                        Operation::request(OpCode::GetData, path.as_bytes()),
                    );
                }
            }
        }
    }

    let mut load = Load::default();
    for samples in &members {
        assert!(samples.bytes() < 2 * Samples::CAPACITY * 80, "{}", samples.bytes());
        load.merge(&samples.load(Duration::from_millis(SECONDS * 1000 - 1)));
    }

    let mut errors = Vec::new();
    for (measure, counts) in exact.iter().enumerate() {
        let total = counts.values().sum::<usize>() as f64;
        for (subtree, count) in counts.iter().filter(|(_, count)| **count as f64 >= 0.02 * total) {
            let error = |rows: &[Busy<String>], name: String| {
                let row = rows.iter().find(|row| row.name == name).unwrap_or_else(|| panic!("{name} is not named"));
                (row.per_second.shares(&load.per_second)[measure] * total / *count as f64 - 1.0).abs()
            };
            errors.push(error(&load.subtrees, format!("/a/b/c/{subtree}")));
            errors.push(error(&load.addresses, subtree.to_string()));
        }
    }
    errors.into_iter().reduce(f64::max).expect("something has 2 %")
}

#[test]
#[ignore = "slow; part of `.ci/run`"]
fn in_depth_a_share_of_two_percent_is_right_to_within_a_fifth() {
    let zipf = |random: &mut SmallRng| 1e4_f64.powf(random.random()) as u64;
    let after_a_burst = |second| if second == WINDOW_FROM - 1 { 500_000 } else { 1000 };
    let errors = [
        ("uniform", worst_error(|_| 10_000, |_, random| random.random_range(0..48))),
        ("Zipf", worst_error(|_| 10_000, |_, random| zipf(random))),
        ("shifting", worst_error(|second| 2000 << (second / 7 % 4), |second, random| second / 15 * 10 + zipf(random))),
        ("after a burst", worst_error(after_a_burst, |second, random| second / WINDOW_FROM * 10 + zipf(random))),
    ];

    println!("the largest relative errors: {errors:.3?}");
    assert!(errors.iter().all(|(_, error)| *error < 0.2));
}

#[test]
fn a_light_load_is_exact_whatever_its_paths_and_is_forgotten_after_a_minute() {
    let samples = Samples::new(100);
    let mut sampler = Sampler::new(samples.clone(), 1);
    let now = Duration::from_secs(1);
    let slashes = [b'/'; 100_000];
    for (user, path) in [("", &b"/a/b"[..]), ("bob", b"/a/b"), ("bob", b"\xff/\xff"), ("bob", b""), ("bob", &slashes)] {
        let client = Arc::new(Client::new(SessionId(1), [("ip", "::1"), ("digest", user)]));
        let selected = sampler.select(now, Measure::Writes, 1).unwrap();
        sampler.offer(selected, 1, &client, Operation::request(OpCode::SetData, path));
    }

    let load = samples.load(now);
    assert_eq!(load.sessions.len(), 1);
    assert_eq!((&*load.sessions[0].name.identity, load.sessions[0].per_second.writes), ("digest:bob", 5.0));
    assert_eq!((&*load.paths[0].name, load.paths[0].per_second.writes), ("/a/b", 2.0));
    assert!(load.paths.iter().all(|path| path.name.len() <= PATH_BYTES_MAX + "…".len()));
    assert_eq!(samples.load(Duration::from_secs(61)).per_second.writes, 0.0);
}

#[test]
fn a_row_says_what_its_client_does_now() {
    let samples = Samples::new(Samples::CAPACITY);
    let mut sampler = Sampler::new(samples.clone(), 1);
    let mut record = |second, (session, address), measure, activity, path: &str, weight| {
        let client = Arc::new(Client::new(SessionId(session), [("ip", address)]));
        let selected = sampler.select(Duration::from_secs(second), measure, weight).unwrap();
        sampler.offer(selected, weight, &client, Operation { activity, path: path.as_bytes() });
    };
    for second in 0..30 {
        let (op, path) =
            if second < 24 { (OpCode::GetData, "/old".to_owned()) } else { (OpCode::Create, format!("/new/{second}")) };
        for _ in 0..10 {
            record(second, (1, "a"), Measure::Reads, Activity::Request(op), &path, 1);
            record(second, (2, "b"), Measure::Bytes, Activity::Event, "/flag", 37);
        }
        let short_lived = (100 + second as i64, "c");
        record(second, short_lived, Measure::Writes, Activity::NewSession, "", 1);
        record(second, short_lived, Measure::Reads, Activity::Request(OpCode::GetData), "/config", 1);
        record(second, (0, "d"), Measure::Writes, Activity::Reconnection, "", 1);
    }

    let load = samples.load(Duration::from_secs(30));
    let doing = |address: &str| {
        let now = load.addresses.iter().find(|row| row.name == address).unwrap().now.clone().unwrap();
        format!("{:.0}/s {} {}", now.per_second, now.operation, now.path)
    };
    assert_eq!(["a", "b", "c"].map(doing), ["10/s create /new/**", "10/s watch events /flag", "2/s new sessions "]);
    assert_eq!([load.per_second.events, load.per_second.new_sessions].map(f64::round), [10.0, 1.0]);
    assert!(load.sessions.iter().all(|row| row.name.session != "0x0"));
}

/// Records a read of a session, and its error if it has one.
fn read(sampler: &mut Sampler, second: u64, client: &Arc<Client>, path: &str, error: Option<ErrorCode>) {
    let now = Duration::from_secs(second);
    let request = sampler.select(now, Measure::Reads, 1);
    let failure = error.and_then(|error| sampler.select_failure(now, error));
    for selected in request.into_iter().chain(failure) {
        sampler.offer(selected, 1, client, Operation::request(OpCode::GetData, path.as_bytes()));
    }
}

#[test]
fn a_flood_of_errors_hides_no_rejected_client() {
    let samples = Samples::new(Samples::CAPACITY);
    let mut sampler = Sampler::new(samples.clone(), 1);
    let [poller, victim] = [1, 2].map(|session| Arc::new(Client::new(SessionId(session), [])));
    for second in 0..30 {
        for number in 0..20_000 {
            read(&mut sampler, second, &poller, "/flags/a", (number % 2 == 0).then_some(ErrorCode::NoNode));
        }
        read(&mut sampler, second, &victim, "/secret/b", Some(ErrorCode::NoAuth));
    }

    let load = samples.load(Duration::from_secs(30));
    let main_error = |name: &str| {
        let row = load.subtrees.iter().find(|row| row.name == name).unwrap();
        row.errors[0].name.clone()
    };
    assert_eq!(["/flags", "/secret"].map(main_error), ["NoNode", "NoAuth"]);

    let row = |client: &Client| load.sessions.iter().find(|row| row.name == *client).unwrap();
    assert!((row(&poller).per_second.failed_share() - 0.5).abs() < 0.03, "{:?}", row(&poller));
    assert_eq!(row(&victim).per_second.rejections.round(), 1.0);
    assert_eq!(row(&victim).now.as_ref().unwrap().path, "/secret/b");
}

#[test]
fn the_errors_of_members_are_added_by_name() {
    let client = Arc::new(Client::new(SessionId(1), []));
    let member = |errors: &[ErrorCode]| {
        let samples = Samples::new(100);
        let mut sampler = Sampler::new(samples.clone(), 1);
        for error in errors {
            read(&mut sampler, 1, &client, "/a", Some(*error));
        }
        samples.load(Duration::from_secs(1))
    };

    use ErrorCode::{BadVersion, NoAuth, NoNode};
    let mut load = member(&[NoNode, NoNode, NoNode, NoAuth, NoAuth]);
    load.merge(&member(&[BadVersion, BadVersion, BadVersion, NoAuth, NoAuth]));
    let main = &load.paths[0].errors[0];
    assert_eq!((&*main.name, main.per_second), ("NoAuth", 4.0));
    assert_eq!(load.recent.per_second.errors, 10.0);
}

/// Regression: rates were averages since the last look, or since the start.
#[test]
fn the_recent_load_forgets_a_burst_within_ten_seconds() {
    let samples = Samples::new(Samples::CAPACITY);
    let mut sampler = Sampler::new(samples.clone(), 1);
    let client = Arc::new(Client::new(SessionId(1), []));
    for _ in 0..900 {
        read(&mut sampler, 20, &client, "/a", None);
    }

    let reads = |second| samples.load(Duration::from_secs(second)).recent.per_second.reads.round();
    assert_eq!([24, 25, 29, 30].map(reads), [100.0, 180.0, 100.0, 0.0]);
}

#[test]
fn the_cores_agree_on_a_bounded_set_of_namespaces() {
    let names = Names::default();
    let mut first = Namespaces::sharing(names.clone());
    let mut second = Namespaces::sharing(names);
    for path in
        ["/", "", "/a", "/a/a-rather-long-path", "/a/another-long-path", "/ab/a-rather-long-path", "/\"}\n", "/_other"]
    {
        first.record(path.as_bytes(), 1);
    }
    for number in 0..1000 {
        second.record(format!("/{number}").as_bytes(), 1);
    }
    first.record(b"/999", 1);

    let counts: Vec<_> = first.iter().map(|(name, tally)| (name, tally.count)).collect();
    assert_eq!(counts, [("a", 3), ("ab", 1), (OTHER, 3)]);
    assert_eq!(second.iter().filter(|(name, _)| *name != OTHER).count(), NAMED_MAX - 2);
}

#[test]
fn a_deleted_namespace_makes_room_on_every_core() {
    let names = Names::default();
    let mut cores = [Namespaces::sharing(names.clone()), Namespaces::sharing(names.clone())];
    let mut record = |name: &str| {
        cores.each_mut().map(|core| {
            core.record(format!("/{name}/a-rather-long-path").as_bytes(), 1);
            core.iter().find(|(known, _)| *known == name).map(|(_, tally)| tally.count)
        })
    };
    for number in 0..NAMED_MAX {
        record(&number.to_string());
    }

    names.on_deleted("/0/child");
    assert_eq!(record("app"), [None; 2]);
    names.on_deleted("/0");
    assert_eq!(record("app"), [Some(1); 2]);
    assert_eq!(record("app"), [Some(2); 2]);
    names.on_deleted("/app");
    assert_eq!(record("app"), [Some(1); 2], "a new node begins at zero");
    assert_eq!(record("0"), [None; 2]);
}
