//! Divides the connections of an open loop among locks, session churn and the other operations.
//!
//! A connection sends nothing else during a lock or a change of its session, so these get connections of their own.
//! A closed loop needs no division, because it measures from the moment of sending.

use super::Workload;
use super::model::{Action, OperationSpec};

/// What one connection sends.
#[derive(Debug)]
pub(crate) struct Role {
    /// Indices into the mix.
    pub entries: Vec<u8>,
    /// Their share of all requests.
    pub share: f64,
    /// The connections with these entries, and this one's position among them.
    pub peers: usize,
    pub position: usize,
    /// Its position if all connections are sorted by role, which spreads each role over the servers.
    pub rank: usize,
}

impl Workload {
    /// The role of connection `index` of `connections`.
    pub(crate) fn role(&self, index: usize, connections: usize) -> Role {
        let mix = &self.operations;
        let has_churn = mix.iter().any(|spec| spec.action == Action::Session);
        let group_of = |spec: &OperationSpec| match spec.action {
            Action::Session | Action::Lock => Some(spec.action),
            // Ephemeral nodes are meant to end with those sessions.
            Action::Create | Action::Delete if has_churn && mix.iter().any(|spec| spec.ephemeral) => {
                Some(Action::Session)
            }
            _ => None,
        };

        let entries_of = |group| (0..mix.len() as u8).filter(|at| group_of(&mix[usize::from(*at)]) == group).collect();
        let mut groups: Vec<Vec<u8>> = [None, Some(Action::Lock), Some(Action::Session)].map(entries_of).into();
        groups.retain(|entries| !entries.is_empty());
        if connections < groups.len() {
            groups = vec![groups.concat()];
        }

        let count = groups.len();
        let own = index % count;
        let position = index / count;
        let peers = |group: usize| (connections - group).div_ceil(count);
        let weight = |entries: &[u8]| entries.iter().map(|entry| mix[usize::from(*entry)].weight).sum::<f64>();
        Role {
            share: weight(&groups[own]) / weight(&groups.concat()),
            entries: groups.swap_remove(own),
            peers: peers(own),
            position,
            rank: (0..own).map(peers).sum::<usize>() + position,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::from_file;

    #[test]
    fn locks_and_sessions_get_their_own_connections_and_the_rates_add_up() {
        let workload = from_file("operation = [{type='lock'}, {type='get', weight=8}, {type='session'}]");
        for connections in 1..20 {
            let mut roles: Vec<_> = (0..connections).map(|index| workload.role(index, connections)).collect();
            let total: f64 = roles.iter().map(|role| role.share / role.peers as f64).sum();
            assert!((total - 1.0).abs() < 1e-9, "{roles:?}");
            assert_eq!(roles.iter().all(|role| role.entries.len() == 1), connections >= 3);

            roles.sort_by_key(|role| role.rank);
            assert!(roles.iter().map(|role| role.rank).eq(0..connections));
        }
    }
}
