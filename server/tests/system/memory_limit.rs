//! A server in a cgroup with a memory limit.

use corral_proto::ErrorCode;
use corral_proto::keeper::ReadKind;
use corral_testkit::keeper::{KeeperClient, encoded, read};
use corral_testkit::membership::{code_of, create_with_flags};
use corral_testkit::{Server, command, create, create_nodes, eventually, succeed, temp_dir, wait_until};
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
        let name = format!("corral-test-{}-{limit}", std::process::id());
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
    create_nodes(&mut client, "/", 100, &vec![1; 1_000_000]);
    wait_until("the data is counted", || used() > 95 * MIB);
    assert!(!server.log_text().contains(WARNING), "{}", server.log_text());

    let lowered = (used() * 100 / 83).next_multiple_of(MIB);
    group.set_limit(lowered);
    assert_eq!(server.metric("zk_cgroup_memory_limit_bytes") as u64, lowered);
    let log = server.await_log(WARNING);
    assert!(log.contains(&format!("of {} MiB cannot be reclaimed", lowered / MIB)), "{log}");
}

#[test]
fn a_server_survives_a_leak_and_clients_that_do_not_read_and_follows_its_limit() {
    let dir = temp_dir();
    let group = Group::new(128 * MIB);
    let start = || Server::run(group.enter(&command(dir.path(), &["maxClientCnxns=0"])));
    let server = start();
    let value = vec![1; 1_000_000];

    let mut client = server.client();
    let mut codes = (0..200).map(|node| code_of(create(&mut client, &format!("/{node}"), &value)));
    assert_eq!(codes.find(|code| *code != 0), Some(ErrorCode::QuotaExceeded.code()));
    server.await_log("the tree is full");

    let mut crowd = Vec::from_iter((0..300).map(|_| KeeperClient::connect(server.address)));
    for reader in &mut crowd {
        for _ in 0..8 {
            reader.send(&encoded(&read(ReadKind::GetData, "/0")));
        }
    }
    server.await_log("holds memory that others need");
    create_with_flags(&mut client, "/lock", 1).unwrap();

    server.kill();
    let server = start();
    let mut client = server.client();
    assert_eq!(code_of(create(&mut client, "/more", &value)), ErrorCode::QuotaExceeded.code());
    group.set_limit(256 * MIB);
    eventually("the tree may grow again", || create(&mut client, "/more", &value).ok());
}
