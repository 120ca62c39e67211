//! Who else writes to the disk: counts the disk's writes in a second in which this process does nothing.
//!
//! **Invariants**: processes of other users are named only if this process may read their counters.

#![expect(clippy::disallowed_methods, reason = "it waits for a second")]

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::Duration;

const TIME: Duration = Duration::from_secs(1);

/// Writes of others to a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OtherWriters {
    /// Writes per second.
    pub writes: u64,
    /// Bytes per second.
    pub bytes: u64,
    /// Name and id of the process that wrote most in that time, to any disk.
    pub biggest: Option<String>,
}

impl OtherWriters {
    /// Watches the disk with this name for a second.
    pub(crate) fn watch(disk: &str) -> Option<OtherWriters> {
        let read = || parse_stat(&fs::read_to_string(format!("/sys/class/block/{disk}/stat")).ok()?);
        let (before, processes) = (read()?, written_by_processes());
        thread::sleep(TIME);
        let after = read()?;
        let grown = written_by_processes().into_iter().filter_map(|(process, bytes)| {
            let more = bytes.checked_sub(*processes.get(&process)?)?;
            (more > 0).then_some((more, process))
        });
        Some(OtherWriters {
            writes: after.0.saturating_sub(before.0),
            bytes: after.1.saturating_sub(before.1),
            biggest: grown.max().map(|(_, process)| process),
        })
    }
}

/// Parses a disk's `stat`: the numbers of writes and of written bytes. The kernel counts in units of 512 bytes.
fn parse_stat(stat: &str) -> Option<(u64, u64)> {
    let mut columns = stat.split_whitespace().map(|column| column.parse::<u64>().ok());
    Some((columns.nth(4)??, columns.nth(1)?? * 512))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_and_written_bytes_of_a_disk_are_read() {
        let stat =
            "  535649    50543 25600906   105664 18476397   190708 223107178   942591        0   412656  1367946";
        assert_eq!(parse_stat(stat), Some((18_476_397, 223_107_178 * 512)));
        assert_eq!(parse_stat("1 2 3"), None);
        assert!(written_by_processes().values().all(|bytes| *bytes < u64::MAX / 2));
    }
}
