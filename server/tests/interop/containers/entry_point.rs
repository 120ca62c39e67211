//! The entry point with Corral's own volumes, with mistakes, and with a server that has only a TLS port.

use super::runtime::{Runtime, Spec, entry_point, give, words};
use super::volumes::connect;
use corral_net::client::Session;
use corral_testkit::tls::Ca;
use corral_testkit::{WAIT_MAX, create, get, http};
use std::fs;
use std::os::unix::fs::PermissionsExt;

/// A container with a uid that the image does not know, and new volumes at these mount points.
pub(super) fn spec(runtime: &Runtime, volumes: &str, variables: &str) -> Spec {
    let mounts = words(volumes).into_iter().map(|at| (runtime.volume(&at[1..]), at)).collect();
    Spec {
        host: 1,
        hostname: "corral".into(),
        uid: 54321,
        variables: words(variables),
        mounts,
        command: entry_point(""),
    }
}

/// The first release's default arguments, its other forms, and no arguments all find the same data.
#[test]
fn the_released_image_keeps_working() {
    let runtime = Runtime::new(1);
    let spec = spec(&runtime, "/data /log /etc/corral", "");
    fs::write(runtime.volume("etc/corral").join("zoo.cfg"), "dataDir=/data\ndataLogDir=/log\nclientPort=2181").unwrap();
    let released =
        "-o dataDir=/data -o dataLogDir=/log -o clientPort=2181 -o clientPortAddress=0.0.0.0 -o log.measure=false";
    let commands = [released, "", "/etc/corral/zoo.cfg", "--config /etc/corral/zoo.cfg"].map(entry_point);
    let commands = commands.into_iter().chain([words("corral-server --config /etc/corral/zoo.cfg")]);
    for (round, command) in commands.enumerate() {
        let container = runtime.start(&Spec { command, ..spec.clone() });
        let mut client = connect(runtime.address(1, 2181), Session::new(WAIT_MAX));
        assert!((0..round).all(|earlier| get(&mut client, &format!("/{earlier}")).is_some()));
        create(&mut client, &format!("/{round}"), b"").unwrap();
        assert_eq!(container.exec(&words("zkServer.sh status")).unwrap(), "Mode: standalone\n");
        assert!(container.exec(&words("bash -c :>/tmp/file")).unwrap_err().contains("Read-only file system"));
        container.stop();
    }
}

#[test]
fn an_invalid_setting_is_named_with_its_variable() {
    let runtime = Runtime::new(1);
    let official = |variables: &str| spec(&runtime, "/data /datalog", variables);
    let (code, output) = runtime.run(&official("ZOO_TICK_TIME=soon"));
    assert!(code == 2, "{output}");
    assert!(output.contains("ZOO_TICK_TIME: tickTime: \"soon\" is not a whole number"), "{output}");
    let (code, output) = runtime.run(&official("ZOO_CFG_EXTRA=sslquorum=true"));
    assert!(code == 2, "{output}");
    assert!(output.contains("ZOO_CFG_EXTRA: sslquorum: unknown key; did you mean sslQuorum?"), "{output}");
}

#[test]
fn a_member_without_peers_is_alive_and_names_its_ineffective_settings() {
    let runtime = Runtime::new(2);
    let mut member =
        spec(&runtime, "/data /datalog", "ZOO_CFG_EXTRA=ticktime=1 ZOO_PORT_NUMBER=1 CORRAL_SUPER_PASSWORD=new");
    let digest = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
    member.variables.push(format!("JVMFLAGS=-Dzookeeper.DigestAuthenticationProvider.superDigest={digest}"));
    member.variables.push("CORRAL_CHART_WARNINGS=typo has no effect".to_owned());
    let peer = runtime.address(2, 2888);
    member.variables.push(format!("ZOO_SERVERS=server.1=0.0.0.0:2888:3888;2182 server.2={peer}:3888;2181"));
    let container = runtime.start(&member);
    container.await_success(&words("/opt/bitnami/scripts/zookeeper/healthcheck.sh"));
    container.exec(&words("corral-health live")).unwrap();
    assert!(container.exec(&words("zkServer.sh status")).unwrap_err().contains("has no leader"));
    assert!(container.exec(&words("cub zk-ready localhost:2182 0")).is_err());
    assert!(http::get(runtime.address(1, 8080), "/commands/ruok").1.contains("ruok"));
    let request = "GET /commands/snapshot HTTP/1.0\r\nAuthorization: digest any:thing\r\n\r\n";
    let refusal = http::exchange(runtime.address(1, 8080), request).body;
    assert!(String::from_utf8_lossy(&refusal).contains("admin.snapshot.enabled is false"));
    let request = "POST /commands/end_session HTTP/1.0\r\nAuthorization: ip\r\n\r\n";
    assert!(http::exchange(runtime.address(1, 8080), request).text().contains("admin.trustOpenAcl=true"));
    assert!(runtime.volume("data").join("version-2").is_file(), "new volumes are fenced");
    let output = container.stop();
    assert!(output.contains("superDigest has no effect, because CORRAL_SUPER_PASSWORD replaces it"), "{output}");
    assert!(output.contains("have no effect with the official layout: ZOO_PORT_NUMBER"), "{output}");
    assert!(output.contains("ZOO_CFG_EXTRA: ticktime: unknown key"), "{output}");
    assert!(output.contains("mean tickTime?"), "{output}");
    assert!(output.contains("WARN the Helm chart: typo has no effect"), "{output}");
}

#[test]
fn the_owner_of_an_unwritable_volume_is_named() {
    let runtime = Runtime::new(1);
    let server = spec(&runtime, "/data /datalog", "ZOO_MY_ID=1");
    let container = runtime.start(&server);
    container.await_success(&words("corral-health ready"));
    container.stop();

    give(&runtime.volume("data"), 1001);
    fs::set_permissions(&server.mounts[0].0, fs::Permissions::from_mode(0o755)).unwrap();
    let (code, output) = runtime.run(&server);
    assert!(code == 3, "{output}");
    assert!(output.contains("run the container as its owner, uid 1001"), "{output}");
}

#[test]
fn health_checks_use_tls_if_there_is_no_other_port() {
    let runtime = Runtime::new(1);
    let secrets = runtime.volume("secrets");
    let ca = Ca::new(&secrets, "ca");
    let inside = |path: &std::path::Path| format!("/secrets/{}", path.file_name().unwrap().display());
    let variables = format!(
        "ZOOKEEPER_SECURE_CLIENT_PORT=2281 ZOOKEEPER_SSL_KEYSTORE_LOCATION={} ZOOKEEPER_SSL_TRUSTSTORE_LOCATION={}",
        inside(&ca.issue("server")),
        inside(&ca.path)
    );
    let container = runtime.start(&spec(&runtime, "/var/lib/zookeeper /secrets", &variables));
    container.await_success(&words("corral-health ready"));
    assert!(std::net::TcpStream::connect(runtime.address(1, 2181)).is_err());
    container.stop();
}

/// Regression: there was no user `zookeeper`, no `wget`, no `ZOO_PORT`, no exported variable, and no admin server in
/// Bitnami's layout.
#[test]
fn the_scripts_and_health_checks_of_the_original_images_work() {
    let script = "chown -R zookeeper $ZOO_DATA_DIR && printf '%s\\n' clientPort=2181 dataDir=$ZOO_DATA_DIR tickTime=$ZOO_TICK_TIME \
        admin.enableServer=$ZOO_ADMINSERVER_ENABLED >$ZOO_CONF_DIR/zoo.cfg";
    let runtime = Runtime::new(1);
    let ruok = "wget -q -O - localhost:8080/commands/ruok";
    for (volumes, variables, script, check) in [
        ("/data /conf", "", script, ruok),
        ("/data", "ZOO_PORT=2182 ZOO_SERVERS=server.1=localhost:2888:3888", "true", "nc -z localhost 2182"),
        ("/bitnami", "ALLOW_ANONYMOUS_LOGIN=yes", "true", ruok),
    ] {
        give(&runtime.volume("data"), 1000);
        let command = vec!["bash".into(), "-c".into(), format!("{script} && exec zkServer.sh start-foreground")];
        let container = runtime.start(&Spec { uid: 1000, command, ..spec(&runtime, volumes, variables) });
        container.await_success(&words("corral-health ready"));
        container.await_success(&words(check));
        assert_eq!(std::net::TcpStream::connect(runtime.address(1, 8080)).is_ok(), volumes != "/bitnami");
        let output = container.stop();
        assert!(!output.contains("no effect"), "{output}");
        assert!(!output.contains("lost with this container"), "{output}");
        runtime.delete_volumes();
    }
}

#[test]
fn bitnamis_plaintext_port_is_closed_or_reported_with_tls() {
    let runtime = Runtime::new(1);
    let key = Ca::new(&runtime.volume("secrets"), "ca").issue("server");
    let tls = format!(
        "ALLOW_ANONYMOUS_LOGIN=yes ZOO_TLS_CLIENT_ENABLE=yes ZOO_TLS_CLIENT_AUTH=none ZOO_TLS_CLIENT_KEYSTORE_FILE=/secrets/{}",
        key.file_name().unwrap().display()
    );
    for (more, is_open) in [("", true), ("ZOO_PORT_NUMBER=off", false)] {
        let container = runtime.start(&spec(&runtime, "/bitnami /secrets", &format!("{tls} {more}")));
        container.await_success(&words("corral-health ready"));
        assert_eq!(std::net::TcpStream::connect(runtime.address(1, 2181)).is_ok(), is_open);
        assert_eq!(container.stop().contains("port 2181 accepts plaintext clients"), is_open);
    }
}
