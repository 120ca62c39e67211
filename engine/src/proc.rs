//! Parses the files of `/proc` that several crates read. proc(5) has their formats.
//!
//! **Not here**: the mount table ([`crate::disk::filesystem`]).

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

/// The value of the first line `NAME: VALUE` or `NAME VALUE`, as in `status`, `io` and the files of cgroups.
pub fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let value = |line: &'a str| line.strip_prefix(name)?.strip_prefix([':', ' ', '\t']);
    text.lines().find_map(value).map(|value| value.trim_start_matches([':', ' ', '\t']).trim_end())
}

/// The same for a number. A size in kB is converted to bytes.
pub fn number(text: &str, name: &str) -> Option<u64> {
    let value = field(text, name)?;
    match value.strip_suffix(" kB") {
        Some(kib) => kib.parse::<u64>().ok()?.checked_mul(1024),
        None => value.parse().ok(),
    }
}

/// A size in the `status` of a process, such as `VmRSS`.
pub fn memory_bytes(pid: u32, name: &str) -> Option<u64> {
    number(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, name)
}

/// The `stat` of a process or a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// Such as `D` while it waits for a disk, or `Z` for a zombie.
    pub state: char,
    /// In user and kernel mode.
    pub cpu_time: Duration,
    pub threads: u64,
    /// Clock ticks since the boot.
    pub start_time: u64,
    /// The CPU on which it last ran.
    pub cpu: usize,
}

impl Stat {
    /// `None` if there is no such process.
    pub fn of(pid: u32) -> Option<Stat> {
        Stat::parse(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat")).ok()?))
    }

    pub fn parse(text: &str) -> Option<Stat> {
        // Field 2 is the name in parentheses, which may contain anything.
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();

        Some(Stat {
            state: fields.first()?.parse().ok()?,
            cpu_time: Duration::from_secs(number(14)? + number(15)?) / rustix::param::clock_ticks_per_second() as u32,
            threads: number(20)?,
            start_time: number(22)?,
            cpu: number(39)? as usize,
        })
    }
}

/// A line of `/proc/locks`, which every user may read. It lacks the locks of other containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lock {
    pub is_exclusive: bool,
    /// `None` if the lock belongs to an open file and not to a process.
    pub pid: Option<u32>,
    pub device: u64,
    pub inode: u64,
}

impl Lock {
    pub fn all() -> Vec<Lock> {
        fs::read_to_string("/proc/locks").unwrap_or_default().lines().filter_map(Lock::parse).collect()
    }

    fn parse(line: &str) -> Option<Lock> {
        let fields: Vec<&str> = line.split([' ', ':']).filter(|field| !field.is_empty()).collect();
        let [.., access, pid, major, minor, inode, _start, _end] = fields[..] else { return None };
        let hex = |digits| u32::from_str_radix(digits, 16).ok();

        Some(Lock {
            is_exclusive: access == "WRITE",
            pid: pid.parse().ok(),
            device: rustix::fs::makedev(hex(major)?, hex(minor)?),
            inode: inode.parse().ok()?,
        })
    }
}

/// A line of `net/tcp` or `net/tcp6`. IPv4 addresses on IPv6 sockets, which Java uses, are converted to IPv4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpSocket {
    pub local: SocketAddr,
    pub remote: SocketAddr,
    pub inode: u64,
}

/// A state of a socket, with the kernel's number.
#[derive(Clone, Copy, Debug)]
pub enum TcpState {
    Established = 1,
    Listen = 10,
}

impl TcpSocket {
    /// The sockets with this state in the network namespace of this thread.
    pub fn all(state: TcpState) -> Vec<TcpSocket> {
        let read = |name| fs::read_to_string(Path::new("/proc/thread-self/net").join(name)).unwrap_or_default();
        let tables = ["tcp", "tcp6"].map(read);
        tables.iter().flat_map(|table| table.lines()).filter_map(|line| TcpSocket::parse(line, state)).collect()
    }

    fn parse(line: &str, wanted: TcpState) -> Option<TcpSocket> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, remote, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
        if u8::from_str_radix(state, 16) != Ok(wanted as u8) {
            return None;
        }
        Some(TcpSocket { local: parse_address(local)?, remote: parse_address(remote)?, inode: inode.parse().ok()? })
    }
}

/// The kernel prints an address as 32-bit words in the host's byte order.
#[expect(clippy::host_endian_bytes, reason = "the kernel defines this format")]
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }

    let ip = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let text =
            "model\t\t: 2\nmodel name\t: Fast One\nVmRSS:\t  3 kB\nnr_throttled 7\nMax open files    1024   files";
        assert_eq!((field(text, "model name"), field(text, "model")), (Some("Fast One"), Some("2")));
        assert_eq!((number(text, "VmRSS"), number(text, "nr_throttled")), (Some(3072), Some(7)));
        assert_eq!((field(text, "Max open files"), field(text, "nr")), (Some("1024   files"), None));
    }

    #[test]
    fn the_name_in_a_stat_may_contain_anything() {
        let fields: Vec<String> = (4..=52).map(|field| field.to_string()).collect();
        let cpu_time = Duration::from_millis(290);
        let expected = Stat { state: 'S', cpu_time, threads: 20, start_time: 22, cpu: 39 };
        assert_eq!(Stat::parse(&format!("1 (a) b) S {}", fields.join(" "))), Some(expected));
        assert_eq!(Stat::parse("1 (a) S 4 5"), None);
    }

    #[test]
    fn a_lock_names_its_process_and_its_file() {
        let expected = Lock { is_exclusive: true, pid: Some(812), device: rustix::fs::makedev(259, 2), inode: 1835 };
        assert_eq!(Lock::parse("1: FLOCK  ADVISORY  WRITE 812 103:02:1835 0 EOF"), Some(expected));
    }
}
