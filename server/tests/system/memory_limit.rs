//! A server in a cgroup with a memory limit.

use corral_testkit::{Server, command, create, eventually, succeed, temp_dir, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const MIB: u64 = 1 << 20;
const WARNING: &str = "of the cgroup's limit";

/// A cgroup with a limit, and a child without one in which the processes run.
struct Group {
    dir: PathBuf,
    limit_file: &'static str,
}

impl Group {
    fn new(limit: u64) -> Group {
        let name = format!("corral-test-{}", std::process::id());
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let group = match groups.lines().find_map(|line| line.split_once(":memory:/")) {
            Some((_, own)) => {
                let dir = Path::new("/sys/fs/cgroup/memory").join(own).join(name);
                Group { dir, limit_file: "memory.limit_in_bytes" }
            }
            None => Group { dir: Path::new("/sys/fs/cgroup").join(name), limit_file: "memory.max" },
        };

        fs::create_dir_all(group.dir.join("child")).unwrap();
        group.set_limit(limit);
        group
    }

    fn set_limit(&self, bytes: u64) {
        fs::write(self.dir.join(self.limit_file), bytes.to_string()).unwrap();
    }

    fn enter(&self, program: &Command) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(self.dir.join("child/cgroup.procs"));
        shell.arg(program.get_program()).args(program.get_args());
        shell.stdin(Stdio::null()).stdout(Stdio::piped());
        shell
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        _ = fs::remove_dir(self.dir.join("child"));
        _ = fs::remove_dir(&self.dir);
    }
}

#[test]
fn the_server_warns_of_its_limit_but_not_of_the_page_cache() {
    let dir = temp_dir();
    let group = Group::new(256 * MIB);
    let server = Server::run(group.enter(&command(dir.path(), &[])));
    let used = || server.metric("zk_cgroup_memory_used_bytes") as u64;
    assert_eq!(server.metric("zk_cgroup_memory_limit_bytes") as u64, 256 * MIB);

    // Reading a sparse file fills the page cache.
    let sparse = tempfile::NamedTempFile::new_in(dir.path()).unwrap();
    sparse.as_file().set_len(300 * MIB).unwrap();
    succeed(&mut group.enter(Command::new("cksum").arg(sparse.path())));
    assert!(used() < 128 * MIB, "{}", used());

    let mut client = server.client();
    for node in 0..100 {
        create(&mut client, &format!("/{node}"), &vec![1; 1_000_000]).unwrap();
    }
    wait_until("the data is counted", || used() > 95 * MIB);
    assert!(!server.log_text().contains(WARNING), "{}", server.log_text());

    let lowered = (used() * 100 / 83).next_multiple_of(MIB);
    group.set_limit(lowered);
    assert_eq!(server.metric("zk_cgroup_memory_limit_bytes") as u64, lowered);
    let log = eventually("the server warns", || Some(server.log_text()).filter(|log| log.contains(WARNING)));
    assert!(log.contains(&format!("of {} MiB cannot be reclaimed", lowered / MIB)), "{log}");
}
