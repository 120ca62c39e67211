//! Three incidents at once: a follower with a slow disk, a client that hammers a node, and one that leaks. The operator
//! has only the commands in Troubleshooting, and a browser.
//!
//! The pictures of the status page are left in `target/tmp`. `docs/status.png` is the top of one of them.

use corral_net::client::BlockingClient;
use corral_proto::Request;
use corral_proto::request::PathWatch;
use corral_testkit::browser::Browser;
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::operator::{admin, assert_expired, enable_admin, query};
use corral_testkit::output::{Run, run};
use corral_testkit::pages::parse;
use corral_testkit::slow_disk::SlowDisk;
use corral_testkit::{StopGuard, built, connect, create, eventually, set};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

const EXAMPLE_HOSTS: &str = "zk1:2181,zk2:2181,zk3:2181";
const EXAMPLE_SESSION: &str = "0x100000b07320000";
const HOT: &str = "/billing/flags";
const LEAK: &str = "/app/locks";

/// Runs the first command for the whole ensemble that contains `text`.
fn from_the_manual(ensemble: &Ensemble, text: &str, session: &str) -> Run {
    let (_, blocks) = parse(Path::new("docs/troubleshooting.md"));
    let mut lines = blocks.iter().flat_map(|(_, block)| block.lines()).filter(|line| line.contains(EXAMPLE_HOSTS));
    let line = lines.find(|line| line.contains(text)).unwrap().split('#').next().unwrap();

    let hosts = [1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",");
    let line = line.replace(EXAMPLE_HOSTS, &hosts).replace(EXAMPLE_SESSION, session);
    let words: Vec<&str> = line.split_whitespace().collect();
    run(Command::new(built(words[0])).args(&words[1..]))
}

/// The first word of the first row of the table whose heading has these `columns`.
fn first_row<'a>(report: &'a str, columns: [&str; 2]) -> Option<&'a str> {
    let mut from_heading = report.lines().skip_while(|line| !columns.iter().all(|column| line.contains(column)));
    from_heading.nth(1)?.split_whitespace().next()
}

/// Checks that the page of member `id` shows these texts, on a desktop and on a phone.
fn check_page(browser: &mut Browser, ensemble: &Ensemble, id: usize, name: &str, texts: &[&str]) {
    for width in [1100, 400] {
        browser.open(&format!("http://{}/", admin(ensemble, id)), width, "light");
        for text in texts {
            eventually(text, || browser.evaluate("document.body.innerText").as_str()?.contains(text).then_some(()));
        }
        browser.screenshot(&Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("status-{name}-{width}.png")));

        let page_width = browser.evaluate("document.documentElement.scrollWidth").as_u64().unwrap();
        assert!(page_width <= width.into(), "{name}");
        let members_end = browser.evaluate("document.querySelector('.members').getBoundingClientRect().bottom");
        assert!(members_end.as_f64().unwrap() < 600.0, "the members are on the first screen");
    }
}

fn client(ensemble: &Ensemble, id: usize, user: &str) -> BlockingClient {
    let mut client = connect(&[ensemble.address(id)]);
    client.request(&Request::Auth { scheme: Some("digest"), auth: Some(format!("{user}:secret").as_bytes()) }).unwrap();
    client
}

/// Repeats `step` until it fails.
fn keep_doing(
    mut client: BlockingClient,
    stop: &AtomicBool,
    step: fn(&mut BlockingClient, u64) -> bool,
) -> BlockingClient {
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) && step(&mut client, count) {
        count += 1;
    }
    client
}

fn hammer(client: &mut BlockingClient, _: u64) -> bool {
    client.request(&Request::GetData(PathWatch { path: HOT, watch: false })).is_ok()
}

fn leak(client: &mut BlockingClient, count: u64) -> bool {
    let path = &format!("{LEAK}/lock-{count:010}");
    create(client, path, b"").is_ok() && client.request(&Request::Exists(PathWatch { path, watch: true })).is_ok()
}

#[test]
fn the_operator_finds_and_ends_three_incidents() {
    let mut browser = Browser::start();
    let disk = SlowDisk::new(30, &[]);
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    ensemble.set("4lw.commands.whitelist=srvr\nsnapCount=1000000");
    ensemble.set_for_member(1, &format!("dataLogDir={}", disk.path().join("log").display()));
    ensemble.start_all(&CORRAL);
    check_page(&mut browser, &ensemble, 2, "healthy", &["All 3 members are healthy."]);

    let mut innocent = client(&ensemble, 1, "search");
    for (path, bytes) in [("/billing", 0), (HOT, 200_000), ("/app", 0), (LEAK, 0), ("/search", 100)] {
        create(&mut innocent, path, &vec![b'x'; bytes]).unwrap();
    }
    let top = |ensemble: &Ensemble| from_the_manual(ensemble, "top", "").expect_success();
    let stop = AtomicBool::new(false);

    std::thread::scope(|scope| {
        let _stop = StopGuard(&stop);
        let [reader, leaker] = ["billing", "scheduler"].map(|user| client(&ensemble, 2, user));
        let reader = scope.spawn(|| keep_doing(reader, &stop, hammer));
        let leaker = scope.spawn(|| keep_doing(leaker, &stop, leak));
        let innocent = scope.spawn(|| keep_doing(innocent, &stop, |client, _| set(client, "/search", b"up").is_ok()));

        let slow = "The writes of some clients are slow: server 1 is slow, because its log disk takes";
        let shows_leak = |report: &String| first_row(report, ["GROWING", "NODES"]) == Some(LEAK);
        let report = eventually("top shows the leak", || Some(top(&ensemble)).filter(shows_leak));
        println!("{report}");
        assert!(report.starts_with(slow));
        assert!(report.contains(HOT));
        check_page(&mut browser, &ensemble, 2, "incidents", &[slow, HOT, "/app/locks/**", "growing subtree"]);
        check_page(&mut browser, &ensemble, 1, "slow", &[slow, "digest:search"]);
        let slowest = &query(admin(&ensemble, 1), "slowest_writes")["slowest_writes"][0];
        assert!(slowest["stages_us"]["log"].as_f64() >= Some(30_000.0), "{slowest}");

        let watcher = first_row(&report, ["SESSION", "WATCHES"]).unwrap();
        let busiest = report.lines().find(|line| line.starts_with("0x") && !line.starts_with(watcher)).unwrap();
        for (session, offender) in [(busiest.split(' ').next().unwrap(), reader), (watcher, leaker)] {
            from_the_manual(&ensemble, "--end-session", session).expect_success();
            eventually("the offender stops", || offender.is_finished().then_some(()));
            assert_expired(offender.join().unwrap());
        }
        assert!(!innocent.is_finished());
    });

    eventually("the watches are gone", || (!top(&ensemble).contains("WATCHES")).then_some(()));
    let quota = from_the_manual(&ensemble, "setquota", "");
    assert!(quota.err.contains("enforceQuota=true"), "{quota:?}");

    // The section says to stop the slow member.
    ensemble.kill(1);
    assert!(top(&ensemble).starts_with("Clients are served, but server 1 cannot be reached."));
    check_page(&mut browser, &ensemble, 2, "missing", &["but server 1 is not connected to the leader."]);
}
