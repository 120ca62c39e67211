//! Runs single commands, as scripts do.

use crate::common;
use corral_testkit::output::{Run, run};
use corral_testkit::shell::Shell;
use corral_testkit::{free_address, metric, temp_dir};
use serde_json::{Value, json};
use std::io::Read;
use std::process::{Command, Stdio};

fn with_server(test: impl FnOnce(&str)) {
    let dir = temp_dir();
    let server = common::embedded(dir.path(), &[]);
    test(&server.address().to_string());
    server.stop().unwrap();
}

fn command(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-cli"));
    command.args(words);
    command
}

/// Runs a command that must succeed, and returns its output.
fn on(server: &str, words: &[&str]) -> String {
    run(&mut command(&[&["-server", server], words].concat())).expect_success()
}

/// Regression: it recursed without end.
#[test]
fn a_redo_of_a_failed_redo_is_an_error() {
    with_server(|server| {
        let dir = temp_dir();
        let script = dir.path().join("script");
        std::fs::write(&script, "redo 0\nredo 0\n").unwrap();

        let errors = run(command(&["-server", server]).stdin(std::fs::File::open(script).unwrap())).err;
        assert!(errors.contains("redo 0: that command is a redo itself"), "{errors}");
    });
}

#[test]
fn commands_have_exit_codes() {
    with_server(|server| {
        on(server, &["create", "/a", "x"]);
        for (words, code, message) in [
            (&["get", "/missing"][..], 1, "Node does not exist: /missing"),
            (&["create", "/a"], 1, "Node already exists: /a"),
            (&["get"], 2, "an argument is missing; usage: get [-s] [-w] [-b] [-x] path"),
            (&["set", "/a", "two", "words"], 2, "too many arguments (quote data with spaces); usage: set path data"),
            (&["get", "-q", "/a"], 2, "unknown option -q"),
            (&["get", "a"], 2, "Path must start with / character"),
            (&["create", "-t", "x", "/b"], 2, "-t x: not a valid number"),
            (&["frobnicate"], 127, "Command not found: frobnicate"),
            (&["rmr", "/a"], 127, "Command not found: rmr (use deleteall)"),
        ] {
            let Run { code: found, out, err } = run(&mut command(&[&["-server", server], words].concat()));
            assert!(found == Some(code), "{words:?}: {found:?} {out} {err}");
            assert!(out.is_empty(), "{words:?}: {found:?} {out} {err}");
            assert!(err.starts_with(&format!("corral-cli: {message}")), "{words:?}: {err}");
            assert!(err.lines().count() == 1, "{words:?}: {err}");
        }
    });
    for wrong in [&["-serve", "a", "ls", "/"][..], &["-timeout", "soon"], &["-client-configuration", "f"]] {
        assert_eq!(run(&mut command(wrong)).code, Some(2), "{wrong:?}");
    }
    let free = free_address().to_string();
    let err = run(&mut command(&["-server", &free, "ls", "/"])).expect_code(3).err;
    assert!(err.starts_with(&format!("corral-cli: {free}: cannot connect: ")), "{err}");
}

#[test]
fn data_arrives_unchanged() {
    with_server(|server| {
        on(server, &["create", "/null"]);
        on(server, &["create", "/empty", ""]);
        assert_eq!(on(server, &["get", "/null"]), "null\n");
        assert_eq!(on(server, &["get", "/empty"]), "\n");
        on(server, &["set", "-b", "/empty", "AP8bWzJKCg=="]);
        let output = command(&["-server", server, "get", "/empty"]).output().unwrap();
        assert_eq!(output.stdout, b"\0\xff\x1b[2J\n\n");
        assert_eq!(on(server, &["get", "-b", "/empty"]), "AP8bWzJKCg==\n");
    });
}

/// Regression: a batch was limited only by its number of nodes, so it exceeded `jute.maxbuffer`.
#[test]
fn deleteall_deletes_a_tree_with_long_paths() {
    with_server(|server| {
        let parent = format!("/top/{}", "n".repeat(60_000));
        for path in ["/top", "/top/leaf", &parent] {
            on(server, &["create", path]);
        }
        for number in 0..20 {
            on(server, &["create", &format!("{parent}/{number}")]);
        }
        on(server, &["create", &format!("{parent}/0/below")]);
        on(server, &["deleteall", "/top"]);
        assert_eq!(on(server, &["ls", "/"]), "[zookeeper]\n");
    });
}

#[test]
fn a_walk_keeps_its_order_and_lists_nodes_that_it_has_made_readable() {
    with_server(|server| {
        let in_order = ["/t", "/t/a", "/t/b", "/t/a/x", "/t/a/y", "/t/a/x/1", "/t/b/x", "/t/b/x/1"];
        for path in in_order {
            on(server, &["create", path]);
        }
        on(server, &["setAcl", "/t/b/x", "world:anyone:a"]);
        let Run { out, err, .. } = run(&mut command(&["-server", server, "ls", "-R", "/t"]));
        assert!(out.lines().eq(in_order[..7].iter().copied()) && err.contains("/t/b/x"), "{out}{err}");

        on(server, &["setAcl", "-R", "/t", "world:anyone:ra"]);
        assert!(on(server, &["ls", "-R", "/t"]).lines().eq(in_order));
        assert_eq!(on(server, &["getAcl", "/t/b/x/1"]), on(server, &["getAcl", "/t"]));
    });
}

/// Regression: each deleted node was asked for again with hundreds of others.
#[test]
fn a_walk_asks_once_for_each_node_that_is_deleted_meanwhile() {
    with_server(|server| {
        on(server, &["create", "/q"]);
        for number in 0..40 {
            on(server, &["create", &format!("/q/{number}{}", "n".repeat(10_000))]);
        }
        // It blocks on its output after it has listed `/q`.
        let mut walk = command(&["-server", server, "ls", "-R", "/q"]).stdout(Stdio::piped()).spawn().unwrap();
        walk.stdout.as_mut().unwrap().read_exact(&mut [0; 100]).unwrap();
        on(server, &["deleteall", "/q"]);

        let requests = || metric(server.parse().unwrap(), "zk_packets_received");
        let before = requests();
        assert!(walk.wait_with_output().unwrap().status.success());
        assert!(requests() - before < 50.0, "{}", requests() - before);
    });
}

#[test]
fn json_is_one_value_per_line() {
    with_server(|server| {
        let run_json = |words: &[&str]| -> Vec<Value> {
            let out = on(server, &[&["--json"], words].concat());
            out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
        };
        assert_eq!(run_json(&["create", "/a"]), [json!({ "path": "/a" })]);
        let got = &run_json(&["get", "/a"])[0];
        assert_eq!(
            (&got["path"], &got["dataLength"], &got["stat"]["version"]),
            (&json!("/a"), &Value::Null, &json!(0))
        );
        assert_eq!(run_json(&["set", "/a", ""])[0]["stat"]["version"], 1);
        let got = &run_json(&["get", "/a"])[0];
        assert_eq!((&got["dataLength"], &got["dataBase64"]), (&json!(0), &json!("")));
        assert_eq!(run_json(&["ls", "-R", "/zookeeper"]).len(), 3);
        assert!(run_json(&["delete", "/a"]).is_empty());
        let Run { code, err, .. } = run(&mut command(&["-server", server, "--json", "get", "/a"]));
        let error: Value = serde_json::from_str(&err).unwrap();
        assert_eq!((code, &error["error"]), (Some(1), &json!("NoNode")));
    });
}

#[test]
fn a_root_is_in_front_of_all_paths() {
    with_server(|server| {
        on(server, &["create", "/app"]);
        assert_eq!(run(&mut command(&[server, "ls", "/"])).expect_success(), "[app, zookeeper]\n", "as Kafka's shell");
        let below = format!("{server}/app");
        assert_eq!(on(&below, &["create", "/a", "x"]), "Created /a\n");
        assert_eq!(on(&below, &["ls", "/"]), "[a]\n");
        assert_eq!(on(server, &["get", "/app/a"]), "x\n");
        let mut shell = Shell::start(command(&["-server", &below]));
        shell.run("addWatch /", 0);
        let events = shell.run("set /a y", 1);
        assert!(events[0].contains(" path:/a zxid: "), "{events:?}");
    });
}
