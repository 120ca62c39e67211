//! The commands of Pravega's operator, with the files, names and order that it gives its pods.

use super::runtime::{Container, Runtime, Spec, words};
use super::volumes::connect;
use corral_net::client::{BlockingClient, Session};
use corral_proto::request::Request;
use corral_testkit::membership::{read_at, read_configuration};
use corral_testkit::{WAIT_MAX, create, get, set};
use std::fs;

const VARIABLES: &str = "#!/usr/bin/env bash\n\nDOMAIN=zk-headless\nQUORUM_PORT=2888\nLEADER_PORT=3888\nCLIENT_HOST=zk-client\n\
    CLIENT_PORT=2181\nADMIN_SERVER_HOST=zk-admin-server\nCLUSTER_NAME=zk\nCLUSTER_SIZE=3\n";
const CONFIG: &str = "4lw.commands.whitelist=cons, envi, conf, crst, srvr, stat, mntr, ruok\ndataDir=/data\n\
    standaloneEnabled=false\nreconfigEnabled=true\nskipACL=yes\ntickTime=2000\ninitLimit=10\nsyncLimit=2\nlog.measure=false\n\
    preAllocSize=1024\ndynamicConfigFile=/data/zoo.cfg.dynamic\n";

#[test]
fn scales() {
    let runtime = Runtime::new(3);
    let conf = runtime.volume("conf");
    let first = runtime.address(1, 2181);
    fs::write(conf.join("env.sh"), VARIABLES).and_then(|()| fs::write(conf.join("zoo.cfg"), CONFIG)).unwrap();
    let start = |host: usize| -> Container {
        let hostname = format!("zk-{}", host - 1);
        let mounts = vec![(runtime.volume(&hostname), "/data".into()), (conf.clone(), "/conf".into())];
        let command = words("/usr/local/bin/zookeeperStart.sh");
        let pod = runtime.start(&Spec { host, hostname, uid: 1000, mounts, command, ..Spec::default() });
        pod.await_success(&words("zookeeperReady.sh"));
        pod.exec(&words("zookeeperLive.sh")).unwrap();
        pod
    };
    let current = |client: &mut BlockingClient| {
        client.request(&Request::Sync(Some("/")))?;
        read_configuration(client)
    };
    let voters = || read_at(first, current).members().matches(":participant;").count();
    let mut names: Vec<_> = (1..=3).map(|host| (host, format!("zk-{}.zk-headless", host - 1))).collect();
    runtime.set_names(&names);
    let _first = start(1);
    // The services resolve once a pod is ready.
    names.extend([(1, "zk-headless".into()), (1, "zk-client".into())]);
    runtime.set_names(&names);
    let mut client = connect(first, Session::new(WAIT_MAX));
    create(&mut client, "/zookeeper-operator", b"").unwrap();
    create(&mut client, "/zookeeper-operator/zk", b"CLUSTER_SIZE=3").unwrap();
    let second = start(2);
    let third = start(3);
    assert_eq!(voters(), 3);

    // A restart does not change the members.
    second.exec(&words("zookeeperTeardown.sh")).unwrap();
    second.stop();
    assert_eq!(voters(), 3);
    let _second = start(2);
    let mut client = connect(runtime.address(2, 2181), Session::new(WAIT_MAX));
    assert!(get(&mut client, "/zookeeper-operator/zk").is_some());

    set(&mut client, "/zookeeper-operator/zk", b"CLUSTER_SIZE=2").unwrap();
    third.exec(&words("zookeeperTeardown.sh")).unwrap();
    third.stop();
    assert_eq!(voters(), 2);
}
