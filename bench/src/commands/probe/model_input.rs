//! Selects the measurements that `predict` needs, and turns their results into [`ServiceTimes`].

use super::rounds::Results;
use super::stalled_time;
use crate::results::probe::metrics::Metrics;
use corral_engine::disk::{LogIo, LogSync, WriteMode};
use corral_measure::probe::distribution::Time;
use corral_measure::probe::plan::{Cell, FLOOR_BYTES, Item, LARGE_BYTES, NAP, REST, one_at_a_time};
use corral_measure::probe::service_times::{REQUEST_US, ServiceTimes, TURN_US, WakeUp};

/// The items that must be measured for a server with this log mode.
pub(super) fn items(io: LogIo, sync: LogSync) -> Vec<Item> {
    let cell = one_at_a_time(io, sync, FLOOR_BYTES);
    let large = Item::Commits(Cell { bytes: LARGE_BYTES, ..cell });
    let commits = [Item::Commits(cell), Item::Paced(cell), Item::Rested(cell), large];
    let messages = [Item::Echo, Item::EchoAfter(NAP), Item::EchoAfter(REST), Item::Message];

    let mut items = [commits, messages].concat();
    if io != LogIo::Pwrite {
        items.push(Item::Commits(Cell { depth: 2, ..cell }));
    }
    items
}

/// Takes the times from the results of a plan with these items. `None` if one of them could not be measured.
pub(super) fn service_times(results: &Results, mode: &WriteMode) -> Option<ServiceTimes> {
    let cell = one_at_a_time(mode.io, mode.sync, FLOOR_BYTES);
    let p50 = |item| results.metrics(item).map(|metrics| Time(metrics.p50_us));
    // Both threads wake up.
    let wake = |pause| Some(Time((p50(Item::EchoAfter(pause))?.0 - p50(Item::Echo)?.0).max(0.0) / 2.0));
    let Metrics { p50_us_low, p50_us_high, cpu_us_per_commit, .. } = results.metrics(Item::Commits(cell))?;

    Some(ServiceTimes {
        stalls: stalled_time(&[results]).rounded(),
        device: None,
        mode: cell.mode(),
        block_bytes: Some(mode.block.bytes() as u32),
        paced_us: results.distribution(Item::Paced(cell))?,
        rested_us: results.distribution(Item::Rested(cell))?,
        write_us: results.distribution(Item::Commits(cell))?,
        write_p50_us_range: (Time(p50_us_low), Time(p50_us_high)),
        two_p50_us: p50(Item::Commits(Cell { depth: 2, ..cell })),
        large_p50_us: p50(Item::Commits(Cell { bytes: LARGE_BYTES, ..cell }))?,
        write_cpu_us: Time(cpu_us_per_commit),
        echo_us: results.distribution(Item::Echo)?,
        wake_us: WakeUp { after_nap: wake(NAP)?, after_rest: wake(REST)? },
        message_us: p50(Item::Message)?,
        turn_us: TURN_US,
        request_us: REQUEST_US,
    })
}
