//! The files and processes of the members on this machine.
//!
//! **Invariant**: only processes that this tool started are ever signalled.
//!
//! **Not here**: what is done to several members ([`super`]).

use super::admin::Admin;
use super::roll::Target;
use super::view::{Counts, QUERY_TIMEOUT, View, try_session};
use crate::failure::Failure;
use crate::http::Route;
use clap::Args;
use corral_engine::proc::Stat;
use corral_machine::options::{DigestOptions, Hash};
use corral_net::srvr::Srvr;
use corral_proto::ServerId;
use corral_zab::configuration::{Configuration, parse_version};
use corral_zab::server_spec::ServerSpec;
use rand::TryRng;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub(super) struct Location {
    /// The directory of the ensemble
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR)]
    pub(super) dir: PathBuf,
}

pub(super) const DEFAULT_DIR: &str = "corral-ensemble";

/// Bytes at the end of a server's log in which its last line is.
const TAIL_BYTES: u64 = 4096;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for members to serve, or to stop.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// The file in the directory of an ensemble with `user:password` of its superuser. Only its owner can read it.
const SUPER_USER: &str = "super-user";

/// The file in the directory of a member with its process id and nothing else, for scripts.
const PID: &str = "pid";

/// The file that tells the process of a member from a later one with the same id.
const PROCESS: &str = "pid.identity";

/// One member, as its files describe it.
#[derive(Debug)]
pub(super) struct LocalMember {
    pub(super) id: u8,
    dir: PathBuf,
    pub(super) client: SocketAddr,
    pub(super) is_observer: bool,
    admin: Option<SocketAddr>,
}

impl LocalMember {
    fn config(&self) -> PathBuf {
        self.dir.join("zoo.cfg")
    }

    fn log(&self) -> PathBuf {
        self.dir.join("server.log")
    }

    /// Returns true if its configuration file has this line, and no later one for the same key.
    pub(super) fn has_line(&self, line: &str) -> bool {
        let key = |line: &str| line.split('=').next().map(str::to_owned);
        let text = std::fs::read_to_string(self.config()).unwrap_or_default();
        text.lines().rfind(|own| key(own) == key(line)) == Some(line)
    }

    /// Says that its process has stopped, and what that wrote last.
    pub(super) fn why_stopped(&self) -> String {
        let log = self.log();
        let mut end = Vec::new();
        // An error here is no reason to say less.
        let _ = File::open(&log).and_then(|mut file| {
            let size = file.metadata()?.len();
            file.seek(SeekFrom::Start(size.saturating_sub(TAIL_BYTES)))?;
            file.take(TAIL_BYTES).read_to_end(&mut end)
        });

        let text = String::from_utf8_lossy(&end);
        let last = text.lines().rfind(|line| !line.trim().is_empty()).map_or(String::new(), |line| format!(": {line}"));
        format!("has stopped; see {}{last}", log.display())
    }

    /// Its process id, if it is running.
    pub(super) fn pid(&self) -> Option<Pid> {
        let pid: i32 = std::fs::read_to_string(self.dir.join(PID)).ok()?.trim().parse().ok()?;
        let process = Pid::from_raw(pid)?;

        // Another process may have this id now.
        let recorded = std::fs::read_to_string(self.dir.join(PROCESS)).ok()?;
        let is_ours = self.process_record(pid) == Some(recorded);
        is_ours.then_some(process)
    }

    /// The contents of [`PROCESS`] for a running process. The path keeps a copy of the directory from claiming it.
    fn process_record(&self, pid: i32) -> Option<String> {
        Some(format!("{}\n{}\n", process_identity(pid)?, self.dir.display()))
    }

    fn record_process(&self, pid: u32) -> std::io::Result<()> {
        std::fs::write(self.dir.join(PROCESS), self.process_record(pid.cast_signed()).unwrap_or_default())?;
        std::fs::write(self.dir.join(PID), format!("{pid}\n"))
    }

    /// Its client address, if it is running. Otherwise another program may have its port.
    pub(super) fn address(&self) -> Result<String, String> {
        if self.pid().is_none() {
            return Err("is down".to_owned());
        }
        Ok(self.client.to_string())
    }

    /// Its role (`leader`, `follower` or `observer`) and newest zxid, if it serves.
    pub(super) fn mode(&self) -> Option<(String, String)> {
        self.pid()?;
        let srvr = Srvr::query(self.client, QUERY_TIMEOUT).ok()?;
        Some((srvr.mode()?.to_owned(), srvr.field("Zxid")?.to_owned()))
    }

    pub(super) fn launch(&self, server: &Path) -> Result<(), Failure> {
        let failed = |error: std::io::Error| {
            Failure::Failed(format!("member {}: cannot start {}: {error}", self.id, server.display()))
        };
        let log = std::fs::File::options().append(true).create(true).open(self.log()).map_err(failed)?;
        let mut command = Command::new(server);
        command.arg("--config").arg(self.config()).stdin(Stdio::null());
        command.stdout(log.try_clone().map_err(failed)?).stderr(log);

        // In its own process group the server keeps running when this tool and the terminal are gone.
        let child = command.process_group(0).spawn().map_err(failed)?;
        self.record_process(child.id()).map_err(failed)
    }

    /// Sends it a signal, if it is running.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        let Some(pid) = self.pid() else { return Ok(()) };
        kill_process(pid, signal)
            .map_err(|error| Failure::Failed(format!("member {}: cannot signal process {pid:?}: {error}", self.id)))
    }

    pub(super) fn await_exit(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + TIMEOUT;
        while self.pid().is_some() {
            if Instant::now() > deadline {
                return Err(Failure::Failed(format!(
                    "member {} is still running after 30 s; kill it with `corral-tool ensemble kill`",
                    self.id
                )));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Stops it, and renames its directory, so that it is no member any more. Returns the new path.
    pub(super) fn retire(&self) -> Result<PathBuf, Failure> {
        self.signal(Signal::TERM)?;
        self.await_exit()?;

        let mut names = (1..u32::MAX).map(|number| self.dir.with_extension(format!("removed-{number}")));
        let to = names.find(|path| !path.exists()).expect("no directory has that many entries");
        std::fs::rename(&self.dir, &to)
            .map_err(|error| Failure::Failed(format!("{}: cannot be renamed: {error}", self.dir.display())))?;
        Ok(to)
    }

    /// Reads the member `id` in the directory of an ensemble. `None` if there is none.
    fn read(ensemble: &Path, id: u8) -> Option<Result<LocalMember, Failure>> {
        let dir = ensemble.join(id.to_string());
        let text = std::fs::read_to_string(dir.join("zoo.cfg")).ok()?;
        let port = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.parse::<u16>().ok());
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));

        // A server may move its client port from zoo.cfg into its line.
        let line = newest_line(&dir, id);
        let client = line.as_ref().and_then(|line| Some(line.client.as_ref()?.port)).or_else(|| port("clientPort="));
        let Some(client) = client.map(at) else {
            let why = format!("{}/zoo.cfg: clientPort is missing or not a port number", dir.display());
            return Some(Err(Failure::Failed(why)));
        };

        let is_observer = line.is_some_and(|line| line.is_observer);
        Some(Ok(LocalMember { id, dir, client, is_observer, admin: port("admin.serverPort=").map(at) }))
    }
}

/// The line of member `id` in the newest of its dynamic files that has one.
fn newest_line(dir: &Path, id: u8) -> Option<ServerSpec> {
    let lines = std::fs::read_dir(dir).ok()?.flatten().filter_map(|file| {
        let version = parse_version(file.file_name().to_str()?.strip_prefix("zoo.cfg.dynamic.")?)?;
        let members = Configuration::parse(&std::fs::read_to_string(file.path()).ok()?).ok()?;
        Some((version, members.servers().get(&ServerId(id.into()))?.clone()))
    });
    lines.max_by_key(|(version, _)| *version).map(|(_, line)| line)
}

pub(super) fn exists(dir: &Path) -> bool {
    (1..=u8::MAX).any(|id| LocalMember::read(dir, id).is_some())
}

/// The members in `dir`, in the order of their ids. There is at least one.
pub(super) fn members(dir: &Path) -> Result<Vec<LocalMember>, Failure> {
    let missing = || {
        Failure::Usage(format!(
            "{}: there is no ensemble here; create one with `corral-tool ensemble start`",
            dir.display()
        ))
    };
    let dir = dir.canonicalize().map_err(|_| missing())?;
    let members: Vec<_> = (1..=u8::MAX).filter_map(|id| LocalMember::read(&dir, id)).collect::<Result<_, _>>()?;
    if members.is_empty() { Err(missing()) } else { Ok(members) }
}

pub(super) fn chosen(all: Vec<LocalMember>, ids: &[u8]) -> Result<Vec<LocalMember>, Failure> {
    if let Some(unknown) = ids.iter().find(|id| !all.iter().any(|member| member.id == **id)) {
        let all: Vec<String> = all.iter().map(|member| member.id.to_string()).collect();
        return Err(Failure::Usage(format!("there is no member {unknown}; the ensemble has {}", all.join(", "))));
    }
    Ok(all.into_iter().filter(|member| ids.is_empty() || ids.contains(&member.id)).collect())
}

/// The client port that member 1 of this ensemble has, or had.
pub(super) fn first_port(members: &[LocalMember]) -> u16 {
    members[0].client.port().saturating_sub(u16::from(members[0].id) - 1).clamp(1, FIRST_PORT_MAX)
}

/// Above this first port, the admin ports of some members would not exist.
pub(super) const FIRST_PORT_MAX: u16 = 60_000;

/// The line of the voter `id` in an ensemble whose client ports begin at `first`.
pub(super) fn line(first: u16, id: u8) -> ServerSpec {
    let port = first + u16::from(id) - 1;
    let line = format!("127.0.0.1:{}:{};127.0.0.1:{port}", port + 1000, port + 2000);
    ServerSpec::parse(&line).expect("the line is valid")
}

/// Writes the files of a new ensemble. `options` are more lines for each member.
pub(super) fn create(dir: &Path, servers: u8, first: u16, options: &[String]) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    let dir = dir.canonicalize()?;

    let auth = create_super_user(&dir)?;
    let algorithm = options.iter().rev().find_map(|line| line.strip_prefix("DigestAuthenticationProvider.digestAlg="));
    let hash = Hash::ALL.into_iter().find(|hash| Some(hash.name()) == algorithm).unwrap_or_default();
    let digest = DigestOptions { hash, super_digest: None }.identity(&auth);

    let common = "tickTime=2000 initLimit=10 syncLimit=5 4lw.commands.whitelist=* reconfigEnabled=true \
        standaloneEnabled=false enforceQuota=true";
    let mut lines: Vec<String> = common.split(' ').map(str::to_owned).collect();
    lines.push(format!("DigestAuthenticationProvider.superDigest={digest}"));
    lines.extend((1..=servers).map(|id| format!("server.{id}={}", line(first, id))));
    lines.extend_from_slice(options);

    for id in 1..=servers {
        let member_dir = write_member(&dir, first, id, &lines)?;
        // Nobody has data, so the first members need not wait for the others.
        std::fs::write(member_dir.join("initialize"), "")?;
    }
    Ok(())
}

/// Generates the credentials of the superuser, and stores them in `dir`.
fn create_super_user(dir: &Path) -> std::io::Result<String> {
    let random = || rand::rngs::SysRng.try_next_u64().map_err(std::io::Error::other);
    let auth = format!("super:{:016x}{:016x}", random()?, random()?);

    let path = dir.join(SUPER_USER);
    // A file that is already there may have other permissions.
    let _ = std::fs::remove_file(&path);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
    writeln!(file, "{auth}")?;
    Ok(auth)
}

/// Writes the files of a server that joins the ensemble in `dir`, with these lines of members and the other settings of
/// a present member. What an earlier server with this id has left is moved away.
pub(super) fn create_joiner(dir: &Path, id: u8, servers: &[String]) -> Result<LocalMember, Failure> {
    let all = members(dir)?;
    let model = all.iter().find(|member| member.pid().is_some()).unwrap_or(&all[0]);
    let dir = model.dir.parent().expect("it is in the directory of the ensemble");
    let failed = |error| Failure::Failed(format!("{}: cannot create member {id}: {error}", dir.display()));

    let text = std::fs::read_to_string(model.config()).map_err(failed)?;
    let own = ["dataDir=", "clientPort=", "clientPortAddress=", "admin.serverPort=", "dynamicConfigFile=", "server."];
    let common = text.lines().filter(|line| !own.iter().any(|key| line.starts_with(key)));
    let lines: Vec<String> = common.map(str::to_owned).chain(servers.iter().cloned()).collect();

    if let Some(old) = all.iter().find(|member| member.id == id) {
        old.retire()?;
    }
    write_member(dir, first_port(&all), id, &lines).map_err(failed)?;
    LocalMember::read(dir, id).unwrap_or_else(|| Err(failed(std::io::ErrorKind::NotFound.into())))
}

/// Creates the directory of a member, and returns it. `lines` follow its own settings.
fn write_member(ensemble: &Path, first: u16, id: u8, lines: &[String]) -> std::io::Result<PathBuf> {
    let dir = ensemble.join(id.to_string());
    let port = first + u16::from(id) - 1;
    std::fs::create_dir_all(&dir)?;
    std::fs::write(dir.join("myid"), format!("{id}\n"))?;

    let text = format!(
        "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\nadmin.serverPort={}\n{}\n",
        dir.display(),
        port + 3000,
        lines.join("\n")
    );
    std::fs::write(dir.join("zoo.cfg"), text)?;
    Ok(dir)
}

/// The credentials of the superuser of the ensemble in `dir`. `None` if it has none, or they cannot be read.
pub(super) fn super_user(dir: &Path) -> Option<String> {
    Some(std::fs::read_to_string(dir.join(SUPER_USER)).ok()?.trim().to_owned())
}

/// The server program: the given one, or the one next to this tool.
pub(super) fn server_program(given: Option<&Path>) -> Result<PathBuf, Failure> {
    let beside = || std::env::current_exe().ok().map(|tool| tool.with_file_name("corral-server"));
    given.map(Path::to_owned).or_else(beside).filter(|server| server.exists()).ok_or_else(|| {
        Failure::Usage(
            "cannot find the server binary: build corral-server next to this tool, or give its path with --server"
                .to_owned(),
        )
    })
}

/// A member that is restarted with `server`.
pub(super) struct Local {
    name: String,
    member: LocalMember,
    identity: String,
    server: PathBuf,
    is_stopping: bool,
}

impl Local {
    pub(super) fn new(member: LocalMember, server: PathBuf, identity: String) -> Local {
        Local { name: member.id.to_string(), member, identity, server, is_stopping: false }
    }
}

impl Target for Local {
    fn name(&self) -> &str {
        &self.name
    }

    fn query(&self) -> Result<View, String> {
        self.member.address()?;
        View::query(self.member.client)
    }

    fn counts(&self) -> Counts {
        Counts::query(self.member.client)
    }

    fn accepts_sessions(&self) -> bool {
        try_session(self.member.client).is_ok()
    }

    fn admin(&self) -> Result<Admin, String> {
        let address = self.member.admin.ok_or("has no admin.serverPort in its zoo.cfg")?;
        Ok(Admin { route: Route::Direct(address), identity: self.identity.clone() })
    }

    fn check(&self) -> Result<(), String> {
        let check = Command::new(&self.server).arg("--config").arg(self.member.config()).arg("--check-config").output();
        let check = check.map_err(|error| format!("cannot be started by {}: {error}", self.server.display()))?;
        if !check.status.success() {
            let stdout = String::from_utf8_lossy(&check.stdout);
            let why = stdout.lines().find_map(|line| line.strip_prefix("error: "));
            let why = why.map_or_else(|| check.status.to_string(), str::to_owned);
            return Err(format!("would not start again: {} rejects its configuration: {why}", self.server.display()));
        }
        Ok(())
    }

    fn begin(&mut self) -> Result<(), String> {
        self.member.signal(Signal::TERM).map_err(|error| error.to_string())?;
        self.is_stopping = true;
        Ok(())
    }

    fn proceed(&mut self) -> Result<Option<String>, String> {
        match (self.member.pid(), self.is_stopping) {
            (Some(_), true) => Ok(Some("has not exited after SIGTERM".to_owned())),
            (None, true) => {
                self.is_stopping = false;
                self.member.launch(&self.server).map_err(|error| error.to_string())?;
                Ok(None)
            }
            (Some(_), false) => Ok(None),
            (None, false) => Err(self.member.why_stopped()),
        }
    }
}

/// Identifies a process by its id, the boot of the machine and its start time. Executing another program changes none
/// of them, and no other process has the same. `None` if it has ended.
fn process_identity(pid: i32) -> Option<String> {
    let Stat { state, threads, start_time, .. } = Stat::of(pid.try_into().ok()?)?;

    // The main thread can be a zombie while other threads still hold the ports.
    if matches!(state, 'Z' | 'X') && threads <= 1 {
        return None;
    }
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    Some(format!("{pid} {} {start_time}", boot.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_testkit::{eventually, temp_dir};

    fn member(dir: &Path) -> LocalMember {
        let client = SocketAddr::from(([127, 0, 0, 1], 0));
        LocalMember { id: 1, dir: dir.to_owned(), client, is_observer: false, admin: None }
    }

    /// Regression: a member was reported as stopped while its wrapper script executed the server.
    #[test]
    fn a_process_is_recognized_while_it_executes_another_program() {
        let dir = temp_dir();
        let member = member(dir.path());
        let script = r#"exec sh -c "$0" "$0""#;
        let mut child = Command::new("sh").args(["-c", script, script]).spawn().unwrap();
        member.record_process(child.id()).unwrap();

        let mut misses = 0;
        for _ in 0..5_000 {
            misses += u32::from(member.pid().is_none());
        }
        child.kill().unwrap();
        assert_eq!(misses, 0);

        eventually("the zombie counts as ended", || member.pid().is_none().then_some(()));
        child.wait().unwrap();
        assert_eq!(member.pid(), None);
    }

    #[test]
    fn neither_a_reused_id_nor_a_copied_directory_identifies_a_process() {
        let dirs = [temp_dir(), temp_dir()];
        let [original, copy] = dirs.each_ref().map(|dir| member(dir.path()));
        original.record_process(std::process::id()).unwrap();
        assert!(original.pid().is_some());

        for file in [PID, PROCESS] {
            std::fs::copy(original.dir.join(file), copy.dir.join(file)).unwrap();
        }
        assert_eq!(copy.pid(), None);

        let record = std::fs::read_to_string(original.dir.join(PROCESS)).unwrap();
        let with_other_start_time = record.replacen('\n', "1\n", 1);
        std::fs::write(original.dir.join(PROCESS), with_other_start_time).unwrap();
        assert_eq!(original.pid(), None);
    }
}
