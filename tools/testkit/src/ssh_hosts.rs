//! Three hosts for `corral-bench disks --ensemble`, each a real sshd in namespaces of its own.
//!
//! Keys, accounts and configuration exist only in a temporary directory. Each host has its own process namespace, so
//! nothing outlives a test.

use crate::bench::bench;
use crate::network::Network;
use crate::{Process, external, poll, search_path, succeed, temp_dir};
use serde_json::Value;
use std::fs;
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The name of a directory that no shell and no configuration file may interpret.
const AWKWARD: &str = "-it's \"$(touch injected)\" `id`; \\é\n*";
pub const HOSTS: &str = "zk1,bench@zk2,zk3";

/// Runs sshd with private mounts: its own accounts, and the directories that different builds of sshd need. The
/// arguments are sshd, the lab's directory, and the directory that becomes the awkward one.
const BOOT: &str = r#"set -e
mount -n --bind "$2/passwd" /etc/passwd
mount -n --bind "$3" "$2"/disks/-*
mount -n -t tmpfs -o noexec tmpfs "$2/noexec"
mount -n -t tmpfs tmpfs /run && mkdir -m 755 /run/sshd /run/var
mount -n --rbind /var /run/var && mount -n -t tmpfs tmpfs /var && ln -s /run/var/* /var/ && rm -f /var/empty && mkdir -m 755 /var/empty
exec "$1" -D -f "$2/sshd_config" -E "$2/sshd.log"
"#;

/// Three hosts, `zk1` to `zk3`.
pub struct Lab {
    daemons: Vec<Process>,
    pub network: Network,
    dir: TempDir,
}

impl Lab {
    /// On `zk2`, the awkward directory is on `disk`.
    pub fn new(disk: Option<&Path>) -> Lab {
        let mut lab = Lab { network: Network::new([10, 78, 0], 3), daemons: Vec::new(), dir: temp_dir() };
        for dir in ["disks/plain", &format!("disks/{AWKWARD}"), "home", "locked", "noexec", "tmp"] {
            fs::create_dir_all(lab.path(dir)).unwrap();
        }
        for key in ["host_key", "user_key"] {
            succeed(external("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(lab.path(key)));
        }

        let root = lab.dir.path().display();
        let write = |name, text: String| fs::write(lab.path(name), text).unwrap();
        let account = |name, home| format!("{name}:*:0:0::{root}/{home}:/bin/bash\n");
        let sshd = "sshd:*:65534:65534::/var/empty:/bin/false\n";
        write("passwd", account("bench", "home") + &account("locked", "locked") + sshd);
        // The temporary directory forbids execution on zk3, and for `locked` the home directory does, too.
        let banner = "echo 'Authorized users only' >&2; printf '{\"Welcome\"\\n\\377 no line feed'";
        let tmp = format!("case $SSH_CONNECTION in *'.3 22') TMPDIR={root}/noexec;; *) TMPDIR={root}/tmp;; esac");
        write("home/.bashrc", format!("{banner}\n{tmp}\nexport TMPDIR\n"));
        write("locked/.bashrc", format!("export TMPDIR={root}/noexec HOME={root}/noexec\n"));

        write(
            "sshd_config",
            format!(
                "HostKey {root}/host_key\nAuthorizedKeysFile {root}/user_key.pub\nPidFile none\nStrictModes no\n\
                 PermitRootLogin prohibit-password\nPasswordAuthentication no\n"
            ),
        );

        write("known_hosts", format!("lab {}", fs::read_to_string(lab.path("host_key.pub")).unwrap()));
        let aliases = (1..=3).map(|id| format!("Host zk{id}\nHostName {}\n", lab.address(id))).collect::<String>();
        write(
            "ssh_config",
            format!(
                "{aliases}Host stranger\nHostName {}\nHostKeyAlias stranger\nHost *\nUser bench\nHostKeyAlias lab\n\
                 IdentityFile {root}/user_key\nIdentitiesOnly yes\nIdentityAgent none\nBatchMode yes\nRequestTTY force\n\
                 UserKnownHostsFile {root}/known_hosts\nGlobalKnownHostsFile /dev/null\n",
                lab.address(1)
            ),
        );

        for id in 1..=3 {
            let mut boot = lab.network.inside(id, Path::new("unshare"));
            boot.args(["--pid", "--kill-child", "--mount-proc", "sh", "-c", BOOT, "sh"])
                .arg(external("sshd").get_program());
            let host_disk = match disk {
                Some(disk) if id == 2 => disk.to_owned(),
                _ => lab.awkward(),
            };
            boot.arg(lab.dir.path()).arg(host_disk);
            lab.daemons.push(Process::spawn(boot.stdin(Stdio::null())));
        }

        for id in 1..=3 {
            lab.wait_until("sshd listens", || lab.listens(id, 22));
        }
        lab
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn awkward(&self) -> PathBuf {
        self.path("disks").join(AWKWARD)
    }

    pub fn address(&self, id: usize) -> String {
        format!("10.78.0.{id}")
    }

    pub fn listens(&self, id: usize, port: u16) -> bool {
        TcpStream::connect((self.address(id), port)).is_ok()
    }

    /// Makes a host drop every packet without an answer.
    pub fn cut_off(&self, id: usize) {
        succeed(self.network.inside(id, Path::new("iptables")).args(["--wait", "-A", "INPUT", "-j", "DROP"]));
    }

    /// A comparison on these hosts, so far without directories.
    pub fn bench(&self, hosts: &str) -> Command {
        let mut command =
            bench("disks -o preAllocSize=1024 -o log.measure=false --html report.html --json report.json");
        command.current_dir(self.dir.path()).args(["--ensemble", hosts, "--ssh", "ssh -F ssh_config"]);
        command.env("PATH", search_path()).stdin(Stdio::null()).process_group(0);
        command
    }

    pub fn report(&self) -> Value {
        serde_json::from_slice(&fs::read(self.path("report.json")).unwrap()).unwrap()
    }

    /// The files and processes of a run on all hosts.
    pub fn leftovers(&self) -> Vec<String> {
        let dirs = [self.path("tmp"), self.path("home"), self.path("disks/plain"), self.awkward()];
        let files = dirs.iter().flat_map(|dir| fs::read_dir(dir).unwrap()).flatten();
        let files = files.filter(|file| file.file_name() != ".bashrc").map(|file| file.path().display().to_string());
        let processes =
            fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| fs::read(entry.path().join("cmdline")).ok());
        let root = self.dir.path().to_str().unwrap();
        let processes = processes.map(|line| String::from_utf8_lossy(&line).into_owned());
        files.chain(processes.filter(|line| line.contains(root) && line.contains("/corral-bench-"))).collect()
    }

    pub fn wait_until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let has_held = poll(Duration::from_secs(90), || holds().then_some(())).is_some();
        let log = || fs::read_to_string(self.path("sshd.log")).unwrap_or_default();
        assert!(has_held, "timeout until {what}: {:?}\n{}", self.leftovers(), log());
    }
}
