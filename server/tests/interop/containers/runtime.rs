//! A small container runtime: the image's file tree as a read-only root, in new mount, PID, UTS and network namespaces.
//!
//! The tree has the links of `packaging/image-tree`, the programs of this build, and this machine's libraries and shell tools.
//!
//! **Invariant**: no process outlives its test, even if the test panics.

use corral_testkit::network::Network;
use corral_testkit::zookeeper::Release;
use corral_testkit::{WAIT_MAX, built, eventually, external, signal, succeed, temp_dir};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

const PROGRAMS: [&str; 3] = ["corral-server", "corral-cli", "corral-tool"];
const TOOLS: &str = "bash cat env getent grep install ln mkdir sed setpriv sleep sort";
const PATH: &str = "PATH=/usr/local/bin:/usr/bin";
/// Takes the root, the host name, pairs of a source and a mount point, `--`, and the command.
const ENTER: &str = r#"set -e
root=$1; echo "$2" >/proc/sys/kernel/hostname; shift 2
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
mount -t tmpfs shm "$root/dev/shm"
for path in /dev/null /dev/urandom /usr/lib /usr/lib64; do [ ! -e $path ] || mount --bind $path "$root$path"; done
while [ "$1" != -- ]; do mkdir -p "$root$2"; mount --bind "$1" "$root$2"; shift 2; done; shift
mount -o remount,bind,ro "$root"
exec chroot "$root" "$@""#;

pub(super) fn packaging(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(name)
}

/// The Dockerfile's `ENTRYPOINT`, followed by these arguments.
pub(super) fn entry_point(arguments: &str) -> Vec<String> {
    let dockerfile = fs::read_to_string(packaging("Dockerfile")).unwrap();
    assert!(!dockerfile.contains("\nCMD"), "the tests assume that there are no default arguments");
    let line = dockerfile.lines().find_map(|line| line.strip_prefix("ENTRYPOINT ")).unwrap();
    [serde_json::from_str(line).unwrap(), words(arguments)].concat()
}

pub(super) fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// What a container runs.
#[derive(Clone, Default)]
pub(super) struct Spec {
    /// The number of its network namespace, from 1.
    pub(super) host: usize,
    pub(super) hostname: String,
    pub(super) uid: u32,
    /// `NAME=value`.
    pub(super) variables: Vec<String>,
    /// Directories, and where they are mounted.
    pub(super) mounts: Vec<(PathBuf, String)>,
    pub(super) command: Vec<String>,
}

impl Spec {
    /// The command that runs `command` as the container's user, with its variables.
    fn as_user(&self, command: &[String]) -> Vec<String> {
        let user = format!("/usr/bin/setpriv --reuid {} --regid 0 --clear-groups --pdeathsig KILL", self.uid);
        let environment = format!("/usr/bin/env -i {PATH} HOSTNAME={}", self.hostname);
        [&words(&user), &words(&environment), &self.variables, command].concat()
    }
}

pub(super) struct Runtime {
    dir: tempfile::TempDir,
    net: [u8; 3],
    network: Network,
    logs: AtomicUsize,
}

impl Runtime {
    /// Builds the image, and connects this many hosts.
    pub(super) fn new(hosts: usize) -> Runtime {
        let (dir, net) = (temp_dir(), [10, 249, 0]);
        let root = dir.path().join("root");
        for path in "usr/bin usr/lib usr/lib64 etc proc tmp dev/shm".split(' ') {
            fs::create_dir_all(root.join(path)).unwrap();
        }
        ["bin", "lib", "lib64"].iter().for_each(|name| symlink(format!("usr/{name}"), root.join(name)).unwrap());
        ["dev/null", "dev/urandom"].iter().for_each(|name| fs::write(root.join(name), "").unwrap());
        symlink("/proc/self/fd", root.join("dev/fd")).unwrap();
        fs::write(root.join("etc/nsswitch.conf"), "hosts: files\n").unwrap();
        let bin = root.join("usr/bin");
        PROGRAMS.iter().for_each(|name| fs::hard_link(built(name), bin.join(name)).unwrap());
        TOOLS.split(' ').for_each(|name| _ = fs::copy(Path::new("/usr/bin").join(name), bin.join(name)).unwrap());
        // The Dockerfile runs the script inside the image, with this argument.
        let mut build = external("unshare");
        build
            .args(["--mount", "--uts", "sh", "-c", &ENTER.replace("remount,bind,ro", "remount,bind,rw"), "sh"])
            .arg(&root);
        succeed(build.args(["build", "--", "bash", "-s", "/"]).stdin(File::open(packaging("image-tree")).unwrap()));
        let runtime = Runtime { dir, net, network: Network::new(net, hosts), logs: AtomicUsize::new(0) };
        runtime.set_names(&[]);
        runtime
    }

    pub(super) fn address(&self, host: usize, port: u16) -> SocketAddr {
        let [a, b, c] = self.net;
        ([a, b, c, host as u8], port).into()
    }

    /// Replaces the host names that resolve.
    pub(super) fn set_names(&self, names: &[(usize, String)]) {
        let lines = names.iter().map(|(host, name)| format!("{} {name}\n", self.address(*host, 0).ip()));
        let new = self.dir.path().join("hosts");
        fs::write(&new, format!("127.0.0.1 localhost\n{}", lines.collect::<String>())).unwrap();
        fs::rename(new, self.dir.path().join("root/etc/hosts")).unwrap();
    }

    /// The directory of a volume that any uid can write. It is created if it does not exist.
    pub(super) fn volume(&self, name: &str) -> PathBuf {
        let path = self.dir.path().join("volumes").join(name);
        fs::create_dir_all(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        path
    }

    fn spawn(&self, command: &mut Command) -> Process {
        let log = self.dir.path().join(format!("{}.log", self.logs.fetch_add(1, Ordering::Relaxed)));
        let file = File::create(&log).unwrap();
        let child =
            corral_testkit::Process::spawn(command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file));
        Process { child, log }
    }

    pub(super) fn start(&self, spec: &Spec) -> Container {
        let mut command = self.network.inside(spec.host, Path::new("unshare"));
        command.args(["--mount", "--uts", "--pid", "--fork", "--kill-child", "sh", "-c", ENTER, "sh"]);
        command.arg(self.dir.path().join("root")).arg(&spec.hostname);
        spec.mounts.iter().for_each(|(source, at)| _ = command.arg(source).arg(at));
        command.arg("--").args(spec.as_user(&spec.command));
        Container { process: self.spawn(&mut command), spec: spec.clone() }
    }

    /// Runs a container to its end. Returns its exit code and its output.
    pub(super) fn run(&self, spec: &Spec) -> (i32, String) {
        self.start(spec).process.wait()
    }

    /// Starts Apache's server with these lines in its configuration file.
    pub(super) fn start_zookeeper(&self, host: usize, release: Release, lines: &str) -> Process {
        let file = self.dir.path().join(format!("zoo-{host}.cfg"));
        fs::write(&file, format!("tickTime=2000\npreAllocSize=1024\nadmin.enableServer=false\n{lines}\n")).unwrap();
        let hosts = format!("jdk.net.hosts.file={}", self.dir.path().join("root/etc/hosts").display());
        self.spawn(&mut self.network.wrap(host, &release.server(&file, &[hosts])))
    }
}

/// Gives a volume to a user, as if a container of that user had written it.
pub(super) fn give(volume: &Path, uid: u32) {
    assert!(external("chown").args(["-R", &uid.to_string()]).arg(volume).status().unwrap().success());
}

/// A process with its output. Dropping it kills it.
pub(super) struct Process {
    child: corral_testkit::Process,
    log: PathBuf,
}

impl Process {
    pub(super) fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    fn wait(mut self) -> (i32, String) {
        let ended = || self.child.try_wait().unwrap();
        let status = corral_testkit::eventually_within(3 * WAIT_MAX, "the container has ended", ended);
        (status.code().unwrap_or(-1), self.output())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}:\n{}", self.log.display(), self.output());
        }
    }
}

pub(super) struct Container {
    pub(super) process: Process,
    spec: Spec,
}

impl Container {
    /// The container's process 1, as this machine numbers it, once it runs the server.
    fn pid(&self) -> u32 {
        eventually("process 1 is corral-server", || {
            let parent = self.process.child.id();
            let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
            let pid = children.trim().parse().ok()?;
            fs::read_link(format!("/proc/{pid}/exe")).ok()?.ends_with("corral-server").then_some(pid)
        })
    }

    /// Runs a further process in the container. Returns its output, as an error if it has failed.
    pub(super) fn exec(&self, command: &[String]) -> Result<String, String> {
        let mut nsenter = external("nsenter");
        nsenter.args(["--mount", "--uts", "--pid", "--net", "--root", "--wd", "--target", &self.pid().to_string()]);
        let output = nsenter.args(self.spec.as_user(command)).stdin(Stdio::null()).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub(super) fn await_success(&self, command: &[String]) -> String {
        eventually(&format!("{command:?} succeeds"), || self.exec(command).ok())
    }

    /// Sends SIGTERM to process 1, which must exit with 0. Returns its output.
    pub(super) fn stop(self) -> String {
        signal(self.pid(), libc::SIGTERM);
        let (code, output) = self.process.wait();
        assert_eq!(code, 0, "{output}");
        output
    }
}
