//! Reads the I/O counters of a block device, `/sys/class/block/NAME/stat` (Linux's `block/stat.rst`).
//!
//! **Invariants**: the kernel counts a request, its bytes and its time when the request completes.

use super::root::text;
use std::path::PathBuf;

/// The kernel counts in units of 512 bytes, whatever the disk's blocks are.
const SECTORS_PER_KIB: f64 = 2.0;

/// The counters of a device since it appeared. The times of requests that overlap add up.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DiskStat {
    pub read_kib: f64,
    pub read_ms: f64,
    pub writes: f64,
    pub written_kib: f64,
    pub write_ms: f64,
    /// No request is in flight.
    pub is_idle: bool,
    /// Time with at least one request in flight.
    pub busy_ms: f64,
    /// Time of all requests, of any kind.
    pub requests_ms: f64,
    /// 0 before Linux 4.18.
    pub discard_ms: f64,
}

impl DiskStat {
    pub fn read(files: &[PathBuf]) -> Option<DiskStat> {
        DiskStat::sum(files.iter().map(|file| DiskStat::parse(&text(file)?)))
    }

    /// Adds up the paths of a device. The sum is unknown if one of them is.
    pub fn sum(paths: impl Iterator<Item = Option<DiskStat>>) -> Option<DiskStat> {
        paths.reduce(|sum, path| Some(sum?.plus(path?))).flatten()
    }

    fn plus(self, other: DiskStat) -> DiskStat {
        DiskStat {
            read_kib: self.read_kib + other.read_kib,
            read_ms: self.read_ms + other.read_ms,
            writes: self.writes + other.writes,
            written_kib: self.written_kib + other.written_kib,
            write_ms: self.write_ms + other.write_ms,
            busy_ms: self.busy_ms + other.busy_ms,
            requests_ms: self.requests_ms + other.requests_ms,
            discard_ms: self.discard_ms + other.discard_ms,
            is_idle: self.is_idle && other.is_idle,
        }
    }

    pub fn parse(stat: &str) -> Option<DiskStat> {
        let columns: Vec<f64> = stat.split_ascii_whitespace().map_while(|column| column.parse().ok()).collect();
        let requests_ms = *columns.get(10)?;
        Some(DiskStat {
            read_kib: columns[2] / SECTORS_PER_KIB,
            read_ms: columns[3],
            written_kib: columns[6] / SECTORS_PER_KIB,
            writes: columns[4],
            write_ms: columns[7],
            is_idle: columns[8] == 0.0,
            busy_ms: columns[9],
            requests_ms,
            discard_ms: columns.get(14).copied().unwrap_or(0.0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_columns_are_those_of_the_kernels_documentation() {
        let stat = DiskStat::parse("  1 2 30 4 5 6 70 8 9 10 11 12 13 14 15 16 17\n").unwrap();
        assert_eq!((stat.read_kib, stat.read_ms, stat.written_kib, stat.is_idle), (15.0, 4.0, 35.0, false));
        assert_eq!((stat.writes, stat.write_ms), (5.0, 8.0));
        assert_eq!((stat.busy_ms, stat.requests_ms, stat.discard_ms), (10.0, 11.0, 15.0));
        assert_eq!(
            DiskStat::parse("1 2 3 4 5 6 7 8 0 10 11").map(|old| (old.is_idle, old.discard_ms)),
            Some((true, 0.0))
        );
        assert_eq!(DiskStat::parse("1 2 3"), None);
    }
}
