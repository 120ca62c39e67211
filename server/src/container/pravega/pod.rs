//! The decisions of the scripts that Pravega's Kubernetes operator, and so Solr's, runs in its pods.
//!
//! The first pod starts as an ensemble of one. Each further pod adds itself as an observer, becomes a voter in its
//! readiness probe, and removes itself before it stops if the ensemble was scaled down.
//!
//! **Not here**: the files and the requests ([`super`]).

use corral_proto::ServerId;
use corral_zab::Configuration;

/// The scripts that do more than a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Script {
    Start,
    Ready,
    Teardown,
}

/// A pod, as the operator describes it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Pod {
    pub(crate) id: ServerId,
    /// The headless service. It resolves only if some pod is ready.
    pub(crate) domain: String,
    /// Host and port of the service for clients.
    pub(crate) service: String,
    /// The node in which the operator publishes the size of the ensemble.
    pub(crate) size_node: String,
    peer_address: String,
    client_port: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Promotion {
    /// The pod is a voter.
    Done,
    /// Remove the observer, because a leader does not count observers towards the new quorum.
    Remove,
    /// Add the pod as a voter.
    Add,
    /// The pod has left the ensemble for good.
    Retired,
}

impl Pod {
    /// The file with the operator's variables.
    pub(crate) const VARIABLES: &str = "/conf/env.sh";

    /// Reads the text of [`Pod::VARIABLES`] for the pod with this host name.
    pub(crate) fn new(variables: &str, hostname: &str) -> Result<Pod, String> {
        let get = |name: &str| {
            let value = variables.lines().rev().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix('='));
            value.map(|value| value.trim_matches('"')).ok_or_else(|| format!("{}: {name} is not set", Pod::VARIABLES))
        };

        let host = hostname.split('.').next().unwrap_or(hostname);
        let ordinal = host.rsplit_once('-').and_then(|(_, ordinal)| ordinal.parse::<u32>().ok());
        let ordinal = ordinal.ok_or_else(|| format!("the host name {host:?} does not end with a pod's ordinal"))?;

        let domain = get("DOMAIN")?;
        let client_port = get("CLIENT_PORT")?;
        Ok(Pod {
            id: ServerId(i64::from(ordinal) + 1),
            domain: domain.into(),
            service: format!("{}:{client_port}", get("CLIENT_HOST")?),
            size_node: format!("/zookeeper-operator/{}", get("CLUSTER_NAME")?),
            peer_address: format!("{host}.{domain}:{}:{}", get("QUORUM_PORT")?, get("LEADER_PORT")?),
            client_port: client_port.into(),
        })
    }

    /// The pod's line with this role.
    pub(crate) fn line(&self, role: &str) -> String {
        format!("server.{}={}:{role};{}", self.id, self.peer_address, self.client_port)
    }

    /// Returns true if the data of [`Pod::size_node`] says that the ensemble no longer includes this pod.
    pub(crate) fn is_surplus(&self, size_data: &str) -> bool {
        let size = size_data.trim().strip_prefix("CLUSTER_SIZE=").and_then(|size| size.parse::<i64>().ok());
        size.is_some_and(|size| size < self.id.0)
    }

    /// The next step towards a vote.
    pub(crate) fn promotion(&self, members: &Configuration, size_data: &str) -> Promotion {
        match members.servers().get(&self.id) {
            Some(line) if !line.is_observer => Promotion::Done,
            _ if self.is_surplus(size_data) => Promotion::Retired,
            Some(_) => Promotion::Remove,
            None => Promotion::Add,
        }
    }
}

/// The operator's `zoo.cfg`, with the file of members that the `previous` copy names.
pub(crate) fn merged_config(of_operator: &str, previous: &str) -> String {
    let is_pointer = |line: &&str| line.starts_with("dynamicConfigFile=");
    let pointer = previous.lines().rfind(is_pointer).or_else(|| of_operator.lines().rfind(is_pointer));
    of_operator.lines().filter(|line| !is_pointer(line)).chain(pointer).map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const VARIABLES: &str = "#!/usr/bin/env bash\n\nDOMAIN=zk-headless.ns\nQUORUM_PORT=2888\nLEADER_PORT=3888\n\
        CLIENT_HOST=zk-client\nCLIENT_PORT=2181\nCLUSTER_NAME=zk\nCLUSTER_SIZE=3\n";

    #[test]
    fn a_pod_becomes_a_voter_unless_it_is_surplus() {
        let pod = Pod::new(VARIABLES, "zk-1").unwrap();
        assert_eq!(pod.line("observer"), "server.2=zk-1.zk-headless.ns:2888:3888:observer;2181");
        let step =
            |line: &str, size| pod.promotion(&Configuration::parse(&format!("server.1=a:1:2\n{line}")).unwrap(), size);
        assert_eq!(step(&pod.line("observer"), ""), Promotion::Remove);
        assert_eq!(step("", "CLUSTER_SIZE=2"), Promotion::Add);
        assert_eq!(step(&pod.line("participant"), "CLUSTER_SIZE=1"), Promotion::Done);
        assert_eq!(step("", "CLUSTER_SIZE=1"), Promotion::Retired);
        assert!(Pod::new(VARIABLES, "zk").is_err());
        assert!(Pod::new("", "zk-0").is_err());
    }

    #[test]
    fn a_restart_keeps_the_file_of_members() {
        let new = "tickTime=2\ndynamicConfigFile=/first\n";
        assert_eq!(merged_config(new, ""), new);
        assert_eq!(merged_config(new, "dynamicConfigFile=/d.7\ntickTime=1\n"), "tickTime=2\ndynamicConfigFile=/d.7\n");
    }
}
