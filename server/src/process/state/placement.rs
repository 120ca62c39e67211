//! Chooses the core for a new connection, which stays there until it closes.
//!
//! A write on `core-0` needs no hand-over between threads, and a hand-over costs as much as all other work that the
//! server does for a write. So the first connections go to that core. The others are placed by weighted least
//! connections, where a core's weight grows with its recent CPU utilization.
//!
//! **Invariant**: beyond its first connections, `core-0` gets no more than an equal share, because it limits the write
//! throughput.
//!
//! **Not here**: accepting and counting connections ([`super::arrivals`]).

use std::time::Duration;

/// With at least this many cores, the gain from parallel reads outweighs the cost of hand-overs even for a few
/// connections.
const MANY_CORES: usize = 4;
/// The connections that `core-0` gets first, with fewer than [`MANY_CORES`].
const FIRST_CONNECTIONS_FEW_CORES: usize = 32;
/// The connections that it gets first otherwise.
const FIRST_CONNECTIONS_MANY_CORES: usize = 3;
/// The weight of an idle core, to which its utilization in percent is added. A saturated core thus gets a fifth as many
/// connections as an idle one. That bounds the imbalance if many clients connect before the utilization is sampled
/// again.
const IDLE_WEIGHT: usize = 25;

#[derive(Clone, Copy, Debug)]
pub(crate) struct CoreLoad {
    /// Its connections, including those that it has not adopted yet.
    pub(crate) conns: usize,
    /// Its recent CPU utilization in percent.
    pub(crate) utilization: usize,
}

/// Returns the core for a new connection. `own_core` keeps clients off `core-0`.
pub(crate) fn choose(cores: &[CoreLoad], own_core: bool) -> usize {
    let first = if cores.len() < MANY_CORES { FIRST_CONNECTIONS_FEW_CORES } else { FIRST_CONNECTIONS_MANY_CORES };
    if !own_core && cores[0].conns < first {
        return 0;
    }

    let total: usize = cores.iter().map(|core| core.conns).sum();
    let skips_core_zero = own_core || cores[0].conns * cores.len() >= total;
    let cost = |core: &usize| (cores[*core].conns + 1) * (IDLE_WEIGHT + cores[*core].utilization);
    (usize::from(skips_core_zero)..cores.len()).min_by_key(cost).unwrap_or(0)
}

/// Derives the utilization of a thread from samples of its CPU time.
#[derive(Default)]
pub(crate) struct UtilizationMeter {
    uptime: Duration,
    cpu_time: Duration,
}

impl UtilizationMeter {
    /// Returns the utilization since the previous sample, in percent.
    pub(crate) fn sample(&mut self, uptime: Duration, cpu_time: Duration) -> usize {
        let before = std::mem::replace(self, UtilizationMeter { uptime, cpu_time });
        let elapsed = uptime.saturating_sub(before.uptime);
        let used = cpu_time.saturating_sub(before.cpu_time);
        (100 * used.as_micros()).checked_div(elapsed.as_micros()).map_or(0, |percent| percent.min(100) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The connections of each core after `count` have arrived.
    fn place(utilizations: &[usize], own_core: bool, count: usize) -> Vec<usize> {
        let mut cores: Vec<_> = utilizations.iter().map(|&utilization| CoreLoad { conns: 0, utilization }).collect();
        for _ in 0..count {
            let core = choose(&cores, own_core);
            cores[core].conns += 1;
        }
        cores.iter().map(|core| core.conns).collect()
    }

    #[test]
    fn with_few_cores_the_first_connections_need_no_hand_over() {
        assert_eq!(place(&[100, 0], false, 32), [32, 0]);
        assert_eq!(place(&[0, 0], false, 100), [50, 50]);
        assert_eq!(place(&[0, 0], true, 5), [0, 5]);
        assert_eq!(place(&[100], false, 100), [100]);
    }

    #[test]
    fn with_many_cores_twenty_connections_use_all_of_them() {
        for others in [0, 100] {
            let mut utilizations = [others; 16];
            utilizations[0] = 0;
            let conns = place(&utilizations, false, 20);
            assert!(conns[0] == 3, "{conns:?}");
            assert!(conns[1..].iter().all(|count| (1..=2).contains(count)), "{conns:?}");
        }
    }

    #[test]
    fn a_busy_core_gets_fewer_connections_but_not_none() {
        assert_eq!(place(&[100, 0, 100, 0], false, 120), [10, 50, 10, 50]);
    }

    #[test]
    fn utilization_covers_the_time_since_the_previous_sample() {
        let mut meter = UtilizationMeter::default();
        let ms = Duration::from_millis;
        let samples = [(1000, 900), (3000, 1400), (3000, 1400), (3010, 1500)];
        assert_eq!(samples.map(|(uptime, cpu_time)| meter.sample(ms(uptime), ms(cpu_time))), [90, 25, 0, 100]);
    }
}
