//! Estimates the memory that a run's tree takes on each server, so that the user can stop before it is created.

use crate::numbers::grouped;

/// Bytes per node besides its value. Corral stores only the last component of a path.
const CORRAL_NODE_BYTES: f64 = 130.0;
/// Bytes of live heap per node besides its value and its path.
const ZOOKEEPER_NODE_BYTES: f64 = 340.0;
/// Smaller trees get no notice.
const NOTICE_BYTES: f64 = 32e6;

/// The size of a tree.
#[derive(Clone, Copy, Debug, Default)]
pub struct Footprint {
    nodes: f64,
    path_bytes: f64,
    value_bytes: f64,
}

impl Footprint {
    /// Adds `count` nodes, each with a path and a value of these mean sizes.
    pub fn add(&mut self, count: usize, path_bytes: usize, value_bytes: f64) {
        self.nodes += count as f64;
        self.path_bytes += count as f64 * path_bytes as f64;
        self.value_bytes += count as f64 * value_bytes;
    }

    /// Says how much memory the servers need, if the tree is large.
    pub fn notice(&self) -> Option<String> {
        if self.zookeeper_bytes() < NOTICE_BYTES {
            return None;
        }

        let nodes = grouped(self.nodes, 0);
        Some(format!("WARNING: creating {nodes} nodes, which need {}. Ctrl-C stops the run", self.memory()))
    }

    /// Says that the tree grows throughout the load, with these nodes as the unit.
    pub fn growth_notice(&self) -> String {
        format!(
            "WARNING: this load creates nodes without a bound, and every {} of them need {}. Limit it with --rate and \
             --duration",
            grouped(self.nodes, 0),
            self.memory()
        )
    }

    fn zookeeper_bytes(&self) -> f64 {
        self.nodes * ZOOKEEPER_NODE_BYTES + self.path_bytes + self.value_bytes
    }

    fn memory(&self) -> String {
        let corral_bytes = self.nodes * CORRAL_NODE_BYTES + self.value_bytes;
        format!(
            "about {} MB of heap on each ZooKeeper server, or {} MB of memory on each Corral server",
            grouped(self.zookeeper_bytes() / 1e6, 0),
            grouped(corral_bytes / 1e6, 0),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_nodes_or_large_values_get_a_notice() {
        let notice = |count, value_bytes| {
            let mut footprint = Footprint::default();
            footprint.add(count, 115, value_bytes);
            footprint.notice()
        };
        assert_eq!(notice(1_000, 100.0), None);
        assert!(notice(1_000_000, 47.0).unwrap().contains("502 MB of heap"));
        assert!(notice(100, 1e6).unwrap().contains("100 MB of memory"));
    }
}
