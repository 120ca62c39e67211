//! Names that people and programs use do not go away: options, commands of the shell, keys of `zoo.cfg`, metrics, routes of the
//! admin server, and fields of JSON. `tests/released` lists those of released versions. New names may come; add them to the lists
//! with the next release. An old name goes on working as an alias.
//!
//! In the lists of JSON fields, `[]` stands for each item of a list, and `*` for keys that are data.
//!
//! **Not here**: what a name means.

use crate::common::{run, tempdir};
use crate::docs::built;
use crate::trials::{Test, test, tests};
use crate::{WAIT_MAX, http};
use corral_net::client::{BlockingClient, Session, four_letter_word};
use corral_proto::AclList;
use corral_proto::request::{CreateRequest, Request};
use corral_server::config::keys::KEYS;
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

/// The tests of this module. `missing` says which program is not built.
pub(crate) fn tests(missing: Option<&String>) -> Vec<Test> {
    let mut tests = tests![every_key_is_known, the_server_has_every_metric_and_route];
    let with_programs: [(&str, fn()); 3] = [
        ("every_option_is_taken", every_option_is_taken),
        ("the_shell_has_every_command", the_shell_has_every_command),
        ("reports_have_every_field", reports_have_every_field),
    ];
    tests.extend(with_programs.map(|(name, run)| test(name, missing.cloned(), run)));
    tests
}

fn released(list: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(list).with_extension("txt");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.lines().map(str::to_owned).collect()
}

#[track_caller]
fn assert_none_is_missing(list: &str, is_there: impl Fn(&str) -> bool) {
    let missing: Vec<String> = released(list).into_iter().filter(|name| !is_there(name)).collect();
    assert!(missing.is_empty(), "released names of tests/released/{list}.txt no longer work: {missing:#?}");
}

/// No program has this option, so none of them does anything.
const UNKNOWN: &str = "--no-program-has-this-option";

fn every_option_is_taken() {
    assert_none_is_missing("options", |line| {
        let mut words = line.split(' ');
        let program = built().join(words.next().expect("a program"));
        let words: Vec<&str> = words.collect();
        let is_shell = program.ends_with("corral-cli");
        let output = Command::new(program).args(&words).arg(if is_shell { "-help" } else { UNKNOWN }).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        // The first unknown word is the one that a program complains about.
        is_shell || output.status.success() || !words.last().is_some_and(|last| stderr.contains(&format!("'{last}'")))
    });
}

fn the_shell_has_every_command() {
    let help = Command::new(built().join("corral-cli")).arg("help").output().unwrap();
    let help_text = String::from_utf8(help.stdout).unwrap() + &String::from_utf8(help.stderr).unwrap();
    let names: BTreeSet<&str> = help_text.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert_none_is_missing("shell", |name| names.contains(name));
}

fn every_key_is_known() {
    assert_none_is_missing("keys", |name| KEYS.iter().any(|key| key.name == name));
}

fn the_server_has_every_metric_and_route() {
    let dir = tempdir();
    let free = || TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = [free(), free()].map(|listener| listener.local_addr().unwrap());
    let settings = vec![
        "4lw.commands.whitelist=*".to_owned(),
        "admin.enableServer=true".to_owned(),
        "admin.serverAddress=127.0.0.1".to_owned(),
        format!("admin.serverPort={}", ports[0].port()),
        "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider".to_owned(),
        "metricsProvider.httpHost=127.0.0.1".to_owned(),
        format!("metricsProvider.httpPort={}", ports[1].port()),
    ];
    let server = Embedded::start(&EmbeddedOptions { dir: dir.path().to_owned(), settings }).unwrap();
    let mut client = BlockingClient::connect(server.address(), Session::new(WAIT_MAX), WAIT_MAX).unwrap();
    let create = CreateRequest { path: "/a", data: None, acl: AclList::OPEN, flags: 0 };
    client.request(&Request::Create(create)).unwrap();

    let mntr = four_letter_word(server.address(), "mntr", WAIT_MAX).unwrap();
    let names: BTreeSet<&str> = mntr.lines().filter_map(|line| line.split('\t').next()).collect();
    assert_none_is_missing("mntr", |name| names.contains(name));
    let metrics = http::get(ports[1], "/metrics").1;
    let names: BTreeSet<&str> = metrics.lines().filter_map(|line| line.split(['{', ' ']).next()).collect();
    assert_none_is_missing("metrics", |name| names.contains(name));
    let routes = http::get(ports[0], "/commands").1;
    assert_none_is_missing("routes", |name| routes.contains(&format!("/commands/{name}\"")));
    // These two need a request of their own.
    let asked = |name: &&str| !["restore", "snapshot"].contains(name);
    let names = released("routes");
    let fields: Vec<(String, Value)> = names
        .iter()
        .map(String::as_str)
        .filter(asked)
        .map(|name| {
            let body = http::get(ports[0], &format!("/commands/{name}")).1;
            (name.to_owned(), serde_json::from_str(&body).unwrap_or_else(|error| panic!("{name}: {error}: {body}")))
        })
        .collect();
    assert_none_is_missing("route-fields", |path| {
        let (name, field) = path.split_once('.').expect("a route and its field");
        fields.iter().find(|(known, _)| known == name).is_none_or(|(_, json)| has(json, field))
    });
    server.stop().unwrap();
}

/// Returns true if a report has a field, or nothing in which the field could be: an empty list, an empty object, or no value.
fn has(json: &Value, path: &str) -> bool {
    match json {
        Value::Null => true,
        Value::Array(items) => items.iter().all(|item| has(item, path)),
        Value::Object(fields) if fields.is_empty() || path == "*" => true,
        // Some names have dots.
        Value::Object(fields) => fields.iter().any(|(name, value)| {
            let rest = path.strip_prefix(name.as_str()).map(|rest| rest.strip_prefix("[]").unwrap_or(rest));
            rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix('.').is_some_and(|rest| has(value, rest)))
        }),
        _ => false,
    }
}

fn reports_have_every_field() {
    let dir = tempdir();
    for (list, arguments) in [
        ("json-disks", "disks --rounds 1 --duration 50ms --warmup 10ms --log-io pwrite --no-html --json report"),
        ("json-load", "load --duration 200ms --warmup 0 --json report"),
        ("json-probe", "probe . --quick --json report"),
        ("json-doctor", "doctor . --json report"),
    ] {
        let mut command = Command::new(built().join("corral-bench"));
        let ran = run(command.current_dir(dir.path()).args(arguments.split(' ')));
        let report =
            fs::read(dir.path().join("report")).unwrap_or_else(|error| panic!("{arguments}: {error}: {ran:?}"));
        let report: Value = serde_json::from_slice(&report).unwrap();
        assert_none_is_missing(list, |path| has(&report, path));
    }
}
