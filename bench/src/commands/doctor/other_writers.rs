//! Who else uses the disk: reads the disk's own counters over a second in which this process does nothing.
//!
//! **Invariants**: processes of other users are named only if this process may read their counters.

#![expect(clippy::disallowed_methods, reason = "it waits for a second")]

use crate::results::doctor::verdict::OtherWriters;
use corral_engine::disk::stack::StorageStack;
use corral_engine::proc::number;
use corral_measure::host::disk_stat::DiskStat;
use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

const TIME: Duration = Duration::from_secs(1);

impl OtherWriters {
    /// Watches the disks of a stack for a second, and reports the busiest.
    pub(crate) fn watch(stack: &StorageStack) -> Option<OtherWriters> {
        let start = Instant::now();
        let mut disks = Vec::new();
        for disk in stack.disks() {
            let files = &stack.state(disk).counter_files;
            if let Some(before) = DiskStat::read(files) {
                disks.push((files, before));
            }
        }
        if disks.is_empty() {
            return None;
        }

        let processes = written_by_processes();
        thread::sleep(TIME);

        let mut written = None;
        let mut busy_ms = 0.0_f64;
        for (files, before) in disks {
            let Some(after) = DiskStat::read(files) else { continue };
            let bytes = (after.written_kib - before.written_kib) * 1024.0;
            written = written.max(Some((bytes as u64, (after.writes - before.writes) as u64)));
            busy_ms = busy_ms.max(after.busy_ms - before.busy_ms);
        }
        let (bytes, writes) = written?;
        // The times of a disk's paths add up.
        let busy_percent = (100 * busy_ms as u64 / start.elapsed().as_millis() as u64).min(100);

        let grown = written_by_processes().into_iter().filter_map(|(process, bytes)| {
            let more = bytes.checked_sub(*processes.get(&process)?)?;
            (more > 0).then_some((more, process))
        });
        Some(OtherWriters { writes, bytes, biggest: grown.max().map(|(_, process)| process), busy_percent })
    }
}

fn written_by_processes() -> BTreeMap<String, u64> {
    let mut written = BTreeMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let read = |file: &str| fs::read_to_string(process.path().join(file)).ok();
        let bytes = read("io").and_then(|io| number(&io, "write_bytes"));
        if let (Some(bytes), Some(name)) = (bytes, read("comm")) {
            written.insert(format!("{} ({})", name.trim(), process.file_name().to_string_lossy()), bytes);
        }
    }
    written
}
