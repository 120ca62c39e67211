//! The host settings that affect network latency: CPU sleep states, power settings and quotas, and the interrupt
//! coalescing of network cards. A host can send them to another host.
//!
//! **Invariant**: texts from another host are shown without control characters.
//!
//! **Not here**: how they travel ([`crate::commands::probe`]).

use super::Host;
use super::cgroup::Cgroup;
use super::cpu::Cpu;
use super::finding::Finding;
use super::machine_findings::of_messages;
use super::network::NetworkCard;
use corral_table::masked;
use serde::{Deserialize, Serialize};

/// The facts. Other versions may have more or fewer of them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NetworkInfo {
    name: String,
    cpu: Cpu,
    cgroup: Cgroup,
    network: Vec<NetworkCard>,
}

impl NetworkInfo {
    pub(crate) fn inspect() -> NetworkInfo {
        let Host { cpu, cgroup, network, .. } = Host::inspect();
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        NetworkInfo { name, cpu, cgroup, network }
    }

    pub(crate) fn name(&self) -> String {
        masked(&self.name)
    }

    /// What delays its messages, beginning with what can cost most.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut found = of_messages(&self.cpu, &self.cgroup, &self.network);
        for Finding { what, remedy, .. } in &mut found {
            *what = masked(what);
            *remedy = masked(remedy);
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::super::cpu::IdleState;
    use super::*;

    #[test]
    fn the_setting_that_can_cost_most_comes_first() {
        let card = |name: &str, receive_delay_us| NetworkCard { name: name.into(), receive_delay_us, adapts: false };
        let state = |name: &str, wake_us| IdleState { name: name.into(), wake_us, enabled: true };
        let cpu = Cpu {
            governor: Some("powersave".into()),
            idle_states: vec![state("C1", 2), state("C6", 133)],
            ..Cpu::default()
        };
        let mut facts = NetworkInfo { cpu, network: vec![card("eth0", 50)], ..NetworkInfo::default() };
        let ids = |facts: &NetworkInfo| facts.findings().into_iter().map(|finding| finding.id).collect::<Vec<_>>();
        assert_eq!(ids(&facts), ["deep-sleep", "network-delay", "slow-frequency"]);
        facts.network.push(card("eth1\u{1b}[2J", 500));
        facts.cgroup.cpu_cores = Some(0.5);
        assert_eq!(ids(&facts)[..2], ["cpu-quota", "network-delay"]);
        assert!(facts.findings()[1].what.starts_with("eth1?[2J "), "{:?}", facts.findings());
        assert!(NetworkInfo::default().findings().is_empty());
    }

    #[test]
    fn other_versions_may_know_more_or_less() {
        let facts: NetworkInfo = serde_json::from_str(r#"{"name": "a", "new": 1, "cpu": {"smt": true}}"#).unwrap();
        assert_eq!((facts.name().as_str(), facts.cpu.smt), ("a", Some(true)));
        let own = NetworkInfo::inspect();
        let text = serde_json::to_string(&own).unwrap();
        assert_eq!(serde_json::from_str::<NetworkInfo>(&text).unwrap(), own);
    }
}
