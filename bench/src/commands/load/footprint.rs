//! Estimates the memory that a run's tree takes on each server, so that the user can stop before it is created.

use crate::numbers::grouped;
use corral_measure::load::workload::estimates::Footprint;

/// Bytes per node besides its value. Corral stores only the last component of a path.
const CORRAL_NODE_BYTES: f64 = 130.0;
/// Bytes of live heap per node besides its value and its path.
const ZOOKEEPER_NODE_BYTES: f64 = 340.0;
/// Smaller trees get no notice.
const NOTICE_BYTES: f64 = 32e6;

/// Says how much memory the servers need, if the tree is large.
pub(super) fn notice(tree: Footprint) -> Option<String> {
    if zookeeper_bytes(tree) < NOTICE_BYTES {
        return None;
    }

    let nodes = grouped(tree.nodes, 0);
    Some(format!("WARNING: creating {nodes} nodes, which need {}. Ctrl-C stops the run", memory(tree)))
}

/// Says that the tree grows throughout the load, with these nodes as the unit.
pub(super) fn growth_notice(tree: Footprint) -> String {
    format!(
        "WARNING: this load creates nodes without a bound, and every {} of them need {}. Limit it with --rate and \
             --duration",
        grouped(tree.nodes, 0),
        memory(tree)
    )
}

fn zookeeper_bytes(tree: Footprint) -> f64 {
    tree.nodes * ZOOKEEPER_NODE_BYTES + tree.path_bytes + tree.value_bytes
}

fn memory(tree: Footprint) -> String {
    let corral_bytes = tree.nodes * CORRAL_NODE_BYTES + tree.value_bytes;
    format!(
        "about {} MB of heap on each ZooKeeper server, or {} MB of memory on each Corral server",
        grouped(zookeeper_bytes(tree) / 1e6, 0),
        grouped(corral_bytes / 1e6, 0),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_nodes_or_large_values_get_a_notice() {
        let notice = |count, value_bytes| {
            let mut footprint = Footprint::default();
            footprint.add(count, 115, value_bytes);
            notice(footprint)
        };
        assert_eq!(notice(1_000, 100.0), None);
        assert!(notice(1_000_000, 47.0).unwrap().contains("502 MB of heap"));
        assert!(notice(100, 1e6).unwrap().contains("100 MB of memory"));
    }
}
