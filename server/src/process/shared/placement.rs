//! Chooses the core for a new connection.
//!
//! A write on the replica's own core needs no hand-over between threads. A hand-over costs as much as all
//! other work that the server does for a write. So the first connections go to that core, whichever core
//! accepted them. With many connections that core is busy enough, and each new connection stays where the
//! kernel put it.

/// The replica's core takes connections from other cores while it has fewer than this.
const AT_HOME: usize = 32;

/// Returns the core for a connection that `accepting` has accepted. `own_core` keeps clients off the
/// replica's core. `count` returns the number of connections on a core.
pub(crate) fn home(accepting: usize, own_core: bool, count: impl Fn(usize) -> usize) -> usize {
    if !own_core && count(0) < AT_HOME { 0 } else { accepting }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_connections_go_to_the_replicas_core_and_later_ones_stay() {
        assert_eq!(home(1, false, |_| 0), 0);
        assert_eq!(home(1, false, |_| AT_HOME), 1);
        assert_eq!(home(0, false, |_| AT_HOME), 0);
        assert_eq!(home(1, true, |_| 0), 1);
    }
}
