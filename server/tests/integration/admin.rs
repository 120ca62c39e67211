//! The admin server: commands, metrics, and clients that do not behave.

use corral_net::client::four_letter_word;
use corral_proto::request::{PathWatch, Request};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::http::{exchange, get};
use corral_testkit::membership::create_with_flags;
use corral_testkit::operator::{self, enable_admin};
use corral_testkit::tls::Ca;
use corral_testkit::{Server, WAIT_MAX, connect, create, create_nodes, eventually, free_address, temp_dir};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

fn command(admin: SocketAddr, name: &str) -> Value {
    let (status, body) = get(admin, &format!("/commands/{name}"));
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).expect("the response is JSON")
}

#[test]
fn commands_say_what_the_four_letter_words_say() {
    let dir = temp_dir();
    let (server, admin) = Server::start_with_admin(dir.path(), &["coreThreads=2"]);
    let mut client = server.client();
    create(&mut client, "/a", b"data").unwrap();
    create_with_flags(&mut client, "/e", 1).unwrap();
    client.request(&Request::GetData(PathWatch { path: "/a", watch: true })).unwrap();
    let session = client.session().id.0;

    let (_, list) = get(admin, "/commands");
    let names: Vec<&str> = list.split("href=\"/commands/").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(names.len() > 20, "{list}");
    // These need an identity.
    let protected =
        ["close_connection", "end_session", "restore", "shed_connections", "snapshot", "transfer_leadership"];
    for name in names.into_iter().filter(|name| !protected.contains(name)) {
        let reply = command(admin, name);
        let error = if name == "leader" { json!("server is not initialized") } else { Value::Null };
        assert_eq!((&reply["command"], &reply["error"]), (&json!(name), &error), "{reply}");
    }
    // Counters of clients were reset just now.
    create(&mut client, "/b", b"").unwrap();
    let word = |word| four_letter_word(server.address, word, WAIT_MAX).unwrap();
    let monitor = command(admin, "mntr");
    let keys: BTreeSet<String> = monitor.as_object().unwrap().keys().map(|key| format!("zk_{key}")).collect();
    let mntr = word("mntr");
    for line in mntr.lines() {
        assert!(keys.contains(line.split('\t').next().unwrap()), "{line} is missing in {monitor}");
    }
    assert!(mntr.contains(&format!("zk_znode_count\t{}\n", monitor["znode_count"])), "{mntr}");
    assert_eq!(command(admin, "wchc")["session_id_to_watched_paths"], json!({session.to_string(): ["/a"]}));
    assert_eq!(command(admin, "watches_by_path")["path_to_session_ids"], json!({"/a": [session]}));
    assert_eq!(command(admin, "dump")["session_id_to_ephemeral_paths"], json!({session.to_string(): ["/e"]}));
    let stats = command(admin, "stats");
    assert_eq!(stats["connections"][0]["packets_received"], 1, "{stats}");
    assert_eq!(stats["server_stats"]["server_state"], "standalone");
    let text = get(admin, "/commands/ruok").1;
    assert_eq!(text, "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}\n", "scripts search for this text");
    assert_eq!(command(admin, "no")["error"], "Unknown command: no");
}

#[test]
fn a_password_hash_in_the_configuration_is_not_shown() {
    let dir = temp_dir();
    let digest = "DigestAuthenticationProvider.superDigest=super:xQJmxLMiHGwaqBvst5y6rkB6HQs=";
    let (_server, admin) = Server::start_with_admin(dir.path(), &[digest]);
    let reply = command(admin, "system_properties");
    assert_eq!(reply["zookeeper.DigestAuthenticationProvider.superDigest"], "(hidden)", "{reply}");
    assert_eq!(reply["zookeeper.admin.serverPort"], "0");
}

#[test]
fn only_what_exists_can_be_read_and_nothing_can_be_changed() {
    let dir = temp_dir();
    let (_server, admin) = Server::start_with_admin(dir.path(), &["admin.commandURL=/ops/"]);
    for (request, status) in [
        ("GET /ops/ruok?x=1 HTTP/1.1", 200),
        ("HEAD /ops HTTP/1.0", 200),
        ("GET /commands/ruok HTTP/1.1", 404),
        ("POST /ops/ruok HTTP/1.1", 405),
        ("POST /ops/restore HTTP/1.1", 401),
        ("nonsense", 400),
    ] {
        assert_eq!(exchange(admin, &format!("{request}\r\nHost: x\r\n\r\n")).status, status, "{request}");
    }
}

#[test]
fn clients_are_served_although_the_port_is_in_use() {
    let dir = temp_dir();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other.local_addr().unwrap();
    let server =
        Server::start(dir.path(), &["admin.enableServer=true", &format!("admin.serverPort={}", address.port())]);
    assert_eq!(server.admin, None);
    create(&mut server.client(), "/a", b"").unwrap();
    let log_text = server.log_text();
    assert!(log_text.contains(&format!("{address}: cannot start the admin server")), "{log_text}");
}

/// More clients than the connection limit allows send nothing, send without end, or do not read. Monitoring goes on.
#[test]
fn hostile_clients_do_not_stop_monitoring() {
    let dir = temp_dir();
    let (server, admin) = Server::start_with_admin(dir.path(), &[]);
    let mut hostile: Vec<TcpStream> = Vec::new();
    for nth in 0..100 {
        let mut stream = TcpStream::connect(admin).unwrap();
        let request = ["", "GET /commands/stat HT", "GET /metrics HTTP/1.1\r\n\r\n", "\0\0\0\0"][nth % 4];
        // The server may have closed the connection already.
        let _ = stream.write_all(request.as_bytes());
        hostile.push(stream);
        if nth % 10 == 0 {
            assert_eq!(get(admin, "/commands/ruok").0, 200);
        }
    }
    let endless = TcpStream::connect(admin).unwrap();
    endless.set_write_timeout(Some(WAIT_MAX)).unwrap();
    let sent = std::iter::repeat_with(|| (&endless).write_all(&[b'x'; 4096])).take(100_000);
    assert!(sent.into_iter().any(|sent| sent.is_err()), "a request without end is cut off");
    assert_eq!(get(admin, "/metrics").0, 200);
    let refused = hostile.iter().filter(|stream| {
        let mut stream = *stream;
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        // The oldest connections were closed for newer ones.
        matches!(stream.read(&mut [0; 1]), Ok(0) | Err(_))
    });
    assert!(refused.take(20).count() == 20);
    create(&mut server.client(), "/a", b"").unwrap();
}

#[test]
fn an_idle_connection_is_closed() {
    let dir = temp_dir();
    let (_server, admin) = Server::start_with_admin(dir.path(), &["admin.idleTimeout=50"]);
    let mut idle = TcpStream::connect(admin).unwrap();
    idle.write_all(b"GET /").unwrap();
    idle.set_read_timeout(Some(WAIT_MAX)).unwrap();
    assert_eq!(idle.read(&mut [0; 1]).unwrap(), 0);
}

/// The samples of one metric, with their labels.
type Samples = BTreeMap<String, f64>;

/// Parses the text format of Prometheus and checks its rules.
fn parse_metrics(text: &str) -> BTreeMap<String, (String, Samples)> {
    let mut all: BTreeMap<String, (String, Samples)> = BTreeMap::new();
    let mut lines = text.lines().peekable();
    let is_name = |name: &str| {
        !name.starts_with(|c: char| c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            && !name.is_empty()
    };

    while let Some(help) = lines.next() {
        let (name, help) = help.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')).expect(help);
        assert!(is_name(name), "{name}: {help}");
        assert!(help.ends_with('.'), "{name}: {help}");
        let kind = lines.next().and_then(|line| line.strip_prefix("# TYPE ")?.strip_prefix(name)?.strip_prefix(' '));
        let kind = kind.unwrap_or_else(|| panic!("{name} has no type"));

        let mut samples = Samples::new();
        while let Some(line) = lines.next_if(|line| !line.starts_with('#')) {
            let (key, value) = line.rsplit_once(' ').expect(line);
            let (sample, labels) = key.split_once('{').unwrap_or((key, "}"));
            let suffixes: &[&str] = match kind {
                "counter" | "gauge" => &[""],
                "summary" => &["", "_sum", "_count"],
                "histogram" => &["_bucket", "_sum", "_count"],
                _ => panic!("{name} has the unknown type {kind}"),
            };
            assert!(suffixes.iter().any(|suffix| sample.strip_suffix(suffix) == Some(name)), "{line}");
            let labels = labels.strip_suffix('}').expect(line);
            for label in labels.split("\",").filter(|label| !label.is_empty()) {
                assert!(label.split_once("=\"").is_some_and(|(label, _)| is_name(label)), "{line}");
            }
            let value = value.parse().unwrap_or_else(|_| panic!("{line}"));
            assert!(samples.insert(key.to_owned(), value).is_none(), "{line} is there twice");
        }

        if kind == "histogram" {
            check_histogram(name, &samples);
        }
        assert!(all.insert(name.to_owned(), (kind.to_owned(), samples)).is_none(), "{name} is there twice");
    }
    all
}

/// Checks that buckets are cumulative and end with all values.
fn check_histogram(name: &str, samples: &Samples) {
    let mut series: BTreeMap<String, Vec<(f64, f64)>> = BTreeMap::new();
    for (key, value) in samples.iter().filter(|(key, _)| key.contains("_bucket{")) {
        let (labels, bound) = key.split_once("le=\"").expect(key);
        let labels = labels.trim_start_matches(name).trim_start_matches("_bucket{").trim_end_matches(',');
        series.entry(labels.to_owned()).or_default().push((bound.trim_end_matches("\"}").parse().unwrap(), *value));
    }
    assert!(!series.is_empty(), "{name}");
    for (labels, mut buckets) in series {
        buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
        let braces = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        assert!(buckets.is_sorted_by(|one, other| one.1 <= other.1), "{name} {labels}: {buckets:?}");
        assert_eq!(
            buckets.last(),
            Some(&(f64::INFINITY, samples[&format!("{name}_count{braces}")])),
            "{name} {labels}"
        );
        assert!(samples.contains_key(&format!("{name}_sum{braces}")), "{name} {labels}");
    }
}

#[test]
fn metrics_follow_the_rules_of_prometheus() {
    let dir = temp_dir();
    let provider = "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    let (server, admin) = Server::start_with_admin(
        dir.path(),
        &[provider, "metricsProvider.httpHost=127.0.0.1", "metricsProvider.httpPort=0"],
    );
    let mut client = server.client();
    create_nodes(&mut client, "/", 50, b"");
    let metrics = eventually("all replies are counted", || {
        let metrics = parse_metrics(&get(admin, "/metrics").1);
        (metrics["stage_seconds"].1["stage_seconds_count{stage=\"reply\"}"] >= 50.0).then_some(metrics)
    });
    let value = |name: &str, key: &str| metrics[name].1[key];
    assert_eq!(value("znode_count", "znode_count"), 55.0);
    assert_eq!(value("server_state", "server_state{value=\"standalone\"}"), 1.0);
    let count = value("log_write_seconds", "log_write_seconds_count");
    let sum = value("log_write_seconds", "log_write_seconds_sum");
    assert!(count >= 50.0, "{count} writes took {sum} s");
    assert!(sum > 0.0, "{count} writes took {sum} s");
    assert!(sum < WAIT_MAX.as_secs_f64(), "{count} writes took {sum} s");
    assert!(value("updatelatency", "updatelatency_count") >= 50.0);
    let median = value("updatelatency", "updatelatency{quantile=\"0.5\"}");
    let slowest = value("max_latency", "max_latency");
    assert!(median > 0.0, "{median} ms of {slowest}");
    assert!(median <= slowest, "{median} ms of {slowest}");
    assert!(value("log_disk_bytes_left", "log_disk_bytes_left") > 1e6);
    assert!(value("process_resident_memory_bytes", "process_resident_memory_bytes") > 1e6);
}

/// The value of each series in `/metrics`, by its name and labels.
fn series(admin: SocketAddr) -> Samples {
    parse_metrics(&get(admin, "/metrics").1).into_values().flat_map(|(_, samples)| samples).collect()
}

/// Regression: `increase()` missed the first failover of each cause.
#[test]
fn a_member_has_its_series_before_it_has_a_leader_or_a_client() {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    let admin = operator::admin(&ensemble, 3);
    ensemble.start(3, &CORRAL);
    eventually("the admin server listens", || TcpStream::connect(admin).ok());

    let first = series(admin);
    assert_eq!(first["failover_closed_no_quorum"], 0.0);
    assert_eq!(first["ack_latency_count{key=\"1\"}"], 0.0);
    assert!(first["ack_latency{key=\"1\",quantile=\"0.5\"}"].is_nan());

    ensemble.start(1, &CORRAL);
    ensemble.start(2, &CORRAL);
    ensemble.await_all();
    assert_eq!(ensemble.leader(), 3);
    let mut client = connect(&[ensemble.address(3)]);
    create(&mut client, "/a name without a series", b"").unwrap();
    let leading = series(admin);

    ensemble.kill(1);
    ensemble.kill(2);
    let last = eventually("the client is lost", || {
        Some(series(admin)).filter(|series| series["failover_lost_connections"] == 1.0)
    });

    // A member without followers cannot measure these gauges, and the others have their value as a label.
    let may_appear = "leader_uptime learners followers synced_followers synced_non_voting_followers synced_observers \
                      pending_syncs last_proposal_size min_proposal_size max_proposal_size learner_queue_bytes \
                      learner_lag server_state peer_state";
    let is_late = |key: &&String| {
        let name = key.split('{').next().expect("a name");
        !first.contains_key(*key) && !may_appear.split(' ').any(|other| other == name)
    };
    let late: Vec<_> = leading.keys().chain(last.keys()).filter(is_late).collect();
    assert!(late.is_empty(), "{late:?}");
}

#[test]
fn a_namespace_has_its_counters_before_their_first_event() {
    let dir = temp_dir();
    let (server, admin) = Server::start_with_admin(dir.path(), &["enforceQuota=true"]);
    let mut client = server.client();
    create(&mut client, "/app", b"").unwrap();
    create(&mut client, "/zookeeper/quota/app", b"").unwrap();
    create(&mut client, "/zookeeper/quota/app/zookeeper_limits", b"count=-1,bytes=-1=;countHardLimit=1").unwrap();
    create(&mut client, "/zookeeper/quota/app/zookeeper_stats", b"").unwrap();

    let refusals = "quota_exceeded_error_per_namespace{key=\"app\"}";
    let before = series(admin);
    assert_eq!(before["read_per_namespace_count{key=\"app\"}"], 0.0);
    assert_eq!(before[refusals], 0.0);

    create(&mut client, "/app/more", b"").unwrap_err();
    assert_eq!(series(admin)[refusals], 1.0);
}

/// The names of the metrics in an expression of Prometheus.
fn metrics_in(expression: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut rest = expression;
    while let Some(start) = rest.find(|c: char| c.is_ascii_alphabetic() || "{[\"".contains(c)) {
        rest = &rest[start..];
        let skip_to = |end: char| rest[1..].find(end).map_or(rest.len(), |at| at + 2);
        let len = match rest.as_bytes()[0] {
            b'{' => skip_to('}'),
            b'[' => skip_to(']'),
            b'"' => skip_to('"'),
            _ => {
                let len = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
                match &rest[..len] {
                    "by" => skip_to(')'),
                    "or" | "unless" => len,
                    "offset" => skip_to(')'),
                    name => {
                        let next = rest[len..].trim_start();
                        if !next.starts_with('(') && !next.starts_with("by") {
                            names.insert(name.to_owned());
                        }
                        len
                    }
                }
            }
        };
        rest = &rest[len..];
    }
    names
}

fn expressions(json: &Value) -> Vec<String> {
    match json {
        Value::Array(items) => items.iter().flat_map(expressions).collect(),
        Value::Object(fields) => {
            let own = fields.get("expr").and_then(Value::as_str).map(str::to_owned);
            own.into_iter().chain(fields.values().flat_map(expressions)).collect()
        }
        _ => Vec::new(),
    }
}

/// The metrics in the panels of Grafana's dashboard 10465 for ZooKeeper, and others that alerts use.
const APACHES_DASHBOARD: [&str; 32] = [
    "approximate_data_size",
    "avg_latency",
    "bytes_received_count",
    "commit_count",
    "connection_drop_count",
    "connection_rejected",
    "election_time",
    "election_time_count",
    "election_time_sum",
    "ephemerals_count",
    "global_sessions",
    "leader_unavailable_time_sum",
    "leader_uptime",
    "learners",
    "local_write_committed_time_ms",
    "max_file_descriptor_count",
    "open_file_descriptor_count",
    "outstanding_requests",
    "packets_received",
    "packets_sent",
    "proposal_count",
    "proposal_latency",
    "quorum_size",
    "server_write_committed_time_ms",
    "synced_followers",
    "synced_non_voting_followers",
    "synced_observers",
    "unavailable_time_count",
    "unrecoverable_error_count",
    "uptime",
    "watch_count",
    "znode_count",
];

#[test]
fn the_dashboard_and_the_alerts_name_metrics_that_a_leader_has() {
    let mut ensemble = Ensemble::new(3, 0);
    enable_admin(&ensemble);
    // Some of the metrics exist only with TLS.
    let dir = temp_dir();
    let ca = Ca::new(dir.path(), "ca");
    let own = ca.issue("server").display().to_string();
    let ca = ca.path.display();
    let tls = format!(
        "secureClientPort=0\nssl.keyStore.location={own}\nssl.clientAuth=none\n\
         admin.portUnification=true\nssl.quorum.keyStore.location={own}\nssl.quorum.trustStore.location={ca}"
    );
    ensemble.set(&tls);
    ensemble.start_all(&CORRAL);
    let leader = operator::admin(&ensemble, ensemble.leader());
    let mut client = connect(&[ensemble.address(ensemble.leader())]);
    create(&mut client, "/namespace", b"").unwrap();
    client.request(&Request::Exists(PathWatch { path: "/namespace", watch: false })).unwrap();
    let known: BTreeSet<String> = eventually("both followers are synchronized", || {
        let metrics = parse_metrics(&get(leader, "/metrics").1);
        let samples = metrics.values().flat_map(|(_, samples)| samples.keys());
        let is_complete = metrics["synced_followers"].1["synced_followers"] == 2.0;
        is_complete.then(|| samples.map(|key| key.split('{').next().expect("a name").to_owned()).collect())
    });
    let monitor = command(leader, "monitor");
    let other = if ensemble.leader() == 1 { 2 } else { 1 };
    for name in ["p999_updatelatency".to_owned(), format!("p99_{other}_ack_latency"), "avg_unavailable_time".to_owned()]
    {
        assert!(monitor[&name].is_number(), "{name} is missing in {monitor}");
    }
    let lines = monitor.as_object().expect("an object").len();
    assert!(lines < 450, "some monitoring agents read no more than 500 lines: {lines}");
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/monitoring");
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect(name);
    let mut all = expressions(&serde_json::from_str(&read("grafana.json")).expect("the dashboard is JSON"));
    all.extend(read("alerts.yml").lines().filter_map(|line| Some(line.trim().strip_prefix("expr: ")?.to_owned())));
    assert!(all.len() > 30, "{all:?}");
    all.extend(APACHES_DASHBOARD.map(str::to_owned));
    for expression in all {
        let names = metrics_in(&expression);
        assert!(!names.is_empty(), "{expression}");
        let missing: Vec<_> = names.iter().filter(|name| !known.contains(*name) && *name != "up").collect();
        assert!(missing.is_empty(), "{missing:?} in {expression}: {known:?}");
    }
}

/// Regression: connections to the open metrics port pushed those of operators out.
#[test]
fn the_metrics_port_cannot_crowd_out_the_admin_port() {
    use std::io::{Read, Write};
    let dir = temp_dir();
    let metrics = free_address();
    let settings = format!(
        "admin.enableServer=true admin.serverPort=0 metricsProvider.httpHost={} metricsProvider.httpPort={} \
         metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        metrics.ip(),
        metrics.port()
    );
    let server = Server::start(dir.path(), &Vec::from_iter(settings.split(' ')));
    let mut operator = TcpStream::connect(server.admin.unwrap()).unwrap();
    operator.write_all(b"GET /commands/ruok HTTP/1.1\r\n").unwrap();
    let _silent: Vec<TcpStream> = (0..100).map(|_| TcpStream::connect(metrics).unwrap()).collect();
    assert_eq!(corral_testkit::http::get(metrics, "/metrics").0, 200);
    operator.write_all(b"\r\n").unwrap();
    let mut response = String::new();
    operator.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK"), "{response}");
}
