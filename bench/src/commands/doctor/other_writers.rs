//! Who else writes to the disk: counts the disk's writes in a second in which this process does nothing.
//!
//! **Invariants**: processes of other users are named only if this process may read their counters.

#![expect(clippy::disallowed_methods, reason = "it waits for a second")]

use crate::results::doctor::verdict::OtherWriters;
use corral_engine::disk::stack::StorageStack;
use corral_measure::host::disk_stat::DiskStat;
use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::Duration;

const TIME: Duration = Duration::from_secs(1);

impl OtherWriters {
    /// Watches the disks of a stack for a second, and reports the busiest.
    pub(crate) fn watch(stack: &StorageStack) -> Option<OtherWriters> {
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

        let written = disks.into_iter().filter_map(|(files, before)| {
            let after = DiskStat::read(files)?;
            let bytes = (after.written_kib - before.written_kib) * 1024.0;
            Some((bytes as u64, (after.writes - before.writes) as u64))
        });
        let (bytes, writes) = written.max()?;

        let grown = written_by_processes().into_iter().filter_map(|(process, bytes)| {
            let more = bytes.checked_sub(*processes.get(&process)?)?;
            (more > 0).then_some((more, process))
        });
        Some(OtherWriters { writes, bytes, biggest: grown.max().map(|(_, process)| process) })
    }
}

/// The bytes that each process has written so far.
fn written_by_processes() -> BTreeMap<String, u64> {
    let mut written = BTreeMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let read = |file: &str| fs::read_to_string(process.path().join(file)).ok();
        let bytes =
            read("io").and_then(|io| io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok()));
        if let (Some(bytes), Some(name)) = (bytes, read("comm")) {
            written.insert(format!("{} ({})", name.trim(), process.file_name().to_string_lossy()), bytes);
        }
    }
    written
}
