//! The output of `envi`: facts about the machine and the process, under the names that Apache ZooKeeper uses, and facts
//! about the log's disk, with which a load generator on another host can record what it has measured.
//!
//! **Not here**: the configuration (`conf`).

use super::report::VERSION;
use crate::cgroup::CgroupMemory;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::filesystem::FileSystem;
use corral_engine::disk::stack::StorageStack;
use std::path::Path;
use std::time::Duration;

/// The value of keys that exist only for a Java process.
const NOT_AVAILABLE: &str = "<NA>";

/// All lines of `envi` except memory, which changes while the server runs.
pub(crate) fn environment() -> Vec<(&'static str, String)> {
    let system = rustix::system::uname();
    let text = |text: &std::ffi::CStr| text.to_string_lossy().into_owned();
    let user = user(rustix::process::getuid().as_raw());
    let dir = std::env::current_dir().map_or(NOT_AVAILABLE.to_owned(), |dir| dir.display().to_string());
    let java = [
        "java.version",
        "java.vendor",
        "java.home",
        "java.class.path",
        "java.library.path",
        "java.io.tmpdir",
        "java.compiler",
    ];

    let mut all = vec![("zookeeper.version", VERSION.to_owned()), ("host.name", text(system.nodename()))];
    all.extend(java.map(|key| (key, NOT_AVAILABLE.to_owned())));
    all.extend([
        ("os.name", text(system.sysname())),
        ("os.arch", text(system.machine())),
        ("os.version", text(system.release())),
        ("user.name", user.name),
        ("user.home", user.home),
        ("user.dir", dir),
    ]);
    all
}

/// The lines of `envi` about the storage under `log_dir`, which is written in `write_mode`. A volume has a value for
/// each of its disks.
pub(crate) fn log_storage(log_dir: &Path, write_mode: String) -> Vec<(&'static str, String)> {
    let known = |value: Option<String>| value.unwrap_or_else(|| "unknown".to_owned());
    let stack = StorageStack::of(log_dir);
    let of_system = |fact: fn(&FileSystem) -> &String| known(stack.file_system().map(fact).cloned());
    let of_disks = |fact: fn(&BlockDevice) -> Option<String>| {
        let values: Vec<String> = stack.disks().into_iter().map(fact).map(known).collect();
        known((!values.is_empty()).then(|| values.join(", ")))
    };

    vec![
        ("log.fileSystem", of_system(|system| &system.kind)),
        ("log.mountOptions", of_system(|system| &system.options)),
        ("log.device", of_system(|system| &system.device)),
        ("log.disk.name", of_disks(|disk| Some(disk.name.clone()))),
        ("log.disk.model", of_disks(|disk| disk.model.clone())),
        ("log.disk.firmware", of_disks(|disk| disk.firmware(Path::new("/sys")))),
        ("log.disk.writeCache", of_disks(|disk| disk.write_cache.clone())),
        ("log.writeMode", write_mode),
    ]
}

pub(crate) fn user_name() -> String {
    user(rustix::process::getuid().as_raw()).name
}

/// Free, maximum and total memory in MB: that of the cgroup if it has a limit, but at most that of the machine. Maximum
/// and total are equal, because there is no heap of a fixed size.
pub(super) fn memory() -> [(&'static str, String); 3] {
    let system = rustix::system::sysinfo();
    let bytes = |units: u64| units * u64::from(system.mem_unit);
    let machine_total = bytes(system.totalram as u64);
    let (free, total) = match CgroupMemory::read() {
        Some(memory) if memory.limit_bytes < machine_total => (memory.free_bytes(), memory.limit_bytes),
        _ => (bytes(system.freeram as u64), machine_total),
    };

    let mb = |bytes: u64| format!("{}MB", bytes >> 20);
    [("os.memory.free", mb(free)), ("os.memory.max", mb(total)), ("os.memory.total", mb(total))]
}

pub(super) struct Process {
    pub(super) resident_bytes: u64,
    pub(super) processor_time: Duration,
}

pub(super) fn process() -> Process {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let resident = pages.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0);
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Process {
        resident_bytes: resident * rustix::param::page_size() as u64,
        processor_time: Duration::new(used.tv_sec as u64, used.tv_nsec as u32),
    }
}

struct User {
    name: String,
    home: String,
}

/// Name and home directory of a user, from `/etc/passwd`. If the user is not listed there, the uid and
/// `<NA>`.
fn user(uid: u32) -> User {
    let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    for line in passwd.lines() {
        let fields: Vec<&str> = line.split(':').collect();
        if fields.get(2).is_some_and(|id| id.parse() == Ok(uid)) {
            let home = fields.get(5).copied().unwrap_or(NOT_AVAILABLE);
            return User { name: fields[0].to_owned(), home: home.to_owned() };
        }
    }
    User { name: uid.to_string(), home: NOT_AVAILABLE.to_owned() }
}
