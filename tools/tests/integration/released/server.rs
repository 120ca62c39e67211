//! Pins the names of the server: `zoo.cfg` keys, metrics, and the admin routes with their fields.
//!
//! The names are those of a standalone server, and of a leader, a follower and an observer with TLS.

use corral_server::config::keys::{KEYS, KeySupport};
use corral_testkit::json_fields::fields;
use corral_testkit::local_ensemble::{Kind, LocalEnsemble};
use corral_testkit::operator::query;
use corral_testkit::own_certificate::certify;
use corral_testkit::pinned::{Names, assert_pinned, names_in};
use corral_testkit::{
    Server, built, connect, create, create_many, eventually, get, http, metric, temp_dir, wait_until,
};
use serde_json::Value;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

/// These keys are pinned and have no effect, because the server always does what they ask for.
const ALWAYS_ON: [&str; 3] = ["client.certReload", "sslQuorumReloadCertFiles", "tcpKeepAlive"];
/// These routes are actions that need credentials or a request body.
const ACTIONS: [&str; 6] =
    ["close_connection", "end_session", "restore", "shed_connections", "snapshot", "transfer_leadership"];

#[test]
fn configuration_keys_are_pinned() {
    let working = KEYS.iter().filter(|key| match key.support {
        KeySupport::Supported { .. } => true,
        KeySupport::Ignored(_) => ALWAYS_ON.contains(&key.name),
        KeySupport::Refused { except, .. } => except.is_some(),
        KeySupport::NotYet => false,
    });
    assert_pinned("keys", &working.map(|key| key.name.to_owned()).collect());
}

/// Replaces the server id or the namespace in the name of a metric with `*`.
fn without_id(name: String) -> String {
    ["_1_", "_2_", "_app_", "_zookeeper_"].iter().fold(name, |name, id| name.replace(id, "_*_"))
}

#[test]
fn metrics_and_routes_are_pinned() {
    let dir = temp_dir();
    // The route `system_properties` echoes these keys, so the test kit's settings would become pinned names.
    let settings = "dataDir=data clientPort=0 clientPortAddress=127.0.0.1 admin.serverPort=0 tickTime=2000 \
                    4lw.commands.whitelist=*";
    let mut command = Command::new(built("corral-server"));
    command
        .args(settings.split(' ').flat_map(|setting| ["-o", setting]))
        .current_dir(dir.path())
        .stdout(Stdio::piped());
    let standalone = Server::run(command);

    let (mut tls, _) = certify(dir.path());
    tls.extend(tls.clone().iter().filter_map(|setting| Some(format!("ssl.quorum.{}", setting.strip_prefix("ssl.")?))));
    let options = tls.iter().flat_map(|setting| ["-o", setting]).chain(["-o", "sslQuorum=true", "--servers", "2"]);
    let ensemble = LocalEnsemble::start(Kind::Corral, &options.collect::<Vec<_>>());
    ensemble.tool(&["add", "--observer"]).unwrap();
    let leader = ensemble.address(ensemble.with_mode("leader")[0].parse().unwrap());
    wait_until("the observer is synchronized", || metric(leader, "zk_synced_observers") == 1.0);
    let members = ensemble.addresses().into_iter().map(|it| (it, SocketAddr::new(it.ip(), it.port() + 3000)));

    let [mut mntr, mut metrics, mut routes, mut route_fields] = [const { Names::new() }; 4];
    for (number, (address, admin)) in members.chain([(standalone.address, standalone.admin.unwrap())]).enumerate() {
        // The session and its ephemeral nodes fill the lists of connections, slow writes and digests.
        let mut client = connect(&[address]);
        if get(&mut client, "/app").is_none() {
            create(&mut client, "/app", &vec![0; 1_000_000]).unwrap();
        }
        create_many(&mut client, &(0..300).map(|node| format!("/app/{number}-{node}")).collect::<Vec<_>>(), 1);
        // This error fills the lists of errors.
        get(&mut client, "/app/missing");
        // A busy machine can cause a condition at any time. This large reply makes sure that there always is one.
        get(&mut client, "/app").unwrap();

        mntr.extend(names_in(address, "mntr").into_iter().map(without_id));
        let (_, page) = http::get(admin, "/metrics");
        let samples = page.lines().filter(|line| !line.starts_with('#'));
        metrics.extend(samples.filter_map(|line| Some(line.split_once(['{', ' '])?.0.to_owned())));
        let (_, index) = http::get(admin, "/commands");
        for route in index.split("\"/commands/").skip(1).map(|link| link.split('"').next().unwrap()) {
            routes.insert(route.to_owned());
            if ACTIONS.contains(&route) || route == "system_properties" && address != standalone.address {
                continue;
            }
            let json = eventually("the tree has been walked, and the condition is reported", || {
                let is_complete = |top: &Value| top["tree"].is_object() && top["reported"][0].is_object();
                Some(query(admin, route)).filter(|json| route != "top" || is_complete(json))
            });
            let has_data_keys = |path: &str| path.contains("_to_") || path == "voting_view.current_config";
            route_fields.extend(fields(&json, route, &has_data_keys).into_iter().map(without_id));
        }
    }

    // These fields exist only after a second walk of the tree.
    let is_about_growth =
        |name: &str| name.contains(".growth.") || name.contains(".fastest_by_") && name.contains("[]");
    route_fields.retain(|name| !is_about_growth(name));
    for (list, names) in [("mntr", mntr), ("metrics", metrics), ("routes", routes), ("route-fields", route_fields)] {
        assert_pinned(list, &names);
    }
}
