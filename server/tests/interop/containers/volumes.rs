//! Each image's volumes go from ZooKeeper to Corral's entry point and back, with their tree and their sessions.

use super::runtime::{Runtime, Spec, entry_point, give, words};
use corral_net::client::{BlockingClient, Session, four_letter_word};
use corral_testkit::membership::create_with_flags;
use corral_testkit::zookeeper::Release;
use corral_testkit::{WAIT_MAX, create, create_many, dump, eventually, get, set};
use std::net::SocketAddr;
use std::time::Duration;

const EPHEMERAL: i32 = 1;

/// How an image is deployed.
struct Image {
    uid: u32,
    /// The mount points of its volumes.
    volumes: &'static [&'static str],
    /// The lines that the image writes for ZooKeeper. `{N}` stands for a volume.
    config: &'static str,
    variables: &'static str,
    /// `None`: the entry point.
    command: Option<&'static str>,
    health_check: &'static str,
    /// The way back uses `CORRAL_REVERT` instead of `--revert`.
    reverts_by_variable: bool,
}

const OFFICIAL: Image = Image {
    uid: 1000,
    volumes: &["/data", "/datalog"],
    config: "dataDir={0}\ndataLogDir={1}\ninitLimit=5\nsyncLimit=2\nserver.1=localhost:2888:3888;2181",
    variables: "",
    command: None,
    health_check: "./bin/zkServer.sh status",
    reverts_by_variable: false,
};

const BITNAMI: Image = Image {
    uid: 1001,
    volumes: &["/bitnami/zookeeper"],
    config: "dataDir={0}/data\nclientPort=2181",
    variables: "ALLOW_ANONYMOUS_LOGIN=yes ZOO_SERVER_ID=1 ZOO_CFG_LISTEN_PORT=2181",
    command: Some("/entrypoint.sh /run.sh"),
    health_check: "/opt/bitnami/scripts/zookeeper/healthcheck.sh",
    reverts_by_variable: true,
};

const CONFLUENT: Image = Image {
    uid: 1000,
    volumes: &["/var/lib/zookeeper/data", "/var/lib/zookeeper/log"],
    config: "dataDir={0}\ndataLogDir={1}\nclientPort=2181",
    variables: "ZOOKEEPER_CLIENT_PORT=2181 ZOOKEEPER_TICK_TIME=2000 ZOOKEEPER_TRACE_FILE=/t",
    command: Some("/etc/confluent/docker/run"),
    health_check: "cub zk-ready localhost:2181/kafka 1",
    reverts_by_variable: false,
};

/// Opens or resumes a session as soon as the server serves.
pub(super) fn connect(server: SocketAddr, session: Session) -> BlockingClient {
    // While it starts, Apache's server may neither answer nor close a connection.
    let serves =
        || four_letter_word(server, "srvr", Duration::from_secs(1)).ok().filter(|reply| reply.contains("Mode: "));
    eventually("the server serves", serves);
    eventually("the server takes the session", || BlockingClient::connect(server, session, WAIT_MAX).ok())
}

fn there_and_back(image: &Image, release: Release) {
    let runtime = Runtime::new(1);
    let server = runtime.address(1, 2181);
    let mounts: Vec<_> = image.volumes.iter().map(|at| (runtime.volume(&at[1..]), (*at).to_owned())).collect();
    let mut config = format!("{}\nsnapCount=100", image.config);
    for (index, (dir, _)) in mounts.iter().enumerate() {
        config = config.replace(&format!("{{{index}}}"), dir.to_str().unwrap());
    }
    // ZooKeeper takes its client port from a server line only if it has an id.
    if image.config.contains("server.1") {
        std::fs::write(mounts[0].0.join("myid"), "1\n").unwrap();
    }
    let paths = |prefix: &str| (0..300).map(|n| format!("/{prefix}-{n}")).collect::<Vec<_>>();

    let zookeeper = runtime.start_zookeeper(1, release, &config);
    let mut first = connect(server, Session::new(2 * WAIT_MAX));
    create_many(&mut first, &paths("old"), 0);
    create_with_flags(&mut first, "/first-session", EPHEMERAL).unwrap();
    let before = dump(server);
    drop(zookeeper);
    for (dir, _) in mounts.iter() {
        give(dir, image.uid);
    }

    let command = image.command.map_or_else(|| entry_point(""), words);
    let hostname = "zookeeper".into();
    let variables = words(&format!("JVMFLAGS=-Dzookeeper.sessionPassword.secrets=public {}", image.variables));
    let mut spec = Spec { host: 1, hostname, uid: image.uid, variables, mounts, command };
    let corral = runtime.start(&spec);
    corral.await_success(&words(image.health_check));
    let mut first = connect(server, first.session());
    assert_eq!(dump(server), before);
    create_many(&mut first, &paths("new"), 0);
    set(&mut first, "/old-0", b"changed").unwrap();
    let mut second = connect(server, Session::new(2 * WAIT_MAX));
    create_with_flags(&mut second, "/second-session", EPHEMERAL).unwrap();
    assert!(corral.exec(&words("zkCli.sh get /old-0")).unwrap().contains("changed"));
    let after = dump(server);
    corral.stop();

    if image.reverts_by_variable {
        spec.variables.push("CORRAL_REVERT=true".into());
        // A pod may be restarted before its image is replaced.
        for _ in 0..2 {
            let waiting = runtime.start(&spec);
            waiting.await_success(&words(image.health_check));
            assert!(std::net::TcpStream::connect(server).is_err());
            assert!(waiting.stop().contains("CORRAL_REVERT is set, so no server runs"));
        }
    } else {
        let (code, output) = runtime.run(&Spec { command: entry_point("--revert"), ..spec });
        assert_eq!(code, 0, "{output}");
    }

    let _zookeeper = runtime.start_zookeeper(1, release, &config);
    let mut first = connect(server, first.session());
    let mut second = connect(server, second.session());
    assert_eq!(dump(server), after);
    create(&mut first, "/back", b"").unwrap();
    first.close().unwrap();
    assert!(get(&mut second, "/first-session").is_none());
    assert!(get(&mut second, "/second-session").is_some());
}

#[test]
fn official_3_8() {
    there_and_back(&OFFICIAL, Release::V3_8);
}

#[test]
fn official_3_9() {
    there_and_back(&OFFICIAL, Release::V3_9);
}

#[test]
fn bitnami_3_8() {
    there_and_back(&BITNAMI, Release::V3_8);
}

#[test]
fn bitnami_3_9() {
    there_and_back(&BITNAMI, Release::V3_9);
}

#[test]
fn confluent_3_8() {
    there_and_back(&CONFLUENT, Release::V3_8);
}

#[test]
fn confluent_3_9() {
    there_and_back(&CONFLUENT, Release::V3_9);
}
