//! The files and processes of the members on this machine.
//!
//! **Invariant**: only processes that this tool started are ever signalled.
//!
//! **Not here**: the configuration of a new ensemble, and what is done to several members ([`super`]).

use super::admin::{Admin, Way};
use super::roll::Target;
use super::view::{ANSWER, Counts, View, mode_and_zxid};
use crate::failure::Failure;
use clap::Args;
use corral_net::client::four_letter_word;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

#[derive(Debug, Args)]
pub(super) struct Location {
    /// The directory of the ensemble
    #[arg(long, value_name = "DIR", default_value = "corral-ensemble")]
    pub(super) dir: PathBuf,
}

/// Bytes at the end of a server's log in which its last line is.
const LAST_WORDS: u64 = 4096;

/// Pause between two checks of a member.
pub(super) const STEP: Duration = Duration::from_millis(20);

/// One member, as its files describe it.
#[derive(Debug)]
pub(super) struct LocalMember {
    pub(super) id: u8,
    dir: PathBuf,
    pub(super) client: SocketAddr,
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
            file.seek(SeekFrom::Start(size.saturating_sub(LAST_WORDS)))?;
            file.take(LAST_WORDS).read_to_end(&mut end)
        });
        let text = String::from_utf8_lossy(&end);
        let last = text.lines().rfind(|line| !line.trim().is_empty()).map_or(String::new(), |line| format!(": {line}"));
        format!("has stopped; see {}{last}", log.display())
    }

    /// Its process id, if it is running.
    pub(super) fn pid(&self) -> Option<Pid> {
        let pid: i32 = std::fs::read_to_string(self.dir.join("pid")).ok()?.trim().parse().ok()?;
        // Another process may have this id now. Ours has the member's configuration file on its command line.
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let config = self.config();
        let is_ours = command.split(|byte| *byte == 0).any(|word| word == config.as_os_str().as_encoded_bytes());
        Pid::from_raw(pid).filter(|_| is_ours)
    }

    /// Its role (`leader`, `follower` or `observer`) and newest zxid, if it serves.
    pub(super) fn mode(&self) -> Option<(String, String)> {
        self.pid()?;
        let answer = four_letter_word(self.client, "srvr", ANSWER).ok()?;
        mode_and_zxid(&answer).map(|(mode, zxid)| (mode.to_owned(), zxid.to_owned()))
    }

    /// Starts `server` with its configuration.
    pub(super) fn launch(&self, server: &Path) -> Result<(), Failure> {
        let failed = |error: std::io::Error| {
            Failure::Failed(format!("member {}: cannot start {}: {error}", self.id, server.display()))
        };
        let log = std::fs::File::options().append(true).create(true).open(self.log()).map_err(failed)?;
        let mut command = Command::new(server);
        command.arg("--config").arg(self.config()).stdin(Stdio::null());
        command.stdout(log.try_clone().map_err(failed)?).stderr(log);
        // In its own process group the server keeps running when this tool and the terminal are gone.
        let mut child = command.process_group(0).spawn().map_err(failed)?;
        std::fs::write(self.dir.join("pid"), format!("{}\n", child.id())).map_err(failed)?;
        // A process that has just been spawned does not have the server's command line yet, so `pid` does not
        // recognize it. Wait until it does, or until the process has ended.
        while self.pid().is_none() && child.try_wait().map_err(failed)?.is_none() {
            std::thread::sleep(STEP);
        }
        Ok(())
    }

    /// Sends it a signal, if it is running.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        let Some(pid) = self.pid() else { return Ok(()) };
        kill_process(pid, signal)
            .map_err(|error| Failure::Failed(format!("member {}: cannot signal process {pid:?}: {error}", self.id)))
    }
}

/// The members in `dir`, numbered from 1 without gaps.
pub(super) fn members(dir: &Path) -> Result<Vec<LocalMember>, Failure> {
    let missing = || {
        Failure::Usage(format!(
            "{}: there is no ensemble here; create one with `corral-tool ensemble start`",
            dir.display()
        ))
    };
    let dir = dir.canonicalize().map_err(|_| missing())?;
    let mut members = Vec::new();
    for id in 1..=u8::MAX {
        let Ok(text) = std::fs::read_to_string(dir.join(id.to_string()).join("zoo.cfg")) else { break };
        let port = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.parse::<u16>().ok());
        let at = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let Some(client) = port("clientPort=").map(at) else {
            return Err(Failure::Failed(format!(
                "{}/{id}/zoo.cfg: clientPort is missing or not a port number",
                dir.display()
            )));
        };
        members.push(LocalMember {
            id,
            dir: dir.join(id.to_string()),
            client,
            admin: port("admin.serverPort=").map(at),
        });
    }
    if members.is_empty() { Err(missing()) } else { Ok(members) }
}

pub(super) fn chosen(all: Vec<LocalMember>, ids: &[u8]) -> Result<Vec<LocalMember>, Failure> {
    if let Some(unknown) = ids.iter().find(|id| !all.iter().any(|member| member.id == **id)) {
        return Err(Failure::Usage(format!(
            "there is no member {unknown}; the ensemble has members 1 to {}",
            all.len()
        )));
    }
    Ok(all.into_iter().filter(|member| ids.is_empty() || ids.contains(&member.id)).collect())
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

    fn ask(&self) -> Result<View, String> {
        // Another program may have its port now.
        self.member.pid().ok_or_else(|| "is down".to_owned())?;
        View::ask(self.member.client)
    }

    fn counts(&self) -> Counts {
        Counts::ask(self.member.client)
    }

    fn admin(&self) -> Result<Admin, String> {
        let address = self.member.admin.ok_or("has no admin.serverPort in its zoo.cfg")?;
        Ok(Admin { way: Way::Direct(vec![address]), identity: self.identity.clone() })
    }

    fn begin(&mut self) -> Result<(), String> {
        // A server that would not start again goes on as it is.
        let check = Command::new(&self.server).arg("--config").arg(self.member.config()).arg("--check-config").output();
        let check = check.map_err(|error| format!("cannot be started by {}: {error}", self.server.display()))?;
        if !check.status.success() {
            let stdout = String::from_utf8_lossy(&check.stdout);
            let why = stdout.lines().find_map(|line| line.strip_prefix("error: "));
            let why = why.map_or_else(|| check.status.to_string(), str::to_owned);
            return Err(format!("would not start again: {} rejects its configuration: {why}", self.server.display()));
        }
        self.member.signal(Signal::TERM).map_err(|error| error.to_string())?;
        self.is_stopping = true;
        Ok(())
    }

    fn proceed(&mut self) -> Result<Option<String>, String> {
        match (self.member.pid(), self.is_stopping) {
            (Some(_), true) => Ok(Some("has not exited after SIGTERM".to_owned())),
            (None, true) => {
                self.is_stopping = false;
                self.member.launch(&self.server).map(|()| None).map_err(|error| error.to_string())
            }
            (Some(_), false) => Ok(None),
            (None, false) => Err(self.member.why_stopped()),
        }
    }
}
