//! Samples the kernel's counters that tell why a write waited, for each server: those of its log disk, of its threads,
//! and of the hypervisor.
//!
//! **Invariants**: sampling never fails. What cannot be read stays as it was. A server's bytes are only credited to the
//! disk that they go to.
//!
//! **Not here**: what the counts mean ([`super::origin`]), and when to read them ([`super::watch`]).

use super::ledger::{Ledger, Submitted};
use super::other_io::{Journal, OtherIo};
use super::process::{Activity, Process};
use super::{Counts, Watched};
use crate::host::disk_stat::DiskStat;
use crate::host::root::reread;
use crate::host::scheduler::CpuTicks;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::stack::StorageStack;
use std::fs::File;
use std::path::{Path, PathBuf};

/// Most bytes of a file that are read. `/proc/stat` has a line for each CPU.
const BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Counters {
    servers: Vec<Server>,
    cpus: Option<File>,
    /// The time that the hypervisor took from each CPU so far, in ticks, by the CPU's number.
    stolen: Vec<(usize, u64)>,
    ms_per_tick: f64,
    buffer: Vec<u8>,
}

#[derive(Debug, Default)]
struct Server {
    process: Process,
    layout: Layout,
    /// The counter files of the log's disk, and their last sum.
    disk: Option<(Vec<File>, DiskStat)>,
    journal: Option<Journal>,
    writes: Ledger,
    reads: Ledger,
    sum: Counts,
}

/// Where the writes of a server go.
#[derive(Clone, Debug, Default)]
struct Layout {
    log_disk: Option<String>,
    data_disk: Option<String>,
    syncs_log: bool,
    has_io: bool,
    has_log_thread: bool,
}

impl Layout {
    /// Adds the part of a server's `activity` that went to `disk`.
    fn credit(&self, disk: &str, activity: &Activity, to: &mut Submitted) {
        let has_log = self.log_disk.as_deref() == Some(disk);
        let has_data = self.data_disk.as_deref() == Some(disk);

        if has_log {
            if self.syncs_log {
                to.synchronous += activity.log_kib;
            } else {
                to.background += activity.log_kib;
            }
            to.background += activity.prealloc_kib;
        }

        if !self.has_log_thread && has_log != has_data {
            to.uncertain += activity.rest_kib;
        } else if has_data {
            to.background += activity.rest_kib;
        }
    }
}

impl Counters {
    pub(super) fn open(servers: &[Watched]) -> Counters {
        let mut counters = Counters {
            servers: servers.iter().map(Server::open).collect(),
            cpus: File::open("/proc/stat").ok(),
            stolen: Vec::new(),
            ms_per_tick: 1e3 / rustix::param::clock_ticks_per_second() as f64,
            buffer: vec![0; BYTES_MAX],
        };

        // The first sample has all that was counted before, which is no credit for the future.
        counters.read();
        for server in &mut counters.servers {
            server.writes = Ledger::default();
            server.reads = Ledger::default();
            server.sum = Counts::default();
        }
        counters
    }

    /// The counts of each server since the counters were opened.
    pub(super) fn read(&mut self) -> Vec<Counts> {
        let Counters { servers, cpus, stolen, ms_per_tick, buffer } = self;

        // The disks come first, so that the servers' counters include everything that has completed.
        let stat = |server: &Server| {
            let (files, _) = server.disk.as_ref()?;
            DiskStat::sum(files.iter().map(|file| DiskStat::parse(reread(file, buffer)?)))
        };
        let stats: Vec<Option<DiskStat>> = servers.iter().map(stat).collect();
        let activities: Vec<Activity> = servers.iter_mut().map(|server| server.process.sample(buffer)).collect();
        let stolen_now = cpus.as_ref().and_then(|file| reread(file, buffer)).map(parse_stolen).unwrap_or_default();

        for (index, stat) in stats.into_iter().enumerate() {
            if let Some(stat) = stat
                && let Some(disk) = &servers[index].layout.log_disk
            {
                let mut written = Submitted::default();
                let mut read = Submitted::default();
                let mut is_complete = true;
                for (Server { layout, .. }, activity) in servers.iter().zip(&activities) {
                    layout.credit(disk, activity, &mut written);
                    read.synchronous += activity.read_kib;
                    is_complete &= layout.has_io;
                }
                servers[index].add_disk(stat, written, read, is_complete);
            }

            let Activity { cpu_wait_ms, cpus, .. } = activities[index];
            servers[index].sum.core_wait_ms += cpu_wait_ms;
            servers[index].sum.stolen_ms += stolen_ticks(stolen, &stolen_now, cpus) as f64 * *ms_per_tick;
        }

        *stolen = stolen_now;
        servers.iter().map(|server| server.sum).collect()
    }

    /// The I/O of other programs on each server's log disk, in the `seconds` until the last reading.
    pub(super) fn other_io(&self, seconds: f64) -> impl Iterator<Item = Option<OtherIo>> {
        self.servers.iter().map(move |server| {
            let journal_kib = server.journal.as_ref().and_then(Journal::written_kib);
            OtherIo::find(server.layout.log_disk.as_ref()?, &server.sum, journal_kib, seconds)
        })
    }
}

impl Server {
    fn open(watched: &Watched) -> Server {
        let (log_disk, counter_files) = watched.log_dir.as_deref().and_then(counted_disk).unzip();
        let process = Process::open(watched.pid);
        let layout = Layout {
            log_disk,
            data_disk: watched.data_dir.as_deref().and_then(counted_disk).map(|(name, _)| name),
            syncs_log: watched.syncs_log,
            has_io: process.has_io(),
            has_log_thread: process.has_log_thread(),
        };

        let files = counter_files.and_then(|paths| paths.iter().map(|path| File::open(path).ok()).collect());
        let disk = files.map(|files| (files, DiskStat::default()));
        let journal = watched.log_dir.as_deref().and_then(Journal::of);
        Server { process, layout, disk, journal, ..Server::default() }
    }

    /// Adds a sample of the log's disk. `is_complete` says that `written` and `read` cover all servers.
    fn add_disk(&mut self, now: DiskStat, written: Submitted, read: Submitted, is_complete: bool) {
        let Some((_, last)) = &mut self.disk else { return };
        let before = std::mem::replace(last, now);

        // The kernel's times have 32 bits, and wrap around.
        let delta = |counter: fn(&DiskStat) -> f64| (counter(&now) - counter(&before)).max(0.0);
        let writes = self.writes.account(delta(|stat| stat.written_kib), written, now.is_idle);
        let reads = self.reads.account(delta(|stat| stat.read_kib), read, now.is_idle);

        let sum = &mut self.sum;
        sum.disk_busy_ms += delta(|stat| stat.busy_ms);
        sum.requests_ms += delta(|stat| stat.requests_ms);
        sum.read_ms += delta(|stat| stat.read_ms);
        sum.discard_ms += delta(|stat| stat.discard_ms);
        sum.written_kib += delta(|stat| stat.written_kib);
        sum.log_kib += writes.synchronous;
        sum.unattributed_kib += writes.unattributed;
        if is_complete {
            sum.others_kib += writes.others;
            sum.others_read_kib += reads.others;
        } else {
            sum.unattributed_kib += writes.others + reads.others;
        }
    }
}

/// The name and the counter files of the device on which the I/O of `dir` is counted.
fn counted_disk(dir: &Path) -> Option<(String, Vec<PathBuf>)> {
    let stack = StorageStack::of(dir);
    let disk = lowest(stack.members().first()?);
    Some((disk.name.clone(), stack.state(disk).counter_files.clone()))
}

/// The disk below volumes and partitions, where all programs meet. Of several disks, none stands for all, so it is the
/// array.
fn lowest(device: &BlockDevice) -> &BlockDevice {
    match device.below.as_slice() {
        [below] => lowest(below),
        _ => device,
    }
}

/// The most ticks that the hypervisor took between two samples from one of `cpus`, or from any CPU if they are unknown.
fn stolen_ticks(before: &[(usize, u64)], now: &[(usize, u64)], cpus: Option<[usize; 2]>) -> u64 {
    let pairs = now.iter().zip(before).filter(|(now, before)| now.0 == before.0);
    let own = pairs.filter(|(now, _)| cpus.is_none_or(|cpus| cpus.contains(&now.0)));
    own.map(|(now, before)| now.1.saturating_sub(before.1)).max().unwrap_or(0)
}

/// The number of each CPU in `/proc/stat`, and its steal time in ticks.
fn parse_stolen(stat: &str) -> Vec<(usize, u64)> {
    // The last line may not be complete.
    let whole = stat.rsplit_once('\n').map_or("", |(whole, _)| whole);
    whole.lines().map_while(CpuTicks::parse).filter_map(|ticks| Some((ticks.cpu?, ticks.stolen))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_steal_on_the_cpus_of_the_server_counts() {
        let stat = "cpu  9 0 5 80 1 0 0 44 7 0\ncpu0 1 0 2 40 1 0 0 40 0 0\ncpu2 8 0 3 40 0 0 0 4 7 0\nintr 7\n";
        let before = parse_stolen(stat);
        assert_eq!(before, [(0, 40), (2, 4)]);
        assert!(parse_stolen("cpu  9 0 5\ncpu0 1 0 2\n").is_empty());
        let ticks = [Some([2, 2]), Some([0, 2]), None].map(|cpus| stolen_ticks(&before, &[(0, 45), (2, 5)], cpus));
        assert_eq!(ticks, [1, 5, 5]);
    }

    /// Regression test: snapshots on another disk, and the logs of other members, were subtracted from the log's disk.
    #[test]
    fn bytes_are_credited_to_the_disk_that_they_go_to() {
        let log_disk = Some("log".to_owned());
        let data_disk = Some("data".to_owned());
        let layout = Layout { log_disk, data_disk, syncs_log: true, has_io: true, has_log_thread: true };
        let credit = |layout: &Layout, disk: &str| {
            let activity = Activity { log_kib: 1.0, prealloc_kib: 20.0, rest_kib: 300.0, ..Activity::default() };
            let mut sum = Submitted::default();
            layout.credit(disk, &activity, &mut sum);
            [sum.synchronous, sum.background, sum.uncertain]
        };
        assert_eq!(credit(&layout, "log"), [1.0, 20.0, 0.0]);
        assert_eq!((credit(&layout, "data"), credit(&layout, "third")), ([0.0, 300.0, 0.0], [0.0; 3]));
        assert_eq!(credit(&Layout { syncs_log: false, ..layout.clone() }, "log"), [0.0, 21.0, 0.0]);
        assert_eq!(credit(&Layout { has_log_thread: false, ..layout }, "log")[2], 300.0);
    }

    #[test]
    fn the_writes_of_a_process_that_cannot_be_read_are_unattributed() {
        let dir = corral_testkit::temp_dir();
        let mut counters = Counters::open(&[Watched::new(u32::MAX, dir.path(), dir.path())]);
        std::fs::write(dir.path().join("file"), [7; 4096]).unwrap();
        File::open(dir.path().join("file")).unwrap().sync_all().unwrap();
        let found = counters.read()[0];
        // Such as tmpfs, which has no disk.
        assert!(counters.servers[0].disk.is_none() || found.unattributed_kib >= 4.0, "{found:?}");
        assert_eq!((found.others_kib, found.core_wait_ms), (0.0, 0.0));
    }
}
