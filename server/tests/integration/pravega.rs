//! The steps with which Pravega's Kubernetes operator, and so Solr's, scales an ensemble: its scripts
//! `zookeeperStart.sh`, `zookeeperReady.sh` and `zookeeperTeardown.sh`. They read the server's files, so these must be
//! as Apache's server writes them.
//!
//! The pods share one host here, so the client part of their lines has an address. Where a script sleeps, the test
//! waits for what the script expects to happen meanwhile.

use corral_net::client::{BlockingClient, four_letter_word};
use corral_testkit::ensemble::{CORRAL, Ensemble};
use corral_testkit::load::Load;
use corral_testkit::membership::{OBSERVER, PARTICIPANT, add, reconfig, remove};
use corral_testkit::{WAIT_MAX, connect, create, eventually, get, set};
use std::fs;

/// The node in which the operator publishes the size of the ensemble.
const METADATA: &str = "/zookeeper-operator/test";

struct Pods {
    ensemble: Ensemble,
    /// The `zoo.cfg` of the operator's config map, for each pod.
    config_map: Vec<String>,
}

impl Pods {
    fn new(count: usize) -> Pods {
        let ensemble = Ensemble::reconfigurable(count);
        let with_last_line = |id: usize| {
            let dynamic = ensemble.dir(id).join("zoo.cfg.dynamic");
            format!("{}dynamicConfigFile={}\n", ensemble.config_text(id), dynamic.display())
        };
        Pods { config_map: (1..=count).map(with_last_line).collect(), ensemble }
    }

    /// A client of the Kubernetes service, which leads to any pod that is ready.
    fn service(&self) -> BlockingClient {
        connect(&[self.ensemble.address(self.ensemble.running()[0])])
    }

    /// `zookeeperStart.sh` in a pod with an empty volume.
    fn start(&mut self, id: usize) {
        let members = match id {
            1 => self.ensemble.line(1, PARTICIPANT),
            _ => reconfig(&mut self.service(), add(&self.ensemble.line(id, OBSERVER))).unwrap().members().to_owned(),
        };
        fs::write(self.ensemble.dir(id).join("zoo.cfg.dynamic"), members + "\n").unwrap();
        fs::write(self.ensemble.config(id), &self.config_map[id - 1]).unwrap();
        self.ensemble.start(id, &CORRAL);
    }

    /// `zookeeperStart.sh` in a pod that has run before. Only the last line of the old file is kept.
    fn restart(&mut self, id: usize) {
        self.ensemble.kill(id);
        let old = self.ensemble.config_text(id);
        let (settings, _) = self.config_map[id - 1].trim_end().rsplit_once('\n').unwrap();
        fs::write(self.ensemble.config(id), format!("{settings}\n{}\n", old.lines().last().unwrap())).unwrap();
        self.ensemble.start(id, &CORRAL);
    }

    /// The role of a pod in the file that `dynamicConfigFile` names.
    fn role(&self, id: usize) -> Option<&'static str> {
        let members = fs::read_to_string(self.ensemble.dynamic_file(id)?).ok()?;
        let own = members.lines().find(|line| line.starts_with(&format!("server.{id}=")))?;
        [PARTICIPANT, OBSERVER].into_iter().find(|role| own.contains(role))
    }

    /// `zookeeperReady.sh`, until it succeeds. Returns true if it has promoted the pod.
    fn await_ready(&self, id: usize) -> bool {
        let ruok = || four_letter_word(self.ensemble.address(id), "ruok", WAIT_MAX).ok();
        eventually("the pod is alive", || ruok().filter(|reply| reply == "imok"));
        self.ensemble.await_serving(id);
        let is_observer = self.role(id).expect("the pod is in its dynamic file") == OBSERVER;
        if is_observer {
            reconfig(&mut self.service(), remove(&id.to_string())).unwrap();
            self.ensemble.await_mode(id, "follower");
            reconfig(&mut self.service(), add(&self.ensemble.line(id, PARTICIPANT))).unwrap();
            eventually("the pod is a participant", || self.role(id).filter(|role| *role == PARTICIPANT));
        }
        is_observer
    }

    /// `zookeeperTeardown.sh`.
    fn tear_down(&mut self, id: usize) {
        let connections = four_letter_word(self.ensemble.address(id), "cons", WAIT_MAX).unwrap();
        assert!(connections.lines().all(|line| line.is_empty() || line.contains("/127.0.0.1:")), "{connections}");
        let metadata = String::from_utf8(get(&mut self.service(), METADATA).unwrap()).unwrap();
        assert!(id > metadata.strip_prefix("CLUSTER_SIZE=").unwrap().parse().unwrap());
        let smaller = reconfig(&mut self.service(), remove(&id.to_string())).unwrap();
        self.ensemble.kill(id);
        // If this pod was the leader, the others disconnect their clients when they activate the change.
        for other in 1..id {
            self.ensemble.await_files(other, &smaller);
        }
        self.ensemble.await_all();
    }

    fn assert_size(&self, size: usize) {
        let configuration = self.ensemble.configuration(1);
        let expected = self.ensemble.participants(&(1..=size).collect::<Vec<_>>());
        assert_eq!(configuration.members(), expected.replace(',', "\n"));
        for id in 1..=size {
            self.ensemble.await_files(id, &configuration);
        }
        self.ensemble.assert_configuration(&configuration);
    }
}

#[test]
fn pravegas_operator_scales_from_one_to_three_to_five_and_back_to_three() {
    let mut pods = Pods::new(5);
    pods.start(1);
    assert!(!pods.await_ready(1));
    pods.assert_size(1);
    create(&mut pods.service(), "/zookeeper-operator", b"").unwrap();
    create(&mut pods.service(), METADATA, b"CLUSTER_SIZE=1").unwrap();
    let mut load = Load::start(&pods.ensemble, &[1]);
    for size in [3, 5] {
        set(&mut pods.service(), METADATA, format!("CLUSTER_SIZE={size}").as_bytes()).unwrap();
        for id in [size - 1, size] {
            pods.start(id);
            assert!(pods.await_ready(id));
            load.add_client(id);
        }
        pods.assert_size(size);
    }

    // The leader's pod restarts, so that a pod which is about to leave may lead.
    pods.restart(1);
    assert!(!pods.await_ready(1));
    pods.assert_size(5);
    set(&mut pods.service(), METADATA, b"CLUSTER_SIZE=3").unwrap();
    for id in [5, 4] {
        pods.tear_down(id);
        load.await_more(3);
    }
    pods.assert_size(3);
    load.finish(&pods.ensemble);
}
