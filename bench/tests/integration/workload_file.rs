//! Workload files, session churn and lock contention.

use crate::{assert_refused, run_in};
use corral_testkit::bench::{BURST, bench, children, finish, load_at, outcome, relative, server, text, worker};
use corral_testkit::output::Run;
use corral_testkit::{Server, metric, temp_dir};
use std::fs;
use std::process::Output;

const ALL_OPERATIONS: &str = r#"operation = [
    { type = "get", watch = 0.5, distribution = "zipf" },
    { type = "exists", watch = true },
    { type = "list", watch = 0.1 },
    { type = "set", value_size = "10-2000" },
    { type = "create", weight = 2, ephemeral = true },
    { type = "create", sequential = true },
    { type = "delete", weight = 2 },
    { type = "multi", size = 4 },
    { type = "session" },
    { type = "lock", locks = 2 },
]
"#;

/// Prints the workload of a file with these contents.
fn print(contents: impl AsRef<[u8]>, arguments: &str) -> Run {
    let dir = temp_dir();
    fs::write(dir.path().join("mix.toml"), contents).unwrap();
    run_in(&dir, &format!("load --workload mix.toml --print-workload {arguments}"))
}

/// Sends a [`BURST`] of the workload of a file with these contents.
fn burst(server: &Server, contents: &str, arguments: &str) -> Output {
    let dir = temp_dir();
    fs::write(dir.path().join("mix.toml"), contents).unwrap();
    let arguments = format!("--workload mix.toml {BURST} --json - {arguments}");
    load_at(&[server.address], &arguments).current_dir(&dir).output().unwrap()
}

#[test]
fn all_operations_run_together_on_both_trees() {
    let (server, _dir) = server(&[]);
    for tree in ["flat", "deep"] {
        let (_, report, table) = outcome(&burst(&server, ALL_OPERATIONS, &format!("--tree {tree} --connections 8")));

        // Locks, sessions and the other operations each round their number of arrivals up.
        assert_eq!(report["requests"]["due"], 201, "{table}");
        assert_eq!(report["errors"]["total"], 0, "{table}");
        assert_eq!(report["reconnects"], 0, "{table}");
        assert_eq!(report["latency_by_operation_us"].as_object().unwrap().len(), 9, "{table}");
        assert_eq!(children(&server, "/"), ["zookeeper"]);
    }
}

const ALL_REQUESTS: &str = include_str!("../../../docs/workloads/all-requests.toml");

#[test]
fn every_type_of_request_is_answered_and_has_its_row() {
    let (server, _dir) = server(&["extendedTypesEnabled=true"]);
    let (_, report, table) = outcome(&burst(&server, ALL_REQUESTS, "--connections 2 --seed 1"));

    assert_eq!((&report["requests"]["answered"], &report["errors"]["total"]), (&200.into(), &0.into()), "{table}");
    for kind in "get sync check get_acl set_acl count_children list_ephemerals who_am_i remove_watch".split(' ') {
        assert!(report["latency_by_operation_us"][kind]["count"].as_u64() > Some(0), "{kind}: {table}");
    }
    assert_eq!(children(&server, "/"), ["zookeeper"]);
}

#[test]
fn a_linearizable_read_is_two_requests_that_count_as_one() {
    let (server, _dir) = server(&[]);
    let received = |sync: bool| {
        let before = metric(server.address, "zk_packets_received");
        let mix = format!("[[operation]]\ntype = 'get'\nsync = {sync}");
        let (_, report, table) = outcome(&burst(&server, &mix, "--connections 2 --keys 1"));
        assert_eq!(report["requests"]["answered"], 200, "{table}");
        metric(server.address, "zk_packets_received") - before
    };

    // Pings and the four-letter words of a run vary a little.
    let syncs = received(true) - received(false);
    assert!((syncs - 200.0).abs() < 20.0, "{syncs}");
}

#[test]
fn a_printed_mix_is_read_back_unchanged() {
    let printed = print(ALL_REQUESTS, "").expect_success();
    assert!(printed.contains("sync = true") && printed.contains("ttl_ms = 3600000"), "{printed}");
    assert_eq!(print(&printed, "").expect_success(), printed);

    for mix in "set get mixed multi list create sequential ephemeral production session lock watch".split(' ') {
        let printed = text(&bench(&format!("load --workload {mix} --print-workload")).output().unwrap().stdout);
        assert_eq!(print(&printed, "").expect_success(), printed);
    }
}

#[test]
fn the_command_line_overrides_the_tree_of_a_file() {
    let printed =
        print("[tree]\nshape = 'deep'\nkeys = 5000\n[[operation]]\ntype = 'get'", "--keys 1000").expect_success();
    assert!(printed.contains("shape = \"deep\"\nkeys = 1000\nvalue_size = \"47\""), "{printed}");
}

#[test]
fn a_byte_order_mark_and_crlf_do_not_change_the_workload() {
    let saved = format!("\u{feff}{ALL_OPERATIONS}").replace('\n', "\r\n");
    assert_eq!(print(saved, "").expect_success(), print(ALL_OPERATIONS, "").expect_success());
}

#[test]
fn a_mistake_names_its_line_and_what_is_allowed() {
    for (contents, expected) in [
        ("", "line 1: there is no operation"),
        ("\n[[operations]]", "line 2: unknown field `operations`, expected one of `name`, `tree`, `operation`"),
        ("[tree]\nkeys = 0", "line 2: keys: expected a whole number from 1"),
        ("\n[[operation]]\nweight = 1", "line 2: the operation needs a `type`"),
        ("[[operation]]\ntype = get", "line 2: "),
        ("[[operation]]\ntype = 'put'", "line 2: type: expected one of get, exists"),
        ("[[operation]]\ntype = 'get'\nwatch = 10", "line 3: watch: expected a number from 0 to 1"),
        ("[[operation]]\ntype = 'get'\nweight = nan", "line 3: weight: expected a number"),
        ("[[operation]]\ntype = 'set'\nwatch = 1", "line 3: watch: not a setting of set, which takes"),
        ("[[operation]]\ntype = 'get'\n[[operation]]\ntype = 'delete'", "line 3: delete removes"),
        ("operation = [{type='get', name='a'}, {type='set', name='A'}]", "name: another operation has this name"),
        ("operation = [{type='multi', parts=['get']}]", "parts: expected a list such as"),
        ("operation = [{type='create', watched=true}, {type='get'}]", "watched: allowed only"),
        ("operation = [{type='set', value_size='1,000'}]", "line 1: value_size: write 1000 without a comma"),
        ("operation = [{type='set', value_size='100-1,500'}]", "line 1: value_size: write 1000 without a comma"),
        ("operation = [{type='set', value_size='100:9,1,000:1'}]", "line 1: value_size: write 1000 without a comma"),
    ] {
        assert_refused(print(contents, ""), 2, expected);
    }
}

#[test]
fn workers_with_different_files_refuse_to_run() {
    let (server, dir) = server(&[]);
    let workers = ["get", "set"].map(|name| {
        let file = dir.path().join(format!("{name}.toml"));
        fs::write(&file, format!("[[operation]]\ntype = '{name}'")).unwrap();
        worker(&server, &format!("--workers 2 --workload {}", relative(&file)))
    });
    for worker in workers {
        let stderr = text(&finish(worker).stderr);
        assert!(stderr.contains("different settings: operations is \"100 % "), "{stderr}");
    }
}

#[test]
fn each_operation_has_a_row_and_a_failure_is_no_latency_sample() {
    let (server, _dir) = server(&["jute.maxbuffer=20000"]);
    let mix = "tree.keys = 2\noperation = [
        {type='get', weight=4, watch=1}, {type='multi_read', parts=['get', 'list']},
        {type='multi', parts=['create', 'set', 'delete'], size=6}, {type='set', name='big', value_size=SIZE}]";
    let run = |size, condition| burst(&server, &mix.replace("SIZE", size), &format!("--outstanding 1 {condition}"));

    let (_, report, table) = outcome(&run("1000", ""));
    assert_eq!(report["errors"]["total"], 0, "{table}");
    for (row, name) in ["get", "multi_read", "multi", "big"].into_iter().enumerate() {
        assert_eq!(report["operations"][row]["name"], name);
        assert!(report["operations"][row]["latency_us"]["count"].as_u64() > Some(0), "{table}");
    }

    let (_, report, table) = outcome(&run("30000", ""));
    let big = &report["operations"][3];
    assert_eq!((&big["errors"], &big["latency_us"]["count"]), (&big["count"], &0.into()), "{table}");
    assert_eq!(run("1000", "--fail-if list.p50>5s").status.code(), Some(2));
}
