//! `corral-bench disks --ensemble` with three hosts, each a real sshd in namespaces of its own.
//!
//! Keys, accounts and configuration exist only in a temporary directory. Each host has its own process namespace, so nothing
//! outlives a test.

#![expect(clippy::disallowed_methods, reason = "it searches the path for sshd")]

use crate::network::Network;
use crate::slow_disk::{self, SlowDisk};
use crate::trials::{Test, is_full, test};
use crate::{poll, temp_dir};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The name of a directory that no shell and no configuration file may interpret.
const AWKWARD: &str = "-it's \"$(touch injected)\" `id`; \\é\n*";
const HOSTS: &str = "zk1,bench@zk2,zk3";

/// Runs sshd with private mounts: its own accounts, and the directories that different builds of sshd need. The arguments are sshd,
/// the lab's directory, and the directory that becomes the awkward one.
const BOOT: &str = r#"set -e
mount -n --bind "$2/passwd" /etc/passwd
mount -n --bind "$3" "$2"/disks/-*
mount -n -t tmpfs -o noexec tmpfs "$2/noexec"
mount -n -t tmpfs tmpfs /run && mkdir -m 755 /run/sshd /run/var
mount -n --rbind /var /run/var && mount -n -t tmpfs tmpfs /var && ln -s /run/var/* /var/ && rm -f /var/empty && mkdir -m 755 /var/empty
exec "$1" -D -f "$2/sshd_config" -E "$2/sshd.log"
"#;

/// The tests of this module. `refused` says why this machine cannot have networks and mounts of its own.
pub(crate) fn tests(refused: Option<&String>) -> Vec<Test> {
    let lacking = ["sshd", "ssh", "ssh-keygen"].into_iter().find(|program| find(program).is_none());
    let missing = || refused.cloned().or_else(|| lacking.map(|program| format!("needs {program}")));
    let mut tests = vec![
        test("the_report_names_the_slow_disk", slow_disk::missing(missing().as_ref()), slow_disk_is_named),
        test("the_hosts_clean_up_however_the_run_ends", missing(), hosts_clean_up),
        test("what_cannot_work_is_refused_in_one_line", missing(), refusals),
    ];
    if is_full() {
        let jars = std::env::var("CORRAL_TEST_ZOOKEEPER_JARS").ok();
        let missing = missing().or_else(|| jars.is_none().then(|| "needs CORRAL_TEST_ZOOKEEPER_JARS".to_owned()));
        tests.push(test("zookeeper_runs_on_the_same_hosts", missing, || zookeeper(&jars.unwrap())));
    }
    tests
}

fn find(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|dir| dir.join(program)).find(|file| file.is_file())
}

/// Three hosts, `zk1` to `zk3`.
struct Lab {
    subnet: u8,
    network: Network,
    daemons: Vec<Child>,
    dir: TempDir,
}

impl Lab {
    /// `subnet` differs between tests. On `zk2`, the awkward directory is on `disk`.
    fn new(subnet: u8, disk: Option<&Path>) -> Lab {
        let mut lab = Lab { subnet, network: Network::new([10, 78, subnet], 3), daemons: Vec::new(), dir: temp_dir() };
        for dir in ["disks/plain", &format!("disks/{AWKWARD}"), "home", "locked", "noexec", "tmp"] {
            fs::create_dir_all(lab.path(dir)).unwrap();
        }
        for key in ["host_key", "user_key"] {
            run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(lab.path(key)));
        }
        let (root, write) = (lab.dir.path().display(), |name, text: String| fs::write(lab.path(name), text).unwrap());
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
            boot.args(["--pid", "--kill-child", "--mount-proc", "sh", "-c", BOOT, "sh"]).arg(find("sshd").unwrap());
            boot.arg(lab.dir.path()).arg(disk.filter(|_| id == 2).map_or(lab.awkward(), Path::to_owned));
            lab.daemons.push(boot.stdin(Stdio::null()).spawn().unwrap());
        }
        (1..=3).for_each(|id| lab.wait_until("sshd listens", || lab.listens(id, 22)));
        lab
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn awkward(&self) -> PathBuf {
        self.path("disks").join(AWKWARD)
    }

    fn address(&self, id: usize) -> String {
        format!("10.78.{}.{id}", self.subnet)
    }

    fn listens(&self, id: usize, port: u16) -> bool {
        TcpStream::connect((self.address(id), port)).is_ok()
    }

    /// Makes a host drop every packet without an answer.
    fn cut_off(&self, id: usize) {
        run(self.network.inside(id, Path::new("iptables")).args(["--wait", "-A", "INPUT", "-j", "DROP"]));
    }

    /// A comparison on these hosts, so far without directories.
    fn bench(&self, hosts: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
        command.current_dir(self.dir.path()).args(["disks", "--ensemble", hosts, "--ssh", "ssh -F ssh_config"]);
        command.args([
            "-o",
            "preAllocSize=1024",
            "-o",
            "log.measure=false",
            "--html",
            "report.html",
            "--json",
            "report.json",
        ]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        command
    }

    fn report(&self) -> Value {
        serde_json::from_slice(&fs::read(self.path("report.json")).unwrap()).unwrap()
    }

    /// The files and processes of a run on all hosts.
    fn leftovers(&self) -> Vec<String> {
        let dirs = [self.path("tmp"), self.path("home"), self.path("disks/plain"), self.awkward()];
        let files = dirs.iter().flat_map(|dir| fs::read_dir(dir).unwrap()).flatten();
        let files = files.filter(|file| file.file_name() != ".bashrc").map(|file| file.path().display().to_string());
        let processes =
            fs::read_dir("/proc").unwrap().flatten().filter_map(|it| fs::read(it.path().join("cmdline")).ok());
        let root = self.dir.path().to_str().unwrap();
        let processes = processes.map(|line| String::from_utf8_lossy(&line).into_owned());
        files.chain(processes.filter(|line| line.contains(root) && line.contains("/corral-bench-"))).collect()
    }

    fn wait_until(&self, what: &str, holds: impl FnMut() -> bool) {
        let has_held = poll(Duration::from_secs(90), Duration::from_millis(50), holds);
        let log = || fs::read_to_string(self.path("sshd.log")).unwrap_or_default();
        assert!(has_held, "timeout until {what}: {:?}\n{}", self.leftovers(), log());
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            let _ = daemon.kill().and_then(|()| daemon.wait());
        }
    }
}

fn run(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    output
}

/// The lines on standard error, without the warning about the debug build.
fn messages(output: &Output) -> Vec<String> {
    let text = String::from_utf8_lossy(&output.stderr);
    text.lines().filter(|line| !line.contains("debug build")).map(str::to_owned).collect()
}

fn slow_disk_is_named() {
    let disk = SlowDisk::new(20, &[]);
    let lab = Lab::new(1, Some(disk.path()));
    let mut bench = lab.bench(HOSTS);
    bench.arg("--log-dir").arg(lab.path("disks/plain")).arg("--log-dir").arg(lab.awkward());
    let output = run(bench.args(["--load", "1x1", "--rounds", "2", "--duration", "300ms"]));
    let (text, report) = (String::from_utf8_lossy(&output.stdout), lab.report());
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("bench@zk2 has a slow disk in") && words.contains("(/dev/loop"), "{text}");
    let is_shared = |host: &str| report["warnings"].to_string().contains(&format!("{host}: the directories"));
    assert_eq!(["zk1", "zk2", "zk3"].map(is_shared), [true, false, true], "{text}");
    assert!(fs::read_to_string(lab.path("report.html")).unwrap().contains("zk2 has a slow disk in"));
    assert_eq!(report["tables"][0]["rows"].as_array().unwrap().len(), 2, "{text}");
    assert_eq!(report["cells"][1]["log_dirs"][0], lab.awkward().to_str().unwrap());
    for (at, host) in report["hosts"].as_array().unwrap().iter().enumerate() {
        assert_eq!(host["address"], lab.address(at + 1));
        assert!(host["environment"]["cores"].as_u64() > Some(0), "{host}");
        for cell in 0..2 {
            // Both the floor and the server's own measurement single out the disk.
            let times = [&host["places"][cell]["floor"]["p50_us"], &host["members"][cell]["device_p50_us"]];
            let is_slow = (at, cell) == (1, 1);
            assert_eq!(times.map(|us| us.as_f64().unwrap() >= 20_000.0), [is_slow; 2], "host {at}: {times:?}");
            assert_eq!(host["members"][cell]["leader_share"], if at == 0 { 1.0 } else { 0.0 });
        }
    }
    assert_eq!(lab.leftovers(), [""; 0]);
    assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 1, "only lost+found");
}

fn hosts_clean_up() {
    let lab = Lab::new(2, None);
    let start = |timeout: &str| {
        let mut bench = lab.bench(HOSTS);
        bench.arg(lab.awkward()).args(["--load", "20/s", "--duration", "10m", "--ssh-timeout", timeout]);
        let mut driver = bench.spawn().unwrap();
        let has_servers = || lab.leftovers().iter().filter(|it| it.contains("serve\0--dir")).count() == 3;
        lab.wait_until("the servers run", || {
            driver.try_wait().unwrap().is_some() || has_servers() && lab.listens(3, 22181)
        });
        assert!(driver.try_wait().unwrap().is_none(), "{:?}", driver.wait_with_output());
        driver
    };

    // The terminal sends Ctrl-C to the whole process group. The driver exits only after the cleanup.
    let driver = start("10m");
    assert!(lab.network.enter(3, || TcpStream::connect("127.0.0.1:22181").is_err()), "it listens on all addresses");
    kill_process_group(Pid::from_child(&driver), Signal::INT).unwrap();
    let output = driver.wait_with_output().unwrap();
    assert!(messages(&output).last().unwrap().contains("interrupted before"), "{output:?}");
    assert_eq!(lab.leftovers(), [""; 0]);

    let mut driver = start("10m");
    driver.kill().and_then(|()| driver.wait()).unwrap();
    lab.wait_until("the hosts have cleaned up after a kill", || lab.leftovers().is_empty());

    let driver = start("6s");
    lab.cut_off(2);
    let output = driver.wait_with_output().unwrap();
    let is_reported = messages(&output).iter().any(|line| line.contains("lost the connection to bench@zk2"));
    assert!(is_reported && output.status.code() == Some(1), "{output:?}");
    lab.wait_until("the silent host has cleaned up", || lab.leftovers().is_empty());
}

fn refusals() {
    let lab = Lab::new(3, None);
    let refused = |hosts: &str, more: &[&str], expected: &[&str]| {
        let output = lab.bench(hosts).arg(lab.path("disks/plain")).args(more).output().unwrap();
        let lines = messages(&output);
        assert!(lines.len() == 1 && expected.iter().all(|part| lines[0].contains(part)), "{lines:?}");
        assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{output:?}");
        lab.wait_until("the hosts have cleaned up", || lab.leftovers().is_empty());
    };
    refused("stranger,zk2,zk3", &[], &["cannot log in to stranger: Host key verification failed"]);
    refused("locked@zk1,zk2,zk3", &[], &["cannot run a copy of this program on locked@zk1: neither"]);
    refused(HOSTS, &["/no/such\ndirectory"], &["zk1: cannot use /no/such\\ndirectory: No such file"]);
    // A server that already runs on a host keeps its port, and gets no connection.
    let taken = lab.network.enter(3, || TcpListener::bind((lab.address(3), 22182)).unwrap());
    refused(HOSTS, &[], &["zk3: cannot listen on", ":22182", "--port"]);
    assert!(taken.set_nonblocking(true).is_ok() && taken.accept().is_err());
    lab.network.drop_packets(&[1], &[3]);
    refused(HOSTS, &["--port", "23000"], &["zk1: cannot reach zk3 at", ":23001"]);
    lab.cut_off(1);
    refused(HOSTS, &["--ssh-timeout", "1s"], &["cannot log in to zk1", "timed out"]);
}

fn zookeeper(jars: &str) {
    let lab = Lab::new(4, None);
    let mut bench = lab.bench(HOSTS);
    bench.arg(lab.awkward()).args(["--peer", &format!("apache={jars}"), "--load", "1x1", "--rounds", "2"]);
    let output = run(bench.args(["--duration", "300ms"]));
    let (text, report) = (String::from_utf8_lossy(&output.stdout), lab.report());
    assert!(text.contains("as fast as ZooKeeper"), "{text}");
    let leaders = [0, 1, 2].map(|host| report["hosts"][host]["members"][1]["leader_share"].as_f64());
    assert_eq!(leaders, [1.0, 0.0, 0.0].map(Some));
    assert_eq!(lab.leftovers(), [""; 0]);
}
