//! A small container runtime: the image's file tree as a read-only root, in new mount, PID, UTS and network namespaces.
//!
//! The files, the variables, the anonymous volumes and the entry point are those of the image that `.ci/image` has
//! built.
//!
//! **Invariant**: no process outlives its test, even if the test panics.

use corral_testkit::network::Network;
use corral_testkit::zookeeper::Release;
use corral_testkit::{WAIT_MAX, built, eventually, external, signal, temp_dir};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Takes the image's files, a directory for the container, the host name, pairs of a source and a mount point, `--`,
/// and the command.
const ENTER: &str = r#"set -e
root=$2/root; echo "$3" >/proc/sys/kernel/hostname
mount -t tmpfs layer "$2"; mkdir "$root" "$2/upper" "$2/work"
mount -t overlay image -o "lowerdir=$1,upperdir=$2/upper,workdir=$2/work" "$root"; shift 3
mount -t proc proc "$root/proc"
mount --bind /dev "$root/dev"
mount -t tmpfs shm "$root/dev/shm"
ln -sf /run/names/hosts "$root/etc/hosts"; echo "hosts: files" >"$root/etc/nsswitch.conf"
while [ "$1" != -- ]; do mkdir -p "$root$2"; mount --bind "$1" "$root$2"; shift 2; done; shift
mount -o remount,bind,ro "$root"
exec chroot "$root" "$@""#;

/// A part of the image, which must have the server of this build.
pub(super) fn image(part: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/image");
    let modified = |path: PathBuf| fs::metadata(path).and_then(|file| file.modified()).ok();
    let is_current = modified(dir.join("config.json")) > modified(built("corral-server"));
    assert!(is_current, "the image is missing or older than the server; run .ci/install image && .ci/image");
    dir.join(part)
}

/// A list in the image's configuration, or the keys of a map.
fn configured(field: &str) -> Vec<String> {
    let config: serde_json::Value = serde_json::from_slice(&fs::read(image("config.json")).unwrap()).unwrap();
    match &config[field] {
        serde_json::Value::Object(map) => map.keys().cloned().collect(),
        list => serde_json::from_value(list.clone()).unwrap_or_default(),
    }
}

/// The image's entry point, followed by these arguments.
pub(super) fn entry_point(arguments: &str) -> Vec<String> {
    [configured("Entrypoint"), if arguments.is_empty() { configured("Cmd") } else { words(arguments) }].concat()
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
        let environment = format!("/usr/bin/env -i HOSTNAME={}", self.hostname);
        [&words(&user), &words(&environment), &configured("Env"), &self.variables, command].concat()
    }
}

pub(super) struct Runtime {
    dir: tempfile::TempDir,
    net: [u8; 3],
    network: Network,
    numbers: AtomicUsize,
}

impl Runtime {
    /// Connects this many hosts.
    pub(super) fn new(hosts: usize) -> Runtime {
        let dir = temp_dir();
        let net = [10, 249, 0];
        for name in ["names", "layer"].iter() {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        let runtime = Runtime { dir, net, network: Network::new(net, hosts), numbers: AtomicUsize::new(0) };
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
        fs::rename(new, self.dir.path().join("names/hosts")).unwrap();
    }

    /// The directory of a volume that any uid can write. It is created if it does not exist.
    pub(super) fn volume(&self, name: &str) -> PathBuf {
        let path = self.dir.path().join("volumes").join(name);
        fs::create_dir_all(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        path
    }

    pub(super) fn delete_volumes(&self) {
        fs::remove_dir_all(self.dir.path().join("volumes")).unwrap();
    }

    /// A new volume with a name like those that containerd generates.
    pub(super) fn anonymous_volume(&self) -> PathBuf {
        self.volume(&format!("{:064x}", self.numbers.fetch_add(1, Ordering::Relaxed)))
    }

    fn spawn(&self, command: &mut Command) -> Process {
        let log = self.dir.path().join(format!("{}.log", self.numbers.fetch_add(1, Ordering::Relaxed)));
        let file = File::create(&log).unwrap();
        let child =
            corral_testkit::Process::spawn(command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file));
        Process { child, log }
    }

    pub(super) fn start(&self, spec: &Spec) -> Container {
        let mut command = self.network.inside(spec.host, Path::new("unshare"));
        command.args(["--mount", "--uts", "--pid", "--fork", "--kill-child", "sh", "-c", ENTER, "sh"]);
        command.arg(image("root")).arg(self.dir.path().join("layer")).arg(&spec.hostname);
        let mut mounts = Vec::from_iter(configured("Volumes").into_iter().map(|at| (self.anonymous_volume(), at)));
        mounts.retain(|(_, at)| spec.mounts.iter().all(|(_, own)| own != at));
        mounts.extend(spec.mounts.iter().cloned().chain([(self.dir.path().join("names"), "/run/names".into())]));
        mounts.sort_by_key(|(_, at)| at.len());
        for (source, at) in mounts.iter() {
            command.arg(source).arg(at);
        }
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
        let hosts = format!("jdk.net.hosts.file={}", self.dir.path().join("names/hosts").display());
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
